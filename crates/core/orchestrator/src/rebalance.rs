//! The rebalancer: replaces tasks that would be better placed on other nodes, a few at a time.
//!
//! [`scheduler::rebalance`] recomputes the moves each time. A move uses the same step as an update
//! of the slot, and the slot reconciler completes it. Moves in progress are not recorded, because a
//! new leader can read them from the slots.
//!
//! A slot is *unsettled* until its task has been running for a while. The update policy's
//! parallelism limits how many slots of a service may be unsettled for any reason, so a service
//! that is short of tasks is not rebalanced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_state::{Action, Change, Object, Plan, State, Step};
use scheduler::Failures;
use scheduler::rebalance::{self as planner, Move, Scope};
use types::defaults::UPDATE_MONITOR;
use types::options::{Rebalance, Rebalancing};
use types::{Cluster, Entropy, Service, ServiceId, ServiceMode, SlotKey, TaskState, Timestamp};

use crate::service_view::ServiceView;
use crate::slot::{Slot, reached_at};
use crate::update;

/// The minimum time between evaluations. Each costs as much as creating a scheduler.
const EVALUATION_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of automatic moves per evaluation.
const AUTO_MOVES_MAX: usize = 100;

/// How long a rebalance request may make no move before it is abandoned.
pub const REQUEST_IDLE_MAX: Duration = Duration::from_secs(600);

/// The stage that moves tasks, automatically for `rebalance auto` and otherwise on request.
#[derive(Debug, Default)]
pub struct Rebalancer {
    /// Whether anything changed since the last evaluation.
    stale: bool,
    evaluated_at: Timestamp,
    wake_at: Option<Timestamp>,
    /// The services in the last evaluation; `None` means all.
    watched: Option<BTreeSet<ServiceId>>,
    /// The services with `rebalance auto`.
    autos: BTreeSet<ServiceId>,
    /// The nodes on which tasks keep failing, tracked as in the scheduler.
    failures: Failures,
}

/// The services to rebalance.
struct Work<'a> {
    autos: BTreeSet<ServiceId>,
    request: Option<(&'a Cluster, Rebalancing)>,
}

/// How many tasks of a service may move now.
#[derive(Debug, Default)]
struct MoveBudget {
    moves: u64,
    /// When the next unsettled slot is expected to settle.
    settled_at: Option<Timestamp>,
}

// === impl Rebalancer ===

impl Rebalancer {
    /// Creates the stage. Its first plan evaluates all services.
    pub fn new(view: &State, now: Timestamp) -> Self {
        let autos = view.services().iter().filter(|s| is_auto(s));
        Self {
            stale: true,
            autos: autos.map(|s| s.id).collect(),
            failures: Failures::new(view, now),
            ..Self::default()
        }
    }

    /// Records whether a change requires a new evaluation.
    pub fn observe(&mut self, change: &Change) {
        self.failures.observe(change);
        if let Change::Service(diff) = change {
            self.autos.remove(&diff.latest().id);
            let auto = diff.new.iter().filter(|s| is_auto(s));
            self.autos.extend(auto.map(|s| s.id));
        }
        let watched = |id| self.watched.as_ref().is_none_or(|all| all.contains(&id));
        self.stale |= match change {
            Change::Cluster(_) | Change::Service(_) => true,
            Change::Node(_) => self.watched.as_ref().is_none_or(|all| !all.is_empty()),
            Change::Task(diff) => diff.latest().service_id.is_some_and(watched),
            _ => false,
        };
    }

    /// Plans the moves that are allowed now.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let due = self.wake_at.is_some_and(|at| at <= now);
        if self.stale || due {
            let next = self.evaluated_at.plus(EVALUATION_INTERVAL);
            if next > now && self.evaluated_at.is_set() {
                plan.wake(next);
                return plan;
            }
            self.stale = false;
            self.wake_at = None;
            self.evaluate(view, now, entropy, &mut plan);
        }
        if let Some(at) = self.wake_at {
            plan.wake(at);
        }
        plan
    }

    fn evaluate(
        &mut self,
        view: &State,
        now: Timestamp,
        entropy: &mut dyn Entropy,
        plan: &mut Plan,
    ) {
        let work = Work::of(view, self.autos.clone());
        self.watched = match work.request {
            Some(_) => None,
            None => Some(work.autos.clone()),
        };
        if work.request.is_none() && work.autos.is_empty() {
            return;
        }
        self.evaluated_at = now;
        self.failures.expire(now);
        let mut evaluation = Evaluation {
            view,
            now,
            failures: &self.failures,
            entropy,
            budgets: BTreeMap::new(),
            wake_at: None,
        };
        if let Some((cluster, request)) = work.request {
            plan.steps.extend(evaluation.advance(cluster, request));
        }
        // Skip the services that the request covers, so that no slot is moved twice.
        let asked = work.request.map(|(_, request)| request.service);
        let free = |id: &ServiceId| asked.is_none_or(|only| only.is_some_and(|s| s != *id));
        let scope = Scope {
            services: Some(work.autos.into_iter().filter(free).collect()),
            overall: false,
            moves_max: AUTO_MOVES_MAX,
        };
        for found in &planner::plan_with_failures(view, &scope, &self.failures).moves {
            // Nothing limits automatic moves, so one that has failed is not repeated.
            if !was_tried(view, found, Timestamp::ZERO, now) {
                plan.steps.extend(evaluation.plan_move(found));
            }
        }
        self.wake_at = evaluation.wake_at;
    }
}

/// The context of one evaluation.
struct Evaluation<'a> {
    view: &'a State,
    now: Timestamp,
    failures: &'a Failures,
    entropy: &'a mut dyn Entropy,
    budgets: BTreeMap<ServiceId, MoveBudget>,
    wake_at: Option<Timestamp>,
}

impl Evaluation<'_> {
    /// Plans and counts the moves of a request that are allowed now, or ends the request.
    fn advance(&mut self, cluster: &Cluster, request: Rebalancing) -> Option<Step> {
        let mut proposal =
            planner::plan_with_failures(self.view, &scope_of(&request), self.failures);
        // A request tries each move once, and does not wait for one that has failed.
        proposal.moves.retain(|found| !was_tried(self.view, found, request.asked_at, self.now));
        let mut step = Step::default();
        let mut created = 0;
        for found in &proposal.moves {
            if let Some(replaced) = self.plan_move(found) {
                step.guards.extend(replaced.guards);
                step.actions.extend(replaced.actions);
                created += 1;
            }
        }
        let idle_until = cluster.meta.updated_at.plus(REQUEST_IDLE_MAX);
        let blocked = !proposal.moves.is_empty() && idle_until > self.now;
        let settles_at = self.settling(&request);
        if created == 0 && (blocked || settles_at.is_some()) {
            self.wake(idle_until);
            settles_at.into_iter().for_each(|at| self.wake(at));
            return None;
        }
        let mut cluster = cluster.clone();
        cluster.spec.options.rebalancing = (created > 0).then_some(Rebalancing {
            moves_left: request.moves_left.saturating_sub(created),
            ..request
        });
        step.actions.push(Action::Update(Object::from(cluster)));
        Some(step)
    }

    /// Returns how long to wait for tasks that were created since the request and are not running.
    /// Jobs are never moved, so their runs do not count.
    fn settling(&self, request: &Rebalancing) -> Option<Timestamp> {
        let in_scope = |id| request.service.is_none_or(|only| only == id);
        let fresh = self.view.tasks().iter().filter(|t| {
            t.is_runnable()
                && t.status.state < TaskState::Running
                && t.meta.created_at >= request.asked_at
                && t.service_id.is_some_and(in_scope)
                && !t.service_spec.mode.is_job()
        });
        let until = fresh.map(|t| t.meta.created_at.plus(REQUEST_IDLE_MAX));
        until.max().filter(|at| *at > self.now)
    }

    /// Returns the step for a move, if the service's budget allows it.
    fn plan_move(&mut self, found: &Move) -> Option<Step> {
        let service = self.view.services().get(found.service)?;
        let service_view = ServiceView::new(self.view, service, self.now);
        let remaining = self.budgets.entry(service.id);
        let remaining = remaining.or_insert_with(|| MoveBudget::of(&service_view));
        if remaining.moves == 0 {
            let settled_at = remaining.settled_at;
            settled_at.into_iter().for_each(|at| self.wake(at));
            return None;
        }
        let slot = Slot::read(&service_view, SlotKey::Number(found.slot));
        // A failed start-first update leaves records that are newer than the running task.
        let newest = slot.tasks().rfind(|t| service_view.is_wanted(t));
        if newest.is_none_or(|t| t.id != found.task || service_view.is_outdated(t)) {
            return None;
        }
        remaining.moves -= 1;
        Some(update::replace(&service_view, &slot, self.entropy))
    }

    fn wake(&mut self, at: Timestamp) {
        if at > self.now {
            self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
        }
    }
}

/// Whether a task with the current spec was created at or after `since` to replace the task of a
/// move, and was given up. Each further attempt may count against the slot's restart policy.
fn was_tried(view: &State, found: &Move, since: Timestamp, now: Timestamp) -> bool {
    let Some(service) = view.services().get(found.service) else {
        return false;
    };
    let service_view = ServiceView::new(view, service, now);
    let slot = Slot::read(&service_view, SlotKey::Number(found.slot));
    let mut newer = slot.tasks().rev().take_while(|t| t.id != found.task);
    newer.any(|t| t.meta.created_at >= since && !t.is_runnable() && !service_view.is_outdated(t))
}

fn is_auto(service: &Service) -> bool {
    service.spec.options.rebalance == Rebalance::Auto
}

fn scope_of(request: &Rebalancing) -> Scope {
    Scope {
        services: request.service.map(|id| [id].into()),
        overall: true,
        moves_max: usize::try_from(request.moves_left).unwrap_or(usize::MAX),
    }
}

// === impl Work ===

impl<'a> Work<'a> {
    fn of(view: &'a State, autos: BTreeSet<ServiceId>) -> Self {
        let cluster = view.cluster().map(AsRef::as_ref);
        Self { autos, request: cluster.and_then(|c| Some((c, c.spec.options.rebalancing?))) }
    }
}

// === impl MoveBudget ===

impl MoveBudget {
    /// Computes the budget as the update parallelism minus the number of unsettled slots. A slot is
    /// settled when its only task has run for the update delay and the monitor period.
    fn of(service_view: &ServiceView<'_>) -> Self {
        let ServiceMode::Replicated { replicas } = service_view.service.spec.mode else {
            return Self::default();
        };
        let config = service_view.update_config();
        let watched = config.delay.max(config.monitor.unwrap_or(UPDATE_MONITOR));
        let mut settled = 0;
        let mut settled_at: Option<Timestamp> = None;
        for slot in Slot::read_all(service_view) {
            let mut wanted = slot.tasks().filter(|t| service_view.is_wanted(t));
            let (Some(task), None) = (wanted.next(), wanted.next()) else {
                continue;
            };
            if task.status.state != TaskState::Running || service_view.is_lost(task) {
                continue;
            }
            let at = reached_at(task).plus(watched);
            if at <= service_view.now {
                settled += 1;
            } else {
                settled_at = Some(settled_at.map_or(at, |known| known.min(at)));
            }
        }
        let most = match config.parallelism {
            0 => u64::MAX,
            n => n,
        };
        Self { moves: most.saturating_sub(replicas.saturating_sub(settled)), settled_at }
    }
}
