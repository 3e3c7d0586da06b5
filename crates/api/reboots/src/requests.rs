//! The calls with which operators and nodes change the queue.

use std::time::Duration;

use calendar::WeeklyWindow;
use cluster_state::{Action, Draft, Kind, State};
use control_base::crud;
use control_base::error::ControlError;
use leadership::member::Member;
use types::reboot::{Report, Step, Window};
use types::{Node, NodeId, Refusal, Timestamp};
use wire::swarm::v1 as pb;
use wire::swarm::v1::report_patch_request::Progress;

use super::{Result, current_run, load, plan, queue, store};

/// How long the client that upgrades a node's packages may be silent.
const PATCH_LEASE: Duration = Duration::from_secs(120);

/// The maximum length of each text in a node's report.
const REPORT_BYTES_MAX: usize = 1024;

fn refuse(cause: impl Into<String>, hint: &str) -> ControlError {
    ControlError::Precondition(Refusal::new(cause, hint).to_string())
}

/// Starts a run.
pub fn start(draft: &mut Draft, request: &pb::RebootRequest, members: &[Member]) -> Result<()> {
    let state = draft.state();
    let nodes = plan::requested_nodes(state, request, members)?;
    if request.patch && nodes.len() != 1 {
        return Err(ControlError::Argument("patch: name exactly one node".to_owned()));
    }
    if let Some(run) = current_run(state).filter(|run| run.is_active()) {
        let cause = match run.turn.as_ref().filter(|turn| turn.is_stalled) {
            Some(turn) => format!("the reboot of node {} has stalled", state.node_name(turn.node)),
            None => "other reboots are in progress".to_owned(),
        };
        let hint = "`swarmctl node reboot --status` shows the queue, and \
                    `swarmctl node reboot --cancel` empties it";
        return Err(refuse(cause, hint));
    }

    let mut run = queue::new_run(state, nodes, request.options.unwrap_or_default().into());
    if request.patch {
        run.patch_lease = state.time().plus(PATCH_LEASE);
    }

    let mut reboots = load(state);
    reboots.run = Some(run);
    store(draft, reboots)
}

/// Empties the queue, and ends the current turn unless its machine may be going down already.
pub fn cancel(draft: &mut Draft) -> Result<()> {
    let mut reboots = load(draft.state());
    let Some(run) = reboots.run.as_mut().filter(|run| run.is_active()) else {
        return Ok(());
    };

    if run.turn.as_ref().is_some_and(|turn| turn.is_stalled || turn.step < Step::Patch) {
        run.skip_turn("canceled");
    }
    run.skip_queue("canceled");
    run.affected.clear();

    // An open window must not start again what the operator has just stopped.
    if let Some(window) = &mut reboots.window
        && let Some(end) = queue::open_until(draft.state(), window)
    {
        window.used_until = end;
    }
    store(draft, reboots)
}

/// Sets or removes the window. Returns whether that is a change.
pub fn set_window(
    draft: &mut Draft,
    request: &pb::SetRebootWindowRequest,
    members: &[Member],
) -> Result<bool> {
    let schedule = request.schedule.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut reboots = load(draft.state());
    let used_until = match &reboots.window {
        Some(old) if old.schedule == schedule => old.used_until,
        _ => Timestamp::ZERO,
    };

    let window = if schedule.is_empty() || schedule.eq_ignore_ascii_case("off") {
        None
    } else {
        if let Err(why) = schedule.parse::<WeeklyWindow>() {
            return Err(ControlError::Argument(format!("invalid reboot window: {why}")));
        }
        if plan::pauses_control_plane(members) && !request.allows_downtime {
            return Err(refuse(
                "with fewer than three managers, the cluster has no quorum while one reboots",
                "add managers, or accept that with --allow-downtime",
            ));
        }
        Some(Window { schedule, allows_downtime: request.allows_downtime, used_until })
    };
    if reboots.window == window {
        return Ok(false);
    }

    // A run of the old window begins no further turn.
    if let Some(run) = reboots.run.as_mut().filter(|run| run.window_ends_at.is_set()) {
        run.window_ends_at = draft.state().time();
    }
    reboots.window = window;
    store(draft, reboots).map(|()| true)
}

/// Records the progress of the client that upgrades the packages. The call may be repeated.
pub fn report_patch(draft: &mut Draft, request: &pb::ReportPatchRequest) -> Result<()> {
    let now = draft.state().time();
    let mut reboots = load(draft.state());
    let Some(run) = reboots.run.as_mut().filter(|run| run.started_at.0 == request.started_at_ns)
    else {
        return Err(ControlError::Argument("other reboots have replaced this one".to_owned()));
    };
    if !run.patch_lease.is_set() || !run.is_active() {
        return Ok(());
    }

    // Clients call much more often than the lease needs to be written.
    if run.patch_lease.since(now) < PATCH_LEASE * 3 / 4 {
        run.patch_lease = now.plus(PATCH_LEASE);
    }

    if let Some(turn) =
        run.turn.as_mut().filter(|turn| turn.step == Step::Patch && !turn.is_stalled)
    {
        match request.progress() {
            Progress::Working => return store(draft, reboots),
            Progress::Done => turn.enter(Step::Return, now),
            // Only that step orders a reboot, after it has checked the cluster once more.
            Progress::NeedsReboot => turn.enter(Step::Stop, now),
            Progress::Failed => turn.stall("its packages could not be upgraded"),
        }
        run.patch_lease = Timestamp::ZERO;
    }
    store(draft, reboots)
}

/// Returns whether [`report`] would change anything.
pub fn is_news(state: &State, node: NodeId, report: &Report) -> bool {
    state.nodes().get(node).is_some_and(|node| node.reboot.report != *report)
}

/// Stores what a node reports about its machine.
pub fn report(draft: &mut Draft, id: NodeId, report: &Report) -> Result<()> {
    let state = draft.state();
    let texts = [&report.boot_id, &report.error, &report.kernel_without_drbd];
    if texts.iter().any(|text| text.len() > REPORT_BYTES_MAX) {
        return Err(ControlError::Argument("the report is too long".to_owned()));
    }

    let node = state.nodes().get(id).ok_or_else(|| ControlError::not_found(Kind::Node, id))?;
    let mut node = Node::clone(node);
    let reboot = &mut node.reboot;
    if !report.is_required {
        reboot.required_since = Timestamp::ZERO;
        reboot.is_still_required = false;
    } else if !reboot.report.is_required {
        reboot.required_since = state.time();
    } else if report.follows_boot(&reboot.report.boot_id) {
        reboot.is_still_required = true;
    }

    reboot.report = report.clone();
    crud::run(draft, Action::Update(node.into()))
}

/// Returns what a node must do. `state` must be committed, because a reboot cannot be taken back.
pub fn order(state: &State, node: NodeId) -> pb::RebootOrder {
    let Some(run) = current_run(state) else {
        return pb::RebootOrder::default();
    };

    let turn = run.turn.as_ref().filter(|turn| turn.node == node && !turn.is_stalled);
    let ordered = turn.filter(|turn| turn.step == Step::Reboot);
    pb::RebootOrder {
        boot_id: ordered.map(|turn| turn.boot_id.clone()).unwrap_or_default(),
        is_queued: turn.is_some() || run.queue.first() == Some(&node),
    }
}
