//! The last release and this one: what it stored opens, and both run in one cluster.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use integration::{Binaries, Cluster, Role};

use crate::advice::advice;
use crate::commands::{ctl, has};
use crate::managers::{PAYLOAD, configs, lead, logged, wait_status, write};
use crate::support::{SOON, processes, sleepers};

const WRITES_MAX: usize = 2_000;
const WRITE_PERIOD: Duration = Duration::from_millis(30);

#[test]
fn what_feature_level_1_stored_opens_whole_before_and_after_the_rise() -> anyhow::Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/level-1/open.sh");
    let done = Command::new(script)
        .arg(Binaries::built()?.dir())
        .output()?;
    let said = [done.stdout, done.stderr].concat();
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&said));
    Ok(())
}

/// Writes through each manager in turn until `end` closes. Returns what was acknowledged.
fn keep_writing(swarmctl: &Path, sockets: &[PathBuf], end: &mpsc::Receiver<()>) -> Vec<String> {
    let (mut written, mut last, mut longest) = (Vec::new(), Instant::now(), Duration::ZERO);
    for (n, socket) in sockets.iter().cycle().take(WRITES_MAX).enumerate() {
        if end.recv_timeout(WRITE_PERIOD) != Err(mpsc::RecvTimeoutError::Timeout) {
            break;
        }
        let name = format!("c{n}");
        let mut command = Command::new(swarmctl);
        command
            .args(["config", "create", &name, PAYLOAD, "--socket"])
            .arg(socket);
        if command.output().is_ok_and(|done| done.status.success()) {
            written.push(name);
            (longest, last) = (longest.max(last.elapsed()), Instant::now());
        }
    }
    eprintln!("{} writes, the longest pause {longest:?}", written.len());
    written
}

fn replace(cluster: &mut Cluster, node: usize, programs: &Binaries) -> anyhow::Result<()> {
    cluster.stop(node)?;
    cluster.install(programs);
    cluster.resume(node)
}

/// Three released managers, of which the first leads, are replaced in this order beside a released
/// worker and a released `swarmctl` that writes.
fn upgrade(order: [usize; 3]) -> anyhow::Result<()> {
    let (Some(old), new) = (Binaries::released()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback_with(old.clone(), "process")?;
    cluster.form(3, 1)?;
    cluster.install(&new);
    cluster.join(0, Role::Worker, &[])?;
    sleepers(&cluster, 0, "web", 5)?;
    let before = processes(&cluster, "web");
    lead(&cluster, 0)?;
    let sockets: Vec<_> = cluster.nodes()[..3]
        .iter()
        .map(|n| n.socket.clone())
        .collect();
    let ((running, end), swarmctl) = (mpsc::channel(), old.swarmctl());
    let writer = std::thread::spawn(move || keep_writing(&swarmctl, &sockets, &end));

    replace(&mut cluster, order[0], &new)?;
    replace(&mut cluster, order[1], &new)?;
    cluster.ctl_ok(order[0], &["cluster", "update", "--feature-level=2"])?;
    let last = &cluster.node(order[2]).name;
    wait_status(
        &cluster,
        order[0],
        &format!("level 1, held back by {last} (knows level 1"),
    )?;
    replace(&mut cluster, order[2], &new)?;
    (0..3).try_for_each(|via| wait_status(&cluster, via, "Features:  level 2\n").map(drop))?;

    drop(running);
    let written = writer.join().map_err(|_| anyhow!("the writer panicked"))?;
    let stored = configs(&cluster, 0)?;
    ensure!(!written.is_empty() && written.iter().all(|name| stored.contains(name)));
    ensure!(processes(&cluster, "web") == before);
    cluster.install(&old);
    // A new leader gives no task to a node that has yet to find it.
    cluster.wait("all nodes to be ready", SOON, |cluster| {
        let nodes = cluster.list_nodes(1)?;
        Ok(nodes.iter().all(|n| n.status == "Ready").then_some(()))
    })?;
    sleepers(&cluster, 1, "after", 5)?;
    ensure!(
        processes(&cluster, "after")
            .iter()
            .any(|task| task.node == "n4")
    );
    (0..3).try_for_each(|via| wait_status(&cluster, via, "as the leader's").map(drop))
}

#[test]
fn managers_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade([1, 2, 0])
}

#[test]
fn managers_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade([0, 1, 2])
}

/// Begins and ends with a level that is held at 1.
fn advice_about_the_level_works(cluster: &mut Cluster) -> anyhow::Result<()> {
    let said = wait_status(cluster, 0, "level 1, held;")?;
    let rise = advice("`swarmctl cluster update --feature-level auto` lets it rise");
    rise.heard(&said)?.run(cluster, 0)?;
    let said = wait_status(cluster, 0, "level 1, rises when")?;
    let hold = advice("`swarmctl cluster update --feature-level hold` keeps");
    hold.heard(&said)?.run(cluster, 0)?;
    for (line, look) in [
        (
            "ca --rotate",
            advice("is at {}; `swarmctl cluster status` shows"),
        ),
        (
            "service create -p 127.0.0.1:80:80 a",
            advice("level 2; upgrade all managers, and see `swarmctl cluster status`"),
        ),
    ] {
        let said = ctl(cluster, line)?.refused(1)?;
        has(look.heard(&said)?.run(cluster, 0)?, "level 1, held;");
    }
    Ok(())
}

#[test]
fn the_way_back_is_open_until_the_rise_and_closed_in_words_after_it() -> anyhow::Result<()> {
    let (Some(old), new) = (Binaries::released()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback_with(old.clone(), "sim")?;
    cluster.form(1, 0)?;
    cluster.install(&new);
    cluster.ctl_ok(
        0,
        &[
            "cluster",
            "update",
            "--feature-level=hold",
            "--snapshot-interval=2",
        ],
    )?;
    replace(&mut cluster, 0, &new)?;
    advice_about_the_level_works(&mut cluster)?;
    (0..4).try_for_each(|n| write(&cluster, 0, &format!("new{n}")))?;
    replace(&mut cluster, 0, &old)?;
    ensure!(configs(&cluster, 0)?.len() == 4);

    replace(&mut cluster, 0, &new)?;
    cluster.ctl_ok(0, &["cluster", "update", "--feature-level=2"])?;
    wait_status(&cluster, 0, "Features:  level 2\n")?;
    let said = cluster
        .ctl(0, &["cluster", "update", "--feature-level=1"])?
        .err;
    ensure!(said.contains("never falls"), "{said}");
    cluster.install(&old);
    ensure!(cluster.join(0, Role::Manager, &[]).is_err());
    logged(
        &cluster,
        1,
        "at feature level 2 and this swarmd knows level 1",
    )?;
    cluster.install(&new);
    let said = cluster.node(1).logged();
    let look = advice("the managers run (`swarmctl cluster status`)");
    has(
        look.heard(&said)?.run(&mut cluster, 0)?,
        env!("CARGO_PKG_VERSION"),
    );
    advice("), then `swarmd run`")
        .heard(&said)?
        .run(&mut cluster, 1)?;
    cluster.wait_voters(0, 2)?;

    cluster.stop(0)?;
    cluster.install(&old);
    cluster.start(0, &["run"])?;
    ensure!(cluster.ended(0, SOON)?.code() == Some(1));
    logged(&cluster, 0, "has format 2, this release knows up to 1")?;
    cluster.install(&new);
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    cluster.install(&old);
    cluster.start(0, &["init"])?;
    cluster.ready(0).map(drop)
}
