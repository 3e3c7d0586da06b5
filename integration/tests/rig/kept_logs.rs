//! Kept logs on real engines: rotation, floods, power cuts, damage, and their cost.

use anyhow::{Result, ensure};
use integration::{Cluster, Engine, Output, rig_with_or_skip};

use crate::support::{SOON, cluster, service};

fn create(cluster: &Cluster, name: &str, flags: &str, script: &str) -> Result<()> {
    let flags: Vec<_> = flags.split(' ').chain(["--constraint=node.role==worker"]).collect();
    service(cluster, 0, name, &flags, &["sh", "-c", script])
}

/// Waits until the keepers have a text in the log of a service, and returns that log.
fn kept(cluster: &Cluster, service: &str, text: &str) -> Result<Output> {
    cluster.wait(text, SOON, |cluster| {
        let output = cluster.ctl(0, &["logs", "--raw", "--until=0s", service])?;
        ensure!(!output.err.contains("do not keep"), "the lines are from the node");
        Ok((output.out.contains(text) || output.err.contains(text)).then_some(output))
    })
}

fn numbers(text: &str) -> Vec<u32> {
    text.lines().flat_map(str::parse).collect()
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn every_line_is_kept_once_or_its_gap_is_marked() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else { return Ok(()) };
    let both = "for n in $(seq 2000); do echo $n; echo $n >&2; usleep 5000; done
        sleep 1; echo end; sleep 600";
    let endless = "n=0; while sleep 0.2; do seq $((n + 1)) $((n + 20)); n=$((n + 20)); done";
    create(&cluster, "flood", "-d", "yes $(printf %04000d 0) | head -n 2000; sleep 600")?;
    create(
        &cluster,
        "rotated",
        "-d --log-driver=json-file --log-opt=max-size=5k --log-opt=max-file=2",
        endless,
    )?;
    create(&cluster, "both", "-d", both)?;
    kept(&cluster, "rotated", "20")?;
    kept(&cluster, "both", "20")?;

    cluster.kill(1)?;
    let rig = cluster.rig()?;
    let container = rig.docker(2, &["ps", "-qf", "name=rotated"])?.ok()?;
    let in_engine = || anyhow::Ok(numbers(&rig.docker(2, &["logs", container.trim()])?.ok()?));
    let before = in_engine()?;
    cluster
        .wait("a rotation", SOON, |_| Ok((in_engine()?.first() > before.last()).then_some(())))?;
    cluster.resume(1)?;
    cluster.cut_power(0)?;
    cluster.power_on(0)?;

    let rotated = kept(&cluster, "rotated", "lines are missing between")?;
    ensure!(numbers(&rotated.out).is_sorted_by(|a, b| a < b), "a line is repeated");
    kept(&cluster, "flood", "more than 1 MiB in a second")?;
    ensure!(cluster.ctl_ok(0, &["logs", "--raw", "flood"])?.lines().count() == 2_000);
    kept(&cluster, "both", "end")?;

    cluster.cut_power(1)?;
    cluster.ctl_ok(0, &["service", "rm", "both"])?;
    let output = cluster.ctl(0, &["logs", "--raw", "both"])?;
    for stream in [&output.out, &output.err] {
        assert_eq!(numbers(stream), Vec::from_iter(1..=2_000));
    }
    Ok(())
}

/// Docker 20.10 reports a torn line as an error. With Docker 28, the log ends without one.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_damaged_log_ends_with_a_line_that_says_so() -> Result<()> {
    let Some(rig) = rig_with_or_skip(&[Engine::System; 2])? else { return Ok(()) };
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(1, 1)?;
    create(&cluster, "torn", "-d --log-driver=json-file", "seq 3; sleep 600")?;
    kept(&cluster, "torn", "3")?;

    let rig = cluster.rig()?;
    let container = rig.docker(2, &["ps", "-qf", "name=torn"])?.ok()?;
    let log = rig.docker(2, &["inspect", "--format={{.LogPath}}", container.trim()])?.ok()?;
    rig.on(2, &["sh", "-c", r#"printf '{"log":"4' >>"$0""#, log.trim()])?;

    let output = cluster.ctl(0, &["logs", "--raw", "torn"])?;
    assert_eq!(numbers(&output.out), [1, 2, 3]);
    ensure!(output.err.starts_with("[swarmd] later lines may be missing"), "{}", output.err);
    ensure!(output.err.contains("may be damaged"), "{}", output.err);
    output.ok().map(drop)
}

/// Returns the processor time of all daemons and engines, in hundredths of a second.
fn processor_ticks(cluster: &Cluster) -> Result<u64> {
    let mut ticks = 0;
    for node in 0..cluster.nodes().len() {
        let stats = cluster.rig()?.on(
            node + 1,
            &["sh", "-c", "for p in $(pidof swarmd dockerd); do cat /proc/$p/stat; done"],
        )?;
        let times = stats.lines().flat_map(|stat| stat.split(' ').skip(13).take(2));
        ticks += times.flat_map(str::parse::<u64>).sum::<u64>();
    }
    Ok(ticks)
}

/// The figure depends on the machine and the build, so it is only printed.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn reports_the_cost_of_a_thousand_lines_a_second() -> Result<()> {
    const SECS: u64 = 20;
    let Some(cluster) = cluster(2, 1)? else { return Ok(()) };
    let script = "n=0; while sleep 0.1; do for i in $(seq 100); do n=$((n + 1))
        echo 198.18.0.$i GET /shop/items/$RANDOM HTTP/1.1 status=200 bytes=$RANDOM order $n
        done; done";

    let mut percent = Vec::new();
    for is_kept in [false, true] {
        create(&cluster, "web", &format!("--container-label=swarmd.keep-logs={is_kept}"), script)?;
        let before = processor_ticks(&cluster)?;
        cluster.rig()?.client(&["sleep", &SECS.to_string()])?;
        percent.push((processor_ticks(&cluster)? - before) as f64 / SECS as f64);
        cluster.ctl_ok(0, &["service", "rm", "web"])?;
    }

    let lines = kept(&cluster, "web", "order 1000\n")?.out.lines().count();
    eprintln!(
        "keeping {lines} lines added {:.1} % of a core to {:.1} %",
        percent[1] - percent[0],
        percent[0]
    );
    Ok(())
}
