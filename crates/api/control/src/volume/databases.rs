//! Warnings about databases that are deployed like stateless services.

use cluster_state::State;
use types::{ServiceMode, ServiceSpec};
use volume_claims::continuity::{Place, is_same_data, mount_at, written_mounts};
use volume_claims::databases::data_directories;
use volume_claims::{VolumeUse, peers};

/// Warns if two servers of a well-known database would have one data directory.
pub(super) fn shared_directory_warning(
    state: &State,
    spec: &ServiceSpec,
    volumes: &[VolumeUse<'_>],
) -> Option<String> {
    let directory = data_directories(spec).into_iter().find(|mount| {
        volumes.iter().any(|used| used.mount == *mount && used.is_sole && !used.is_per_slot)
    })?;
    let place = Place::of(directory);

    if let ServiceMode::Replicated { replicas: replicas @ 2.. } = spec.mode {
        return Some(format!(
            "its {replicas} replicas share one directory in {place}, which damages a database; run \
             one replica, or set `x-members: true` to give each its own volumes"
        ));
    }

    let second = state.services().iter().map(|service| &service.spec).find(|other| {
        other.annotations.name != spec.annotations.name
            && run_same_server(spec, other)
            && data_directories(other).iter().any(|mount| is_same_data(mount, directory))
    })?;
    Some(format!(
        "service {} runs a database in {place} too, and two servers damage their files; remove one",
        second.annotations.name
    ))
}

/// A backup container may have the image and the directory of its database, but not its command.
fn run_same_server(left: &ServiceSpec, right: &ServiceSpec) -> bool {
    let runs = |spec: &ServiceSpec| {
        matches!(spec.mode, ServiceMode::Replicated { replicas: 1.. })
            && spec.options.stopped.is_none()
    };
    let containers = left.task.container().zip(right.task.container());

    runs(left)
        && runs(right)
        && containers
            .is_some_and(|(left, right)| left.command == right.command && left.args == right.args)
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
