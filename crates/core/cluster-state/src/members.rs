//! The services of a [member set](types::members).

use std::sync::Arc;

use types::Service;
use types::members::SetId;

use crate::state::State;

impl State {
    /// Returns the services that declare a set. This scans all services, so ask only for members.
    pub fn services_of_set<'a>(&'a self, set: SetId<'a>) -> impl Iterator<Item = &'a Arc<Service>> {
        self.services.iter().filter(move |service| SetId::of(&service.spec) == Some(set))
    }
}
