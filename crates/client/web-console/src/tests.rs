//! Rendered pages, and the rules of the login.

use std::time::{Duration, Instant};

use askama::Template;
use http::{HeaderMap, Method};
use manager_client::worst_case::WorstCase;
use wire::swarm::v1 as pb;

use crate::login::Login;
use crate::pages::{Snapshot, cluster, workloads};
use crate::view::Page;
use crate::visitor::Account;

/// A cluster in which everything that users can name is called `name`.
fn sample(name: &str) -> Snapshot {
    let text = || name.to_owned();
    let mut snapshot = Snapshot::default();
    snapshot.overview.nodes.push(pb::NodeSummary {
        id: "n".into(),
        name: text(),
        state: "down".into(),
        message: text(),
        labels: [(text(), text())].into(),
        ..<_>::default()
    });
    snapshot.overview.services.push(pb::ServiceSummary {
        name: text(),
        stack: text(),
        image: text(),
        desired: 2,
        ..<_>::default()
    });
    snapshot.overview.tasks.push(pb::TaskSummary {
        id: "t".into(),
        name: text(),
        service: text(),
        state: "pending".into(),
        error: text(),
        ..<_>::default()
    });
    snapshot.events.push(pb::Event {
        name: text(),
        message: text(),
        ..<_>::default()
    });
    let point = |age| pb::UsagePoint {
        age,
        nano_cpus: 500_000_000,
        memory_bytes: 1 << 30,
    };
    snapshot.history = [5, 4, 1].map(point).into();
    snapshot
}

fn pages(snapshot: &Snapshot) -> [Page; 7] {
    let all = &snapshot.overview;
    let worst_case = WorstCase {
        line: format!("Worst case: if {} fails; run `this`", all.nodes[0].name),
        is_notable: true,
    };
    [
        cluster::overview(snapshot, Vec::new(), Some(worst_case)),
        cluster::nodes(snapshot),
        cluster::node(snapshot, &all.nodes[0]),
        workloads::stacks(snapshot),
        workloads::stack(snapshot, &all.services[0].stack),
        workloads::service(snapshot, &all.services[0], None, &[]),
        workloads::task(snapshot, &all.tasks[0], None),
    ]
}

#[test]
fn pages_are_rendered_as_recorded() {
    let [overview, .., service, _] = pages(&sample("web"));
    for (name, page) in [("overview", overview), ("service", service)] {
        let path = format!("{}/recorded/{name}.html", env!("CARGO_MANIFEST_DIR"));
        let html = page.render().unwrap();
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            std::fs::write(&path, &html).unwrap();
        }
        assert_eq!(html, std::fs::read_to_string(path).unwrap());
    }
}

#[test]
fn escapes_names_errors_and_log_lines() {
    for page in pages(&sample("\"x='<blink>")) {
        let html = page.render().unwrap();
        assert!(html.contains("blink"), "{html}");
        assert!(!html.contains("<blink") && !html.contains("\"x="), "{html}");
    }
    let line = crate::streams::line(&wire::api::LogMessage {
        data: "a\n\nevent: problem\rdata: b\n".into(),
        ..<_>::default()
    });
    assert_eq!(line.matches(['\n', '\r']).count(), 2);
}

#[test]
fn a_page_offers_only_what_its_visitor_may_use() {
    for (role, stack, buttons, has_logs) in [
        ("viewer", None, 0, false),
        ("deployer", Some("blog"), 0, false),
        ("deployer", Some("shop"), 2, true),
        ("admin", None, 2, true),
    ] {
        let mut snapshot = sample("shop_web");
        snapshot.overview.services[0].can_promote = true;
        snapshot.account = Account::of(pb::UserSummary {
            name: "alice".into(),
            role: role.into(),
            stacks: stack.map(String::from).into_iter().collect(),
            ..<_>::default()
        });
        let [_, _, node, .., service, _] = pages(&snapshot);
        assert_eq!(node.buttons.len(), usize::from(role == "admin"), "{role}");
        assert_eq!(service.buttons.len(), buttons, "{role}");
        assert_eq!(service.render().unwrap().contains("data-logs"), has_logs);
    }
}

#[test]
fn long_lists_come_in_pages() {
    let mut snapshot = sample("web");
    snapshot.events = vec![snapshot.events[0].clone(); 250];
    let mut page = cluster::events(&snapshot, "");
    page.paginate(usize::MAX, "id=");
    let html = page.render().unwrap();
    assert!(html.contains("201–250 of 250") && !html.contains("Next"));
}

#[test]
fn a_link_works_once_and_within_its_time() {
    let start = Instant::now();
    let mut login = Login::new(start).unwrap();
    let (token, late) = (login.token.clone(), start + Duration::from_secs(901));
    assert_eq!(login.redeem("", start), None);
    assert_eq!(login.redeem(&token, late), None);
    let cookie = login.redeem(&token, start).unwrap();
    assert_eq!(login.redeem(&token, start), None);
    let mut headers = HeaderMap::new();
    assert!(!login.has_cookie(&headers));
    headers.insert("cookie", cookie.parse().unwrap());
    assert!(login.has_cookie(&headers));
    assert!(!Login::new(start).unwrap().has_cookie(&headers));
}

#[test]
fn other_hosts_and_origins_are_refused() {
    let login = Login::new(Instant::now()).unwrap();
    let own = format!("{}:80", login.host);
    let is_same_origin = |method, host: &str, origin: Option<&str>| {
        let mut headers = HeaderMap::new();
        headers.insert("host", host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert("origin", format!("http://{origin}").parse().unwrap());
        }
        login.is_same_origin(&method, &headers)
    };
    assert!(
        is_same_origin(Method::GET, &own, None) && is_same_origin(Method::POST, &own, Some(&own))
    );
    assert!(!is_same_origin(Method::GET, "localhost:80", None));
    assert!(!is_same_origin(Method::POST, &own, None));
    assert!(!is_same_origin(
        Method::POST,
        &own,
        Some(&format!("{own}80"))
    ));
}
