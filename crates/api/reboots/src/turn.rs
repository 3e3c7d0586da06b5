//! The transitions between the steps of a turn.

use std::time::Duration;

use cluster_state::State;
use leadership::member::Member;
use types::reboot::{Run, Step, Turn};
use types::{Node, NodeState};

use super::{obstacles, plan, queue};

/// How long each step may take, except for `Wait` and `Patch`.
const STEP_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// How long a running job may delay a turn.
const JOB_WAIT_MAX: Duration = Duration::from_secs(10 * 60);

/// How long a node that is out of service waits for the rest of the cluster, before it returns to
/// service and waits there. That is longer than an election takes.
const HOLD_MAX: Duration = Duration::from_secs(60);

/// What happens to a turn next.
enum Transition {
    /// The step continues, for this reason.
    Stay(String),
    Enter(Step),
    Stall(String),
    Skip(String),
    Finish,
}

/// Makes the next transition of the run's turn.
pub(super) fn advance(state: &State, run: &mut Run, members: &[Member]) {
    let Some(mut turn) = run.turn.clone().filter(|turn| !turn.is_stalled) else {
        return;
    };
    let node = state.nodes().get(turn.node);
    let transition = match node {
        Some(node) => Decision { state, members, run, turn: &turn, node }.next(),
        None if turn.step < Step::Patch => Transition::Skip("it was removed".to_owned()),
        None => Transition::Stall("it was removed before it came back".to_owned()),
    };

    match transition {
        Transition::Skip(reason) => return run.skip_turn(&reason),
        Transition::Finish => return run.finish_turn(),
        Transition::Stay(obstacle) => turn.obstacle = obstacle,
        Transition::Stall(cause) => turn.stall(&cause),
        Transition::Enter(step) => {
            turn.enter(step, state.time());
            if step == Step::HandOver {
                let tasks = obstacles::active_tasks(state, turn.node);
                run.affected.extend(tasks.filter_map(|task| task.service_id));
            }
            if let (Step::Reboot, Some(node)) = (step, node) {
                turn.boot_id.clone_from(&node.reboot.report.boot_id);
            }
        }
    }
    run.turn = Some(turn);
}

/// The inputs of one decision.
struct Decision<'a> {
    state: &'a State,
    members: &'a [Member],
    run: &'a Run,
    turn: &'a Turn,
    node: &'a Node,
}

impl Decision<'_> {
    fn next(&self) -> Transition {
        let step = self.turn.step;
        let has_lost_client =
            self.run.patch_lease.is_set() && self.run.patch_lease < self.state.time();
        if has_lost_client {
            let cause = "the command that upgrades its packages was interrupted".to_owned();
            return if step < Step::Patch {
                Transition::Skip(cause)
            } else {
                Transition::Stall(cause)
            };
        }

        // Until the order is given, the cluster may need this node back.
        if (Step::HandOver..=Step::Stop).contains(&step) && obstacles::has_failed_node(self.state) {
            return Transition::Enter(Step::Wait);
        }

        match step {
            Step::Wait => self.leave_wait(),
            Step::HandOver => self.leave_hand_over(),
            Step::Evacuate => self.leave_evacuate(),
            Step::Stop => self.leave_stop(),
            Step::Patch => Transition::Stay(String::new()),
            Step::Reboot => self.leave_reboot(),
            Step::Return => self.leave_return(),
        }
    }

    fn elapsed(&self) -> Duration {
        self.state.time().since(self.turn.since)
    }

    /// Waits for something that the step itself must achieve.
    fn stay_or_stall(&self, obstacle: String) -> Transition {
        if self.elapsed() < STEP_TIMEOUT {
            return Transition::Stay(obstacle);
        }
        Transition::Stall(format!("after {} minutes, {obstacle}", STEP_TIMEOUT.as_secs() / 60))
    }

    /// Takes more away from the cluster only if the rest can still carry the load.
    fn enter_if_safe(&self, step: Step) -> Transition {
        match obstacles::in_cluster(self.state, self.members, self.run, self.node) {
            None => Transition::Enter(step),
            Some(obstacle) if self.elapsed() < HOLD_MAX => Transition::Stay(obstacle),
            Some(_) => Transition::Enter(Step::Wait),
        }
    }

    fn leave_wait(&self) -> Transition {
        let Self { state, members, run, node, .. } = *self;
        if run.options.only_if_needed && !node.reboot.report.is_required {
            return Transition::Finish;
        }
        if run.window_ends_at.is_set() && run.window_ends_at <= state.time() {
            let reason = match self.turn.obstacle.as_str() {
                "" => "the window has closed".to_owned(),
                obstacle => format!("the window has closed while {obstacle}"),
            };
            return Transition::Skip(reason);
        }
        if let Some(refusal) = plan::exclusion(state, members, run, node) {
            return Transition::Skip(refusal.to_string());
        }
        if let Some(obstacle) = obstacles::before_turn(state, members, run, node) {
            return Transition::Stay(obstacle);
        }

        match plan::Impact::of(state, members, node).refusal(run.options) {
            Some(refusal) => Transition::Skip(refusal.to_string()),
            None => Transition::Enter(Step::HandOver),
        }
    }

    fn leave_hand_over(&self) -> Transition {
        match self.pending_hand_over() {
            Some(obstacle) => self.stay_or_stall(obstacle),
            None => Transition::Enter(Step::Evacuate),
        }
    }

    fn pending_hand_over(&self) -> Option<String> {
        if queue::must_transfer_leadership(self.state, self.members) {
            return Some("it is still the leader".to_owned());
        }
        obstacles::to_hand_over(self.state, self.node)
    }

    fn leave_evacuate(&self) -> Transition {
        let state = self.state;
        // A new leader places no task on nodes that have yet to connect to it.
        if let Some(obstacle) = obstacles::absent_node(state) {
            return self.stay_or_stall(obstacle);
        }

        for task in obstacles::active_tasks(state, self.node.id) {
            let service = &task.service_annotations().name;
            if task.service_spec.mode.is_job() && self.elapsed() < JOB_WAIT_MAX {
                return Transition::Stay(format!("job {service} is still running"));
            }

            // Only the last running task of a service must wait for a node with room.
            let is_dispensable =
                || self.run.options.allows_downtime || plan::runs_elsewhere(state, task);
            let is_moving = orchestrator::moves_without_gap(state, task)
                && !(obstacles::has_unplaced_replacement(state, task) && is_dispensable());
            if is_moving {
                return self.stay_or_stall(format!("service {service} has not moved"));
            }
        }
        self.enter_if_safe(Step::Stop)
    }

    fn leave_stop(&self) -> Transition {
        if let Some(task) = obstacles::active_tasks(self.state, self.node.id).next() {
            let service = &task.service_annotations().name;
            return self.stay_or_stall(format!("service {service} has not stopped"));
        }
        if let Some(obstacle) = self.pending_hand_over() {
            return self.stay_or_stall(obstacle);
        }
        if let Some(refusal) = plan::exclusion(self.state, self.members, self.run, self.node) {
            return Transition::Skip(refusal.to_string());
        }

        self.enter_if_safe(if self.run.patch_lease.is_set() { Step::Patch } else { Step::Reboot })
    }

    fn leave_reboot(&self) -> Transition {
        let report = &self.node.reboot.report;
        let is_ready = self.node.status.state == NodeState::Ready;
        if is_ready && report.follows_boot(&self.turn.boot_id) {
            return Transition::Enter(Step::Return);
        }
        if !report.error.is_empty() {
            return Transition::Stall(report.error.clone());
        }
        if report.boot_id.is_empty() {
            return Transition::Stall("it now runs swarmd without --allow reboot".to_owned());
        }

        let obstacle = if is_ready && report.is_installing {
            "its package manager is running"
        } else if is_ready {
            "it has not gone down"
        } else if plan::returns_locked(self.state, self.node) {
            "it has not come back, or waits to be unlocked"
        } else {
            "it has not come back"
        };
        self.stay_or_stall(obstacle.to_owned())
    }

    fn leave_return(&self) -> Transition {
        // A resync takes as long as the writes during the reboot require.
        if obstacles::is_resyncing(self.state, self.node) {
            return Transition::Stay("its replicated volumes are catching up".to_owned());
        }
        match obstacles::to_return(self.state, self.members, self.run, self.node) {
            Some(obstacle) => self.stay_or_stall(obstacle),
            None => Transition::Finish,
        }
    }
}
