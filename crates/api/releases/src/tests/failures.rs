//! What happens to a release that fails.

use super::*;

#[test]
fn a_failed_release_is_undone_as_a_whole_under_any_change_of_leader() {
    for seconds in 0..12 {
        let mut shop = Shop::new();
        let web = |image| migrated(spec("web", image));
        shop.deploy(&[
            migration("schema:1"),
            web("app:1"),
            spec("worker", "app:1"),
            spec("old", "app:1"),
        ]);
        let mut request = shop.request(&[
            migration("schema:2"),
            web("broken"),
            spec("worker", "app:2"),
            spec("new", "app:2"),
        ]);
        request.remove.push("shop_old".to_owned());
        shop.send(&ADMIN, &request).unwrap();
        shop.0.run(seconds * SECOND).unwrap();
        shop.0.leader = AllStages::new(&shop.0.state, shop.0.now);

        let release = shop.finish();
        assert_eq!(release.outcome, "rolled back");
        assert!(release.failure.starts_with("service shop_web: update paused"));
        for name in ["web", "worker", "old"] {
            assert_eq!(shop.image(name), "app:1", "{name} after {seconds} s");
        }
        assert_eq!(shop.service("new"), None);
        assert_eq!(shop.runs_of("migrate"), 2, "the old migration is not run again");
        assert!(release.notes[0].starts_with("job shop_migrate has run"));
    }
}

#[test]
fn a_service_rollback_after_the_automatic_one_stays_on_the_good_version() {
    let mut shop = Shop::new();
    for image in ["app:1", "app:2", "broken"] {
        shop.deploy(&[spec("web", image)]);
    }
    for _ in 0..2 {
        let (back, now) = (ServiceUpdate::roll_back(&shop.service("web").unwrap()), shop.0.now);
        (shop.0.write(|draft, _| service::update(draft, back, now))).unwrap();
        assert_eq!(shop.image("web"), "app:2");
    }
    let answer = shop.roll_back(&ADMIN, 0).unwrap();
    assert_eq!(answer.release, None, "nor does a rollback of the stack go further back");
}

#[test]
fn a_failed_migration_holds_back_its_dependents_and_undoes_the_rest() {
    let mut shop = Shop::new();
    let version =
        |schema, app| [migration(schema), migrated(spec("web", app)), spec("worker", app)];
    shop.deploy(&version("schema:1", "app:1"));
    let release = shop.deploy(&version("broken", "app:2"));
    assert_eq!(release.outcome, "rolled back");
    assert_eq!(state_of(&release, "web"), MemberState::Waiting);
    assert_eq!([shop.image("web"), shop.image("worker")], ["app:1", "app:1"]);
    assert_eq!((shop.runs_of("web"), shop.runs_of("migrate")), (1, 2));
}

#[test]
fn a_migration_that_is_a_plain_service_is_not_run_again_either() {
    let mut shop = Shop::new();
    let version = |schema, app| [once(spec("migrate", schema)), spec("web", app)];
    shop.deploy(&version("schema:1", "app:1"));
    let release = shop.deploy(&version("schema:2", "broken"));
    assert_eq!(state_of(&release, "migrate"), MemberState::KeptJob);
    shop.roll_back(&ADMIN, 1).unwrap();
    assert_eq!(shop.finish().outcome, "deployed");
    assert_eq!(shop.runs_of("migrate"), 2);
}

#[test]
fn a_database_keeps_an_image_that_has_started_on_its_data() {
    // The second database is still starting when the web server fails.
    for start in [SECOND, 60 * SECOND] {
        let mut shop = Shop::new();
        let timing = test_cluster::Timing { start, ..<_>::default() };
        shop.0.agents.set_timing("db:2", timing);
        let version = |db, web| {
            let backup = with_volume(spec("backup", "tools"), "data");
            [with_volume(spec("db", db), "data"), backup, spec("web", web)]
        };
        shop.deploy(&version("db:1", "app:1"));
        let release = shop.deploy(&version("db:2", "broken"));
        assert_eq!(release.outcome, "rolled back");
        assert_eq!([shop.image("db"), shop.image("web")], ["db:2", "app:1"]);
        assert!(release.notes[0].starts_with("service shop_db was not rolled back"));
    }
}

#[test]
fn a_database_is_rolled_back_if_it_fails_or_keeps_its_image() {
    let mut shop = Shop::new();
    let db = |image| with_volume(spec("db", image), "data");
    shop.deploy(&[db("db:1"), spec("web", "app:1")]);
    assert_eq!(shop.deploy(&[db("broken")]).outcome, "rolled back");
    assert_eq!(shop.image("db"), "db:1");

    let mut tuned = db("db:1");
    tuned.task.container_mut().unwrap().env = vec!["BUFFERS=2".to_owned()];
    shop.deploy(&[tuned, spec("web", "broken")]);
    assert_eq!(shop.service("db").unwrap().spec.task, db("db:1").task);
}

#[test]
fn the_projects_own_services_are_rolled_back_despite_a_shared_volume_and_so_are_their_tags() {
    let mut shop = Shop::new();
    let deploy = |shop: &mut Shop, content: u8| {
        let images = [shop.push("shop-web", content), shop.push("shop-worker", content + 10)];
        if content == 2 {
            shop.0.agents.set_behaviour(&images[0], Behaviour::Crashes);
        }
        let web = with_volume(spec("web", &images[0]), "uploads");
        shop.deploy(&[web, with_volume(spec("worker", &images[1]), "uploads")]);
        images
    };
    let (good, _) = (deploy(&mut shop, 1), deploy(&mut shop, 2));
    assert_eq!([shop.image("web"), shop.image("worker")], good);
    assert_eq!([shop.tagged("shop-web"), shop.tagged("shop-worker")], good);
}

#[test]
fn a_new_service_in_a_crash_loop_fails_its_release_and_a_first_deploy_removes_nothing() {
    let mut shop = Shop::new();
    let first = shop.deploy(&[spec("web", "app:1"), spec("new", "broken")]);
    assert_eq!(first.outcome, "failed");
    assert!(first.failure.contains(CRASH_LOOP), "{}", first.failure);
    assert!(shop.service("new").is_some() && shop.service("web").is_some());

    shop.deploy(&[spec("web", "app:1"), spec("new", "app:1")]);
    let third = shop.deploy(&[spec("web", "app:2"), spec("newer", "broken")]);
    assert_eq!(third.outcome, "rolled back");
    assert_eq!((shop.image("web"), shop.service("newer")), ("app:1".to_owned(), None));
}

#[test]
fn the_file_or_the_flag_keeps_a_failed_release() {
    for is_flag in [true, false] {
        let mut shop = Shop::new();
        shop.deploy(&[spec("web", "app:1"), spec("worker", "app:1")]);
        let mut request = shop.request(&[spec("web", "broken"), spec("worker", "app:2")]);
        request.services[0].keeps_failure = !is_flag;
        request.policy.as_mut().unwrap().rolls_back = !is_flag;
        shop.send(&ADMIN, &request).unwrap();
        assert_eq!(shop.finish().outcome, "failed");
        assert_eq!(shop.image("worker"), "app:2");

        // The next failure does not return to the version that never worked.
        let mut again = spec("web", "broken");
        again.task.force_update = 1;
        assert_eq!(shop.deploy(&[again]).outcome, "rolled back");
        assert_eq!(shop.image("web"), "app:1");
    }
}

#[test]
fn a_service_that_was_broken_before_does_not_undo_a_release() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1"), spec("worker", "worker:1")]);
    shop.0.agents.set_behaviour("worker:1", Behaviour::Crashes);
    shop.0.run(3 * SECOND).unwrap();
    let mut request = shop.request(&[spec("web", "app:2")]);
    request.unchanged.push("shop_worker".to_owned());
    shop.send(&ADMIN, &request).unwrap();
    assert_eq!(shop.finish().outcome, "failed");
    assert_eq!(shop.image("web"), "app:2");
}

#[test]
fn a_service_that_never_gets_a_node_ends_its_release_after_an_hour() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    let mut nowhere = spec("new", "app:1");
    nowhere.task.placement = Some(types::task::Placement {
        constraints: vec!["node.labels.zone == none".to_owned()],
        ..<_>::default()
    });
    shop.start(&[spec("web", "app:2"), nowhere]);
    shop.0.run(3_500 * SECOND).unwrap();
    assert_eq!(shop.history()[0].outcome, "deploying");
    let release = shop.finish();
    assert_eq!(release.outcome, "rolled back");
    assert!(release.failure.contains("no suitable node"), "{}", release.failure);
}

#[test]
fn a_service_that_turns_unhealthy_while_another_starts_fails_its_release() {
    let mut shop = Shop::new();
    let mut slow = shop.0.agents.timing;
    slow.start = 60 * SECOND;
    shop.0.agents.set_timing("slow", slow);

    let mut web = spec("web", "app:1");
    web.task.restart.get_or_insert_default().condition = types::task::RestartCondition::None;
    shop.start(&[web, spec("worker", "slow")]);
    shop.0.run(20 * SECOND).unwrap();

    let service = shop.service("web").unwrap();
    let task = shop.0.state.tasks().of_service(service.id).next().unwrap();
    let error = types::message::UNHEALTHY;
    let report = test_cluster::status_report(task, TaskState::Running, Some(error), shop.0.now);
    shop.0.act(report).unwrap();

    let release = shop.finish();
    assert_eq!(release.outcome, "failed");
    assert!(release.failure.contains(error), "{}", release.failure);
}
