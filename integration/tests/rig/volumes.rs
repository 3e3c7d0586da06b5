//! Data stays with its task, on real engines.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{IMAGE, SOON, cluster, empty_cluster, service};

/// Appends a row at every start, so the row count shows whether the volume was preserved.
const COUNTS_STARTS: [&str; 3] = ["sh", "-c", "echo row >> /data/rows; exec sleep 900"];

const MOUNT: &str = "--mount=source=data,target=/data";

/// The worker's host number.
const WORKER: usize = 2;

fn ctl(cluster: &Cluster, line: &str) -> Result<integration::Output> {
    cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())
}

fn wait_output(cluster: &Cluster, line: &str, part: &str) -> Result<()> {
    cluster.wait(&format!("{line} to say {part}"), SOON, |cluster| {
        let output = ctl(cluster, line)?;
        ensure!(output.out.contains(part) || output.err.contains(part), "{output:?}");
        Ok(Some(()))
    })
}

/// Waits until `db` runs on a host and sees `rows` rows. Returns its container.
fn wait_rows(cluster: &Cluster, host: usize, rows: usize) -> Result<String> {
    cluster.wait(&format!("{rows} rows on host {host}"), SOON, |cluster| {
        cluster.wait_running(0, "db", 1, SOON)?;
        let rig = cluster.rig()?;
        let Some(container) = rig.containers(host, "db")?.pop() else {
            return Ok(None);
        };
        let found = rig.docker(host, &["exec", &container, "cat", "/data/rows"])?.ok()?;
        ensure!(found.lines().count() == rows, "{found}");
        Ok(Some(container))
    })
}

fn volumes(cluster: &Cluster, host: usize) -> Result<String> {
    cluster.rig()?.docker(host, &["volume", "ls", "-q"])?.ok()
}

/// Forms a cluster whose worker already has a volume `data` with one row, and starts `db` on it.
fn with_existing_volume() -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(None);
    };
    let seed = ["run", "--rm", "--network=none", "-v", "data:/data", IMAGE];
    let seed = [&seed[..], &["sh", "-c", "echo row > /data/rows"]].concat();
    cluster.rig()?.docker(WORKER, &seed)?.ok()?;
    wait_output(&cluster, "volume ls", "unclaimed")?;
    let flags = [MOUNT, "--update-monitor=100ms", "--restart-delay=100ms"];
    service(&cluster, 0, "db", &flags, &COUNTS_STARTS)?;
    wait_rows(&cluster, WORKER, 2)?;
    Ok(Some(cluster))
}

#[test]
fn a_task_keeps_its_data_through_an_update_a_partition_and_a_power_cut() -> Result<()> {
    let Some(mut cluster) = with_existing_volume()? else {
        return Ok(());
    };
    ctl(&cluster, "service update --quiet --force db")?.ok()?;
    let before = wait_rows(&cluster, WORKER, 3)?;

    let waiting = "waiting for node n2, which is down and holds volume";
    cluster.rig()?.isolate(WORKER)?;
    wait_output(&cluster, "service ps --no-trunc db", waiting)?;
    cluster.rig()?.heal()?;
    wait_output(&cluster, "service ls", "1/1")?;
    assert_eq!(wait_rows(&cluster, WORKER, 3)?, before, "it was restarted");

    cluster.cut_power(1)?;
    wait_output(&cluster, "cluster status", waiting)?;
    cluster.stop(0)?;
    cluster.resume(0)?;
    cluster.power_on(1)?;
    wait_rows(&cluster, WORKER, 4)?;
    assert_eq!(volumes(&cluster, 1)?.trim(), "", "an empty volume was made");
    Ok(())
}

#[test]
#[ignore = "soak: waits for several reports of volumes"]
fn a_pruned_volume_is_not_replaced_by_an_empty_one_until_it_is_removed() -> Result<()> {
    let Some(cluster) = with_existing_volume()? else {
        return Ok(());
    };
    let refused = ctl(&cluster, "volume rm --force data")?.refused(1)?;
    assert!(refused.contains("task db.1 uses the volume"), "{refused}");
    ctl(&cluster, "service scale --quiet db=0")?.ok()?;
    cluster.wait("the volume to be pruned", SOON, |cluster| {
        let removed = cluster.rig()?.docker(WORKER, &["volume", "rm", "data"])?;
        removed.ok().map(Some)
    })?;
    ctl(&cluster, "service scale --detach db=1")?.ok()?;
    wait_output(&cluster, "service ps --no-trunc db", "does not exist on this node")?;
    wait_output(&cluster, "volume ls", "no longer exists on node n2")?;
    assert_eq!(volumes(&cluster, WORKER)?.trim(), "");

    ctl(&cluster, "volume rm data")?.ok()?;
    let host = cluster.wait("the task to start empty", SOON, |cluster| {
        let tasks = cluster.wait_running(0, "db", 1, SOON)?;
        Ok(Some(cluster.index_of(&tasks[0].node)? + 1))
    })?;
    wait_rows(&cluster, host, 1)?;

    ctl(&cluster, "service rm db")?.ok()?;
    wait_output(&cluster, "volume ls", "pinned")?;
    cluster.wait("the volume to be removed", SOON, |cluster| {
        ctl(cluster, "volume rm --now data")?.ok().map(Some)
    })?;
    assert_eq!(volumes(&cluster, host)?.trim(), "");
    Ok(())
}

#[test]
#[ignore = "soak: waits for several reports of volumes"]
fn an_external_volume_is_never_created_and_a_copied_one_can_be_pinned() -> Result<()> {
    let Some(cluster) = with_existing_volume()? else {
        return Ok(());
    };
    let mount = "source=outside,target=/o,volume-label=swarm.volume.external=true";
    let create = format!("service create -d --no-resolve-image --name=app --mount={mount}");
    ctl(&cluster, &format!("{create} {IMAGE} sleep 900"))?.ok()?;
    wait_output(&cluster, "service ps --no-trunc app", "is not on any node")?;
    let rig = cluster.rig()?;
    rig.docker(WORKER, &["volume", "create", "outside"])?.ok()?;
    assert_eq!(cluster.wait_running(0, "app", 1, SOON)?[0].node, "n2");
    assert_eq!(volumes(&cluster, 1)?.trim(), "");

    let refused = ctl(&cluster, "volume pin data n1")?.refused(1)?;
    assert!(refused.contains("does not have volume"), "{refused}");
    let copy = ["run", "--rm", "--network=none", "-v", "data:/data", IMAGE];
    let copy = [&copy[..], &["sh", "-c", "seq 7 > /data/rows"]].concat();
    rig.docker(1, &copy)?.ok()?;
    cluster.wait("the copy to be reported", SOON, |cluster| {
        ctl(cluster, "volume pin data n1")?.ok().map(Some)
    })?;
    wait_rows(&cluster, 1, 8)?;
    assert!(volumes(&cluster, WORKER)?.contains("data"), "the old copy stays");
    Ok(())
}

/// The same service and power cut as in the first test, on Docker's own swarm mode.
#[test]
#[ignore = "soak: compares with swarm mode"]
fn swarm_mode_starts_the_same_task_on_an_empty_volume() -> Result<()> {
    let Some(cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    let rig = cluster.rig()?;
    let (manager, worker) = (rig.engine(1)?, rig.engine(WORKER)?);
    let init = "docker swarm init --availability pause --advertise-addr";
    manager.ok(&format!("{init} {}", rig.address(1)))?;
    worker.ok(&manager.ok("docker swarm join-token worker | grep 'swarm join'")?)?;
    worker
        .ok("docker run --rm --network=none -v data:/data busybox sh -c 'echo row >/data/rows'")?;
    manager.ok(&format!(
        "docker service create -d --no-resolve-image --name db {MOUNT} {IMAGE} sh -c '{}'",
        COUNTS_STARTS[2]
    ))?;
    let rows = "docker exec $(docker ps -qf name=^db) cat /data/rows";
    worker.eventually(rows, "row row")?;
    manager.ok("docker node update --availability active $(docker node ls -qf role=manager)")?;
    rig.cut_power(WORKER)?;
    cluster.wait("an empty start on the other node", SOON * 2, |_| {
        manager.prints(rows, "row").map(Some)
    })
}
