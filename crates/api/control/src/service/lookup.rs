//! Finds services by name.

use std::sync::Arc;

use cluster_state::State;
use types::Service;

/// Finds a service by its exact name. The index of names ignores case.
pub(crate) fn service_named<'a>(state: &'a State, name: &str) -> Option<&'a Arc<Service>> {
    state.services().by_name(name).find(|service| service.spec.annotations.name == name)
}
