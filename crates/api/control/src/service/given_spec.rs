//! Reads the service spec in a request, whose labels may need escaping before they are stored.

use types::ServiceSpec;
use wire::api;

use crate::crud;
use crate::error::ControlError;

/// Reads the spec that a caller gave.
pub fn spec(mut given: Option<api::ServiceSpec>) -> Result<ServiceSpec, ControlError> {
    if let Some(annotations) = given.as_mut().and_then(|spec| spec.annotations.as_mut()) {
        wire::compat::unescape_routes(&mut annotations.labels);
        wire::labels::escape(&mut annotations.labels);
    }
    crud::spec(given)
}
