//! Races between a node and its engine. The node is a real one with a cluster socket; the engine is
//! a fake, so each test decides the order of events.

use std::io::Write;
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, ensure};
use fake_engine::{FakeEngine, Model};
use integration::{Cluster, Docker, Problems, expect_problems};
use serde_json::{Value, json};

use crate::support::SOON;

const CREATE: &str = "POST /containers/create";
const SPEC: &str = r#"{"Image": "app"}"#;

struct Node {
    cluster: Cluster,
    socket: Docker,
    engine: FakeEngine,
}

impl Node {
    fn start() -> Result<Self> {
        // The fake engine cannot carry networks.
        expect_problems(&[Problems::Kind("node-network")]);
        let (engine, mut cluster) = (FakeEngine::start()?, Cluster::loopback("docker")?);
        let socket = Docker(cluster.dir().join("view"));
        let api = format!("--api={},cluster", socket.0.display());
        let local = format!("--api={}", cluster.dir().join("local").display());
        cluster.form_with(1, 0, &[&api, &local, "--docker-host", &engine.host()])?;
        Ok(Self { cluster, socket, engine })
    }

    /// Sends a request, checks the response status, and returns the body.
    fn ask(&self, request: &str, body: &str, expected: u16) -> Result<Value> {
        let (status, answer) = self.socket.http(request, body)?;
        ensure!(status == expected, "{request}: {status} {answer}");
        Ok(answer)
    }

    fn create(&self, name: &str, expected: u16) -> Result<Value> {
        self.ask(&format!("{CREATE}?name={name}"), SPEC, expected)
    }

    /// Waits until the node watches the engine's only container, and checks that the cluster holds
    /// its name.
    fn wait_adopted(&self, name: &str) -> Result<()> {
        self.engine.wait_until("its task", Model::has_waiters);
        let refusal = self.create(name, 409)?;
        ensure!(refusal.to_string().contains("on node n1"), "{refusal}");
        ensure!(self.engine.with(|model| model.created) == 1);
        Ok(())
    }
}

#[test]
fn the_engine_is_not_asked_to_delete_a_replicated_volume() -> Result<()> {
    let node = Node::start()?;
    for name in ["db", "plain"] {
        let home = node.cluster.dir().join(name);
        std::fs::create_dir(&home)?;
        let row = json!({
            "Name": name, "Driver": "local", "Mountpoint": home.join("_data"),
            "Labels": {}, "Options": {}, "Scope": "local",
        });
        node.engine.with(|model| model.volumes.push(row));
    }
    std::os::unix::fs::symlink("/nowhere", node.cluster.dir().join("db/swarmd-mirror"))?;
    let all = "POST /v1.44/volumes/prune?filters=%7B%22all%22%3A%5B%22true%22%5D%7D";
    // The fake engine answers every deletion that reaches it with 501.
    for (request, expected) in [
        ("DELETE /volumes/db", 409),
        (all, 409),
        ("POST /v1.41/volumes/prune", 409),
        ("DELETE /volumes/plain", 501),
        ("POST /v1.44/volumes/prune", 501),
    ] {
        let (status, answer) = Docker(node.cluster.dir().join("local")).http(request, "")?;
        ensure!(status == expected, "{request}: {status} {answer}");
    }
    Ok(())
}

#[test]
fn a_create_that_the_engine_refuses_frees_the_name_at_once() -> Result<()> {
    let node = Node::start()?;
    node.engine.refuse(CREATE, 400, "invalid mount");
    ensure!(node.create("web", 400)?["message"] == "invalid mount");
    node.create("web", 201)?;
    node.wait_adopted("web")
}

#[test]
fn a_container_whose_creation_was_not_answered_is_found() -> Result<()> {
    let node = Node::start()?;
    node.engine.lose_response(CREATE);
    let refusal = node.create("web", 503)?;
    ensure!(refusal.to_string().contains("may exist"), "{refusal}");
    node.wait_adopted("web")
}

#[test]
fn a_create_is_completed_although_its_client_goes_away() -> Result<()> {
    let node = Node::start()?;
    // The task is placed by then, and the container is not created yet.
    let image = node.engine.hold_response("GET /images/app/json");
    let mut client = UnixStream::connect(&node.socket.0)?;
    let head = format!("Content-Type: application/json\r\nContent-Length: {}", SPEC.len());
    write!(client, "{CREATE}?name=web HTTP/1.0\r\n{head}\r\n\r\n{SPEC}")?;
    image.wait_reached();
    drop(client);
    // This round trip gives the server time to notice the closed connection.
    node.ask("GET /nodes", "", 200)?;
    drop(image);
    node.wait_adopted("web")
}

#[test]
fn a_rename_that_the_engine_refuses_is_undone_in_the_cluster() -> Result<()> {
    let node = Node::start()?;
    node.create("old", 201)?;
    node.engine.refuse("POST /containers/*/rename", 500, "busy");
    node.ask("POST /containers/old/rename?name=new", "", 500)?;
    node.wait_adopted("old")?;
    node.create("new", 201).map(drop)
}

#[test]
fn the_name_of_a_removed_container_is_free_before_its_node_notices() -> Result<()> {
    let node = Node::start()?;
    let first = node.create("web", 201)?;
    node.wait_adopted("web")?;
    node.engine.with(|model| model.containers.clear());
    ensure!(node.create("web", 201)?["Id"] != first["Id"]);
    Ok(())
}

#[test]
fn a_container_keeps_its_name_while_its_engine_does_not_answer() -> Result<()> {
    let node = Node::start()?;
    let id = node.create("web", 201)?["Id"].clone();
    node.wait_adopted("web")?;
    node.engine.lose_request("GET /containers/*/json");
    node.wait_adopted("web")?;

    node.engine.lose_request("GET /containers/*/json");
    let inspect = format!("GET /containers/{}/json", id.as_str().context("no id")?);
    let shown = node.ask(&inspect, "", 200)?;
    ensure!(shown["Id"] == id && shown["Name"] == "/web", "{shown}");
    ensure!(node.engine.used_all_faults());
    Ok(())
}

#[test]
fn a_container_that_is_pruned_as_it_starts_is_created_again_for_the_same_task() -> Result<()> {
    let node = Node::start()?;
    let removing = "container is marked for removal and cannot be started";
    let start = "POST /containers/*/start";
    node.engine.refuse(start, 409, removing);
    let inspection = node.engine.hold_response("GET /containers/*/json");
    let create = "service create --detach --no-resolve-image --name=web app";
    crate::commands::ctl(&node.cluster, create)?.ok()?;
    inspection.wait_reached();
    ensure!(node.engine.used_all_faults(), "the start comes first");
    node.engine.with(|model| model.containers.clear());
    drop(inspection);
    node.cluster.wait_running(0, "web", 1, SOON)?;
    ensure!(node.cluster.list_tasks(0, "web")?.len() == 1);
    ensure!(node.engine.with(|model| model.created) == 2);
    Ok(())
}
