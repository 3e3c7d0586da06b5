//! Hints about services, and about the equivalents of Docker commands.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Problems, expect_problems};
use nix::sys::signal::Signal;

use super::advice;
use crate::commands::{assert_has, ctl};
use crate::support::{SOON, mark, processes};

const CREATE: &str = "service create -d --update-monitor=100ms --no-resolve-image";

fn single_node(executor: &str) -> Result<Cluster> {
    let mut cluster = Cluster::loopback(executor)?;
    cluster.form(1, 0)?;
    Ok(cluster)
}

/// Waits until the output of `task explain` contains `part`, and returns it.
fn wait_explained(cluster: &Cluster, target: &str, part: &str) -> Result<String> {
    cluster.wait(&format!("advice with {part}"), SOON, |_| {
        let output = ctl(cluster, &format!("task explain {target}"))?.ok()?;
        ensure!(output.contains(part), "{output}");
        Ok(Some(output))
    })
}

/// Creates a service that stays pending, and returns its explanation once that contains `part`.
fn create_pending(cluster: &Cluster, name: &str, flags: &str, part: &str) -> Result<String> {
    ctl(cluster, &format!("{CREATE} --name={name} {flags} a"))?.ok()?;
    wait_explained(cluster, name, part)
}

#[test]
fn hints_for_a_pending_task_make_it_run() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let cluster = &mut single_node("sim")?;
    let cases: [(&str, &str, &[&str]); 6] = [
        ("--constraint=node.labels.a==b", "--constraint-rm", &[]),
        ("--affinity=service==none", "--affinity-rm", &[]),
        ("--reserve-cpu=9000", "--reserve-cpu", &["0.001"]),
        ("--reserve-memory=9000G", "--reserve-memory", &["8M"]),
        ("--generic-resource=gpu=1", "--generic-resource", &[]),
        ("--replicas=2 --replicas-max-per-node=1", "max-per", &["2"]),
    ];
    for (n, (flags, part, args)) in cases.into_iter().enumerate() {
        let output = create_pending(cluster, &format!("s{n}"), flags, part)?;
        let update = advice("`swarmctl service update {flags} {service}`");
        update.printed_in(&output)?.with(args).run(cluster, 0)?;
        cluster.wait_running(0, &format!("s{n}"), 1 + n / 5, SOON)?;
    }

    let output = create_pending(cluster, "db", "--constraint=node.labels.a==b", "--label-add")?;
    let after = create_pending(cluster, "web", "--depends-on=db", "--depends-on-rm")?;
    let hint = advice("waits for (`swarmctl service ps {other}`)");
    assert_has(hint.printed_in(&after)?.run(cluster, 0)?, "db.1");
    let without = advice("`swarmctl service update --depends-on-rm {other} {service}`");
    without.printed_in(&after)?.run(cluster, 0)?;
    cluster.wait_running(0, "web", 1, SOON)?;
    let label = advice("`swarmctl node update --label-add {label} {host}` makes");
    label.printed_in(&output)?.run(cluster, 0)?;
    cluster.wait_running(0, "db", 1, SOON)?;

    ctl(cluster, &format!("{CREATE} --name=low --reserve-cpu=7 a"))?.ok()?;
    cluster.wait_running(0, "low", 1, SOON)?;
    let output = create_pending(cluster, "high", "--reserve-cpu=7 --priority=9", "--preemption")?;
    let join = advice("another machine (`swarmctl join-token worker`");
    assert_has(join.printed_in(&output)?.run(cluster, 0)?, "swarmd join --token");
    let displace = advice("`swarmctl cluster update --preemption on`");
    displace.printed_in(&output)?.run(cluster, 0)?;
    cluster.wait_running(0, "high", 1, SOON).map(drop)
}

#[test]
fn hints_of_failed_service_commands_work() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let cluster = &mut single_node("process")?;
    let create = "service create --name=idle --timeout=1s --constraint=node.role==worker a true";
    let stderr = ctl(cluster, create)?.refused(3)?;
    wait_explained(cluster, "idle", "--constraint-rm")?;
    let hint = advice("; the operation continues in the background (`swarmctl service ps {}`");
    assert_has(hint.printed_in(&stderr)?.run(cluster, 0)?, "idle.1");
    let stderr = ctl(cluster, "exec idle true")?.refused(1)?;
    let hint = advice("(`swarmctl service ps {name}` shows why)");
    assert_has(hint.printed_in(&stderr)?.run(cluster, 0)?, "idle.1");
    let stderr = ctl(cluster, "service update --check-version=1 --replicas=2 idle")?.refused(1)?;
    let plan = advice("look at `swarmctl service plan` again").printed_in(&stderr)?;
    let plan = plan.with(&["--replicas=2", "idle"]).run(cluster, 0)?;
    assert_has(plan, "--check-version");

    // A replacement task could try to run the program while the test is writing it.
    let once = "--restart-condition=none";
    ctl(cluster, &format!("{CREATE} {once} --name=web a sleep 900"))?.ok()?;
    cluster.wait_running(0, "web", 1, SOON)?;
    let late = cluster.dir().join("late");
    let update = format!("service update --args={} web", late.display());
    let stderr = ctl(cluster, &update)?.refused(1)?;
    std::fs::write(&late, "#!/bin/sh\nexec sleep 900\n")?;
    std::fs::set_permissions(&late, PermissionsExt::from_mode(0o755))?;
    let again = advice("`swarmctl service update {name}` resumes it");
    again.printed_in(&stderr)?.run(cluster, 0)?;
    cluster.wait_running(0, "web", 1, SOON).map(drop)
}

fn parent_of(pid: i32) -> Result<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:"));
    Ok(parent.context("no parent")?.trim().parse()?)
}

/// No error message is parsed as "lost", so only the agent's typed reason can produce this hint.
#[test]
fn a_task_failure_reason_survives_a_leader_restart() -> Result<()> {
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
    force.printed_in(&wait_explained(&cluster, &task, "--force")?)?.run(&mut cluster, 0)?;
    cluster.wait_running(0, "web", 1, SOON).map(drop)
}

#[test]
fn suggested_equivalents_of_docker_commands_work() -> Result<()> {
    let cluster = &mut single_node("sim")?;
    let file = cluster.dir().join("stack.yml").display().to_string();
    std::fs::write(&file, "services: {db: {image: a}}")?;
    let web = "-d --no-resolve-image --name=web a";
    let stack = format!("-d --no-resolve-image -c {file} shop");
    for (docker_command, suggestion, args, shows) in [
        ("swarm join-token", advice("swarmctl join-token"), "worker", "SWMTKN"),
        ("swarm update", advice("swarmctl cluster update"), "--task-history-limit=2", ""),
        ("info", advice("swarmctl cluster status"), "", "Leader"),
        ("run", advice("swarmctl service create"), web, ""),
        ("ls", advice("swarmctl service ls"), "", "web"),
        ("scale", advice("swarmctl service scale"), "-d web=2", "scaled to 2"),
        ("inspect", advice("swarmctl service inspect"), "web", "Replicas"),
        ("restart", advice("swarmctl service update --force"), "-d web", "web"),
        ("ps", advice("swarmctl task ls"), "", "NODE"),
        ("rm", advice("swarmctl service rm"), "web", "web"),
        (
            "stack config",
            advice("`swarmctl stack deploy --dry-run` shows"),
            &stack,
            "service create",
        ),
        ("up", advice("swarmctl compose up"), "--help", "--build"),
    ] {
        let stderr = ctl(cluster, docker_command)?.refused(2)?;
        let args: Vec<_> = args.split_whitespace().collect();
        assert_has(suggestion.printed_in(&stderr)?.with(&args).run(cluster, 0)?, shows);
    }
    Ok(())
}

/// This test cannot trigger these hints. They appear after an interrupt, on real engines, in other
/// clients, in metrics or in `swarmd dev`.
#[test]
fn commands_for_services_work_as_they_are_written() -> Result<()> {
    let cluster = &mut single_node("sim")?;
    ctl(cluster, &format!("{CREATE} --name=web a"))?.ok()?;
    cluster.wait_running(0, "web", 1, SOON)?;
    for (written, args, shows) in [
        (
            advice(
                "interrupted: the operation continues in the background (`swarmctl service ps {}`",
            ),
            "web",
            "web.1",
        ),
        (advice("`swarmctl service update --limit-memory SIZE {service}` allows"), "1G web", "web"),
        (advice("`swarmctl service update --limit-memory SIZE {service}` sets"), "2G web", "web"),
        (
            advice("`swarmctl service update --limit-memory SIZE {service}` protects"),
            "3G web",
            "web",
        ),
        (
            advice("`swarmctl service update --health-start-period DURATION {service}`"),
            "1m web",
            "web",
        ),
        (advice("restart tasks with `swarmctl service update --force`"), "web", "web"),
        (advice("(`swarmctl cluster rebalance --plan` shows them)"), "", "nothing to move"),
        (advice("(`swarmctl cluster rebalance --stop` ends that)"), "", ""),
        (advice("end that with `swarmctl cluster rebalance --stop`"), "", ""),
        (advice("`swarmctl cluster status` explains it"), "", "Leader"),
        (advice("use one of `swarmctl network ls`"), "", "NETWORK ID"),
        (advice("`swarmctl node ls` tells which"), "", "n1"),
        (advice("swarmctl node ls --format '{{.Hostname}} {{.NetworkTrouble}}'"), "", "n1 \n"),
        (advice("  swarmctl node ls"), "", "n1"),
        (advice("  swarmctl service ps {}"), "web", "web.1"),
        (advice("  swarmctl service logs {}"), "web", ""),
    ] {
        let args: Vec<_> = args.split_whitespace().collect();
        assert_has(written.with(&args).run(cluster, 0)?, shows);
    }
    let scale = advice("  swarmctl service scale {}=20").with(&["web=20"]);
    scale.run(cluster, 0)?;
    cluster.wait_running(0, "web", 20, SOON).map(drop)
}

#[test]
fn slots_and_overcommit_are_explained_and_lowering_them_evicts_nothing() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let cluster = &mut single_node("sim")?;
    let host = cluster.row(0, 0)?.hostname;
    let set_slots = |count: &str| format!("node update --label-add containerslots={count} {host}");
    assert_has(ctl(cluster, &set_slots("ten"))?.refused(1)?, "expected a number of tasks");
    assert_has(ctl(cluster, "cluster update --overcommit 25%")?.refused(2)?, "such as 0.25");

    ctl(cluster, &set_slots("1"))?.ok()?;
    let output = create_pending(cluster, "web", "--replicas=2 --reserve-cpu=5", "cpu")?;
    ensure!(!output.contains("overcommit"), "{output}");
    ctl(cluster, "cluster update --overcommit 0.1")?.ok()?;
    wait_explained(cluster, "web", "with an overcommit of 0.1")?;
    ctl(cluster, "cluster update --overcommit 0.25")?.ok()?;
    assert_has(wait_explained(cluster, "web", "containerslots=1")?, "raise its label");
    ctl(cluster, &set_slots("2"))?.ok()?;
    let before = crate::support::ids(&cluster.wait_running(0, "web", 2, SOON)?);

    // A change of the node makes the leader check its tasks, before it places the next one.
    ctl(cluster, "cluster update --overcommit 0")?.ok()?;
    ctl(cluster, "cluster update --label-rm swarmd.overcommit-highest")?.ok()?;
    ctl(cluster, &set_slots("1"))?.ok()?;
    create_pending(cluster, "late", "--replicas=1", "2 of at most 1 tasks")?;
    let tasks = cluster.list_tasks(0, "web")?;
    assert_eq!(crate::support::ids(&tasks), before);
    Ok(())
}
