//! The actions that users can perform. Each has a form that shows the equivalent command.
//!
//! A form includes the version of its object. The leader rejects the action if the object has
//! changed since the form was opened.

use docker_cli::spec::{mode, options};
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use wire::api::{self, node_spec::Availability, update_service_request::Rollback};
use wire::swarm::v1::{self as pb, volume_location::Status};

use crate::app::{all, no_such, optional};
use crate::pages::Snapshot;
use crate::reply::{self, Fields, Reply};
use crate::view::{Form, Page, Part, path};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Scale,
    Restart,
    RollBack,
    Promote,
    Drain,
    Activate,
    BackUp,
}

/// Whether a name is safe as one word of a command that users paste into a shell.
fn is_plain(name: &str) -> bool {
    types::claim::is_volume_name(name)
}

fn number(fields: &Fields, name: &str) -> Result<u64> {
    let invalid = |_| CliError::Usage(format!("{name} must be a whole number of at least 0"));
    fields.get(name).parse().map_err(invalid)
}

impl Action {
    pub(crate) fn at(path: &str) -> Option<Self> {
        Some(match path {
            "/service/scale" => Self::Scale,
            "/service/restart" => Self::Restart,
            "/service/rollback" => Self::RollBack,
            "/service/promote" => Self::Promote,
            "/node/drain" => Self::Drain,
            "/node/activate" => Self::Activate,
            "/volume/backup" => Self::BackUp,
            _ => return None,
        })
    }

    /// Returns the button's label, the equivalent command without its object, and a description.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::Scale => [
                "Scale",
                "service scale",
                "Tasks start or stop until this number runs. The next deployment of a compose \
                 file may change it again.",
            ],
            Self::Restart => [
                "Restart",
                "service update --force",
                "All tasks are replaced, as the update policy of the service says.",
            ],
            Self::RollBack => [
                "Roll back",
                "service rollback",
                "The service returns to the specification that it had before its last change.",
            ],
            Self::Promote => [
                "Promote",
                "service promote",
                "The update continues past its canary, and replaces all other tasks.",
            ],
            Self::Drain => [
                "Drain",
                "node drain",
                "Its tasks move to other nodes, and it gets no new ones until you activate it.",
            ],
            Self::Activate => [
                "Activate",
                "node update --availability active",
                "The node accepts tasks again.",
            ],
            Self::BackUp => [
                "Back up",
                "volume backup",
                "The volume is copied to its backup target. Its containers may pause briefly.",
            ],
        }
    }

    pub(crate) async fn form(
        self,
        client: &Client,
        snapshot: &Snapshot,
        query: &Fields,
    ) -> Result<Page> {
        let ([button, verb, text], id) = (self.words(), query.get("id"));
        let mut form = Form {
            text: text.into(),
            button,
            ..Form::default()
        };
        let (section, name, object) = match self {
            Self::Scale | Self::Restart | Self::RollBack | Self::Promote => {
                let service = snapshot.service(id).ok_or_else(|| no_such("service", id))?;
                form.hidden = vec![("id", service.id.clone())];
                form.hidden.push(("version", service.version.to_string()));
                form.back = path("service", &service.id);
                form.replicas = (self == Self::Scale).then_some(service.desired);
                let sign = if self == Self::Scale { "=" } else { "" };
                (
                    "services",
                    &*service.name,
                    format!("{}{sign}", service.name),
                )
            }
            Self::Drain | Self::Activate => {
                let node = snapshot.node(id).ok_or_else(|| no_such("node", id))?;
                form.hidden = vec![("id", node.id.clone())];
                form.hidden.push(("version", node.version.to_string()));
                form.back = path("node", &node.id);
                if self == Self::Drain {
                    let warnings = optional(snapshot, drain_warnings(client, &node.id)).await;
                    form.warnings = warnings.unwrap_or_default();
                }
                let word = if is_plain(&node.name) {
                    &node.name
                } else {
                    &node.id
                };
                ("nodes", &*node.name, word.clone())
            }
            Self::BackUp if is_plain(id) => {
                let slot = number(query, "slot")?;
                form.hidden = vec![("id", id.into()), ("slot", slot.to_string())];
                form.back = "/volumes".into();
                let flag = (slot > 0).then(|| format!("--slot {slot} "));
                ("volumes", id, flag.unwrap_or_default() + id)
            }
            Self::BackUp => return Err(no_such("volume", id)),
        };
        form.command = format!("swarmctl {verb} {object}");
        let mut page = Page::new(section, format!("{button} {name}"), vec![Part::Form(form)]);
        page.is_live = false;
        Ok(page)
    }

    pub(crate) async fn perform(self, client: &Client, form: &Fields) -> Result<Reply> {
        let attempt = format!("{} it", self.words()[0].to_lowercase());
        let id = form.get("id");
        let next = match self {
            Self::Scale | Self::Restart | Self::RollBack => {
                let request = Box::pin(self.service_update(client, form)).await?;
                Box::pin(manager_client::service::update(client, &attempt, request)).await?;
                path("service", id)
            }
            Self::Promote => {
                let request = pb::PromoteServiceRequest {
                    service_id: id.into(),
                    version: Some(number(form, "version")?),
                };
                call(&attempt, client.scaling().promote(request)).await?;
                path("service", id)
            }
            Self::Drain | Self::Activate => {
                let index = number(form, "version")?;
                let node = Box::pin(manager_client::resolve::node(client, id)).await?;
                let mut spec = node.spec.unwrap_or_default();
                spec.set_availability(match self {
                    Self::Drain => Availability::Drain,
                    _ => Availability::Active,
                });
                let request = api::UpdateNodeRequest {
                    node_id: node.id,
                    node_version: Some(api::Version { index }),
                    spec: Some(spec),
                };
                call(&attempt, client.control().update_node(request)).await?;
                path("node", id)
            }
            Self::BackUp if is_plain(id) => {
                let request = pb::StartOperationRequest {
                    volume: id.into(),
                    slot: number(form, "slot")?,
                    kind: pb::start_operation_request::Kind::Backup.into(),
                    ..<_>::default()
                };
                call("start the backup", client.backups().start(request)).await?;
                "/volumes".into()
            }
            Self::BackUp => return Err(no_such("volume", id)),
        };
        Ok(reply::redirect(&next))
    }

    async fn service_update(
        self,
        client: &Client,
        form: &Fields,
    ) -> Result<api::UpdateServiceRequest> {
        let index = number(form, "version")?;
        let service = manager_client::resolve::service(client, form.get("id")).await?;
        let (mut spec, mut rollback) = (service.spec.unwrap_or_default(), Rollback::None);
        if self == Self::Scale && options::read(&spec).0.autoscale.is_some() {
            let why = "this service is autoscaled; change its minimum and maximum instead";
            return Err(CliError::Failed(why.into()));
        }
        match (self, &mut spec.mode) {
            (Self::Scale, Some(present)) => mode::scale(present, number(form, "replicas")?)?,
            (Self::Restart, _) => spec.task.get_or_insert_default().force_update += 1,
            (Self::RollBack, _) => rollback = Rollback::Previous,
            _ => return Err(CliError::Failed("this service cannot be scaled".into())),
        }
        Ok(api::UpdateServiceRequest {
            service_id: service.id,
            service_version: Some(api::Version { index }),
            spec: Some(spec),
            rollback: rollback.into(),
        })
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
                Status::Pinned => "will stop and wait for this node, which holds",
                Status::Unprotected => "will leave this node without the data of",
                _ => continue,
            };
            let warn = |task| format!("Task {task} {outcome} volume {}.", volume.name);
            warnings.extend(at.tasks.iter().map(warn));
        }
    }
    Ok(warnings)
}
