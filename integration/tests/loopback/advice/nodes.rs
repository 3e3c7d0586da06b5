//! Hints about joining, leaving, roles and quorum loss.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use integration::{Binaries, Cluster, Docker, Role, wait_for};

use super::{advice, join_again, worker_join_args};
use crate::commands::{assert_has, ctl};
use crate::managers::write;
use crate::support::SOON;

fn sim_cluster(managers: usize, workers: usize) -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(managers, workers)?;
    Ok(cluster)
}

fn state_dir(cluster: &Cluster, node: usize) -> String {
    format!("--state-dir={}", cluster.node(node).state_dir.display())
}

#[test]
fn hints_for_a_leaving_manager_work() -> Result<()> {
    let cluster = &mut sim_cluster(2, 0)?;
    assert_has(ctl(cluster, "cluster status")?.ok()?, "can lose no manager");
    assert_has(ctl(cluster, "node ls --format={{.Agent}}")?.ok()?, "swarmd ");
    let dirs = [0, 1].map(|node| state_dir(cluster, node));
    let stderr = cluster.ctl(1, &["leave", "--force", &dirs[0]])?.refused(1)?;
    assert_has(stderr, "is not the state directory");
    let stderr = cluster.ctl(1, &["leave", &dirs[1]])?.refused(1)?;
    let demote = advice("demote it first with `swarmctl node demote {}`");
    demote.printed_in(&stderr)?.run(cluster, 0)?;
    // The command waits for the change of the role.
    let left = cluster.ctl(1, &["leave", &dirs[1]])?.ok()?;
    let page = advice("when `swarmd status` says worker").run(cluster, 0)?;
    assert_has(page, "manager");
    assert!(cluster.ended(1, SOON)?.success());
    let list = advice("if `swarmctl node ls` still lists");
    assert_has(list.printed_in(&left)?.run(cluster, 0)?, "n2");

    let stderr = cluster.wait("the other one to be alone", SOON, |cluster| {
        let stderr = cluster.ctl(0, &["leave", &dirs[0]])?.refused(1)?;
        Ok(stderr.contains("only manager").then_some(stderr))
    })?;
    let end = advice("`swarmctl leave --force` ends the cluster").printed_in(&stderr)?;
    assert_has(end.with(&[&dirs[0]]).run(cluster, 0)?, "log was deleted");
    Ok(())
}

#[test]
fn hints_for_init_join_and_leave_work() -> Result<()> {
    let cluster = &mut Cluster::loopback("sim")?;
    let (manager, worker) = (cluster.add(&[]), cluster.add(&[]));
    let usage_error = |cluster: &Cluster, line| ctl(cluster, line)?.refused(2);
    let init = advice("swarmd init").printed_in(&usage_error(cluster, "swarm init")?)?;
    init.run(cluster, manager)?;
    // No heartbeat times out during this test, so a leaving node must notify the manager.
    ctl(cluster, "cluster update --dispatcher-heartbeat=1m")?.ok()?;
    let ([token, seed], dir) = (worker_join_args(cluster)?, state_dir(cluster, worker));
    let join = advice("swarmd join").printed_in(&usage_error(cluster, "swarm join")?)?;
    join.with(&[&token, &seed]).run(cluster, worker)?;
    assert_has(cluster.ctl(worker, &["node", "ls"])?.refused(1)?, &seed);

    let leave = advice("swarmctl leave").printed_in(&usage_error(cluster, "swarm leave")?)?;
    let left = leave.with(&[&dir]).run(cluster, worker)?;
    cluster.ended(worker, SOON)?;
    cluster.wait("it to be down", SOON, |cluster| {
        Ok((cluster.row(0, worker)?.status == "Down").then_some(()))
    })?;
    let remove = advice("this node, remove it with `swarmctl node rm`").printed_in(&left)?;
    remove.with(&["n2"]).run(cluster, manager)?;

    let stderr = cluster.swarmd(worker, &["run"])?.refused(1)?;
    let join = advice(" or `swarmd join`").printed_in(&stderr)?;
    join.with(&[&token, &seed]).run(cluster, worker)?;
    let mut remote = Command::new(Binaries::built()?.swarmctl());
    let stderr = remote.args(["--host=ssh://n2", "leave"]).output()?.stderr;
    let leave = advice("run `swarmctl leave` there").printed_in(&String::from_utf8(stderr)?)?;
    leave.with(&[&dir]).run(cluster, worker)?;

    let stopped = cluster.swarmd(manager, &["stop"])?.ok()?;
    cluster.ended(manager, SOON)?;
    let start = advice("and `swarmd run` starts it again");
    start.printed_in(&stopped)?.run(cluster, manager)?;
    cluster.stop(manager)?;
    let left = cluster.swarmd(manager, &["leave", "--force"])?.ok()?;
    ensure!(!left.contains("node ls"), "nobody is left to ask: {left}");
    let stderr = cluster.swarmd(manager, &["run"])?.refused(1)?;
    let init = advice("no cluster; use `swarmd init`");
    init.printed_in(&stderr)?.run(cluster, manager).map(drop)
}

#[test]
fn a_worker_gets_the_right_token_and_starts_over() -> Result<()> {
    let cluster = &mut sim_cluster(1, 0)?;
    let (node, seed) = (cluster.add(&[]), cluster.node(0).endpoint());
    let old = cluster.token(0, Role::Worker)?;
    let foreign = format!("SWMTKN-1-{}{}", "0".repeat(50), &old[59..]);
    ctl(cluster, "join-token --rotate worker")?.ok()?;
    for (token, print, args) in [
        ("secret", advice("print one with `swarmctl join-token worker`"), &["-q"][..]),
        (&foreign, advice("cluster's token with `swarmctl join-token`"), &["-q", "worker"]),
        (&old, advice("current one with `swarmctl join-token`"), &["-q", "worker"]),
    ] {
        let output = cluster.swarmd(node, &["join", "--token", token, &seed])?;
        let printed = print.printed_in(&output.refused(1)?)?.with(args).run(cluster, 0)?;
        assert_eq!(printed.trim(), cluster.token(0, Role::Worker)?);
    }

    let alerts = ctl(cluster, "alert ls")?.ok()?;
    assert!(alerts.contains("tried to join with a token that has expired"), "{alerts}");
    ctl(cluster, "cluster update --worker-token-lifetime 59m")?.refused(1)?;
    advice("first run `swarmctl cluster update --worker-token-lifetime 8760h`").run(cluster, 0)?;
    advice("get the current token with `swarmctl join-token worker`").run(cluster, 0)?;
    advice("run `swarmctl cluster update --encrypt-traffic=false` on a manager").run(cluster, 0)?;

    let dir = state_dir(cluster, node);
    let key = cluster.node(node).state_dir.join("certificates/swarm-node.key");
    for (line, leave) in [
        ("init", advice("leave with `swarmd leave`, or choose")),
        ("leave", advice("a stopped node leaves with `swarmd leave`")),
        ("run", advice("restore the file, or leave with `swarmd leave`")),
    ] {
        join_again(cluster, node)?;
        cluster.stop(node)?;
        if line == "run" {
            fs::write(&key, "junk")?;
        }
        let output = match line {
            "leave" => cluster.ctl(node, &[line, &dir])?,
            _ => cluster.swarmd(node, &[line])?,
        };
        let left = leave.printed_in(&output.refused(1)?)?.run(cluster, node)?;
        assert_has(left, "left cluster");
    }

    // These hints follow a certificate expiry beyond the grace period, and an incomplete removal.
    join_again(cluster, node)?;
    cluster.stop(node)?;
    let [token, seed] = worker_join_args(cluster)?;
    let again = advice("to start over, `swarmd leave` and `swarmd join` again");
    again.with(&[&token, &seed]).run(cluster, node)?;
    let pid = cluster.pid(node)?.to_string();
    advice("`kill -9 {pid}` ends it").with(&[&pid]).run(cluster, node)?;
    cluster.ended(node, SOON)?;
    advice("is left; `swarmd leave` removes it").run(cluster, node).map(drop)
}

#[test]
fn hints_for_an_unavailable_node_work() -> Result<()> {
    let cluster = &mut sim_cluster(1, 1)?;
    let help = ctl(cluster, "node drain --help")?.ok()?;
    ctl(cluster, "node drain n2")?.ok()?;
    let back = advice("`swarmctl node update --availability active NODE`").printed_in(&help)?;
    back.with(&["n2"]).run(cluster, 0)?;
    assert_eq!(cluster.row(0, 1)?.availability, "Active");

    cluster.ctl(1, &["leave", &state_dir(cluster, 1)])?.ok()?;
    let stderr = ctl(cluster, "node rotate-certificate --timeout=1s n2")?.refused(3)?;
    let hint = advice("(`swarmctl node ls` shows whether it is)");
    assert_has(hint.printed_in(&stderr)?.run(cluster, 0)?, "n2");
    let stderr = ctl(cluster, "node promote --timeout=1s n2")?.refused(3)?;
    let hint = advice("(`swarmctl node inspect {name}` shows it)");
    assert_has(hint.printed_in(&stderr)?.run(cluster, 0)?, "manager");
    let hint = advice("see with `swarmctl node ls` which nodes are not ready");
    assert_has(hint.run(cluster, 0)?, "n2");

    let rotate = advice("replace it with `swarmctl ca --rotate`");
    rotate.with(&["--detach"]).run(cluster, 0)?;
    let stderr = cluster.wait("the rotation to name it", SOON, |cluster| {
        let stderr = ctl(cluster, "ca --rotate --timeout=1s")?.refused(3)?;
        Ok(stderr.contains("is down").then_some(stderr))
    })?;
    let remove = advice("start it, or remove it with `swarmctl node rm`").printed_in(&stderr)?;
    remove.with(&["n2"]).run(cluster, 0).map(drop)
}

#[test]
fn hints_for_quorum_loss_work() -> Result<()> {
    let cluster = &mut sim_cluster(2, 0)?;
    cluster.stop(1)?;
    let output = cluster.wait("a refusal", SOON * 3, |cluster| {
        let output = ctl(cluster, "node ls")?.refused(1)?;
        Ok(output.contains("--force-new-cluster").then_some(output))
    })?;
    assert_eq!(output.matches("--force-new-cluster").count(), 1, "{output}");
    let hint = advice("(`swarmctl cluster status` shows the managers)");
    assert_has(hint.printed_in(&output)?.run(cluster, 0)?, "n2");
    let hint = advice("(`swarmctl cluster status` shows the managers;");
    assert_has(hint.run(cluster, 0)?, "n2");
    cluster.stop(0)?;
    let force = advice("start a survivor with `swarmd run --force-new-cluster`");
    force.printed_in(&output)?.run(cluster, 0)?;
    write(cluster, 0, "alone")?;

    // The other manager's hint is to demote it first, which works while it is offline.
    let output = cluster.swarmd(1, &["leave"])?.refused(1)?;
    let demote = advice("demote it first with `swarmctl node demote`").printed_in(&output)?;
    demote.with(&["--detach", "n2"]).run(cluster, 0)?;
    let demote = advice("start it, or `swarmctl node demote` it");
    demote.with(&["--detach", "n2"]).run(cluster, 0)?;

    cluster.stop(0)?;
    advice("stop a survivor and start it with `swarmd run --force-new-cluster`").run(cluster, 0)?;
    cluster.stop(0)?;
    let mut recover = Command::new(Binaries::built()?.swarmd());
    let output = recover.args(["recover", &state_dir(cluster, 0)]).output()?;
    let force = advice("There, `swarmd run --force-new-cluster`");
    force.printed_in(&String::from_utf8(output.stdout)?)?.run(cluster, 0)?;
    write(cluster, 0, "again")
}

#[test]
fn dockers_commands_work_where_they_are_proposed() -> Result<()> {
    if !Docker::is_installed()? {
        return Ok(());
    }
    let cluster = &mut sim_cluster(1, 0)?;
    let docker = cluster.docker(0);
    let host = format!("unix://{}", docker.0.display());
    let create = "service create -d --no-resolve-image --name=web a";
    ctl(cluster, create)?.ok()?;
    let list = advice("  docker -H unix://{} service ls");
    let list = list.printed_in(&format!("  docker -H {host} service ls"))?;
    assert_has(list.run(cluster, 0)?, "web");
    // Docker's command is refused if the leader writes the service while it runs.
    wait_for("the forced update", SOON, || {
        let force = advice("use `docker service update --force`");
        force.with(&["--detach", "web"]).run(cluster, 0).map(Some)
    })?;
    ctl(cluster, "network create front")?.ok()?;
    wait_for("the network to be added", SOON, || {
        let add = advice("use `docker service update --network-add`");
        let add = add.with(&["front", "--detach", "web"]);
        add.run(cluster, 0).map(Some)
    })?;
    advice("see `docker network ls --filter driver=swarmd`").run(cluster, 0)?;
    let token = advice("the token that `swarmctl join-token worker` prints");
    assert_has(token.run(cluster, 0)?, "SWMTKN");

    let stderr = docker.sh("docker swarm leave --force")?.refused(1)?;
    cluster.stop(0)?;
    let force = advice(" or `swarmd run --force-new-cluster`");
    force.printed_in(&stderr)?.run(cluster, 0)?;
    cluster.stop(0)?;
    let leave = advice("stop it and use `swarmd leave`").printed_in(&stderr)?;
    leave.with(&["--force"]).run(cluster, 0)?;
    cluster.start(0, &["init"])?;
    cluster.ready(0)?;
    cluster.stop(0)?;
    advice("start it with `swarmd run --standby`").printed_in(&stderr)?.run(cluster, 0)?;

    let stderr = docker.sh("docker swarm init")?.refused(1)?;
    let leave = advice("Leave it first with `docker swarm leave`").printed_in(&stderr)?;
    leave.with(&["--force"]).run(cluster, 0)?;
    advice("It is in no cluster; use `docker swarm init`").run(cluster, 0)?;
    docker.ok("docker swarm leave --force")?;
    advice("this node is in no cluster; `docker swarm init`").run(cluster, 0)?;
    Ok(())
}
