//! Reboots the machines of a cluster one at a time.
//!
//! A command or the window starts a *run*, which is a queue of nodes. The leader calls [`advance`],
//! which takes the first node through the steps of its *turn*:
//!
//! ```text
//! Wait ─> HandOver ─> Evacuate ─> Stop ─> Reboot ─> Return ─> (next node)
//!  ^─────────┴───────────┴─────────┤ ^                ^
//!        another node fails        v │                │
//!                                 Patch ──────────────┘
//! ```
//!
//! This module moves nothing itself. It marks the node as in maintenance, and waits while the
//! other parts of the leader react to that mark. A step that takes too long *stalls* the run until
//! an operator cancels it. See `design/reboots.md`.
//!
//! - `requests`: the calls of operators and nodes. `status`: what they are told.
//! - `queue`: starts runs and turns. `turn`: the transitions. `obstacles`: what a step waits for.
//! - `plan`: the order of the nodes, and what each turn would interrupt.

mod obstacles;
mod plan;
mod queue;
mod requests;
mod status;
#[cfg(test)]
mod tests;
mod turn;

use cluster_state::{Action, Draft, Kind, State};
use control_base::crud;
use control_base::error::ControlError;
pub use plan::plan;
pub use queue::{advance, is_idle, must_transfer_leadership};
pub use requests::{cancel, is_news, order, report, report_patch, set_window, start};
pub use status::status;
pub use status::{is_expected, is_rebooting, problems};
use types::reboot::{Reboots, Run, Step, Turn};
use types::{Cluster, Node, NodeState};

type Result<T> = std::result::Result<T, ControlError>;

/// Returns the current or last run, unless it predates a restore of the cluster state.
fn current_run(state: &State) -> Option<&Run> {
    let run = state.cluster()?.reboots.run.as_ref()?;
    (run.recoveries == state.recoveries()).then_some(run)
}

/// Returns a copy of the window and the run, to be changed and then passed to [`store`].
fn load(state: &State) -> Reboots {
    Reboots {
        window: state.cluster().and_then(|cluster| cluster.reboots.window.clone()),
        run: current_run(state).cloned(),
    }
}

/// Stores the queue, and derives the nodes' marks from it in the same transaction. No other code
/// writes a mark, so at most one node has one.
fn store(draft: &mut Draft, reboots: Reboots) -> Result<()> {
    let state = draft.state().clone();
    let cluster =
        state.cluster().ok_or_else(|| ControlError::not_found(Kind::Cluster, "default"))?;

    let turn = reboots.run.as_ref().and_then(|run| run.turn.as_ref());
    for node in state.nodes().iter() {
        let mark = turn.and_then(|turn| maintenance_mark(turn, node));
        if node.reboot.maintenance != mark {
            let mut node = Node::clone(node);
            node.reboot.maintenance = mark;
            crud::run(draft, Action::Update(node.into()))?;
        }
    }

    if cluster.reboots != reboots {
        crud::run(draft, Action::Update(Cluster { reboots, ..Cluster::clone(cluster) }.into()))?;
    }
    Ok(())
}

fn maintenance_mark(turn: &Turn, node: &Node) -> Option<Step> {
    if turn.node != node.id || matches!(turn.step, Step::Wait | Step::Return) {
        return None;
    }
    if !turn.is_stalled {
        return Some(turn.step);
    }

    // After a failure, the node's tasks run again as soon as it is there.
    if node.status.state == NodeState::Ready { None } else { node.reboot.maintenance }
}
