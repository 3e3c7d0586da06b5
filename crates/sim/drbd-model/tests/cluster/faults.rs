//! The faults and the operator's actions. Some follow closely on a change of the replication group
//! or of a device, because that is where the races are.

use std::time::Duration;

use cluster_state::{Action, State};
use drbd_model::{Dice, Snapshot, Violation};
use types::replication::{Replication, SIZE_MIN};
use types::{Availability, Cluster, Entropy, NodeId};

use crate::hosts::Host;
use crate::operator::VOLUMES;
use crate::world::{Stages, TICKS_PER_SEC, World};

const FAULT_TICKS: u64 = 240 * TICKS_PER_SEC;

/// The time in which an older disk is overwritten once its machine is back.
const CALM_TICKS: u64 = 40 * TICKS_PER_SEC;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    PowerCut,
    Blackout,
    KillDaemon,
    CutFromManagers,
    SlowMessages,
    CutLink,
    Isolate,
    BreakDisk,
    Detach,
    DisconnectPolitely,
    Corrupt,
    NewLeader,
    Restore,
    SkipTime,
    Drain,
    Move,
    Verify,
    Grow,
    Convert,
    ConvertOne,
    OlderDisk,
}

/// Each fault, and how often it occurs in a run that has it.
const WEIGHTS: [(Fault, usize); 21] = [
    (Fault::PowerCut, 5),
    (Fault::Blackout, 1),
    (Fault::KillDaemon, 3),
    (Fault::CutFromManagers, 4),
    (Fault::SlowMessages, 3),
    (Fault::CutLink, 4),
    (Fault::Isolate, 3),
    (Fault::BreakDisk, 3),
    (Fault::Detach, 2),
    (Fault::DisconnectPolitely, 2),
    (Fault::Corrupt, 1),
    (Fault::NewLeader, 2),
    (Fault::Restore, 2),
    (Fault::SkipTime, 1),
    (Fault::Drain, 2),
    (Fault::Move, 2),
    (Fault::Verify, 1),
    (Fault::Grow, 1),
    (Fault::Convert, 2),
    (Fault::ConvertOne, 1),
    (Fault::OlderDisk, 3),
];

/// The end of a fault.
#[derive(Debug, Clone, Copy)]
enum Repair {
    Link(NodeId, NodeId),
    Disk(NodeId),
    Activate(NodeId),
}

pub(crate) struct Faults {
    /// Each seed omits some kinds, so that the others meet more often.
    kinds: Vec<Fault>,
    /// The mean number of ticks between two faults, and of changes between two provoked ones.
    period: u64,
    patience: u64,
    provoked_at: Option<u64>,
    /// The tick until which no fault begins.
    calm_until: u64,
    repairs: Vec<(u64, Repair)>,
    backups: Vec<State>,
    snapshots: Vec<(usize, Snapshot)>,
}

impl Faults {
    pub(crate) fn new(dice: &mut Dice) -> Self {
        let chosen = WEIGHTS.into_iter().filter(|_| dice.one_in(2));
        let kinds = chosen.flat_map(|(fault, weight)| std::iter::repeat_n(fault, weight));
        Self {
            kinds: kinds.collect(),
            period: 30 + dice.below(120),
            patience: 3 + dice.below(12),
            provoked_at: None,
            calm_until: 0,
            repairs: Vec::new(),
            backups: Vec::new(),
            snapshots: Vec::new(),
        }
    }
}

impl World {
    /// Runs the phase with faults, and ends them all.
    pub(crate) fn endure_faults(&mut self) -> Result<(), Violation> {
        while self.tick < FAULT_TICKS {
            self.step()?;
            let tick = self.tick;
            let due = self.faults.repairs.extract_if(.., |(at, _)| *at <= tick);
            for (_, repair) in due.collect::<Vec<_>>() {
                self.repair(repair);
            }
            if self.dice.one_in(30) {
                self.faults.backups.push(self.state().clone());
            }
            if self.dice.one_in(10) && self.faults.kinds.contains(&Fault::OlderDisk) {
                let at = self.victim();
                let snapshot = self.fleet.snapshot(self.hosts[at].id);
                self.faults.snapshots.extend(snapshot.map(|snapshot| (at, snapshot)));
            }
            let is_provoked = self.faults.provoked_at.take_if(|at| *at <= tick).is_some();
            if (is_provoked || self.dice.one_in(self.faults.period))
                && tick >= self.faults.calm_until
                && let Some(fault) = self.dice.pick(&self.faults.kinds)
            {
                self.inject(fault);
                // Faults come in bursts.
                self.provoke();
                self.provoke();
            }
        }
        self.fleet.repair();
        self.leaderless_until = 0;
        for at in 0..self.hosts.len() {
            let host = &mut self.hosts[at];
            (host.down_until, host.cut_until, host.slow_until) = (0, 0, 0);
            self.set_availability(self.hosts[at].id, Availability::Active);
        }
        self.show(|| "the faults end".to_owned());
        Ok(())
    }

    /// Sometimes lets a fault follow within a few ticks.
    pub(crate) fn provoke(&mut self) {
        if self.dice.one_in(self.faults.patience) {
            let delay = self.dice.pick(&[0, 0, 1, 2, 4, 8, 16]).unwrap_or(0);
            self.faults.provoked_at.get_or_insert(self.tick + delay);
        }
    }

    fn repair(&mut self, repair: Repair) {
        self.show(|| format!("repairs {repair:?}"));
        match repair {
            Repair::Link(from, to) => self.fleet.set_cut(from, to, false),
            Repair::Disk(node) => self.fleet.set_disk_broken(node, false),
            Repair::Activate(node) => self.set_availability(node, Availability::Active),
        }
    }

    /// Chooses a node, which usually has a copy.
    fn victim(&mut self) -> usize {
        let group = self.replication_group().filter(|_| !self.dice.one_in(8));
        let is_fit = |at: &usize| (group.iter()).all(|m| m.spec.involves(self.hosts[*at].id));
        let fit: Vec<_> = (0..self.hosts.len()).filter(is_fit).collect();
        self.dice.pick(&fit).unwrap_or(0)
    }

    fn inject(&mut self, fault: Fault) {
        let (at, longest) = (self.victim(), self.dice.pick(&[1, 5, 30, 120]).unwrap_or(1));
        let until = self.tick + 1 + self.dice.below(longest * TICKS_PER_SEC);
        let node = self.hosts[at].id;
        self.show(|| format!("FAULT {fault:?} on n{at} until {until}"));
        match fault {
            Fault::PowerCut => self.cut_power(at, until),
            Fault::Blackout => {
                for at in 0..self.hosts.len() {
                    let until = self.tick + 1 + self.dice.below(longest * TICKS_PER_SEC);
                    self.cut_power(at, until);
                }
            }
            Fault::KillDaemon => {
                self.fleet.kill_daemon(node);
                self.hosts[at].go_down(until, false);
            }
            Fault::CutFromManagers => self.hosts[at].cut_until = until,
            Fault::SlowMessages => self.hosts[at].slow_until = until,
            Fault::CutLink => self.cut_links(node, until),
            Fault::Isolate => {
                self.hosts[at].cut_until = until;
                self.cut_links(node, until);
            }
            Fault::BreakDisk => {
                self.fleet.set_disk_broken(node, true);
                self.faults.repairs.push((until, Repair::Disk(node)));
            }
            Fault::Detach => self.fleet.detach(node),
            Fault::DisconnectPolitely => {
                if let Some(group) = self.replication_group() {
                    self.fleet.disconnect_politely(node, group.id);
                }
            }
            Fault::Corrupt => self.fleet.corrupt(node),
            Fault::OlderDisk => self.restore_older_disk(at, until),
            Fault::NewLeader => self.replace_leader(until),
            Fault::Restore => self.restore_any_backup(),
            Fault::SkipTime => self.skip(Duration::from_secs(11 * 60)),
            _ if !self.has_leader() => {}
            _ => self.operate(fault, node, until),
        }
    }

    fn operate(&mut self, action: Fault, node: NodeId, until: u64) {
        let size = Some(self.replicated);
        match action {
            Fault::Drain => {
                self.set_availability(node, Availability::Drain);
                self.faults.repairs.push((until, Repair::Activate(node)));
            }
            Fault::Move => {
                let at = self.dice.below(self.hosts.len() as u64) as usize;
                self.promote(self.hosts[at].id, false);
            }
            Fault::Verify => self.verify(),
            Fault::Grow => self.wish(|wishes| {
                if let Some(Some(Replication::Size(size))) = wishes.get_mut(VOLUMES[0]) {
                    *size += SIZE_MIN;
                }
            }),
            _ => {
                let wish = self.dice.pick(&[size, size, Some(Replication::Off), None]);
                let (wish, one) = (wish.flatten(), self.dice.pick(&VOLUMES));
                self.wish(|wishes| match one.filter(|_| action == Fault::ConvertOne) {
                    Some(name) => wishes.get_mut(name).into_iter().for_each(|it| *it = wish),
                    None => wishes.values_mut().for_each(|each| *each = wish),
                });
            }
        }
    }

    pub(crate) fn cut_power(&mut self, at: usize, until: u64) {
        self.fleet.cut_power(self.hosts[at].id);
        self.hosts[at].go_down(until, true);
    }

    /// Gives one machine of a healthy pair the disk of any of its snapshots. Further faults wait
    /// until that is repaired, because a second one can leave the choice of a copy to an operator.
    fn restore_older_disk(&mut self, at: usize, until: u64) {
        let own = self.faults.snapshots.iter().filter(|(host, _)| *host == at);
        let age_max = self.dice.pick(&[1, 4, u64::MAX]).unwrap_or(1);
        let age = self.dice.below(age_max.min(own.clone().count() as u64).max(1));
        let snapshot = own.rev().nth(age as usize).map(|(_, snapshot)| snapshot.clone());

        if let Some(snapshot) = snapshot
            && self.is_healthy()
            && self.is_undisturbed()
        {
            self.cut_power(at, until);
            self.fleet.restore(&snapshot);
            self.faults.calm_until = until + CALM_TICKS;
        }
    }

    /// Whether no fault lasts, and the cluster knows the state of every copy.
    fn is_undisturbed(&self) -> bool {
        let is_known = |host: &Host| {
            let known = self.state().replication_report(host.id).map(|report| &report.copies);
            host.down_until.max(host.cut_until).max(host.slow_until) < self.tick
                && self.fleet.report(host.id).map(|report| report.copies).as_ref() == known
        };
        self.faults.repairs.is_empty() && self.has_leader() && self.hosts.iter().all(is_known)
    }

    /// Drops the packets that DRBD sends or receives on a node, or both.
    fn cut_links(&mut self, node: NodeId, until: u64) {
        let directions = self.dice.pick(&[0, 1, 2, 2]).unwrap_or(0);
        for other in self.hosts.iter().map(|host| host.id) {
            let links = [(node, other), (other, node)].into_iter().enumerate();
            for (_, (from, to)) in links.filter(|(skipped, _)| *skipped != directions) {
                self.fleet.set_cut(from, to, true);
                self.faults.repairs.push((until, Repair::Link(from, to)));
            }
        }
    }

    pub(crate) fn skip(&mut self, time: Duration) {
        self.cluster.now = self.cluster.now.plus(time);
    }

    fn replace_leader(&mut self, until: u64) {
        self.leaderless_until = until;
        self.cluster.leader = Stages::new(&self.cluster.state, self.cluster.now);
        self.hosts.iter_mut().for_each(|h| h.lose_leader(until));
    }

    fn restore_any_backup(&mut self) {
        let at = self.dice.below(self.faults.backups.len() as u64) as usize;
        let backup = self.faults.backups.get(at).cloned();
        if let Some(backup) = backup.filter(|backup| !self.hides_local_volume(backup)) {
            self.restore(backup);
        }
    }

    /// Whether a backup lacks the claim of a local volume whose node is away. The restored cluster
    /// would take that volume for a new one, with or without replication. That is a known limit.
    fn hides_local_volume(&self, backup: &State) -> bool {
        let state = self.state();
        state.claims().iter().any(|claim| {
            let mut away = self.hosts.iter().filter(|host| host.id == claim.node);
            let inventory = backup.inventories().get(claim.node);
            let was_empty = inventory.is_some_and(|known| known.empty.contains(&claim.volume));
            (backup.claim(&claim.volume, 1).is_none() || was_empty)
                && state.replication_group_of(&claim.volume).is_none()
                && away.any(|host| host.down_until.max(host.cut_until) > self.tick)
        })
    }

    /// Replaces the cluster state with an older one, in a new epoch.
    pub(crate) fn restore(&mut self, backup: State) {
        self.cluster.state = backup;
        self.replace_leader(self.tick + 1);
        if let Some(old) = self.state().cluster() {
            let cluster = Cluster { recoveries: old.recoveries + 1, ..Cluster::clone(old) };
            self.commit(Action::Update(cluster.into()));
        }
        let group = self.replication_group().map(|group| self.describe(&group));
        self.show(|| format!("restored {group:?} with {:?}", self.wishes()));
    }
}
