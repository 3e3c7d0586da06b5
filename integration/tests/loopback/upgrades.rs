//! The last release runs in one cluster with this build, is upgraded to it, and can be put back.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use integration::{Binaries, Cluster, Release, Role};
use types::level::{NEWEST, PREVIOUS};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::managers::{
    PAYLOAD, configs, logged, make_leader, raise_level, wait_newest_level, wait_status, write,
};
use crate::support::{SOON, processes, sleepers};

const WRITES_MAX: usize = 2_000;
const WRITE_PERIOD: Duration = Duration::from_millis(30);

/// Orders in which three managers are replaced, of which the first leads.
pub(crate) const LEADER_FIRST: [usize; 3] = [0, 1, 2];
pub(crate) const LEADER_LAST: [usize; 3] = [1, 2, 0];

/// Writes through each manager in turn until `end` closes. Returns what was acknowledged.
fn keep_writing(swarmctl: &Path, sockets: &[PathBuf], end: &mpsc::Receiver<()>) -> Vec<String> {
    let (mut written, mut last, mut longest) = (Vec::new(), Instant::now(), Duration::ZERO);
    for (n, socket) in sockets.iter().cycle().take(WRITES_MAX).enumerate() {
        if end.recv_timeout(WRITE_PERIOD) != Err(mpsc::RecvTimeoutError::Timeout) {
            break;
        }
        let name = format!("c{n}");
        let mut command = Command::new(swarmctl);
        command.args(["config", "create", &name, PAYLOAD, "--socket"]).arg(socket);
        if command.output().is_ok_and(|done| done.status.success()) {
            written.push(name);
            (longest, last) = (longest.max(last.elapsed()), Instant::now());
        }
    }
    eprintln!("{} writes, the longest pause {longest:?}", written.len());
    written
}

pub(crate) fn replace(
    cluster: &mut Cluster,
    node: usize,
    programs: &Binaries,
) -> anyhow::Result<()> {
    cluster.stop(node)?;
    cluster.install(programs);
    cluster.resume(node)
}

fn form_of_the_last_release() -> anyhow::Result<Option<Cluster>> {
    let Some(old) = Release::LAST.programs()? else {
        return Ok(None);
    };
    let mut cluster = Cluster::loopback("process")?;
    cluster.install(&old);
    cluster.form(3, 1)?;
    Ok(Some(cluster))
}

/// Three managers of the last release, of which the first leads, are replaced in this order beside
/// a worker of that release and its `swarmctl`, which writes. Without a cluster, the test is
/// skipped.
pub(crate) fn upgrade(cluster: Option<Cluster>, order: [usize; 3]) -> anyhow::Result<()> {
    let (Some(mut cluster), Some(old)) = (cluster, Release::LAST.programs()?) else {
        return Ok(());
    };
    let new = Binaries::built()?;
    cluster.install(&new);
    cluster.join(0, Role::Worker, &[])?;
    cluster.install(&old);
    sleepers(&cluster, 0, "web", 5)?;
    let before = processes(&cluster, "web");
    make_leader(&cluster, 0)?;
    let sockets: Vec<_> = cluster.nodes()[..3].iter().map(|n| n.socket.clone()).collect();
    let ((running, end), swarmctl) = (mpsc::channel(), old.swarmctl());
    let writer = std::thread::spawn(move || keep_writing(&swarmctl, &sockets, &end));

    replace(&mut cluster, order[0], &new)?;
    replace(&mut cluster, order[1], &new)?;
    cluster.install(&old);
    make_leader(&cluster, order[0])?;
    cluster.install(&new);
    let rise = format!("--feature-level={NEWEST}");
    cluster.ctl_ok(order[0], &["cluster", "update", &rise])?;
    let last = &cluster.node(order[2]).name;
    let held = format!("level {PREVIOUS}, held back by {last} (does not know level {NEWEST}");
    wait_status(&cluster, order[0], &held)?;

    // The last release leads once more, and reads what the new leader has written.
    make_leader(&cluster, order[2])?;
    write(&cluster, order[2], "from-the-last-release")?;
    replace(&mut cluster, order[2], &new)?;
    (0..3).try_for_each(|via| wait_newest_level(&cluster, via))?;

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
    ensure!(processes(&cluster, "after").iter().any(|task| task.node == "n4"));
    (0..3).try_for_each(|via| wait_status(&cluster, via, "as the leader's").map(drop))?;
    cluster.check_health(0)
}

#[test]
fn managers_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(form_of_the_last_release()?, LEADER_LAST)
}

#[test]
fn managers_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(form_of_the_last_release()?, LEADER_FIRST)
}

/// Begins and ends with the feature level held.
fn advice_about_holding_the_level_works(cluster: &mut Cluster) -> anyhow::Result<()> {
    let output = wait_status(cluster, 0, &format!("level {PREVIOUS}, held;"))?;
    let rise = advice("`swarmctl cluster update --feature-level auto` lets it rise");
    rise.printed_in(&output)?.run(cluster, 0)?;
    let output = wait_status(cluster, 0, &format!("level {PREVIOUS}, rises when"))?;
    let hold = advice("`swarmctl cluster update --feature-level hold` keeps");
    hold.printed_in(&output)?.run(cluster, 0).map(drop)
}

/// Upgrades a manager with the level held, downgrades it, and upgrades it again.
fn downgrade_works_before_the_rise(
    cluster: &mut Cluster,
    (old, new): (&Binaries, &Binaries),
) -> anyhow::Result<()> {
    cluster.install(new);
    ctl(cluster, "cluster update --feature-level=hold --snapshot-interval=2")?.ok()?;
    replace(cluster, 0, new)?;
    advice_about_holding_the_level_works(cluster)?;
    (0..4).try_for_each(|n| write(cluster, 0, &format!("new{n}")))?;
    replace(cluster, 0, old)?;
    ensure!(configs(cluster, 0)?.len() == 4);
    replace(cluster, 0, new)?;
    cluster.check_health(0)
}

fn downgrade_is_refused_after_the_rise(
    cluster: &mut Cluster,
    (old, new): (&Binaries, &Binaries),
) -> anyhow::Result<()> {
    raise_level(cluster, 0)?;
    let output = ctl(cluster, &format!("cluster update --feature-level={PREVIOUS}"))?.err;
    ensure!(output.contains("never falls"), "{output}");
    cluster.install(old);
    ensure!(cluster.join(0, Role::Manager, &[]).is_err());
    let refusal = format!("at feature level {NEWEST}, which this swarmd does not know");
    logged(cluster, 1, &refusal)?;
    cluster.stop(1)?;
    cluster.install(new);
    let output = cluster.node(1).logged();
    let look = advice("the managers run (`swarmctl cluster status`)");
    assert_has(look.printed_in(&output)?.run(cluster, 0)?, env!("CARGO_PKG_VERSION"));
    advice("), then `swarmd run`").printed_in(&output)?.run(cluster, 1)?;
    cluster.wait_voters(0, 2)?;

    cluster.stop(0)?;
    cluster.install(old);
    cluster.start(0, &["run"])?;
    ensure!(cluster.ended(0, SOON)?.code() == Some(1));
    let refusal = format!("has format {NEWEST}, this release knows up to {PREVIOUS}");
    logged(cluster, 0, &refusal)?;
    cluster.install(new);
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    cluster.install(old);
    cluster.start(0, &["init"])?;
    cluster.ready(0).map(drop)
}

#[test]
fn a_downgrade_works_until_the_level_rises_and_is_refused_then() -> anyhow::Result<()> {
    let (Some(old), new) = (Release::LAST.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;

    downgrade_works_before_the_rise(&mut cluster, (&old, &new))?;
    downgrade_is_refused_after_the_rise(&mut cluster, (&old, &new))
}
