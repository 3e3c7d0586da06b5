//! Lets a deployer's stack contain services that only an admin may change.
//!
//! A client has all services of a deploy checked, but then sends only those that differ. The check
//! therefore needs no permission for the others. Real updates are always authorized.

use cluster_state::{Change, State};
use control_base::registry_login;

use super::Principal;

/// Whether the changes of a check only give one of a deployer's services the spec that it has.
///
/// This compares nothing that the deployer cannot read, so the answer confirms no guess.
pub fn is_unchanged_service(before: &State, changes: &[Change], principal: &Principal) -> bool {
    let [Change::Service(diff)] = changes else {
        return false;
    };
    let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
        return false;
    };

    // A deploy runs a job again even if its spec is the same.
    principal.is_confined()
        && principal.require_service(before, old).is_ok()
        && old.job_status == new.job_status
        && registry_login::hidden(&old.spec) == registry_login::hidden(&new.spec)
}
