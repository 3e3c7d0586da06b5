//! Chooses the snapshots for a rollback with data, or refuses it.
//!
//! A snapshot qualifies only if it was taken when its services left the images of the target
//! release. If that one is missing, neither an older snapshot nor a backup takes its place. The
//! user can name any other snapshot that was taken after the target release.

use cluster_state::State;
use control_base::lookup::service_named;
use types::Refusal;
use types::operation::Phase;
use types::release::{Member, MemberState, Origin, Release, ReleaseState};
use volume_claims::continuity::written_mounts;
use volume_operations::snapshots::Snapshot;

use super::scope;
use crate::find;

const WITHOUT_DATA: &str = "restore a backup, or leave out --with-data to return only the images";
const OWN_IMAGES: &str =
    "a built or pushed image gets a snapshot only with x-snapshot: true in deploy.update_config";

/// A snapshot, with the release that took it.
struct Candidate<'a> {
    release: &'a Release,
    snapshot: Snapshot<'a>,
}

/// Returns the snapshots that `rollback` restores on its way to `target`. All of them are complete.
/// Those whose IDs begin with one of `prefixes` take the place of any that share their volumes.
pub(super) fn choose<'a>(
    state: &'a State,
    rollback: &Release,
    target: &Release,
    prefixes: &[String],
) -> Result<Vec<Snapshot<'a>>, Refusal> {
    let named = named(state, target, prefixes)?;
    let mut chosen = candidates(state, target);
    chosen.retain(|candidate| {
        is_undone(state, rollback, candidate)
            && !named.iter().any(|other| other.snapshot.shares_volume_with(&candidate.snapshot))
    });
    chosen.extend(named);

    check_self_replication(state, rollback, &chosen)?;
    check_coverage(state, rollback, target, &chosen)?;
    chosen.iter().try_for_each(check_complete)?;

    Ok(chosen.into_iter().map(|candidate| candidate.snapshot).collect())
}

/// Returns the snapshots of a release that were taken after the release with number `target`.
fn taken_after<'a>(state: &'a State, release: &Release, target: u64) -> Vec<Snapshot<'a>> {
    let mut snapshots = Snapshot::of_release(state, release.id);
    snapshots.retain(|snapshot| is_after(snapshot, release, target));
    snapshots
}

fn is_after(snapshot: &Snapshot<'_>, own: &Release, target: u64) -> bool {
    own.number > target || (own.number == target && snapshot.is_outside_release())
}

/// Returns the snapshots that the user has named. The ID of any part stands for the whole.
fn named<'a>(
    state: &'a State,
    target: &Release,
    prefixes: &[String],
) -> Result<Vec<Candidate<'a>>, Refusal> {
    let mut named: Vec<Candidate<'a>> = Vec::new();
    for prefix in prefixes {
        let candidate = find_named(state, target, prefix)?;
        let first_id =
            |one: &Candidate<'_>| one.snapshot.parts.first().map(|part| part.operation.id);

        match named.iter().find(|other| other.snapshot.shares_volume_with(&candidate.snapshot)) {
            None => named.push(candidate),
            Some(other) if first_id(other) == first_id(&candidate) => {}
            Some(_) => {
                return Err(Refusal::new(
                    format!("snapshot {prefix:.32} has a volume of another one that you named"),
                    "name only one snapshot of each volume",
                ));
            }
        }
    }
    Ok(named)
}

fn find_named<'a>(
    state: &'a State,
    target: &Release,
    prefix: &str,
) -> Result<Candidate<'a>, Refusal> {
    let mut found = Vec::new();
    for release in state.releases_of(target.stack()) {
        for snapshot in Snapshot::of_release(state, release.id) {
            if snapshot.parts.iter().any(|part| part.operation.id.to_string().starts_with(prefix)) {
                found.push(Candidate { release, snapshot });
            }
        }
    }

    let Some(candidate) = found.pop() else {
        let cause = format!("project {} has no snapshot {prefix:.32}", target.stack());
        return Err(Refusal::new(cause, "use an ID from the list of the project's snapshots"));
    };
    if !found.is_empty() {
        let cause = format!("several snapshots begin with {prefix:.32}");
        return Err(Refusal::new(cause, "use more of the ID"));
    }
    if !is_after(&candidate.snapshot, candidate.release, target.number) {
        let cause = format!("snapshot {prefix:.32} is from before release {}", target.number);
        return Err(Refusal::new(cause, "name a release that is older than the snapshot"));
    }
    Ok(candidate)
}

/// Returns the snapshots that have the last data of the target's images. They share no volume.
fn candidates<'a>(state: &'a State, target: &Release) -> Vec<Candidate<'a>> {
    let mut chosen: Vec<Candidate<'a>> = Vec::new();
    let mut has_failed_downgrade = false;

    let oldest_first = state.releases_of(target.stack()).into_iter().rev();
    for release in oldest_first.filter(|release| release.number >= target.number) {
        for snapshot in taken_after(state, release, target.number) {
            if !has_images_of(&snapshot, target) || is_obsolete(state, &snapshot) {
                continue;
            }

            // A second attempt at an upgrade has the newer data, unless the earlier image could not
            // use what the first attempt had left.
            let volumes = snapshot.volumes();
            let overlaps = |earlier: &Candidate<'_>| earlier.snapshot.shares_volume_with(&snapshot);
            let supersedes = |earlier: &Candidate<'_>| {
                !has_failed_downgrade
                    && earlier.snapshot.volumes().is_subset(&volumes)
                    && !has_command_between(state, &earlier.snapshot, &snapshot)
            };
            if chosen.iter().all(|earlier| !overlaps(earlier) || supersedes(earlier)) {
                chosen.retain(|earlier| !overlaps(earlier));
                chosen.push(Candidate { release, snapshot });
            }
        }

        has_failed_downgrade = release.state != ReleaseState::Deployed
            && (has_failed_downgrade
                || matches!(release.origin, Origin::Rollback(_))
                || release.members.iter().any(|member| {
                    matches!(member.state, MemberState::RollingBack | MemberState::RollbackFailed)
                }));
    }
    chosen
}

/// Whether the image for which `earlier` was taken outside a release has started before `later`.
/// A migration stays in the data, even if the old image has started there again, as after a crash.
fn has_command_between(state: &State, earlier: &Snapshot<'_>, later: &Snapshot<'_>) -> bool {
    let (Some(from), Some(until)) = (earlier.parts.first(), later.parts.first()) else {
        return false;
    };
    let period = from.operation.meta.created_at..until.operation.meta.created_at;

    earlier.is_outside_release()
        && earlier
            .volumes()
            .into_iter()
            .flat_map(|volume| state.claims_of(volume))
            .flat_map(|claim| &claim.writers)
            .filter(|writer| period.contains(&writer.started_at))
            .any(|writer| earlier.images.get(&writer.service).is_some_and(|i| *i != writer.image))
}

/// Whether the services of a snapshot ran the images that they have in `target`. A rollback leaves
/// jobs alone, so their images say nothing about the data.
pub(super) fn has_images_of(snapshot: &Snapshot<'_>, target: &Release) -> bool {
    snapshot.images.keys().all(|name| {
        target.member(name).is_some_and(|member| {
            member.runs_once || member.spec.iter().any(|spec| !snapshot.predates(spec))
        })
    })
}

/// Whether a successful rollback has restored a snapshot, or that of another attempt at the same
/// upgrade. To restore it now would only discard what the earlier version has written since.
pub(super) fn is_obsolete(state: &State, snapshot: &Snapshot<'_>) -> bool {
    let volumes = snapshot.volumes();
    state
        .operations()
        .iter()
        .filter(|operation| volumes.contains(operation.volume.as_str()))
        .filter_map(|operation| state.releases().get(operation.as_snapshot_restore()?.release))
        .any(|rollback| has_returned_to_version_of(state, rollback, snapshot))
}

/// Whether a rollback has undone the release of a snapshot, and has returned to its images.
fn has_returned_to_version_of(state: &State, rollback: &Release, snapshot: &Snapshot<'_>) -> bool {
    let Origin::Rollback(target_number) = rollback.origin else {
        return false;
    };
    let Some(attempt) = state.releases().get(snapshot.release) else {
        return false;
    };

    let has_undone_attempt = rollback.state == ReleaseState::Deployed
        && rollback.stack() == attempt.stack()
        && is_after(snapshot, attempt, target_number)
        && attempt.number < rollback.number;

    // If the target has left the history, the rollback still has its specs.
    let target = find(state, rollback.stack(), target_number).map_or(rollback, AsRef::as_ref);
    has_undone_attempt && has_images_of(snapshot, target)
}

/// Whether a rollback undoes the upgrade for which a snapshot was taken. If the images have already
/// returned, it does so only until another deploy has ended on a working application.
fn is_undone(state: &State, rollback: &Release, candidate: &Candidate<'_>) -> bool {
    let Candidate { release, snapshot } = candidate;
    let is_upgraded = snapshot.images.keys().any(|name| {
        service_named(state, name).is_none_or(|service| snapshot.predates(&service.spec))
    });
    let has_later_deploy = state.releases_of(rollback.stack()).iter().any(|later| {
        later.number > release.number
            && later.origin == Origin::Deploy
            && matches!(later.state, ReleaseState::Deployed | ReleaseState::RolledBack)
    });
    is_upgraded || !has_later_deploy
}

fn check_self_replication(
    state: &State,
    rollback: &Release,
    chosen: &[Candidate<'_>],
) -> Result<(), Refusal> {
    let downgraded =
        rollback.members.iter().filter(|member| scope::needs_snapshot(state, rollback, member));
    let volumes = downgraded
        .flat_map(|member| scope::covered_volumes(state, rollback, member))
        .chain(chosen.iter().flat_map(|candidate| candidate.snapshot.volumes()).map(str::to_owned))
        .collect();

    match scope::self_replicating(state, rollback, &volumes) {
        Some(member) => Err(Refusal::new(
            format!(
                "service {} replicates its own data, so its members cannot return to snapshots",
                member.name
            ),
            "restore a backup with the tools of that database",
        )),
        None => Ok(()),
    }
}

/// Checks that no earlier image would start on upgraded data, and that some data returns.
fn check_coverage(
    state: &State,
    rollback: &Release,
    target: &Release,
    chosen: &[Candidate<'_>],
) -> Result<(), Refusal> {
    let number = target.number;
    let uncovered = rollback.members.iter().find(|member| {
        scope::needs_snapshot(state, rollback, member)
            && !chosen.iter().any(|candidate| covers(state, &candidate.snapshot, member))
    });
    if let Some(member) = uncovered {
        return Err(Refusal::new(
            format!("service {} has no snapshot of its data from release {number}", member.name),
            format!("undo one upgrade at a time, {WITHOUT_DATA}; {OWN_IMAGES}"),
        ));
    }

    if chosen.is_empty() {
        let hint = if is_last_upgrade_undone(state, target) {
            "the upgrade was already undone; if the data is still damaged, restore a backup".into()
        } else {
            format!("name the release before the upgrade, or leave out --with-data; {OWN_IMAGES}")
        };
        return Err(Refusal::new(
            format!("no upgrade since release {number} has a snapshot that is left to restore"),
            hint,
        ));
    }
    Ok(())
}

/// Whether the newest deploy left the images of `target`, and a rollback has returned their data.
fn is_last_upgrade_undone(state: &State, target: &Release) -> bool {
    let mut newest_first = state.releases_of(target.stack()).into_iter();
    let Some(deploy) = newest_first.find(|release| release.origin == Origin::Deploy) else {
        return false;
    };

    Snapshot::of_release(state, deploy.id)
        .into_iter()
        .any(|snapshot| has_images_of(&snapshot, target) && is_obsolete(state, &snapshot))
}

/// Whether a snapshot has a member's data. If that is on shared storage, it has only the volumes
/// of the member's dependencies, which is enough only if the user has asked for it.
fn covers(state: &State, snapshot: &Snapshot<'_>, member: &Member) -> bool {
    let has_only_unclaimed_data = member.spec.iter().any(|spec| {
        spec.options.snapshot.is_none()
            && written_mounts(spec).next().is_some()
            && scope::written_volumes(state, spec).is_empty()
    });
    snapshot.images.contains_key(&member.name) && !has_only_unclaimed_data
}

fn check_complete(Candidate { release, snapshot }: &Candidate<'_>) -> Result<(), Refusal> {
    let volumes = Vec::from_iter(snapshot.volumes()).join(", ");
    let relation = if snapshot.is_outside_release() { "after" } else { "before" };
    let subject = format!("the snapshot of {volumes} from {relation} release {}", release.number);

    if let Some(why) = snapshot.failure() {
        let cause = super::summary::cause(why);
        return Err(Refusal::new(format!("{subject} is missing: {cause}"), WITHOUT_DATA));
    }
    if !snapshot.is_in(Phase::Done) {
        return Err(Refusal::new(format!("{subject} is not finished"), "try again in a moment"));
    }
    Ok(())
}
