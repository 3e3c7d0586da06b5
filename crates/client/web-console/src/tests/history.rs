//! The pages about the past, and what the console says about a failing route.

use askama::Template;
use types::Timestamp;
use wire::api;
use wire::swarm::v1::{self as pb, ReleaseState};

use super::{ingress, sample};
use crate::pages::volumes::Storage;
use crate::pages::{Snapshot, cluster, history, problems, services, stacks};
use crate::reply::Fields;

const MARKUP: &str = "\"><script>alert(1)</script>";

/// A service whose tasks run, and whose requests all fail after release 4. Release 3 has undone 2.
pub(super) fn failing() -> Snapshot {
    let mut snapshot = sample("shop");
    snapshot.overview.services[0].running = 2;
    snapshot.ingress = ingress("shop");
    snapshot.ingress.routes[0].responses = 10;
    snapshot.ingress.routes[0].errors = 10;

    let release = |number| pb::Release {
        stack: "shop".into(),
        number,
        rollback_to: u64::from(number == 3),
        state: ReleaseState::Deployed.into(),
        services: vec![pb::ReleaseService {
            name: "shop".into(),
            action: pb::ReleaseAction::Update.into(),
            ..pb::ReleaseService::default()
        }],
        ..pb::Release::default()
    };
    snapshot.releases_of_failing.insert("shop".into(), [4, 3, 2, 1].map(release).into());
    snapshot
}

#[test]
fn a_service_is_not_healthy_while_its_route_fails() {
    let mut snapshot = failing();
    assert!(!services::list(&snapshot).render().unwrap().contains("healthy"));
    assert!(!cluster::overview(&snapshot, Vec::new(), None).render().unwrap().contains("1 / 1"));

    snapshot.ingress.routes[0].errors = 0;
    assert!(services::list(&snapshot).render().unwrap().contains("healthy"));
    assert!(cluster::overview(&snapshot, Vec::new(), None).render().unwrap().contains("1 / 1"));
}

#[test]
fn a_failure_offers_the_last_release_that_worked_and_none_that_was_undone() {
    let snapshot = failing();
    let problem = pb::Problem {
        kind: "route-failing".into(),
        object_kind: "route".into(),
        object_name: "shop.test/shop".into(),
        ..pb::Problem::default()
    };
    let shown = problems::grouped(&snapshot, &[problem]);
    assert!(shown[0].hint.contains("Release 4 of shop"));
    assert_eq!(shown[0].buttons[0].href, "/stack/rollback?id=shop&number=3");

    let kept = &snapshot.releases_of_failing["shop"];
    let page = stacks::one(&snapshot, "shop", &snapshot.ingress, kept, &Storage::default())
        .render()
        .unwrap();
    let offers = |number: u64| page.contains(&format!("rollback?id=shop&#38;number={number}"));
    assert_eq!([1, 2, 3, 4].map(offers), [true, false, true, false]);
}

#[test]
fn a_chart_places_requests_releases_and_outages_and_escapes_their_text() {
    let at = |hours: u64| Timestamp::from_secs(86_400 + hours * 3_600).0;
    let snapshot = Snapshot { now: Timestamp(at(24) - 1), ..sample("shop") };
    let traffic = pb::PastTraffic {
        intervals: vec![pb::RouteInterval {
            route: MARKUP.into(),
            start_ns: at(18),
            requests: 30,
            ..Default::default()
        }],
        releases: vec![pb::PastRelease { stack: MARKUP.into(), number: 7, started_ns: at(6) }],
        is_truncated: false,
    };
    let problem =
        Some(pb::Problem { critical: true, message: MARKUP.into(), ..Default::default() });
    let problems = vec![pb::PastProblem {
        problem,
        started_ns: at(12),
        seen_ns: at(15),
        ..Default::default()
    }];

    let past = pb::PastProblems { problems, is_truncated: false };
    let page = history::charts(&snapshot, &Fields::parse(b""), traffic, &past).render().unwrap();
    for shape in
        [r#"class="release" x="25.00%""#, r#"x="50.00%" width="12.50%""#, r#"x="75.00%" y="25.0%""#]
    {
        assert!(page.contains(shape), "{shape} in {page}");
    }
    assert!(!page.contains("<script>alert"));
}

#[test]
fn kept_lines_and_the_search_stay_text() {
    let messages = vec![api::LogMessage { data: MARKUP.into(), ..Default::default() }];
    let query = Fields::parse(format!("grep={MARKUP}&service={MARKUP}&stack={MARKUP}").as_bytes());
    let batches = [pb::KeptLines { messages, ..Default::default() }];
    let page = history::logs(&query, &batches, Some(MARKUP.into())).render().unwrap();
    assert!(page.contains("alert(1)") && !page.contains("<script>alert"));
}
