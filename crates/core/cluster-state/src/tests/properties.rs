//! Invariants that hold after any sequence of random transactions.

use std::sync::Arc;

use proptest::prelude::*;
use types::{Entropy, Task, TaskState, TaskStatus};

use super::Fixture;
use crate::{Action, Key, State, StateBuilder, TaskTable};

/// Applies a random action; refused ones are part of the test.
fn random_step(f: &mut Fixture, services: &mut Vec<types::ServiceId>, random: u64) {
    let pick = |list: &[types::ServiceId], n: u64| list[(n % list.len() as u64) as usize];
    let task = f.state.tasks().iter().nth((random as usize / 7) % 8).map(|t| t.id);
    match (random % 7, task) {
        (0, _) => {
            let name = format!("s{}", f.entropy.below(6));
            let service = f.service(&name);
            let id = service.id;
            if f.apply(vec![Action::Create(service.into())]).is_ok() {
                services.push(id);
            }
        }
        (1 | 2, _) if !services.is_empty() => {
            let new = f.new_task(pick(services, random), random % 4);
            let _refused = f.apply(vec![Action::NewTask(new)]);
        }
        (3, Some(task)) => drop(f.apply(vec![Action::Allocate { task }])),
        (4, Some(task)) => {
            let status = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
            drop(f.apply(vec![Action::Report { task, status: Box::new(status) }]));
        }
        (5, Some(task)) => drop(f.apply(vec![Action::Remove(Key::Task(task))])),
        (6, _) if !services.is_empty() => {
            let id = pick(services, random / 3);
            drop(f.apply(vec![Action::Remove(Key::Service(id))]));
        }
        _ => {}
    }
}

fn check(state: &State) {
    let all = state.tasks().iter().count();
    assert_eq!(all, state.tasks().len());
    let counted: usize =
        types::task_state::ALL_STATES.iter().map(|s| state.tasks().count(*s)).sum();
    assert_eq!(counted, all, "every task is counted in exactly one state");
    for task in state.tasks().iter() {
        let (service, version) = (task.service_id.unwrap(), task.spec_version.unwrap());
        assert!(state.tasks().of_slot(service, task.slot).any(|t| t.id == task.id));
        assert!(state.revision(service, version).unwrap().tasks > 0);
    }
}

fn marked(task: &Arc<Task>) -> Arc<Task> {
    let mut task = Task::clone(task);
    task.status.err = "marked".into();
    Arc::new(task)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn indexes_and_revisions_agree_with_the_rows(
        random in prop::collection::vec(any::<u64>(), 1..120),
    ) {
        let mut f = Fixture::new();
        let mut services = Vec::new();
        for d in random {
            random_step(&mut f, &mut services, d);
            check(&f.state);
        }
        let mut builder = StateBuilder::new();
        for item in f.state.snapshot_items() {
            builder.add(item).unwrap();
        }
        let back = builder.finish(f.state.version());
        check(&back);
        prop_assert_eq!(back.tasks().len(), f.state.tasks().len());
    }

    #[test]
    fn a_table_mapped_from_an_earlier_version_equals_one_mapped_afresh(
        rounds in prop::collection::vec(prop::collection::vec(any::<u64>(), 0..150), 1..8),
    ) {
        let (mut f, mut services) = (Fixture::new(), Vec::new());
        let empty = TaskTable::default();
        let (mut source, mut mapped) = (empty.clone(), empty.clone());
        for random in rounds {
            random.into_iter().for_each(|d| random_step(&mut f, &mut services, d));
            let (tasks, mut edits) = (f.state.tasks(), 0);
            mapped = tasks.map((&source, &mapped), |task| {
                edits += 1;
                marked(task)
            });
            prop_assert!(mapped.iter().cloned().eq(tasks.iter().map(marked)));
            prop_assert_eq!(&mapped, &tasks.map((&empty, &empty), marked));
            let changed = tasks.iter().filter(|task| source.get(task.id) != Some(task));
            prop_assert_eq!(edits, changed.count());
            source = tasks.clone();
        }
    }
}
