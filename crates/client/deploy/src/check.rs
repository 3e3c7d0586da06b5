//! Validates a whole stack before the first change. A dry run without a cluster applies the
//! leader's rules in the client.

use control::service::check::Checker;
use docker_cli::spec::field_source::Source;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::secret_config::NewEntry;
use wire::api::{Annotations, NetworkSpec};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{CheckChangesResponse, ProposedChange};

use crate::files;
use crate::plan::Plan;

const HINT_PREFIX: &str = "\nhint: ";

/// Validates the plan against the cluster. Fails if the cluster would reject any of its changes.
pub(crate) async fn with_cluster(client: &Client, plan: &mut Plan) -> Result<()> {
    let mut answer = plan.ask_leader(client).await?;

    // The harms are shown when the user is asked.
    plan.harms.of_leader = std::mem::take(&mut answer.harms);
    answer.warnings.retain(|warning| !plan.harms.of_leader.contains(warning));
    report_result(&answer)
}

/// Validates the stack against an empty cluster of this release, assuming that external objects
/// exist.
pub(crate) fn without_cluster(plan: &Plan) -> Result<()> {
    let mut checker =
        Checker::offline(out::human::now()).map_err(|error| CliError::Failed(error.to_string()))?;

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
