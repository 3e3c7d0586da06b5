//! Has the leader validate all changes of a deploy together, before the first one.

use docker_cli::spec::field_source::Source;
use wire::api::ServiceSpec;
use wire::swarm::v1::CheckChangesResponse;
use wire::swarm::v1::proposed_change::Change;

use crate::planner::Draft;
use crate::spec::{container_mut, edit_file_references};
use crate::{Cluster, File, Notes, Result};

const HINT_PREFIX: &str = "\nhint: ";

/// How many services a message names. The leader limits its messages, so the rest is not counted.
const NAMES_MAX: usize = 8;

/// How many services may repeat a warning, before it is stated once for all of them.
const REPEATS_MAX: usize = 3;

/// Fails if the leader refuses a change. Its harms are shown when the user is asked.
pub(crate) fn ask(
    draft: &Draft<'_>,
    specs: Vec<ServiceSpec>,
    cluster: &dyn Cluster,
    notes: &mut Notes,
) -> Result<CheckChangesResponse> {
    let answer = cluster.check(changes(draft, specs)?)?;
    let warnings = answer.warnings.iter().filter(|warning| !answer.harms.contains(warning));
    for warning in group_warnings(warnings.map(String::as_str).collect()) {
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

impl Reason<'_> {
    fn sentence(&self) -> String {
        let cause = self.cause;
        match &self.services[..] {
            [] => cause.to_owned(),
            [service] => format!("service {service}: {cause}"),
            many if many.len() > NAMES_MAX => {
                format!("services {} and others: {cause}", many[..NAMES_MAX].join(", "))
            }
            several => format!("services {}: {cause}", several.join(", ")),
        }
    }
}

/// Splits a message of the form `service NAME: CAUSE`.
fn split(message: &str) -> (Option<&str>, &str) {
    match message.strip_prefix("service ").and_then(|rest| rest.split_once(": ")) {
        Some((service, cause)) if !service.contains(' ') => (Some(service), cause),
        _ => (None, message),
    }
}

/// Collects the services of each cause, in the order of the messages.
fn reasons<'a>(messages: impl Iterator<Item = &'a str>) -> Vec<Reason<'a>> {
    let mut reasons = Vec::<Reason<'_>>::new();
    for (service, cause) in messages.map(split) {
        match reasons.iter_mut().find(|reason| reason.cause == cause) {
            Some(reason) => reason.services.extend(service),
            None => reasons.push(Reason { services: Vec::from_iter(service), cause }),
        }
    }
    reasons
}

/// States the warnings that many services share once, after the others.
fn group_warnings(mut warnings: Vec<&str>) -> Vec<String> {
    let mut shared = reasons(warnings.iter().copied());
    shared.retain(|reason| reason.services.len() > REPEATS_MAX);

    warnings.retain(|warning| shared.iter().all(|reason| reason.cause != split(warning).1));
    warnings.into_iter().map(str::to_owned).chain(shared.iter().map(Reason::sentence)).collect()
}

/// Returns harms as a refusal lists them: one that many services share is stated once.
pub fn group_harms(harms: &[String]) -> Vec<String> {
    group_warnings(harms.iter().map(String::as_str).collect())
}

/// States each cause once with its services, and then each hint once on a line of its own.
fn join_refusals(refusals: &[String]) -> String {
    let causes = refusals.iter().filter_map(|refusal| refusal.split(HINT_PREFIX).next());
    let sentences: Vec<_> = reasons(causes).iter().map(Reason::sentence).collect();

    let mut hints = Vec::new();
    for hint in refusals.iter().flat_map(|refusal| refusal.split(HINT_PREFIX).skip(1)) {
        if !hints.contains(&hint) {
            hints.push(hint);
        }
    }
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

    #[test]
    fn a_warning_of_many_services_is_stated_once() {
        let grouped = |count: usize| {
            let mut warnings: Vec<_> = (0..count).map(|n| format!("service {n}: waits")).collect();
            warnings.push("service a: is slow".to_owned());
            group_warnings(warnings.iter().map(String::as_str).collect())
        };

        assert_eq!(grouped(3).len(), 4);
        assert_eq!(grouped(4), ["service a: is slow", "services 0, 1, 2, 3: waits"]);
        assert_eq!(grouped(8)[1], "services 0, 1, 2, 3, 4, 5, 6, 7: waits");
        assert_eq!(grouped(9)[1], "services 0, 1, 2, 3, 4, 5, 6, 7 and others: waits");
    }
}
