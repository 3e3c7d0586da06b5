//! Drives the `leadership` crate as the manager does: starts and ends leaderships, runs the
//! pipeline, and proposes its plans after a delay.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_state::{Draft, Plan, State};
use consensus::{Chains, ProposalId, Role};
use leadership::member::announced;
use leadership::stages::StageKind;
use pki::rotation::Rotator;
use types::{Entropy, Timestamp};

use crate::bugs::planted::level::LevelRaiser;
use crate::bugs::planted::{EndReason, LeaderState, Leadership, Limits, LogStatus, Pipeline};
use crate::bugs::{self, Bug};
use crate::manager::dispatch::DispatcherDriver;
use crate::manager::host::{ProposalOutcome, Waiter};
use crate::script::params::MS;
use crate::world::{ManagerEvent, World};

/// The leader's limits. Transactions are kept small, so that plans often need several.
pub(super) const LIMITS: Limits = Limits { plan_actions_max: 20 };

/// A plan that is waiting to be proposed.
#[derive(Debug)]
pub(crate) struct Planned {
    stage: StageKind,
    plan: Plan,
}

/// A manager that leads.
pub(crate) struct Leader {
    pub(crate) leadership: Leadership,
    /// How far the newest transaction was ahead of the clock when the leadership began.
    ahead: Duration,
    pub(crate) since: u64,
    pub(crate) core: LeaderState,
    pub(crate) dispatch: DispatcherDriver,
    pub(crate) rise: LevelRaiser,
    pub(crate) rotator: Rotator,
    pub(crate) autoscaler: autoscale::Controller,
    pub(crate) down_nodes: control::node::down_nodes::DownNodes,
    pub(crate) shortening: control::ca::certificate::LifetimeSweep,
    pipeline: Pipeline,
    wake_at: Option<Timestamp>,
    busy: bool,
    /// When the pipeline wakes next.
    due: Option<u64>,
}

// === impl World ===

impl World {
    /// Returns a manager's time, which is the leadership's clock while it leads.
    pub(crate) fn clock(&self, at: usize) -> Timestamp {
        self.hosts[at].clock.at(self.now).plus(self.ahead(at))
    }

    fn ahead(&self, at: usize) -> Duration {
        let process = self.hosts[at].process.as_ref();
        let leadership = process.and_then(|p| p.leadership.as_ref());
        leadership.map_or(Duration::ZERO, |r| r.ahead)
    }

    /// Returns the true time until a manager's clock reaches a timestamp.
    pub(crate) fn until_clock(&self, at: usize, target: Timestamp) -> u64 {
        let clock = &self.hosts[at].clock;
        clock.until(target.minus(self.ahead(at)), self.now)
    }

    pub(crate) fn leading(&mut self, at: usize) -> Option<&mut Leader> {
        self.process(at)?.leadership.as_mut()
    }

    fn leading_in(&mut self, at: usize, epoch: u64) -> Option<&mut Leader> {
        self.leading(at).filter(|l| l.leadership.epoch == epoch)
    }

    /// Starts or ends a leadership according to the raft status.
    pub(crate) fn check_leadership(&mut self, at: usize) {
        let has_room = self.hosts[at].full_until <= self.now || self.healed;
        let Some(process) = self.process(at) else {
            return;
        };
        let status = process.consensus.status();
        let log = LogStatus {
            leads: (status.role == Role::Leader).then_some(status.term),
            ready_term: status.ready_term,
            applied: process.applied,
            has_free_space: has_room,
        };
        let present = process.leadership.as_ref();
        if present.is_some_and(|l| l.leadership.is_deposed(&log)) {
            self.end_leadership(at, &EndReason::Deposed);
        }
        let Some(leadership) = self.process(at).and_then(|p| p.lifecycle.begin(&log)) else {
            return;
        };
        if self.must_migrate(at) {
            self.propose_migration(at, leadership);
        } else {
            self.begin_leadership(at, leadership);
        }
    }

    fn begin_leadership(&mut self, at: usize, leadership: Leadership) {
        let (clock, since, term) = (self.clock(at), self.now, leadership.term);
        let (own, managers) = (self.hosts[at].node, announced(&self.log_members(at)));
        let Some(process) = self.process(at) else {
            return;
        };
        let (state, encode) = (process.state.clone(), wire::log::encode_transaction);
        let core = LeaderState::new(leadership, state.clone(), clock, encode, LIMITS);
        let now = core.began();
        process.leadership = Some(Leader {
            leadership,
            ahead: now.since(clock),
            since,
            core,
            dispatch: DispatcherDriver::new((term, own), managers, &state, now),
            rise: LevelRaiser::new(crate::manager::upgrades::GRACE),
            rotator: Rotator::default(),
            autoscaler: <_>::default(),
            down_nodes: <_>::default(),
            shortening: <_>::default(),
            pipeline: Pipeline::new(Arc::new(releases::stages), state, now),
            wake_at: Some(Timestamp::ZERO),
            busy: false,
            due: None,
        });
        self.mark_leadership(at);
        self.note(("m", at), term, || format!("leads in term {term}"));
        self.create_initial_objects(at);
        self.wake_pipeline(at, 0);
        self.set_alarm(at);
    }

    fn mark_leadership(&mut self, at: usize) {
        self.mark("leadership");
        let state = self.oracle.state();
        let updating = invariants::is_updating(state);
        let others = self.hosts.iter().enumerate().filter(|(i, _)| *i != at);
        let two =
            others.filter(|(_, h)| h.process.as_ref().is_some_and(|p| p.leadership.is_some()));
        let two = two.count() > 0;
        let changing = self.hosts.iter().any(|h| h.changes_members_after(self.members_index));
        let cut = !self.cut.is_empty();
        let ahead = self.leading(at).is_some_and(|l| l.ahead > Duration::from_secs(1));
        self.mark_if(updating, "leader change during an update");
        self.mark_if(two, "two managers believe to lead");
        self.mark_if(changing, "leader change in the middle of a membership change");
        self.mark_if(cut, "leader change during a partition");
        self.mark_if(ahead, "leadership whose clock is behind the one before");
    }

    pub(crate) fn end_leadership(&mut self, at: usize, why: &EndReason) {
        let Some(process) = self.process(at) else {
            return;
        };
        let Some(leading) = process.leadership.take() else {
            return;
        };
        if let Some(pause) = process.lifecycle.end(why) {
            let us = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
            self.schedule(at, us, ManagerEvent::Resume);
        }
        if leading.core.in_flight() > 0 {
            self.mark("leadership ended with proposals in flight");
        }
        self.note(("m", at), leading.leadership.term, || format!("leads no more: {why}"));
        self.links_end(leading.dispatch);
    }

    /// Returns an empty draft on the leader's head. Returns `None` if the manager does not lead, or
    /// has too many uncommitted proposals.
    pub(crate) fn draft(&mut self, at: usize) -> Option<Draft> {
        let clock = self.clock(at);
        self.leading(at)?.core.draft(clock)
    }

    /// Proposes a draft that is based on the head.
    pub(crate) fn accept(&mut self, at: usize, draft: Draft, waiter: Waiter) -> Option<ProposalId> {
        let leading = self.leading(at)?;
        let leadership = leading.leadership;
        let data = leading.core.accept(draft).ok()?;
        let waiter = match waiter {
            Waiter::Api { serial, .. } => {
                Waiter::Api { serial, hash: crate::oracle::hash_of(&data) }
            }
            other => other,
        };
        Some(self.propose(at, leadership, data, waiter))
    }

    pub(super) fn propose(
        &mut self,
        at: usize,
        leadership: Leadership,
        data: Bytes,
        waiter: Waiter,
    ) -> ProposalId {
        let id = ProposalId(self.number());
        let full = self.hosts[at].full_until > self.now && !self.healed;
        self.mark_if(full, "proposal refused by a full disk");
        let Some(process) = self.process(at) else {
            return id;
        };
        process.waiters.insert(id, (leadership, waiter));
        let chain = Some(leadership.epoch);
        if process.chains.is_broken(chain) || full {
            process.chains.refused(chain);
            self.settle_proposal(at, id, ProposalOutcome::Refused);
            return id;
        }
        let proposal = (id, leadership.term, data);
        process.chains.propose(&mut process.consensus, chain, proposal);
        self.drain_later(at);
        id
    }

    /// Delivers a proposal's outcome to its waiter.
    pub(crate) fn proposal_settled(
        &mut self,
        at: usize,
        leadership: Leadership,
        waiter: Waiter,
        outcome: ProposalOutcome,
    ) {
        if outcome == ProposalOutcome::Refused {
            self.mark("proposal refused");
            self.refused(at, leadership);
        }
        match waiter {
            Waiter::Api { serial, hash } => {
                let verdict = match outcome {
                    ProposalOutcome::Committed => self.oracle.acknowledged(serial, hash),
                    ProposalOutcome::Refused => self.oracle.refused(serial, hash),
                    ProposalOutcome::Unknown if self.bug == Some(Bug::UnknownIsFailure) => {
                        self.oracle.refused(serial, hash)
                    }
                    ProposalOutcome::Unknown => Ok(()),
                };
                self.record_verdict(verdict);
            }
            Waiter::Pipeline => {}
            Waiter::Migration => self.crash_manager(at, 500 * MS),
            Waiter::Batch(batch) => self.batch_settled(at, leadership, batch, outcome),
            Waiter::Certificate(link, new) => self.renewed(at, link, new, outcome),
        }
    }

    /// Ends the leadership, because a rejected proposal invalidates its head.
    fn refused(&mut self, at: usize, leadership: Leadership) {
        let bug = self.bug;
        let Some(process) = self.process(at) else {
            return;
        };
        if process.leadership.as_ref().is_none_or(|l| l.leadership != leadership) {
            return;
        }
        if bug == Some(Bug::KeepRefusedView) {
            process.chains = Chains::default();
            return;
        }
        self.end_leadership(at, &EndReason::Refused("it had no room, or did not lead".into()));
    }

    /// Ends the pause after a failed leadership.
    pub(crate) fn resume(&mut self, at: usize) {
        if let Some(process) = self.process(at) {
            process.lifecycle.resume(process.consensus.last_index());
            self.check_leadership(at);
        }
    }

    // The pipeline.

    /// Wakes the pipeline after `us`, plus a scheduling delay.
    pub(crate) fn wake_pipeline(&mut self, at: usize, us: u64) {
        let lag = self.rng.under(MS);
        let now = self.now;
        let Some(leading) = self.leading(at) else {
            return;
        };
        let due = now + us + lag;
        if leading.busy || leading.due.is_some_and(|d| d <= due) {
            return;
        }
        leading.due = Some(due);
        let epoch = leading.leadership.epoch;
        self.schedule(at, us + lag, ManagerEvent::Pipeline(epoch));
    }

    /// Starts a pass if the head has changed or a timer has expired.
    pub(crate) fn pipeline(&mut self, at: usize, epoch: u64) {
        let (now, clock) = (self.now, self.clock(at));
        let Some(leading) = self.leading_in(at, epoch) else {
            return;
        };
        if leading.busy || leading.due.is_none_or(|due| due > now) {
            return;
        }
        leading.due = None;
        let changes = leading.has_changes();
        let is_due = leading.wake_at.is_some_and(|wake| wake <= clock);
        if !changes && !is_due {
            return self.sleep(at);
        }
        self.passes += 1;
        if let Some(leading) = self.leading(at) {
            leading.busy = true;
            leading.refresh(clock);
            leading.pipeline.begin();
            leading.wake_at = None;
        }
        self.run_stages(at);
    }

    /// Runs stages until one has a plan. The plan is proposed after a delay, during which other
    /// writes may change the head.
    fn run_stages(&mut self, at: usize) {
        let (clock, bug, slow) = (self.clock(at), self.bug, self.params.pipeline_max);
        let mut rng = self.rng.clone();
        let Some(leading) = self.leading(at) else {
            return;
        };
        let found = leading.next_plan(clock, bug, &mut rng);
        let epoch = leading.leadership.epoch;
        self.rng = rng;
        match found {
            Some(planned) => {
                let lag = if self.rng.chance(500) {
                    self.rng.between(0, slow * 4)
                } else {
                    self.rng.between(0, slow)
                };
                let event = ManagerEvent::Propose(epoch, Box::new(planned));
                self.schedule(at, lag, event);
            }
            None => self.pass_ends(at),
        }
    }

    pub(crate) fn propose_planned(&mut self, at: usize, epoch: u64, planned: Planned) {
        if self.leading_in(at, epoch).is_none() {
            return;
        }
        let Planned { stage, plan } = planned;
        let steps = plan.steps.len();
        self.note(("m", at), steps as u64, || format!("plans {steps} steps in stage {stage:?}"));
        self.propose_plan(at, plan, |_| Waiter::Pipeline);
        let clock = self.clock(at);
        let Some(leading) = self.leading_in(at, epoch) else {
            return;
        };
        leading.refresh(clock);
        self.run_stages(at);
    }

    fn pass_ends(&mut self, at: usize) {
        let clock = self.clock(at);
        if let Some(leading) = self.leading(at) {
            leading.busy = false;
            leading.wake_at = leading.pipeline.next_pass(clock);
        }
        self.sleep(at);
    }

    /// Waits for a change or for a stage's timer.
    fn sleep(&mut self, at: usize) {
        let Some(leading) = self.leading(at) else {
            return;
        };
        let changes = leading.has_changes();
        let wake = leading.wake_at;
        if changes {
            return self.wake_pipeline(at, 0);
        }
        if let Some(wake) = wake {
            let us = self.until_clock(at, wake);
            self.wake_pipeline(at, us);
        }
    }

    /// Proposes a plan as transactions of bounded size. Steps that no longer apply are dropped.
    pub(crate) fn propose_plan(
        &mut self,
        at: usize,
        plan: Plan,
        waiter: impl Fn(()) -> Waiter,
    ) -> Vec<ProposalId> {
        let clock = self.clock(at);
        let mut proposals = Vec::new();
        let mut steps = plan.steps.into_iter().peekable();
        while steps.peek().is_some() {
            let Some(leading) = self.leading(at) else {
                break;
            };
            let (leadership, accepted) =
                (leading.leadership, leading.core.accept_steps(&mut steps, clock));
            self.mark_if(!accepted.dropped.is_empty(), "step of a plan dropped");
            for entry in accepted.entries {
                proposals.push(self.propose(at, leadership, entry, waiter(())));
            }
        }
        self.wake_pipeline(at, 0);
        proposals
    }
}

// === impl Leader ===

impl Leader {
    /// Returns the pipeline's head if the pipeline is idle.
    pub(crate) fn at_rest(&self, clock: Timestamp) -> Option<&State> {
        let waits = self.wake_at.is_none_or(|wake| wake > clock);
        (!self.has_changes() && waits && !self.busy).then(|| self.pipeline.head())
    }

    fn has_changes(&self) -> bool {
        self.core.head().version() > self.pipeline.head().version()
    }

    /// Passes the head's new changes to the pipeline.
    fn refresh(&mut self, clock: Timestamp) {
        let changes = self.core.commits_since(self.pipeline.head().version());
        self.pipeline.catch_up(self.core.head().clone(), changes, clock);
    }

    /// The next plan of this pass that has steps.
    fn next_plan(
        &mut self,
        clock: Timestamp,
        bug: Option<Bug>,
        rng: &mut dyn Entropy,
    ) -> Option<Planned> {
        loop {
            let stage = self.pipeline.advance()?;
            let mut plan = self.pipeline.plan(clock, rng);
            bugs::corrupt_plan(stage, &mut plan, self.pipeline.head(), bug, rng);
            if !plan.steps.is_empty() {
                return Some(Planned { stage, plan });
            }
        }
    }
}
