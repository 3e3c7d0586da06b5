//! Tells releases, nodes and operators how far the data of a service is from its two copies.

use cluster_state::State;
use types::members::stack_of;
use types::release::ReleaseState;
use types::replication::project::{self, Coverage, SETTING_LABEL};
use types::replication::{GroupPhase, MemberStage, Replication, ReplicationGroup};
use types::{Service, ServiceMode, ServiceSpec, Task, TaskState};
use volume_claims::{FIRST_COPY, VolumeUse};

use crate::creation::creation_obstacle;
use crate::{Refusal, demand, growth, image_volumes};

/// The state of the volumes that a service has asked to replicate, while some are still local.
/// A later variant takes precedence.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Conversion {
    /// It waits for its nodes, which should not take long.
    Waiting,
    /// Data is being copied, which takes as long as its size requires.
    Copying,
    /// The data does not fit, and no task has been stopped. The text has the cause and the remedy.
    Blocked(String),
}

/// Returns the state of a service's conversion, if it has one that can begin or has begun.
pub fn conversion_of(view: &State, service: &Service) -> Option<Conversion> {
    // No deploy waits for the second copy of a recovered volume, unless it is the one that asks.
    let is_optional = |volume: &str| {
        volume_claims::is_recovered(view, volume) && !volume_claims::awaits_precopy(view, service)
    };

    let wishes = demand::wishes_of(view, service);
    let wanted =
        wishes.iter().filter(|wish| wish.replication.is_on() && !is_optional(&wish.volume));
    wanted.filter_map(|wish| conversion_of_volume(view, &wish.volume)).max()
}

fn conversion_of_volume(view: &State, volume: &str) -> Option<Conversion> {
    let Some(group) = view.replication_group_of(volume) else {
        return creation_obstacle(view, volume).is_none().then_some(Conversion::Waiting);
    };

    match group.spec.volumes.get(volume)?.stage {
        MemberStage::Precopying => Some(match growth::conversion_obstacle(view, group) {
            Some(Refusal { cause, hint }) => Conversion::Blocked(format!(
                "volume {volume:?} cannot be replicated: {cause}; {hint}"
            )),
            None if is_working(view, group) => Conversion::Copying,
            None => Conversion::Waiting,
        }),
        MemberStage::Joining => Some(Conversion::Waiting),
        MemberStage::Importing => Some(Conversion::Copying),
        _ => None,
    }
}

/// Whether the group is paired, has its space, and its primary reports no failure.
fn is_working(view: &State, group: &ReplicationGroup) -> bool {
    let spec = &group.spec;
    let primary = view.replicated_copy(group.id, spec.primary);
    spec.phase == GroupPhase::Paired
        && spec.usable_size == spec.size
        && primary.is_some_and(|copy| copy.error.is_empty())
}

/// Returns a new image volume that is about to be replicated, and for which its first task must
/// wait. The conversion would otherwise stop a database while it creates its files.
pub fn delays_first_start(view: &State, task: &Task) -> Option<String> {
    let service = view.services().get(task.service_id?)?;
    if !demand::has_demand(&service.spec) {
        return None;
    }

    let volumes = volume_claims::uses(view, task);
    let is_new = |used: &VolumeUse<'_>| {
        used.claim(view).is_some_and(|claim| claim.meta.created_at >= task.meta.created_at)
    };
    let is_wanted = |volume: &str| {
        image_volumes::demand(view, volume, &volumes).is_some_and(Replication::is_on)
    };
    let is_about_to_join = |volume: &str| match view.replication_group_of(volume) {
        Some(group) => {
            matches!(group.spec.phase, GroupPhase::Creating | GroupPhase::Paired)
                && group.spec.volumes.get(volume).is_some_and(|member| member.stage.is_incoming())
        }
        None => creation_obstacle(view, volume).is_none(),
    };

    volumes
        .iter()
        .filter(|used| used.is_image() && is_new(used))
        .find(|used| is_wanted(&used.volume) && is_about_to_join(&used.volume))
        .map(|used| used.volume.clone())
}

/// Why a volume outside any group has one copy, although the service or the project of a running
/// task that writes to it asks for two.
pub fn single_copy(view: &State, task: &Task, volume: &str) -> Option<Refusal> {
    let spec = &view.services().get(task.service_id?)?.spec;
    let coverage = Coverage::of(spec);
    let is_behind = coverage.is_none() && is_behind_its_project(view, spec);
    let is_relevant = coverage.is_some() || is_behind || demand::has_demand(spec);
    if !is_relevant || task.status.state != TaskState::Running || project::excludes(spec, volume) {
        return None;
    }

    let volumes = volume_claims::uses(view, task);
    let used = volumes.iter().find(|used| used.volume == volume)?;
    if !used.waits || used.slot != Some(FIRST_COPY) || used.mount.readonly {
        return None;
    }

    // The task may still have the spec from before the deploy.
    let wanted = if used.is_image() {
        image_volumes::demand(view, volume, &volumes)
    } else {
        let mut mounts = volume_claims::named_volumes(spec);
        mounts.find(|mount| mount.source == used.mount.source)?.replication()
    };
    match (wanted, coverage) {
        (Some(Replication::Off), _) => None,
        (Some(_), _) => creation_obstacle(view, volume),
        (None, Some(Coverage::Postponed)) => Some(Refusal::new(
            "the last deploy could not apply the x-replicated of its project",
            "deploy the project again, which converts the volume or names the cause",
        )),
        (None, Some(Coverage::On)) if !used.is_image() => Some(Refusal::new(
            "the x-replicated of its project does not cover it",
            "keep the data in a plain volume of the project, or set x-replicated: false for it",
        )),
        (None, None) if is_behind && (!used.is_image() || has_one_replica(spec)) => {
            Some(Refusal::new(
                "its project has x-replicated, but its service was last deployed without it",
                "deploy the whole project",
            ))
        }
        (None, _) => None,
    }
}

fn has_one_replica(spec: &ServiceSpec) -> bool {
    spec.mode == ServiceMode::Replicated { replicas: 1 }
}

/// Whether the project of a service has the top-level key from a deploy of other services.
fn is_behind_its_project(view: &State, spec: &ServiceSpec) -> bool {
    let is_concerned = matches!(spec.mode, ServiceMode::Replicated { .. })
        && !types::members::is_member(spec)
        && !spec.annotations.labels.contains_key(SETTING_LABEL);
    let Some(stack) = stack_of(spec).filter(|_| is_concerned) else {
        return false;
    };

    let mut releases = view.releases_of(stack).into_iter();
    let deployed = releases.find(|release| release.state == ReleaseState::Deployed);
    let settings = deployed.and_then(|release| release.settings.as_ref());
    settings.is_some_and(|settings| settings.labels.contains_key(SETTING_LABEL))
}
