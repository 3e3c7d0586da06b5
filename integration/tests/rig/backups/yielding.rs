//! A preview loses memory, processors and disk space before production does.

use anyhow::{Context, Result};
use integration::{Cluster, program_or_skip};

use super::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::git::run_script;
use crate::support::{cluster, cluster_with_disks};

const HOST: usize = 1;

/// Deploys `shop`, or its preview 7, with one service that runs a script.
fn deploy(cluster: &Cluster, preview: bool, script: &str) -> Result<()> {
    let compose = format!(
        "services:
  app:
    image: busybox:latest
    pull_policy: never
    command: [sh, -c, {:?}]
    stop_signal: SIGKILL
    cpu_shares: 1024
    volumes: ['data:/data']
volumes: {{data: {{}}}}",
        script.replace('$', "$$")
    );
    let path = file(cluster, "compose.yaml", &compose)?;
    let flag = if preview { " --preview 7" } else { "" };
    ctl(cluster, 0, &format!("compose -p shop -f {path}{flag} up -d"))?.ok()?;
    ctl(cluster, 0, "stack grant shop --preview-domain pr.internal")?.ok().map(drop)
}

/// Returns a command that takes so many MiB, with a pause after each, and keeps them.
fn take_memory(mib: u32) -> String {
    format!(
        "awk 'BEGIN {{s = \"x\"; for (i = 0; i < 20; i++) s = s s; for (i = 0; i < {mib}; i++) \
         {{a[i] = s i; system(\"usleep 10000\")}}; system(\"touch /full; sleep 900\")}}'"
    )
}

fn free_percent(cluster: &Cluster, host: usize) -> Result<u64> {
    let script = "echo $(($(stat -f -c '%a * 100 / %b' /var/lib/docker)))";
    Ok(cluster.rig()?.on(host, &["sh", "-c", script])?.trim().parse()?)
}

fn leave_free(cluster: &Cluster, percent: u64) -> Result<()> {
    let bytes = format!("$(($(stat -f -c '(%a - %b * {percent} / 100) * %S' /var/lib/docker)))");
    let script = format!("fallocate -l {bytes} /var/lib/docker/{percent}");
    cluster.rig()?.on(HOST, &["sh", "-c", &script]).map(drop)
}

/// Lets the task of preview 7 continue, and waits until it has ended and its disk has space again.
fn start_and_wait_for_space(cluster: &Cluster, host: usize) -> Result<()> {
    let rig = cluster.rig()?;
    let preview = rig.containers(host, "7-shop_app")?.pop().context("no container")?;
    let _may_end_with_the_task = rig.docker(host, &["exec", &preview, "touch", "/go"])?;

    cluster.wait("the space to return", SLOW, |cluster| {
        let has_ended = !rig.containers(host, "7-shop_app")?.contains(&preview);
        Ok((has_ended && free_percent(cluster, host)? > 50).then_some(()))
    })
}

const WAIT_FOR_START: &str = "until [ -e /go ]; do sleep 0.1; done";

#[test]
#[ignore = "soak: runs a host out of memory"]
fn the_kernel_kills_a_preview_before_a_larger_task_of_production() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else { return Ok(()) };
    let rig = cluster.rig()?;
    deploy(&cluster, false, &take_memory(300))?;
    deploy(&cluster, true, &format!("{WAIT_FOR_START}; exec {}", take_memory(280)))?;
    exec(&cluster, HOST, "shop_app", &["test", "-e", "/full"])?;
    let production = rig.containers(HOST, "shop_app")?;

    for (service, weights) in [("shop_app", "0 1024 null"), ("7-shop_app", "1000 64 4096")] {
        let container = rig.containers(HOST, service)?.pop().context("no container")?;
        let format =
            "{{.HostConfig.OomScoreAdj}} {{.HostConfig.CPUShares}} {{json .HostConfig.PidsLimit}}";
        assert_eq!(rig.docker(HOST, &["inspect", "-f", format, &container])?.ok()?.trim(), weights);
    }

    rig.leave_memory(HOST, 150)?;
    exec(&cluster, HOST, "7-shop_app", &["touch", "/go"])?;
    wait_listed(&cluster, 0, "service ps --no-trunc 7-shop_app", "than its node had left")?;
    assert_eq!(rig.containers(HOST, "shop_app")?, production);
    Ok(())
}

#[test]
#[ignore = "soak: fills the disk of a host"]
fn a_preview_that_fills_a_disk_is_stopped_and_removed_if_production_needs_the_space() -> Result<()>
{
    let Some(cluster) = cluster_with_disks(1, 0)? else { return Ok(()) };
    let rig = cluster.rig()?;

    let fill = "for n in $(seq 200); do fallocate -l 10M /data/$n; sleep 0.2; done";
    deploy(&cluster, false, "sleep 900")?;
    deploy(&cluster, true, &format!("{WAIT_FOR_START}; {fill}"))?;
    let production = rig.containers(HOST, "shop_app")?;

    leave_free(&cluster, 16)?;
    exec(&cluster, HOST, "7-shop_app", &["touch", "/go"])?;
    let tasks = "service ps --no-trunc 7-shop_app";
    wait_listed(&cluster, 0, tasks, "stopped because its node's disk is almost full")?;
    assert!((10..12).contains(&free_percent(&cluster, HOST)?));
    wait_listed(&cluster, 0, tasks, "not started because its node's disk is almost full")?;
    assert_has(ctl(&cluster, 0, "compose -p shop previews")?.ok()?, "7-shop");

    leave_free(&cluster, 9)?;
    cluster.wait("the removal of the preview", SLOW, |cluster| {
        let is_gone = !ctl(cluster, 0, "compose -p shop previews")?.ok()?.contains("7-shop");
        Ok((is_gone && free_percent(cluster, HOST)? > 10).then_some(()))
    })?;
    assert_eq!(rig.containers(HOST, "shop_app")?, production);
    Ok(())
}

#[test]
#[ignore = "soak: fills the disk of a host"]
fn a_preview_that_takes_the_disk_at_once_and_exits_costs_no_removed_volume() -> Result<()> {
    let Some(cluster) = cluster_with_disks(1, 0)? else { return Ok(()) };
    let rig = cluster.rig()?;
    deploy(&cluster, false, "echo row > /data/rows; sleep 900")?;
    exec(&cluster, HOST, "shop_app", &["test", "-e", "/data/rows"])?;
    ctl(&cluster, 0, "compose -p shop down -v")?.ok()?;
    deploy(&cluster, false, "sleep 900")?;
    let production = rig.containers(HOST, "shop_app")?;

    // The task ends before its node can kill it.
    let fill = "exec fallocate -l $(($(stat -f -c '(%a - %b * 3 / 100) * %S' /data))) /data/all";
    deploy(&cluster, true, &format!("{WAIT_FOR_START}; {fill}"))?;
    start_and_wait_for_space(&cluster, HOST)?;

    assert_eq!(rig.containers(HOST, "shop_app")?, production);
    ctl(&cluster, 0, "volume undelete shop_data")?.ok()?;
    assert_eq!(exec(&cluster, HOST, "shop_app", &["cat", "/data/rows"])?.trim(), "row");
    Ok(())
}

/// Runs a preview that takes all free space of a worker, whose leader is frozen meanwhile.
fn assert_the_node_frees_the_space_after(fill: &str) -> Result<()> {
    const WORKER: usize = 2;
    let Some(cluster) = cluster_with_disks(1, 1)? else { return Ok(()) };
    let rig = cluster.rig()?;
    let manager = ctl(&cluster, 0, "node ls -q --filter role=manager")?.ok()?;
    ctl(&cluster, 0, &format!("node update --availability drain {}", manager.trim()))?.ok()?;

    // Production takes the last blocks, so that the engine cannot save anything either.
    let write = "while :; do head -c 100000 /dev/zero >> /data/log; usleep 20000; done";
    deploy(&cluster, false, write)?;
    deploy(&cluster, true, &format!("echo row > /data/rows; {WAIT_FOR_START}; {fill}; sleep 900"))?;
    let production = rig.containers(WORKER, "shop_app")?;

    cluster.freeze(0, true)?;
    start_and_wait_for_space(&cluster, WORKER)?;
    exec(&cluster, WORKER, "shop_app", &["dd", "if=/dev/zero", "of=/data/new", "count=20000"])?;

    // If the worker's periodic check has met the full disk, the leader would remove the preview.
    cluster.wait("the worker to see the space", SLOW, |cluster| {
        let log = cluster.node(1).log_tail(1_000);
        let last_check = log.lines().rfind(|line| line.contains(r#"path="/var/lib/docker""#));
        Ok(last_check.is_none_or(|line| line.contains("has space again")).then_some(()))
    })?;
    cluster.freeze(0, false)?;
    let tasks = "service ps --no-trunc 7-shop_app";
    wait_listed(&cluster, 0, tasks, "not started because it may have filled its node's disk")?;
    assert_eq!(rig.containers(WORKER, "shop_app")?, production);

    deploy(&cluster, true, "sleep 900")?;
    assert_eq!(exec(&cluster, WORKER, "7-shop_app", &["cat", "/data/rows"])?, "row");
    Ok(())
}

#[test]
#[ignore = "soak: fills the disk of a host"]
fn a_node_alone_frees_what_a_preview_has_allocated_in_its_volume() -> Result<()> {
    assert_the_node_frees_the_space_after("fallocate -l 1000G /data/all")
}

#[test]
#[ignore = "soak: fills the disk of a host"]
fn a_node_alone_frees_what_a_preview_has_allocated_in_its_container() -> Result<()> {
    assert_the_node_frees_the_space_after("fallocate -l 1000G /all")
}

/// Pushes an image of small layers that each unpack to 100 MiB, and removes it from the engine.
const PUSH_LARGE_IMAGE: &str = r#"
export DOCKER_BUILDKIT=0
echo "{version: 0.1, storage: {inmemory: {}}, http: {addr: '127.0.0.1:5000'}}" >registry.yml
setsid -f docker-registry serve registry.yml >/dev/null 2>&1 </dev/null
for _ in $(seq 120); do busybox wget -qO- http://127.0.0.1:5000/v2/ && break; sleep 0.5; done

(echo FROM busybox; seq -f 'RUN head -c 104857600 /dev/zero >/%g' 12) |
  docker build -q -t 127.0.0.1:5000/large -
docker push -q 127.0.0.1:5000/large
docker rmi 127.0.0.1:5000/large
"#;

#[test]
#[ignore = "soak: runs a registry on a host, and fills its disk"]
fn the_pull_for_a_preview_ends_before_the_disk_is_full() -> Result<()> {
    if program_or_skip("docker-registry")?.is_none() {
        return Ok(());
    }
    let Some(cluster) = cluster_with_disks(1, 0)? else { return Ok(()) };
    deploy(&cluster, false, "sleep 900")?;
    run_script(&cluster, PUSH_LARGE_IMAGE)?;
    cluster.wait("the engine to delete the layers", SLOW, |cluster| {
        Ok((free_percent(cluster, HOST)? > 90).then_some(()))
    })?;
    leave_free(&cluster, 20)?;

    let compose = "services: {app: {image: '127.0.0.1:5000/large', command: [sleep, '900']}}";
    let path = file(&cluster, "large.yaml", compose)?;
    let _fails = ctl(&cluster, 0, &format!("compose -p shop -f {path} --preview 7 up -d"))?;

    let tasks = "service ps --no-trunc 7-shop_app";
    wait_listed(&cluster, 0, tasks, "not started because its node's disk is almost full")?;
    assert!(!cluster.rig()?.docker(HOST, &["image", "ls"])?.ok()?.contains("large"));
    Ok(())
}
