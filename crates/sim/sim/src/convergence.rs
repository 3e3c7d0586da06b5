//! Cluster-wide checks: which containers run where (O6, O11), whether the cluster converges (L1),
//! and whether it is idle afterwards (L3).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use invariants::{
    Verdict, Violation, check_converged, history_is_bounded, is_updating, must_run,
    nothing_misplaced, state_hash, updates_timed_out,
};
use types::defaults::UPDATE_MONITOR;
use types::node::IssuanceState;
use types::options::Rebalance;
use types::{NodeState, ServiceId, Task, TaskState, Timestamp};

use crate::agent::engine::ContainerState;
use crate::manager::host::{Host, index, raft_id};
use crate::script::params::SEC;
use crate::world::World;

/// How long nodes must be connected to one leader before two containers in a slot are a violation.
/// This time covers three heartbeats, the longest reconnection backoff, and stopping a task with a
/// grace period of 70 s.
const CONNECTED: u64 = 180 * SEC;

/// The time allowed for convergence after the faults end. The longest valid waits are a crash
/// loop's delay (60 s), an old task's stop (110 s), and a serial update of ten slots with its
/// rollback.
pub const CONVERGED_WITHIN: u64 = 1_500 * SEC;

/// The delay before the first convergence check, by which all pauses have ended.
const AWAKE: u64 = 60 * SEC;

/// The time for an unschedulable update and then its rollback to reach their progress deadlines,
/// plus the time to replace other slots in between.
const UPDATE_TIMEOUT: u64 = 1_900 * SEC;

/// How long an update and then its rollback wait for a task that has a node, such as a pinned one
/// whose node is lost.
const PLACED_UPDATE_TIMEOUT: u64 = 2 * 3_600 * SEC;

/// How often to compare the managers' states before failing. A rebalance may still be writing.
const COMPARISONS_MAX: usize = 6;

/// How long a converged cluster must stay idle.
pub const QUIET: u64 = 90 * SEC;

/// The time allowed for a rebalance to start its next move after the previous one has settled.
const NEXT_MOVE: Duration = Duration::from_secs(10);

/// The number of idle periods in which jobs may still complete tasks.
const JOB_STEPS_MAX: usize = 10;

/// The pipeline passes allowed in the idle period, for timers that were set earlier.
const QUIET_PASSES_MAX: u64 = 30;

impl World {
    /// O3: when the leader's pipeline is idle, every task fits its node.
    pub(crate) fn check_pipeline(&mut self) {
        let Some(at) = self.leader() else { return };
        let clock = self.clock(at);
        let head = self.leading(at).and_then(|l| l.at_rest(clock)).cloned();
        if let Some(head) = head {
            self.record_verdict(nothing_misplaced(&head));
        }
    }

    /// O6: connected nodes run at most one container per slot, or two with start-first.
    pub(crate) fn check_containers(&mut self) -> Verdict {
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let since = self.leading(leader).map_or(u64::MAX, |l| l.since);
        if self.now < since.saturating_add(CONNECTED) {
            return Ok(());
        }
        // A container that an earlier start-first policy left running gets the same time to stop.
        let (checker, recent) = (self.oracle.checker(), Duration::from_micros(CONNECTED));
        let two_may_run = |service| checker.starts_first_within(recent, self.time(), service);
        let mut running: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (at, agent) in self.agents.iter().enumerate() {
            let link = agent.link.as_ref();
            let steady = link.is_some_and(|l| {
                l.manager == leader && l.session.is_some() && self.now >= l.since + CONNECTED
            });
            // A paused agent may not know yet that its session has expired.
            let node = self.oracle.state().nodes().get(agent.node);
            let is_down = node.is_none_or(|n| n.status.state != NodeState::Ready);
            let gone = agent.removed || agent.lost || is_down;
            if !steady || gone || agent.paused_until > self.now {
                continue;
            }
            let wanted = must_run(self.oracle.state(), agent.node);
            for (task, instance) in &agent.containers {
                // With start-first, ignore containers that are stopping. Each of several
                // consecutive updates may have left one.
                let counts = |slot: (ServiceId, _)| !two_may_run(slot.0) || wanted.contains(task);
                if let (ContainerState::Running, Some(slot)) = (instance.lifecycle, instance.slot)
                    && counts(slot)
                {
                    running.entry(slot).or_default().push(format!("{task} on a{at}"));
                }
            }
        }
        for ((service, slot), tasks) in running {
            let allowed = 1 + usize::from(two_may_run(service));
            if tasks.len() > allowed {
                let text = format!("slot {slot:?} of service {service} runs {tasks:?}");
                return Err(Violation::new("O6", text));
            }
        }
        Ok(())
    }

    /// Checks that the healed cluster converges, becomes idle, accepts writes and has lost nothing.
    pub(crate) fn check_liveness(&mut self) -> Verdict {
        self.await_releases()?;
        let end = self.now + CONVERGED_WITHIN;
        self.run_until(self.now + AWAKE)?;
        loop {
            self.end_replicated_writes();
            self.run_until(self.now + 5 * SEC)?;
            match self.at_rest() {
                Ok(()) => break,
                Err(why) if self.now >= end => return Err(why),
                Err(_) => self.force_stranded_primary(),
            }
        }
        let took = self.now + CONVERGED_WITHIN - end;
        self.mark_if(took > 120 * SEC, "convergence takes more than two minutes");
        if is_updating(self.oracle.state()) {
            // The update waits for capacity until it times out, or forever with `continue`.
            self.run_until(self.now + UPDATE_TIMEOUT)?;
            if keeps_unstarted_task(self.oracle.state()) {
                self.run_until(self.now + PLACED_UPDATE_TIMEOUT)?;
            }
            updates_timed_out(self.oracle.state())?;
        }
        self.check_idle()?;
        self.audit_replication()?;
        self.check_migrated()?;
        history_is_bounded(self.oracle.state())?;
        self.writes()?;
        self.oracle.check_answers()?;
        self.check_removed_nodes_rejected()?;
        self.await_equal_states()
    }

    /// Checks that both the cluster state and the containers match the desired state.
    fn at_rest(&self) -> Verdict {
        let state = self.oracle.state();
        let Some(leader) = self.leader() else {
            return Err(Violation::new("L2", "nobody leads"));
        };
        if !self.recovery.is_done() {
            let text = "nodes that a backup did not know are left out, or lost ones left in";
            return Err(Violation::new("B3", text));
        }
        self.operations_ended()?;
        if !self.operator.is_done() {
            let text = "an operator has not taken back yet what he did for a while";
            return Err(Violation::new("L1", text));
        }
        let leadership = self.hosts[leader].process.as_ref().and_then(|p| p.leadership.as_ref());
        let head = leadership.and_then(|r| r.at_rest(self.clock(leader)));
        if head.is_none_or(|head| head.version() != state.version()) {
            return Err(Violation::new("L1", "the leader has not planned all there is"));
        }
        check_converged(state)?;
        self.check_rebalanced(self.clock(leader))?;
        self.controllers_settled()?;
        for (at, agent) in self.agents.iter().enumerate() {
            if agent.removed || agent.lost {
                continue;
            }
            let alone = agent.link.as_ref().is_none_or(|l| l.session.is_none());
            if alone && state.nodes().contains(agent.node) {
                return Err(Violation::new("L1", format!("a{at} has no session")));
            }
            let needed = crate::agent::assignments::needed_files(state, agent.node);
            if let Some(extra) = agent.files.difference(&needed).next() {
                let text = format!("a{at} keeps {extra:?}, which no task of it needs");
                return Err(Violation::new("X1", text));
            }
            let record = state.nodes().get(agent.node);
            let role = self.identities.role(agent.node);
            if let Some(record) = record
                .filter(|r| role != Some(r.role) || r.certificate.state == IssuanceState::Rotate)
            {
                let text = format!("a{at} has a certificate as {role:?} and is {:?}", record.role);
                return Err(Violation::new("X2", text));
            }
            let wanted = must_run(state, agent.node);
            let running =
                |t: &&crate::agent::engine::Container| t.lifecycle == ContainerState::Running;
            let containers = agent.containers.iter().filter(|(_, t)| running(t));
            let there: BTreeSet<_> = containers.map(|(id, _)| *id).collect();
            if wanted != there {
                let text = format!("a{at} runs {there:?} and should run {wanted:?}");
                return Err(Violation::new("O11", text));
            }
            let known = |id| state.tasks().get(id).is_some();
            if let Some(left) = agent.containers.keys().find(|id| !known(**id)) {
                let text = format!("a{at} keeps what is left of task {left}, which is deleted");
                return Err(Violation::new("O11", text));
            }
        }
        Ok(())
    }

    /// Checks that the leader's controllers have nothing left to do.
    fn controllers_settled(&self) -> Verdict {
        self.members_settled()?;
        self.outages_settled()?;
        self.roots_settled()?;
        self.keys_settled()?;
        self.traffic_keys_settled()?;
        self.addresses_settled()?;
        self.replication_settled()?;
        self.dns_records_settled()
    }

    /// L1: no rebalance is pending. An automatic move can follow once the previous task has passed
    /// its monitor period. This uses the leader's clock, because true time may be behind stored
    /// times.
    fn check_rebalanced(&self, now: Timestamp) -> Verdict {
        let state = self.oracle.state();
        let request = state.cluster().and_then(|c| c.spec.options.rebalancing);
        if let Some(request) = request {
            let text = format!("{} moves are still to be made", request.moves_left);
            return Err(Violation::new("L1", text));
        }
        let services = state.services().iter();
        for service in services.filter(|s| s.spec.options.rebalance == Rebalance::Auto) {
            let config = service.spec.update.unwrap_or_default();
            let watched = config.delay.max(config.monitor.unwrap_or(UPDATE_MONITOR));
            let settled = |t: &Task| now >= t.status.applied_at.plus(watched).plus(NEXT_MOVE);
            let mut tasks = state.tasks().of_service(service.id);
            let young = |t: &&Arc<Task>| t.status.state == TaskState::Running && !settled(t);
            if let Some(task) = tasks.find(young) {
                let text = format!("task {} may be followed by another move", task.id);
                return Err(Violation::new("L1", text));
            }
        }
        Ok(())
    }

    /// L1: no node is still impaired by its outages. Its recovery is a write, and may move tasks.
    fn outages_settled(&self) -> Verdict {
        for node in self.oracle.state().nodes().iter() {
            if node.status.state == NodeState::Ready && node.outages.flapping_since.is_some() {
                let text = format!("node {} is still impaired by its outages", node.id);
                return Err(Violation::new("L1", text));
            }
        }
        Ok(())
    }

    /// L1: the reachable managers match the desired roles.
    fn members_settled(&self) -> Verdict {
        let must = self.voters.iter().filter(|id| {
            let host = &self.hosts[index(**id)];
            !host.lost && host.process.is_none()
        });
        if let Some(id) = must.min() {
            return Err(Violation::new("L1", format!("voter {id} does not run")));
        }
        for node in self.oracle.state().nodes().iter() {
            let host = self.hosts.iter().find(|h| h.node == node.id && !h.gone);
            if node.role != node.spec.desired_role && !host.is_some_and(|h| self.must_stay(h)) {
                let text = format!("node {} is {:?} and is to be another", node.id, node.role);
                return Err(Violation::new("L1", text));
            }
            let votes = host.is_some_and(|h| self.voters.contains(&raft_id(h.at)));
            let lost = host.is_some_and(|h| h.lost)
                || self.agents.iter().any(|a| a.node == node.id && a.lost);
            let manages = node.role == types::NodeRole::Manager;
            if manages != votes && !lost {
                let runs = host.map(|h| (h.at, h.process.as_ref().map(|p| p.consensus.status())));
                let text =
                    format!("node {} is {:?} and votes: {votes}; {runs:?}", node.id, node.role);
                return Err(Violation::new("L1", text));
            }
        }
        Ok(())
    }

    /// Whether a demoted manager must remain a voter, because removing it would lose the quorum.
    fn must_stay(&self, host: &Host) -> bool {
        let id = raft_id(host.at);
        let rest = self.voters.iter().filter(|voter| **voter != id);
        let answers = |voter: &&consensus::RaftId| !self.hosts[index(**voter)].lost;
        let answering = rest.clone().filter(answers).count();
        self.voters.contains(&id) && answering < rest.count() / 2 + 1
    }

    /// L3: a converged cluster is idle. The check repeats if a job task completes meanwhile.
    fn check_idle(&mut self) -> Verdict {
        self.end_replicated_writes();
        self.run_until(self.now + 70 * SEC)?;
        for _ in 0..JOB_STEPS_MAX {
            let (version, passes) = (self.oracle.state().version(), self.passes);
            let completions = self.completions();
            self.run_until(self.now + QUIET)?;
            if self.completions() == completions {
                self.was_quiet(version, passes)?;
                return self.at_rest();
            }
        }
        Err(Violation::new("L3", "jobs complete without end"))
    }

    fn completions(&self) -> usize {
        let tasks = self.oracle.state().tasks().iter();
        let done = |t: &&Arc<Task>| t.status.state == TaskState::Complete;
        tasks.filter(done).count()
    }

    /// Checks that the cluster has been idle since the given version and pass count.
    fn was_quiet(&self, version: u64, passes: u64) -> Verdict {
        let after = self.oracle.state().version();
        if after != version {
            let text = format!("{} transactions while nothing changes", after - version);
            return Err(Violation::new("L3", text));
        }
        let passes = self.passes - passes;
        if passes > QUIET_PASSES_MAX {
            let text = format!("{passes} passes of the pipeline while nothing changes");
            return Err(Violation::new("L3", text));
        }
        Ok(())
    }

    /// L2: new writes succeed.
    fn writes(&mut self) -> Verdict {
        let before = self.oracle.acknowledged_count();
        for _ in 0..3 {
            let assignments_version = self.fresh_write();
            if assignments_version.is_none() {
                return Err(Violation::new("L2", "nobody takes writes"));
            }
        }
        self.run_until(self.now + 10 * SEC)?;
        let done = self.oracle.acknowledged_count() - before;
        if done < 3 {
            let text = format!("{done} of 3 writes were acknowledged");
            return Err(Violation::new("L2", text));
        }
        Ok(())
    }

    /// R7: all managers have the same cluster state once replication has caught up.
    fn await_equal_states(&mut self) -> Verdict {
        let mut verdict = Ok(());
        for _ in 0..COMPARISONS_MAX {
            self.run_until(self.now + 10 * SEC)?;
            verdict = self.check_equal_states();
            if verdict.is_ok() {
                break;
            }
        }
        verdict
    }

    fn check_equal_states(&self) -> Verdict {
        let truth = self.oracle.state();
        let (version, hash) = (truth.version(), state_hash(truth));
        for (at, host) in self.hosts.iter().enumerate() {
            let process = host.process.as_ref().filter(|_| !host.lost);
            let member = self.voters.contains(&raft_id(at));
            let Some(process) = process.filter(|_| member) else {
                continue;
            };
            let state = &process.state;
            if state.version() != version || state_hash(state) != hash {
                let have = state.version();
                let text = format!("m{at} holds version {have} and differs from {version}");
                return Err(Violation::new("R7", text));
            }
        }
        Ok(())
    }
}

/// Whether a task that has not run yet is kept on a lost node.
fn keeps_unstarted_task(state: &cluster_state::State) -> bool {
    state.tasks().iter().any(|task| {
        (TaskState::Assigned..TaskState::Running).contains(&task.status.state)
            && task.is_runnable()
            && task.node_id.is_some_and(|node| state.is_node_lost(node))
    })
}
