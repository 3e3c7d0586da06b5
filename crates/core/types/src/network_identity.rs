//! The settings that `compose up` chooses when it creates a service with data of its own. A label
//! tells them from those of the compose file. See `docs/reference/stateful-defaults.md`.

use crate::network::NODE_NETWORKS;
use crate::{Labels, ServiceSpec};

/// Service label: the names of the chosen settings, separated by commas.
pub const LABEL: &str = "swarmctl.identity";

/// A setting that a deploy chooses unless the file has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    /// The name of the service resolves to the address of its task.
    DirectAddress,
    /// The host name stays with the slot.
    Hostname,
}

impl Setting {
    /// Returns its name in the [`LABEL`].
    pub fn name(self) -> &'static str {
        match self {
            Self::DirectAddress => "dnsrr",
            Self::Hostname => "hostname",
        }
    }

    /// Returns the settings that the labels of a service list.
    pub fn listed_in(labels: &Labels) -> Vec<Self> {
        let names: Vec<_> =
            labels.get(LABEL).into_iter().flat_map(|label| label.split(',')).collect();
        let all = [Self::DirectAddress, Self::Hostname];
        all.into_iter().filter(|setting| names.contains(&setting.name())).collect()
    }
}

/// Returns whether the tasks of a spec have names and addresses of their own.
pub fn is_on_cluster_network(spec: &ServiceSpec) -> bool {
    spec.attachments().iter().any(|network| !NODE_NETWORKS.contains(&network.target.as_str()))
}
