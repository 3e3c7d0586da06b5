//! One manager cannot override a quorum: `--force-new-cluster`, clones and rolled-back logs.

use std::net::TcpListener;

use anyhow::{Context, ensure};
use integration::{Cluster, Problems, Role, expect_problems};

use crate::advice::{advice, join_again};
use crate::managers::{configs, copy, logged, make_leader, resume_all, wait_status, write};
use crate::support::{SOON, processes, sleepers};

const FORCE: [&str; 2] = ["run", "--force-new-cluster"];

fn three_managers(executor: &str) -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::loopback(executor)?;
    cluster.form(3, 0)?;
    Ok(cluster)
}

/// Attempts a forced start that must fail, and returns the error.
fn refusal(cluster: &mut Cluster, node: usize) -> anyhow::Result<String> {
    cluster.start(node, &FORCE)?;
    ensure!(cluster.ended(node, SOON)?.code() == Some(1));
    Ok(cluster.node(node).log_tail(1))
}

#[test]
fn force_new_cluster_is_rejected_with_a_live_leader_or_after_demotion() -> anyhow::Result<()> {
    let mut cluster = three_managers("sim")?;
    cluster.stop(1)?;
    write(&cluster, 0, "kept")?;
    let stderr = refusal(&mut cluster, 1)?;
    ensure!(stderr.contains("leads this cluster") && stderr.contains("start without"), "{stderr}");
    cluster.resume(1)?;
    ensure!(configs(&cluster, 1)?.contains("kept"));

    cluster.stop(1)?;
    cluster.ctl_ok(0, &["node", "demote", "--detach", "n2"])?;
    cluster.wait_voters(0, 2)?;
    let stderr = refusal(&mut cluster, 1)?;
    ensure!(stderr.contains("not a manager of its cluster"), "{stderr}");
    cluster.start(1, &["run", "--force-new-cluster", "--allow-second-cluster"])?;
    wait_status(&cluster, 1, "Leader:    n2")?;
    write(&cluster, 0, "untouched")?;
    Ok(())
}

#[test]
fn a_majority_keeps_what_a_forced_manager_never_had() -> anyhow::Result<()> {
    let mut cluster = three_managers("sim")?;
    cluster.stop(1)?;
    // The second write persists the commit index of the first on both managers.
    write(&cluster, 0, "kept")?;
    write(&cluster, 0, "later")?;
    cluster.kill(0)?;
    cluster.kill(2)?;
    cluster.start(1, &FORCE)?;
    cluster.ready(1)?;
    cluster.stop(1)?;
    cluster.resume(1)?;

    resume_all(&mut cluster, &[0, 2])?;
    let output = wait_status(&cluster, 2, "there are two clusters")?;
    ensure!(logged(&cluster, 0, "there are two clusters")? == 1);
    ensure!(configs(&cluster, 2)?.contains("kept"));

    cluster.stop(1)?;
    std::fs::rename(cluster.node(1).state_dir.join("raft"), cluster.dir().join("given-up"))?;
    let join = advice("and `swarmd run --manager ADDR`").printed_in(&output)?;
    join.with(&[&cluster.node(0).endpoint()]).run(&mut cluster, 1)?;
    ensure!(configs(&cluster, 1)?.contains("kept"));
    Ok(())
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn two_managers_believed_dead_come_back_and_join_the_forced_one() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(3, 1, &["--availability", "drain"])?;
    sleepers(&cluster, 0, "web", 3)?;
    let before = processes(&cluster, "web");
    // Force the leader, because its log contains every entry that the others have.
    make_leader(&cluster, 2)?;
    (0..3).try_for_each(|node| cluster.kill(node))?;
    cluster.start(2, &FORCE)?;
    cluster.ready(2)?;
    write(&cluster, 2, "alone")?;
    cluster.start(0, &["run"])?;
    advice("`swarmd run` on the other survivors").run(&mut cluster, 1)?;
    cluster.ready(0)?;
    cluster.wait_voters(2, 3)?;
    ensure!(configs(&cluster, 0)?.contains("alone"));
    let forks = |node| std::fs::read(cluster.node(node).state_dir.join("raft/forks"));
    ensure!(forks(0)? == forks(2)?, "who joins can tell latecomers where the logs part");
    ensure!(processes(&cluster, "web") == before);
    Ok(())
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn a_cloned_manager_exits_without_affecting_the_original() -> anyhow::Result<()> {
    let mut cluster = three_managers("sim")?;
    let twin = cluster.add(&[]);
    write(&cluster, 1, "before")?;
    cluster.stop(1)?;
    copy(&cluster.node(1).state_dir, &cluster.node(twin).state_dir)?;
    cluster.resume(1)?;
    cluster.start(twin, &["run"])?;
    ensure!(cluster.ended(twin, SOON)?.code() == Some(5));
    let original = cluster.node(1).endpoint();
    logged(&cluster, twin, &format!("the same manager runs at {original}"))?;
    let leave = advice("of this machine, `swarmd leave --force`");
    leave.printed_in(&cluster.node(twin).logged())?.run(&mut cluster, twin)?;
    join_again(&mut cluster, twin)?;
    wait_status(&cluster, 0, &original)?;
    // The quorum now depends on the original manager.
    cluster.stop(2)?;
    write(&cluster, 1, "after")
}

/// Returns three managers whose second and third have the config `kept`. The first is off, and has
/// the state directory of the time when it was the only one, as after a snapshot of its machine.
fn first_manager_reverted() -> anyhow::Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (dir, alone) = (cluster.node(0).state_dir.clone(), cluster.dir().join("alone"));
    cluster.stop(0)?;
    copy(&dir, &alone)?;
    cluster.resume(0)?;

    cluster.join(0, Role::Manager, &[])?;
    cluster.join(0, Role::Manager, &[])?;
    cluster.wait_voters(0, 3)?;

    // The next leader gets no acknowledgement from it, and so misses none.
    cluster.kill(0)?;
    write(&cluster, 1, "kept")?;
    copy(&alone, &dir)?;
    Ok(cluster)
}

/// Starts the first manager, and lets it elect itself before the others' leader can reach it.
fn start_before_the_others(cluster: &mut Cluster, verb: &[&str]) -> anyhow::Result<()> {
    (1..3).try_for_each(|node| cluster.freeze(node, true))?;
    cluster.start(0, verb)?;
    cluster.ready(0)?;
    wait_status(cluster, 0, "Leader:    n1")?;
    (1..3).try_for_each(|node| cluster.freeze(node, false))
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn a_manager_that_is_reverted_to_its_time_alone_exits_and_joins_again() -> anyhow::Result<()> {
    let mut cluster = first_manager_reverted()?;

    // Each start raises its term, which soon passes that of the cluster.
    for _ in 0..3 {
        start_before_the_others(&mut cluster, &["run"])?;
        ensure!(cluster.ended(0, SOON)?.code() == Some(5));
    }

    let output = cluster.node(0).log_tail(3);
    std::fs::rename(cluster.node(0).state_dir.join("raft"), cluster.dir().join("given-up"))?;
    let join = advice("and run `swarmd run --manager ADDR`").printed_in(&output)?;
    join.with(&[&cluster.node(1).endpoint()]).run(&mut cluster, 0)?;
    ensure!(configs(&cluster, 0)?.contains("kept"));

    // The quorum now depends on the manager that has joined again.
    cluster.wait_voters(0, 3)?;
    cluster.stop(2)?;
    write(&cluster, 0, "after")
}

/// Returns a manager and a worker, and the address at which that would listen as a manager. All
/// nodes connect from 127.0.0.1, so the worker has that address, and both have a port of their own.
fn manager_with_a_worker_that_it_can_find() -> anyhow::Result<(Cluster, String)> {
    // Outgoing connections take higher ports.
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    let first = 20_000 + u16::try_from(std::process::id() % 10_000)?;
    let port = (first..32_000).find(is_free).context("find a free port")?;
    let flags = |addr: &str| ["--listen-addr", addr, "--advertise-addr", addr].map(str::to_owned);

    let mut cluster = Cluster::loopback("sim")?;
    let manager = cluster.add(&[]);
    let seed = format!("{}:{port}", cluster.node(manager).address);
    cluster.node_mut(manager).flags.extend(flags(&seed));
    cluster.start(manager, &["init"])?;
    cluster.ready(manager)?;

    let (worker, addr) = (cluster.add(&[]), format!("127.0.0.1:{port}"));
    cluster.node_mut(worker).flags.extend(flags(&addr));
    let token = cluster.token(manager, Role::Worker)?;
    cluster.start(worker, &["join", "--token", &token, &seed])?;
    cluster.ready(worker)?;
    Ok((cluster, addr))
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn a_reverted_manager_asks_the_nodes_that_it_knew_before_it_serves() -> anyhow::Result<()> {
    let (mut cluster, other) = manager_with_a_worker_that_it_can_find()?;
    let (dir, alone) = (cluster.node(0).state_dir.clone(), cluster.dir().join("alone"));
    cluster.stop(0)?;
    copy(&dir, &alone)?;
    cluster.resume(0)?;

    cluster.ctl_ok(0, &["node", "promote", "n2"])?;
    cluster.wait_voters(0, 2)?;
    write(&cluster, 1, "kept")?;
    cluster.ctl_ok(1, &["node", "demote", "--detach", "n1"])?;
    cluster.wait_voters(1, 1)?;
    cluster.stop(0)?;

    copy(&alone, &dir)?;
    cluster.start(0, &["run"])?;
    ensure!(cluster.ended(0, SOON)?.code() == Some(5));
    let output = cluster.node(0).log_tail(3);
    ensure!(output.contains(&format!("continues without it at {other}")), "{output}");

    std::fs::rename(dir.join("raft"), cluster.dir().join("given-up"))?;
    advice("and run `swarmd run --manager {0}`").printed_in(&output)?.run(&mut cluster, 0)?;
    cluster.wait("the node to return as a worker", SOON, |cluster| {
        Ok((cluster.row(1, 0)?.status == "Ready").then_some(()))
    })?;
    ensure!(configs(&cluster, 1)?.contains("kept"));
    Ok(())
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn a_reverted_manager_that_knows_no_node_is_reported_by_the_cluster() -> anyhow::Result<()> {
    expect_problems(&[Problems::Kind("second-cluster")]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (dir, alone) = (cluster.node(0).state_dir.clone(), cluster.dir().join("alone"));
    cluster.stop(0)?;
    copy(&dir, &alone)?;
    cluster.resume(0)?;

    cluster.join(0, Role::Manager, &[])?;
    cluster.join(0, Role::Manager, &[])?;
    cluster.wait_voters(0, 3)?;
    cluster.kill(0)?;
    write(&cluster, 1, "kept")?;
    cluster.ctl_ok(1, &["node", "demote", "--detach", "n1"])?;
    cluster.wait_voters(1, 2)?;

    copy(&alone, &dir)?;
    cluster.resume(0)?;

    let expected = format!("the former manager at {} is running", cluster.node(0).endpoint());
    wait_status(&cluster, 1, &expected).map(drop)
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn a_forced_manager_keeps_its_writes_beside_managers_that_it_never_knew() -> anyhow::Result<()> {
    let mut cluster = first_manager_reverted()?;
    start_before_the_others(&mut cluster, &FORCE)?;
    wait_status(&cluster, 0, "there are two clusters")?;
    write(&cluster, 0, "forced")?;

    cluster.stop(0)?;
    start_before_the_others(&mut cluster, &["run"])?;
    wait_status(&cluster, 0, "there are two clusters")?;
    write(&cluster, 0, "later")?;
    ensure!(configs(&cluster, 0)? == ["forced", "later"].map(String::from).into());
    ensure!(configs(&cluster, 1)? == ["kept"].map(String::from).into());
    Ok(())
}

#[test]
#[ignore = "soak: restarts managers several times"]
fn a_diverged_log_is_logged_once_and_shown_on_every_manager() -> anyhow::Result<()> {
    let mut cluster = three_managers("sim")?;
    let (dir, earlier) = (cluster.node(1).state_dir.clone(), cluster.dir().join("earlier"));
    write(&cluster, 0, "common")?;
    make_leader(&cluster, 0)?;
    cluster.stop(1)?;
    copy(&dir, &earlier)?;
    cluster.resume(1)?;
    cluster.stop(2)?;
    (0..5).try_for_each(|n| write(&cluster, 0, &format!("lost{n}")))?;
    (0..2).try_for_each(|node| cluster.kill(node))?;
    copy(&earlier, &dir)?;
    resume_all(&mut cluster, &[1, 2])?;
    write(&cluster, 1, "other")?;

    cluster.start(0, &["run"])?;
    let output = wait_status(&cluster, 2, "n1: this manager has committed another entry")?;
    wait_status(&cluster, 0, "Tables:    differ")?;
    ensure!(logged(&cluster, 0, "has committed another entry")? == 1);
    ensure!(logged(&cluster, 0, "refused a raft message")? <= 2, "once for each peer");
    for hint in [
        advice("`swarmctl cluster status` on it says what to do"),
        advice("`swarmctl cluster status` on each manager shows which"),
    ] {
        ensure!(hint.run(&mut cluster, 0)?.contains("demote"));
    }
    for step in
        [advice("then `swarmctl node demote` it"), advice("`swarmctl node promote` it again")]
    {
        step.printed_in(&output)?.with(&["n1"]).run(&mut cluster, 1)?;
    }
    cluster.wait_voters(1, 3)?;
    wait_status(&cluster, 0, "Tables:    as the leader's")?;
    integration::wait_for("a follower that is caught up", SOON, || {
        let hand_over = advice("hand leadership over (`swarmctl cluster transfer-leadership`)");
        hand_over.run(&mut cluster, 1).map(|_| Some(()))
    })
}
