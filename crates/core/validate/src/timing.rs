//! Validates the timing options of a service: schedule, dependencies and deadlines.

use std::collections::BTreeSet;

use calendar::Calendar;
use cluster_state::State;
use types::options::{Dependency, DependencyCondition, Schedule};
use types::service::UpdateOrder;
use types::{ServiceSpec, Timestamp, defaults};

use crate::names::is_service_name;
use crate::problem::Check;

/// The maximum number of finished runs that a schedule keeps.
pub const SCHEDULE_HISTORY_MAX: u32 = 1_000;

/// The maximum number of dependencies of a service.
pub const DEPENDENCIES_MAX: usize = 64;

/// Checks schedule, start order and deadlines.
pub(crate) fn check_timing(check: &mut Check, spec: &ServiceSpec) {
    if let Some(schedule) = &spec.options.schedule {
        check.require(
            spec.mode.is_job(),
            "options.schedule",
            format_args!(
                "a schedule runs jobs, and this is a {} service: use mode replicated-job or \
                 global-job, or leave the schedule out",
                spec.mode.name()
            ),
        );
        check_schedule(check, schedule);
    }

    check_dependencies(check, spec);
    check.require(
        !spec.mode.is_job() || spec.options.progress_deadline.is_none(),
        "options.progress_deadline",
        "a job is not updated slot by slot, so there is no progress to wait for; leave this out",
    );
    check.require(
        spec.mode.is_job() || spec.options.job_deadline.is_none(),
        "options.job_deadline",
        "only a job can have a deadline: use mode replicated-job or global-job",
    );
}

fn check_schedule(check: &mut Check, schedule: &Schedule) {
    // The cron expression and the time zone are checked separately, so that each problem is
    // reported under its own path.
    let cron = Schedule::of(schedule.cron.clone());
    match Calendar::of(&cron) {
        Err(error) => check.fail("options.schedule.cron", error),
        Ok(calendar) => check.require(
            calendar.next_after(Timestamp::ZERO).is_some(),
            "options.schedule.cron",
            format_args!(
                "{:?} never fires: there is no such date, correct its day, month or year",
                schedule.cron
            ),
        ),
    }

    let zone = Schedule { time_zone: schedule.time_zone.clone(), ..Schedule::of("* * * * *") };
    if let Err(error) = Calendar::of(&zone) {
        check.fail("options.schedule.time_zone", error);
    }

    check.require(
        schedule.history <= SCHEDULE_HISTORY_MAX,
        "options.schedule.history",
        format_args!(
            "{} runs: the most that are kept are {SCHEDULE_HISTORY_MAX}",
            schedule.history
        ),
    );
}

fn check_dependencies(check: &mut Check, spec: &ServiceSpec) {
    let wanted = &spec.options.depends_on;
    check.require(
        wanted.len() <= DEPENDENCIES_MAX,
        "options.depends_on",
        format_args!("{} services: the most is {DEPENDENCIES_MAX}", wanted.len()),
    );

    let own_name = &spec.annotations.name;
    let mut seen = BTreeSet::new();
    for (index, Dependency { service, .. }) in wanted.iter().enumerate() {
        let path = format!("options.depends_on[{index}]");
        check.require(
            is_service_name(service),
            &path,
            format_args!("{service:?} is not the name of a service"),
        );
        check.require(
            !service.eq_ignore_ascii_case(own_name),
            &path,
            "a service cannot wait for itself",
        );
        check.require(
            seen.insert(service.to_lowercase()),
            &path,
            format_args!("service {service} is there twice"),
        );
    }
}

/// Checks against the cluster state that the schedule is due again, that dependencies form no
/// cycle, and that existing dependencies can meet their conditions. A dependency need not exist
/// yet, because the services of a compose file are created in any order.
pub(crate) fn check_timing_refs(check: &mut Check, view: &State, spec: &ServiceSpec) {
    let schedule = spec.options.schedule.as_ref();
    if let Some(calendar) = schedule.and_then(|s| Calendar::of(s).ok()) {
        check.require(
            calendar.next_after(view.time()).is_some(),
            "options.schedule.cron",
            "it is never due again: its year is over",
        );
    }

    for (index, dependency) in spec.options.depends_on.iter().enumerate() {
        let path = format!("options.depends_on[{index}]");
        check_condition(check, &path, view, dependency);
        if let Some(cycle) = cycle(view, spec, dependency) {
            check.fail(
                &path,
                format_args!("the services would wait for one another for ever: {cycle}"),
            );
        }
    }
}

fn check_condition(check: &mut Check, path: &str, view: &State, dependency: &Dependency) {
    let name = &dependency.service;
    let Some(other) = view.services().by_name(name).next() else {
        return;
    };

    let (kind, instead) = if other.spec.mode.is_job() {
        ("a job", DependencyCondition::Completed)
    } else {
        ("not a job", DependencyCondition::Healthy)
    };
    check.require(
        [instead, DependencyCondition::Started].contains(&dependency.condition),
        path,
        format_args!(
            "service {name} is {kind} and never {}: write {name}:{instead}",
            dependency.condition
        ),
    );
}

/// Returns the dependency cycle that starts with `first`, if there is one.
fn cycle(view: &State, spec: &ServiceSpec, first: &Dependency) -> Option<String> {
    let own_name = spec.annotations.name.to_lowercase();
    let mut seen = BTreeSet::new();
    let mut paths = vec![vec![first.service.clone()]];
    while let Some(path) = paths.pop() {
        let name = path.last()?.to_lowercase();
        if name == own_name {
            let names: Vec<&str> =
                [&spec.annotations.name].into_iter().chain(&path).map(String::as_str).collect();
            return Some(names.join(" -> "));
        }
        if !seen.insert(name.clone()) {
            continue;
        }

        let next = view.services().by_name(&name).next();
        for dependency in next.iter().flat_map(|service| &service.spec.options.depends_on) {
            let mut longer = path.clone();
            longer.push(dependency.service.clone());
            paths.push(longer);
        }
    }
    None
}

/// Warns if stopping an old task could exhaust the progress deadline.
pub(crate) fn warn_deadline(check: &mut Check, spec: &ServiceSpec) {
    let Some(deadline) = spec.options.progress_deadline.filter(|d| !d.is_zero()) else {
        return;
    };

    let order = spec.update.map_or(UpdateOrder::default(), |update| update.order);
    let grace = spec
        .task
        .container()
        .and_then(|container| container.stop_grace_period)
        .unwrap_or(defaults::STOP_GRACE_PERIOD);
    check.require(
        order == UpdateOrder::StartFirst || grace < deadline,
        "options.progress_deadline",
        format_args!(
            "{} seconds: the old task alone may take {} seconds to stop, so updates can fail \
             for no other reason; allow more",
            deadline.as_secs(),
            grace.as_secs()
        ),
    );
}
