//! Combines traffic reports with the cluster state into scaling and rollback decisions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, State, Step};
use orchestrator::TaskInspector;
use types::autoscale::Autoscale;
use types::service::UpdateState;
use types::{NodeId, Service, ServiceId, ServiceMode, Task, TaskState, Timestamp};

use crate::error_rate::{ErrorRates, ResponseCounts};
use crate::outage::FailingRoute;
use crate::scaler::{Decision, Load, Sample, Scaler};
use crate::traffic::{NodeTraffic, RouteResponses, Traffic, is_entry};

/// How often [`Controller::plan`] is to be called.
pub const PERIOD: Duration = Duration::from_secs(1);

/// How long the CPU usage of a new task is ignored. Programs use much CPU while they start, and
/// more replicas would not reduce that.
const WARM_UP: Duration = Duration::from_secs(30);

/// The autoscaler. Its state lasts for one leadership.
#[derive(Debug, Default)]
pub struct Controller {
    traffic: Traffic,
    scalers: BTreeMap<ServiceId, Scaler>,
    error_rates: BTreeMap<ServiceId, ErrorRates>,
}

/// A change of a service.
#[derive(Debug, Clone)]
pub struct ServiceChange {
    /// The version of the service that the decision is based on.
    pub service: Arc<Service>,
    /// What to do.
    pub change: ChangeKind,
}

/// What to do with a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangeKind {
    /// Set its number of replicas.
    Scale(Decision),
    /// Roll back its update, for this reason.
    RollBack(String),
}

/// Whether a service uses autoscaling or automatic rollback on errors.
pub fn is_watched(service: &Service) -> bool {
    service.spec.options.autoscale.is_some() || service.spec.options.error_margin > 0
}

impl ServiceChange {
    /// The step that makes the change. It is dropped if the service has changed meanwhile.
    pub fn step(&self, state: &State, roll_back: orchestrator::RollBack) -> Option<Step> {
        match &self.change {
            ChangeKind::Scale(decision) => {
                let mut service = Service::clone(&self.service);
                orchestrator::rescale(&mut service, decision.to);
                Some(Step::unguarded(Action::Update(service.into())))
            }
            ChangeKind::RollBack(why) => {
                orchestrator::abort(state, &self.service, state.time(), why, roll_back)
            }
        }
    }
}

/// Returns the start time of the update in progress.
fn update_started_at(service: &Service) -> Option<Timestamp> {
    let status = service.update_status.as_ref()?;
    (status.state == UpdateState::Updating).then_some(status.started_at)
}

impl Controller {
    /// Records a node's report. Returns whether a service must scale up from zero.
    pub fn record(
        &mut self,
        state: &State,
        node: NodeId,
        now: Timestamp,
        report: &NodeTraffic,
    ) -> bool {
        if !is_entry(state, node) {
            return false;
        }

        self.traffic.record(state, node, now, report);
        for (task, outcomes) in &report.tasks {
            if let Some(task) = state.tasks().get(*task) {
                self.record_task(state, task, now, *outcomes);
            }
        }

        let mut is_urgent = false;
        let active = report.routes.iter().filter(|route| route.is_active);
        let services = active.filter_map(|route| state.services().get(route.service));
        for service in services.filter(|service| service.spec.options.autoscale.is_some()) {
            self.scaler(service.id, now).note_request(now);
            is_urgent |= service.spec.mode == ServiceMode::Replicated { replicas: 0 };
        }
        is_urgent
    }

    /// Counts a task's responses toward the error rate of its service's old or new version.
    fn record_task(
        &mut self,
        state: &State,
        task: &Task,
        now: Timestamp,
        outcomes: ResponseCounts,
    ) {
        let service = task.service_id.and_then(|id| state.services().get(id));
        let Some(service) = service.filter(|service| service.spec.options.error_margin > 0) else {
            return;
        };
        let (update, rates) =
            (update_started_at(service), self.error_rates.entry(service.id).or_default());
        rates.set_update(update);
        let is_outdated = TaskInspector::new(state, service, &[]).is_outdated(task);
        let is_over = service.update_status.iter().all(|s| s.state.is_over());
        // Skip responses during a paused update or a rollback. The faulty version's errors would
        // raise the baseline that the next update is compared with.
        if update.is_some() || (is_over && !is_outdated) {
            rates.add(now, update.is_some() && !is_outdated, outcomes);
        }
    }

    /// Returns the routes that keep failing.
    pub fn failing_routes(&self, now: Timestamp) -> Vec<FailingRoute> {
        self.traffic.failing_routes(now)
    }

    fn scaler(&mut self, service: ServiceId, now: Timestamp) -> &mut Scaler {
        let known = self.scalers.entry(service);
        known.or_insert_with(|| Scaler::new(now))
    }

    /// Returns the changes to make now. `cpu` gives a task's usage in billionths of a core, if
    /// known.
    pub fn plan(
        &mut self,
        state: &State,
        now: Timestamp,
        cpu: &dyn Fn(&Task) -> Option<u64>,
    ) -> Vec<ServiceChange> {
        let options = |id: &ServiceId| Some(&state.services().get(*id)?.spec.options);
        self.scalers
            .retain(|id, _| options(id).is_some_and(|settings| settings.autoscale.is_some()));
        self.error_rates
            .retain(|id, _| options(id).is_some_and(|settings| settings.error_margin > 0));

        let have_all_reported = self.traffic.is_complete(state, now);
        let mut changes = Vec::new();
        for service in state.services().iter().filter(|service| is_watched(service)) {
            let rollback = self.error_rates.get_mut(&service.id).and_then(|rates| {
                rates.set_update(update_started_at(service));
                rates.rollback_reason(service.spec.options.error_margin)
            });
            let scale = service.spec.options.autoscale.and_then(|policy| {
                let mut sample = sample(state, service, &policy, now, cpu)?;
                sample.load.requests = self.traffic.open(service.id, now);
                if policy.needs_routes() && !have_all_reported {
                    sample.hold = Some("the requests of some entry nodes are unknown");
                }
                self.scaler(service.id, now).decide(&policy, sample, now)
            });

            let change = rollback.map(ChangeKind::RollBack).or(scale.map(ChangeKind::Scale));
            changes.extend(change.map(|change| ServiceChange { service: service.clone(), change }));
        }
        changes
    }

    /// Records that a change was committed.
    pub fn confirm(&mut self, committed: ServiceChange) {
        if let ChangeKind::Scale(decision) = committed.change {
            self.scaler(committed.service.id, decision.at).remember(decision);
        }
    }

    /// Why a service has its number of replicas, and the latest decisions, oldest first.
    pub fn explain(&self, service: ServiceId) -> Option<(&str, impl Iterator<Item = &Decision>)> {
        let scaler = self.scalers.get(&service)?;
        Some((&scaler.status, scaler.decisions.iter()))
    }

    /// The responses of a route in the last minute.
    pub fn of_route(&self, service: ServiceId, route: &str, now: Timestamp) -> RouteResponses {
        self.traffic.of_route(service, route, now)
    }
}

/// Samples the replica count and the CPU usage of a service.
fn sample(
    state: &State,
    service: &Service,
    policy: &Autoscale,
    now: Timestamp,
    cpu: &dyn Fn(&Task) -> Option<u64>,
) -> Option<Sample> {
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return None;
    };
    if service.spec.options.stopped.is_some() {
        return None;
    }

    let mut load = Load::default();
    let mut hold = None;
    if policy.milli_cpus.is_some() {
        let running = state
            .tasks()
            .of_service(service.id)
            .filter(|task| task.is_runnable() && task.status.state == TaskState::Running)
            .filter(|task| !task.status.is_unconfirmed());
        for task in running {
            let is_warm = now.since(task.status.applied_at) >= WARM_UP.min(policy.cooldown);
            match cpu(task) {
                Some(nanos) if is_warm => load.cpu = load.cpu.saturating_add(nanos / 1_000_000),
                _ => hold = Some("the CPU use of some tasks is unknown"),
            }
        }
    }

    // Do not scale down during an update: that could remove all canaries, or all working tasks.
    if service.update_status.as_ref().is_some_and(|status| !status.state.is_over()) {
        hold = Some("an update has not finished");
    }
    Some(Sample { replicas, load, hold })
}
