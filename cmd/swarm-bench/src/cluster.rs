//! Starts test clusters and queries them through the control API.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use integration::{Binaries, Cluster, Node, Rig};
use rpc::api::control_client::ControlClient;
use rpc::v1::cluster_client::ClusterClient;
use tonic::transport::Channel;
use wire::api;
use wire::swarm::v1::{StatusRequest, StatusResponse};

/// The maximum response size. A list of everything that a benchmark wrote must fit.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// Longest wait for the tasks that a benchmark begins with.
const POPULATE_TIME_MAX: Duration = Duration::from_secs(600);

/// Creates an empty loopback testbed whose nodes use the given executor.
pub(crate) fn with_executor(executor: &str) -> anyhow::Result<Cluster> {
    Cluster::loopback_with(Binaries::beside_this_program()?, executor)
}

/// Creates an empty testbed with one host for each node, and simulated containers.
pub(crate) fn on_hosts(hosts: usize) -> anyhow::Result<Cluster> {
    if let Some(missing) = Rig::missing() {
        bail!("cannot make hosts on this machine: it {missing}");
    }
    let binaries = Binaries::beside_this_program()?;
    Cluster::on_rig_with(Rig::up_bare(hosts)?, binaries, "sim")
}

/// Creates an empty testbed with one host and one Docker Engine for each node.
pub(crate) fn on_engines(hosts: usize) -> anyhow::Result<Cluster> {
    let binaries = Binaries::beside_this_program()?;
    Cluster::on_rig_with(Rig::up(hosts)?, binaries, "docker")
}

/// Polls until `ask` returns a value or `limit` expires.
pub(crate) async fn until<T>(
    what: &str,
    limit: Duration,
    ask: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    until_paced(what, limit, Duration::from_millis(2), ask).await
}

/// Like [`until`], but waits at least `pause_min` between polls.
pub(crate) async fn until_paced<T>(
    what: &str,
    limit: Duration,
    pause_min: Duration,
    mut ask: impl AsyncFnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        let asked = Instant::now();
        let answer = ask().await;
        if let Ok(Some(answer)) = answer {
            return Ok(answer);
        }
        if start.elapsed() > limit {
            let secs = limit.as_secs();
            match answer {
                Err(why) => bail!("not within {secs} s: {what}: {why:#}"),
                Ok(_) => bail!("not within {secs} s: {what}"),
            }
        }
        // Polling may take at most a fifth of the manager's time.
        let pause = (asked.elapsed() * 4).max(pause_min);
        tokio::time::sleep(pause).await;
    }
}

/// Connects to the control socket of a node.
pub(crate) async fn control(node: &Node) -> anyhow::Result<ControlClient<Channel>> {
    let channel = node.local_channel().await?;
    Ok(ControlClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
}

/// Returns the cluster status that a manager reports.
pub(crate) async fn status(node: &Node) -> anyhow::Result<StatusResponse> {
    let mut client = ClusterClient::new(node.local_channel().await?);
    Ok(client.status(StatusRequest {}).await?.into_inner())
}

/// Returns the index of the leader, according to the manager `via`.
pub(crate) async fn leader(cluster: &Cluster, via: usize) -> anyhow::Result<usize> {
    let status = status(cluster.node(via)).await?;
    let leads = |m: &&wire::swarm::v1::Member| m.node_id == status.leader_node_id;
    let found = status.members.iter().find(leads).context("nobody leads")?;
    cluster.index_of(&found.hostname)
}

/// Returns the spec of a service whose containers sleep.
pub(crate) fn sleep_service(name: &str, image: &str, replicas: u64) -> api::ServiceSpec {
    let container = api::ContainerSpec {
        image: image.to_owned(),
        command: vec!["sleep".into(), "100000".into()],
        // As PID 1, `sleep` ignores SIGTERM.
        stop_signal: "SIGKILL".into(),
        ..Default::default()
    };
    let task = api::TaskSpec {
        runtime: Some(api::task_spec::Runtime::Container(container)),
        ..Default::default()
    };
    let annotations = api::Annotations { name: name.to_owned(), ..Default::default() };
    api::ServiceSpec {
        annotations: Some(annotations),
        task: Some(task),
        mode: Some(api::service_spec::Mode::Replicated(api::ReplicatedService { replicas })),
        ..Default::default()
    }
}

/// Creates a service and returns its ID.
pub(crate) async fn create(
    client: &mut ControlClient<Channel>,
    spec: api::ServiceSpec,
) -> anyhow::Result<String> {
    let request = api::CreateServiceRequest { spec: Some(spec) };
    let created = client.create_service(request).await?.into_inner();
    Ok(created.service.context("read the new service")?.id)
}

/// Returns the number of running tasks of a service.
pub(crate) async fn running(
    client: &mut ControlClient<Channel>,
    service: &str,
) -> anyhow::Result<u64> {
    let request = api::ListServiceStatusesRequest { services: vec![service.to_owned()] };
    let answer = client.list_service_statuses(request).await?.into_inner();
    Ok(answer.statuses.first().map_or(0, |status| status.running_tasks))
}

/// A config of 256 bytes.
pub(crate) fn small_config(name: &str) -> api::ConfigSpec {
    let annotations = api::Annotations { name: name.to_owned(), ..Default::default() };
    api::ConfigSpec {
        annotations: Some(annotations),
        data: vec![7; 256].into(),
        ..Default::default()
    }
}

/// Creates a cluster with drained managers, and runs `tasks` tasks on two workers.
pub(crate) async fn populate(
    testbed: &mut Cluster,
    managers: usize,
    tasks: u64,
) -> anyhow::Result<()> {
    testbed.form_with(managers, 2, &["--availability", "drain"])?;
    let mut client = control(testbed.node(0)).await?;
    let service = create(&mut client, sleep_service("many", "pretended", tasks)).await?;
    until("all tasks to run", POPULATE_TIME_MAX, async || {
        Ok((running(&mut client, &service).await? == tasks).then_some(()))
    })
    .await
}

/// CPU time of all nodes so far.
pub(crate) fn cpu_secs(testbed: &Cluster) -> anyhow::Result<f64> {
    let pids = (0..testbed.nodes().len()).map(|node| testbed.pid(node));
    pids.map(|pid| integration::cpu_secs(pid?)).sum()
}
