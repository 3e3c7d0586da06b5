//! Authorizes the maintenance of stacks.

use cluster_state::{Diff, State};
use control_base::ControlError;
use ingress_rules::maintenance::routed_services;
use types::ingress::Ingress;

use crate::{Principal, Result};

/// Lets a deployer change nothing of the ingress but the maintenance of their own stacks.
pub(crate) fn authorize(state: &State, principal: &Principal, diff: &Diff<Ingress>) -> Result<()> {
    let refusal = || ControlError::Forbidden("only an admin may change the ingress".to_owned());
    let (old, new) = diff.old.as_deref().zip(diff.new.as_deref()).ok_or_else(refusal)?;
    if *new != (Ingress { meta: new.meta, maintenance: new.maintenance.clone(), ..old.clone() }) {
        return Err(refusal());
    }

    for stack in old.maintenance.keys().chain(new.maintenance.keys()) {
        if old.maintenance.get(stack) != new.maintenance.get(stack) {
            principal.require_stack(state, stack)?;
            routed_services(state, stack)
                .try_for_each(|service| principal.require_service(state, service))?;
        }
    }
    Ok(())
}
