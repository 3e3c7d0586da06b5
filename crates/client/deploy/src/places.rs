//! Fits the data of a stack to the cluster: which services keep the placement that they have, and
//! on which node services that share new volumes meet.
//!
//! Such services form a *group*. The leader chooses the group's *first node* when it checks the
//! plan, and the client writes that choice into a label of each new mount.

use compose::{ComposeError, Dialect, Problem};
use docker_cli::spec::build::container_mut;
use manager_client::check::check;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out;
use types::claim::{COPIES_LABEL, Copies, FIRST_NODE_LABEL, PIN_LABEL};
use wire::api::{Mount, ServiceSpec};
use wire::swarm::v1::CheckChangesResponse;
use wire::swarm::v1::proposed_change::Change;

use crate::plan::{Plan, container};

impl Plan {
    /// Decides the form of each mount, now that the deployed services are known.
    pub(crate) fn place(&mut self) -> Result<()> {
        self.stack.check_coverage().map_err(|error| with_hint(&error))?;

        let deployed: Vec<_> = self.services.values().flat_map(|s| &s.spec).collect();
        for warning in self.stack.place(&deployed).map_err(|error| with_hint(&error))? {
            out::note(&format!("warning: {warning}"));
        }
        self.stack.check_backups().map_err(|error| with_hint(&error))
    }

    /// Keeps default backups off the data that has no label to say so. This replaces no task.
    pub(crate) fn label_backup_exclusions(
        &self,
        service: &compose::Service,
        spec: &mut ServiceSpec,
    ) {
        if let Some(paths) = self.stack.backup_exclusions(service) {
            let labels = &mut spec.annotations.get_or_insert_default().labels;
            let list = labels.entry(types::backup::EXCLUDE_LABEL.to_owned()).or_default();
            *list = if list.is_empty() { paths } else { format!("{list},{paths}") };
        }
    }

    /// Lets the leader check the plan, and remembers the nodes that it chooses for new groups.
    pub(crate) async fn ask_leader(&mut self, client: &Client) -> Result<CheckChangesResponse> {
        let mut changes = self.changes()?;
        if !self.stack.has_places() {
            return check(client, changes).await;
        }

        for service in &self.stack.unselected {
            changes.push(Change::LaterService(without_references(&service.spec)?));
        }

        let answer = check(client, changes).await?;
        self.first_nodes = answer.first_nodes.clone().into_iter().collect();
        Ok(answer)
    }

    /// Repeats the choice after the leader has learned of more copies.
    pub(crate) async fn choose_nodes_again(&mut self, client: &Client) -> Result<()> {
        let mut answer = self.ask_leader(client).await?;
        // The first check has already printed the warnings.
        answer.warnings.clear();
        crate::check::report_result(&answer)
    }

    /// Names the node of the service's group on its new mounts. A mount that the service already
    /// has keeps its label, because a change would replace the tasks.
    pub(crate) fn name_first_node(
        &self,
        service: &str,
        before: Option<&ServiceSpec>,
        mounts: &mut [Mount],
    ) {
        let old_mounts = before.and_then(container).map_or(&[][..], |container| &container.mounts);
        let is_compose = self.options.dialect == Dialect::Compose;

        for mount in mounts {
            let waits_for_node = volume_label(mount, COPIES_LABEL) == Some(Copies::One.name())
                || (is_compose && volume_label(mount, PIN_LABEL) == Some("true"));
            let node = match old_mounts.iter().find(|old| old.source == mount.source) {
                Some(old) => volume_label(old, FIRST_NODE_LABEL),
                None if waits_for_node => self.first_nodes.get(service).map(String::as_str),
                None => None,
            };

            if let Some(node) = node
                && let Some(options) = &mut mount.volume_options
            {
                options.labels.insert(FIRST_NODE_LABEL.to_owned(), node.to_owned());
            }
        }
    }
}

pub(crate) fn with_hint(error: &ComposeError) -> CliError {
    CliError::Failed(match error {
        ComposeError::Invalid(Problem { hint: Some(hint), .. }) => format!("{error}\nhint: {hint}"),
        _ => error.to_string(),
    })
}

fn volume_label<'a>(mount: &'a Mount, key: &str) -> Option<&'a str> {
    let labels = &mount.volume_options.as_ref()?.labels;
    labels.get(key).map(String::as_str)
}

/// Returns a spec without its networks, secrets and configs, which may not exist yet.
fn without_references(spec: &ServiceSpec) -> Result<ServiceSpec> {
    let mut spec = spec.clone();
    let task = spec.task.get_or_insert_default();
    task.networks.clear();

    let container = container_mut(task)?;
    container.secrets.clear();
    container.configs.clear();
    Ok(spec)
}
