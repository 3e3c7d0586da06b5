//! `swarm-bench snapshot`: how long a backup pauses its task, and what memory the agent needs.

use std::time::Instant;

use integration::Cluster;
use serde::Serialize;

use crate::volumes::{self, DATA, FILE_MIB, ctl, sh};
use crate::{Format, stats};

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Rising sizes of the volume, in files of 16 MiB.
    #[arg(long, value_delimiter = ',', default_value = "4,64")]
    files: Vec<u32>,
    /// Empty files that are added for one more backup.
    #[arg(long, default_value_t = 100_000)]
    small_files: u32,
}

#[derive(Debug, Serialize)]
struct Row {
    mib: u32,
    files: u32,
    backup_secs: f64,
    pause_secs: f64,
    agent_peak_mib: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the hosts do not come up, or a backup fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let cluster = volumes::cluster(1)?;
    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let add = format!("backup target add disk {} --cron=@yearly", store.display());
    ctl(&cluster, &add)?;
    let mut rows = Vec::new();
    for files in &args.files {
        volumes::fill(&cluster, 2, *files)?;
        rows.push(back_up(&cluster, files * FILE_MIB, *files)?);
    }
    let (large, small) = (args.files.last().copied().unwrap_or(0), args.small_files);
    let touch = format!("mkdir {DATA}/small; cd {DATA}/small; seq {small} | xargs -r touch");
    sh(&cluster, 2, &touch)?;
    rows.push(back_up(&cluster, large * FILE_MIB, large + small)?);
    stats::print(&rows, format, |rows| {
        println!("   MiB   files  backup s  pause s  agent's peak MiB");
        for r in rows {
            println!(
                "{:6} {:7} {:9.2} {:8.2} {:17.1}",
                r.mib, r.files, r.backup_secs, r.pause_secs, r.agent_peak_mib
            );
        }
    })
}

fn back_up(cluster: &Cluster, mib: u32, files: u32) -> anyhow::Result<Row> {
    let (before, began) = (volumes::timestamps(cluster, 2)?.len(), Instant::now());
    ctl(cluster, "volume backup data")?;
    let backup_secs = began.elapsed().as_secs_f64();
    let timestamps = volumes::timestamps(cluster, 2)?;
    let gaps = timestamps.windows(2).skip(before).map(|pair| pair[1] - pair[0]);
    Ok(Row {
        mib,
        files,
        backup_secs,
        pause_secs: gaps.fold(0.0, f64::max),
        agent_peak_mib: volumes::peak_mib(cluster, 1)?,
    })
}
