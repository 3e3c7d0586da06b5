//! The lines of services, for sequences of progress reports.

use super::super::layout::logged;
use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn version(index: u64) -> Option<api::Version> {
    Some(api::Version { index })
}

fn row(short: &str, planned: Action) -> Row {
    let before = (planned != Action::Create)
        .then(|| api::Service { spec_version: version(1), ..<_>::default() });
    Row { planned: Some(planned), ..Row::new("shop", &format!("shop_{short}"), before.as_ref()) }
}

fn report(phase: Phase, spec_version: u64) -> ServiceProgress {
    ServiceProgress {
        phase: phase.into(),
        converged: phase == Phase::Converged,
        spec_version: version(spec_version),
        tasks_desired: 2,
        tasks_running: if phase == Phase::Converged { 2 } else { 1 },
        monitor_ns: 5_000_000_000,
        ..<_>::default()
    }
}

fn line(all: &[Row], at: usize, seconds: u32) -> String {
    logged(&all[at].status(all, SECOND * seconds)).unwrap_or_default()
}

#[test]
fn a_new_service_is_done_only_after_its_monitor_period() {
    let mut all = [row("web", Action::Create)];
    assert_eq!(line(&all, 0, 0), "");
    all[0].apply_report(report(Phase::Converging, 1), SECOND);
    assert_eq!(line(&all, 0, 1), "shop_web: starting, 1/2 running");
    all[0].apply_report(report(Phase::Converged, 1), SECOND * 2);
    assert_eq!(line(&all, 0, 6), "shop_web: verifying, 2/2 running");
    assert_eq!(line(&all, 0, 7), "shop_web: converged, 2/2 running");
}

#[test]
fn a_service_whose_update_is_not_sent_yet_is_never_shown_as_done() {
    let mut all = [row("migrate", Action::Update), row("web", Action::Update)];
    all[1].awaits = vec!["shop_migrate".into()];
    for row in &mut all {
        row.apply_report(report(Phase::Converged, 1), SECOND);
    }
    assert_eq!(line(&all, 1, 60), "shop_web: waiting for migrate");
    all[0].apply_report(report(Phase::Failed, 2), SECOND);
    let outcome = |at: usize| all[at].final_status(&all, false).verb;
    assert_eq!([outcome(0), outcome(1)], ["failed", "not deployed"]);
}

#[test]
fn a_chain_of_dependencies_is_shortened_to_its_first_link() {
    let mut all = [row("migrate", Action::Create), row("web", Action::Create)];
    let mut shown = |reason: &str| {
        let blocked_by = reason.to_owned();
        let progress = report(Phase::Converging, 1);
        all[1].apply_report(ServiceProgress { blocked_by, ..progress }, SECOND);
        line(&all, 1, 1)
    };
    for reason in [
        "waits for service shop_migrate, which does not exist",
        "waits for service shop_migrate to be completed: 0 of 1 tasks are, shop_migrate.0 is new: \
         waits for service shop_db, which does not exist",
    ] {
        assert_eq!(shown(reason), "shop_web: waiting for migrate");
    }
    for lasting in [
        "waits for service other, which does not exist",
        "waits for service shop_migrate to be healthy, but it is a job",
        "no suitable node",
    ] {
        assert!(shown(lasting).ends_with(lasting), "{lasting}");
    }
    let retry = shown("trying again after a failure: task: non-zero exit (3)");
    assert!(retry.ends_with("retrying after exit code 3"), "{retry}");
}

#[test]
fn a_rollback_tells_the_service_that_failed_from_the_others() {
    let mut all = [row("web", Action::Update), row("worker", Action::Update)];
    for (row, phase) in all.iter_mut().zip([Phase::Paused, Phase::Converged]) {
        row.apply_report(report(phase, 2), SECOND);
        row.apply_report(report(Phase::Updating, 3), SECOND);
    }
    assert_eq!(line(&all, 0, 1), "shop_web: updating, 0/2 up to date", "it may have been scaled");

    for row in &mut all {
        row.is_release_undone = true;
    }
    assert_eq!(line(&all, 0, 1), "shop_web: rolling back, 0/2 up to date");
    for row in &mut all {
        row.apply_report(report(Phase::Converged, 3), SECOND);
    }
    let outcome = |at: usize| {
        let status = all[at].final_status(&all, false);
        (status.mark, status.verb)
    };
    assert_eq!(outcome(0), (Mark::Failed, "rolled back"));
    assert_eq!(outcome(1), (Mark::Undone, "rolled back"));
}

#[test]
fn an_earlier_rollback_is_not_taken_for_one_of_this_deploy() {
    let earlier = Some(api::UpdateStatus {
        state: UpdateState::RollbackCompleted.into(),
        started_at: Some(<_>::default()),
        ..<_>::default()
    });
    let mut all = [row("web", Action::Keep)];
    if let Some(before) = &mut all[0].before {
        before.update_status.clone_from(&earlier);
    }
    let progress = ServiceProgress { update_status: earlier, ..report(Phase::Converged, 1) };
    all[0].apply_report(progress, SECOND);
    assert_eq!(all[0].final_status(&all, true).verb, "unchanged");
}

#[test]
fn a_service_that_is_replaced_is_followed_under_its_new_id() {
    let mut all = [row("seed", Action::Update)];
    all[0].apply_report(report(Phase::Removed, 0), SECOND);
    assert!(all[0].is_missing());
    all[0].set_service(api::Service { id: "new".into(), ..<_>::default() });
    let progress = ServiceProgress { service_id: "new".into(), ..report(Phase::Converging, 1) };
    all[0].apply_report(progress, SECOND);
    all[0].apply_report(report(Phase::Removed, 0), SECOND);
    assert_eq!(line(&all, 0, 1), "shop_seed: starting, 1/2 running");
}

#[test]
fn a_service_that_was_rolled_back_is_not_called_paused() {
    let paused = "update paused due to failure or early termination of task c79f (web.2): it is \
                  failed: task: non-zero exit (3)";
    assert_eq!(undone_cause(paused), "task web.2 failed: exit code 3");
    assert_eq!(undone_cause("no progress"), "no progress");
}

#[test]
fn a_service_that_waits_for_its_data_is_never_shown_as_done() {
    let mut all = [Row { planned: None, awaits_data: true, ..row("db", Action::Update) }];
    all[0].apply_report(report(Phase::Converged, 1), SECOND);
    assert_eq!(line(&all, 0, 60), "shop_db: waiting for the snapshots to be restored");

    let stopped =
        ServiceProgress { tasks_desired: 0, tasks_running: 0, ..report(Phase::Converged, 2) };
    all[0].apply_report(stopped, SECOND);
    assert_eq!(line(&all, 0, 60), "shop_db: stopped, until its data and dependencies are back");

    // The restore fails, and the newer version starts again.
    all[0].apply_report(report(Phase::Converged, 3), SECOND);
    let outcome = logged(&all[0].final_status(&all, false));
    assert_eq!(outcome.unwrap(), "shop_db: not rolled back, 2/2 running");
}

#[test]
fn a_wait_that_lasts_shows_its_limit() {
    let mut all = [row("web", Action::Update)];
    let wait_limit = "waiting up to 2 minutes for its checks".to_owned();
    let progress = ServiceProgress { wait_limit, ..report(Phase::Updating, 2) };
    all[0].apply_report(progress.clone(), SECOND);
    assert!(!line(&all, 0, 10).contains("up to 2 minutes"));

    all[0].apply_report(progress, 12 * SECOND);
    assert!(line(&all, 0, 20).ends_with("; waiting up to 2 minutes for its checks"));
    assert!(!all[0].final_status(&all, false).detail.contains("up to 2 minutes"));
}
