//! Plans, starts and stops rebalancing. A stage of the pipeline moves the tasks.

use cluster_state::{Draft, State};
use scheduler::rebalance::{self as planner, Move, RebalancePlan, Scope, SkipReason};
use types::options::Rebalancing;
use types::{Cluster, Service, ServiceId, TaskState, Timestamp};
use wire::{api, swarm::v1 as pb};

use crate::crud;
use crate::error::ControlError;
use crate::service::plan::hostname;
use crate::service::progress;

/// Default limit of moves in one request.
const MOVES_DEFAULT: u32 = 1_000;

/// Maximum number of moves in one request. Each takes a few hundred bytes of the response.
const MOVES_MAX: u32 = 5_000;

/// Maximum number of moved tasks that are listed as not yet running.
const SETTLING_MAX: usize = 10;

/// The validated options of a request.
#[derive(Debug, Clone, Copy)]
pub struct RebalanceOptions {
    service: Option<ServiceId>,
    moves_max: u32,
}

impl RebalanceOptions {
    /// Reads a request.
    ///
    /// # Errors
    /// If there is no such service.
    pub fn read(state: &State, request: &pb::RebalanceRequest) -> Result<Self, ControlError> {
        let service = match request.service_id.as_str() {
            "" => None,
            id => Some(crud::find(state.services(), id)?.id),
        };
        let moves_max = match request.moves_max {
            0 => MOVES_DEFAULT,
            n => n.min(MOVES_MAX),
        };
        Ok(Self { service, moves_max })
    }
}

/// Plans the moves for the current state.
pub fn plan(state: &State, options: RebalanceOptions, now: Timestamp) -> pb::RebalanceResponse {
    let scope = Scope {
        services: options.service.map(|id| [id].into()),
        overall: true,
        moves_max: usize::try_from(options.moves_max).unwrap_or(usize::MAX),
    };
    let RebalancePlan { moves, skipped, more } = planner::plan(state, &scope, now);
    let skipped = skipped.into_iter();
    let request = state.cluster().and_then(|c| c.spec.options.rebalancing);
    pb::RebalanceResponse {
        moves: moves.iter().map(|m| task_move(state, m, now)).collect(),
        more,
        skipped: skipped.filter_map(|(id, why)| skipped_service(state, id, why)).collect(),
        in_progress: request.is_some(),
        moves_left: request.map_or(0, |r| r.moves_left),
        settling: request.map(|r| settling(state, &r)).unwrap_or_default(),
        version: Some(api::Version { index: state.version() }),
    }
}

/// Starts rebalancing, limited to the planned number of moves.
///
/// # Errors
/// If rebalancing is already in progress.
pub fn start(
    draft: &mut Draft,
    options: RebalanceOptions,
    moves: u32,
    now: Timestamp,
) -> Result<(), ControlError> {
    if let Some(known) = draft.state().cluster().and_then(|c| c.spec.options.rebalancing) {
        return Err(ControlError::Precondition(format!(
            "tasks are being moved already, {} moves are left; wait for them or end that with \
             `swarmctl cluster rebalance --stop`",
            known.moves_left
        )));
    }
    let request = Rebalancing { service: options.service, moves_left: moves, asked_at: now };
    write(draft, Some(request))
}

/// Stops rebalancing, if it is in progress.
///
/// # Errors
/// If the cluster state rejects the change.
pub fn stop(draft: &mut Draft) -> Result<(), ControlError> {
    let is_in_progress = |c: &Cluster| c.spec.options.rebalancing.is_some();
    match draft.state().cluster() {
        Some(cluster) if is_in_progress(cluster) => write(draft, None),
        _ => Ok(()),
    }
}

fn write(draft: &mut Draft, request: Option<Rebalancing>) -> Result<(), ControlError> {
    let missing = || ControlError::Precondition("the cluster has no settings yet".into());
    let mut cluster = Cluster::clone(draft.state().cluster().ok_or_else(missing)?);
    cluster.spec.options.rebalancing = request;
    crud::update(draft, cluster, State::clusters).map(drop)
}

fn name(state: &State, id: ServiceId) -> String {
    let service = state.services().get(id);
    service.map_or_else(String::new, |s| s.spec.annotations.name.clone())
}

fn task_move(state: &State, found: &Move, now: Timestamp) -> pb::TaskMove {
    pb::TaskMove {
        task_id: found.task.to_string(),
        service_id: found.service.to_string(),
        service_name: name(state, found.service),
        slot: found.slot,
        from_node_id: found.from.to_string(),
        from_hostname: hostname(state, found.from),
        to_node_id: found.to.to_string(),
        to_hostname: hostname(state, found.to),
        reason: found.reason(state, now),
    }
}

fn skipped_service(state: &State, id: ServiceId, why: SkipReason) -> Option<pb::SkippedService> {
    let reason = match why {
        SkipReason::Mode => return None,
        SkipReason::Strategy(strategy) => format!("its strategy is {strategy}"),
        SkipReason::Update => "an update is under way or paused".to_owned(),
        SkipReason::Volumes => "its tasks stay with their volumes".to_owned(),
        SkipReason::Members => "its tasks are members of a set, each on its own node".to_owned(),
        SkipReason::Affinity => "its tasks are bound to others by affinities".to_owned(),
    };
    Some(pb::SkippedService { service_id: id.to_string(), service_name: name(state, id), reason })
}

/// Returns the tasks that were created since the request and are not running yet.
fn settling(state: &State, request: &Rebalancing) -> Vec<String> {
    let in_scope = |s: &&std::sync::Arc<Service>| request.service.is_none_or(|only| only == s.id);
    let services = state.services().iter().filter(in_scope);
    // Jobs are never moved, so the request does not wait for their runs.
    let services = services.filter(|s| !s.spec.mode.is_job());
    let tasks = services.flat_map(|s| state.tasks().of_service(s.id));
    let fresh = tasks.filter(|t| {
        t.is_runnable()
            && t.status.state < TaskState::Running
            && t.meta.created_at >= request.asked_at
    });
    let line = |t: &std::sync::Arc<types::Task>| {
        let name = &t.service_annotations().name;
        match progress::reason(t) {
            why if why.is_empty() => format!("{name}.{}", t.slot),
            why => format!("{name}.{}: {why}", t.slot),
        }
    };
    fresh.take(SETTLING_MAX).map(line).collect()
}
