//! Grants a stack the login services that admins run. `privileges::shared_logins` has the rules.

use cluster_state::{Record, State};
use control_base::ControlError;
use control_base::stacks::service_owner;
use types::Service;
use types::access::Stack;
use wire::swarm::v1 as pb;

use crate::Result;

/// Adds and removes the login services of a request.
pub(super) fn change(state: &State, stack: &mut Stack, request: &pb::GrantRequest) -> Result<()> {
    for name in &request.remove_logins {
        stack.logins.retain(|granted| !granted.eq_ignore_ascii_case(name));
    }

    for name in &request.add_logins {
        let Some(service) = state.services().by_name(name).next() else {
            return Err(ControlError::not_found(Service::KIND, name));
        };
        if let Some(other) = service_owner(state, service.id) {
            return Err(ControlError::Precondition(format!(
                "service {name:?} belongs to stack {}, whose deployers could let anybody in; grant \
                 a login service that only admins can change",
                other.name()
            )));
        }
        stack.logins.insert(service.name().to_owned());
    }
    Ok(())
}
