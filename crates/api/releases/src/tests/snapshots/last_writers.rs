//! Snapshots and first starts follow the image that has last written the data, whichever command
//! has started it.

use types::one_off::{self, OneOff};
use types::service::{UpdateConfig, UpdateOrder};
use volume_claims::upgrades::is_first_start;

use super::*;

/// Returns the job that `compose run` makes of a service.
pub(super) fn command_of(mut spec: ServiceSpec) -> ServiceSpec {
    let origin = spec.annotations.name.clone();
    spec.annotations.name = format!("{origin}-run");
    spec.annotations.labels.insert(one_off::ORIGIN_LABEL.to_owned(), origin);
    spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
    spec.options.depends_on.clear();

    let labels = &mut spec.task.container_mut().unwrap().labels;
    labels.insert(one_off::LABEL.to_owned(), OneOff::Kept.as_str().to_owned());
    once(spec)
}

impl Shop {
    pub(super) fn create_by_hand(&mut self, spec: ServiceSpec) {
        let now = self.0.now;
        self.0.write(|draft, entropy| service::create(draft, spec, now, entropy)).unwrap();
    }

    pub(super) fn update_by_hand(&mut self, name: &str, spec: ServiceSpec) {
        let update = ServiceUpdate::to(&self.service(name).unwrap(), spec);
        let now = self.0.now;
        self.0.write(|draft, _| service::update(draft, update, now)).unwrap();
    }

    pub(super) fn remove_by_hand(&mut self, name: &str) {
        let id = self.service(name).unwrap().id.to_string();
        self.0.write(|draft, _| service::remove(draft, &id)).unwrap();
        self.0.run(10 * SECOND).unwrap();
    }

    /// Returns the images in the record of the volume `data`.
    pub(super) fn writers_of_data(&self) -> Vec<&str> {
        let claim = self.0.state.claim("shop_data", 1).unwrap();
        claim.writers.iter().map(|writer| writer.image.as_str()).collect()
    }

    /// Runs a one-off command to its end, and checks that its task waits for the capture.
    fn run_command_after_snapshot(&mut self, service: ServiceSpec) {
        let image = image_of(&service).to_owned();
        self.create_by_hand(command_of(service));
        self.work_until_swapping();
        assert!(!self.active_images().contains(&image.as_str()));

        self.finish_work(|_| false);
        assert_eq!(self.writers_of_data().last(), Some(&image.as_str()));
    }
}

#[test]
fn the_undo_of_a_deploy_returns_the_data_from_before_its_one_off_migration() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.run_command_after_snapshot(db(2));
    shop.remove_by_hand("db-run");
    let before_command = shop.history().remove(0).snapshots.remove(0);
    assert!(before_command.outside_release && before_command.is_ready);

    assert_eq!(shop.upgrade_to(&[db(2)]).snapshots[0].images, ["db:2"]);
    let restored = shop.undo(0).restored_volumes;

    assert_eq!(restored[0].captured_at_ns, before_command.captured_at_ns);
    assert_eq!(shop.writers_of_data(), ["db:1"]);
}

#[test]
fn a_migration_without_volumes_is_undone_in_the_database_that_it_depends_on() {
    let web = |image| with_key(after(spec("web", image), "db", DependencyCondition::Healthy), true);
    let mut shop = Shop::with_data(&[db(1), web("web:1")]);
    shop.run_command_after_snapshot(web("web:2"));
    shop.remove_by_hand("web-run");
    let before_command = shop.history().remove(0).snapshots.remove(0);

    shop.upgrade_to(&[web("web:2")]);

    assert_eq!(shop.undo(0).restored_volumes[0].captured_at_ns, before_command.captured_at_ns);
}

#[test]
fn a_restart_of_the_old_image_does_not_make_migrated_data_its_own() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.run_command_after_snapshot(db(2));
    shop.remove_by_hand("db-run");
    let before_command = shop.history().remove(0).snapshots.remove(0);

    let mut restarted = db(1);
    restarted.task.force_update = 1;
    shop.update_by_hand("db", restarted);
    shop.finish_work(|_| false);
    assert_eq!(shop.writers_of_data(), ["db:1", "db:2", "db:1"]);
    shop.upgrade_to(&[db(2)]);

    assert_eq!(shop.undo(0).restored_volumes[0].captured_at_ns, before_command.captured_at_ns);
}

#[test]
fn the_attempt_after_a_rollback_has_a_snapshot_of_the_old_image() {
    let web = |image, has_key: bool| {
        let mut web = after(spec("web", image), "db", DependencyCondition::Healthy);
        web.update = Some(UpdateConfig { order: UpdateOrder::StartFirst, ..Default::default() });
        web.options.snapshot = has_key.then_some(true);
        web
    };

    // The old task outlives the image `slow`, which fails while it starts.
    for (image, had_key) in [("slow", true), ("slow", false), ("broken", false)] {
        let mut shop = Shop::with_data(&[db(1), web("web:1", had_key)]);
        shop.0.agents.set_behaviour("slow", Behaviour::Slow);
        shop.start(&[web(image, true)]);
        for _ in 0..6 {
            shop.work(&|_| false);
        }
        shop.report_slow_tasks(TaskState::Failed, "its migration has failed");
        assert_eq!(shop.finish_work(|_| false).outcome, "rolled back");
        assert!(shop.writers_of_data().contains(&image));

        let retry = shop.start(&[web(image, true)]);

        assert_eq!(retry.snapshots[0].images, ["db:1", "web:1"], "{image}, {had_key}");
    }
}

#[test]
fn a_command_cannot_pose_as_a_service_of_another_stack() {
    let mut foreign = spec("db", "db:9");
    foreign.annotations = Annotations::named("blog_db");
    let mut shop = Shop::with_data(&[db(1)]);
    shop.create_by_hand(foreign);

    let posing = |version| {
        let mut job = command_of(db(version));
        job.annotations.name = format!("shop_run{version}");
        job.annotations.labels.insert(one_off::ORIGIN_LABEL.to_owned(), "blog_db".to_owned());
        job
    };
    for version in [2, 3] {
        shop.create_by_hand(posing(version));
        shop.0.run(10 * SECOND).unwrap();
    }

    assert!(shop.0.state.operations().is_empty());
}

#[test]
fn a_one_off_migration_is_undone_without_a_deploy() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.run_command_after_snapshot(db(2));
    shop.remove_by_hand("db-run");

    let undo = shop.undo(0);

    assert_eq!((undo.rollback_to, undo.restored_volumes.len()), (1, 1));
    assert_eq!(shop.writers_of_data(), ["db:1"]);
}

#[test]
fn an_undo_returns_the_record_with_the_data_before_any_task_starts_on_it() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.upgrade_to(&[db(2)]);
    assert_eq!(shop.writers_of_data(), ["db:1", "db:2"]);

    // A task that has started would record its image by itself.
    shop.0.agents.set_behaviour("db:1", Behaviour::Slow);
    shop.undo_as(&ADMIN, 0).unwrap();
    for _ in 0..10 {
        shop.work(&|_| false);
    }

    assert_eq!(shop.0.state.tasks().count(TaskState::Running), 0);
    assert_eq!(shop.writers_of_data(), ["db:1"]);
}

#[test]
fn snapshots_that_fail_do_not_displace_a_good_one() {
    let mut shop = Shop::with_data(&[db(1)]);
    for version in 2..15 {
        shop.update_by_hand("db", db(version));
        shop.finish_work(|_| version > 2);
    }

    assert!(shop.history()[0].snapshots[0].is_ready);
}

#[test]
fn a_command_of_the_running_image_takes_no_snapshot() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.create_by_hand(command_of(db(1)));
    shop.0.run(10 * SECOND).unwrap();

    assert_eq!(shop.active_images(), ["db:1", "db:1"]);
    assert!(shop.0.state.operations().is_empty());
}

#[test]
fn an_update_by_hand_waits_for_its_snapshot_and_can_be_undone() {
    let mut shop = Shop::with_data(&[db(1)]);
    shop.update_by_hand("db", db(2));
    shop.work_until_swapping();
    assert_eq!(shop.active_images(), ["db:1"]);

    assert_eq!(shop.finish_work(|_| false).snapshots.len(), 1);
    assert_eq!(shop.image("db"), "db:2");

    shop.undo(0);
    assert_eq!(shop.image("db"), "db:1");
}

#[test]
fn an_upgrade_after_the_removal_of_its_service_has_a_snapshot_and_a_first_start() {
    let mut shop = Shop::with_data(&[db(1), spec("web", "web:1")]);
    shop.remove_by_hand("db");

    shop.0.agents.set_behaviour("db:2", Behaviour::Slow);
    assert_eq!(shop.start(&[db(2)]).snapshots[0].images, ["db:1"]);
    for _ in 0..10 {
        shop.work(&|_| false);
    }
    assert!(is_first_start(&shop.0.state, &shop.service("db").unwrap()));

    shop.0.agents.set_behaviour("db:2", Behaviour::Runs);
    shop.finish_work(|_| false);
    assert_eq!(shop.undo(1).restored_volumes.len(), 1);
    assert_eq!(shop.image("db"), "db:1");
}

#[test]
fn an_earlier_image_on_restored_data_is_a_downgrade() {
    let mut shop = Shop::with_data(&[db(1)]);
    let written = types::writer::ServiceImage { service: "shop_db".into(), image: "db:2".into() };
    let claim = Claim::clone(shop.0.state.claim("shop_data", 1).unwrap());
    shop.0.update(Claim { writers: vec![written.restored_at(shop.0.now)], ..claim }).unwrap();

    shop.0.leader = AllStages::new(&shop.0.state, shop.0.now);
    shop.0.run(10 * SECOND).unwrap();

    let managers = monitoring::problems::Managers::default();
    let problems = monitoring::problems::list(&shop.0.state, &managers, shop.0.now);
    assert!(problems.iter().any(|problem| problem.kind == "image-downgraded"), "{problems:?}");
}

#[test]
fn a_restart_on_data_that_a_command_has_migrated_is_a_downgrade_until_the_next_update() {
    let restart = |shop: &mut Shop| {
        let mut spec = ServiceSpec::clone(&shop.service("db").unwrap().spec);
        spec.task.force_update += 1;
        shop.update_by_hand("db", spec);
        shop.finish_work(|_| false);

        let managers = monitoring::problems::Managers::default();
        let problems = monitoring::problems::list(&shop.0.state, &managers, shop.0.now);
        problems.iter().any(|problem| problem.kind == "image-downgraded")
    };
    let mut shop = Shop::with_data(&[db(1)]);
    assert!(!restart(&mut shop));

    shop.run_command_after_snapshot(db(2));
    shop.remove_by_hand("db-run");
    assert!(restart(&mut shop));
    assert!(!restart(&mut shop));
}
