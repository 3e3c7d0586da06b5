//! What the console says about each application, and which remedies it offers.

use askama::Template;
use manager_client::worst_case::WorstCase;
use types::Timestamp;
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{self as pb, ReleaseState};

use super::history::failing;
use super::{ingress, sample};
use crate::pages::volumes::Storage;
use crate::pages::{Snapshot, cluster, problems, stacks};
use crate::view::{Cell, Part};
use crate::visitor::Account;

const HOUR_NS: u64 = 3_600_000_000_000;

/// The stack `shop`, whose one service and route work.
fn working() -> Snapshot {
    let mut snapshot = sample("shop");
    snapshot.now = Timestamp(10 * HOUR_NS);
    snapshot.status.has_quorum = true;
    snapshot.overview.services[0].running = 2;
    snapshot.ingress = ingress("shop");
    snapshot
}

fn cell(snapshot: &Snapshot, column: &str) -> Cell {
    let page = cluster::overview(snapshot, Vec::new(), None);
    let Part::Table(table) = &page.parts[1] else { panic!("the applications are not on top") };
    let index = table.columns.iter().position(|name| *name == column).unwrap();
    table.rows[0][index].clone()
}

fn status(snapshot: &Snapshot) -> String {
    let Cell { class, text, .. } = cell(snapshot, "Status");
    format!("{class}: {text}")
}

fn stack_page(snapshot: &Snapshot) -> String {
    let kept = snapshot.releases_of_failing.get("shop").cloned().unwrap_or_default();
    stacks::one(snapshot, "shop", &snapshot.ingress, &kept, &Storage::default()).render().unwrap()
}

fn latest(snapshot: &mut Snapshot) -> &mut pb::Release {
    &mut snapshot.releases_of_failing.get_mut("shop").unwrap()[0]
}

fn release(number: u64, state: ReleaseState) -> pb::ReleaseSummary {
    pb::ReleaseSummary {
        number,
        state: state.into(),
        revision: "f2d9040".into(),
        started_at_ns: 8 * HOUR_NS,
    }
}

#[test]
fn the_overview_shows_the_url_and_the_release_that_runs() {
    let mut snapshot = working();
    snapshot.overview.stacks.push(pb::StackSummary {
        name: "shop".into(),
        current: Some(release(4, ReleaseState::Deployed)),
        newest: Some(release(5, ReleaseState::RolledBack)),
        preview_of: String::new(),
    });

    assert_eq!(status(&snapshot), "badge good: healthy");
    assert_eq!(cell(&snapshot, "URL").href, "https://shop.test/shop");
    let shown = cell(&snapshot, "Release");
    assert_eq!(shown.text, "Release 4");
    assert_eq!(shown.note, "f2d9040 · 2 hours ago\nrelease 5 was rolled back");
}

#[test]
fn a_deploy_is_no_outage_until_a_task_fails_or_a_visitor_gets_an_error() {
    let mut snapshot = working();
    let newest = Some(release(1, ReleaseState::Deploying));
    snapshot.overview.stacks.push(pb::StackSummary {
        name: "shop".into(),
        newest,
        ..<_>::default()
    });
    snapshot.overview.services[0].running = 0;
    snapshot.overview.services[0].expected_missing = 2;
    snapshot.ingress.routes[0].ready_tasks = 0;
    assert_eq!(status(&snapshot), "badge busy: deploying");

    snapshot.ingress.routes[0].errors = 1;
    assert!(status(&snapshot).starts_with("badge bad"));

    snapshot.ingress.routes[0].errors = 0;
    snapshot.overview.services[0].expected_missing = 1;
    assert_eq!(status(&snapshot), "badge bad: down");
}

#[test]
fn a_failed_job_does_not_fail_a_stack_that_works() {
    let mut snapshot = working();
    snapshot.overview.services.push(pb::ServiceSummary {
        name: "shop_nightly".into(),
        stack: "shop".into(),
        mode: "replicated-job".into(),
        failed: 1,
        ..pb::ServiceSummary::default()
    });
    assert_eq!(status(&snapshot), "badge warn: job failed");
}

#[test]
fn a_rollback_of_the_stack_is_offered_only_if_it_can_help() {
    let offered = |change: fn(&mut Snapshot)| {
        let mut snapshot = failing();
        change(&mut snapshot);
        let page = stack_page(&snapshot);
        ["Roll back to release", "Roll back this service"].map(|button| page.contains(button))
    };

    assert_eq!(offered(|_| {}), [true, false]);
    assert_eq!(offered(|s| s.overview.tasks[0].lost = true), [false, false]);
    assert_eq!(offered(|s| latest(s).services.clear()), [false, false]);
    assert_eq!(offered(|s| latest(s).set_state(ReleaseState::Deploying)), [false, false]);
    let by_hand = |snapshot: &mut Snapshot| {
        snapshot.overview.services[0].is_changed_by_hand = true;
        snapshot.overview.services[0].can_roll_back = true;
    };
    assert_eq!(offered(by_hand), [false, true]);
}

#[test]
fn the_last_backup_says_when_a_drill_has_passed_and_that_one_has_failed() {
    let mut snapshot = working();
    snapshot.overview.drills.push(pb::DrillStatus {
        project: "shop".into(),
        last_pass_ns: 8 * HOUR_NS,
        restore_millis: 41_200,
        ..pb::DrillStatus::default()
    });
    let note = cell(&snapshot, "Last backup").note;
    assert!(note.contains("drill passed") && note.contains("restored in 42 s"), "{note}");

    snapshot.overview.drills[0].failure = "the command has exited with code 1".into();
    assert_eq!(cell(&snapshot, "Last backup").text, "drill failed");
    assert!(stack_page(&snapshot).contains("the command has exited with code 1"));
}

#[test]
fn a_drill_is_no_application_and_a_preview_comes_last() {
    let mut snapshot = working();
    for stack in ["7-shop", "drill-shop"] {
        let service = pb::ServiceSummary { stack: stack.into(), desired: 1, ..<_>::default() };
        snapshot.overview.services.push(service);
    }
    snapshot.overview.drills.push(pb::DrillStatus { project: "shop".into(), ..<_>::default() });
    snapshot.overview.stacks.push(pb::StackSummary {
        name: "7-shop".into(),
        preview_of: "shop".into(),
        ..pb::StackSummary::default()
    });

    let page = stacks::list(&snapshot, &snapshot.ingress);
    let Part::Table(table) = &page.parts[0] else { panic!("there is no table") };
    let names: Vec<_> = table.rows.iter().map(|row| [&row[0].text, &row[0].note]).collect();
    assert_eq!(names, [["shop", ""], ["7-shop", "preview of shop"]]);
}

#[test]
fn the_last_backup_is_that_of_the_worst_volume() {
    let shown = |volumes: &[(Status, u64)]| {
        let mut storage = Storage::default();
        for (index, (status, hour)) in volumes.iter().enumerate() {
            let location = pb::VolumeLocation { status: (*status).into(), ..<_>::default() };
            storage.volumes.push(pb::LocalVolume {
                name: index.to_string(),
                services: vec!["shop".into()],
                locations: vec![location],
                ..pb::LocalVolume::default()
            });
            storage.backups.extend((*hour > 0).then(|| pb::BackupHealth {
                volume: index.to_string(),
                last_success_ns: hour * HOUR_NS,
                ..pb::BackupHealth::default()
            }));
        }
        cell(&Snapshot { storage: Some(storage), ..working() }, "Last backup").text
    };

    assert_eq!(shown(&[(Status::Pinned, 7), (Status::Primary, 5)]), "5 hours ago");
    assert_eq!(shown(&[(Status::Pinned, 7), (Status::Preferred, 0)]), "3 hours ago");
    assert_eq!(shown(&[(Status::Pinned, 7), (Status::Pinned, 0)]), "incomplete");
    assert_eq!(shown(&[(Status::Pinned, 0)]), "none");
    assert_eq!(shown(&[]), "nothing to back up");
}

#[test]
fn the_worst_case_is_a_list_whose_names_stay_text() {
    let worst = WorstCase {
        hostname: "<blink>".into(),
        effects: vec!["route a.test fails".into(), "volume <blink> has no backup".into()],
        remedy: "set `x-backup`".into(),
        ..WorstCase::default()
    };
    let page = cluster::overview(&working(), Vec::new(), Some(worst)).render().unwrap();
    assert!(page.contains("<li>route a.test fails</li>") && page.contains("<code>x-backup</code>"));
    assert!(!page.contains("<blink>"), "{page}");
}

#[test]
fn a_muted_problem_is_marked_and_comes_after_the_others() {
    let mut snapshot = working();
    snapshot.muted_secs.insert("disk-full node n1".into(), 2 * 3_600);
    let problem = |name: &str| pb::Problem {
        kind: "disk-full".into(),
        object_kind: "node".into(),
        object_name: name.into(),
        ..pb::Problem::default()
    };

    let shown = problems::grouped(&snapshot, &[problem("n1"), problem("n2")]);
    let notes: Vec<_> = shown.iter().map(|problem| problem.subject.note.as_str()).collect();
    assert_eq!(notes, ["", "Muted: no alerts are sent for 2 hours"]);
}

#[test]
fn only_those_who_deploy_a_stack_may_change_its_variables_and_sync_it() {
    let mut snapshot = working();
    snapshot.variables.push(pb::StoredVariable { name: "DB_PASSWORD".into(), ..<_>::default() });
    snapshot.git_sources.push(pb::GitSource {
        stack: "shop".into(),
        status: "deployed".into(),
        deployed_commit: "0123456789abcdef".into(),
        ..pb::GitSource::default()
    });

    for (role, stack, may) in [
        ("viewer", None, false),
        ("deployer", Some("blog"), false),
        ("deployer", Some("shop"), true),
    ] {
        snapshot.account = Account::of(pb::UserSummary {
            name: "alice".into(),
            role: role.into(),
            stacks: stack.map(String::from).into_iter().collect(),
            ..pb::UserSummary::default()
        });
        let page = stack_page(&snapshot);
        assert!(page.contains("DB_PASSWORD") && page.contains(">0123456<"), "{page}");
        assert_eq!(["/stack/variable", "/stack/sync"].map(|path| page.contains(path)), [may; 2]);
    }
}
