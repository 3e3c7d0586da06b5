//! Cases that are hard to produce with real engines: common ID prefixes, and nodes that are down.

use cluster_state::{Action, Draft, Object, Step};
use control::crud;
use serde_json::json;
use types::node::{NodeDescription, NodeStatus};
use types::task::ContainerStatus;
use types::{Annotations, NodeId, ServiceSpec, TaskId, Timestamp};

use super::*;
use crate::Query;
use crate::events::EventFilter;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Host name, version of the agent, state, and the id of the container of the node's task.
const NODES: [(&str, Option<&str>, NodeState, &str); 4] = [
    ("new", Some(VERSION), NodeState::Ready, "cafe01"),
    ("old", Some(VERSION), NodeState::Ready, "cafe02"),
    ("stock", None, NodeState::Ready, "db0003"),
    ("lost", Some(VERSION), NodeState::Down, "000004"),
];

fn draft() -> Draft {
    let mut draft = Draft::new(&State::default(), Timestamp::from_secs(100));
    let mut entropy = types::entropy::SeededEntropy::new(1);
    for (hostname, version, state, container) in NODES {
        let mut description =
            NodeDescription { hostname: hostname.into(), ..NodeDescription::default() };
        let label = version.map(|v| (types::EngineLabel::Agent.key().into(), v.into()));
        description.engine.labels.extend(label);
        let node = Node {
            description: Some(description.into()),
            status: NodeStatus { state, ..NodeStatus::default() },
            ..Node::new(NodeId::random(&mut entropy), <_>::default())
        };
        let spec =
            ServiceSpec { annotations: Annotations::named(hostname), ..ServiceSpec::default() };
        let mut task = Task::new(TaskId::random(&mut entropy), spec);
        (task.node_id, task.status.state) = (Some(node.id), TaskState::Running);
        task.status.container = Some(Box::new(ContainerStatus {
            container_id: container.into(),
            ..ContainerStatus::default()
        }));
        crud::create(&mut draft, node, State::nodes).unwrap();
        let create = Action::Create(Object::from(task));
        draft.add(Step::unguarded(create)).unwrap();
    }
    draft
}

#[test]
fn resolves_remote_container_only_if_unambiguous() {
    let state = draft().finish().2;
    let chosen = |wanted: &str, local: Option<Value>| {
        let task = choose(wanted, candidates(&state, wanted), local.as_ref());
        task.map(|task| task.map(|task| id(task)))
    };
    let local = |id: &str, name: &str| Some(json!({"Id": id, "Name": name}));
    assert_eq!(chosen("db00", None), Ok(Some("db0003")));
    assert_eq!(chosen("db00", local("db0003", "/x")), Ok(Some("db0003")));
    assert_eq!(chosen("db", None), Ok(None));
    assert_eq!(chosen("cafe", local("77", "/cafe")), Ok(None));
    assert!(chosen("cafe", None).is_err());
    assert!(chosen("db00", local("db0077", "/x")).is_err());
}

#[test]
fn unreachable_node_error_names_the_reason() {
    let state = draft().finish().2;
    let asked = |id| reachable(&state, candidates(&state, id)[0].node_id).map_err(|e| e.message);
    assert_eq!(asked("cafe01"), Ok("new"));
    assert!(asked("db0003").unwrap_err().contains("is a stock"));
    assert_eq!(asked("000004"), Err("node lost is down".into()));
}

#[test]
fn filters_rows_without_duplicates() {
    let state = Arc::new(draft().finish().2);
    let local_node = find::object(state.nodes(), "new").unwrap().id;
    let listed = |query: &str| {
        let listing = Listing::new(state.clone(), &Query::parse(query))?;
        let local = listing.engine_path(local_node).map(|_| json!({"Id": "local"}));
        let rows = listing.rows(
            Some((local_node, Vec::from_iter(local))),
            <_>::default(),
            Timestamp::ZERO,
        );
        let mut ids: Vec<_> = rows.map(|r| r["Id"].as_str().unwrap().to_owned()).collect();
        ids.sort();
        Ok::<_, ApiError>(ids.join(" "))
    };
    for (query, expected) in [
        ("", "cafe02 db0003 local"),
        ("limit=3", "000004 cafe02 db0003"),
        (r#"filters={"status":["dead"]}"#, "000004 local"),
        (r#"filters={"node":["old"]}"#, "cafe02"),
        (r#"filters={"name":["^/sto"]}"#, "db0003 local"),
        (r#"filters={"is-task":["false"]}"#, "local"),
        (r#"filters={"volume":["data"]}"#, "local"),
    ] {
        assert_eq!(listed(query).as_deref(), Ok(expected), "{query}");
    }
    for wrong in ["limit=x", r#"filters={"x":[]}"#, r#"filters={"node":["x"]}"#] {
        assert!(listed(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn containers_have_events_only_in_the_cluster_view_and_not_twice() {
    let (_, commit, state) = draft().finish();
    let mut selection = EventFilter::new(&Query::default(), false).unwrap();
    let starts = |of: &EventFilter| {
        let lines = of.lines(&commit, &state);
        lines.matches(r#""Action":"start""#).count()
    };
    assert_eq!(starts(&selection), 0);
    selection.add_containers(Some(find::object(state.nodes(), "new").unwrap().id));
    assert_eq!(starts(&selection), NODES.len() - 1);
}
