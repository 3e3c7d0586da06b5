//! `swarm-bench upgrade-snapshot`: how much downtime a snapshot adds to an upgrade.
//!
//! The same service changes its image with and without a snapshot, in turns. Its volume is one
//! large file, which is either idle or changed until the task stops, like a database's table.

use integration::Cluster;
use serde::Serialize;

use crate::volumes::{self, DATA, ctl};
use crate::{Format, cluster, stats};

const PROJECT: &str = r#"
services:
  db:
    image: db:VERSION
    command:
      - sh
      - -c
      - |
        trap exit TERM
        while :; do cat /proc/uptime >> /data/beats; WRITE; sleep 0.05; done
    deploy: {update_config: {x-snapshot: SNAPSHOT, monitor: 2s}}
    volumes: ["data:/data"]
volumes: {data: {name: data}}
"#;

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Size of the volume.
    #[arg(long, default_value_t = 1024)]
    mib: u32,
    /// Number of upgrades of each kind.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// The median downtimes for one kind of data.
#[derive(Debug, Serialize)]
struct Row {
    mib: u32,
    data: &'static str,
    plain_secs: f64,
    snapshot_secs: f64,
    added_secs: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the host does not come up, or an upgrade or its snapshot fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut cluster = cluster::on_engines(1)?;
    cluster.form(1, 0)?;
    for tag in ["db:1", "db:2"] {
        cluster.rig()?.docker(1, &["tag", "busybox:latest", tag])?.ok()?;
    }
    deploy(&cluster, "true", true)?;
    volumes::sh(
        &cluster,
        1,
        &format!("cd {DATA}; head -c {}M /dev/urandom > table; sync table", args.mib),
    )?;

    let mut rows = Vec::new();
    for (data, write) in [("idle", "true"), ("changing", "echo $$RANDOM 1<> /data/table")] {
        let mut plain = Vec::new();
        let mut with_snapshot = Vec::new();
        for _ in 0..args.rounds {
            plain.push(downtime(&cluster, write, false)?);
            with_snapshot.push(downtime(&cluster, write, true)?);
            remove_snapshot(&cluster)?;
        }

        let plain_secs = stats::median(plain.into_iter());
        let snapshot_secs = stats::median(with_snapshot.into_iter());
        rows.push(Row {
            mib: args.mib,
            data,
            plain_secs,
            snapshot_secs,
            added_secs: snapshot_secs - plain_secs,
        });
    }

    stats::print(&rows, format, |rows| {
        for Row { mib, data, plain_secs, snapshot_secs, .. } in rows {
            println!("{mib} MiB, {data}: {plain_secs:.2} s, with a snapshot {snapshot_secs:.2} s");
        }
    })
}

/// Deploys the project. Each value of `has_snapshot` has its own image.
fn deploy(cluster: &Cluster, write: &str, has_snapshot: bool) -> anyhow::Result<()> {
    let text = PROJECT
        .replace("VERSION", if has_snapshot { "2" } else { "1" })
        .replace("SNAPSHOT", &has_snapshot.to_string())
        .replace("WRITE", write);
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, text)?;
    ctl(cluster, &format!("compose -p bench -f {} up -d --pull never", file.display())).map(drop)
}

/// Returns the longest time without a write during a deploy.
fn downtime(cluster: &Cluster, write: &str, has_snapshot: bool) -> anyhow::Result<f64> {
    let first = volumes::timestamps(cluster, 1)?.len().saturating_sub(1);
    deploy(cluster, write, has_snapshot)?;

    let times = volumes::timestamps(cluster, 1)?;
    Ok(times[first..].windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max))
}

/// Removes the snapshot of the last release, which fails if it was not taken.
fn remove_snapshot(cluster: &Cluster) -> anyhow::Result<()> {
    let releases = ctl(cluster, "compose -p bench history -q")?;
    let last = releases.lines().last().unwrap_or_default();
    ctl(cluster, &format!("compose -p bench snapshots rm {last}")).map(drop)
}
