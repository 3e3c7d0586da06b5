//! Replicated volumes: connects the agents to their machines in `drbd-model`, which checks that no
//! acknowledged write is lost (M1), and that two nodes never both acknowledge writes (M2).
//!
//! Faults aim at one volume. Tasks write to it whether or not it is replicated at the time.

mod faults;

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Diff, State};
use drbd_model::{Fleet, Snapshot};
use invariants::{Verdict, Violation};
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, MemberStage, NodeReport, ReplicationGroup,
    ReplicationState,
};
use types::{NodeId, Task, TaskId};
use wire::swarm::v1 as pb;

use crate::agent::engine::ContainerState;
use crate::bugs::Bug;
use crate::script::params::SEC;
use crate::script::scenario::Scenario;
use crate::script::schedule::{Act, Step};
use crate::world::{Event, World};

/// The name of the volume, and of the service that random schedules create for it.
pub(crate) const REPLICATED_SERVICE: &str = "mirrored";

const TICK: u64 = drbd_model::TICK.as_micros() as u64;

/// The time after the faults in which the leader may still replace a standby.
const REPLACEMENT_WAIT: u64 = 12 * 60 * SEC;

/// The machines, and what their agents have told them.
#[derive(Debug)]
pub(crate) struct ReplicatedVolumes {
    /// Whether the scenario has the volume.
    pub(crate) is_enabled: bool,
    fleet: Fleet,
    daemons: BTreeMap<NodeId, Daemon>,
    /// The tasks that write, with the indexes of their agents.
    writers: BTreeSet<(usize, TaskId)>,
    /// The times until which the link between the copies is cut, and each disk returns errors.
    cut_until: u64,
    broken_until: BTreeMap<NodeId, u64>,
    /// The nodes whose disks have failed at some time, so that their copies can be behind.
    failed_disks: BTreeSet<NodeId>,
    /// The last snapshot of each node's disk.
    snapshots: BTreeMap<NodeId, Snapshot>,
    /// Whether writes may be missing, because the cluster has lost sight of all copies.
    is_abandoned: bool,
}

#[derive(Debug, Default)]
struct Daemon {
    /// The agent's start count, while its process runs.
    boot: Option<u64>,
    /// The connection on which a confirmed leader has opened the stream of orders.
    link: Option<u64>,
    /// The version of the cluster state behind its last orders.
    version: u64,
}

impl ReplicatedVolumes {
    pub(crate) fn new(scenario: &Scenario, bug: Option<Bug>) -> Self {
        let replicates = |s: &Step| s.act == Act::Replicate || s.text.contains(" replicated");
        let bug = bug.and_then(|bug| match bug {
            Bug::PromoteOutdated => Some(drbd_model::Bug::PromoteOutdated),
            Bug::PromoteConsistent => Some(drbd_model::Bug::PromoteConsistent),
            Bug::UnfreezeFirst => Some(drbd_model::Bug::UnfreezeFirst),
            Bug::TrustBitmap => Some(drbd_model::Bug::TrustBitmap),
            _ => None,
        });
        Self {
            is_enabled: scenario.steps.iter().any(replicates),
            fleet: Fleet::new(scenario.seed, bug),
            daemons: BTreeMap::new(),
            writers: BTreeSet::new(),
            cut_until: 0,
            broken_until: BTreeMap::new(),
            failed_disks: BTreeSet::new(),
            snapshots: BTreeMap::new(),
            is_abandoned: false,
        }
    }

    /// The volumes of the model that a node's engine has.
    pub(crate) fn volumes(&self, node: NodeId) -> Vec<String> {
        self.fleet.volumes(node).cloned().collect()
    }
}

impl World {
    /// Advances the machines by one tick of the model.
    pub(crate) fn tick_replication(&mut self) {
        self.after(TICK, Event::ReplicationTick);
        let ReplicatedVolumes { fleet, writers, .. } = &mut self.replication;
        writers.retain(|(at, task)| {
            let agent = &self.agents[*at];
            let container = agent.containers.get(task);
            let runs = container.is_some_and(|c| c.lifecycle == ContainerState::Running);
            if !runs {
                fleet.stop(agent.node, *task);
            }
            runs
        });
        for at in 0..self.agents.len() {
            self.follow_process(at);
            self.exchange_with_leader(at);
        }
        self.apply_replication_faults();
        if let Err(found) = self.replication.fleet.tick()
            && !self.replication.is_abandoned
        {
            self.violate(found.rule, found.text);
        }
        for mark in self.replication.fleet.take_marks() {
            self.note(("drbd", 0), mark.len() as u64, || mark.to_owned());
            self.mark(mark);
        }
        for at in 0..self.agents.len() {
            for task in self.replication.fleet.take_killed(self.agents[at].node) {
                self.exit(at, task, 1, 137);
            }
        }
    }

    /// Starts and kills the daemon of a machine together with its agent.
    fn follow_process(&mut self, at: usize) {
        let (agent, ReplicatedVolumes { fleet, daemons, .. }) =
            (&self.agents[at], &mut self.replication);
        let daemon = daemons.entry(agent.node).or_insert_with(|| {
            fleet.add(agent.node);
            fleet.kill_daemon(agent.node);
            Daemon::default()
        });
        let boot = agent.worker.as_ref().map(|_| agent.boot);
        if daemon.boot != boot {
            fleet.kill_daemon(agent.node);
            (daemon.boot, daemon.link) = (boot, None);
            if boot.is_some() {
                fleet.boot(agent.node);
            }
        }
    }

    /// Turns the machine of an agent off, until the agent starts again.
    pub(crate) fn cut_power(&mut self, at: usize) {
        let node = self.agents[at].node;
        self.replication.fleet.cut_power(node);
        if let Some(daemon) = self.replication.daemons.get_mut(&node) {
            daemon.boot = None;
        }
    }

    /// Ends the connections to the machine of an agent, if that is off.
    pub(crate) fn time_out_links(&mut self, at: usize) {
        self.replication.fleet.time_out_links(self.agents[at].node);
    }

    /// Delivers the orders of the manager that an agent is connected to, and the agent's report.
    /// Only the start of the stream is confirmed, so a deposed leader still sends old orders.
    fn exchange_with_leader(&mut self, at: usize) {
        let (agent, is_confirmed) = (&self.agents[at], self.leader_of(at).is_some());
        let node = agent.node;
        let link = agent.link.as_ref().filter(|link| link.session.is_some());
        let (Some(link), Some(daemon)) = (link, self.replication.daemons.get_mut(&node)) else {
            return;
        };
        let (manager, host) = (link.manager, &self.hosts[link.manager]);
        if is_confirmed && daemon.link != Some(link.id) {
            (daemon.link, daemon.version) = (Some(link.id), 0);
        }
        let is_away = agent.paused_until.max(host.paused_until) > self.now
            || self.agent_cut.contains(&(at, manager))
            || daemon.link != Some(link.id);
        let Some(process) = host.process.as_ref().filter(|_| !is_away) else {
            return;
        };
        if link.arrives <= self.now && daemon.version != process.state.version() {
            daemon.version = process.state.version();
            let orders = volume_replication::orders(&process.state, node);
            self.replication.fleet.deliver(node, orders);
        }
        // The periodic report replaces one that was lost.
        let is_due = self.replication.fleet.take_news(node) || self.now % SEC < TICK;
        if let Some(report) = is_due.then(|| self.replication.fleet.report(node)).flatten() {
            self.report_replication(manager, node, report);
        }
    }

    fn report_replication(&mut self, manager: usize, node: NodeId, report: NodeReport) {
        let is_news = self.leading(manager).is_some_and(|leading| {
            volume_replication::report(leading.core.head(), node, report.clone()).is_some()
        });
        if is_news {
            self.note(("drbd", 0), report.copies.len() as u64, || show_report(node, &report));
            let report = Some(wire::replication::report(&report));
            self.edit(manager, |draft| {
                control::volume::replication::report(
                    draft,
                    node,
                    pb::ReportMirrorsRequest { report },
                )
            });
        }
    }

    /// Lets a task that starts write to the volume. Returns why the task must wait.
    pub(crate) fn open_replicated_volume(&mut self, at: usize, task: &Task) -> Result<(), String> {
        let mounts = task.spec().container().into_iter().flat_map(|c| &c.mounts);
        let volumes: Vec<_> = mounts
            .filter(|mount| mount.source == REPLICATED_SERVICE || mount.is_replicated())
            .map(|mount| mount.source.clone())
            .collect();
        if volumes.is_empty() {
            return Ok(());
        }

        let node = self.agents[at].node;
        if !self.replication.fleet.start(node, task.id, &volumes) {
            self.mark("a task waits for its replicated volume");
            return Err("the replicated volume is not mounted".to_owned());
        }
        self.replication.writers.insert((at, task.id));
        Ok(())
    }

    /// Ends the checks if no surviving node of a restored state has the volume. It may then be
    /// created again, and that is not a fault of the product.
    pub(crate) fn note_restored_groups(&mut self, restored: &State) {
        let fleet = &self.replication.fleet;
        let mut known =
            (self.agents.iter()).filter(|a| !a.removed && restored.nodes().contains(a.node));
        self.replication.is_abandoned |= fleet.acknowledged(REPLICATED_SERVICE) > 0
            && !known.any(|agent| fleet.volumes(agent.node).next().is_some());
    }

    /// Records the coverage of a committed change.
    pub(crate) fn group_changed(&mut self, diff: &Diff<ReplicationGroup>) {
        let Some(new) = diff.new.as_ref().map(|group| &group.spec) else {
            return;
        };
        self.note(("drbd", 0), new.term, || {
            let (phase, primary) = (new.phase.name(), crate::show::short(new.primary));
            format!("the replication group is {phase} on {primary} with {:?}", new.volumes)
        });
        let Some(old) = diff.old.as_ref().map(|group| &group.spec) else {
            return;
        };
        self.mark(match (old.phase, new.phase, old.primary != new.primary) {
            (GroupPhase::Fencing, GroupPhase::Alone, true) => "a standby takes over",
            (GroupPhase::Fencing, GroupPhase::Alone, false) => "a primary continues alone",
            (GroupPhase::Switching, _, true) => "a pair exchanges its roles",
            (GroupPhase::Confirming, GroupPhase::Paired, _) => {
                "a replication group is paired again"
            }
            (_, _, false) if old.standby != new.standby => "a standby is replaced",
            _ => "a replication group advances",
        });
        let is_exported = |m: &types::replication::Member| m.stage == MemberStage::Exported;
        let has_left = new.volumes.values().any(is_exported);
        self.mark_if(has_left, "a replicated volume becomes local");
    }

    fn is_alive(&self, node: NodeId) -> bool {
        (self.agents.iter()).any(|agent| agent.node == node && !agent.lost && !agent.removed)
    }

    /// L1: a replication group whose nodes are both alive is paired, and its volume is active. Any
    /// other group has had the time to get a new standby.
    pub(crate) fn replication_settled(&self) -> Verdict {
        let state = self.oracle.state();
        for group in state.replication_groups().iter() {
            let spec = &group.spec;
            let mut nodes = spec.standby.into_iter().chain([spec.primary]);
            let is_in_sync = |node| {
                let copy = state.replicated_copy(group.id, node);
                copy.is_some_and(|copy| copy.spec == *spec && copy.is_in_sync())
            };
            let is_settled = if nodes.clone().all(|node| self.is_alive(node)) {
                (spec.phase, group.epoch) == (GroupPhase::Paired, state.epoch())
                    && (nodes.all(is_in_sync) || serves_from_standby(state, group))
                    && (spec.volumes.values()).all(|m| m.stage == MemberStage::Active)
            } else {
                self.now > self.params.chaos + REPLACEMENT_WAIT
            };
            if !is_settled {
                let copies = spec.standby.into_iter().chain([spec.primary]);
                let copies = copies.map(|node| state.replicated_copy(group.id, node));
                let text = format!("{group:?} has {:?}", copies.collect::<Vec<_>>());
                return Err(Violation::new("L1", text));
            }
        }
        Ok(())
    }

    /// Ends the writes to a volume that has settled. They raise the sequence numbers of its copies,
    /// so the cluster could not become idle.
    pub(crate) fn end_replicated_writes(&mut self) {
        if self.replication_settled().is_ok() {
            self.replication.fleet.end_writes();
        }
    }

    /// M1: in the converged cluster, each copy that it relies on has all acknowledged writes.
    pub(crate) fn audit_replication(&mut self) -> Verdict {
        let state = self.oracle.state().clone();
        let (claim, group) =
            (state.claim(REPLICATED_SERVICE, 1), state.replication_group_of(REPLICATED_SERVICE));
        if self.replication.is_abandoned || group.is_some_and(|m| m.epoch != state.epoch()) {
            return Ok(());
        }
        let paired = group.filter(|m| m.spec.phase == GroupPhase::Paired);
        let paired = paired.filter(|m| self.is_alive(m.spec.primary));
        let standby = paired.and_then(|group| group.spec.standby);
        for node in standby.into_iter().chain(claim.map(|claim| claim.node)) {
            let is_known = group.is_some() || state.recoveries() == 0;
            let is_detached =
                group.is_some_and(|m| m.spec.primary == node && serves_from_standby(&state, m));
            if self.is_alive(node) && is_known && !is_detached {
                let audit =
                    (self.replication.fleet).audit(node, group.map(|m| m.id), REPLICATED_SERVICE);
                audit.map_err(|found| Violation::new(found.rule, found.text))?;
            }
        }
        let has_written = self.replication.fleet.acknowledged(REPLICATED_SERVICE) > 0;
        self.mark_if(has_written, "acknowledged writes of a volume are audited");
        Ok(())
    }
}

/// Describes the copies in a node's report, from which the leader decides.
fn show_report(node: NodeId, report: &NodeReport) -> String {
    let copies = report.copies.values().map(|copy| {
        let CopyReport { spec, device, may_resync, is_mounted, error, .. } = copy;
        let phase = spec.phase.name();
        format!("{phase}: {device:?}, may resync: {may_resync}, mounted: {is_mounted} {error}")
    });
    format!("{} reports {:?}", crate::show::short(node), copies.collect::<Vec<_>>())
}

/// Whether the primary has lost its disk, and uses that of a standby which cannot run the tasks.
/// Only an operator can end that, so the status must show it.
fn serves_from_standby(state: &State, group: &ReplicationGroup) -> bool {
    let is_served = |d: Device| {
        let disks = (d.disk, d.peer_disk);
        d.is_primary && !d.is_frozen && disks == (DiskState::Diskless, DiskState::UpToDate)
    };
    let primary = state.replicated_copy(group.id, group.spec.primary);
    primary.is_some_and(|copy| copy.spec == group.spec && copy.device.is_some_and(is_served))
        && volume_replication::failover_obstacle(state, group).is_some()
        && volume_replication::status(state, group).state == ReplicationState::Degraded
}
