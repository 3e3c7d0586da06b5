//! Tests how placement requirements are parsed, and that the leader accepts them.

use cluster_state::Draft;
use control::task::standalone::place;
use types::entropy::SeededEntropy;
use types::{Cluster, ClusterId, Entropy, TaskState};

use super::*;

/// A cluster whose only node has the label `size`.
fn draft() -> Draft {
    let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
    let cluster = Cluster {
        feature_level: types::level::NEWEST,
        ..Cluster::new(ClusterId::MIN, <_>::default())
    };
    control::crud::create(&mut draft, cluster, State::clusters).unwrap();
    let mut node = Node::new(NodeId::MIN, <_>::default());
    node.spec.annotations.labels.insert("size".into(), "xxl".into());
    control::crud::create(&mut draft, node, State::nodes).unwrap();
    draft
}

fn read(draft: &Draft, mut body: Value) -> Result<PlacementRequest> {
    body["Image"] = "busybox".into();
    PlacementRequest::read(draft.state(), &Query::default(), body, Timestamp::ZERO)
}

#[test]
fn translates_classic_expressions() {
    let draft = draft();
    for (variable, expected) in [
        ("constraint:size=xxl", "node.labels.size==xxl"),
        ("constraint:size=~x*", "node.labels.size==~x*"),
        ("constraint:zone!=/^eu=/", "engine.labels.zone!=/^eu=/"),
        ("constraint: node == n2", "node==n2"),
        ("constraint:node.role!=~manager", "node.role!=~manager"),
        ("affinity:container!=web*", "task!=web*"),
        ("affinity:service==db", "service==db"),
        ("affinity:com.a.tier!=~front", "container.labels.com.a.tier!=~front"),
    ] {
        let mut placement = read(&draft, json!({"env": ["A=b", variable]})).unwrap();
        let parsed = [placement.constraints().clone(), placement.spec.options.affinities.clone()];
        assert_eq!(parsed.concat(), [expected]);
        let body = placement.body(TaskId::MIN);
        assert_eq!((&body["Env"], &body["env"]), (&json!(["A=b"]), &Value::Null));
    }
    let labels = json!({"com.docker.swarm.affinities": r#"["image!=nginx", "container==db"]"#});
    let placement = read(&draft, json!({"Labels": labels})).unwrap();
    assert_eq!(placement.image_affinities[0].to_string(), "image!=nginx");
    assert_eq!(placement.colocate_with, ["db"]);
}

#[test]
fn rejects_invalid_requests_and_quotes_the_input() {
    for (body, expected) in [
        (json!({"Env": ["constraint:size"]}), r#""size" has no operator"#),
        (json!({"Env": ["constraint:size="]}), r#""size=" has no value"#),
        (json!({"Env": ["constraint:node.label.a=b"]}), "did you mean"),
        (json!({"Env": ["affinity:image==/(/"]}), "regular expression"),
        (json!({"Env": ["reschedule:on-node-failure"]}), "make a service"),
        (json!({"Env": "A=b"}), "Env: expected a list"),
        (json!({"Labels": {"com.docker.swarm.constraints": "a==b"}}), "expected JSON"),
        (json!({"HostConfig": {"Memory": "1g"}}), "HostConfig.Memory"),
    ] {
        let refusal = read(&draft(), body).unwrap_err().message;
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn leader_accepts_every_parsed_expression() {
    const PIECES: [&str; 12] =
        ["size", "node", "container", "=", "!", "~", "*", "/", " ", ".", "é", "\n"];
    let (entropy, mut taken) = (&mut SeededEntropy::new(1), 0);
    let mut draw = |below: usize| entropy.next_u64() as usize % below;
    for _ in 0..3_000 {
        let (kind, key) = (["constraint:", "affinity:"][draw(2)], PIECES[draw(3)]);
        let rest: String = (0..draw(6)).map(|_| PIECES[draw(PIECES.len())]).collect();
        let (mut draft, variable) = (draft(), format!("{kind}{key}{rest}"));
        if let Ok(placement) = read(&draft, json!({"Env": [variable]})) {
            let request = placement.request(draft.state());
            let placed = place(&mut draft, request, &mut SeededEntropy::new(1));
            assert!(placed.is_ok(), "{variable:?}: {placed:?}");
            taken += 1;
        }
    }
    assert!(taken > 50, "{taken}");
}

#[test]
fn reads_requirements_from_host_config() {
    let bound = |port: &str| json!([{"HostPort": port}, {"HostIp": "::", "HostPort": port}]);
    let host = json!({
        "PortBindings": {"80/tcp": bound("8080"), "53/udp": bound("53"), "1/tcp": bound("7-9")},
        "Memory": 64 << 20, "CpuQuota": 50_000, "NetworkMode": "container:vpn",
        "Binds": ["/etc/a:/a:ro", "data:/d", "/anonymous"], "VolumesFrom": ["db:ro"],
        "Mounts": [{"Type": "volume", "Source": "data"}, {"Type": "volume"}, {"Type": "tmpfs"}],
        "Links": ["only:name"],
    });
    let placement = read(&draft(), json!({"HostConfig": host})).unwrap();
    assert_eq!(
        placement.unschedulable("no node").message,
        "no node; the container needs port 53/udp, port 8080/tcp, 0.5 CPUs, 64 MiB"
    );
    assert_eq!(placement.colocate_with, ["db", "vpn"]);
    assert_eq!((placement.volumes, placement.paths), (vec!["data".into()], vec!["/etc/a".into()]));
    assert!(placement.engine_networks.is_empty());
}

#[test]
fn a_container_of_compose_replaces_the_one_with_its_number() {
    let mut draft = draft();
    let request = |draft: &Draft, values: [&str; 4]| {
        let labels: Value = COMPOSE_IDENTITY.into_iter().zip(values).collect();
        let placement = read(draft, json!({"Labels": labels})).unwrap();
        placement.request(draft.state())
    };
    let first = request(&draft, ["shop", "web", "1", "False"]);
    let id = place(&mut draft, first, &mut SeededEntropy::new(1)).unwrap();
    let mut task = Task::clone(draft.state().tasks().get(id).unwrap());
    (task.node_id, task.status.state) = (Some(NodeId::MIN), TaskState::Running);
    control::crud::run(&mut draft, cluster_state::Action::Update(task.into())).unwrap();
    assert_eq!(request(&draft, ["shop", "web", "1", "False"]).replaces, id.to_string());
    assert_eq!(request(&draft, ["shop", "web", "2", "False"]).replaces, "");
    assert_eq!(request(&draft, ["shop", "web", "1", "True"]).replaces, "");
}
