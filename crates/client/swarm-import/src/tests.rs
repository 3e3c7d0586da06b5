//! Cases that the integration tests lack: newer engines, old specs and stale node records.

use serde_json::{Value, json};
use wire::swarm::v1::proposed_change::Change;

use crate::plan::{Plan, Verdict};
use crate::source::Swarm;
use crate::{convert, nodes, secrets};

fn swarm(services: Vec<Value>) -> Swarm {
    Swarm {
        networks: vec![
            json!({"Name": "front", "Id": "n1", "Driver": "overlay"}),
            json!({"Name": "shared", "Id": "n2", "EnableIPv4": false}),
            json!({"Name": "ingress", "Id": "n3", "Ingress": true}),
        ],
        services,
        ..Swarm::default()
    }
}

fn on_network(name: &str, id: &str) -> Value {
    json!({"Spec": {"Name": name, "Networks": [{"Target": id}]}})
}

fn report(plan: &Plan) -> String {
    plan.items.iter().map(|item| item.report(true)).collect()
}

#[test]
fn every_setting_is_imported_or_reported() {
    let every = include_str!("../../../codec/docker-json/src/read/every-key.json");
    let mut spec: Value = serde_json::from_str(every).unwrap();
    spec["Networks"] = Value::Null;
    spec["TaskTemplate"]["Networks"] = json!([{"Target": "n1"}]);
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["New"] = json!({"On": 1, "Off": false});
    let output = convert::all(&swarm(vec![json!({"Spec": spec})]))[2].report(true);
    let unknown: Vec<_> = output.lines().filter(|l| l.contains("unknown")).collect();
    assert!(output.starts_with("would create") && unknown.len() == 1, "{output}");
    assert!(unknown[0].contains("TaskTemplate.ContainerSpec.Mounts[0].New.On "));
}

#[test]
fn a_refusal_propagates_only_to_dependents() {
    let services = [("a", "n1"), ("b", "n2"), ("c", "gone")];
    let swarm = swarm(services.map(|(name, id)| on_network(name, id)).into());
    let mut plan = Plan::new(convert::all(&swarm), &[], &[]).unwrap();
    assert!(!plan.apply_refusals(&["service front: no".into()]));
    assert_eq!(plan.changes().len(), 2, "{}", report(&plan));
    assert!(report(&plan).contains("service b: it needs network shared"));
    assert!(plan.apply_refusals(&["network front: a: b".into()]));
    assert_eq!(plan.items[0].verdict, Verdict::Refused("a: b".into()));
    assert_eq!(plan.changes(), []);

    let named = Plan::new(convert::all(&swarm), &["a".into()], &[]).unwrap();
    let expected = "would create network front\nwould create service a\n";
    assert_eq!(report(&named), expected);
    assert!(Plan::new(convert::all(&swarm), &[], &["front".into()]).is_err());
}

#[test]
fn a_secret_with_a_driver_is_refused() {
    let swarm = Swarm {
        secrets: vec![json!({"Spec": {"Name": "pw", "Driver": {"Name": "vault"}}})],
        ..Swarm::default()
    };
    let output = convert::all(&swarm)[0].report(true);
    assert!(output.contains("cannot import secret pw: its value comes from a secret driver"));
}

#[test]
fn a_service_waits_for_the_machine_and_the_volumes_that_have_its_data() {
    let import = |mode: &str, kind: &str, source: &str| {
        let container = json!({"Mounts": [{"Type": kind, "Source": source, "Target": "/data"}]});
        let spec = json!({"Mode": {mode: {}}, "TaskTemplate": {"ContainerSpec": container}});
        let swarm = Swarm {
            services: vec![json!({"ID": "s1", "Spec": spec})],
            nodes: vec![json!({"ID": "n2", "Description": {"Hostname": "two"}})],
            tasks: vec![json!({"ServiceID": "s1", "NodeID": "n2"})],
            ..Swarm::default()
        };

        let Some(Change::Service(spec)) = convert::all(&swarm).remove(0).change else {
            panic!("{source} is refused");
        };
        let mut task = spec.task.unwrap();
        let mount = &docker_cli::spec::build::container_mut(&mut task).unwrap().mounts[0];
        let is_external = (mount.volume_options.iter())
            .any(|options| options.labels.contains_key(types::claim::EXTERNAL_LABEL));
        (is_external, task.placement.unwrap_or_default().constraints.concat())
    };

    let on_two = || "node.hostname==two".to_owned();
    assert_eq!(import("Replicated", "volume", "data"), (true, on_two()));
    assert_eq!(import("Replicated", "bind", "/srv/db"), (false, on_two()));
    for (mode, kind, source) in [
        ("Replicated", "bind", "/var/run/docker.sock"),
        ("Replicated", "volume", "scratch-{{.Task.ID}}"),
        ("Global", "volume", "data"),
    ] {
        assert_eq!(import(mode, kind, source), (false, String::new()), "{source}");
    }
}

#[test]
fn keeps_allocated_ports() {
    let port = |published: u32| json!({"TargetPort": 80, "PublishedPort": published});
    let service = json!({
        "Spec": {"EndpointSpec": {"Ports": [port(0), port(8080), port(0)]}},
        "Endpoint": {"Ports": [port(8080), port(30000), port(30001)]},
    });
    let item = convert::all(&swarm(vec![service])).pop().unwrap();
    let Some(Change::Service(spec)) = item.change else {
        panic!("{item:?}");
    };
    let ports = spec.endpoint.unwrap().ports;
    let published: Vec<_> = ports.iter().map(|port| port.published_port).collect();
    assert_eq!(published, [30000, 8080, 30001]);
}

#[test]
fn prefers_the_node_record_that_is_not_down() {
    let node = |state: &str, labels: Value| {
        let (status, spec) = (json!({"State": state}), json!({"Labels": labels}));
        json!({"Description": {"Hostname": "w"}, "Status": status, "Spec": spec})
    };
    let (old, new) = (node("down", json!({"a": "1"})), node("ready", json!({})));
    assert!(nodes::by_hostname(&[new, old.clone()]).is_empty());
    assert_eq!(nodes::by_hostname(&[old])["w"]["a"], "1");
}

#[test]
fn rejects_a_truncated_secret_value() {
    let frames = b"\x01\0\0\0\0\0\0\x02a\0\x02\0\0\0\0\0\0\x01!\x01\0\0\0\0\0\0\x01b";
    assert_eq!(secrets::stdout(frames).unwrap(), b"a\0b");
    for length in [3, 9, frames.len() - 1] {
        assert_eq!(secrets::stdout(&frames[..length]), None);
    }
}
