//! The dry run of creating or updating one service.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, State, StepError};
use leadership::stages::StageKind;
use types::entropy::SeededEntropy;
use types::members::is_member;
use types::service::JobStatus;
use types::{Entropy, Service, ServiceId, ServiceMode, ServiceSpec, SlotKey, Task, Timestamp};

use crate::prediction::{Prediction, RunEnd};
use crate::run::{Budget, Run};

/// The maximum number of batches in an update. A larger update runs with a higher parallelism.
const BATCHES_MAX: u64 = 500;

/// The maximum number of passes. A batch takes up to six.
const PASSES_MAX: u64 = 8 * BATCHES_MAX;

/// The maximum number of empty slots that a dry run fills. Each takes about 1 KiB of memory.
const NEW_TASKS_MAX: u64 = 10_000;

/// The work of one dry run. It suffices to replace [`NEW_TASKS_MAX`] tasks and to create as many.
const WORK_MAX: usize = 200_000;

/// How long the stages take to refresh the reason of a pending task, to count a pending member as
/// away, or to trust a member that has just started.
const SHORT_WAIT: Duration = Duration::from_secs(5);

/// Why a dry run has no result.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DryRunError {
    /// The caller no longer wants it.
    #[error("the dry run was canceled")]
    Canceled,
    /// The cluster state does not accept the service.
    #[error(transparent)]
    Rejected(#[from] StepError),
}

/// Returns the service that `old` becomes with this spec, or a new one. Nothing is checked, so
/// this also serves for a spec that the control API refuses.
pub fn with_spec(
    state: &State,
    old: Option<&Service>,
    spec: ServiceSpec,
    now: Timestamp,
) -> Service {
    let Some(old) = old else {
        let id = ServiceId::random(&mut AscendingIds::after(state));
        let job_status =
            spec.mode.is_job().then_some(JobStatus { iteration: 0, last_execution: now });
        return Service { job_status, ..Service::new(id, spec) };
    };

    let mut service = old.clone();
    service.job_status = orchestrator::job_after_update(old, &spec, now);
    orchestrator::revise(&mut service, spec, state.next_timestamp(now));
    service
}

/// Predicts what happens to the tasks of a service if it is stored now. For the `random` strategy,
/// the result is one possible outcome.
///
/// # Errors
/// Soon after `is_canceled` has become true, or if the service cannot be stored.
pub fn predict(
    state: &State,
    service: &Service,
    now: Timestamp,
    is_canceled: &dyn Fn() -> bool,
) -> Result<Prediction, DryRunError> {
    predict_within(state, service, now, is_canceled, Budget(WORK_MAX))
}

pub(crate) fn predict_within(
    state: &State,
    service: &Service,
    now: Timestamp,
    is_canceled: &dyn Fn() -> bool,
    mut budget: Budget,
) -> Result<Prediction, DryRunError> {
    let mut run = Run::new(state.clone(), now, Box::new(AscendingIds::after(state)));

    // Tasks that are already pending go first.
    run.plan_only(StageKind::Scheduler, &mut budget);
    let before = run.state().clone();

    let shortened = shortened(&before, service);
    let is_capped = shortened.spec.mode != service.spec.mode;
    run.write(match before.services().get(service.id) {
        Some(old) => Action::Update(Service { meta: old.meta, ..shortened }.into()),
        None => Action::Create(shortened.into()),
    })?;

    let end = match carry_out(&mut run, service, &mut budget, is_canceled)? {
        RunEnd::Settled if is_capped => RunEnd::Capped,
        end => end,
    };
    Ok(Prediction::of(&before, &run, service, end))
}

/// Runs the stages until they have nothing more to do, even after a short wait.
fn carry_out(
    run: &mut Run,
    service: &Service,
    budget: &mut Budget,
    is_canceled: &dyn Fn() -> bool,
) -> Result<RunEnd, DryRunError> {
    let mut tasks_at_last_wait = None;
    for _ in 0..PASSES_MAX {
        if is_canceled() {
            return Err(DryRunError::Canceled);
        }
        match run.pass(budget) {
            Some(true) => continue,
            Some(false) => {}
            None => break,
        }

        // No record is deleted, so their number shows whether the last wait has led anywhere.
        let tasks = Some(run.state().tasks().of_service(service.id).count());
        if tasks == tasks_at_last_wait || !may_change_soon(run.state(), service) {
            return Ok(RunEnd::Settled);
        }
        tasks_at_last_wait = tasks;
        run.wait(SHORT_WAIT);
    }
    Ok(RunEnd::Interrupted)
}

/// Whether [`SHORT_WAIT`] may change the prediction. For a job, it could start or end a run.
fn may_change_soon(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks().of_service(service.id);
    let is_pending = |task: &Arc<Task>| task.is_runnable() && !task.is_active();
    !service.spec.mode.is_job() && (is_member(&service.spec) || tasks.any(is_pending))
}

/// Returns the service with an update that needs no time, and with a bounded amount of work. None
/// of these settings replaces a task.
fn shortened(state: &State, service: &Service) -> Service {
    let mut slots: Vec<_> = state.tasks().of_service(service.id).map(|t| SlotKey::of(t)).collect();
    slots.sort_unstable();
    slots.dedup();
    let slot_count = slots.len() as u64;

    let mut spec = ServiceSpec::clone(&service.spec);
    for policy in [&mut spec.update, &mut spec.rollback] {
        let policy = policy.get_or_insert_default();
        policy.delay = Duration::ZERO;
        policy.monitor = Some(Duration::ZERO);
        if policy.parallelism > 0 {
            policy.parallelism = policy.parallelism.max(slot_count.div_ceil(BATCHES_MAX));
        }
    }
    if let Some(deadline) = &mut spec.options.progress_deadline {
        // Zero disables it. The default is longer than all waits of a dry run together.
        *deadline = Duration::ZERO;
    }

    match &mut spec.mode {
        ServiceMode::Replicated { replicas } => {
            *replicas = (*replicas).min(slot_count + NEW_TASKS_MAX);
        }
        ServiceMode::ReplicatedJob { max_concurrent, .. } => {
            *max_concurrent = (*max_concurrent).min(NEW_TASKS_MAX);
        }
        ServiceMode::Global | ServiceMode::GlobalJob => {}
    }
    Service { spec: Arc::new(spec), ..service.clone() }
}

/// Draws IDs in ascending order. The scheduler takes tasks by ID, so it then fills the lowest slots
/// first, and the same question always gets the same answer.
pub(crate) struct AscendingIds {
    last_id: u128,
    numbers: SeededEntropy,
}

impl AscendingIds {
    pub(crate) fn after(state: &State) -> Self {
        let mut numbers = SeededEntropy::new(!state.version());
        Self { last_id: numbers.next_u128(), numbers }
    }
}

impl Entropy for AscendingIds {
    fn next_u64(&mut self) -> u64 {
        self.numbers.next_u64()
    }

    fn next_u128(&mut self) -> u128 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }
}
