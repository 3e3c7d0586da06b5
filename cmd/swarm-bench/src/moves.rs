//! `swarm-bench move`: how long a move stops its task, and how it compares with plain rsync.
//!
//! The volume moves between two workers with their own engines. Its task appends the time to a file
//! in it, and the longest gap is the stop. Plain rsync sends the same files over TCP without
//! encryption, and is timed until they are durable, as a move is.

use std::time::{Duration, Instant};

use anyhow::Context;
use integration::{Cluster, Rig};
use serde::Serialize;

use crate::{Format, figures};

const PATIENCE: Duration = Duration::from_secs(600);

const DATA: &str = "/var/lib/docker/volumes/data/_data";

const TASK: &str = "trap exit TERM; while :; do cat /proc/uptime >> /data/beats; sleep 0.05; done";

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Size of the volume, in files of 16 MiB.
    #[arg(long, default_value_t = 64)]
    files: u32,
}

#[derive(Debug, Serialize)]
struct Report {
    mib: u64,
    move_secs: f64,
    rsync_secs: f64,
    ratio: f64,
    stop_secs: f64,
}

/// Runs the benchmark and prints what it found.
///
/// # Errors
/// If the hosts do not come up, or the move fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut cluster = Cluster::on_rig(Rig::up(3)?)?;
    cluster.form(1, 2)?;
    let ctl = |line: &str| cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>());
    let sh = |host, script: &str| cluster.rig()?.on(host, &["sh", "-ec", script]);
    ctl("cluster update --dispatcher-heartbeat 10s")?;
    ctl("node drain n1 n3")?;
    let create = "service create -q --no-resolve-image --name=app --mount=source=data,target=/data";
    let create = create
        .split(' ')
        .chain(["busybox:latest", "sh", "-c", TASK]);
    cluster.ctl_ok(0, &create.collect::<Vec<_>>())?;
    ctl("node update --availability active n3")?;
    let files = args.files;
    let fill = format!("for n in $(seq {files}); do head -c 16M /dev/urandom > {DATA}/$n; done");
    sh(2, &format!("{fill}; sync -f {DATA}"))?;

    let rsync = plain_rsync(&cluster)?;
    let began = Instant::now();
    ctl("volume move data n3")?;
    let moved = began.elapsed();
    let beats = || sh(3, &format!("cat {DATA}/beats"));
    let copied = sh(2, &format!("cat {DATA}/beats"))?.lines().count();
    let stop_secs = cluster.wait("the task to run again", PATIENCE, |_| {
        let beats = beats()?;
        let beat = |n| beats.lines().nth(n)?.split(' ').next()?.parse::<f64>().ok();
        let last = beat(copied.saturating_sub(1)).context("the last write is missing")?;
        Ok(beat(copied).map(|first| first - last))
    })?;
    let report = Report {
        mib: u64::from(files) * 16,
        move_secs: moved.as_secs_f64(),
        rsync_secs: rsync.as_secs_f64(),
        ratio: moved.as_secs_f64() / rsync.as_secs_f64(),
        stop_secs,
    };
    figures::print(&report, format, |r| {
        println!("a move of {} MiB {:8.2} s", r.mib, r.move_secs);
        println!(
            "plain rsync        {:8.2} s, ratio {:.2}",
            r.rsync_secs, r.ratio
        );
        println!("the task is stopped{:8.2} s", r.stop_secs);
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
    cluster.wait("rsync", PATIENCE, |_| {
        rig.on(2, &["rsync", &target]).map(Some)
    })?;
    let began = Instant::now();
    rig.on(2, &["rsync", "-aHAXS", &format!("{DATA}/"), &target])?;
    rig.on(3, &["sync", "-f", dir])?;
    let took = began.elapsed();
    rig.on(3, &["rm", "-r", dir])?;
    Ok(took)
}
