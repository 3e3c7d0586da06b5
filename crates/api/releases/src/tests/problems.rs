//! The problems that failing releases, jobs and services cause, and when they end.

use monitoring::problems::Managers;
use test_cluster::Timing;
use types::options::{Concurrency, MissedRuns, Schedule};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Returns the kinds of the problems that do not follow from another.
fn kinds(shop: &Shop) -> String {
    let managers = Managers { has_quorum: true, ..Managers::default() };
    let problems = monitoring::problems::list(&shop.0.state, &managers, shop.0.now);
    problems
        .into_iter()
        .filter(|problem| problem.cause.is_empty())
        .map(|problem| problem.kind)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Checks the problems several times during each run, for half an hour.
#[track_caller]
fn assert_lasts(shop: &mut Shop, expected: &str) {
    for _ in 0..90 {
        shop.0.run(20 * SECOND).unwrap();
        assert_eq!(kinds(shop), expected);
    }
}

/// Returns a job that is due every ten minutes.
fn scheduled(image: &str, concurrency: Concurrency) -> ServiceSpec {
    let mut job = migration(image);
    job.options.schedule = Some(Schedule {
        cron: "*/10 * * * *".to_owned(),
        time_zone: String::new(),
        concurrency,
        missed: MissedRuns::Skip,
        history: 3,
    });
    job
}

fn shop_with(job: ServiceSpec) -> Shop {
    let mut shop = Shop::new();
    shop.0.agents.timing.run = MINUTE;
    shop.0.agents.set_behaviour("slow", Behaviour::Slow);
    shop.deploy(&[job]);
    shop
}

#[test]
fn a_job_that_fails_in_any_way_is_a_problem_until_a_run_succeeds() {
    let mut with_deadline = scheduled("hangs", Concurrency::Forbid);
    with_deadline.options.job_deadline = Some(MINUTE);
    let mut with_retries = scheduled("broken", Concurrency::Forbid);
    with_retries.task.restart = None;

    for (job, kind) in [
        (scheduled("broken", Concurrency::Forbid), "job-failed"),
        (scheduled("broken", Concurrency::Allow), "job-failed"),
        (with_retries, "job-failed"),
        (with_deadline, "job-failed"),
        (scheduled("slow", Concurrency::Forbid), "job-failed"),
        (scheduled("hangs", Concurrency::Replace), "job-failed"),
        (scheduled("hangs", Concurrency::Forbid), "job-skipped"),
    ] {
        let mut shop = shop_with(job);
        shop.0.run(21 * MINUTE).unwrap();
        assert_lasts(&mut shop, kind);

        shop.deploy(&[scheduled("schema:1", Concurrency::Replace)]);
        shop.0.run(22 * MINUTE).unwrap();
        assert_lasts(&mut shop, "");
    }
}

#[test]
fn a_run_with_an_unknown_outcome_is_a_problem() {
    let mut job = scheduled("hangs", Concurrency::Forbid);
    job.task.restart = None;
    let mut shop = shop_with(job);
    let runs = |state: &State| state.tasks().iter().any(|t| t.status.state == TaskState::Running);
    shop.0.run_until(runs).unwrap();

    let task = shop.0.state.tasks().iter().next().unwrap().clone();
    let status = Box::new(types::TaskStatus {
        state: TaskState::Shutdown,
        stated_reason: Some(types::TaskReason::Interrupted),
        ..task.status.clone()
    });
    shop.0.act(Action::Report { task: task.id, status }).unwrap();
    shop.0.run(10 * SECOND).unwrap();

    assert_eq!(shop.0.state.tasks().len(), 1);
    assert_eq!(kinds(&shop), "job-failed");
}

#[test]
fn a_run_that_was_missed_is_a_problem_and_a_new_schedule_is_not() {
    let mut job = scheduled("schema:1", Concurrency::Forbid);
    let mut shop = shop_with(job.clone());
    assert_lasts(&mut shop, "");

    job.options.schedule.as_mut().unwrap().cron = "0 * * * *".to_owned();
    shop.deploy(&[job]);
    assert_lasts(&mut shop, "");

    let next_hour = shop.0.now.secs().next_multiple_of(3_600);
    shop.0.now = Timestamp::from_secs(next_hour).plus(5 * MINUTE);
    assert_lasts(&mut shop, "job-skipped");
    shop.0.run(30 * MINUTE).unwrap();
    assert_eq!(kinds(&shop), "");
}

#[test]
fn a_failed_release_is_a_problem_until_the_next_one_succeeds() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    shop.deploy(&[spec("web", "broken")]);
    shop.0.run(10 * MINUTE).unwrap();
    assert_lasts(&mut shop, "release-failed");

    shop.deploy(&[spec("web", "app:2")]);
    assert_eq!(kinds(&shop), "");
}

#[test]
fn a_crash_every_hour_is_a_problem_until_an_update() {
    let mut shop = Shop::new();
    shop.0.agents.timing.run = 60 * MINUTE;
    shop.deploy(&[spec("web", "broken")]);
    shop.0.run(200 * MINUTE).unwrap();
    assert_lasts(&mut shop, "crash-loop");

    shop.deploy(&[spec("web", "app:2")]);
    assert_eq!(kinds(&shop), "");
}

#[test]
fn a_finished_setup_is_no_problem_unless_it_has_a_route() {
    let mut shop = Shop::new();
    let mut setup = once(spec("setup", "schema:1"));
    shop.deploy(&[setup.clone()]);
    assert_lasts(&mut shop, "");

    setup.options.routes.insert("shop".to_owned(), "shop.test:80".parse().unwrap());
    let mut service = Service::clone(&shop.service("setup").unwrap());
    service.spec = setup.into();
    shop.0.update(service).unwrap();
    assert!(kinds(&shop).contains("replicas-missing"));
}

#[test]
fn a_first_deploy_is_a_problem_only_once_it_stops_making_progress() {
    for (specs, patience) in [
        (vec![spec("web", "slow")], 10 * MINUTE),
        (vec![migration("hangs"), migrated(spec("web", "app:1"))], 30 * MINUTE),
    ] {
        let mut shop = Shop::new();
        shop.0.agents.set_timing("slow", Timing { pull: 600 * MINUTE, ..Timing::default() });
        shop.start(&specs);
        shop.0.run(2 * MINUTE).unwrap();
        assert_eq!(kinds(&shop), "");

        shop.0.run(patience).unwrap();
        assert_ne!(kinds(&shop), "");
    }
}

#[test]
fn a_slow_start_after_a_crash_is_a_problem() {
    let mut shop = Shop::new();
    shop.deploy(&[spec("web", "app:1")]);
    shop.0.agents.set_timing("app:1", Timing { start: 5 * MINUTE, ..Timing::default() });
    shop.0.agents.set_behaviour("app:1", Behaviour::Crashes);
    shop.0.run(2 * MINUTE).unwrap();
    assert_eq!(kinds(&shop), "replicas-missing");
}

#[test]
fn a_failed_release_names_its_cause_and_itself() {
    let mut shop = Shop::new();
    shop.0.agents.set_behaviour("typo", Behaviour::Missing);
    shop.deploy(&[spec("web", "app:1")]);
    shop.deploy(&[spec("web", "typo")]);

    let problems = monitoring::problems::list(&shop.0.state, &Managers::default(), shop.0.now);
    let failed = problems.iter().find(|problem| problem.kind == "release-failed").unwrap();
    let context = monitoring::context::Context::of(&shop.0.state, failed);
    assert_eq!(context.cause.unwrap(), "service shop_web: No such image: typo");
    assert_eq!(context.release.unwrap(), "2 of stack shop, by ann");
}
