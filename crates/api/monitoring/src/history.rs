//! The rules of kept logs and history: the settings, who keeps them, and who may read them. See
//! `design/kept-logs.md`.

pub mod episodes;
pub mod keepers;
pub mod traffic;

use std::sync::Arc;
use std::time::Duration;

use access::Principal;
use cluster_state::{Action, Draft, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use types::kept_logs::KeptLogs;
use types::naming::STACK_LABEL;
use types::release::{MemberState, Origin, Release};
use types::service::UpdateState;
use types::{Cluster, NodeId, Service, ServiceId, ServiceSpec, Task, Timestamp};
use wire::swarm::v1 as pb;

use super::problem::problem;

/// Lines are deleted by the hour.
const AGE_MIN: Duration = Duration::from_secs(3_600);

/// A search opens one file for each hour.
const AGE_MAX: Duration = Duration::from_secs(366 * 24 * 3_600);

const BYTES_MIN: u64 = 4 << 20;

/// Returns the cluster's settings.
pub fn settings(state: &State) -> KeptLogs {
    state.cluster().map(|cluster| cluster.kept_logs.clone()).unwrap_or_default()
}

/// Changes how much is kept. Returns whether that is a change.
///
/// # Errors
/// If a value is out of range.
pub fn set_retention(
    draft: &mut Draft,
    request: &pb::SetLogRetentionRequest,
) -> Result<bool, ControlError> {
    let mut wanted = settings(draft.state());
    wanted.age = request.age_secs.map_or(wanted.age, Duration::from_secs);
    wanted.bytes = request.bytes.unwrap_or(wanted.bytes);

    if wanted.is_enabled() && !(AGE_MIN..=AGE_MAX).contains(&wanted.age) {
        let text = "--keep-logs must be between 1h and 366d, or 0 to keep nothing";
        return Err(ControlError::Argument(text.into()));
    }
    if request.bytes.is_some_and(|bytes| bytes < BYTES_MIN) {
        let text = "--keep-logs-size must be at least 4M; to keep nothing, use --keep-logs 0";
        return Err(ControlError::Argument(text.into()));
    }
    store(draft, wanted)
}

fn store(draft: &mut Draft, mut kept_logs: KeptLogs) -> Result<bool, ControlError> {
    if !kept_logs.is_enabled() {
        kept_logs.keepers.clear();
    }
    let state = draft.state().clone();
    let Some(cluster) = state.cluster().filter(|cluster| cluster.kept_logs != kept_logs) else {
        return Ok(false);
    };

    crud::run(draft, Action::Update(Cluster { kept_logs, ..Cluster::clone(cluster) }.into()))?;
    Ok(true)
}

/// Returns the name of a service's stack, which is empty if it has none.
pub fn stack_of(spec: &ServiceSpec) -> &str {
    spec.annotations.labels.get(STACK_LABEL).map_or("", String::as_str)
}

/// Returns the ID of the granted stack that may read what a service wrote at some time, or an
/// empty string. A name would not do: a later stack of the same name may be somebody else's.
pub fn owner_of(state: &State, service: ServiceId, at: Timestamp) -> String {
    let mut granted = state.stacks().iter().filter(|stack| stack.meta.created_at <= at);
    let owner = granted.find(|stack| stack.owned.services.contains(&service));
    owner.map(|stack| stack.id.to_string()).unwrap_or_default()
}

/// As [`owner_of`], for something that concerns a whole stack.
pub fn owner_of_stack(state: &State, name: &str, at: Timestamp) -> String {
    let granted = state.stack(name).filter(|stack| stack.meta.created_at <= at);
    granted.map(|stack| stack.id.to_string()).unwrap_or_default()
}

/// Returns the owners whose lines a principal may read, or `None` if it may read all.
pub fn readable_owners(state: &State, principal: &Principal) -> Option<Vec<String>> {
    if *principal == Principal::Unrestricted {
        return None;
    }
    let stacks = state.stacks().iter().filter(|stack| principal.has(stack));
    Some(stacks.map(|stack| stack.id.to_string()).collect())
}

/// Returns the release to which a task's output at some time belongs, or 0. It is the newest one
/// that has the task's settings, so a service that a release leaves unchanged is part of it, and
/// the last lines of a replaced task are not.
pub fn release_of(state: &State, task: &Task, at: Timestamp) -> u64 {
    let runs_task = |release: &&Arc<Release>| {
        let member = release.member(&task.service_spec.annotations.name);
        let spec = member.and_then(|member| member.spec.as_ref());
        release.meta.created_at <= at && spec.is_some_and(|spec| spec.task == *task.spec())
    };
    // The service may have been changed without a release.
    let precedes_task = |release: &&Arc<Release>| release.meta.created_at <= task.meta.created_at;

    let releases = state.releases_of(stack_of(&task.service_spec));
    let newest_first = || releases.iter().copied();
    let release = newest_first().find(runs_task).or_else(|| newest_first().find(precedes_task));
    release.map_or(0, |release| release.number)
}

/// Whether a service has previous settings that have neither failed nor been rolled back.
pub fn has_rollback_target(state: &State, service: &Service) -> bool {
    use UpdateState::{RollbackCompleted, RollbackPaused, RollbackStarted};
    let Some(previous) = &service.previous_spec else { return false };
    let update = service.update_status.as_ref().map(|status| status.state);
    if matches!(update, Some(RollbackStarted | RollbackPaused | RollbackCompleted)) {
        return false;
    }

    // The newest release with those settings tells how they fared.
    let mut returned_to = u64::MAX;
    for release in state.releases_of(stack_of(&service.spec)) {
        if let Some(member) = release.member(service.name())
            && let Some(spec) = &member.spec
            && spec.task == previous.task
            && spec.options.routes == previous.options.routes
        {
            let has_worked = matches!(member.state, MemberState::Deployed | MemberState::Unchanged);
            return has_worked && release.number <= returned_to;
        }
        if let Origin::Rollback(number) = release.origin {
            returned_to = returned_to.min(number);
        }
    }
    true
}

/// Returns the service that a problem is about, if there is one.
pub fn service_of<'a>(state: &'a State, problem: &pb::Problem) -> Option<&'a Arc<Service>> {
    let name = &problem.object_name;
    state.services().iter().find(|service| match problem.object_kind.as_str() {
        "service" => service.name() == name,
        "route" => {
            let mut routes = service.spec.options.routes.values();
            routes.any(|route| ingress_routes::rule::hide_keys(&route.address()) == *name)
        }
        "volume" | "backup" => {
            // A backup is named TARGET/VOLUME.
            let volume = name.rsplit('/').next().unwrap_or_default();
            let container = service.spec.task.container();
            container.is_some_and(|spec| spec.mounts.iter().any(|mount| mount.source == volume))
        }
        _ => false,
    })
}

/// Describes a manager that has set a damaged file aside.
pub fn damaged_problem(state: &State, manager: NodeId, path: &str) -> pb::Problem {
    let name = state.node_name(manager);
    let text = format!(
        "a file of the kept logs on manager {name} is damaged, and is no longer read\n\
         hint: check the disk of {name}, and then delete {path}"
    );
    problem("logs-damaged", false, ("node", &name), &text)
}

/// Describes a keeper that cannot store lines.
pub fn not_kept_problem(state: &State, manager: NodeId, why: &str) -> pb::Problem {
    let name = state.node_name(manager);
    let text = format!(
        "manager {name} cannot keep logs: {why}\n\
         hint: check the disk of the state directory on {name}"
    );
    problem("logs-not-kept", false, ("node", &name), &text)
}
