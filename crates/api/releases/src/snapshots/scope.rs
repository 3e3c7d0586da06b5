//! Decides which changes get a snapshot, and which volumes belong to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admission::left_data;
use cluster_state::State;
use control_base::lookup::service_named;
use types::release::{Member, MemberAction, MemberState, Release};
use types::{NodeId, ServiceMode, ServiceSpec, host_path};
use volume_claims::continuity::{is_same_data, mount_at, written_mounts};
use volume_claims::upgrades::{is_upgrade, upgrades_data_of_removed_service};
use volume_claims::writers;
use volume_claims::writers::required::{has_data, wants_snapshots};
use volume_operations::host_paths;

use crate::{image_of, order};

/// What one snapshot covers.
pub(super) struct Scope {
    volumes: BTreeSet<String>,
    /// The images that have last written the data, of the upgraded services and of all that write
    /// to the volumes.
    pub images: BTreeMap<String, String>,
    /// Why the snapshot cannot be taken. The release then warns.
    pub obstacle: Option<String>,
}

impl Scope {
    /// Returns the slots of the existing copies, by node and volume name.
    pub(super) fn volumes_by_node(&self, state: &State) -> BTreeMap<NodeId, BTreeMap<String, u64>> {
        let mut nodes = BTreeMap::<_, BTreeMap<_, _>>::new();
        for claim in self.volumes.iter().flat_map(|volume| state.claims_of(volume)) {
            if has_data(state, claim) {
                // Replicas on one node share their copy.
                nodes
                    .entry(claim.node)
                    .or_default()
                    .entry(claim.volume.clone())
                    .or_insert(claim.slot);
            }
        }

        for volumes in nodes.values_mut() {
            let names: Vec<_> = volumes.keys().cloned().collect();
            volumes.retain(|inner, _| !names.iter().any(|outer| is_inside(state, inner, outer)));
        }
        nodes
    }
}

/// Whether a volume is a host path whose files are copied with those of another. Of two volumes
/// with the same path, the one whose name sorts first is copied.
pub(super) fn is_inside(state: &State, inner: &str, outer: &str) -> bool {
    let path_of = |volume| host_path::device(host_paths::definition(state, volume)?);
    path_of(inner).zip(path_of(outer)).is_some_and(|(inner_path, outer_path)| {
        host_path::contains(outer_path, inner_path)
            && (outer < inner || !host_path::contains(inner_path, outer_path))
    })
}

/// Returns the scopes of a release's snapshots. Upgrades that have a volume or a service in common
/// share one.
pub(super) fn of_release(state: &State, release: &Release, is_outside: bool) -> Vec<Scope> {
    if release.number == 1 && !is_outside {
        let why = "the project has no earlier release to return to";
        let upgraded = release.members.iter().filter(|member| {
            needs_snapshot(state, release, member) || is_unrecorded_upgrade(state, member)
        });
        return Vec::from_iter(impossible_for(state, upgraded, why));
    }

    let mut scopes: Vec<Scope> = Vec::new();
    let mut impossible: Vec<Scope> = Vec::new();
    for member in release.members.iter().filter(|member| needs_snapshot(state, release, member)) {
        let mut scope = of_member(state, release, member);

        // A pause of all members would cost a set its quorum, and no rollback could use the result.
        if let Some(database) = self_replicating(state, release, &scope.volumes) {
            scope.obstacle = Some(format!("service {} replicates its own data", database.name));
            let expects_snapshot = member
                .spec
                .iter()
                .any(|spec| spec.options.snapshot.is_some() || !types::members::is_member(spec));
            if expects_snapshot && impossible.iter().all(|other| other.images != scope.images) {
                impossible.push(scope);
            }
            continue;
        }

        let overlaps = |other: &mut Scope| {
            !other.volumes.is_disjoint(&scope.volumes)
                || other.images.keys().any(|name| scope.images.contains_key(name))
        };
        let overlapping: Vec<_> = scopes.extract_if(.., overlaps).collect();
        for other in overlapping {
            scope.volumes.extend(other.volumes);
            scope.images.extend(other.images);
        }
        scopes.push(scope);
    }

    scopes.extend(impossible);
    let unrecorded = release.members.iter().filter(|member| {
        is_unrecorded_upgrade(state, member) && !needs_snapshot(state, release, member)
    });
    scopes.extend(impossible_for(state, unrecorded, "the data has no record of its last image"));
    scopes
}

/// Whether a new service follows another version of its image on data that has no record.
fn is_unrecorded_upgrade(state: &State, member: &Member) -> bool {
    member.action == MemberAction::Create
        && member.spec.iter().any(|spec| {
            wants_snapshots(spec)
                && writers::last(state, spec).is_none()
                && upgrades_data_of_removed_service(state, spec)
        })
}

/// Returns a scope that fails at once, so that the release warns of these members' volumes.
fn impossible_for<'a>(
    state: &State,
    members: impl Iterator<Item = &'a Member>,
    why: &str,
) -> Option<Scope> {
    let volumes: BTreeSet<_> = members
        .filter_map(|member| member.spec.as_deref())
        .flat_map(|spec| written_volumes(state, spec))
        .collect();

    let obstacle = Some(why.to_owned());
    (!volumes.is_empty()).then_some(Scope { volumes, images: BTreeMap::new(), obstacle })
}

fn of_member(state: &State, release: &Release, upgraded: &Member) -> Scope {
    let volumes = covered_volumes(state, release, upgraded);

    let mut images = BTreeMap::new();
    for member in &release.members {
        let earlier = earlier_spec(state, member).map(|spec| &**spec);
        let is_upgraded = member.name == upgraded.name;
        let is_writer = earlier.is_some_and(|spec| {
            let may_migrate = || !covered_volumes(state, release, member).is_disjoint(&volumes);
            !written_volumes(state, spec).is_disjoint(&volumes)
                || (spec.options.snapshot == Some(true) && may_migrate())
        });
        if !is_upgraded && !is_writer {
            continue;
        }

        let asked = if is_upgraded { member.spec.as_deref() } else { earlier };
        let (name, image) = match (asked.and_then(|spec| writers::last(state, spec)), earlier) {
            (Some(writer), Some(_)) => (&member.name, writer.image.as_str()),
            // The service was removed, and may have had another name.
            (Some(writer), None) => (&writer.service, writer.image.as_str()),
            (None, Some(spec)) => (&member.name, image_of(spec)),
            (None, None) => continue,
        };
        images.insert(name.clone(), image.to_owned());
    }
    Scope { volumes, images, obstacle: None }
}

/// Returns the volumes of a member and of its dependencies, unless those have turned snapshots off.
pub(super) fn covered_volumes(
    state: &State,
    release: &Release,
    member: &Member,
) -> BTreeSet<String> {
    with_dependencies(release, member)
        .into_iter()
        .filter_map(|member| member.spec.as_deref())
        .filter(|spec| spec.options.snapshot != Some(false))
        .flat_map(|spec| written_volumes(state, spec))
        .collect()
}

/// Returns a writer of these volumes that replicates its own data, before or after the release.
pub(super) fn self_replicating<'a>(
    state: &State,
    release: &'a Release,
    volumes: &BTreeSet<String>,
) -> Option<&'a Member> {
    release.members.iter().find(|member| {
        let specs = || member.spec.iter().chain(earlier_spec(state, member));
        let is_turned_on = specs().any(|spec| spec.options.snapshot == Some(true));

        specs().any(|spec| {
            !written_volumes(state, spec).is_disjoint(volumes)
                && (types::members::is_member(spec) || (!is_turned_on && has_replica(state, spec)))
        })
    })
}

/// Whether a service seems to replicate its data, although no key says so. A backup
/// container also has its database's image and names it, but has no volume at the same path.
fn has_replica(state: &State, spec: &ServiceSpec) -> bool {
    let has_volume_per_replica = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. })
        && written_mounts(spec).any(|mount| mount.source.contains(".Task.Slot"));

    has_volume_per_replica
        || volume_claims::peers::of(state, spec).iter().any(|peer| {
            let has_no_mounts =
                written_mounts(spec).chain(written_mounts(&peer.spec)).next().is_none();
            has_no_mounts
                || written_mounts(spec).any(|mount| {
                    mount_at(&peer.spec, &mount.target)
                        .is_some_and(|other| !is_same_data(mount, other))
                })
        })
}

/// Returns the spec that has last worked on a member's data.
fn earlier_spec<'a>(state: &'a State, member: &'a Member) -> Option<&'a Arc<ServiceSpec>> {
    member.before.as_ref().or_else(|| Some(&service_named(state, &member.name)?.spec))
}

/// Whether a release must take a snapshot before it changes a member.
pub(super) fn needs_snapshot(state: &State, release: &Release, member: &Member) -> bool {
    let (Some(spec), MemberState::Waiting) = (&member.spec, member.state) else {
        return false;
    };

    if !wants_snapshots(spec) {
        return false;
    }

    // The members of a manual rollback do not record their earlier specs.
    let member = Member { before: earlier_spec(state, member).cloned(), ..member.clone() };
    match (writers::is_upgrade_ahead(state, spec), &member.before) {
        (Some(is_ahead), Some(_)) => is_ahead,
        // A new service may take over from one that the release removes.
        (recorded, None) => recorded == Some(true) || is_upgrade(state, release, &member),
        // The data has no record, so only the specs can tell.
        (None, Some(before)) if spec.options.snapshot == Some(true) => {
            image_of(before) != image_of(spec)
        }
        (None, Some(_)) => is_upgrade(state, release, &member),
    }
}

/// Returns a member and those that it depends on, directly or not.
pub(super) fn with_dependencies<'a>(release: &'a Release, first: &'a Member) -> Vec<&'a Member> {
    let mut found = vec![first];
    loop {
        let next = release.members.iter().find(|other| {
            let mut specs = found.iter().filter_map(|member| member.spec.as_deref());
            found.iter().all(|member| member.name != other.name)
                && specs.any(|spec| !order::conditions_on(spec, &other.name).is_empty())
        });
        match next {
            Some(dependency) => found.push(dependency),
            None => return found,
        }
    }
}

/// Returns the names of the claimed volumes that a service writes to.
pub(super) fn written_volumes(state: &State, spec: &ServiceSpec) -> BTreeSet<String> {
    let mut names = left_data::written_volumes(state, Some(spec));
    names.retain(|name| {
        state.claims_of(name).any(|claim| !volume_claims::is_plain_bind(state, claim))
    });
    names
}

#[cfg(test)]
mod tests {
    use test_state::specs::{EditSpec, service};
    use test_state::{World, mounts};

    use super::*;

    #[test]
    fn each_file_of_nested_host_paths_is_copied_with_exactly_one_volume() {
        let mut world = World::with_nodes(1);
        for (name, path) in
            [("a", "/srv/app"), ("b", "/srv/app"), ("c", "/srv/app/db"), ("d", "/srv/app2")]
        {
            let mut mount = mounts::volume(name, &[]);
            let driver = mount.volume.get_or_insert_default().driver.get_or_insert_default();
            driver.options = host_path::driver_options(path);
            world.deploy(service(name).with_mount(mount));
        }
        let is_inside = |inner, outer| is_inside(&world.state, inner, outer);

        assert!(is_inside("c", "a") && !is_inside("a", "c"));
        assert!(is_inside("b", "a") && !is_inside("a", "b") && !is_inside("a", "a"));
        assert!(!is_inside("d", "a"));
    }
}
