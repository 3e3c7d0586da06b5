//! The service labels that stand for the top-level `x-replicated` of a project.
//!
//! Mounts have labels of their own. These tell the leader about the volumes that only an image
//! declares, and about the data that the user expects to have two copies.

use crate::service::ServiceSpec;

/// Service label: a [`Coverage`].
pub const LABEL: &str = "swarmctl.replicated";

/// Service label: `true` if the project has the key. A release stores it once, as a setting.
pub const SETTING_LABEL: &str = "swarmctl.project-replicated";

/// Service label: the comma-separated names of the volumes that the user has excluded, and whose
/// mounts cannot say so, such as host paths.
pub const EXCEPT_LABEL: &str = "swarmctl.replicated-except";

/// What a project asks for the data of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Coverage {
    /// The volumes of its image are replicated.
    On,
    /// The files ask for replication, but the deploy could not apply that.
    Postponed,
    /// The volumes of its image become local volumes again.
    Off,
}

impl Coverage {
    /// Returns the value of the label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::On => "true",
            Self::Postponed => "postponed",
            Self::Off => "false",
        }
    }

    /// Reads a value of the label.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::On, Self::Postponed, Self::Off].into_iter().find(|known| known.name() == name)
    }

    /// Reads the label of a service. It means nothing where no volume can be replicated.
    pub fn of(spec: &ServiceSpec) -> Option<Self> {
        let coverage = Self::from_name(spec.annotations.labels.get(LABEL)?)?;
        (!spec.mode.is_global() && !crate::members::is_member(spec)).then_some(coverage)
    }
}

/// Whether a service names a volume in [`EXCEPT_LABEL`].
pub fn excludes(spec: &ServiceSpec, volume: &str) -> bool {
    let names = spec.annotations.labels.get(EXCEPT_LABEL);
    names.is_some_and(|names| names.split(',').any(|name| name == volume))
}
