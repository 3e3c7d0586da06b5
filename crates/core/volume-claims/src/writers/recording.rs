//! Adds the image of a task to the records of the claims that it writes to.
//!
//! The claim keeper looks at tasks in any order, and more than once. So a task is recorded only if
//! it is newer than the last one of its service, which also keeps the old and the new replicas of a
//! rolling update from taking turns. A task that outlives a failed update counts from the return of
//! its image.

use cluster_state::State;
use types::one_off::OneOff;
use types::writer::{ServiceImage, WRITERS_MAX, Writer};
use types::{Claim, ServiceSpec, Task, TaskState, Timestamp};

use super::{dependency_claims, gate, is_written, service_name, sibling};
use crate::mounts::uses;
use crate::upgrades::{image_of, is_same_repository};

/// Whether the tasks of a spec may be recorded on claims that they do not mount.
pub(crate) fn may_write_remotely(spec: &ServiceSpec) -> bool {
    !spec.options.depends_on.is_empty() || OneOff::of(spec).is_some()
}

/// Returns the claims whose records change because of a task.
pub(crate) fn changed_claims(view: &State, task: &Task) -> Vec<Claim> {
    let Some(writer) = writer_of(view, task) else {
        return Vec::new();
    };

    let mut changed = Vec::new();
    for claim in claims_of(view, task) {
        // The history of a service may have tasks that wrote to an earlier volume of this name.
        let has_ended_before = !task.is_active() && writer.started_at < claim.meta.created_at;
        if !has_ended_before && let Some(writers) = extended(&claim.writers, &writer, task) {
            changed.push(Claim { writers, ..claim.clone() });
        }
    }

    // A node reports a task as starting while the leader holds it back, and may lose it then.
    let may_be_held = matches!(task.status.state, TaskState::Starting | TaskState::Failed);
    if !changed.is_empty() && may_be_held && gate(view, task).is_some() {
        return Vec::new();
    }
    changed
}

/// Returns the record of a task whose container may have started.
fn writer_of(view: &State, task: &Task) -> Option<Writer> {
    let spec = &*task.service_spec;
    let has_run = match task.status.state {
        TaskState::Starting | TaskState::Failed => false,
        TaskState::Running | TaskState::Complete => OneOff::of(spec).is_none(),
        _ => return None,
    };

    let wanted_at = task.meta.created_at.max(confirmed_at(view, task).unwrap_or(Timestamp::ZERO));
    let writer = Writer {
        service: service_name(spec).to_owned(),
        image: image_of(spec).to_owned(),
        started_at: task.status.applied_at.max(wanted_at),
        task_created_at: wanted_at,
        has_run,
    };
    ServiceImage::from(&writer).is_valid().then_some(writer)
}

/// Returns when the service of a running task last changed, if it still has that task's image. The
/// rollback of a start-first update creates no task, but the old image is the writer again.
fn confirmed_at(view: &State, task: &Task) -> Option<Timestamp> {
    let service = view.services().get(task.service_id?)?;
    let is_confirmed = task.status.state == TaskState::Running
        && task.is_runnable()
        && !service.spec.mode.is_job()
        && image_of(&service.spec) == image_of(&task.service_spec);
    is_confirmed.then_some(service.meta.updated_at)
}

fn claims_of<'a>(view: &'a State, task: &Task) -> Vec<&'a Claim> {
    let mut claims: Vec<&Claim> = uses(view, task)
        .iter()
        .filter(|used| is_written(used))
        .filter_map(|used| used.claim(view))
        .map(|claim| &**claim)
        .filter(|claim| Some(claim.node) == task.node_id)
        .collect();

    // A one-off command may have lost the dependencies of its service.
    let spec = &*task.service_spec;
    let name = service_name(spec);
    let declared = sibling(view, spec, name).unwrap_or(spec);
    let may_migrate = spec.options.snapshot.or(declared.options.snapshot) == Some(true);

    // A record must stay true after the setting has gone, as in the rollback of the release that
    // added it.
    let is_recorded = |claim: &Claim| claim.writers.iter().any(|writer| writer.service == name);
    let remote = dependency_claims(view, declared);
    claims.extend(remote.into_iter().filter(|claim| may_migrate || is_recorded(claim)));
    claims
}

/// Returns a record with a further writer, or `None` if that changes nothing.
fn extended(record: &[Writer], new: &Writer, task: &Task) -> Option<Vec<Writer>> {
    if let Some(index) = record.iter().rposition(|writer| writer.service == new.service) {
        let last = &record[index];
        if last.image == new.image {
            return refreshed(record, index, new);
        }

        // A task that ended before a restore has not written the restored data.
        let has_ended_before = !task.is_active() && new.started_at < last.started_at;
        if has_ended_before || new.task_created_at <= last.task_created_at {
            return None;
        }
    }

    let mut writers = record.to_vec();
    if writers.len() >= WRITERS_MAX {
        writers.remove(dispensable(record, new)?);
    }
    writers.push(new.clone());
    Some(writers)
}

/// Returns a record after another task of the writer at `index`, if that changes it.
fn refreshed(record: &[Writer], index: usize, new: &Writer) -> Option<Vec<Writer>> {
    // Another service may have run another version in between, and may be gone now.
    let is_overtaken = record[index + 1..]
        .iter()
        .any(|other| other.image != new.image && is_same_repository(&other.image, &new.image));
    let is_newest = record.iter().all(|other| other.task_created_at < new.task_created_at);
    let moves_to_end = is_overtaken && is_newest;
    if !new.has_run || (record[index].has_run && !moves_to_end) {
        return None;
    }

    let mut writers = record.to_vec();
    if moves_to_end {
        writers.remove(index);
        writers.push(new.clone());
    } else {
        writers[index].has_run = true;
    }
    Some(writers)
}

/// Returns the index of the writer that makes room for `new`: the oldest one whose service has a
/// later record, or else one with an older task, which therefore cannot push `new` out in turn.
fn dispensable(record: &[Writer], new: &Writer) -> Option<usize> {
    let has_successor = |index: &usize| {
        let mut later = record[index + 1..].iter().chain([new]);
        later.any(|other| other.service == record[*index].service)
    };
    let is_older = |writer: &Writer| writer.task_created_at < new.task_created_at;
    (0..record.len()).find(has_successor).or_else(|| record.iter().position(is_older))
}

#[cfg(test)]
mod tests {
    use types::TaskId;

    use super::*;

    fn writer(service: &str, image: &str, created: u64) -> Writer {
        Writer {
            service: service.to_owned(),
            image: image.to_owned(),
            started_at: Timestamp(created),
            task_created_at: Timestamp(created),
            has_run: true,
        }
    }

    fn task_in(state: TaskState) -> Task {
        let mut task = Task::new(TaskId::MIN, ServiceSpec::default());
        task.node_id = Some(types::NodeId::MIN);
        task.status.state = state;
        task
    }

    #[test]
    fn an_old_replica_does_not_follow_the_new_one() {
        let running = task_in(TaskState::Running);
        let record = extended(&[writer("db", "db:1", 1)], &writer("db", "db:2", 2), &running);

        assert_eq!(extended(&record.unwrap(), &writer("db", "db:1", 1), &running), None);
    }

    #[test]
    fn a_task_that_ended_before_a_restore_is_not_recorded_again() {
        let restored = ServiceImage::from(&writer("db", "db:1", 0)).restored_at(Timestamp(9));
        let record = [restored];
        let upgraded = writer("db", "db:2", 5);

        assert_eq!(extended(&record, &upgraded, &task_in(TaskState::Failed)), None);
        assert!(extended(&record, &upgraded, &task_in(TaskState::Running)).is_some());
    }

    #[test]
    fn more_services_than_a_record_holds_do_not_displace_each_other_for_ever() {
        let running = task_in(TaskState::Running);
        let services: Vec<_> = (0..30).map(|n| writer(&format!("s{n}"), "app:1", n)).collect();

        let mut record = Vec::new();
        for service in &services {
            record = extended(&record, service, &running).unwrap();
        }

        assert_eq!(record.len(), WRITERS_MAX);
        assert!(services.iter().all(|service| extended(&record, service, &running).is_none()));
    }
}
