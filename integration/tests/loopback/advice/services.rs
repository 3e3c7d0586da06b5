//! Hints about services, and about the equivalents of Docker commands.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use integration::Cluster;
use nix::sys::signal::Signal;

use super::advice;
use crate::commands::{ctl, has};
use crate::support::{SOON, mark, processes};

const CREATE: &str = "service create -d --update-monitor=100ms --no-resolve-image";

fn alone(executor: &str) -> Result<Cluster> {
    let mut cluster = Cluster::loopback(executor)?;
    cluster.form(1, 0)?;
    Ok(cluster)
}

/// Waits until the output of `task explain` contains `part`, and returns it.
fn explained(cluster: &Cluster, target: &str, part: &str) -> Result<String> {
    cluster.wait(&format!("advice with {part}"), SOON, |_| {
        let said = ctl(cluster, &format!("task explain {target}"))?.ok()?;
        ensure!(said.contains(part), "{said}");
        Ok(Some(said))
    })
}

/// Creates a service that stays pending, and returns its explanation once that contains `part`.
fn waiting(cluster: &Cluster, name: &str, flags: &str, part: &str) -> Result<String> {
    ctl(cluster, &format!("{CREATE} --name={name} {flags} a"))?.ok()?;
    explained(cluster, name, part)
}

#[test]
fn what_is_proposed_for_a_task_that_waits_makes_it_run() -> Result<()> {
    let cluster = &mut alone("sim")?;
    let cases: [(&str, &str, &[&str]); 6] = [
        ("--constraint=node.labels.a==b", "--constraint-rm", &[]),
        ("--affinity=service==none", "--affinity-rm", &[]),
        ("--reserve-cpu=9000", "--reserve-cpu", &["0.001"]),
        ("--reserve-memory=9000G", "--reserve-memory", &["8M"]),
        ("--generic-resource=gpu=1", "--generic-resource", &[]),
        ("--replicas=2 --replicas-max-per-node=1", "max-per", &["2"]),
    ];
    for (n, (flags, part, own)) in cases.into_iter().enumerate() {
        let said = waiting(cluster, &format!("s{n}"), flags, part)?;
        let update = advice("`swarmctl service update {flags} {service}`");
        update.heard(&said)?.with(own).run(cluster, 0)?;
        cluster.wait_running(0, &format!("s{n}"), 1 + n / 5, SOON)?;
    }

    let said = waiting(
        cluster,
        "db",
        "--constraint=node.labels.a==b",
        "--label-add",
    )?;
    let after = waiting(cluster, "web", "--depends-on=db", "--depends-on-rm")?;
    let look = advice("waits for (`swarmctl service ps {other}`)");
    has(look.heard(&after)?.run(cluster, 0)?, "db.1");
    let without = advice("`swarmctl service update --depends-on-rm {other} {own}`");
    without.heard(&after)?.run(cluster, 0)?;
    cluster.wait_running(0, "web", 1, SOON)?;
    let label = advice("`swarmctl node update --label-add {label} {host}` makes");
    label.heard(&said)?.run(cluster, 0)?;
    cluster.wait_running(0, "db", 1, SOON)?;

    ctl(cluster, &format!("{CREATE} --name=low --reserve-cpu=7 a"))?.ok()?;
    cluster.wait_running(0, "low", 1, SOON)?;
    let said = waiting(
        cluster,
        "high",
        "--reserve-cpu=7 --priority=9",
        "--preemption",
    )?;
    let join = advice("another machine (`swarmctl join-token worker`");
    has(join.heard(&said)?.run(cluster, 0)?, "swarmd join --token");
    let displace = advice("`swarmctl cluster update --preemption on`");
    displace.heard(&said)?.run(cluster, 0)?;
    cluster.wait_running(0, "high", 1, SOON).map(drop)
}

#[test]
fn commands_that_do_not_get_their_way_say_how_to_go_on() -> Result<()> {
    let cluster = &mut alone("process")?;
    let create = "service create --name=idle --timeout=1s --constraint=node.role==worker a true";
    let said = ctl(cluster, create)?.refused(3)?;
    explained(cluster, "idle", "--constraint-rm")?;
    let look = advice("; the operation continues in the background (`swarmctl service ps {}`");
    has(look.heard(&said)?.run(cluster, 0)?, "idle.1");
    let said = ctl(cluster, "exec idle true")?.refused(1)?;
    let look = advice("(`swarmctl service ps {name}` shows why)");
    has(look.heard(&said)?.run(cluster, 0)?, "idle.1");
    let said = ctl(
        cluster,
        "service update --check-version=1 --replicas=2 idle",
    )?
    .refused(1)?;
    let plan = advice("look at `swarmctl service plan` again").heard(&said)?;
    let plan = plan.with(&["--replicas=2", "idle"]).run(cluster, 0)?;
    has(plan, "--check-version");

    // A replacement task could try to run the program while the test is writing it.
    let once = "--restart-condition=none";
    ctl(cluster, &format!("{CREATE} {once} --name=web a sleep 900"))?.ok()?;
    cluster.wait_running(0, "web", 1, SOON)?;
    let late = cluster.dir().join("late");
    let update = format!("service update --args={} web", late.display());
    let said = ctl(cluster, &update)?.refused(1)?;
    std::fs::write(&late, "#!/bin/sh\nexec sleep 900\n")?;
    std::fs::set_permissions(&late, PermissionsExt::from_mode(0o755))?;
    let again = advice("`swarmctl service update {name}` resumes it");
    again.heard(&said)?.run(cluster, 0)?;
    cluster.wait_running(0, "web", 1, SOON).map(drop)
}

fn parent_of(pid: i32) -> Result<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    Ok(parent.context("no parent")?.trim().parse()?)
}

/// No error message is parsed as "lost", so only the agent's typed reason can produce this hint.
#[test]
fn why_a_task_ended_reaches_the_leader_and_outlives_it() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = "service create --update-monitor=100ms --restart-condition=none --name=web";
    let line = format!("{create} --env=MARK={} a sleep 900", mark(&cluster, "web"));
    ctl(&cluster, &line)?.ok()?;
    let task = cluster.wait_running(0, "web", 1, SOON)?.remove(0).id;
    let pid = processes(&cluster, "web").first().context("no task")?.pid;
    integration::signal(parent_of(pid)?, Signal::SIGKILL);
    integration::signal(pid, Signal::SIGKILL);
    cluster.wait("the task to fail", SOON, |cluster| {
        let tasks = cluster.list_tasks(0, "web")?;
        Ok(tasks.iter().any(|t| t.state == "failed").then_some(()))
    })?;
    cluster.stop(0)?;
    cluster.resume(0)?;
    let force = advice("`swarmctl service update --force {service}` replaces");
    force
        .heard(&explained(&cluster, &task, "--force")?)?
        .run(&mut cluster, 0)?;
    cluster.wait_running(0, "web", 1, SOON).map(drop)
}

#[test]
fn the_commands_that_stand_for_dockers_habits_work() -> Result<()> {
    let cluster = &mut alone("sim")?;
    let file = cluster.dir().join("stack.yml").display().to_string();
    std::fs::write(&file, "services: {db: {image: a}}")?;
    let web = "-d --no-resolve-image --name=web a";
    let stack = format!("-d --no-resolve-image -c {file} shop");
    for (habit, meant, own, shows) in [
        (
            "swarm join-token",
            advice("swarmctl join-token"),
            "worker",
            "SWMTKN",
        ),
        (
            "swarm update",
            advice("swarmctl cluster update"),
            "--task-history-limit=2",
            "",
        ),
        ("info", advice("swarmctl cluster status"), "", "Leader"),
        ("run", advice("swarmctl service create"), web, ""),
        ("ls", advice("swarmctl service ls"), "", "web"),
        (
            "scale",
            advice("swarmctl service scale"),
            "-d web=2",
            "scaled to 2",
        ),
        (
            "inspect",
            advice("swarmctl service inspect"),
            "web",
            "Replicas",
        ),
        (
            "restart",
            advice("swarmctl service update --force"),
            "-d web",
            "web",
        ),
        ("ps", advice("swarmctl task ls"), "", "NODE"),
        ("rm", advice("swarmctl service rm"), "web", "web"),
        (
            "stack config",
            advice("`swarmctl stack deploy --dry-run` shows"),
            &stack,
            "service create",
        ),
        ("up", advice("swarmctl stack deploy"), &stack, "shop_db"),
    ] {
        let said = ctl(cluster, habit)?.refused(2)?;
        let own: Vec<_> = own.split_whitespace().collect();
        has(meant.heard(&said)?.with(&own).run(cluster, 0)?, shows);
    }
    Ok(())
}

/// This test cannot trigger these hints. They appear after an interrupt, on real engines, in other
/// clients, in metrics or in `swarmd dev`.
#[test]
fn commands_for_services_work_as_they_are_written() -> Result<()> {
    let cluster = &mut alone("sim")?;
    ctl(cluster, &format!("{CREATE} --name=web a"))?.ok()?;
    cluster.wait_running(0, "web", 1, SOON)?;
    for (written, own, shows) in [
        (
            advice(
                "interrupted: the operation continues in the background (`swarmctl service ps {}`",
            ),
            "web",
            "web.1",
        ),
        (
            advice("`swarmctl service update --limit-memory SIZE {service}`"),
            "1G web",
            "web",
        ),
        (
            advice("`swarmctl service update --health-start-period DURATION {service}`"),
            "1m web",
            "web",
        ),
        (
            advice("restart tasks with `swarmctl service update --force`"),
            "web",
            "web",
        ),
        (
            advice("(`swarmctl cluster rebalance --plan` shows them)"),
            "",
            "nothing to move",
        ),
        (
            advice("(`swarmctl cluster rebalance --stop` ends that)"),
            "",
            "",
        ),
        (
            advice("end that with `swarmctl cluster rebalance --stop`"),
            "",
            "",
        ),
        (
            advice("`swarmctl cluster status` explains it"),
            "",
            "Leader",
        ),
        (advice("use one of `swarmctl network ls`"), "", "NETWORK ID"),
        (
            advice("{needed}; upgrade all managers, and see `swarmctl cluster status`"),
            "",
            "Features",
        ),
        (advice("`swarmctl node ls` tells which"), "", "n1"),
        (
            advice("swarmctl node ls --format '{{.Hostname}} {{.NetworkTrouble}}'"),
            "",
            "n1 \n",
        ),
        (advice("  swarmctl node ls"), "", "n1"),
        (advice("  swarmctl service ps {}"), "web", "web.1"),
        (advice("  swarmctl service logs {}"), "web", ""),
    ] {
        let own: Vec<_> = own.split_whitespace().collect();
        has(written.with(&own).run(cluster, 0)?, shows);
    }
    let scale = advice("  swarmctl service scale {}=20").with(&["web=20"]);
    scale.run(cluster, 0)?;
    cluster.wait_running(0, "web", 20, SOON).map(drop)
}
