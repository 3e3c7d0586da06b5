//! A node's permissions follow the cluster state, not its certificate. The certificate is renewed
//! when the two differ, or on request.

use node::{NodeConfig, Start};
use rpc::api::control_client::ControlClient;
use rpc::api::dispatcher_client::DispatcherClient;
use rpc::api::logs_client::LogsClient;
use rpc::api::watch_client::WatchClient;
use rpc::v1::cluster_client::ClusterClient;
use tonic::{Code, Status, Streaming};
use types::NodeRole;
use wire::{api, swarm::v1 as pb};

use crate::support::{
    Cluster, Machine, assert_refused, create, eventually, node, remove_node, running, set_role,
    spec, with_timeout,
};

/// Drains a stream and returns its final status.
async fn end_of<T: Send + 'static>(mut stream: Streaming<T>) -> Status {
    let end = async {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return Status::ok("an orderly end"),
                Err(status) => return status,
            }
        }
    };
    with_timeout("the end of the stream", end).await
}

#[tokio::test(flavor = "multi_thread")]
async fn demotion_denies_manager_calls_and_ends_open_streams() {
    const GONE: &str = "is not a manager any more";
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let web = create(&mut control, spec("web", 1)).await.unwrap();
    let (second, ready) = cluster.join("m2", NodeRole::Manager).await;
    cluster.voters(&cluster.first, 2).await;
    let channel = cluster.dial(second.credentials()).await;
    let id = ready.node_id.to_string();

    let mut watching = WatchClient::new(channel.clone());
    let watch = watching.watch(api::WatchRequest::default()).await;
    let watch = watch.unwrap().into_inner();
    let selector = api::LogSelector { service_ids: vec![web.id.clone()], ..Default::default() };
    let options = api::LogSubscriptionOptions { follow: true, ..Default::default() };
    let request = api::SubscribeLogsRequest { selector: Some(selector), options: Some(options) };
    let mut logs = LogsClient::new(channel.clone());
    let lines = logs.subscribe_logs(request).await.unwrap().into_inner();
    let request = pb::WatchServiceRequest { service_id: web.id, ..Default::default() };
    let mut progress = ClusterClient::new(channel.clone());
    let progress = progress.watch_service(request).await.unwrap().into_inner();

    set_role(&mut control, &id, NodeRole::Worker).await.unwrap();
    let ended = tokio::join!(end_of(watch), end_of(lines), end_of(progress));
    for status in [ended.0, ended.1, ended.2] {
        assert_refused::<()>(Err(status), Code::PermissionDenied, GONE);
    }
    let mut stolen = ControlClient::new(channel.clone());
    let listed = stolen.list_nodes(api::ListNodesRequest::default()).await;
    assert_refused(listed, Code::PermissionDenied, GONE);
    let watch = watching.watch(api::WatchRequest::default()).await;
    assert_refused(watch, Code::PermissionDenied, GONE);
    // Worker calls remain allowed with the old certificate.
    let mut dispatcher = DispatcherClient::new(channel);
    let session = dispatcher.session(api::SessionRequest::default()).await;
    session.expect("a worker has sessions");
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_ends_the_nodes_open_streams() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (mut worker, ready) = cluster.join("w1", NodeRole::Worker).await;
    let id = ready.node_id.to_string();
    worker.stop().await;
    let mut dispatcher = DispatcherClient::new(cluster.dial(worker.credentials()).await);
    let session = dispatcher.session(api::SessionRequest::default());
    let session = session.await.unwrap().into_inner();
    remove_node(&mut control, &id).await.unwrap();
    let end = end_of(session).await;
    let output = end.message();
    assert!(output.contains("removed") || output.contains("not part of the cluster"), "{end}");
}

/// Returns a node's stored certificate and its issuance state.
async fn certificate(
    control: &mut ControlClient<tonic::transport::Channel>,
    id: &str,
) -> (Vec<u8>, api::issuance_status::State) {
    let found = node(control, id).await.certificate.expect("a certificate");
    let state = found.status.as_ref().expect("a state").state();
    (found.certificate, state)
}

/// Requests a certificate rotation, and waits until the new certificate is issued.
async fn rotate(manager: &Machine, id: &str) {
    let mut control = manager.control().await;
    let old = certificate(&mut control, id).await;
    let request = pb::RotateCertificateRequest { node_id: id.to_owned() };
    let mut client = manager.cluster().await;
    let asked = client.rotate_certificate(request).await;
    asked.expect("the manager asks it");
    eventually("it has a new certificate", async || {
        let new = certificate(&mut control, id).await;
        let issued = new.1 == api::issuance_status::State::Issued;
        (issued && new.0 != old.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_rotation_does_not_restart_tasks() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (worker, ready) = cluster.join("w1", NodeRole::Worker).await;
    let web = create(&mut control, spec("web", 4)).await.unwrap();
    let before = running(&mut control, &web.id, 4).await;
    let own = cluster.ready.node_id.to_string();
    for id in [ready.node_id.to_string(), own] {
        rotate(&cluster.first, &id).await;
    }
    let stored = certificate(&mut control, &ready.node_id.to_string()).await;
    eventually("it uses the new certificate", async || {
        let chain = worker.state_dir().join("certificates").join(pki::files::CHAIN_FILE);
        (std::fs::read(chain).ok()? == stored.0).then_some(())
    })
    .await;
    let after = running(&mut control, &web.id, 4).await;
    let ids = |tasks: &[api::Task]| tasks.iter().map(|t| t.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&before), ids(&after));

    let id = types::NodeId::MIN.to_string();
    let request = pb::RotateCertificateRequest { node_id: id };
    let mut client = cluster.first.cluster().await;
    let unknown = client.rotate_certificate(request).await;
    assert_refused(unknown, Code::NotFound, "not found");
}

#[tokio::test(flavor = "multi_thread")]
async fn retries_storing_a_renewed_certificate_without_requesting_another() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (worker, ready) = cluster.join("w1", NodeRole::Worker).await;
    let id = ready.node_id.to_string();
    let file = |name: &str| worker.state_dir().join("certificates").join(name);
    // The new key cannot be written, as on a full disk.
    let obstacle = file("swarm-node.key.new");
    std::fs::create_dir(&obstacle).unwrap();
    rotate(&cluster.first, &id).await;
    let issued = certificate(&mut control, &id).await;
    eventually("it tries to store the certificate", async || {
        file("swarm-node.crt.next").exists().then_some(())
    })
    .await;
    std::fs::remove_dir(&obstacle).unwrap();
    eventually("that very certificate is stored", async || {
        let stored = std::fs::read(file(pki::files::CHAIN_FILE)).ok()?;
        (stored == issued.0).then_some(())
    })
    .await;
    let last = certificate(&mut control, &id).await;
    assert_eq!(last.0, issued.0, "no other one was asked for");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_runs_while_saving_fails_and_retries() {
    let cluster = Cluster::init().await;
    let (mut worker, _) = cluster.join("w1", NodeRole::Worker).await;
    worker.stop().await;
    // The file cannot be replaced, as on a full disk.
    let obstacle = worker.state_dir().join(".state.json.new");
    std::fs::create_dir(&obstacle).unwrap();
    worker.listen = Machine::new("elsewhere").listen;
    worker.resume().await;
    std::fs::remove_dir(&obstacle).unwrap();
    let new_addr = worker.listen.to_string();
    eventually("it is stored", async || {
        let stored = disk_storage::read_small_file(&worker.state_dir().join("state.json"));
        let text = String::from_utf8(stored.ok()??).ok()?;
        text.contains(&new_addr).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sole_manager_renews_despite_an_unreachable_advertise_address() {
    let mut machine = Machine::new("m1");
    let config = NodeConfig {
        advertise_addr: Some("127.7.7.7:9".to_owned()),
        ..machine.config(Start::Init)
    };
    let ready = with_timeout("a ready node", machine.try_start_as(config)).await;
    let id = ready.expect("it starts").node_id.to_string();
    rotate(&machine, &id).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn task_summary_omits_the_spec() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let web = create(&mut control, spec("web", 3)).await.unwrap();
    running(&mut control, &web.id, 3).await;
    for summary in [false, true] {
        let request = pb::StreamTasksRequest { summary, page_size: 2, ..Default::default() };
        let mut client = cluster.first.cluster().await;
        let mut pages = client.stream_tasks(request).await.unwrap().into_inner();
        let mut tasks = Vec::new();
        while let Some(page) = pages.message().await.unwrap() {
            tasks.extend(page.tasks);
        }
        assert_eq!(tasks.len(), 3);
        for task in tasks {
            assert_eq!(task.spec.is_none(), summary);
            assert_eq!(task.service_id, web.id);
            assert!(task.status.is_some());
        }
    }
}
