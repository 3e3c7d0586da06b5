//! The fields that all records share (IDs, metadata, enums and lists), and the decoding error.

use bytes::Bytes;
use types::{Meta, TaskId, Timestamp};

use crate::convert::ConvertError;
use crate::swarm::v1;

/// The length of a binary ID.
pub(crate) const ID_BYTES: usize = 16;

/// Why a record cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// A field cannot be converted.
    #[error("{0}")]
    Convert(#[from] ConvertError),
    /// An ID is zero or not 16 bytes long, or a column of IDs is truncated.
    #[error("{0} does not hold ids of {ID_BYTES} bytes")]
    Id(&'static str),
    /// The columns of a run (consecutive actions that share one message) differ in length.
    #[error("{0} and the tasks of the same run differ in number")]
    Columns(&'static str),
    /// A kind, state or alternative that this version does not know.
    #[error("{0} holds something that this version does not know")]
    Unknown(&'static str),
    /// A task refers to a revision that does not precede it in the snapshot.
    #[error("task {0} names a spec that is not there")]
    NoSpec(TaskId),
}

pub(crate) type Result<T> = std::result::Result<T, RecordError>;

/// Reads a column of concatenated IDs.
pub(crate) fn ids<T>(
    field: &'static str,
    column: &[u8],
    read: fn(&[u8]) -> Option<T>,
) -> Result<Vec<T>> {
    let (ids, []) = column.as_chunks::<ID_BYTES>() else {
        return Err(RecordError::Id(field));
    };
    ids.iter().map(|bytes| read(bytes).ok_or(RecordError::Id(field))).collect()
}

/// Concatenates IDs into a column.
pub(crate) fn column(ids: impl Iterator<Item = [u8; ID_BYTES]>) -> Bytes {
    ids.flatten().collect::<Vec<u8>>().into()
}

/// Reads one id.
pub(crate) fn id<T>(field: &'static str, bytes: &[u8], read: fn(&[u8]) -> Option<T>) -> Result<T> {
    read(bytes).ok_or(RecordError::Id(field))
}

pub(crate) fn optional_id<T>(
    field: &'static str,
    bytes: &[u8],
    read: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>> {
    if bytes.is_empty() { Ok(None) } else { id(field, bytes, read).map(Some) }
}

/// Writes one id.
pub(crate) fn id_bytes(id: [u8; ID_BYTES]) -> Bytes {
    Bytes::copy_from_slice(&id)
}

pub(crate) fn optional_id_bytes(id: Option<[u8; ID_BYTES]>) -> Bytes {
    id.map_or_else(Bytes::new, id_bytes)
}

/// Reads the value of an enum whose 0 means none.
pub(super) fn known<T>(
    field: &'static str,
    number: i32,
    read: fn(i32) -> Option<T>,
) -> Result<Option<T>> {
    let value = || read(number).ok_or(RecordError::Unknown(field));
    (number != 0).then(value).transpose()
}

/// Reads a list of API messages.
pub(crate) fn list<A, D>(items: Vec<A>) -> Result<Vec<D>>
where
    D: TryFrom<A, Error = ConvertError>,
{
    let items: std::result::Result<_, _> = items.into_iter().map(D::try_from).collect();
    Ok(items?)
}

pub(crate) fn meta(meta: &Meta) -> Option<v1::MetaRecord> {
    Some(v1::MetaRecord {
        version: meta.version,
        created_at_ns: meta.created_at.0,
        updated_at_ns: meta.updated_at.0,
    })
}

pub(crate) fn read_meta(record: Option<v1::MetaRecord>) -> Result<Meta> {
    let record = record.ok_or(RecordError::Unknown("meta"))?;
    Ok(Meta {
        version: record.version,
        created_at: Timestamp(record.created_at_ns),
        updated_at: Timestamp(record.updated_at_ns),
    })
}
