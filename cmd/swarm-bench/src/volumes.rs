//! Volume benchmarks and their shared setup. A task on the first worker appends timestamps to a
//! file in its volume, so a gap in that file shows when the task was not running.

pub(crate) mod backup;
pub(crate) mod moves;
pub(crate) mod replication;
pub(crate) mod upgrade;

use std::time::Duration;

use integration::{Cluster, peak_resident_bytes};

use crate::cluster::on_engines;
use crate::stats;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(600);

/// The volume's files on a host.
pub(crate) const DATA: &str = "/var/lib/docker/volumes/data/_data";

/// Size of each file that [`fill`] writes.
pub(crate) const FILE_MIB: u32 = 16;

const TASK: &str = "trap exit TERM; while :; do cat /proc/uptime >> /data/beats; sleep 0.05; done";

/// Starts a manager and `workers` workers, with the task on host 2.
pub(crate) fn cluster(workers: usize) -> anyhow::Result<Cluster> {
    let mut cluster = on_engines(1 + workers)?;
    cluster.form(1, workers)?;
    ctl(&cluster, "cluster update --dispatcher-heartbeat 10s")?;
    let others = cluster.nodes().iter().filter(|node| node.name != "n2");
    let others = others.map(|node| &*node.name).collect::<Vec<_>>().join(" ");
    ctl(&cluster, &format!("node drain {others}"))?;
    let create = "service create -q --no-resolve-image --name=app --mount=source=data,target=/data";
    let create = create.split(' ').chain(["busybox:latest", "sh", "-c", TASK]);
    cluster.ctl_ok(0, &create.collect::<Vec<_>>())?;
    for node in others.split(' ') {
        ctl(&cluster, &format!("node update --availability active {node}"))?;
    }
    Ok(cluster)
}

pub(crate) fn ctl(cluster: &Cluster, line: &str) -> anyhow::Result<String> {
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

pub(crate) fn sh(cluster: &Cluster, host: usize, script: &str) -> anyhow::Result<String> {
    cluster.rig()?.on(host, &["sh", "-ec", script])
}

/// Fills the volume on a host with `files` files of random bytes.
pub(crate) fn fill(cluster: &Cluster, host: usize, files: u32) -> anyhow::Result<()> {
    let write = format!("[ -e $n ] || head -c {FILE_MIB}M /dev/urandom > $n");
    let script = format!("cd {DATA}; for n in $(seq {files}); do {write}; done; sync -f .");
    sh(cluster, host, &script).map(drop)
}

/// The times that the task has written to the volume on a host, in seconds.
pub(crate) fn timestamps(cluster: &Cluster, host: usize) -> anyhow::Result<Vec<f64>> {
    let written = sh(cluster, host, &format!("cat {DATA}/beats"))?;
    let time = |line: &str| line.split(' ').next()?.parse().ok();
    Ok(written.lines().filter_map(time).collect())
}

/// Returns the peak memory of a node's daemon.
pub(crate) fn peak_mib(cluster: &Cluster, node: usize) -> anyhow::Result<f64> {
    peak_resident_bytes(cluster.pid(node)?).map(stats::mib)
}
