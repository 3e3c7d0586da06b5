//! Moves, backups and restores of volumes: what operators ask for, and what nodes report.
//!
//! A node acts on the committed state of the manager that it has a session with. Its reports arrive
//! late, twice or never. Each phase of an operation may trigger a fault.

use std::collections::BTreeMap;

use cluster_state::{Action, Diff, Draft, Key, State};
use invariants::{Verdict, Violation};
use types::operation::{Move, Phase};
use types::{Annotations, Meta, NodeId, Operation, OperationId, Target, TargetId, TaskId};
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{OperationPhase, ReportOperationRequest, StartOperationRequest};

use crate::agent::engine::ContainerState;
use crate::script::params::{MS, SEC};
use crate::script::rng::Rng;
use crate::script::schedule::{Act, LEADER, Step};
use crate::world::{Event, World};

/// Faults, with the longest that each lasts in milliseconds.
const FAULTS: [(Act, u64); 6] = [
    (Act::CrashManager, 5_000),
    (Act::Transfer, 0),
    (Act::IsolateFromQuorum, 10_000),
    (Act::CutAgent, 20_000),
    (Act::RebootNode, 20_000),
    (Act::KillAgent, 3_000),
];

/// What the nodes remember of their operations.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    /// The agent's start count when each node first saw each operation, to detect restarts.
    boots: BTreeMap<(OperationId, NodeId), u64>,
    /// The moves whose final copy pass is done. Each has the tasks that use its volumes and had
    /// started on the source node by then.
    copied: BTreeMap<OperationId, Vec<TaskId>>,
    pub(crate) snapshots: super::snapshots::Snapshots,
}

/// Adds the backup target that operations require.
fn add_target(draft: &mut Draft) -> crate::script::edits::Edited {
    if !draft.state().targets().is_empty() {
        return Ok(());
    }
    let target = Target {
        id: TargetId::MIN,
        meta: Meta::default(),
        annotations: Annotations::named("offsite"),
        location: "/backups".to_owned(),
        credentials: <_>::default(),
        password: <_>::default(),
        cron: "@yearly".to_owned(),
        check_cron: String::new(),
        floor: None,
        time_zone: String::new(),
        retention: <_>::default(),
        has_cluster_state: false,
        is_confirmed: true,
        is_read_only: false,
        default_since: types::Timestamp::ZERO,
    };
    control::crud::run(draft, Action::Create(target.into()))
}

fn request(head: &State, act: Act, rng: &mut Rng) -> Option<StartOperationRequest> {
    let claims: Vec<_> = head.claims().iter().cloned().collect();
    let nodes: Vec<_> = head.nodes().iter().map(|node| node.id).collect();
    let (claim, node) = (rng.pick(&claims)?, rng.pick(&nodes)?);
    let (kind, node) = match act {
        Act::MoveVolume => (Kind::Move, None),
        Act::RestoreVolume => (Kind::Restore, Some(node)),
        _ => (Kind::Backup, None),
    };
    let abandoned = Some(claim.node).filter(|node| head.is_node_lost(*node));
    let name = |node: Option<NodeId>| node.map(|id| id.to_string()).unwrap_or_default();
    Some(StartOperationRequest {
        kind: kind.into(),
        volume: claim.volume.clone(),
        slot: claim.slot,
        node_id: name(node),
        abandoned_node_id: name(abandoned),
        ..<_>::default()
    })
}

impl World {
    /// Starts a move, backup or restore of a random volume, as an operator would.
    pub(crate) fn start_operation(&mut self, at: usize, step: &Step) {
        let mut rng = Rng::new(step.at);
        if let Some(request) = request(&self.head(at), step.act, &mut rng) {
            self.edit(at, |draft| {
                add_target(draft)?;
                control::volume::backup::start(draft, &request, &mut rng).map(drop)
            });
        }
    }

    /// Lets each connected node advance its active operations and report their next phases.
    pub(crate) fn work_on_operations(&mut self) {
        if self.oracle.state().operations().is_empty() {
            return;
        }
        self.remove_records();
        for at in 0..self.agents.len() {
            let agent = &self.agents[at];
            let link = agent.link.as_ref().filter(|link| link.session.is_some());
            let Some(manager) = link.map(|link| link.manager) else {
                continue;
            };
            let is_away = agent.paused_until > self.now || self.agent_cut.contains(&(at, manager));
            let process = self.hosts[manager].process.as_ref().filter(|_| !is_away);
            let (node, seen) = (agent.node, process.map(|p| p.state.clone()));
            for operation in seen.iter().flat_map(|seen| seen.operations().iter()) {
                let is_its = operation.is_active() && operation.involves(node);
                if let Some(phase) = is_its.then(|| self.next_phase(at, operation)).flatten() {
                    let late = self.rng.one_of(&[50 * MS, 50 * MS, 5 * SEC]);
                    let (lag, id) = (self.rng.under(late), operation.id);
                    self.after(lag, Event::OperationReport(manager, node, id, phase));
                }
            }
        }
    }

    /// Removes finished operations. They would otherwise expire later, and fail the idle check.
    fn remove_records(&mut self) {
        let Some(at) = self.leader().filter(|_| self.healed) else {
            return;
        };
        let head = self.head(at);
        for ended in head.operations().iter().filter(|one| !one.is_active()) {
            let release = ended.release().and_then(|id| head.releases().get(id));
            if release.is_some_and(|release| release.is_active()) {
                continue;
            }

            let remove = Action::Remove(Key::Operation(ended.id));
            self.edit(at, |draft| control::crud::run(draft, remove));
        }
    }

    /// L1: checks that no operation remains. A restore is exempt if its node was lost while it was
    /// swapping in the restored data, and so is a snapshot that waits for its node.
    pub(crate) fn operations_ended(&self) -> Verdict {
        let state = self.oracle.state();
        let may_wait = |one: &Operation| {
            // D4 checks that releases end.
            let release = one.release().and_then(|id| state.releases().get(id));
            release.is_some_and(|release| release.is_active())
                || ((one.phase == Phase::Swapping || one.as_snapshot().is_some())
                    && one.as_move().is_none()
                    && state.is_node_lost(one.node))
        };
        match state.operations().iter().find(|one| !may_wait(one)) {
            Some(one) => Err(Violation::new("L1", format!("{one:?} remains"))),
            None => Ok(()),
        }
    }

    /// Returns the phase that a node reports now, if any.
    fn next_phase(&mut self, at: usize, operation: &Operation) -> Option<Phase> {
        let (node, boot) = (self.agents[at].node, self.agents[at].boot);
        let first = self.operations.boots.entry((operation.id, node));
        let has_restarted = *first.or_insert(boot) != boot;
        let (phase, is_source) = (operation.phase, node != operation.node);
        let is_lost = has_restarted && operation.as_move().is_some();
        if (is_lost && (!is_source || phase > Phase::Running)) || self.rng.chance(100) {
            return Some(Phase::Failed);
        }

        // A node tells the leader of its restart, so that an uncaptured snapshot begins again.
        if has_restarted && operation.as_snapshot().is_some() && phase >= Phase::Stopping {
            self.operations.boots.insert((operation.id, node), boot);
            return Some(Phase::Running);
        }

        match (phase, operation.as_move()) {
            (Phase::Assigned, _) if !is_source => Some(Phase::Running),
            _ if self.rng.chance(5_000) => None,
            (Phase::Running, Some(_)) => is_source.then_some(Phase::Stopping),
            (Phase::Running, None) if operation.work.replaces_data() => Some(Phase::Stopping),
            (Phase::Running, None) if operation.as_snapshot().is_some() => Some(Phase::Stopping),
            (Phase::Swapping, None) if operation.release().is_some() => {
                Some(self.carry_out_snapshot_work(at, operation))
            }
            (Phase::Swapping, Some(moved)) if is_source => {
                let writers = self.writers(moved, |lifecycle| lifecycle == ContainerState::Running);
                if !writers.is_empty() {
                    return Some(Phase::Failed);
                }
                let started =
                    self.writers(moved, |lifecycle| lifecycle != ContainerState::Prepared);
                let copied = &mut self.operations.copied;
                copied.entry(operation.id).or_insert(started);
                None
            }
            (Phase::Swapping, Some(_)) => {
                (self.operations.copied.get(&operation.id)).map(|_| Phase::Done)
            }
            (Phase::Running | Phase::Swapping, None) => Some(Phase::Done),
            _ => None,
        }
    }

    /// Returns the tasks on a move's source node that mount one of the moved volumes, and whose
    /// container state satisfies `counts`.
    fn writers(&self, moved: &Move, counts: impl Fn(ContainerState) -> bool) -> Vec<TaskId> {
        let (state, names) = (self.oracle.state(), moved.volumes());
        let mounts = |id: &TaskId| {
            let all = state.tasks().get(*id).map(|task| volume_claims::uses(state, task));
            all.iter().flatten().any(|one| names.contains(&*one.volume))
        };
        let source = self.agents.iter().filter(|agent| agent.node == moved.from);
        let containers = source.flat_map(|agent| &agent.containers);
        let ids = containers.filter(|(_, t)| counts(t.lifecycle)).map(|(id, _)| *id);
        ids.filter(mounts).collect()
    }

    /// Delivers a report to a manager, which applies it if it leads.
    pub(crate) fn operation_report(
        &mut self,
        at: usize,
        node: NodeId,
        progress: (OperationId, Phase),
    ) {
        let (id, phase) = progress;
        if self.hosts[at].paused_until > self.now || !self.head(at).operations().contains(id) {
            return;
        }
        let request = ReportOperationRequest {
            id: id.to_string(),
            phase: OperationPhase::from(phase).into(),
            outcome: None,
        };
        let mut rng = Rng::new(self.number());
        self.edit(at, |draft| control::volume::backup::report(draft, node, request, &mut rng));
    }

    /// Handles a committed phase change: records coverage, checks a finished move, and sometimes
    /// injects a fault.
    pub(crate) fn operation_changed(&mut self, diff: &Diff<Operation>) {
        let was = diff.old.as_ref().map(|old| old.phase);
        let Some(operation) = diff.new.as_ref().filter(|new| Some(new.phase) != was) else {
            return;
        };
        self.mark(match (operation.work.name(), operation.phase, was) {
            ("move", Phase::Done, _) => "volume moved",
            ("snapshot", Phase::Done, _) => "snapshot taken",
            (_, Phase::Done, _) if operation.release().is_some() => "snapshot restored",
            ("restore", Phase::Done, _) => "volume restored",
            (_, Phase::Done, _) => "volume backed up",
            (_, Phase::Failed, Some(Phase::Stopping)) => "operation fails while tasks stop",
            (_, Phase::Failed, Some(Phase::Swapping)) => "operation fails in its last phase",
            (_, Phase::Failed, _) => "operation fails while tasks run",
            _ => "operation advances",
        });
        match operation.as_move() {
            Some(moved) if operation.phase == Phase::Done => self.check_copy(operation.id, moved),
            _ if operation.is_active() && self.rng.chance(3_000) => self.inject_fault(operation),
            _ => {}
        }
    }

    /// V3: checks that a finished move lost no writes. No container that uses its volumes may have
    /// started on the source node after the final copy pass.
    fn check_copy(&mut self, id: OperationId, moved: &Move) {
        let known = self.operations.copied.remove(&id);
        let started = self.writers(moved, |lifecycle| lifecycle != ContainerState::Prepared);
        if !known.is_some_and(|known| started.iter().all(|task| known.contains(task))) {
            self.violate("V3", format!("move {id} lacks writes of tasks {started:?}"));
        }
    }

    /// Schedules a random fault on the leader or on one of the operation's nodes. The fault follows
    /// within 300 ms, so that it hits the phase that the operation has just entered.
    fn inject_fault(&mut self, operation: &Operation) {
        let parties = (0..self.agents.len()).filter(|at| operation.involves(self.agents[*at].node));
        let party = self.rng.pick(&parties.collect::<Vec<_>>());
        let (act, longest) = self.rng.one_of(&FAULTS);
        let (lag, ms) = (self.rng.under(300 * MS), self.rng.between(0, longest));
        let who = party.filter(|_| act > Act::Transfer);
        let step = Step {
            at: self.now + lag,
            act,
            who: who.map_or(LEADER, |at| at as u64),
            ms,
            how: 0,
            text: String::new(),
        };
        self.after(lag, Event::Act(Box::new(step)));
        if matches!(act, Act::CutAgent | Act::IsolateFromQuorum) {
            self.act_later(lag + ms * MS, Act::Heal, 0);
        }
    }
}
