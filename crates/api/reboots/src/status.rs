//! What operators are told about reboots.

use std::time::Duration;

use cluster_state::State;
use types::reboot::{Finished, Turn};
use types::{Node, NodeId, Refusal, Timestamp};
use wire::swarm::v1::reboot_progress::State as Progress;
use wire::swarm::v1::{self as pb, Problem};

use super::current_run;

/// How long a node may require a reboot before that is a problem.
const REQUIRED_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);

/// How long a step without a timeout may last before that is a problem.
const WAIT_MAX: Duration = Duration::from_secs(3_600);

const STALLED_HINT: &str = "no other node is rebooted until you have fixed the cause and run \
                            `swarmctl node reboot --cancel`";

/// Answers `Reboots.Get`.
pub fn status(state: &State) -> pb::RebootStatus {
    let window = state.cluster().and_then(|cluster| cluster.reboots.window.as_ref());
    let required = state.nodes().iter().filter(|node| node.reboot.report.is_required);
    let mut status = pb::RebootStatus {
        window: window.map(|window| window.schedule.clone()).unwrap_or_default(),
        required_node_ids: required.map(|node| node.id.to_string()).collect(),
        ..pb::RebootStatus::default()
    };

    if let Some(run) = current_run(state) {
        status.started_at_ns = state.wall_time(run.started_at).0;
        status.nodes.extend(run.finished.iter().map(|finished| finished_row(state, finished)));
        status.nodes.extend(run.turn.iter().map(|turn| turn_row(state, turn)));
        status.nodes.extend(run.queue.iter().map(|node| row(state, *node, Progress::Queued)));
    }
    status
}

fn row(state: &State, node: NodeId, progress: Progress) -> pb::RebootProgress {
    pb::RebootProgress {
        node_id: node.to_string(),
        node_name: state.node_name(node),
        state: progress.into(),
        ..pb::RebootProgress::default()
    }
}

fn finished_row(state: &State, finished: &Finished) -> pb::RebootProgress {
    let progress = if !finished.skipped.is_empty() {
        Progress::Skipped
    } else if finished.is_rebooted {
        Progress::Rebooted
    } else {
        Progress::NotNeeded
    };
    pb::RebootProgress { detail: finished.skipped.clone(), ..row(state, finished.node, progress) }
}

fn turn_row(state: &State, turn: &Turn) -> pb::RebootProgress {
    let (progress, hint) =
        if turn.is_stalled { (Progress::Stalled, STALLED_HINT) } else { (Progress::Active, "") };
    pb::RebootProgress {
        step: pb::RebootStep::from(turn.step).into(),
        detail: Refusal::new(&turn.obstacle, hint).to_string(),
        ..row(state, turn.node, progress)
    }
}

/// Returns the problems of the queue and of the nodes.
pub fn problems(state: &State, now: Timestamp) -> Vec<Problem> {
    let problem = |kind: &str, node: NodeId, text: &str, hint: &str| Problem {
        kind: kind.to_owned(),
        object_kind: "node".to_owned(),
        object_name: state.node_name(node),
        message: format!("node {} {text}", state.node_name(node)),
        hint: hint.to_owned(),
        ..Problem::default()
    };
    let mut problems = Vec::new();

    if let Some(turn) = current_run(state).and_then(|run| run.turn.as_ref()) {
        if turn.is_stalled {
            let text = format!("has stopped the reboots: {}", turn.obstacle);
            let stalled = problem("reboot-stalled", turn.node, &text, STALLED_HINT);
            problems.push(Problem { critical: true, ..stalled });
        } else if now.since(turn.since) > WAIT_MAX {
            let hint = "`swarmctl node reboot --status` shows what it waits for";
            let text = "has held up the reboots for over an hour";
            problems.push(problem("reboot-waiting", turn.node, text, hint));
        }
    }

    for node in state.nodes().iter() {
        if let Some(Refusal { cause, hint }) = overdue_reboot(node, now) {
            problems.push(problem("node-reboot-required", node.id, &cause, &hint));
        }
        if node.reboot.report.has_automatic_reboot && state.nodes().len() > 1 {
            let text = "reboots by itself after upgrades, possibly together with other nodes";
            let hint = "turn off Unattended-Upgrade::Automatic-Reboot in /etc/apt/apt.conf.d, and \
                        give the cluster a reboot window instead";
            problems.push(problem("node-automatic-reboot", node.id, text, hint));
        }
    }
    problems
}

/// Returns whether a problem only says that a node is away for its planned reboot. Nobody should be
/// woken for that, and `reboot-stalled` follows if the node stays away.
pub fn is_expected(state: &State, problem: &Problem) -> bool {
    if problem.kind == "volume-waiting" {
        let mut claims = state.claims_of(&problem.object_name);
        return claims.any(|claim| claim.pinned && is_rebooting(state, claim.node));
    }

    let turn = current_run(state).and_then(|run| run.turn.as_ref());
    matches!(problem.kind.as_str(), "node-down" | "manager-unreachable")
        && turn.is_some_and(|turn| {
            turn.is_under_way() && state.node_name(turn.node) == problem.object_name
        })
}

/// Returns whether a node is in a planned reboot that is still within its deadline.
pub fn is_rebooting(state: &State, node: NodeId) -> bool {
    let turn = current_run(state).and_then(|run| run.turn.as_ref());
    turn.is_some_and(|turn| turn.node == node && turn.is_under_way())
}

fn overdue_reboot(node: &Node, now: Timestamp) -> Option<Refusal> {
    if node.reboot.is_still_required {
        return Some(Refusal::new(
            "still requires a reboot after it has had one",
            "find out what creates /run/reboot-required on that machine",
        ));
    }

    let is_overdue =
        node.reboot.report.is_required && now.since(node.reboot.required_since) > REQUIRED_MAX;
    is_overdue.then(|| {
        Refusal::new(
            "has required a reboot for over seven days",
            "`swarmctl node reboot --all --if-needed` reboots such nodes one at a time",
        )
    })
}
