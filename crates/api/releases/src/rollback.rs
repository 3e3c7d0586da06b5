//! A rollback that a user asks for. It is a new release with the specs of an earlier one.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use admission::{Consent, Harms, credentials};
use cluster_state::{Draft, State};
use control::service::scaling::keep_replicas;
use control_base::error::ControlError;
use control_base::lookup::service_named;
use control_base::registry_login;
use types::container::MountKind;
use types::hash::fnv1a;
use types::release::{Member, MemberAction, MemberState, Origin, Release, ReleaseState};
use types::{Entropy, ServiceSpec};
use volume_claims::writers;
use wire::api;
use wire::swarm::v1 as pb;

use super::consequences::admit_restored;
use super::snapshots::{Occasion, outside, restore};
use super::stack::{current_members, new_member, services_of};
use super::start::{self, Caller, Recorded};
use super::{Result, data, find, image_of, is_same, last_good, project_settings, replaced_files};

/// Starts a rollback. For a dry run, the caller drops the draft.
///
/// # Errors
/// If the release is not kept or did not succeed, something that it needs is gone, or the rollback
/// does harm that is not accepted.
pub fn roll_back(
    draft: &mut Draft,
    request: &pb::RollbackReleaseRequest,
    caller: &Caller,
    entropy: &mut dyn Entropy,
) -> Result<pb::RollbackReleaseResponse> {
    let state = draft.state().clone();
    let stack = request.stack.as_str();
    let mut release = start::new_release(&state, stack, caller, entropy)?;
    check_preview(&state, request, release.number)?;

    let nothing = |why: String| pb::RollbackReleaseResponse {
        warnings: vec![why],
        keeps_variables: request.keeps_variables,
        ..pb::RollbackReleaseResponse::default()
    };
    let newest = find(&state, stack, release.number - 1)?;
    // A one-off command may have changed the data of the release that the stack still runs.
    let undoes_command = request.with_data
        && newest.state == ReleaseState::Deployed
        && outside::follows(&state, newest);
    let target = match request.number {
        0 if undoes_command => newest,
        0 if request.with_data => default_target(&state, newest)?,
        // A script may answer a failed deploy with a rollback, which must not go further back.
        0 if matches!(newest.state, ReleaseState::RolledBack) => {
            return Ok(nothing(format!(
                "release {} has already been rolled back; to go further back, name a release",
                newest.number
            )));
        }
        0 => default_target(&state, newest)?,
        number => find(&state, stack, number)?,
    };
    aim_at(&state, &mut release, target, request.keeps_variables)?;
    if target.id == newest.id && !undoes_command && waiting(&release).next().is_none() {
        return Ok(nothing(format!("the project already runs release {}", target.number)));
    }

    let mut restored = restore::Restored::default();
    if request.with_data {
        restored = restore::start(draft, &mut release, target, &request.snapshots, entropy)?;
    }
    let changed =
        waiting(&release).filter(|member| !restore::writes_to(&state, member, &restored.volumes));
    let mut warnings: Vec<_> = changed.filter_map(|member| data_warning(&state, member)).collect();
    if request.with_data {
        warnings.extend(restore::remaining_data(&state, &release, &restored.volumes));
        warnings.extend(restored.warnings);
    }

    let mut other_harms: Vec<_> =
        waiting(&release).filter_map(|member| decryption_warning(&state, member)).collect();
    if !request.restores_files {
        other_harms.extend(replaced_files::harms(&state, target));
    }
    warnings.extend_from_slice(&other_harms);

    let services = if request.dry_run { changed_specs(&state, &release) } else { Vec::new() };
    let occasion = Occasion::of_release(request.accepts_harms);
    let Recorded { release, consequences, harms } =
        start::record(draft, release, target, occasion, entropy)?;
    let returns_credentials = harms.has_credentials();
    let harms = check_harms(request, harms, other_harms)?;

    // Clients print both the warnings and the notes.
    warnings.extend(consequences.into_iter().filter(|text| !release.notes.contains(text)));
    let paused = crate::git::gate::yield_to_person(draft, &request.stack, "rolled back")?;
    warnings.extend(paused.filter(|_| !request.dry_run));
    Ok(pb::RollbackReleaseResponse {
        warnings,
        release: Some(release),
        harms,
        services,
        keeps_variables: request.keeps_variables,
        checksum: checksum(&state, stack),
        returns_credentials,
    })
}

/// Fails unless the rollback, which gets this number, is still the one that the user has seen.
fn check_preview(state: &State, request: &pb::RollbackReleaseRequest, number: u64) -> Result<()> {
    let stack = &request.stack;
    let change = if ![0, number].contains(&request.previewed) {
        "has had another release"
    } else if ![0, checksum(state, stack)].contains(&request.previewed_checksum) {
        "has had an update of a service"
    } else {
        return Ok(());
    };
    Err(ControlError::Outdated(format!("stack {stack} {change} in the meantime")))
}

/// Identifies the specs of a stack's services. The version of a service's rollback target stands
/// for its spec, because it stays when the service is scaled.
fn checksum(state: &State, stack: &str) -> u32 {
    let versions: BTreeSet<_> = services_of(state, stack)
        .map(|service| (service.id.to_string(), service.previous_spec_version))
        .collect();
    fnv1a(&format!("{versions:?}"))
}

/// Makes a new release the return to `target`.
fn aim_at(
    state: &State,
    release: &mut Release,
    target: &Release,
    keeps_variables: bool,
) -> Result<()> {
    let number = target.number;
    if let Some(why) = obstacle(state, target) {
        let text = format!("release {number} cannot be restored: {why}");
        return Err(ControlError::Precondition(text));
    }

    release.origin = Origin::Rollback(number);
    release.revision.clone_from(&target.revision);
    // The commits of an earlier owner of the stack's name stay hidden from its deployers.
    if state.stack(target.stack()).is_none_or(|record| record.has_release(target)) {
        release.commit.clone_from(&target.commit);
    }
    release.settings = Some(project_settings::of_rollback(target));
    release.members = members(state, target, release.is_confined, keeps_variables)?;
    Ok(())
}

/// Returns the members that a rollback changes.
fn waiting(release: &Release) -> impl Iterator<Item = &Member> {
    release.members.iter().filter(|member| member.state == MemberState::Waiting)
}

/// Returns both specs of each service that a rollback updates. A dry run reads the state as its
/// caller may see it, so they show nothing more.
fn changed_specs(state: &State, release: &Release) -> Vec<pb::RolledBackService> {
    let shown = |spec: &Arc<ServiceSpec>| api::ServiceSpec::from(&*registry_login::hidden(spec));
    let to_pair = |member: &Member| {
        Some(pb::RolledBackService {
            current: Some(shown(&service_named(state, &member.name)?.spec)),
            restored: Some(shown(member.spec.as_ref()?)),
        })
    };
    waiting(release).filter_map(to_pair).collect()
}

/// Returns the harms of a rollback, and refuses them unless it is a dry run or they are accepted.
fn check_harms(
    request: &pb::RollbackReleaseRequest,
    mut harms: Harms,
    other_harms: Vec<String>,
) -> Result<Vec<String>> {
    // The choice of snapshots has checked that the earlier images find their own data.
    if request.with_data {
        harms.forget_images();
    }

    let harms = [harms.sentences(), other_harms].concat();
    let consent = Consent::given(request.accepts_harms || request.dry_run, &request.accepted_harms);
    admission::harms::check(&harms, consent)?;
    Ok(harms)
}

/// Returns the last good release before the one that the stack runs. Repeated rollbacks go further
/// back each time.
fn default_target<'a>(state: &'a State, newest: &Release) -> Result<&'a Arc<Release>> {
    let stack = newest.stack();
    let mut below = newest.number;
    match (newest.state, newest.origin) {
        (ReleaseState::Deployed, _) if has_drifted(state, newest) => below += 1,
        (ReleaseState::Deployed, _) => {
            while let Ok(Origin::Rollback(to)) =
                find(state, stack, below).map(|release| release.origin)
            {
                below = to;
            }
        }
        // A rollback that has not succeeded is tried again.
        (_, Origin::Rollback(to)) => return find(state, stack, to),
        _ => {}
    }

    let target = state
        .releases_of(stack)
        .into_iter()
        .find(|release| release.number < below && release.state == ReleaseState::Deployed);
    target.ok_or_else(|| {
        ControlError::Precondition(format!(
            "project {stack} has no successful release before release {below}"
        ))
    })
}

/// Returns whether a service runs something else than in its release, as after `service update`.
fn has_drifted(state: &State, release: &Release) -> bool {
    let mut members = release.members.iter().filter(|member| !member.runs_once);
    members.any(|member| {
        let both = service_named(state, &member.name).zip(member.spec.as_ref());
        both.is_some_and(|(service, spec)| {
            let mut spec = ServiceSpec::clone(spec);
            // A restart changes nothing that a rollback could undo.
            spec.task.force_update = service.spec.task.force_update;
            orchestrator::replaces_tasks(&spec, &service.spec)
        })
    })
}

/// Returns why a stack cannot return to a release.
pub(super) fn obstacle(state: &State, release: &Release) -> Option<String> {
    if release.state != ReleaseState::Deployed {
        let good =
            last_good(state, release.stack()).map(|good| format!("; release {} did", good.number));
        return Some(format!("it did not succeed{}", good.unwrap_or_default()));
    }
    let mut members = release.members.iter().filter(|member| !member.runs_once);
    members.find_map(|member| {
        let spec = member.spec.as_ref()?;
        let why = match control::image::check(state, spec) {
            Ok(()) => orchestrator::removed_dependency(state, spec)?,
            Err(_) => format!("image {} was removed from the cluster", image_of(spec)),
        };
        Some(format!("{why}, and service {} needs it", member.name))
    })
}

fn members(
    state: &State,
    target: &Release,
    is_confined: bool,
    keeps_variables: bool,
) -> Result<Vec<Member>> {
    let mut current = current_members(state, target.stack());
    let has_same_owner = state.stack(target.stack()).is_some_and(|s| s.has_release(target));
    let mut members = Vec::new();
    for wanted in &target.members {
        let Some(spec) = &wanted.spec else { continue };
        let mut admitted = admit_restored(state, target, spec);
        // A deployer must not get the values of a service that an admin keeps from them.
        let holder = current.get(&wanted.name).filter(|member| member.is_owned || !is_confined);
        if keeps_variables && let Some(spec) = holder.and_then(|member| member.spec.as_ref()) {
            keep_variables(state, spec, &mut admitted)?;
        }
        let mut member = restored(state, target, wanted, admitted, current.remove(&wanted.name));
        // A job that does not run again stays hidden from the next owner of the stack's name.
        if !has_same_owner && member.state == MemberState::KeptJob {
            member.is_owned = false;
        }

        // The spec would show the deployer what an admin has kept from them.
        let is_owned = wanted.is_owned && has_same_owner;
        if is_confined && !is_owned && member.state != MemberState::Unchanged {
            return Err(ControlError::Forbidden(format!(
                "service {:?} did not belong to your stack in release {}, so only an admin may \
                 return to it",
                wanted.name, target.number
            )));
        }
        members.push(member);
    }

    let releases = state.releases_of(target.stack());
    for mut member in current.into_values() {
        let is_deployed_in = |release: &&Arc<Release>| {
            let known = release.member(&member.name);
            release.number > target.number && known.is_some_and(|m| m.action != MemberAction::Keep)
        };

        // A service that no release has deployed is not the stack's to remove.
        if releases.iter().any(is_deployed_in) {
            if member.runs_once {
                member.state = MemberState::KeptJob;
            } else {
                member.action = MemberAction::Remove;
                member.state = MemberState::Waiting;
                member.before = member.spec.take();
            }
        }
        members.push(member);
    }
    Ok(members)
}

/// Variables can make a program run other code, so a deployer's must not reach an admin's rights.
fn keep_variables(state: &State, current: &ServiceSpec, restored: &mut ServiceSpec) -> Result<()> {
    let earlier = restored.clone();
    credentials::keep_current(state, current, restored);

    if *restored != earlier && privileges::escalation::gains_privilege(state, current, restored) {
        return Err(ControlError::Precondition(format!(
            "service {} cannot keep variables that a deployer may have set, because it regains \
             privileges\nhint: deploy the earlier file with the current values instead",
            current.annotations.name
        )));
    }
    Ok(())
}

/// Returns the member that gives a service the spec that it had in an earlier release.
fn restored(
    state: &State,
    target: &Release,
    wanted: &Member,
    mut spec: ServiceSpec,
    current: Option<Member>,
) -> Member {
    let service = service_named(state, &wanted.name);
    keep_replicas(service.map(|service| &*service.spec), &mut spec);
    // A rollback neither stops nor starts a service, unless an earlier attempt has stopped it.
    if let Some(service) = service
        && !restore::has_left_stopped(state, target.stack(), &wanted.name)
    {
        spec.options.stopped = service.spec.options.stopped;
    }

    let is_settled = service.is_some_and(|service| {
        let update = service.update_status.as_ref();
        is_same(&service.spec, &spec) && update.is_none_or(|status| status.state.is_over())
    });
    if is_settled && let Some(current) = current {
        return current;
    }

    if let Some(container) = spec.task.container_mut() {
        let stored = service.and_then(|service| service.spec.task.container());
        container.pull_options = stored.and_then(|stored| stored.pull_options.clone());
    }

    let (action, progress) = match service {
        Some(_) if wanted.runs_once => (MemberAction::Keep, MemberState::KeptJob),
        None if wanted.runs_once => (MemberAction::Remove, MemberState::KeptJob),
        Some(_) => (MemberAction::Update, MemberState::Waiting),
        None => (MemberAction::Create, MemberState::Waiting),
    };
    Member {
        // The placeholder keeps the current login only if it is for the image's registry.
        spec: Some(registry_login::hidden(&Arc::new(spec))),
        action,
        state: progress,
        is_owned: wanted.is_owned,
        runs_once: wanted.runs_once,
        ..new_member(&wanted.name)
    }
}

/// Warns of files that return in plain text.
///
/// Stored by 0.6.0, a release may hold files that were decrypted unasked.
fn decryption_warning(state: &State, member: &Member) -> Option<String> {
    let mut files = decrypted_files(member.spec.as_ref()?);
    if let Some(service) = service_named(state, &member.name) {
        let present = decrypted_files(&service.spec);
        files.retain(|file| !present.contains(file));
    }

    (!files.is_empty()).then(|| {
        format!(
            "service {} gets {} in plain text again; if it serves that directory, change the \
             secrets in those files",
            member.name,
            files.into_iter().collect::<Vec<_>>().join(", ")
        )
    })
}

/// Returns the paths of the decrypted files in mounted directories. A small directory is a tmpfs,
/// and only its decryption makes a secret of a file in it that everybody may read.
fn decrypted_files(spec: &ServiceSpec) -> BTreeSet<&str> {
    let Some(container) = spec.task.container() else {
        return BTreeSet::new();
    };
    let is_in_directory = |path: &&str| {
        let mut directories = container.mounts.iter().filter(|at| at.kind == MountKind::Tmpfs);
        directories.any(|directory| Path::new(path).starts_with(&directory.target))
    };

    let files = container.secrets.iter().filter_map(|secret| secret.file.as_ref());
    let readable = files.filter(|file| file.mode & 0o004 != 0);
    readable.map(|file| file.name.as_str()).filter(is_in_directory).collect()
}

fn data_warning(state: &State, member: &Member) -> Option<String> {
    let service = service_named(state, &member.name)?;
    let spec = member.spec.as_ref()?;
    let writer = writers::last(state, spec);
    let written_by = writer.map_or(image_of(&service.spec), |writer| writer.image.as_str());
    let is_downgrade = written_by != image_of(spec);
    (is_downgrade && data::has_data(state, &service.spec)).then(|| {
        format!(
            "service {} returns to an earlier image, and its volumes stay as the later one has \
             written them",
            member.name
        )
    })
}
