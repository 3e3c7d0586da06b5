//! Races between an engine and the records of its attached containers, against a fake engine.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, mpsc};

use dataplane::{ATTACHMENT_OPTION, AttachmentHandler, LazyPlane, TRY_AGAIN};
use executor::{Attacher, BoxFuture, ExecError};
use fake_engine::{Container, DEADLINE, FakeEngine, Model};
use overlay::{DirectoryEntry, NetworkUpdate, NodeNetworks, attached_network_name};
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use types::{Attachment, Meta, Network, NetworkId, NetworkSpec, NodeId, TaskId};

use super::AttachmentRequest;
use super::reconcile::run_with;
use crate::engine::Engine;
use crate::networks::Networks;

/// The network's DNS server.
const RESOLVER: &str = "10.9.0.1";

fn network() -> Arc<Network> {
    let mut spec = NetworkSpec::default();
    spec.annotations.name = "front".into();
    Arc::new(Network {
        id: NetworkId::MIN,
        meta: Meta::default(),
        spec,
        driver_state: None,
        ipam: None,
        pending_delete: false,
    })
}

/// The endpoint option of container `cN`, which was created under that name.
fn option(n: u8) -> String {
    let request = AttachmentRequest {
        network: network().id.to_string(),
        container: format!("c{n}"),
        name: format!("c{n}"),
        resolver: RESOLVER.to_owned(),
        ..AttachmentRequest::default()
    };
    json!(request).to_string()
}

/// The running container `cN`, with the endpoint `eN` on the network.
fn container(n: u8) -> Container {
    let endpoint = json!({
        "EndpointID": format!("e{n}"),
        "IPAddress": format!("10.9.0.{}", 10 + n),
        "DriverOpts": {ATTACHMENT_OPTION: option(n)},
    });
    Container {
        id: format!("c{n}"),
        name: format!("c{n}"),
        status: "running",
        restart_policy: "always",
        networks: [(attached_network_name(&network()), endpoint)].into_iter().collect(),
        ..Container::default()
    }
}

/// Fake managers that store records, publish them to the node, and report each call to the test.
#[derive(Debug)]
struct Managers {
    /// Endpoints with the names of their containers.
    records: Mutex<Vec<(String, String)>>,
    state: watch::Sender<Option<NodeNetworks>>,
    calls: mpsc::Sender<String>,
}

impl Managers {
    fn record(&self, endpoint: &str, name: Option<&str>) {
        let mut records = self.records.lock().unwrap();
        records.retain(|(known, _)| known != endpoint);
        records.extend(name.map(|name| (endpoint.to_owned(), name.to_owned())));
        let entry = |(n, (endpoint, name)): (u8, &(String, String))| {
            let entry = DirectoryEntry {
                ports: Vec::new(),
                node: NodeId::MIN,
                host: None,
                task: TaskId::MIN,
                name: name.clone(),
                service: String::new(),
                aliases: Vec::new(),
                virtual_ip: None,
                serves: true,
                is_fallback: false,
                is_given_up: false,
                member: String::new(),
                has_nameservers: false,
                hostname: String::new(),
                container: String::new(),
                stack: String::new(),
                answers_probes: true,
                endpoint: endpoint.clone(),
            };
            (Ipv4Addr::new(10, 9, 0, n), entry)
        };
        let mut attached = NodeNetworks::new(NodeId::MIN);
        attached.apply(NetworkUpdate::Joined { network: network(), vxlan_port: 4789 });
        attached.apply(NetworkUpdate::Changed {
            network: network().id,
            entries: (10..).zip(&*records).map(entry).collect(),
            gone: Vec::new(),
        });
        self.state.send_replace(Some(attached));
    }
}

impl Attacher for Managers {
    fn find<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<Network>, ExecError>> {
        Box::pin(async { Ok(None) })
    }

    fn attach(
        &self,
        wanted: Attachment,
    ) -> BoxFuture<'_, Result<(TaskId, Vec<String>), ExecError>> {
        self.record(&wanted.endpoint, Some(&wanted.name));
        let call = format!("attach {} as {}", wanted.endpoint, wanted.name);
        let _test_may_be_over = self.calls.send(call);
        Box::pin(async { Ok((TaskId::MIN, vec!["10.9.0.10/24".to_owned()])) })
    }

    fn detach<'a>(&'a self, endpoint: &'a str) -> BoxFuture<'a, Result<(), ExecError>> {
        self.record(endpoint, None);
        let _test_may_be_over = self.calls.send(format!("detach {endpoint}"));
        Box::pin(async { Ok(()) })
    }
}

/// A node's attachments between a fake engine and fake managers.
struct Node {
    runtime: Runtime,
    engine: FakeEngine,
    client: Engine,
    networks: Arc<Networks>,
    managers: Arc<Managers>,
    calls: mpsc::Receiver<String>,
}

impl Node {
    /// A node that does not follow its engine yet, and has no records.
    fn new(containers: Vec<Container>) -> Self {
        let (runtime, engine) = (Runtime::new().unwrap(), FakeEngine::start().unwrap());
        engine.with(|model| model.containers = containers);
        let client = Engine::connect(engine.host().parse().unwrap());
        let client = runtime.block_on(client).unwrap();
        // An engine that is reached over TCP gets no data plane, so the kernel is left alone.
        let plane = LazyPlane::default();
        let networks = Networks::start(&client, &plane, "/unused".as_ref());
        let networks = Arc::new(runtime.block_on(networks));
        let (sender, calls) = mpsc::channel();
        let managers = Arc::new(Managers {
            records: Mutex::default(),
            state: watch::Sender::new(Some(NodeNetworks::new(NodeId::MIN))),
            calls: sender,
        });
        networks.attachments.set_attacher(managers.clone());
        Self { runtime, engine, client, networks, managers, calls }
    }

    fn follow(&self) {
        let (networks, state) = (self.networks.clone(), self.managers.state.subscribe());
        self.runtime.spawn(run_with(networks, self.client.clone(), state));
        self.engine.wait_until("a stream of events", Model::has_listeners);
    }

    /// Asserts the next call to the managers, so any other call before it fails the test.
    #[track_caller]
    fn expect(&self, call: &str) {
        assert_eq!(self.calls.recv_timeout(DEADLINE).as_deref(), Ok(call));
    }

    /// Calls the driver as the engine does when container `cN` starts.
    fn begin(&self, n: u8) {
        let (endpoint, option) = (format!("e{n}"), option(n));
        let begun = self.networks.attachments.begin(&endpoint, &option);
        self.runtime.block_on(begun).unwrap();
    }

    fn wait_running(&self) {
        let is_running = |model: &Model| model.containers[0].status == "running";
        self.engine.wait_until("the start", is_running);
    }
}

#[test]
fn a_container_that_is_still_listed_under_its_old_name_gets_the_new_one() {
    let node = Node::new(vec![container(1)]);
    node.follow();
    node.expect("attach e1 as c1");
    node.engine.with(|model| {
        let renamed = &mut model.containers[0];
        (renamed.old_name, renamed.name) = (Some("c1".into()), "new".into());
        model.publish("container", "rename", "c1", &json!({}));
    });
    node.expect("attach e1 as new");
}

#[test]
fn a_failed_inspection_is_repeated_and_does_not_hold_up_other_containers() {
    let node = Node::new(vec![container(1), container(2)]);
    // Inject more faults than the node retries without a delay: each change of its records triggers
    // a reconciliation.
    for _ in 0..2 {
        node.engine.refuse("GET /containers/c1/json", 500, "busy");
        node.engine.lose_response("GET /containers/c1/json");
        node.engine.lose_request("GET /containers/c1/json");
    }
    node.follow();
    node.expect("attach e2 as c2");
    node.expect("attach e1 as c1");
    assert!(node.engine.used_all_faults());
}

#[test]
fn a_stale_inspection_does_not_bring_a_deleted_endpoint_back() {
    let node = Node::new(Vec::new());
    node.follow();
    let inspection = node.engine.hold_response("GET /containers/c1/json");
    node.engine.with(|model| {
        model.containers = vec![container(1), container(2)];
        model.publish("container", "rename", "c1", &json!({}));
    });
    inspection.wait_reached();
    node.engine.with(|model| model.containers.remove(0));
    node.runtime.block_on(node.networks.attachments.end("e1"));
    node.expect("detach e1");
    drop(inspection);
    node.expect("attach e2 as c2");
}

#[test]
fn keeps_records_of_new_endpoints_and_removes_stale_records() {
    let node = Node::new(Vec::new());
    node.begin(1);
    node.expect("attach e1 as c1");
    node.managers.record("e2", Some("c2"));
    node.follow();
    node.expect("detach e2");
}

#[test]
fn corrects_an_outdated_container_name_after_the_start() {
    let renamed = |status| Container { name: "new".into(), status, ..container(1) };
    let node = Node::new(vec![renamed("created")]);
    node.engine.lose_request("GET /containers/json");
    node.begin(1);
    node.expect("attach e1 as c1");
    // The detach call for this stale record shows that the initial reconciliation has run.
    node.managers.record("e2", Some("c2"));
    node.follow();
    node.expect("detach e2");
    node.engine.with(|model| {
        model.containers = vec![renamed("running")];
        let about = json!({"name": attached_network_name(&network()), "container": "c1"});
        model.publish("network", "connect", "n", &about);
    });
    node.expect("attach e1 as new");
}

/// A container whose restart failed because no manager answered.
fn stranded(status: &'static str) -> Container {
    let mut stranded = container(1);
    stranded.networks[&attached_network_name(&network())] = json!({});
    (stranded.status, stranded.error) = (status, format!("no manager answers; {TRY_AGAIN}"));
    stranded
}

#[test]
fn retries_a_failed_restart_after_the_engine_gives_up() {
    let node = Node::new(vec![stranded("restarting")]);
    let inspection = node.engine.hold_response("GET /containers/c1/json");
    node.follow();
    inspection.wait_reached();
    node.engine.with(|model| model.containers[0].status = "exited");
    drop(inspection);
    node.wait_running();
}

#[test]
fn retries_a_failed_restart_despite_lost_requests() {
    let node = Node::new(vec![stranded("exited")]);
    node.engine.lose_request("GET /containers/c1/json");
    node.engine.lose_request("POST /containers/c1/start");
    node.follow();
    node.wait_running();
    assert!(node.engine.used_all_faults());
}

#[test]
fn updates_dns_of_a_container_whose_start_event_was_missed() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("c1/resolv.conf");
    std::fs::create_dir(dir.path().join("c1")).unwrap();
    std::fs::write(&file, "nameserver 127.0.0.11\n").unwrap();
    let node = Node::new(Vec::new());
    node.follow();
    node.engine.with(|model| {
        model.end_streams();
        model
            .containers
            .push(Container { resolv_conf: file.display().to_string(), ..container(1) });
    });
    node.engine.wait_until("a new stream", Model::has_listeners);
    let expected = format!("nameserver {RESOLVER}\nnameserver 127.0.0.11\n");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), expected);
    node.expect("attach e1 as c1");
}
