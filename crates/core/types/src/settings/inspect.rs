//! Lists service and cluster options for `inspect`.

use super::row::{Codec, InspectFields, InspectValue};
use super::table::SETTINGS;
use crate::options::{ClusterOptions, Schedule, ServiceOptions};

impl ServiceOptions {
    /// Returns the fields of `Spec.Options`.
    pub fn inspect(&self) -> InspectFields {
        let routes = || self.routes.values().map(ToString::to_string).collect();
        let fields = SETTINGS.iter().filter_map(|setting| match &setting.codec {
            Codec::Service(field) => Some((field.inspect)(self)),
            Codec::Routes => Some(("Routes", InspectValue::List(routes()))),
            _ => None,
        });
        fields.collect()
    }
}

impl ClusterOptions {
    /// Returns the fields of `Spec.Options`.
    pub fn inspect(&self) -> InspectFields {
        let fields = SETTINGS.iter().filter_map(|setting| match &setting.codec {
            Codec::Cluster(field) => Some((field.inspect)(self)),
            _ => None,
        });
        fields.collect()
    }
}

/// Returns whether `inspect` shows a setting's duration under this field name.
pub fn is_duration_field(name: &str) -> bool {
    let mut fields = SETTINGS.iter().filter_map(|setting| match &setting.codec {
        Codec::Service(field) => Some((field.inspect)(&ServiceOptions::default())),
        Codec::Schedule(field) => Some((field.inspect)(&Schedule::of(""))),
        Codec::Cluster(field) => Some((field.inspect)(&ClusterOptions::default())),
        Codec::Routes | Codec::Boolean | Codec::Verbatim => None,
    });
    fields.any(|(field, value)| field == name && matches!(value, InspectValue::Duration(_)))
}
