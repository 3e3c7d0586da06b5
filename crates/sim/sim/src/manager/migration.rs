//! The migration of a cluster state from the first release.
//!
//! A scenario sets `level` to 1, and deploys nothing while its managers join. The step `migrate`
//! then stores the old forms. From then on, a leader proposes one entry of the migration instead of
//! starting its components, and dies.

use cluster_state::{Action, State, Step};
use invariants::{Verdict, Violation};
use types::level::PREVIOUS;
use types::settings::escaped;
use types::task::{DISPLACED, Eviction};
use types::{Annotations, Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, TaskState};

use crate::bugs::planted::{EndReason, LeaderState, Leadership};
use crate::manager::host::Waiter;
use crate::manager::leader::LIMITS;
use crate::world::World;

const SERVICE: ServiceId = ServiceId::MIN;
const EVICTED: TaskId = TaskId::MIN;
const PREEMPTOR: TaskId = TaskId::MAX;

/// A label that a later release has reserved.
const LABEL: &str = "swarmd.run.privileged";

/// Returns a service with the label, and a task that has its eviction only in its message.
fn old_forms() -> [Action; 2] {
    let mut spec = ServiceSpec {
        annotations: Annotations::named("old"),
        mode: ServiceMode::Replicated { replicas: 2 },
        ..ServiceSpec::default()
    };
    if let Some(container) = spec.task.container_mut() {
        "stable".clone_into(&mut container.image);
        container.labels.insert(LABEL.to_owned(), "true".to_owned());
    }

    let mut task = Task {
        service_id: Some(SERVICE),
        slot: 1,
        desired_state: TaskState::Shutdown,
        ..Task::new(EVICTED, spec.clone())
    };
    task.status.state = TaskState::Rejected;
    task.status.err = format!("{DISPLACED}task {PREEMPTOR} of service urgent").as_str().into();

    [Action::Create(Service::new(SERVICE, spec).into()), Action::Create(task.into())]
}

/// Whether a spec still gives its containers the label, which has not become a setting.
fn keeps_label(spec: &ServiceSpec) -> bool {
    escaped::originals(spec).any(|name| name.key == LABEL)
        && !escaped::names(spec).any(|name| name.is_reserved())
}

fn has_old_service(state: &State) -> bool {
    state.services().contains(SERVICE)
}

impl World {
    /// Commits the old forms as the last act of an old leader.
    pub(crate) fn store_old_forms(&mut self, at: usize) {
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        draft.add(Step::together(old_forms())).expect("the old forms are stored once");

        self.accept(at, draft, Waiter::Migration);
        self.end_leadership(at, &EndReason::Lost("it is upgraded"));
    }

    /// Whether a manager runs the new release, and has a state that is not migrated yet.
    pub(super) fn must_migrate(&mut self, at: usize) -> bool {
        let process = self.process(at);
        process.is_some_and(|process| {
            process.state.awaits_migration() && has_old_service(&process.state)
        })
    }

    pub(super) fn propose_migration(&mut self, at: usize, leadership: Leadership) {
        let clock = self.clock(at);
        let Some(state) = self.process(at).map(|process| process.state.clone()) else {
            return;
        };
        let plan = migration::next(&state).expect("U2: an old state has a next step");

        // One step is the least that an entry can have.
        let encode = wire::log::encode_transaction;
        let mut core = LeaderState::new(leadership, state, clock, encode, LIMITS);
        let accepted = core.accept_steps(&mut plan.steps.into_iter().take(1), clock);
        let entry = accepted.entries.into_iter().next().expect("U2: the step applies");

        self.mark("a leader dies after an entry of the migration");
        self.propose(at, leadership, entry, Waiter::Migration);
    }

    /// U2: a cluster that began at an old level has left it, with everything that it had stored.
    pub(crate) fn check_migrated(&self) -> Verdict {
        if self.params.level >= PREVIOUS.into() {
            return Ok(());
        }

        // The reaper may have deleted the task since the end of the migration.
        let mut history = (1..).map_while(|version| self.oracle.at(version));
        let Some(state) = history.find(|state| state.feature_level() >= PREVIOUS) else {
            return Err(Violation::new("U2", "the migration has not ended"));
        };

        let service = state.services().get(SERVICE);
        let task = state.tasks().get(EVICTED);
        let is_whole = service.is_some_and(|service| keeps_label(&service.spec))
            && task.is_some_and(|task| {
                keeps_label(&task.service_spec)
                    && task.eviction.as_deref() == Some(&Eviction::PreemptedBy(PREEMPTOR))
            });
        if !is_whole {
            return Err(Violation::new(
                "U2",
                format!("the migration left {service:?} and {task:?}"),
            ));
        }
        Ok(())
    }
}
