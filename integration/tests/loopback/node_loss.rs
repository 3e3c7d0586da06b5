//! `cluster what-if` and `node recover`. Simulated nodes have no data, so restores are tested in
//! `rig/node_loss.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Output, program_or_skip};
use serde_json::Value;

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

/// Shorter than the two minutes for which a restored cluster waits for its workers.
const SOON: Duration = Duration::from_secs(90);

const SHOP: &str = "
x-quick: &quick {image: a, deploy: {update_config: {monitor: 1ms}}}
services:
  redis: {<<: *quick, volumes: ['sessions:/data']}
  web: {<<: *quick, depends_on: [redis]}
volumes: {sessions: {}}
";

fn compose(cluster: &Cluster, line: &str) -> Result<Output> {
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, SHOP)?;
    let file = file.display();
    ctl(cluster, &format!("compose -p shop -f {file} {line}"))
}

/// Runs `work` while only `n2` takes tasks.
fn on_n2<T>(cluster: &Cluster, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let set = |availability: &str| {
        let others = cluster.nodes().iter().filter(|node| node.name != "n2");
        others.map(|node| &node.name).try_for_each(|name| {
            let line = format!("node update --availability={availability} {name}");
            ctl(cluster, &line)?.ok().map(drop)
        })
    };
    set("pause")?;
    let result = work()?;
    set("active").map(|()| result)
}

fn create(cluster: &Cluster, name: &str, flags: &str, tasks: usize) -> Result<()> {
    let line = format!("service create -d --no-resolve-image --name={name} {flags} a");
    ctl(cluster, &line)?.ok()?;
    cluster.wait_running(0, name, tasks, SOON).map(drop)
}

/// A manager, and a worker `n2` that runs the project. Also returns the messages of the deploy.
fn with_shop(workers: usize) -> Result<(Cluster, String)> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, workers)?;
    let up = || compose(&cluster, "up -d --pull never --wait-timeout 90");
    let deployed = on_n2(&cluster, up)?;
    ensure!(deployed.code == 0, "{}", deployed.err);
    Ok((cluster, deployed.err))
}

fn lose_n2(cluster: &mut Cluster) -> Result<()> {
    cluster.kill(1)?;
    cluster.wait("n2 to be down", SOON, |cluster| {
        Ok((cluster.row(0, 1)?.status == "Down").then_some(()))
    })
}

/// The sorted nodes of the tasks of a service that run on other nodes than `n2`.
fn places(cluster: &Cluster, service: &str) -> Result<Vec<String>> {
    let tasks = cluster.list_tasks(0, service)?.into_iter();
    let running = tasks.filter(|t| t.is_running() && t.desired == "running" && t.node != "n2");
    let mut nodes: Vec<_> = running.map(|task| task.node).collect();
    nodes.sort();
    Ok(nodes)
}

fn wait_moved(cluster: &Cluster, service: &str) -> Result<()> {
    cluster.wait(&format!("{service} to run again"), SOON, |cluster| {
        Ok((!places(cluster, service)?.is_empty()).then_some(()))
    })
}

/// Checks that a service is in the state that was predicted for it.
fn check(cluster: &Cluster, predicted: &Value) -> Result<()> {
    let text = |field: &str| predicted[field].as_str().unwrap_or_default();
    let (name, reason) = (text("Name"), text("Reason"));
    let nodes = places(cluster, name)?;
    ensure!(predicted["RunningAfter"] == nodes.len(), "{name}: {nodes:?}");
    let mut destinations = predicted["Destinations"].as_array().into_iter().flatten();
    let is_used = |to: &Value| nodes.iter().any(|node| to == node);
    ensure!(destinations.all(is_used), "{name}: {nodes:?}");
    let cause = match text("Outcome") {
        "waits" => "which is down and holds volume",
        "no-room" if reason.contains("constraints") => "no other node can run the task",
        "no-room" => reason,
        _ => "",
    };
    let tasks = ctl(cluster, &format!("service ps --no-trunc {name}"))?.ok()?;
    ensure!(tasks.contains(cause), "no {cause:?} in {tasks}");
    Ok(())
}

#[test]
fn what_is_predicted_for_the_loss_of_a_node_is_what_then_happens() -> Result<()> {
    let (mut cluster, deployed) = with_shop(2)?;
    let worst = "Worst case: if n2 fails, service shop_redis waits for it";
    assert_has(&deployed, "shop would not survive the loss of a machine:\n  - if n2 fails, volume");
    on_n2(&cluster, || {
        create(&cluster, "picky", "--constraint=node.role==worker", 1)?;
        create(&cluster, "bound", "--constraint=node.hostname==n2", 1)?;
        create(&cluster, "once", "--restart-condition=none", 1)
    })?;
    create(&cluster, "spread", "--replicas=3 --replicas-max-per-node=1", 3)?;
    create(&cluster, "agent", "--mode=global", 3)?;
    create(&cluster, "apart", "--constraint=node.hostname==n3", 1)?;
    let diagnosis = ctl(&cluster, "doctor")?.out;
    assert_has(&diagnosis, worst);
    let all = advice("`swarmctl cluster what-if` shows each node").printed_in(&diagnosis)?;
    let all = all.run(&mut cluster, 0)?;
    println!("{all}");
    assert_has(&all, "depends on shop_redis, which is down");
    assert_has(&all, "If n1 fails, the cluster loses its quorum");

    let json = ctl(&cluster, "cluster what-if --format=json n2")?.ok()?;
    let json: Value = serde_json::from_str(&json)?;
    let services = json["Nodes"][0]["Services"].as_array().context("no list")?;
    let outcomes = services.iter();
    let outcomes = outcomes.filter_map(|s| s["Name"].as_str().zip(s["Outcome"].as_str()));
    let expected = [
        ("agent", "stops"),
        ("bound", "no-room"),
        ("once", "stops"),
        ("picky", "moves"),
        ("shop_redis", "waits"),
        ("shop_web", "moves"),
        ("spread", "no-room"),
    ];
    assert_eq!(outcomes.collect::<BTreeMap<_, _>>(), expected.into());
    let untouched = cluster.list_tasks(0, "apart")?;

    lose_n2(&mut cluster)?;
    cluster.wait("the prediction to hold", SOON, |cluster| {
        services.iter().try_for_each(|s| check(cluster, s)).map(Some)
    })?;
    assert_eq!(cluster.list_tasks(0, "apart")?, untouched);
    Ok(())
}

#[test]
fn the_hints_about_a_lost_node_lead_to_a_running_service_and_a_removed_node() -> Result<()> {
    let (mut own, _) = with_shop(1)?;
    let cluster = &mut own;
    let bound = "--constraint=node.hostname==n2 --mount=src=data,dst=/d";
    create(cluster, "bound", bound, 1)?;
    lose_n2(cluster)?;
    wait_moved(cluster, "shop_web")?;
    let listed = compose(cluster, "ps --format {{.Service}}/{{.Node}}/{{.State}}")?.ok()?;
    let mut listed: Vec<_> = listed.lines().collect();
    listed.sort_unstable();
    assert_eq!(listed, ["redis/n2/lost", "web/n1/running", "web/n2/lost"]);

    let recover = "`swarmctl node recover n2`";
    assert_has(ctl(cluster, "alert ls --format {{.Hint}}")?.ok()?, recover);
    assert_has(ctl(cluster, "node rm n2")?.refused(1)?, recover);
    assert_has(ctl(cluster, "cluster what-if n2")?.refused(1)?, recover);
    let preview = ctl(cluster, "node recover --allow-empty n2")?;
    assert_has(&preview.out, "start empty on n1");
    let preview = preview.refused(1)?;
    assert_has(&preview, "nothing was changed");
    let refused = ctl(cluster, "node recover --yes n2")?.refused(1)?;
    assert_has(refused, "volume shop_sessions has no backup");
    ensure!(places(cluster, "shop_redis")?.is_empty());

    advice("or run `swarmctl service update --detach --constraint-rm {quoted} {service}`,")
        .printed_in(&preview)?
        .run(cluster, 0)?;
    let examined = ctl(cluster, "doctor")?.out;
    advice("if the machine is gone, run `swarmctl node recover NODE`,")
        .printed_in(&examined)?
        .with(&["n2", "--allow-empty", "--yes"])
        .run(cluster, 0)?;
    wait_moved(cluster, "shop_redis")?;
    wait_moved(cluster, "bound")?;
    // `machine rm` prints this one, and needs SSH.
    advice("restore them with `swarmctl node recover NODE` first").with(&["n2"]).run(cluster, 0)?;
    let again = ctl(cluster, "node recover n2")?;
    assert_has(&again.err, "holds no volume");
    let remove = advice("`swarmctl node rm {name}`").printed_in(&again.err)?;
    again.ok()?;
    remove.run(cluster, 0)?;
    assert_eq!(ctl(cluster, "alert ls -q")?.ok()?, "");
    Ok(())
}

#[test]
fn a_node_that_was_removed_by_force_is_recovered_by_the_id_that_the_hint_gives() -> Result<()> {
    let (mut own, _) = with_shop(2)?;
    let cluster = &mut own;
    let all = ctl(cluster, "cluster what-if n1")?.ok()?;
    lose_n2(cluster)?;
    ctl(cluster, "node rm --force n2")?.ok()?;
    let hint = cluster.wait("the hint", SOON, |cluster| {
        advice("start empty, run `swarmctl node recover --allow-empty {host}`")
            .printed_in(&ctl(cluster, "volume ls")?.err)
            .map(Some)
    })?;
    hint.with(&["--yes", "--to=n3"]).run(cluster, 0)?;
    wait_moved(cluster, "shop_redis")?;
    assert_eq!(places(cluster, "shop_redis")?, ["n3"]);

    // With the third manager that it suggests, the loss of the first one is harmless.
    cluster.join(0, integration::Role::Manager, &[])?;
    advice("run three managers, which `swarmctl node promote NODE` adds")
        .printed_in(&all)?
        .with(&["n3"])
        .run(cluster, 0)?;
    cluster.wait_voters(0, 3)?;
    let first = ctl(cluster, "cluster what-if n1")?.ok()?;
    assert_has(first, "every service keeps running or moves");
    Ok(())
}

#[test]
fn after_a_restore_of_the_cluster_a_recovery_does_not_wait_for_the_lost_worker() -> Result<()> {
    let (mut cluster, _) = with_shop(1)?;
    let file = cluster.dir().join("state").display().to_string();
    ctl(&cluster, &format!("cluster backup {file}"))?.ok()?;
    cluster.kill(0)?;
    cluster.kill(1)?;
    let new = cluster.add(&[]);
    cluster.start(new, &["restore", &file])?;
    cluster.ready(new)?;
    cluster.wait("the recovery to be accepted", SOON, |cluster| {
        let line = ["node", "recover", "--yes", "--allow-empty", "--to=n3", "n2"];
        cluster.ctl(new, &line)?.ok().map(Some)
    })?;
    let message = ["node", "inspect", "--format={{.Status.Message}}", "n2"];
    assert_has(cluster.ctl_ok(new, &message)?, "declared it to be off");
    for service in ["shop_redis", "shop_web"] {
        cluster.wait("the task to run on the new node", SOON, |cluster| {
            let tasks = cluster.wait_running(new, service, 1, SOON)?;
            Ok((tasks[0].node == "n3").then_some(()))
        })?;
    }
    Ok(())
}

#[test]
fn an_unused_volume_fails_no_recovery_and_the_hints_give_it_up() -> Result<()> {
    let (mut cluster, _) = with_shop(1)?;
    on_n2(&cluster, || create(&cluster, "old", "--mount=src=leftover,dst=/d", 1))?;
    ctl(&cluster, "service rm old")?.ok()?;
    compose(&cluster, "down")?.ok()?;
    lose_n2(&mut cluster)?;

    let refused = compose(&cluster, "down -v")?.refused(1)?;
    advice("or run `swarmctl volume rm --force --all-nodes {name}`")
        .printed_in(&refused)?
        .run(&mut cluster, 0)?;

    let recovered = ctl(&cluster, "node recover n2")?;
    let give_up = advice("to give it up, run `swarmctl volume rm --force --node {node} {volume}`")
        .printed_in(&recovered.err)?;
    assert_has(recovered.ok()?, "skip");
    give_up.run(&mut cluster, 0)?;
    ctl(&cluster, "node rm n2")?.ok()?;
    Ok(())
}

#[test]
fn a_one_off_command_does_not_run_again_when_its_node_is_removed() -> Result<()> {
    let (mut cluster, _) = with_shop(1)?;
    let job = on_n2(&cluster, || compose(&cluster, "run -d --pull never --no-deps web")?.ok())?;
    lose_n2(&mut cluster)?;
    ctl(&cluster, "node rm --force n2")?.ok()?;

    // Once a later service runs, the leader has dealt with the removal.
    create(&cluster, "later", "--replicas=1", 1)?;
    let tasks = cluster.list_tasks(0, job.trim())?;
    assert!(tasks.len() == 1 && tasks[0].node != "n1", "{tasks:?}");
    Ok(())
}

#[test]
fn a_project_that_was_down_during_a_recovery_waits_for_its_data() -> Result<()> {
    let (mut cluster, _) = with_shop(1)?;
    compose(&cluster, "down")?.ok()?;
    lose_n2(&mut cluster)?;

    let recovered = ctl(&cluster, "node recover --yes n2")?;
    assert_has(&recovered.err, "skipped shop_sessions, which stays pinned");
    assert!(!recovered.err.contains("node rm"), "{}", recovered.err);
    recovered.ok()?;
    assert_has(ctl(&cluster, "node rm n2")?.refused(1)?, "shop_sessions");

    compose(&cluster, "up -d --pull never --no-wait")?.ok()?;
    cluster.wait("the task to wait for n2", SOON, |cluster| {
        let tasks = ctl(cluster, "service ps --no-trunc shop_redis")?.ok()?;
        Ok(tasks.contains("is on node n2, which is down").then_some(()))
    })
}

#[test]
#[ignore = "soak: runs restic, and waits for a node to be down"]
fn a_recovery_fails_if_a_target_cannot_be_searched_for_a_skipped_volume() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }
    let (mut cluster, _) = with_shop(1)?;
    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    ctl(&cluster, &format!("backup target add disk {}", store.display()))?.ok()?;
    compose(&cluster, "down")?.ok()?;
    lose_n2(&mut cluster)?;
    ctl(&cluster, "node recover --yes n2")?.ok()?;

    std::fs::rename(store, cluster.dir().join("unmounted"))?;
    let recovered = ctl(&cluster, "node recover --yes n2")?;
    assert_has(&recovered.err, "may hold backups of the skipped volumes");
    assert_eq!(recovered.code, 1);
    Ok(())
}
