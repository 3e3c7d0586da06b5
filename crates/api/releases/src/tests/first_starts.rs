//! New tasks that do not pass their checks. The tests report the states of the image `slow`.

use monitoring::problems;
use monitoring::problems::Managers;
use test_cluster::status_report;
use types::container::Healthcheck;
use types::service::FailureAction;
use volume_claims::upgrades::{changes_image_on_data, is_first_start};

use super::*;

const ANSWERS_500: &str = "waiting for the check /, which answers 500 Internal Server Error";

fn database(image: &str) -> ServiceSpec {
    with_volume(spec("db", image), "data")
}

fn shop_with(specs: &[ServiceSpec]) -> Shop {
    let mut shop = Shop::new();
    shop.0.agents.set_behaviour("slow", Behaviour::Slow);
    shop.deploy(specs);
    shop
}

impl Shop {
    pub(super) fn report_slow_tasks(&mut self, state: TaskState, error: &str) {
        self.0.run(10 * SECOND).unwrap();
        for task in self.0.state.clone().tasks().iter() {
            if image_of(&task.service_spec) == "slow" && task.is_runnable() {
                self.0.act(status_report(task, state, Some(error), self.0.now)).unwrap();
            }
        }
    }

    /// Real nodes name the container of a task, which shows after a shutdown that it has run.
    fn report_containers(&mut self) {
        for task in self.0.state.clone().tasks().iter() {
            if task.status.state == TaskState::Running {
                let mut task = types::Task::clone(task);
                task.status.container = Some(Box::default());
                self.0.update(task).unwrap();
            }
        }
    }

    fn outcome_after(&mut self, seconds: u32) -> String {
        self.0.run(seconds * SECOND).unwrap();
        self.history().remove(0).outcome
    }

    fn is_first_start(&self, name: &str) -> bool {
        is_first_start(&self.0.state, &self.service(name).unwrap())
    }

    fn reports_downgrade(&self) -> bool {
        let problems = problems::list(&self.0.state, &Managers::default(), self.0.now);
        problems.iter().any(|problem| problem.kind == "image-downgraded")
    }
}

#[test]
fn failing_checks_undo_a_release_two_minutes_after_the_start_period() {
    for (test, error) in [("NONE", ANSWERS_500), ("CMD check", "")] {
        let mut shop = shop_with(&[spec("web", "app:1")]);
        let mut web = spec("web", "slow");
        web.task.container_mut().unwrap().healthcheck = Some(Healthcheck {
            test: test.split(' ').map(str::to_owned).collect(),
            start_period: Some(60 * SECOND),
            ..Healthcheck::default()
        });
        shop.start(&[web]);
        shop.report_slow_tasks(TaskState::Starting, error);

        assert_eq!(shop.outcome_after(175), "deploying");
        assert_eq!(shop.outcome_after(20), "rolled back");
        assert!(shop.history()[0].failure.contains("its checks keep failing"));
    }
}

#[test]
fn a_release_that_is_not_undone_or_waits_for_something_else_keeps_its_hour() {
    for (rolls_back, keeps_failure, error) in [
        (false, false, ANSWERS_500),
        (true, true, ANSWERS_500),
        (true, false, "the engine is away"),
    ] {
        let mut shop = shop_with(&[spec("web", "app:1")]);
        let mut request = shop.request(&[spec("web", "slow")]);
        request.policy.as_mut().unwrap().rolls_back = rolls_back;
        request.services[0].keeps_failure = keeps_failure;
        shop.send(&ADMIN, &request).unwrap();
        shop.report_slow_tasks(TaskState::Starting, error);
        assert_eq!(shop.outcome_after(3_000), "deploying");
    }
}

#[test]
fn the_release_waits_while_a_database_converts_its_data() {
    let mut shop = shop_with(&[database("db:1"), spec("web", "app:1")]);
    shop.start(&[database("slow"), spec("web", "slow")]);
    shop.report_slow_tasks(TaskState::Starting, ANSWERS_500);
    assert!(shop.is_first_start("db") && !shop.is_first_start("web"));
    assert_eq!(shop.outcome_after(3_000), "deploying");

    shop.report_slow_tasks(TaskState::Running, "");
    assert_eq!(shop.finish().outcome, "deployed");
    assert!(!shop.is_first_start("db"));
}

#[test]
fn a_conversion_that_outlasts_its_release_is_not_interrupted() {
    let mut shop = shop_with(&[database("db:1")]);
    shop.start(&[database("slow")]);
    shop.report_slow_tasks(TaskState::Starting, "");

    assert_eq!(shop.outcome_after(4_000), "failed");
    assert_eq!(shop.0.state.tasks().count(TaskState::Starting), 1);
}

#[test]
fn the_deadline_of_a_first_start_can_be_extended_or_turned_off() {
    for (deadline, expected) in [(7_200 * SECOND, true), (Duration::ZERO, false)] {
        let mut shop = shop_with(&[database("db:1")]);
        let mut upgraded = database("slow");
        upgraded.options.first_start_deadline = Some(deadline);
        shop.start(&[upgraded]);
        shop.report_slow_tasks(TaskState::Starting, "");

        assert_eq!(shop.is_first_start("db"), expected);
        assert_eq!(shop.outcome_after(4_000) == "deploying", expected);
    }
}

#[test]
fn half_converted_data_is_not_downgraded_by_this_release_or_the_next() {
    let mut shop = shop_with(&[database("db:1"), spec("web", "app:1")]);
    shop.start(&[database("slow"), spec("web", "app:2")]);
    shop.report_slow_tasks(TaskState::Failed, "its health check failed");

    let release = shop.finish();
    assert_eq!((&*release.outcome, state_of(&release, "db")), ("failed", MemberState::KeptForData));
    assert_eq!(shop.image("web"), "app:1");

    // Crashes push the first attempt out of the task history.
    for _ in 0..12 {
        shop.report_slow_tasks(TaskState::Failed, "task: non-zero exit (1)");
    }

    let mut corrected = database("slow");
    corrected.task.force_update = 1;
    shop.start(&[corrected]);
    shop.report_slow_tasks(TaskState::Starting, "");
    assert!(shop.is_first_start("db"));
    shop.report_slow_tasks(TaskState::Failed, "task: non-zero exit (1)");
    shop.finish();
    assert_eq!(image_of(&shop.service("db").unwrap().spec), "slow");
}

#[test]
fn only_an_accepted_rollback_downgrades_half_converted_data() {
    let mut shop = shop_with(&[database("db:1")]);
    shop.start(&[database("slow")]);
    shop.report_slow_tasks(TaskState::Failed, "its health check failed");
    shop.finish();

    let refused = shop.try_roll_back(false).unwrap_err().to_string();
    assert!(refused.contains("an earlier image starts on data"), "{refused}");

    shop.roll_back(&ADMIN, 1).unwrap();
    shop.finish();
    assert_eq!(shop.image("db"), "db:1");
}

#[test]
fn a_renamed_database_has_a_first_start_too() {
    let mut shop = shop_with(&[database("db:1")]);
    shop.start_and_remove(&[with_volume(spec("postgres", "slow"), "data")], "db");
    shop.report_slow_tasks(TaskState::Starting, "");
    assert!(shop.is_first_start("postgres"));

    shop.report_slow_tasks(TaskState::Failed, "its health check failed");
    assert_eq!((&*shop.outcome_after(10), shop.service("db")), ("failed", None));
}

#[test]
fn a_downgrade_is_a_problem_for_a_day() {
    let mut shop = shop_with(&[database("db:1"), spec("web", "app:1")]);
    shop.deploy(&[spec("web", "broken")]);
    assert!(!shop.reports_downgrade());

    assert_eq!(shop.deploy(&[database("broken")]).outcome, "rolled back");
    assert!(shop.reports_downgrade());
    shop.0.run(25 * 3_600 * SECOND).unwrap();
    assert!(!shop.reports_downgrade());
}

#[test]
fn a_conversion_that_is_killed_at_its_memory_limit_is_not_downgraded() {
    let mut shop = shop_with(&[database("db:1")]);
    shop.start(&[database("slow")]);
    shop.report_slow_tasks(TaskState::Failed, "killed for using more memory than its limit");

    let release = shop.finish();
    assert_eq!((&*release.outcome, state_of(&release, "db")), ("failed", MemberState::KeptForData));
}

#[test]
fn another_image_on_a_tmpfs_or_on_another_subpath_is_no_upgrade() {
    let in_memory = |image| {
        let mut spec = database(image);
        let volume = spec.task.container_mut().unwrap().mounts[0].volume.get_or_insert_default();
        volume.driver.get_or_insert_default().options =
            ["type", "device"].map(|key| (key.to_owned(), "tmpfs".to_owned())).into();
        spec
    };
    let at = |image, subpath: &str| {
        let mut spec = database(image);
        let volume = spec.task.container_mut().unwrap().mounts[0].volume.get_or_insert_default();
        volume.subpath = subpath.to_owned();
        spec
    };
    let is_upgrade = |old, new| changes_image_on_data(&State::default(), &old, &new);

    assert!(!is_upgrade(in_memory("db:1"), in_memory("db:2")));
    assert!(!is_upgrade(at("db:1", "pg1"), at("db:2", "pg12")));
    assert!(is_upgrade(at("db:1", "pg1"), at("db:2", "")));
}

#[test]
fn a_deploy_of_an_earlier_image_is_a_downgrade() {
    for (images, is_downgrade) in [
        (&["db:11.8", "db:10.11"][..], true),
        (&["db:v16.10-alpine", "docker.io/library/db:16.9"], true),
        (&["db:jammy", "db:noble", "db:jammy"], true),
        (&["db:8412345", "db:1.4.0"], false),
        (&["db:9", "db:10"], false),
        (&["db:16.2", "db:16"], false),
        (&["db:2", "other:1"], false),
        (&["db:noble", "db:jammy"], false),
    ] {
        let mut shop = Shop::new();
        for image in images {
            shop.deploy(&[database(image)]);
            shop.report_containers();
        }
        assert_eq!(shop.reports_downgrade(), is_downgrade, "{images:?}");
    }
}

#[test]
fn the_image_of_a_removed_service_tells_a_downgrade() {
    for (next, is_downgrade) in [("db:1", true), ("db:2", false), ("db:3", false)] {
        let mut shop = shop_with(&[database("db:2"), spec("web", "app:1")]);
        shop.start_and_remove(&[], "db");
        shop.finish();

        let notes = shop.deploy(&[database(next)]).notes.concat();

        assert_eq!(notes.contains("an earlier image starts"), is_downgrade, "{next}");
        assert_eq!(shop.reports_downgrade(), is_downgrade, "{next}");
    }
}

#[test]
fn the_failure_action_returns_a_database_only_if_the_new_image_has_refused_the_data() {
    for (error, image) in [("its health check failed", "slow"), ("exit code 1", "mariadb:10")] {
        let mut shop = shop_with(&[database("mariadb:10")]);
        let mut upgraded = database("slow");
        upgraded.update.get_or_insert_default().failure_action = FailureAction::Rollback;
        let update = ServiceUpdate::to(&shop.service("db").unwrap(), upgraded);
        let now = shop.0.now;
        shop.0.write(|draft, _| service::update(draft, update, now)).unwrap();

        shop.report_slow_tasks(TaskState::Failed, error);
        shop.0.run(10 * SECOND).unwrap();

        assert_eq!(image_of(&shop.service("db").unwrap().spec), image, "{error}");
    }
}

#[test]
fn a_failure_action_that_downgrades_an_application_is_reported() {
    let mut shop = shop_with(&[database("wiki:10")]);
    let mut upgraded = database("slow");
    upgraded.update.get_or_insert_default().failure_action = FailureAction::Rollback;
    shop.start(&[upgraded]);

    // The earlier image crashes on the data, until the task history has only its attempts.
    shop.0.agents.set_behaviour("wiki:10", Behaviour::Crashes);
    shop.report_slow_tasks(TaskState::Failed, "its health check failed");
    for seconds in [10, 3_000] {
        shop.0.run(seconds * SECOND).unwrap();
        assert!(shop.reports_downgrade(), "after {seconds} s");
    }
}

#[test]
fn an_upgrade_after_a_removal_has_a_first_start_and_replaces_the_remembered_image() {
    for (earlier, is_upgrade) in [("slow:1", true), ("tools", false)] {
        let mut shop = shop_with(&[database(earlier), spec("web", "app:1")]);
        shop.start_and_remove(&[], "db");
        shop.finish();

        shop.start(&[with_volume(spec("postgres", "slow"), "data")]);
        shop.report_slow_tasks(TaskState::Starting, "");
        assert_eq!(shop.is_first_start("postgres"), is_upgrade);

        shop.start_and_remove(&[], "postgres");
        shop.finish();
        let writers = &shop.0.state.claim("shop_data", 1).unwrap().former_writers;
        assert_eq!(writers.iter().any(|writer| writer.image == earlier), !is_upgrade);
    }
}
