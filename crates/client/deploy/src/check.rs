//! Validates a whole stack before the first change. If the leader does not support that, the client
//! applies the same rules to the objects that it can list.

use compose::Dialect;
use control::service::check::{Checker, ListedObjects};
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::field_source::Source;
use manager_client::secret_config::NewEntry;
use manager_client::{list, out};
use types::level::{SEEDED_VOLUMES, SHARED_NETWORKS};
use types::seed::PARTS_LABEL;
use wire::api::{Annotations, NetworkSpec};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{CheckChangesResponse, ProposedChange, StatusRequest};

use crate::files;
use crate::plan::{Plan, container};

const HINT_PREFIX: &str = "\nhint: ";

/// Validates the plan against the cluster. Fails if the cluster would reject any of its changes.
pub(crate) async fn with_cluster(client: &Client, plan: &mut Plan) -> Result<()> {
    require_seeding(client, plan).await?;
    require_shared_networks(plan)?;
    match plan.ask_leader(client).await {
        Err(error) if error.is_unimplemented() => {}
        answer => return report_result(&answer?),
    }
    // The leader is too old to check a stack, so the client does it.
    name_log_drivers(plan);
    let listed = ListedObjects {
        nodes: list::nodes(client, Vec::new()).await?,
        networks: list::networks(client, <_>::default()).await?,
        services: list::services(client, <_>::default()).await?,
    };
    check_locally(Checker::with_listed(listed, out::human::now()), plan)
}

/// Fails if a service has a volume with initial content, and the cluster's feature level does not
/// support that. A leader of an earlier release would start the service on an empty volume.
async fn require_seeding(client: &Client, plan: &Plan) -> Result<()> {
    let is_seeded = |service: &&compose::Service| {
        let mounts = container(&service.spec).into_iter().flat_map(|c| &c.mounts);
        let mut volumes = mounts.filter_map(|mount| mount.volume_options.as_ref());
        volumes.any(|volume| volume.labels.contains_key(PARTS_LABEL))
    };
    let Some(service) = plan.stack.services.iter().find(is_seeded) else {
        return Ok(());
    };
    let mut cluster = client.cluster();
    let status = call("read the feature level", cluster.status(StatusRequest {})).await?;
    if status.feature_level >= SEEDED_VOLUMES {
        return Ok(());
    }
    Err(CliError::Failed(format!(
        "service {} binds a writable directory with content, which needs feature level \
         {SEEDED_VOLUMES}; nothing was changed\nhint: upgrade all managers, or add :ro to the bind",
        service.name
    )))
}

/// Fails if a service joins another's network namespace and the feature level is too low. An older
/// leader would refuse too, but its error would name a label instead of `network_mode`.
fn require_shared_networks(plan: &Plan) -> Result<()> {
    let mut services = plan.stack.services.iter();
    match services.find(|service| crate::sequence::joined(&service.spec).is_some()) {
        Some(service)
            if plan.options.dialect == Dialect::Compose && plan.level < SHARED_NETWORKS =>
        {
            Err(CliError::Failed(format!(
                "the network_mode of service {} needs feature level {SHARED_NETWORKS}; nothing \
                 was changed\nhint: upgrade all managers, and let the feature level rise",
                service.name
            )))
        }
        _ => Ok(()),
    }
}

/// Validates the stack against an empty cluster of this release, assuming that external objects
/// exist.
pub(crate) fn without_cluster(plan: &Plan) -> Result<()> {
    let checker =
        Checker::offline(out::human::now()).map_err(|error| CliError::Failed(error.to_string()))?;
    check_locally(checker, plan)
}

fn check_locally(mut checker: Checker, plan: &Plan) -> Result<()> {
    let mut changes = plan.changes()?;
    // Insert the placeholders after the stack's own networks. Otherwise a placeholder network could
    // be allocated a subnet that one of those networks requests.
    let first_service = changes.partition_point(|change| !matches!(change, Change::Service(_)));
    changes.splice(first_service..first_service, placeholders(plan));
    for mut change in changes {
        clear_addresses_on_placeholders(plan, &mut change);
        let checked = checker.check(ProposedChange { change: Some(change) });
        checked.map_err(|error| CliError::Failed(error.to_string()))?;
    }
    report_result(&checker.finish())
}

/// A placeholder lacks the subnet of its external network, so static addresses cannot be checked.
fn clear_addresses_on_placeholders(plan: &Plan, change: &mut Change) {
    let Change::Service(spec) = change else {
        return;
    };
    let external = plan.external_networks();
    for network in spec.task.iter_mut().flat_map(|task| &mut task.networks) {
        if external.contains(&network.target) {
            network.addresses.clear();
            network.driver_attachment_opts.remove(types::static_address::PREFERRED_OPTION);
        }
    }
}

/// Returns placeholders for the external secrets, configs and networks.
fn placeholders(plan: &Plan) -> Vec<Change> {
    let file = |(kind, name)| {
        files::change(kind, &NewEntry { name, data: vec![0], ..NewEntry::default() })
    };
    let network = |name| {
        let annotations = Some(Annotations { name, ..<_>::default() });
        Change::Network(NetworkSpec { annotations, ..<_>::default() })
    };
    let files = plan.external_files().into_iter().map(file);
    let networks = plan.external_networks().into_iter().map(network);
    files.chain(networks).collect()
}

/// Sets the log driver to `json-file` where a service has log options but no driver. Managers that
/// are too old to check a stack reject such options.
fn name_log_drivers(plan: &mut Plan) {
    for service in &mut plan.stack.services {
        let driver = service.spec.task.as_mut().and_then(|task| task.log_driver.as_mut());
        if let Some(driver) = driver.filter(|driver| driver.name.is_empty()) {
            driver.name = "json-file".to_owned();
            out::note(&format!(
                "warning: service {}: managers of this version need logging.driver, so it is \
                 json-file",
                service.name
            ));
        }
    }
}

/// Prints the warnings of a check, and fails if it refused any change.
pub(crate) fn report_result(answer: &CheckChangesResponse) -> Result<()> {
    for warning in &answer.warnings {
        out::note(&format!("warning: {warning}"));
    }
    if answer.refusals.is_empty() {
        return Ok(());
    }

    let explain = |why: &String| Source::ComposeKeys.explain(why);
    let refusals: Vec<_> = answer.refusals.iter().map(explain).collect();
    let why = join_refusals(&refusals);
    let noun = crate::noun::noun();
    Err(CliError::Failed(format!("cannot deploy the {noun}, nothing was changed: {why}")))
}

/// Puts all causes first, and then each distinct hint on a line of its own.
fn join_refusals(refusals: &[String]) -> String {
    let mut causes = Vec::new();
    let mut hints = Vec::new();
    for refusal in refusals {
        let mut parts = refusal.split(HINT_PREFIX);
        causes.extend(parts.next());
        for hint in parts {
            if !hints.contains(&hint) {
                hints.push(hint);
            }
        }
    }

    hints.into_iter().fold(causes.join("; "), |text, hint| text + HINT_PREFIX + hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_follows_all_causes_and_is_not_repeated() {
        let refusals = ["a: no target\nhint: add it", "b: no target\nhint: add it", "c: no port"];

        let joined = join_refusals(&refusals.map(String::from));

        assert_eq!(joined, "a: no target; b: no target; c: no port\nhint: add it");
    }
}
