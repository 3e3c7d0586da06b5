//! Drains and activates a node.

use manager_client::client::{Client, call};
use manager_client::error::Result;
use manager_client::replication::successor;
use wire::api::{self, node_spec::Availability};
use wire::swarm::v1::{self as pb, volume_location::Status};

use super::word;
use crate::app::no_such;
use crate::load::{all, optional};
use crate::pages::Snapshot;
use crate::reply::Fields;
use crate::view::{Form, Page, path};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeAction {
    Drain,
    Activate,
}

impl NodeAction {
    /// Returns the button's label, the equivalent command without its object, and a description.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Drain => [
                "Drain",
                "node drain",
                "Its tasks move to other nodes, and it gets no new ones until you activate it.",
            ],
            Self::Activate => {
                ["Activate", "node update --availability active", "The node accepts tasks again."]
            }
        }
    }

    pub(super) async fn form(self, client: &Client, snapshot: &Snapshot, id: &str) -> Result<Page> {
        let node = snapshot.node(id).ok_or_else(|| no_such("node", id))?;
        let [button, verb, text] = self.words();
        let warnings = match self {
            Self::Drain => optional(snapshot, drain_warnings(client, &node.id)).await,
            Self::Activate => None,
        };
        let form = Form {
            text: text.into(),
            warnings: warnings.unwrap_or_default(),
            hidden: vec![("id", node.id.clone()), ("version", node.version.to_string())],
            command: format!("swarmctl {verb} {}", word(&node.name, &node.id)),
            button,
            back: path("node", &node.id),
            ..Form::default()
        };
        Ok(Page::form("nodes", &node.name, Vec::new(), form))
    }

    pub(super) async fn perform(self, client: &Client, form: &Fields) -> Result<String> {
        let attempt = format!("{} it", self.words()[0].to_lowercase());
        let id = form.get("id");
        let index = form.number("version")?;
        let node = manager_client::resolve::node(client, id).await?;
        let mut spec = node.spec.unwrap_or_default();
        spec.set_availability(match self {
            Self::Drain => Availability::Drain,
            Self::Activate => Availability::Active,
        });
        let request = api::UpdateNodeRequest {
            node_id: node.id,
            node_version: Some(api::Version { index }),
            spec: Some(spec),
        };
        call(&attempt, client.control().update_node(request)).await?;
        Ok(path("node", id))
    }
}

/// Returns a warning for each task that has local volume data on the node.
async fn drain_warnings(client: &Client, node: &str) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    let request = pb::ListLocalVolumesRequest::default();
    let volumes = all(client.volumes().list(request)).await?;
    for volume in volumes {
        for at in volume.locations.iter().filter(|at| at.node_id == node) {
            let outcome = match at.status() {
                Status::Primary if successor(&volume, &[]).is_some() => {
                    "will restart on the standby of"
                }
                Status::Pinned | Status::Primary => "will stop and wait for this node, which holds",
                _ => continue,
            };
            let warn = |task| format!("Task {task} {outcome} volume {}.", volume.name);
            warnings.extend(at.tasks.iter().map(warn));
        }
    }
    Ok(warnings)
}
