//! The rebalancer: replaces tasks that would be better placed on other nodes, a few at a time.
//!
//! [`scheduler::rebalance`] recomputes the moves each time. A move uses the same step as an update
//! of the slot, and the slot reconciler completes it. Moves in progress are not recorded, because a
//! new leader can read them from the slots.
//!
//! A slot is *unsettled* until its task has been running for a while. The update policy's
//! parallelism limits how many slots of a service may be unsettled for any reason, so a service
//! that is short of tasks is not rebalanced. See "Rebalancing" in `design/orchestration.md`.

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
    is_stale: bool,
    evaluated_at: Timestamp,
    wake_at: Option<Timestamp>,
    /// The services in the last evaluation; `None` means all.
    watched: Option<BTreeSet<ServiceId>>,
    /// The services with `rebalance auto`.
    auto_services: BTreeSet<ServiceId>,
    /// The nodes on which tasks keep failing, tracked as in the scheduler.
    failures: Failures,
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
        let auto_services = view.services().iter().filter(|service| is_auto(service));
        Self {
            is_stale: true,
            auto_services: auto_services.map(|service| service.id).collect(),
            failures: Failures::new(view, now),
            ..Self::default()
        }
    }

    /// Records whether a change requires a new evaluation.
    pub fn observe(&mut self, change: &Change) {
        self.failures.observe(change);
        if let Change::Service(diff) = change {
            self.auto_services.remove(&diff.latest().id);
            let auto = diff.new.iter().filter(|service| is_auto(service));
            self.auto_services.extend(auto.map(|service| service.id));
        }

        let is_watched = |id| self.watched.as_ref().is_none_or(|services| services.contains(&id));
        self.is_stale |= match change {
            Change::Cluster(_) | Change::Service(_) => true,
            Change::Node(_) => self.watched.as_ref().is_none_or(|services| !services.is_empty()),
            Change::Task(diff) => diff.latest().service_id.is_some_and(is_watched),
            _ => false,
        };
    }

    /// Plans the moves that are allowed now.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let is_due = self.wake_at.is_some_and(|at| at <= now);
        if self.is_stale || is_due {
            let earliest = self.evaluated_at.plus(EVALUATION_INTERVAL);
            if earliest > now && self.evaluated_at.is_set() {
                plan.wake(earliest);
                return plan;
            }

            self.is_stale = false;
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
        let cluster = view.cluster();
        let request = cluster.and_then(|cluster| cluster.spec.options.rebalancing);
        self.watched = if request.is_some() { None } else { Some(self.auto_services.clone()) };
        if request.is_none() && self.auto_services.is_empty() {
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
        if let Some(cluster) = cluster
            && let Some(request) = request
        {
            plan.steps.extend(evaluation.advance_request(cluster, request));
        }

        // Skip the services that the request covers, so that no slot is moved twice.
        let is_requested = |id: ServiceId| request.is_some_and(|request| covers(&request, id));
        let scope = Scope {
            services: Some(
                self.auto_services.iter().copied().filter(|id| !is_requested(*id)).collect(),
            ),
            overall: false,
            moves_max: AUTO_MOVES_MAX,
        };
        for task_move in &planner::plan_with_failures(view, &scope, &self.failures).moves {
            // Nothing limits automatic moves, so one that has failed is not repeated.
            if !was_tried(view, task_move, Timestamp::ZERO, now) {
                plan.steps.extend(evaluation.plan_move(task_move));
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
    fn advance_request(&mut self, cluster: &Cluster, request: Rebalancing) -> Option<Step> {
        let mut proposal =
            planner::plan_with_failures(self.view, &scope_of(&request), self.failures);
        // A request tries each move once, and does not wait for one that has failed.
        proposal
            .moves
            .retain(|task_move| !was_tried(self.view, task_move, request.asked_at, self.now));

        let mut step = Step::default();
        let mut moves_started = 0;
        for task_move in &proposal.moves {
            if let Some(replaced) = self.plan_move(task_move) {
                step.guards.extend(replaced.guards);
                step.actions.extend(replaced.actions);
                moves_started += 1;
            }
        }

        // Keep the request open while moves wait for their budget, or new tasks are starting.
        let idle_until = cluster.meta.updated_at.plus(REQUEST_IDLE_MAX);
        let has_blocked_moves = !proposal.moves.is_empty() && idle_until > self.now;
        let settles_at = self.new_tasks_deadline(&request);
        if moves_started == 0 && (has_blocked_moves || settles_at.is_some()) {
            self.wake(idle_until);
            if let Some(settles_at) = settles_at {
                self.wake(settles_at);
            }
            return None;
        }

        let mut cluster = cluster.clone();
        cluster.spec.options.rebalancing = (moves_started > 0).then_some(Rebalancing {
            moves_left: request.moves_left.saturating_sub(moves_started),
            ..request
        });
        step.actions.push(Action::Update(Object::from(cluster)));
        Some(step)
    }

    /// Returns how long to wait for tasks that were created since the request and are not running.
    /// Jobs are never moved, so their runs do not count.
    fn new_tasks_deadline(&self, request: &Rebalancing) -> Option<Timestamp> {
        let starting = self.view.tasks().iter().filter(|task| {
            task.is_runnable()
                && task.status.state < TaskState::Running
                && task.meta.created_at >= request.asked_at
                && task.service_id.is_some_and(|id| covers(request, id))
                && !task.service_spec.mode.is_job()
        });
        let deadlines = starting.map(|task| task.meta.created_at.plus(REQUEST_IDLE_MAX));
        deadlines.max().filter(|deadline| *deadline > self.now)
    }

    /// Returns the step for a move, if the service's budget allows it.
    fn plan_move(&mut self, task_move: &Move) -> Option<Step> {
        let service = self.view.services().get(task_move.service)?;
        let service_view = ServiceView::new(self.view, service, self.now);
        let budget =
            self.budgets.entry(service.id).or_insert_with(|| MoveBudget::of(&service_view));
        if budget.moves == 0 {
            if let Some(settled_at) = budget.settled_at {
                self.wake(settled_at);
            }
            return None;
        }

        let slot = Slot::read(&service_view, SlotKey::Number(task_move.slot));
        // A failed start-first update leaves records that are newer than the running task.
        let newest = slot.tasks().rfind(|task| service_view.is_wanted(task));
        if newest.is_none_or(|task| task.id != task_move.task || service_view.is_outdated(task)) {
            return None;
        }

        budget.moves -= 1;
        Some(update::replace_task(&service_view, &slot, self.entropy))
    }

    fn wake(&mut self, at: Timestamp) {
        if at > self.now {
            self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
        }
    }
}

/// Whether a task with the current spec was created at or after `since` to replace the task of a
/// move, and was given up. Each further attempt may count against the slot's restart policy.
fn was_tried(view: &State, task_move: &Move, since: Timestamp, now: Timestamp) -> bool {
    let Some(service) = view.services().get(task_move.service) else {
        return false;
    };
    let service_view = ServiceView::new(view, service, now);
    let slot = Slot::read(&service_view, SlotKey::Number(task_move.slot));
    let mut newer = slot.tasks().rev().take_while(|task| task.id != task_move.task);
    newer.any(|task| {
        task.meta.created_at >= since && !task.is_runnable() && !service_view.is_outdated(task)
    })
}

fn covers(request: &Rebalancing, service: ServiceId) -> bool {
    request.service.is_none_or(|only| only == service)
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

// === impl MoveBudget ===

impl MoveBudget {
    /// Computes the budget as the update parallelism minus the number of unsettled slots. A slot is
    /// settled when its only task has run for the update delay and the monitor period.
    fn of(service_view: &ServiceView<'_>) -> Self {
        let ServiceMode::Replicated { replicas } = service_view.service.spec.mode else {
            return Self::default();
        };
        let config = service_view.update_config();
        let settle_time = config.delay.max(config.monitor.unwrap_or(UPDATE_MONITOR));

        let mut settled = 0;
        let mut settled_at: Option<Timestamp> = None;
        for slot in Slot::read_all(service_view) {
            let mut wanted = slot.tasks().filter(|task| service_view.is_wanted(task));
            let (Some(task), None) = (wanted.next(), wanted.next()) else {
                continue;
            };
            if task.status.state != TaskState::Running || service_view.is_lost(task) {
                continue;
            }

            let settles_at = reached_at(task).plus(settle_time);
            if settles_at <= service_view.now {
                settled += 1;
            } else {
                settled_at =
                    Some(settled_at.map_or(settles_at, |earliest| earliest.min(settles_at)));
            }
        }

        let parallelism = if config.parallelism == 0 { u64::MAX } else { config.parallelism };
        let unsettled = replicas.saturating_sub(settled);
        Self { moves: parallelism.saturating_sub(unsettled), settled_at }
    }
}
