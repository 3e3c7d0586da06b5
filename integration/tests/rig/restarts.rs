//! The effect of daemon and engine restarts on containers that serve requests.

use anyhow::{Context, Result, ensure};
use integration::Cluster;

use crate::overlay::{create, in_task};
use crate::support::{IMAGE, SOON, cluster};

const WORKER: usize = 1;
const WORKER_HOST: usize = 2;

/// Stops an engine gracefully, as systemd does.
const STOP_ENGINE: &str =
    "kill $(cat /run/docker.pid); while [ -e /run/docker.pid ]; do sleep 0.1; done";

/// A manager and a worker, each with one task of `web` on a network.
fn serving() -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(None);
    };
    cluster.ctl_ok(0, &["network", "create", "--attachable", "front"])?;
    let flags = ["--mode=global", "--network=front", "--update-monitor=100ms"];
    create(&cluster, "web", &flags, "exec sleep 900")?;
    wait_for_addresses(&cluster, 0, 2)?;
    wait_for_addresses(&cluster, WORKER, 2)?;
    Ok(Some(cluster))
}

/// Returns the number of `web` tasks that DNS lists on a node.
fn addresses(cluster: &Cluster, node: usize) -> Result<usize> {
    let ask = "nslookup -type=a tasks.web | grep -o '10[.].*'";
    Ok(in_task(cluster, node, "web", ask)?.lines().count())
}

fn wait_for_addresses(cluster: &Cluster, node: usize, count: usize) -> Result<()> {
    cluster.wait(&format!("{count} tasks in DNS"), SOON, |cluster| {
        Ok((addresses(cluster, node)? == count).then_some(()))
    })
}

fn wait_for_status(cluster: &Cluster, status: &str) -> Result<()> {
    cluster.wait(&format!("the worker to be {status}"), SOON, |cluster| {
        Ok((cluster.row(0, WORKER)?.status == status).then_some(()))
    })
}

#[test]
#[ignore = "soak: three restarts of a daemon on two hosts"]
fn daemon_restarts_keep_containers_and_their_dns() -> Result<()> {
    let Some(mut cluster) = serving()? else {
        return Ok(());
    };
    let containers = cluster.rig()?.containers(WORKER_HOST, "web")?;
    // The first daemon process was started with `join`, and the later ones with `run`.
    for life in 1..=3 {
        cluster.stop(WORKER)?;
        let log = cluster.node(WORKER).logged();
        ensure!(log.matches("started the keep-alive").count() == life, "{log}");
        wait_for_status(&cluster, "Disconnected")?;
        ensure!(addresses(&cluster, WORKER)? == 2, "in life {life}");
        cluster.resume(WORKER)?;
        wait_for_status(&cluster, "Ready")?;
        cluster.wait("the keep-alive process to end", SOON, |cluster| {
            let file = cluster.node(WORKER).state_dir.join("stand-in");
            Ok((!file.exists()).then_some(()))
        })?;
        wait_for_addresses(&cluster, WORKER, 2)?;
        ensure!(cluster.rig()?.containers(WORKER_HOST, "web")? == containers);
    }
    ensure!(cluster.list_tasks(0, "web")?.len() == 2);
    Ok(())
}

#[test]
#[ignore = "soak: restarts an engine on two hosts"]
fn tasks_of_a_stopped_engine_leave_dns_before_the_engine_is_back() -> Result<()> {
    let Some(mut cluster) = serving()? else {
        return Ok(());
    };
    // With this period the node is not declared down while the test runs.
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=5m"])?;
    for is_second_life in [false, true] {
        if is_second_life {
            cluster.stop(WORKER)?;
            cluster.resume(WORKER)?;
        }
        let line = ["timeout", "60", "sh", "-c", STOP_ENGINE];
        cluster.rig()?.on(WORKER_HOST, &line)?;
        wait_for_addresses(&cluster, 0, 1)?;
        ensure!(cluster.row(0, WORKER)?.status == "Ready");
        cluster.rig()?.start_engine(WORKER_HOST)?;
        wait_for_addresses(&cluster, 0, 2)?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: waits for the periodic check of the routing mesh"]
fn the_mesh_corrects_its_reverse_path_filter_and_follows_the_mtu_of_its_link() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    create(&cluster, "web", &["--publish=8080:80"], "exec sleep 900")?;
    let sh = |script: &str| cluster.rig()?.on(1, &["sh", "-c", script]);
    let filter = "/proc/sys/net/ipv4/conf/vxmesh/rp_filter";
    let address = cluster.rig()?.address(1);
    let link = sh(&format!("ip -o addr show to {address} | cut -d' ' -f2"))?;
    for (link_mtu, mesh_mtu) in [(1400, 1350), (1500, 1450)] {
        sh(&format!("echo 1 >{filter}; ip link set {} mtu {link_mtu}", link.trim()))?;
        cluster.wait("the settings to be corrected", 2 * SOON, |_| {
            let now = sh(&format!("cat {filter}; ip -o link show vxmesh"))?;
            ensure!(now.starts_with("2\n") && now.contains(&format!("mtu {mesh_mtu} ")), "{now}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

/// Returns the command that systemd runs for the network driver's socket during boot.
fn placeholder_command() -> Result<&'static str> {
    let unit = include_str!("../../../packaging/swarmd-driver@.service");
    let command =
        |line: &'static str| line.strip_prefix("ExecStart=/bin/sh -c '")?.strip_suffix('\'');
    unit.lines().find_map(command).context("find ExecStart")
}

#[test]
#[ignore = "soak: restarts an engine before its daemon"]
fn an_engine_that_starts_before_the_daemon_does_not_wait_for_the_driver() -> Result<()> {
    let Some(mut cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    cluster.ctl_ok(0, &["network", "create", "--attachable", "front"])?;
    let run = "docker run -d --name app --restart always --stop-signal KILL --network front";
    cluster.docker(0).ok(&format!("{run} {IMAGE} sleep 900"))?;
    cluster.kill(0)?;
    let rig = cluster.rig()?;
    rig.on(1, &["timeout", "60", "sh", "-c", STOP_ENGINE])?;
    let listen = "socket=/run/docker/plugins/swarmd.sock; rm $socket; \
        systemd-socket-activate --accept --inetd -l $socket sh -c \"$0\" >/dev/null 2>&1 & \
        until [ -S $socket ]; do sleep 0.1; done";
    rig.on(1, &["timeout", "--foreground", "60", "sh", "-c", listen, placeholder_command()?])?;
    rig.start_engine(1)?;
    // An engine that had timed out would report that the plugin was not found.
    let error = rig.docker(1, &["inspect", "-f", "{{.State.Error}}", "app"])?.ok()?;
    ensure!(error.contains("start it again when the cluster answers"), "{error}");

    cluster.resume(0)?;
    cluster.docker(0).eventually("docker inspect -f '{{.State.Status}}' app", "running")
}
