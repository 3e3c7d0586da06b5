//! Conversions between generated messages and domain types, one file per kind of object.
//!
//! Decoding rejects an unknown enum number, a malformed ID or an unset `oneof`, and reports the
//! path of the field. As usual in protobuf, an absent message equals an empty one, and unknown
//! fields are skipped. Encoding cannot fail. Semantic rules (name syntax, limits, references) are
//! checked by the `validate` crate.

mod cluster;
mod config;
mod container;
mod csi_volume;
mod data_path;
mod meta;
mod mount;
mod network;
mod node;
mod overlay;
mod previous;
mod resource;
mod resources;
mod secret;
mod service;
mod task;
mod task_spec;
mod time;

use std::fmt;

use types::ParseIdError;
pub use types::convert_error::{ConvertError, Problem};

pub use cluster::without_secrets as cluster_without_secrets;
pub use overlay::network_news;
pub use secret::without_data as secret_without_data;
pub use task::task_summary;
pub use task::with_service_spec as task_with_service_spec;
pub(crate) use time::read_timestamp;
pub use time::{duration, timestamp};

type Result<T> = std::result::Result<T, ConvertError>;

/// Converts a message field. An absent message is treated as empty.
fn message<A, D>(field: &str, value: Option<A>) -> Result<D>
where
    A: Default,
    D: TryFrom<A>,
    ConvertError: From<D::Error>,
{
    inner(field, value.unwrap_or_default())
}

/// Converts an optional field.
fn optional<A, D>(field: &str, value: Option<A>) -> Result<Option<D>>
where
    D: TryFrom<A>,
    ConvertError: From<D::Error>,
{
    value.map(|value| inner(field, value)).transpose()
}

/// Converts a required field.
fn required<A, D>(field: &str, value: Option<A>) -> Result<D>
where
    D: TryFrom<A>,
    ConvertError: From<D::Error>,
{
    let value = value.ok_or_else(|| ConvertError::new(field, Problem::Missing))?;
    inner(field, value)
}

/// Converts every item of a repeated field.
fn list<A, D>(field: &str, items: Vec<A>) -> Result<Vec<D>>
where
    D: TryFrom<A>,
    ConvertError: From<D::Error>,
{
    let convert = |(i, item)| inner(&format!("{field}[{i}]"), item);
    items.into_iter().enumerate().map(convert).collect()
}

/// Converts a nested message, and prepends `field` to the path of an error.
fn inner<A, D>(field: &str, value: A) -> Result<D>
where
    D: TryFrom<A>,
    ConvertError: From<D::Error>,
{
    D::try_from(value).map_err(|e| ConvertError::from(e).inside(field))
}

/// Reads an enum number; `A` is the generated enum, `D` the domain's.
fn enumeration<A, D>(field: &str, number: i32) -> Result<D>
where
    A: TryFrom<i32>,
    D: From<A>,
{
    let known = A::try_from(number);
    known.map(D::from).map_err(|_| ConvertError::new(field, Problem::UnknownValue(number)))
}

/// Writes a domain enum as its number.
fn number<A, D>(value: D) -> i32
where
    A: From<D> + Into<i32>,
{
    A::from(value).into()
}

/// Parses a required ID.
fn id<T>(field: &str, text: &str) -> Result<T>
where
    T: std::str::FromStr<Err = ParseIdError>,
{
    if text.is_empty() {
        return Err(ConvertError::new(field, Problem::Missing));
    }
    text.parse().map_err(|e: ParseIdError| ConvertError::new(field, e))
}

/// Reads an id that may be empty.
fn optional_id<T>(field: &str, text: &str) -> Result<Option<T>>
where
    T: std::str::FromStr<Err = ParseIdError>,
{
    if text.is_empty() { Ok(None) } else { id(field, text).map(Some) }
}

/// Writes an id that may be absent.
fn id_text<T: fmt::Display>(id: Option<T>) -> String {
    id.map_or_else(String::new, |id| id.to_string())
}

/// Writes a list.
fn encoded<'a, D, A: From<&'a D>>(items: &'a [D]) -> Vec<A> {
    items.iter().map(A::from).collect()
}

/// `Some` unless the value is the default, for messages that need not be written when empty.
fn unless_default<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

/// Pairs the values of a generated enum with those of a domain enum, in both directions.
macro_rules! enum_pairs {
    ($api:ty, $domain:ty { $($a:ident = $d:ident),+ $(,)? }) => {
        impl From<$api> for $domain {
            fn from(value: $api) -> Self {
                match value {
                    $(<$api>::$a => Self::$d,)+
                }
            }
        }

        impl From<$domain> for $api {
            fn from(value: $domain) -> Self {
                match value {
                    $(<$domain>::$d => Self::$a,)+
                }
            }
        }
    };
}

use enum_pairs;
