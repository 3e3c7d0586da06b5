//! Chooses the spec version that a rollback returns to.
//!
//! Tasks are created from the revision that a version names, and a revision never changes. If it
//! differed from the service's spec, each new task would be outdated, and be replaced without end.

use cluster_state::State;
use spec_diff::Difference;
use types::{Service, ServiceSpec};

/// Returns the version for a rollback to `spec`, which is that of the previous spec if it fits.
pub fn restored_spec_version(view: &State, service: &Service, spec: &ServiceSpec) -> u64 {
    let is_previous = service.previous_spec.as_deref() == Some(spec);

    // The previous spec follows later scaling, from which members take their names, and later
    // labels. Those replace no task, but templates and DNS records read them from the task.
    let creates_same_tasks = |version: &u64| {
        let revision = view.revision(service.id, *version);
        revision.is_none_or(|old| {
            old.spec.annotations == spec.annotations
                && Difference::between(&old.spec, spec) == Difference::NONE
        })
    };
    let fitting = service.previous_spec_version.filter(|_| is_previous).filter(creates_same_tasks);
    fitting.unwrap_or_else(|| service.next_spec_version())
}

#[cfg(test)]
mod tests {
    use cluster_state::{Action, Draft, Step};
    use types::members::Members;
    use types::{Annotations, ClusterId, ServiceId, ServiceMode, Timestamp};

    use super::*;
    use crate::{replaces_tasks, return_to_previous, revise};

    /// A member of a named set, and the open transaction.
    struct Cluster(Draft);

    impl Cluster {
        fn new() -> Self {
            let mut spec = ServiceSpec {
                annotations: Annotations::named("shop_etcd"),
                mode: ServiceMode::Replicated { replicas: 1 },
                ..ServiceSpec::default()
            };
            spec.options.members = Some(Members::Named("etcd".into()));

            let mut cluster = types::Cluster::new(ClusterId::MIN, <_>::default());
            cluster.feature_level = types::level::NEWEST;

            let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
            for object in [cluster.into(), Service::new(ServiceId::MIN, spec).into()] {
                draft.add(Step::together([Action::Create(object)])).unwrap();
            }
            Self(draft).commit()
        }

        fn commit(self) -> Self {
            Self(Draft::new(self.0.state(), Timestamp::ZERO))
        }

        fn service(&self) -> Service {
            Service::clone(self.0.state().services().get(ServiceId::MIN).unwrap())
        }

        fn store(mut self, service: Service) -> Self {
            self.0.add(Step::together([Action::Update(service.into())])).unwrap();
            self
        }

        fn update(self, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
            let mut service = self.service();
            let mut spec = ServiceSpec::clone(&service.spec);
            edit(&mut spec);
            revise(&mut service, spec, Timestamp::ZERO);
            self.store(service)
        }

        fn scale(self, replicas: u64) -> Self {
            self.update(|spec| spec.mode = ServiceMode::Replicated { replicas }).commit()
        }

        fn roll_back(self) -> Self {
            let mut service = self.service();
            let previous = ServiceSpec::clone(service.previous_spec.as_ref().unwrap());
            return_to_previous(self.0.state(), &mut service, previous);
            self.store(service)
        }

        fn creates_current_tasks(&self) -> bool {
            let service = self.service();
            let revision = self.0.state().revision(service.id, service.spec_version).unwrap();
            !replaces_tasks(&revision.spec, &service.spec)
        }
    }

    fn change_tasks(spec: &mut ServiceSpec) {
        spec.task.force_update += 1;
    }

    #[test]
    fn a_rollback_after_scaling_gives_members_their_present_names() {
        assert!(Cluster::new().scale(5).scale(3).roll_back().creates_current_tasks());
    }

    #[test]
    fn a_rollback_after_harmless_scaling_returns_to_the_previous_version() {
        let cluster = Cluster::new().scale(2);
        let version = cluster.service().spec_version;

        let cluster = cluster.update(change_tasks).commit().scale(3).roll_back();

        assert_eq!(cluster.service().spec_version, version);
    }

    #[test]
    fn a_rollback_gives_new_tasks_the_labels_that_it_keeps() {
        let cluster = Cluster::new().scale(2).update(change_tasks).commit();
        let cluster = cluster.update(|spec| {
            spec.mode = ServiceMode::Replicated { replicas: 3 };
            spec.annotations.labels.insert("tier".into(), "back".into());
        });

        let cluster = cluster.commit().roll_back();

        let service = cluster.service();
        let revision = cluster.0.state().revision(service.id, service.spec_version).unwrap();
        assert_eq!(service.spec.task.force_update, 0);
        assert_eq!(service.spec.annotations.labels["tier"], "back");
        assert_eq!(revision.spec.annotations, service.spec.annotations);
    }

    #[test]
    fn an_update_takes_effect_after_a_transaction_with_several_updates() {
        for count in 2..=4 {
            let cluster =
                (0..count).fold(Cluster::new(), |cluster, _| cluster.update(change_tasks));
            assert!(cluster.creates_current_tasks());

            assert!(cluster.commit().update(change_tasks).creates_current_tasks());
        }
    }
}
