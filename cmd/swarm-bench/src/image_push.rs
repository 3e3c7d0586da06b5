//! `swarm-bench push`: compares `swarmctl image push` with `docker save | docker load`.
//!
//! The first host has the images and runs the manager. The second one has only an engine.

use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::ensure;
use integration::{Cluster, peak_resident_bytes, wait_for};
use serde::Serialize;

use crate::volumes::{TIMEOUT, peak_mib, sh};
use crate::{Format, cluster, stats};

/// Arguments.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Rising sizes of the image's large layer.
    #[arg(long, value_delimiter = ',', default_value = "50,500")]
    mib: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct Row {
    mib: u32,
    push_secs: f64,
    save_load_secs: f64,
    ratio: f64,
    client_peak_mib: f64,
    manager_peak_mib: f64,
    /// The output of a second push, after a small layer was added.
    second_push: String,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// If the hosts do not come up, or a push fails.
pub(crate) fn run(args: &Args, format: Format) -> anyhow::Result<()> {
    let mut cluster = cluster::on_engines(2)?;
    cluster.form(1, 0)?;
    let rows = args.mib.iter().map(|mib| measure(&cluster, *mib));
    let rows: Vec<Row> = rows.collect::<anyhow::Result<_>>()?;
    stats::print(&rows, format, |rows| {
        println!(" MiB  push s  save|load s  ratio  client MiB  manager MiB  second push");
        for r in rows {
            print!("{:4} {:7.2} {:12.2}", r.mib, r.push_secs, r.save_load_secs);
            print!(" {:6.2} {:11.1}", r.ratio, r.client_peak_mib);
            println!(" {:12.1}  {}", r.manager_peak_mib, r.second_push);
        }
    })
}

fn measure(cluster: &Cluster, mib: u32) -> anyhow::Result<Row> {
    let image = format!("bench:{mib}");
    let build = |from: &str, step: &str| {
        let file = format!("printf 'FROM {from}\\nRUN {step}'");
        let build = format!("DOCKER_BUILDKIT=0 docker build -q --network=none -t {image} -");
        sh(cluster, 1, &format!("{file} | {build}; sync"))
    };
    build("busybox", &format!("dd if=/dev/urandom of=/large bs=1M count={mib}"))?;
    let other = cluster.rig()?.engine(2)?.0;
    let load = format!("docker -H unix://{} load", other.display());
    let began = Instant::now();
    sh(cluster, 1, &format!("docker save {image} | {load}"))?;
    let save_load_secs = began.elapsed().as_secs_f64();
    sh(cluster, 1, "sync")?;
    let began = Instant::now();
    let client_peak_mib = peak_of(push(cluster, &image)?)?;
    let push_secs = began.elapsed().as_secs_f64();
    build(&image, "date > /small")?;
    let output = String::from_utf8(push(cluster, &image)?.output()?.stderr)?;
    let sent = output.lines().find(|line| line.contains("layers"));
    Ok(Row {
        mib,
        push_secs,
        save_load_secs,
        ratio: push_secs / save_load_secs,
        client_peak_mib,
        manager_peak_mib: peak_mib(cluster, 0)?,
        second_push: sent.unwrap_or(&output).to_owned(),
    })
}

fn push(cluster: &Cluster, image: &str) -> anyhow::Result<Command> {
    let engine = cluster.rig()?.engine(1)?.0;
    let mut command = cluster.ctl_command(0, &["image", "push", image]);
    command.env("DOCKER_HOST", format!("unix://{}", engine.display()));
    Ok(command)
}

/// Runs a command to completion, and returns its peak memory in MiB.
fn peak_of(mut command: Command) -> anyhow::Result<f64> {
    let mut child = command.stdout(Stdio::null()).spawn()?;
    let (pid, mut peak) = (i32::try_from(child.id())?, 0);
    let status = wait_for("the push to end", TIMEOUT, || {
        peak = peak_resident_bytes(pid).unwrap_or(peak);
        Ok(child.try_wait()?)
    })?;
    ensure!(status.success(), "the push failed: {status}");
    Ok(stats::mib(peak))
}
