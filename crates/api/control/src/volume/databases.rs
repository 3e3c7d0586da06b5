//! Refuses a second server on the data directory of a well-known database, and reports one that an
//! earlier release has accepted. `volume_claims::servers` has the rules.

use cluster_state::State;
use types::{Refusal, ServiceSpec};
use volume_claims::continuity::{is_same_data, mount_at, written_mounts};
use volume_claims::peers;
use volume_claims::servers::{CrowdedDirectory, Rival, crowded_directory, rivals};

use super::{Result, refuse};

/// Refuses a spec that adds a server to a data directory. A service that has a second one already
/// can still be changed in other ways, and corrected step by step.
pub(super) fn check(state: &State, old: Option<&ServiceSpec>, spec: &ServiceSpec) -> Result<()> {
    if let Some(crowded) = crowded_directory(state, spec)
        && old
            .and_then(|old| crowded_directory(state, old))
            .is_none_or(|before| before.place != crowded.place || before.tasks < crowded.tasks)
    {
        let Refusal { cause, hint } = describe_replicas(&crowded);
        return refuse(&cause, &hint);
    }

    let known = old.map(|old| rivals(state, old)).unwrap_or_default();
    if let Some(rival) = rivals(state, spec).iter().find(|rival| !known.contains(rival)) {
        let Refusal { cause, hint } = describe_rival(rival);
        return refuse(&cause, &hint);
    }
    Ok(())
}

/// Returns the services that share their data directory with a second server, by name.
pub fn second_servers(state: &State) -> Vec<(&str, Refusal)> {
    let mut found = Vec::new();
    for spec in state.services().iter().map(|service| &service.spec) {
        let problem = crowded_directory(state, spec)
            .map(|crowded| describe_replicas(&crowded))
            .or_else(|| rivals(state, spec).first().map(describe_rival));
        found.extend(problem.map(|problem| (spec.annotations.name.as_str(), problem)));
    }
    found
}

fn describe_replicas(CrowdedDirectory { place, tasks }: &CrowdedDirectory) -> Refusal {
    Refusal {
        cause: format!(
            "{tasks} replicas can share one directory in {place}, which damages a database"
        ),
        hint: "run one replica, or give each its own data, with {{.Task.Slot}} in the volume's \
               name or with x-members: true; if these are not the files of a database, set \
               x-multi-writer: true"
            .to_owned(),
    }
}

fn describe_rival(Rival { service, place }: &Rival<'_>) -> Refusal {
    Refusal {
        cause: format!(
            "service {service} runs a database in {place} too, and two servers damage their files"
        ),
        hint: "stop or remove one of the two, or give each its own volume; if you have renamed \
               it, add --remove-orphans or --prune"
            .to_owned(),
    }
}

/// Suggests `x-members` when a deploy makes peers of services with separate data. Only the first
/// of them gets the hint, and later deploys do not repeat it.
pub fn members_hint(before: &State, after: &State, spec: &ServiceSpec) -> Option<String> {
    if written_mounts(spec).next().is_none()
        || types::members::is_member(spec)
        || !peers::of(before, spec).is_empty()
    {
        return None;
    }

    // A backup container names its database too, but has no data of its own at the same path.
    let has_own_copy = |peer: &ServiceSpec| {
        written_mounts(spec).any(|mount| {
            mount_at(peer, &mount.target).is_some_and(|other| !is_same_data(mount, other))
        })
    };
    let mut names: Vec<_> = peers::of(after, spec)
        .into_iter()
        .map(|peer| &peer.spec)
        .filter(|peer| has_own_copy(peer))
        .map(|peer| peer.annotations.name.as_str())
        .collect();
    names.sort_unstable();

    (spec.annotations.name.as_str() < *names.first()?).then(|| {
        format!(
            "it seems to form a cluster with {}; give them all the same `x-members: NAME`, so that \
             only one stops at a time",
            names.join(", ")
        )
    })
}
