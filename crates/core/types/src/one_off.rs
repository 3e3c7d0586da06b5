//! One-off services, which `compose run` creates: jobs with a single task that is never restarted.
//!
//! They carry the label of their stack, but are not part of its application. Deploys and releases
//! leave them alone.

use std::time::Duration;

use crate::container::ContainerSpec;
use crate::service::ServiceSpec;

/// The container label that marks a one-off service. Its value is a [`OneOff`].
pub const LABEL: &str = "swarm.one-off";

/// The service label of a one-off job with the name of the service that it was made from.
pub const ORIGIN_LABEL: &str = "swarmctl.one-off-of";

/// How long a one-off service outlives the last renewal by its client.
pub const LEASE: Duration = Duration::from_secs(60);

/// What decides when a one-off service starts and when it is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OneOff {
    /// The task starts when a client has attached. The service is removed when its lease expires.
    Attached,
    /// The service is removed one [`LEASE`] after its task has ended.
    AutoRemove,
    /// The service stays, with its logs, until it is removed.
    Kept,
}

impl OneOff {
    /// Returns the value of [`LABEL`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Attached => "attached",
            Self::AutoRemove => "auto-remove",
            Self::Kept => "kept",
        }
    }

    /// Returns the kind of a one-off service, or `None` for any other service.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        Self::of_container(spec.task.container()?).filter(|_| spec.mode.is_job())
    }

    /// Reads the label of a container.
    pub fn of_container(container: &ContainerSpec) -> Option<Self> {
        let value = container.labels.get(LABEL)?;
        let mut all = [Self::Attached, Self::AutoRemove, Self::Kept].into_iter();
        all.find(|kind| kind.as_str() == value)
    }
}
