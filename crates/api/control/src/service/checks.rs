//! The checks that a spec passes before it is stored. `storing` runs them.

use cluster_state::State;
use types::{Service, ServiceSpec};

use super::{Result, required_snapshot, scaling};
use crate::error::ControlError;
use crate::volume::{self, CheckMode};

/// One reason to refuse a spec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// No list is longer than its limit.
    Counts,
    /// Each field has a valid value.
    Fields,
    /// The name and the mode stay the same.
    Immutable,
    /// Its secrets, configs and networks exist, and its ports and addresses are free.
    References,
    /// Its volumes get no second writer, and its tasks can reach their data.
    Volumes,
    /// The cluster stores the image, if it is a stored one.
    Image,
    /// Its routes are free, and their protection can be enforced.
    Routes,
    /// Its canaries and its autoscaling can work.
    Scaling,
    /// The nodes can carry out its update policies.
    Policies,
    /// Its replicated volumes do not shrink, and have room to grow.
    VolumeSize,
    /// A new image can get the snapshot that it requires.
    Snapshot,
}

impl Check {
    /// All checks, in the order in which they run. Later ones assume that the fields are valid.
    pub(super) const ALL: [Self; 11] = [
        Self::Counts,
        Self::Fields,
        Self::Immutable,
        Self::References,
        Self::Volumes,
        Self::Image,
        Self::Routes,
        Self::Scaling,
        Self::Policies,
        Self::VolumeSize,
        Self::Snapshot,
    ];

    /// Refuses `spec` for the service `old`, or for a new service.
    pub(super) fn run(
        self,
        state: &State,
        old: Option<&Service>,
        spec: &ServiceSpec,
        mode: CheckMode,
    ) -> Result<()> {
        let id = old.map(|old| old.id);
        match (self, old) {
            (Self::Counts, _) => Ok(validate::counts(spec, old.map(|old| &*old.spec))?),
            (Self::Fields, _) => Ok(validate::service(spec)?),
            (Self::References, _) => Ok(validate::service_refs(state, id, spec)?),
            (Self::Volumes, _) => volume::check(state, old, spec, mode),
            (Self::Image, _) => crate::image::check(state, spec),
            (Self::Routes, _) => admission::routes::check(state, id, spec),
            (Self::Scaling, _) => scaling::check(spec),
            (Self::Snapshot, _) => required_snapshot::check(state, old, spec),
            (Self::Policies, _) => Ok(validate::service_policies(state, old, spec)?),

            // SwarmKit's clients expect this error code for a change of an immutable field.
            (Self::Immutable, Some(old)) => validate::service_update(&old.spec, spec)
                .map_err(|error| ControlError::Unsupported(error.to_string())),
            (Self::VolumeSize, Some(old)) => volume::replication::check_size(state, old, spec),
            (Self::Immutable | Self::VolumeSize, None) => Ok(()),
        }
    }
}
