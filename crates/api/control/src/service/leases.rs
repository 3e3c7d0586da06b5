//! Decides when the leader removes a one-off service (see [`types::one_off`]).
//!
//! Leases are only in the leader's memory. A new leader grants each service a whole lease, so an
//! election can delay a removal, but never cause one.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_state::State;
use types::one_off::{LEASE, OneOff};
use types::{Service, ServiceId};

/// When the lease of each one-off service was last renewed. Times are from a monotonic clock.
#[derive(Debug, Default)]
pub struct Leases(BTreeMap<ServiceId, Duration>);

impl Leases {
    /// Records that the client of a service is alive.
    pub fn renew(&mut self, service: ServiceId, now: Duration) {
        self.0.insert(service, now);
    }

    /// Whether the last call of [`Self::expired`] found no service that may expire.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the services to remove.
    pub fn expired(&mut self, state: &State, now: Duration) -> Vec<ServiceId> {
        let known = std::mem::take(&mut self.0);
        for service in state.services().iter() {
            // `None` starts a whole lease now, so that of an auto-removed service runs from its
            // end.
            let renewed = match OneOff::of(&service.spec) {
                None | Some(OneOff::Kept) => continue,
                Some(OneOff::AutoRemove) if !has_ended(state, service) => None,
                Some(OneOff::Attached | OneOff::AutoRemove) => known.get(&service.id).copied(),
            };
            self.0.insert(service.id, renewed.unwrap_or(now));
        }
        let leases = self.0.iter();
        let expired = leases.filter(|(_, renewed)| now.saturating_sub(**renewed) >= LEASE);
        expired.map(|(id, _)| *id).collect()
    }
}

fn has_ended(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks().of_service(service.id).peekable();
    tasks.peek().is_some() && tasks.all(|task| task.status.state.is_terminal())
}

#[cfg(test)]
mod tests {
    use cluster_state::Object;
    use types::one_off::LABEL;
    use types::{Annotations, ClusterId, ServiceMode, ServiceSpec, Task, TaskId};
    use types::{TaskState, Timestamp};

    use super::*;
    use test_state::state_with;

    const ID: ServiceId = ServiceId::MIN;
    const JOB: ServiceMode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };

    fn state(mode: ServiceMode, kind: OneOff, task_state: TaskState) -> State {
        let mut spec = ServiceSpec {
            annotations: Annotations::named("shop_web-run-1"),
            mode,
            ..ServiceSpec::default()
        };
        let labels = &mut spec.task.container_mut().unwrap().labels;
        labels.insert(LABEL.to_owned(), kind.as_str().to_owned());
        let service = Service::new(ID, spec);
        let mut task = Task::new(TaskId::MIN, service.spec.clone());
        (task.service_id, task.spec_version) = (Some(ID), Some(service.spec_version));
        task.status.state = task_state;
        let cluster = test_cluster::cluster_object(ClusterId::MIN);
        let objects: [Object; 3] = [cluster.into(), service.into(), task.into()];
        state_with(Timestamp::ZERO, objects)
    }

    #[test]
    fn an_attached_service_lives_for_one_lease_after_its_last_renewal() {
        let state = state(JOB, OneOff::Attached, TaskState::Running);
        let mut leases = Leases::default();
        // However late a new leader first sees the service, its client gets a whole lease.
        assert_eq!(leases.expired(&state, 9 * LEASE), []);
        leases.renew(ID, 10 * LEASE);
        assert_eq!(leases.expired(&state, 10 * LEASE + LEASE / 2), []);
        assert_eq!(leases.expired(&state, 11 * LEASE), [ID]);
        assert_eq!(leases.expired(&State::default(), 12 * LEASE), []);
        assert!(leases.is_empty());
    }

    #[test]
    fn a_detached_service_is_removed_only_after_its_task_has_ended() {
        let running = state(JOB, OneOff::AutoRemove, TaskState::Running);
        let ended = state(JOB, OneOff::AutoRemove, TaskState::Failed);
        let mut leases = Leases::default();
        assert_eq!(leases.expired(&running, LEASE), []);
        assert_eq!(leases.expired(&running, 5 * LEASE), []);
        assert_eq!(leases.expired(&ended, 5 * LEASE + LEASE / 2), []);
        assert_eq!(leases.expired(&ended, 6 * LEASE), [ID]);
    }

    #[test]
    fn other_services_have_no_lease() {
        let replicated = ServiceMode::Replicated { replicas: 1 };
        for (mode, kind) in [(JOB, OneOff::Kept), (replicated, OneOff::Attached)] {
            let state = state(mode, kind, TaskState::Complete);
            let mut leases = Leases::default();
            leases.renew(ID, Duration::ZERO);
            assert_eq!(leases.expired(&state, 5 * LEASE), [], "{kind:?}");
        }
    }
}
