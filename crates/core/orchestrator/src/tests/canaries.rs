//! Updates that hold after a few tasks.

use std::time::Duration;

use cluster_state::Action;
use types::service::{UpdateConfig, UpdateOrder, UpdateState};
use types::{Service, ServiceMode};

use super::fixture::stages::roll_back;
use super::fixture::{Behaviour, Cluster, replicated, set_image};
use crate::{abort, promote, rescale};

const LONG: Duration = Duration::from_secs(120);
const ORDERS: [UpdateOrder; 2] = [UpdateOrder::StopFirst, UpdateOrder::StartFirst];

/// Five replicas, of which two are held at `v2`. No task history is kept.
fn held_canary(order: UpdateOrder) -> Cluster {
    let mut spec = replicated(5);
    spec.update = Some(UpdateConfig { order, parallelism: 0, ..UpdateConfig::default() });
    let mut c = Cluster::new(2, spec);
    c.set_history(0);
    c.update(|spec| spec.options.canary = 2);
    c.run(LONG);
    c.update(|spec| set_image(spec, "v2"));
    assert_eq!(versions(&mut c), [3, 2, 0]);
    assert!(c.get().is_canary_held());
    c
}

/// Counts the running tasks of `v1`, `v2` and `v3` once the cluster has settled.
fn versions(c: &mut Cluster) -> [usize; 3] {
    c.run(LONG);
    let images = c.images_running();
    ["v1", "v2", "v3"].map(|image| images.values().filter(|runs| *runs == image).count())
}

fn edit(c: &mut Cluster, change: impl FnOnce(&mut Service)) {
    let mut service = Service::clone(c.get());
    change(&mut service);
    c.act(Action::Update(service.into()));
}

#[test]
fn a_canary_holds_through_failures_and_leaders_until_it_is_promoted() {
    for order in ORDERS {
        let mut c = held_canary(order);
        let ids: Vec<_> = c.running().iter().map(|task| task.id).collect();
        ids.into_iter().for_each(|id| c.fail(id));
        assert_eq!(versions(&mut c), [3, 2, 0]);
        c.change_leader();
        assert_eq!(versions(&mut c), [3, 2, 0]);
        c.update(|spec| spec.options.canary = 3);
        assert!(!c.get().is_canary_held());
        assert_eq!(versions(&mut c), [2, 3, 0]);
        edit(&mut c, |service| assert!(promote(service)));
        assert_eq!(versions(&mut c), [0, 5, 0]);
        assert_eq!(c.update_state(), UpdateState::Completed);
        assert!(!promote(&mut Service::clone(c.get())));
    }
}

#[test]
fn scaling_keeps_canary_limit_and_hold() {
    for order in ORDERS {
        let mut c = held_canary(order);
        edit(&mut c, |service| rescale(service, 8));
        assert_eq!(versions(&mut c), [6, 2, 0]);
        for (replicas, expected) in [(1, [0, 1, 0]), (0, [0, 0, 0]), (4, [2, 2, 0])] {
            c.update(|spec| spec.mode = ServiceMode::Replicated { replicas });
            assert_eq!(versions(&mut c), expected);
            assert!(c.get().is_canary_held());
        }
    }
}

#[test]
fn unpromoted_canary_is_not_a_rollback_target() {
    for order in ORDERS {
        let mut c = held_canary(order);
        c.update(|spec| set_image(spec, "v3"));
        assert_eq!(versions(&mut c), [3, 0, 2]);
        let step = abort(&c.state, c.get(), c.now, "because of errors", roll_back).unwrap();
        c.apply(vec![step]);
        assert_eq!(versions(&mut c), [5, 0, 0]);
        assert!(c.update_message().ends_with("rolled back because of errors"));
    }
}

#[test]
fn redeploying_old_version_ends_canary_update() {
    let mut c = held_canary(UpdateOrder::StopFirst);
    c.update(|spec| set_image(spec, "v1"));
    assert_eq!(versions(&mut c), [5, 0, 0]);
    assert_eq!(c.update_state(), UpdateState::Completed);
}

#[test]
fn a_canary_that_crashes_is_not_held_and_cannot_be_promoted() {
    let mut c = Cluster::new(2, replicated(3));
    c.set_history(5);
    c.update(|spec| spec.options.canary = 1);
    c.agents.set_behaviour("v2", Behaviour::Crashes);
    c.run(LONG);
    c.update(|spec| set_image(spec, "v2"));
    assert_eq!(versions(&mut c)[0], 2);
    assert_eq!(c.update_state(), UpdateState::Paused);
    assert!(!promote(&mut Service::clone(c.get())));
}
