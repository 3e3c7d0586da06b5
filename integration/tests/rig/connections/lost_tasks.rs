//! Idle connections to a lost task end, and those that still work do not.

use std::ops::RangeInclusive;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::Cluster;

use crate::backups::{ctl, exec, file};
use crate::support::{SOON, cluster, service};

const SLOW: Duration = Duration::from_secs(120);

/// Grants a WebSocket, and then stays silent.
const UPGRADE: &str = "read line; \
    printf 'HTTP/1.1 101 x\\r\\nUpgrade: websocket\\r\\nConnection: upgrade\\r\\n\\r\\n'; \
    cat >/dev/null";

/// Where `hold.py` runs.
#[derive(Clone, Copy)]
enum Place {
    /// In the network namespace of the task of `web`, on host 1.
    Web,
    /// In that of `db`, on host 2.
    Db,
    Outside,
}

/// Starts `web` and `db`, which publishes port 7000 and has a route.
fn deploy(cluster: &Cluster, db_constraint: &str) -> Result<()> {
    ctl(cluster, 0, "network create front")?.ok()?;
    ctl(cluster, 0, "ingress enable")?.ok()?;
    file(cluster, "hold.py", include_str!("hold.py"))?;

    let constraint = format!("--constraint={db_constraint}");
    let idle = ["sleep", "900"];
    service(cluster, 0, "web", &["--network=front", "--constraint=node.role==manager"], &idle)?;

    let route = "--route=db.internal:7080,scheme=http";
    let flags = ["--network=front", "--publish=7000:7000", route, &constraint];
    service(cluster, 0, "db", &flags, &["nc", "-ll", "-p", "7080", "-e", "sh", "-c", UPGRADE])
}

/// Starts `hold.py`, and waits until it listens or has its connections.
fn hold(cluster: &Cluster, place: Place, name: &str, arguments: &str) -> Result<()> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let python = format!("python3 {dir}/hold.py {dir}/{name} {arguments} >{dir}/{name}.log 2>&1 &");
    let in_task = |host, service| {
        let container = rig.containers(host, service)?.pop().context("no container")?;
        let pid = rig.docker(host, &["inspect", "-f", "{{.State.Pid}}", &container])?.ok()?;
        rig.on(host, &["sh", "-c", &format!("nsenter -t {} -n {python}", pid.trim())])
    };
    match place {
        Place::Web => in_task(1, "web")?,
        Place::Db => in_task(2, "db")?,
        Place::Outside => rig.client(&["sh", "-c", &python])?,
    };
    cluster.wait(name, SLOW, |cluster| Ok(counts(cluster, name).ok())).map(drop)
}

/// Returns the numbers of open and of ended connections.
fn counts(cluster: &Cluster, name: &str) -> Result<String> {
    Ok(std::fs::read_to_string(cluster.dir().join(name))?)
}

fn wait_counts(cluster: &Cluster, limit: Duration, expected: &[(&str, &str)]) -> Result<()> {
    cluster.wait("the connections", limit, |cluster| {
        for (name, wanted) in expected {
            let found = counts(cluster, name)?;
            ensure!(found == *wanted, "{name} has {found} open and ended connections");
        }
        Ok(Some(()))
    })
}

/// Waits until `db` has this many connections open. The nodes' checks add to those that have ended.
fn wait_open_at_db(cluster: &Cluster, limit: Duration, wanted: RangeInclusive<u32>) -> Result<()> {
    cluster.wait("the connections of db", limit, |cluster| {
        let found = counts(cluster, "at-db")?;
        let (open, _ended) = found.split_once(' ').context("no counts")?;
        ensure!(wanted.contains(&open.parse()?), "db has {found} open and ended connections");
        Ok(Some(()))
    })
}

/// Connects the two tasks in both directions, and two visitors to `db`.
fn connect(cluster: &Cluster, through_virtual_ip: usize) -> Result<()> {
    let address = |name: &str| {
        let ask = format!("nslookup -type=a {name} | grep -o '10[.].*'");
        exec(cluster, 1, "web", &["sh", "-c", &ask])
    };
    let many = format!("7000 {} {through_virtual_ip}", address("db")?);

    hold(cluster, Place::Web, "at-web", "7000")?;
    hold(cluster, Place::Db, "at-db", "7000")?;
    hold(cluster, Place::Web, "by-name", &many)?;
    hold(cluster, Place::Web, "by-address", &format!("7000 {} 1", address("tasks.db")?))?;
    hold(cluster, Place::Db, "from-db", &format!("7000 {} 1", address("web")?))?;

    let entry = cluster.rig()?.address(1);
    hold(cluster, Place::Outside, "visitor", &format!("7000 {entry} 1"))?;
    hold(cluster, Place::Outside, "websocket", &format!("80 {entry} 1"))
}

/// The ends that are not on the node of `db`, if each has these numbers.
fn survivors(counts: &str) -> [(&str, &str); 5] {
    ["at-web", "by-name", "by-address", "visitor", "websocket"].map(|name| (name, counts))
}

#[test]
#[ignore = "soak: cuts the power of a host with 10,000 connections"]
fn the_connections_to_a_replaced_task_end_in_both_directions() -> Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else { return Ok(()) };
    ctl(&cluster, 0, "node update --availability pause n3")?.ok()?;
    deploy(&cluster, "node.role==worker")?;
    ctl(&cluster, 0, "node update --availability active n3")?.ok()?;
    connect(&cluster, 10_000)?;

    cluster.cut_power(1)?;
    cluster.wait("the successor", SLOW, |cluster| Ok(cluster.rig()?.containers(3, "db")?.pop()))?;

    // This is shorter than the time for which connections outlast a node.
    let mut ended = survivors("0 1");
    ended[1] = ("by-name", "0 10000");
    wait_counts(&cluster, Duration::from_secs(20), &ended)
}

#[test]
#[ignore = "soak: waits for three outages of a host"]
fn the_connections_to_a_task_that_stays_end_only_after_a_long_silence() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else { return Ok(()) };
    deploy(&cluster, "node.role==worker")?;
    connect(&cluster, 1)?;

    let assert_all_open = |cluster: &Cluster| {
        cluster.wait_running(0, "db", 1, SLOW)?;
        sleep(Duration::from_secs(8));
        wait_counts(cluster, SOON, &survivors("1 0"))?;
        wait_counts(cluster, SOON, &[("from-db", "1 0")])
    };

    cluster.rig()?.isolate(2)?;
    sleep(Duration::from_secs(20));
    cluster.rig()?.heal()?;
    assert_all_open(&cluster)?;

    // The node counts as down, but its task works.
    cluster.kill(1)?;
    sleep(Duration::from_secs(50));
    cluster.resume(1)?;
    assert_all_open(&cluster)?;

    cluster.rig()?.isolate(2)?;
    wait_counts(&cluster, SLOW, &survivors("0 1"))?;
    wait_open_at_db(&cluster, SOON, 3..=3)?;

    // The task that returns must not keep the locks of the tasks that have given up. Only the
    // connection of the visitor may stay.
    cluster.rig()?.heal()?;
    wait_counts(&cluster, SLOW, &[("from-db", "0 1")])?;
    wait_open_at_db(&cluster, SLOW, 0..=1)
}
