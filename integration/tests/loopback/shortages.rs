//! Transient shortages: file descriptor exhaustion, quorum loss and stalled log readers.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Context, ensure};
use integration::{Cluster, Role};
use rpc::api::control_client::ControlClient;
use rpc::api::logs_client::LogsClient;
use rpc::api::node_ca_client::NodeCaClient;
use tokio::runtime::Runtime;
use tonic::transport::Channel;
use transport::Dialer;
use wire::api;

use crate::support::{SOON, processes, sleepers};

fn soft_limit(pid: i32) -> anyhow::Result<u32> {
    let limits = fs::read_to_string(format!("/proc/{pid}/limits"))?;
    let values = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
    Ok(values.and_then(|v| v.split_whitespace().next()).context("find the limit")?.parse()?)
}

fn set_soft_limit(pid: i32, soft: u32) -> anyhow::Result<()> {
    let args = [format!("--pid={pid}"), format!("--nofile={soft}:")];
    ensure!(Command::new("prlimit").args(args).status()?.success());
    Ok(())
}

/// Writes more data than fits in one raft log file.
async fn fill_a_log_file(channel: Channel) -> anyhow::Result<()> {
    for n in 0..18 {
        let spec = Some(api::ConfigSpec {
            annotations: Some(api::Annotations { name: format!("c{n}"), ..Default::default() }),
            data: vec![7; 1_000_000].into(),
            ..Default::default()
        });
        ControlClient::new(channel.clone())
            .create_config(api::CreateConfigRequest { spec })
            .await?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: opens many connections and waits for their end"]
fn idle_connections_leave_descriptors_for_log_operators_and_nodes() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let node = cluster.add(&[]);
    let metrics = format!("{}:9323", cluster.node(node).address);
    cluster.node_mut(node).open_files = Some((48, 160));
    cluster.start(node, &["init", "--metrics-addr", &metrics])?;
    cluster.ready(node)?;
    assert_eq!(soft_limit(cluster.pid(node)?)?, 160);

    let (runtime, mut idle) = (Runtime::new()?, Vec::new());
    let (dialer, addr) = (Dialer::root_download()?, cluster.node(node).endpoint());
    for _ in 0..170 {
        idle.push((runtime.block_on(dialer.connect(&addr))?, TcpStream::connect(&metrics)?));
    }
    let channel = runtime.block_on(cluster.node(node).local_channel())?;
    runtime.block_on(fill_a_log_file(channel))?;
    let (mut reader, mut page) = (TcpStream::connect(&metrics)?, String::new());
    reader.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    reader.read_to_string(&mut page)?;
    assert!(page.contains("swarm_manager_configs_total 18"), "{page}");
    sleepers(&cluster, node, "steady", 1)?;
    assert_eq!(soft_limit(processes(&cluster, "steady")[0].pid)?, 48);
    cluster.join(node, Role::Worker, &[]).map(drop)
}

#[test]
fn a_log_that_finds_no_descriptor_waits_for_one() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (runtime, pid) = (Runtime::new()?, cluster.pid(0)?);
    let channel = runtime.block_on(cluster.node(0).local_channel())?;
    // Connections are accepted in order, so the one above is open after this.
    cluster.list_nodes(0)?;
    let limit = soft_limit(pid)?;
    set_soft_limit(pid, 3)?;
    runtime.spawn(fill_a_log_file(channel));
    cluster.wait("the log to wait", 2 * SOON, |cluster| {
        Ok(cluster.node(0).logged().contains("cannot open its next file").then_some(()))
    })?;
    set_soft_limit(pid, limit)?;
    let create = ["service", "create", "-d", "--name=late", "--replicas=0", "busybox"];
    cluster.wait("a write", SOON, |cluster| {
        // An attempt with an unknown outcome may have created the service.
        let done = cluster.ctl(0, &create)?;
        let is_done = done.code == 0 || cluster.list_services(0)?.len() == 1;
        ensure!(is_done, "{}", done.err);
        Ok(Some(()))
    })?;
    cluster.kill(0)?;
    cluster.resume(0)?;
    assert_eq!(cluster.list_services(0)?.len(), 1);
    Ok(())
}

#[test]
fn machines_that_join_while_the_quorum_is_lost_get_in_once_each() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let leader = cluster.leader(0)?;
    let (token, seed) = (cluster.token(0, Role::Worker)?, cluster.node(leader).endpoint());
    // Send the same request twice, as a client does after a lost response.
    let request = api::IssueNodeCertificateRequest {
        csr: pki::Csr::generate()?.0.pem().into(),
        token: token.clone(),
        ..Default::default()
    };
    Runtime::new()?.block_on(async {
        let mut ca = NodeCaClient::new(Dialer::root_download()?.connect(&seed).await?);
        let first = ca.issue_node_certificate(request.clone()).await?;
        let second = ca.issue_node_certificate(request).await?;
        assert_eq!(first.get_ref(), second.get_ref());
        anyhow::Ok(())
    })?;

    cluster.kill(1 - leader)?;
    let joiners: Vec<_> = (0..4).map(|_| cluster.add(&[])).collect();
    for &node in &joiners {
        cluster.start(node, &["join", "--token", &token, &seed])?;
    }
    cluster.wait("every first attempt to fail", SOON, |cluster| {
        let retries = |node: &usize| cluster.node(*node).logged().contains("trying again");
        Ok(joiners.iter().all(retries).then_some(()))
    })?;
    cluster.resume(1 - leader)?;
    for &node in &joiners {
        cluster.ready(node)?;
    }
    assert_eq!(cluster.list_nodes(0)?.len(), 3 + joiners.len());
    Ok(())
}

#[test]
#[ignore = "soak: fills the buffers of stalled readers"]
fn stalled_log_readers_do_not_block_others() -> anyhow::Result<()> {
    /// Several times what may be in flight to one reader.
    const BYTES: usize = 8_000_000;
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(2, 0)?;
    let script = format!("yes $(printf %08000d 0) | head -c {}; sleep 900", BYTES + 50_000);
    let id = cluster
        .ctl_ok(0, &["service", "create", "-d", "--name=loud", "busybox", "sh", "-c", &script])?;
    cluster.wait_running(0, "loud", 1, SOON)?;
    let follower = cluster.node(1 - cluster.leader(0)?);
    let request = api::SubscribeLogsRequest {
        selector: Some(api::LogSelector {
            service_ids: vec![id.trim().to_owned()],
            ..Default::default()
        }),
        options: Some(api::LogSubscriptionOptions { follow: true, ..Default::default() }),
    };
    let read = async |bytes| {
        let mut client = LogsClient::new(follower.local_channel().await?);
        let mut stream = client.subscribe_logs(request.clone()).await?.into_inner();
        let mut received = 0;
        while received < bytes {
            let batch = tokio::time::timeout(SOON, stream.message()).await??;
            received +=
                batch.context("the end")?.messages.iter().map(|m| m.data.len()).sum::<usize>();
        }
        anyhow::Ok(stream)
    };
    Runtime::new()?.block_on(async {
        let mut stalled = Vec::new();
        for _ in 0..24 {
            stalled.push(read(1).await?);
        }
        read(BYTES).await.map(drop)
    })
}
