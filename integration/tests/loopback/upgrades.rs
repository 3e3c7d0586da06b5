//! Each release runs in one cluster with this build, is upgraded to it, and can be restored.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use integration::{Binaries, Cluster, Release, Role};
use tokio::net::TcpSocket;
use types::level::{NEWEST, WEBHOOKS};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::managers::{
    PAYLOAD, configs, logged, make_leader, raise_level, wait_newest_level, wait_status, write,
};
use crate::support::{SOON, processes, reserve_port, sleepers};

const WRITES_MAX: usize = 2_000;
const WRITE_PERIOD: Duration = Duration::from_millis(30);

/// Orders in which three managers are replaced, of which the first leads.
const LEADER_FIRST: [usize; 3] = [0, 1, 2];
const LEADER_LAST: [usize; 3] = [1, 2, 0];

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

fn replace(cluster: &mut Cluster, node: usize, programs: &Binaries) -> anyhow::Result<()> {
    cluster.stop(node)?;
    cluster.install(programs);
    cluster.resume(node)
}

/// Stores an object whose kind 0.6.0 has renumbered. Its `receiver` is never called, because no
/// problem lasts long enough.
fn add_webhook(cluster: &Cluster, receiver: &TcpSocket) -> anyhow::Result<()> {
    let address = receiver.local_addr()?;
    ctl(cluster, &format!("alert webhook add --delay=1h chat http://{address}/"))?.ok().map(drop)
}

/// Three released managers, of which the first leads, are replaced in this order beside a released
/// worker and a released `swarmctl` that writes.
fn upgrade(release: Release, order: [usize; 3]) -> anyhow::Result<()> {
    let (Some(old), new) = (release.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("process")?;
    cluster.install(&old);
    cluster.form(3, 1)?;
    let receiver = reserve_port()?;
    if release.level >= WEBHOOKS {
        add_webhook(&cluster, &receiver)?;
    }
    cluster.install(&new);
    cluster.join(0, Role::Worker, &[])?;
    sleepers(&cluster, 0, "web", 5)?;
    let before = processes(&cluster, "web");
    make_leader(&cluster, 0)?;
    let sockets: Vec<_> = cluster.nodes()[..3].iter().map(|n| n.socket.clone()).collect();
    let ((running, end), swarmctl) = (mpsc::channel(), old.swarmctl());
    let writer = std::thread::spawn(move || keep_writing(&swarmctl, &sockets, &end));

    replace(&mut cluster, order[0], &new)?;
    replace(&mut cluster, order[1], &new)?;
    let rise = format!("--feature-level={NEWEST}");
    cluster.ctl_ok(order[0], &["cluster", "update", &rise])?;
    if release.level < NEWEST {
        let (level, last) = (release.level, &cluster.node(order[2]).name);
        let held = format!("level {level}, held back by {last} (knows level {level}");
        wait_status(&cluster, order[0], &held)?;
    }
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
fn managers_of_0_1_0_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(Release::V0_1_0, LEADER_LAST)
}

#[test]
#[ignore = "soak: the gate tries one order for each release"]
fn managers_of_0_1_0_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(Release::V0_1_0, LEADER_FIRST)
}

#[test]
#[ignore = "soak: the gate tries one order for each release"]
fn managers_of_0_2_0_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(Release::V0_2_0, LEADER_LAST)
}

#[test]
fn managers_of_0_2_0_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(Release::V0_2_0, LEADER_FIRST)
}

#[test]
#[ignore = "soak: the gate replaces older and newer managers in this order"]
fn managers_of_0_3_0_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(Release::V0_3_0, LEADER_LAST)
}

#[test]
#[ignore = "soak: the gate replaces older and newer managers in this order"]
fn managers_of_0_3_0_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(Release::V0_3_0, LEADER_FIRST)
}

#[test]
#[ignore = "soak: the gate tries one order for each release"]
fn managers_of_0_4_0_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(Release::V0_4_0, LEADER_LAST)
}

#[test]
fn managers_of_0_4_0_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(Release::V0_4_0, LEADER_FIRST)
}

#[test]
#[ignore = "soak: the gate replaces older and newer managers in this order"]
fn managers_of_0_5_0_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(Release::V0_5_0, LEADER_LAST)
}

#[test]
#[ignore = "soak: the gate tries one order for each release"]
fn managers_of_0_5_0_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(Release::V0_5_0, LEADER_FIRST)
}

#[test]
fn managers_of_0_6_0_are_replaced_one_at_a_time_leader_last() -> anyhow::Result<()> {
    upgrade(Release::V0_6_0, LEADER_LAST)
}

#[test]
#[ignore = "soak: the gate tries one order for each release"]
fn managers_of_0_6_0_are_replaced_one_at_a_time_leader_first() -> anyhow::Result<()> {
    upgrade(Release::V0_6_0, LEADER_FIRST)
}

/// A manager of `release` and one of this build lead a cluster at level 5 in turn.
fn digests_agree_at_level_5(release: Release) -> anyhow::Result<()> {
    let (Some(first), Some(old)) = (Release::V0_5_0.programs()?, release.programs()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&first);
    cluster.form(1, 0)?;
    ctl(&cluster, "cluster update --feature-level=hold")?.ok()?;
    replace(&mut cluster, 0, &old)?;
    let receiver = reserve_port()?;
    add_webhook(&cluster, &receiver)?;

    cluster.install(&Binaries::built()?);
    let upgraded = cluster.join(0, Role::Manager, &[])?;
    cluster.wait_voters(0, 2)?;
    make_leader(&cluster, upgraded)?;
    write(&cluster, upgraded, "from-the-new-leader")?;
    // A second write commits only after the follower has learned that the first one did.
    write(&cluster, upgraded, "later")?;

    (0..2).try_for_each(|via| wait_status(&cluster, via, "as the leader's").map(drop))?;
    cluster.check_health(upgraded)
}

#[test]
fn a_manager_of_0_5_0_gets_the_digests_that_it_expects() -> anyhow::Result<()> {
    digests_agree_at_level_5(Release::V0_5_0)
}

#[test]
fn a_manager_of_0_6_0_gets_the_digests_that_it_expects_at_a_held_level() -> anyhow::Result<()> {
    digests_agree_at_level_5(Release::V0_6_0)
}

/// Begins and ends with the feature level held at `level`.
fn advice_about_holding_the_level_works(cluster: &mut Cluster, level: u32) -> anyhow::Result<()> {
    let output = wait_status(cluster, 0, &format!("level {level}, held;"))?;
    let rise = advice("`swarmctl cluster update --feature-level auto` lets it rise");
    rise.printed_in(&output)?.run(cluster, 0)?;
    let output = wait_status(cluster, 0, &format!("level {level}, rises when"))?;
    let hold = advice("`swarmctl cluster update --feature-level hold` keeps");
    hold.printed_in(&output)?.run(cluster, 0).map(drop)
}

fn advice_about_features_of_level_2_works(cluster: &mut Cluster) -> anyhow::Result<()> {
    for (line, look) in [
        ("ca --rotate", advice("is at {}; `swarmctl cluster status` shows")),
        (
            "service create -p 127.0.0.1:80:80 a",
            advice("level {level}; upgrade all managers, and see `swarmctl cluster status`"),
        ),
    ] {
        let output = ctl(cluster, line)?.refused(1)?;
        if line.starts_with("service") {
            assert!(output.contains("level 2; upgrade"), "{output}");
        }
        assert_has(look.printed_in(&output)?.run(cluster, 0)?, "level 1, held;");
    }
    Ok(())
}

/// Upgrades a manager with the level held, downgrades it, and upgrades it again.
fn downgrade_works_before_the_rise(
    cluster: &mut Cluster,
    release: Release,
    (old, new): (&Binaries, &Binaries),
) -> anyhow::Result<()> {
    cluster.install(new);
    ctl(cluster, "cluster update --feature-level=hold --snapshot-interval=2")?.ok()?;
    replace(cluster, 0, new)?;
    if release.level < NEWEST {
        advice_about_holding_the_level_works(cluster, release.level)?;
    }
    if release.level == 1 {
        advice_about_features_of_level_2_works(cluster)?;
    }
    (0..4).try_for_each(|n| write(cluster, 0, &format!("new{n}")))?;
    replace(cluster, 0, old)?;
    ensure!(configs(cluster, 0)?.len() == 4);
    replace(cluster, 0, new)?;
    cluster.check_health(0)
}

fn downgrade_is_refused_after_the_rise(
    cluster: &mut Cluster,
    known: u32,
    (old, new): (&Binaries, &Binaries),
) -> anyhow::Result<()> {
    raise_level(cluster, 0)?;
    let output = ctl(cluster, &format!("cluster update --feature-level={known}"))?.err;
    ensure!(output.contains("never falls"), "{output}");
    cluster.install(old);
    ensure!(cluster.join(0, Role::Manager, &[]).is_err());
    let refusal = format!("at feature level {NEWEST} and this swarmd knows level {known}");
    logged(cluster, 1, &refusal)?;
    // 0.1.0 has exited by now, while later releases keep trying.
    if cluster.pid(1).is_ok() {
        cluster.stop(1)?;
    }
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
    let refusal = format!("has format {NEWEST}, this release knows up to {known}");
    logged(cluster, 0, &refusal)?;
    cluster.install(new);
    cluster.swarmd(0, &["leave", "--force"])?.ok()?;
    cluster.install(old);
    cluster.start(0, &["init"])?;
    cluster.ready(0).map(drop)
}

fn downgrade(release: Release) -> anyhow::Result<()> {
    let (Some(old), new) = (release.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    downgrade_works_before_the_rise(&mut cluster, release, (&old, &new))?;
    // From a release until the next feature level is introduced, there is nothing to rise to.
    if release.level < NEWEST {
        downgrade_is_refused_after_the_rise(&mut cluster, release.level, (&old, &new))?;
    }
    Ok(())
}

#[test]
fn a_downgrade_to_0_1_0_works_until_the_level_rises_and_is_refused_then() -> anyhow::Result<()> {
    downgrade(Release::V0_1_0)
}

#[test]
#[ignore = "soak: the gate downgrades to older and newer releases"]
fn a_downgrade_to_0_2_0_works_until_the_level_rises_and_is_refused_then() -> anyhow::Result<()> {
    downgrade(Release::V0_2_0)
}

#[test]
#[ignore = "soak: the gate downgrades to older and newer releases"]
fn a_downgrade_to_0_3_0_works_until_the_level_rises() -> anyhow::Result<()> {
    downgrade(Release::V0_3_0)
}

#[test]
#[ignore = "soak: the gate downgrades to older and newer releases"]
fn a_downgrade_to_0_4_0_works_until_the_level_rises() -> anyhow::Result<()> {
    downgrade(Release::V0_4_0)
}

#[test]
#[ignore = "soak: the gate downgrades to older and newer releases"]
fn a_downgrade_to_0_5_0_works_until_the_level_rises() -> anyhow::Result<()> {
    downgrade(Release::V0_5_0)
}

#[test]
fn a_downgrade_to_0_6_0_works_until_the_level_rises() -> anyhow::Result<()> {
    downgrade(Release::V0_6_0)
}

#[test]
#[ignore = "soak: upgrades a cluster of 0.2.0"]
fn a_cluster_of_0_2_0_takes_its_claims_from_running_tasks_and_pins_when_told() -> anyhow::Result<()>
{
    let (Some(old), new) = (Release::V0_2_0.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form_with(1, 1, &["--availability=pause"])?;
    let create = "service create -d --no-resolve-image --name=db --mount=src=data,dst=/d a";
    ctl(&cluster, create)?.ok()?;
    let before = cluster.wait_running(0, "db", 1, SOON)?;
    let shows = |cluster: &Cluster, line: &str, part: &str| {
        cluster.wait(part, SOON, |cluster| {
            let output = ctl(cluster, line)?.ok()?;
            ensure!(output.contains(part), "{output}");
            Ok(Some(()))
        })
    };
    let volumes = "volume ls --format={{.Name}},{{.Node}},{{.Status}}";

    replace(&mut cluster, 0, &new)?;
    let early = ctl(&cluster, "cluster update --volumes=pin")?.refused(1)?;
    assert_has(early, "needs feature level 3");
    raise_level(&cluster, 0)?;
    shows(&cluster, volumes, "data,n2,unprotected")?;
    assert_has(ctl(&cluster, "cluster status")?.err, "volume pinning is off");
    assert_eq!(cluster.wait_running(0, "db", 1, SOON)?[0].id, before[0].id);

    ctl(&cluster, "cluster update --volumes=pin")?.ok()?;
    ctl(&cluster, "node update --availability=active n1")?.ok()?;
    replace(&mut cluster, 0, &new)?;
    cluster.kill(1)?;
    shows(&cluster, "service ps --no-trunc db", "waiting for node n2")?;
    shows(&cluster, volumes, "data,n2,pinned")?;
    assert_eq!(cluster.list_tasks(0, "db")?.len(), 1);
    Ok(())
}

#[test]
fn a_manager_of_0_2_0_is_sent_nothing_that_it_would_ignore() -> anyhow::Result<()> {
    let (Some(old), new) = (Release::V0_2_0.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    cluster.install(&new);
    let create = "service create -d --no-resolve-image --name web";
    let output = ctl(&cluster, &format!("{create} --route a.internal:80 busybox"))?.refused(1)?;
    assert!(output.contains("route needs feature level 3;"), "{output}");
    let look = advice("level {level}; upgrade all managers, and see `swarmctl cluster status`");
    assert_has(look.printed_in(&output)?.run(&mut cluster, 0)?, "level 2");
    for line in [
        format!("{create} --privileged busybox"),
        "route ls".to_owned(),
        "cluster update --encrypt-traffic".to_owned(),
    ] {
        let words: Vec<_> = line.split(' ').collect();
        assert_has(cluster.ctl(0, &words)?.refused(1)?, "upgrade all managers");
    }
    ensure!(cluster.ctl_ok(0, &["service", "ls", "-q"])?.is_empty());
    Ok(())
}
