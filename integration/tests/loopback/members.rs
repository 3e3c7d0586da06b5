//! What the commands say and do when a member joins a set, and while it is away.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Problems, TaskRow, expect_problems};

const PATIENCE: Duration = Duration::from_secs(120);

/// Waits until two members run. The third stays pending, because its node is drained.
fn wait_for_two(cluster: &Cluster) -> Result<Vec<TaskRow>> {
    cluster.wait("two running members", PATIENCE, |cluster| {
        let mut tasks = cluster.list_tasks(0, "db")?;
        tasks.retain(TaskRow::is_running);
        Ok((tasks.len() == 2).then_some(tasks))
    })
}

#[test]
fn only_ignore_members_stops_a_second_member() -> Result<()> {
    expect_problems(&[Problems::Data, Problems::Tasks]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 2)?;
    let swarmctl = |line: &str| cluster.ctl(0, &line.split(' ').collect::<Vec<_>>());
    let says = |line: &str, part: &str| {
        cluster.wait(part, PATIENCE, |_| {
            let output = swarmctl(line)?;
            let text = output.out + &output.err;
            ensure!(text.contains(part), "`{line}` says: {text}");
            Ok(Some(()))
        })
    };
    swarmctl("cluster update --dispatcher-heartbeat=1m")?.ok()?;
    swarmctl(
        "service create -d --name db --replicas 3 --label swarm.update.members=true \
         --update-monitor 100ms --mount src=data,dst=/data --no-resolve-image db",
    )?
    .ok()?;
    cluster.wait_running(0, "db", 3, PATIENCE)?;
    says("cluster what-if n3", "db keeps 2 of 3 members")?;

    swarmctl("node drain n3")?.ok()?;
    let before = wait_for_two(&cluster)?;
    let survivors = || -> Result<usize> {
        let tasks = cluster.list_tasks(0, "db")?;
        let running = tasks.iter().filter(|task| task.is_running());
        Ok(running.filter(|task| before.iter().any(|old| old.id == task.id)).count())
    };

    let cause = "is not running (node n3 is drained)";
    says("node drain -d n2", cause)?;
    says("alert ls", "drain-waiting")?;
    let alerts = swarmctl("alert ls")?.ok()?;
    ensure!(!alerts.contains("volume-split"), "members are meant to have own copies: {alerts}");
    swarmctl("node update --availability active n2")?.ok()?;
    says("service update --force --timeout 1s db", cause)?;
    ensure!(survivors()? == 2, "a second member was stopped");

    swarmctl("service update -d --ignore-members db")?.ok()?;
    cluster.wait("the update", PATIENCE, |_| Ok((survivors()? == 0).then_some(())))?;
    wait_for_two(&cluster)?;

    swarmctl("node drain --ignore-members n2")?.ok()?;
    says("alert ls", "only 1 of 3 members of db are healthy")
}

#[test]
fn adding_a_network_repairs_members_that_never_become_ready() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 2)?;
    let swarmctl = |line: &str| cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())?.ok();
    let starting = |cluster: &Cluster| -> Result<Vec<TaskRow>> {
        let mut tasks = cluster.list_tasks(0, "db")?;
        tasks.retain(|task| task.state == "starting");
        Ok(tasks)
    };
    swarmctl("network create -d overlay backend")?;
    swarmctl(
        "service create -d --name db --replicas 3 --members true \
         --container-label sim.start-delay-ms=3600000 --no-resolve-image db",
    )?;
    let stuck = cluster.wait("three starting members", PATIENCE, |cluster| {
        Ok(Some(starting(cluster)?).filter(|tasks| tasks.len() == 3))
    })?;

    swarmctl("service update -d --network-add backend db")?;
    cluster.wait("a new member", PATIENCE, |cluster| {
        let is_new = |task: &TaskRow| stuck.iter().all(|old| old.id != task.id);
        Ok(starting(cluster)?.iter().any(is_new).then_some(()))
    })
}

#[test]
fn a_dry_run_counts_the_members_that_naming_their_set_replaces() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 2)?;
    let swarmctl = |line: &str| cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())?.ok();
    swarmctl(
        "service create -d --name db --replicas 3 --members true --update-monitor 100ms \
         --container-label swarm.volume.image=true --mount src=data,dst=/data \
         --no-resolve-image db",
    )?;
    let before = cluster.wait_running(0, "db", 3, PATIENCE)?;

    let plan = swarmctl("service update --dry-run --members pg db")?;
    ensure!(plan.contains("Tasks: 3 replaced\n") && !plan.contains("Would wait"), "{plan}");

    swarmctl("service update -d --members pg db")?;
    cluster.wait("three new members", PATIENCE, |cluster| {
        let mut tasks = cluster.list_tasks(0, "db")?;
        tasks.retain(|task| task.is_running() && before.iter().all(|old| old.id != task.id));
        Ok((tasks.len() == 3).then_some(()))
    })
}

/// A simulated node has no containers to inspect.
#[test]
fn a_deploy_refuses_a_new_member_whose_volumes_it_cannot_inspect() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = cluster.dir().join("stack.yaml").display().to_string();
    let deploy = |keys: &str, service_labels: &str| {
        let policy =
            format!("deploy: {{update_config: {{monitor: 100ms}}, labels: [{service_labels}]}}");
        std::fs::write(&file, format!("services: {{db: {{image: db, {policy}, {keys}}}}}"))?;

        cluster.ctl(0, &["stack", "deploy", "--resolve-image=never", "-c", &file, "shop"])
    };
    let is_member = || -> Result<bool> {
        let service = cluster.ctl(0, &["service", "inspect", "shop_db"])?.ok()?;
        Ok(service.contains(r#""Members": "true""#))
    };
    deploy("", "")?.ok()?;
    cluster.wait_running(0, "shop_db", 1, PATIENCE)?;

    // Neither of these labels says that the data may be lost.
    for (keys, service_labels) in [
        ("x-members: true", ""),
        ("x-members: true, labels: [swarm.volume.image=true]", ""),
        ("x-members: true", "swarm.update.anonymous-volumes=checked"),
    ] {
        let refused = deploy(keys, service_labels)?;
        assert!(refused.err.contains("task shop_db.1 cannot be inspected"), "{}", refused.err);
        assert!(refused.ok().is_err());
        assert!(!is_member()?);
    }

    deploy("x-members: true", "swarm.update.anonymous-volumes=allow-loss")?.ok()?;
    assert!(is_member()?);

    // Only the deploy that joins the set needs the label, and removing it replaces no task.
    let tasks = || cluster.ctl(0, &["service", "ps", "-q", "shop_db"])?.ok();
    let before = tasks()?;
    deploy("x-members: true", "")?.ok()?;
    assert_eq!(tasks()?, before);
    Ok(())
}
