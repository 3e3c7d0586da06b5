//! Traffic avoids a peer that cannot be reached, and a replica that fails.

use anyhow::{Context, Result, ensure};
use integration::Cluster;

use super::site::{SLOW, ctl, holder, shows, successor};
use crate::support::{cluster, service};

/// Answers `/` with the name of the container.
const SERVER: &str = "mkdir -p /www/cgi-bin; hostname >/www/index.html; exec httpd -f -h /www";

const REQUESTS: usize = 30;

/// Runs a script in a node's task of the service `web`.
fn in_task(cluster: &Cluster, node: usize, script: &str) -> Result<String> {
    let rig = cluster.rig()?;
    let container = rig.containers(node + 1, "web")?.pop().context("no task on the node")?;
    rig.docker(node + 1, &["exec", &container, "sh", "-c", script])?.ok()
}

/// Forms a cluster of a manager and two workers, each with a task of `web`.
fn serving() -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, 2)? else {
        return Ok(None);
    };
    ctl(&cluster, 0, "ingress enable")?;
    ctl(&cluster, 0, "network create --driver overlay front")?;

    let route = "--route=shop.internal:80,scheme=http";
    let flags = ["--mode=global", "--network=front", "-p", "8080:80", route];
    service(&cluster, 0, "web", &flags, &["sh", "-c", SERVER])?;
    cluster.wait_running(0, "web", 3, SLOW)?;
    Ok(Some(cluster))
}

/// Waits until all connections through a node succeed and reach this many different tasks: those
/// to the virtual IP, to the published port and to the ingress.
fn wait_reaches(cluster: &Cluster, node: usize, tasks: usize) -> Result<()> {
    let repeat =
        |command: &str| format!("for i in $(seq {REQUESTS}); do {command} & sleep 0.1; done; wait");
    let address = cluster.rig()?.address(node + 1);
    let curl = format!("curl -fs -m2 --noproxy '*' -H 'Host: shop.internal' http://{address}");

    cluster.wait(&format!("connections to reach {tasks} tasks"), SLOW, |cluster| {
        let outputs = [
            in_task(cluster, node, &repeat("timeout 2 wget -qO- http://web/"))?,
            cluster.rig()?.client(&["sh", "-c", &repeat(&format!("{curl}:8080/"))])?,
            cluster.rig()?.client(&["sh", "-c", &repeat(&format!("{curl}/"))])?,
        ];
        for output in outputs {
            let mut names: Vec<_> = output.lines().collect();
            ensure!(names.len() == REQUESTS, "{output}");
            names.sort_unstable();
            names.dedup();
            ensure!(names.len() == tasks, "{output}");
        }
        Ok(Some(()))
    })
}

#[test]
#[ignore = "soak: hosts with engines"]
fn connections_and_the_floating_address_avoid_a_cut_between_two_nodes() -> Result<()> {
    let Some(cluster) = serving()? else {
        return Ok(());
    };

    // Only a worker may be the first holder, because the workers are cut off from each other.
    let address = cluster.rig()?.address(50);
    ctl(&cluster, 0, "node update --availability drain n1")?;
    ctl(&cluster, 0, &format!("ingress address add {address}"))?;
    let first = holder(&cluster, 0, &address)?;
    ensure!(first != 0);
    ctl(&cluster, 0, "node update --availability active n1")?;
    wait_reaches(&cluster, 1, 3)?;

    cluster.rig()?.cut(2, 3)?;
    wait_reaches(&cluster, 1, 2)?;
    assert_eq!(successor(&cluster, 0, &address, first)?, 0);
    shows(&cluster, 0, "ingress address ls", "cannot reach")?;

    cluster.rig()?.heal()?;
    wait_reaches(&cluster, 1, 3)?;
    assert_eq!(holder(&cluster, 0, &address)?, 0);
    Ok(())
}

/// Makes a node's task answer `/cgi-bin/page` with a status, after a delay in microseconds.
fn set_page(cluster: &Cluster, node: usize, status: &str, delay: u32) -> Result<()> {
    let script = format!(
        "cd /www/cgi-bin; cat >new <<'END'\n#!/bin/sh\nusleep {delay}\n\
         printf 'Status: {status}\\r\\n\\r\\n'\nEND\nchmod +x new; mv new page"
    );
    in_task(cluster, node, &script).map(drop)
}

/// Requests that page with six clients, and returns how many requests failed.
fn failures(cluster: &Cluster, requests: usize) -> Result<usize> {
    let script = format!(
        "curl -s -m5 --noproxy '*' -Z --parallel-immediate --parallel-max 6 \
         -w '%{{http_code}}\\n' -H 'Host: shop.internal' \
         'http://{}/cgi-bin/page?[1-{requests}]' 2>/dev/null || true",
        cluster.rig()?.address(1)
    );
    let statuses = cluster.rig()?.client(&["sh", "-c", &script])?;
    Ok(requests - statuses.lines().filter(|status| *status == "200").count())
}

#[test]
#[ignore = "soak: hosts with engines"]
fn the_ingress_ejects_a_replica_that_fails_at_once() -> Result<()> {
    let Some(cluster) = serving()? else {
        return Ok(());
    };
    for node in 0..3 {
        set_page(&cluster, node, "200 OK", 200_000)?;
    }
    cluster.wait("all requests to succeed", SLOW, |cluster| {
        Ok((failures(cluster, REQUESTS)? == 0).then_some(()))
    })?;

    set_page(&cluster, 2, "500 Error", 0)?;
    ensure!(failures(&cluster, 150)? > 0);
    let failed = failures(&cluster, 600)?;
    ensure!(failed < 30, "{failed} of 600 requests failed");
    Ok(())
}
