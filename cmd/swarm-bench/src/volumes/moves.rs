//! `swarm-bench move`: how long a move stops its task, and how it compares with plain rsync.
//!
//! The volume moves between two workers with their own engines. Plain rsync sends the same files
//! over TCP without encryption, and is timed until they are durable, as a move is.

use std::time::{Duration, Instant};

use anyhow::Context;
use integration::{Cluster, cpu_secs};
use serde::Serialize;

use crate::volumes::{self, DATA, FILE_MIB, TIMEOUT, ctl};
use crate::{Format, stats};

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Size of the volume, in files of 16 MiB.
    #[arg(long, default_value_t = 64)]
    files: u32,
    /// Limit of the source's link in Mbit/s; 0 for none.
    #[arg(long, default_value_t = 0)]
    mbit: u32,
}

#[derive(Debug, Serialize)]
struct Report {
    mib: u32,
    /// The limit of the link, or 0.
    mbit: u32,
    move_secs: f64,
    rsync_secs: f64,
    ratio: f64,
    stop_secs: f64,
    /// The CPU times of the leader, the source and the destination.
    daemon_cpu_secs: Vec<f64>,
    daemon_peak_mib: Vec<f64>,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the hosts do not come up, or the move fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let cluster = volumes::cluster(2)?;
    volumes::fill(&cluster, 2, args.files)?;
    if args.mbit > 0 {
        let rate = format!("rate {}mbit burst 1mb latency 20ms", args.mbit);
        volumes::sh(&cluster, 2, &format!("tc qdisc add dev eth0 root tbf {rate}"))?;
    }
    let rsync = plain_rsync(&cluster)?;
    let (cpu_before, began) = (daemon_cpu_secs(&cluster)?, Instant::now());
    ctl(&cluster, "volume move data n3")?;
    let moved = began.elapsed();
    let cpu = daemon_cpu_secs(&cluster)?.into_iter().zip(cpu_before);
    let peaks = (0..3).map(|node| volumes::peak_mib(&cluster, node));
    let report = Report {
        mib: args.files * FILE_MIB,
        mbit: args.mbit,
        move_secs: moved.as_secs_f64(),
        rsync_secs: rsync.as_secs_f64(),
        ratio: moved.as_secs_f64() / rsync.as_secs_f64(),
        stop_secs: stop_secs(&cluster)?,
        daemon_cpu_secs: cpu.map(|(after, before)| after - before).collect(),
        daemon_peak_mib: peaks.collect::<anyhow::Result<_>>()?,
    };
    stats::print(&report, format, |r| {
        println!("a move of {:4} MiB {:8.2} s", r.mib, r.move_secs);
        println!("plain rsync        {:8.2} s, ratio {:.2}", r.rsync_secs, r.ratio);
        println!("the task is stopped{:8.2} s", r.stop_secs);
        println!("leader, source, destination:");
        println!("  processor time   {:.2?} s", r.daemon_cpu_secs);
        println!("  peak memory      {:.1?} MiB", r.daemon_peak_mib);
    })
}

fn daemon_cpu_secs(cluster: &Cluster) -> anyhow::Result<Vec<f64>> {
    (0..3).map(|node| cpu_secs(cluster.pid(node)?)).collect()
}

/// Returns the time from the task's last write on the source to its first on the destination.
fn stop_secs(cluster: &Cluster) -> anyhow::Result<f64> {
    let copied = volumes::timestamps(cluster, 2)?;
    let last = copied.last().context("the task has written nothing")?;
    cluster.wait("the task to run again", TIMEOUT, |cluster| {
        let timestamps = volumes::timestamps(cluster, 3)?;
        Ok(timestamps.get(copied.len()).map(|first| first - last))
    })
}

fn plain_rsync(cluster: &Cluster) -> anyhow::Result<Duration> {
    let (rig, dir) = (cluster.rig()?, "/var/lib/docker/plain");
    let (address, config) = (rig.address(3), "/run/rsyncd.conf");
    let serve = format!(
        "mkdir {dir}; printf '%s\\n' 'reverse lookup=no' '[v]' path={dir} uid=0 gid=0 \
         'read only=no' > {config}; rsync --daemon --address={address} --config={config} </dev/null"
    );
    rig.on(3, &["sh", "-ec", &serve])?;
    let target = format!("{address}::v");
    cluster.wait("rsync", TIMEOUT, |_| rig.on(2, &["rsync", &target]).map(Some))?;
    let began = Instant::now();
    rig.on(2, &["rsync", "-aHAXS", &format!("{DATA}/"), &target])?;
    rig.on(3, &["sync", "-f", dir])?;
    let took = began.elapsed();
    rig.on(3, &["rm", "-r", dir])?;
    Ok(took)
}
