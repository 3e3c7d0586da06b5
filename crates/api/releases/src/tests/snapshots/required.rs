//! `x-snapshot: required`: no other image starts without a snapshot.

use super::last_writers::command_of;
use super::*;

fn strict(spec: ServiceSpec) -> ServiceSpec {
    let mut spec = with_key(spec, true);
    spec.options.requires_snapshot = true;
    spec
}

#[test]
fn a_snapshot_that_fails_before_the_capture_leaves_the_old_task_running() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    let mut request = shop.request(&[strict(db(2))]);
    request.policy.as_mut().unwrap().rolls_back = false;
    shop.send(&ADMIN, &request).unwrap();

    let release = shop.finish_work(|operation| operation.phase == Phase::Running);

    assert_eq!(release.outcome, "rolled back");
    assert!(release.failure.contains("its required snapshot has failed: no room"), "{release:?}");
    assert_eq!((shop.image("db"), shop.runs_of("db")), ("db:1".to_owned(), 1));
}

#[test]
fn a_capture_that_fails_keeps_the_new_task_waiting_until_the_old_image_returns() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.0.agents.set_behaviour("slow", Behaviour::Slow);
    shop.start(&[strict(with_volume(spec("db", "slow"), "data"))]);
    for _ in 0..3 {
        shop.work(&|_| false);
    }
    shop.report_slow_tasks(TaskState::Starting, types::message::WAITS_FOR_SNAPSHOT);
    shop.work_until_swapping();
    let new_task = shop.0.state.tasks().iter().find(|task| image_of(&task.service_spec) == "slow");
    let new_task = new_task.unwrap().id.to_string();

    let id = shop.history()[0].snapshots[0].id.clone();
    shop.edit(&ADMIN, |draft, _| backup::cancel(draft, &id)).unwrap();
    assert!(control::volume::generations::awaits_snapshot(&shop.0.state, &new_task));

    assert_eq!(shop.finish().outcome, "rolled back");
    assert_eq!(shop.image("db"), "db:1");
    assert_eq!(shop.writers_of_data(), ["db:1"]);
}

#[test]
fn a_deploy_is_refused_if_its_snapshot_cannot_begin() {
    let mut shop = Shop::with_data(&[strict(spec("web", "web:1"))]);

    let error = shop.send(&ADMIN, &shop.request(&[strict(spec("web", "web:2"))])).unwrap_err();

    assert!(error.to_string().contains("service shop_web requires a snapshot"), "{error}");
}

#[test]
fn neither_a_command_nor_an_update_by_hand_starts_without_it() {
    for is_command in [true, false] {
        let mut shop = Shop::with_data(&[strict(db(1))]);
        if is_command {
            shop.create_by_hand(command_of(db(2)));
        } else {
            shop.update_by_hand("db", strict(db(2)));
        }

        shop.finish_work(|_| true);

        assert_eq!(shop.active_images(), ["db:1"]);
        let mut tasks = shop.0.state.tasks().iter();
        assert!(tasks.any(|task| task.status.err.contains("required snapshot has failed")));
    }
}

#[test]
fn a_rollback_does_not_wait_for_a_snapshot_that_fails() {
    let mut shop = Shop::with_data(&[strict(db(1))]);
    shop.upgrade_to(&[strict(db(2))]);

    shop.roll_back(&ADMIN, 0).unwrap();

    assert_eq!(shop.finish_work(|_| true).outcome, "deployed");
    assert_eq!(shop.image("db"), "db:1");
}
