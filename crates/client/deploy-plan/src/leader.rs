//! Has the leader validate all changes of a deploy together, before the first one.

use docker_cli::spec::field_source::Source;
use wire::api::ServiceSpec;
use wire::swarm::v1::CheckChangesResponse;
use wire::swarm::v1::proposed_change::Change;

use crate::planner::Draft;
use crate::spec::{container_mut, edit_file_references};
use crate::{Cluster, File, Notes, Result};

const HINT_PREFIX: &str = "\nhint: ";

/// Fails if the leader refuses a change. Its harms are shown when the user is asked.
pub(crate) fn ask(
    draft: &Draft<'_>,
    specs: Vec<ServiceSpec>,
    cluster: &dyn Cluster,
    notes: &mut Notes,
) -> Result<CheckChangesResponse> {
    let answer = cluster.check(changes(draft, specs)?)?;
    for warning in answer.warnings.iter().filter(|warning| !answer.harms.contains(warning)) {
        notes.warn(warning);
    }
    if answer.refusals.is_empty() {
        return Ok(answer);
    }

    let explain = |why: &String| Source::ComposeKeys.explain(why);
    let refusals: Vec<_> = answer.refusals.iter().map(explain).collect();
    Err(draft.request.options.refusal(join_refusals(&refusals)))
}

/// Returns the changes in the order in which they happen.
fn changes(draft: &Draft<'_>, specs: Vec<ServiceSpec>) -> Result<Vec<Change>> {
    let Draft { stack, existing, files, .. } = draft;

    let removed = draft.removed().map(|name| &existing.services[name]);
    let mut changes: Vec<_> = removed
        .chain(existing.replaced.values())
        .map(|service| Change::RemoveServiceId(service.id.clone()))
        .collect();
    let unused = existing.replaced_networks.iter();
    changes.extend(unused.map(|network| Change::RemoveNetworkId(network.id.clone())));
    changes.extend(stack.networks.iter().map(|network| Change::Network(network.spec.clone())));
    changes.extend(files.declared.iter().map(File::change));

    // The leader finds a secret or config without an ID by its name.
    for mut spec in specs {
        edit_file_references(&mut spec, |_, _, id| id.clear());
        changes.push(Change::Service(spec));
    }

    // A service that is not selected can still tie the selected ones to a node.
    if stack.has_places() {
        for service in &stack.unselected {
            changes.push(Change::LaterService(without_references(&service.spec)?));
        }
    }
    Ok(changes)
}

/// Returns a spec without its networks, secrets and configs, which may not exist yet.
fn without_references(spec: &ServiceSpec) -> Result<ServiceSpec> {
    let mut spec = spec.clone();
    spec.task.get_or_insert_default().networks.clear();

    let container = container_mut(&mut spec)?;
    container.secrets.clear();
    container.configs.clear();
    Ok(spec)
}

/// A cause, and the services that it applies to.
struct Reason<'a> {
    services: Vec<&'a str>,
    cause: &'a str,
}

/// States each cause once with all its services, and then each hint once on a line of its own.
fn join_refusals(refusals: &[String]) -> String {
    let mut reasons = Vec::<Reason<'_>>::new();
    let mut hints = Vec::new();
    for refusal in refusals {
        let mut parts = refusal.split(HINT_PREFIX);
        let text = parts.next().unwrap_or_default();
        let of_service = text.strip_prefix("service ").and_then(|rest| rest.split_once(": "));
        let (service, cause) = match of_service {
            Some((service, cause)) if !service.contains(' ') => (Some(service), cause),
            _ => (None, text),
        };

        match reasons.iter_mut().find(|reason| reason.cause == cause) {
            Some(reason) => reason.services.extend(service),
            None => reasons.push(Reason { services: Vec::from_iter(service), cause }),
        }
        for hint in parts {
            if !hints.contains(&hint) {
                hints.push(hint);
            }
        }
    }

    let sentences: Vec<_> = reasons
        .iter()
        .map(|Reason { services, cause }| match &services[..] {
            [] => (*cause).to_owned(),
            [service] => format!("service {service}: {cause}"),
            several => format!("services {}: {cause}", several.join(", ")),
        })
        .collect();
    hints.into_iter().fold(sentences.join("; "), |text, hint| text + HINT_PREFIX + hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_causes_and_hints_are_stated_once() {
        let refusals = [
            "service a: no target\nhint: add it",
            "network n: no subnet",
            "service b: no target\nhint: add it",
            "service c: no port",
            "service d and service e: no port",
        ];

        let joined = join_refusals(&refusals.map(String::from));

        assert_eq!(
            joined,
            "services a, b: no target; network n: no subnet; service c: no port; service d and \
             service e: no port\nhint: add it"
        );
    }
}
