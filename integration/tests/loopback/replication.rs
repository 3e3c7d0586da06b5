//! The commands for replicated volumes, on real managers. The tests report in the name of the
//! nodes; `integration/rig/drbd` has the tests with DRBD.

mod nodes;

use std::io::Write;

use anyhow::{Result, ensure};
use integration::{Browser, Cluster, Console, Output, Release, Role, program_or_skip};
use serde_json::Value;

use self::nodes::Nodes;
use crate::advice::advice;
use crate::advice::console::command;
use crate::commands::{assert_has, ctl};
use crate::support::{SOON, reserve_port};

const UP: &str = "compose -f FILE up -d --pull never --wait-timeout 90";
const DEPLOY: &str = "stack deploy -c FILE --resolve-image never --timeout 90s shop";
const REPLICATED: &str = "x-replicated: 1G";

/// Runs a command on project `shop`, whose volume has these keys.
fn project(cluster: &Cluster, line: &str, keys: &str) -> Result<Output> {
    let path = cluster.dir().join("shop/compose.yaml");
    std::fs::create_dir_all(cluster.dir().join("shop"))?;
    let service = "image: a, volumes: ['data:/data'], deploy: {update_config: {monitor: 1ms}}";
    let file = format!("services: {{db: {{{service}}}}}\nvolumes: {{data: {{{keys}}}}}");
    std::fs::write(&path, file)?;
    ctl(cluster, &line.replace("FILE", &path.display().to_string()))
}

/// Repeats a command until its combined output contains `part`, and returns that output.
fn wait_output(cluster: &Cluster, line: &str, part: &str) -> Result<String> {
    cluster.wait(&format!("{line} to say {part}"), SOON * 2, |cluster| {
        let output = ctl(cluster, line)?;
        let output = output.out + &output.err;
        ensure!(output.contains(part), "{output}");
        Ok(Some(output))
    })
}

fn wait_status(cluster: &Cluster, status: &str) -> Result<Value> {
    let line = "volume replication ls shop_data --format json";
    let output = wait_output(cluster, line, &format!("\"Status\":\"{status}\""))?;
    Ok(serde_json::from_str(output.lines().next().unwrap_or_default())?)
}

fn wait_on(cluster: &Cluster, node: &str) -> Result<String> {
    cluster.wait(&format!("the task to run on {node}"), SOON * 2, |cluster| {
        let task = cluster.wait_running(0, "shop_db", 1, SOON)?.remove(0);
        Ok((task.node == node).then_some(task.id))
    })
}

/// Three managers, of which `n2` is the primary of `shop_data` and `n3` its standby. The flags are
/// those of `n1`.
fn with_database(flags: &[&str]) -> Result<(Cluster, Nodes)> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form_with(1, 0, flags)?;
    cluster.join(0, Role::Manager, &[])?;
    cluster.join(0, Role::Manager, &[])?;
    cluster.wait_voters(0, 3)?;
    let nodes = Nodes::play(&cluster, &[1, 2])?;
    project(&cluster, UP, REPLICATED)?.ok()?;
    if wait_status(&cluster, "replicated")?["PrimaryNode"] != "n2" {
        ctl(&cluster, "volume promote shop_data")?.ok()?;
    }
    wait_on(&cluster, "n2")?;
    Ok((cluster, nodes))
}

#[test]
fn a_cluster_that_cannot_replicate_refuses_the_deploy_with_a_remedy() -> Result<()> {
    let cluster = &mut Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let config = "compose -f FILE config";
    let model = project(cluster, config, REPLICATED)?.ok()?;
    assert_has(model, "x-replicated: \"1G\"");
    let stderr = project(cluster, config, "x-replicated: yes")?.refused(2)?;
    assert_has(stderr, "compose.yaml:2: volumes.data.x-replicated: invalid");
    for line in [UP, DEPLOY, &format!("{UP} --dry-run")] {
        let stderr = project(cluster, line, REPLICATED)?.refused(1)?;
        assert_has(stderr, "needs 3 managers, and the cluster has 1");
    }
    for line in ["replication ls", "replication verify", "promote", "promote --force"] {
        let stderr = ctl(cluster, &format!("volume {line} shop_data"))?.refused(1)?;
        assert_has(stderr, "replicated");
    }

    cluster.join(0, Role::Manager, &[])?;
    cluster.join(0, Role::Manager, &[])?;
    let _one_node = Nodes::play(cluster, &[1])?;
    let stderr = project(cluster, UP, REPLICATED)?.refused(1)?;
    assert_has(&stderr, "no second node can hold a copy");
    let doctor = advice("requirements of replicated volumes; `swarmctl doctor`");
    // The exit code is ignored, because `doctor` may find real problems on the test machine.
    let examined = command(cluster, &doctor.printed_in(&stderr)?)?.output()?;
    assert_has(String::from_utf8(examined.stdout)?, "quorum");
    assert_eq!(cluster.list_services(0)?.len(), 0);
    Ok(())
}

/// Deploys a project whose volume has no key, with this line at the top of its file.
fn deploy_with(cluster: &Cluster, name: &str, line: &str) -> Result<Output> {
    let path = cluster.dir().join("top.yaml");
    let service = "image: a, volumes: ['data:/data'], deploy: {update_config: {monitor: 1ms}}";
    let file =
        format!("name: {name}\n{line}\nservices: {{db: {{{service}}}}}\nvolumes: {{data: }}");
    std::fs::write(&path, file)?;
    ctl(cluster, &UP.replace("FILE", &path.display().to_string()))
}

#[test]
fn the_top_level_key_is_refused_on_one_machine_before_any_task_stops() -> Result<()> {
    let cluster = &mut Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let refusal = || deploy_with(cluster, "shop", "x-replicated: true")?.refused(1);
    assert_has(refusal()?, "needs 3 managers, and the cluster has 1");

    deploy_with(cluster, "shop", "x-replicated: ${REPLICATED:-false}")?.ok()?;
    let task = wait_on(cluster, "n1")?;
    assert_has(refusal()?, "needs 3 managers, and the cluster has 1");
    assert_eq!(wait_on(cluster, "n1")?, task);
    Ok(())
}

/// Stored by 0.6.0, a project's volumes are not replicated by a top-level `x-replicated`.
#[test]
#[ignore = "soak: runs released programs"]
fn a_project_whose_top_level_key_was_ignored_is_warned_and_keeps_running() -> Result<()> {
    let Some(old) = Release::V0_6_0.programs()? else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    deploy_with(&cluster, "shop", "x-replicated: true")?.ok()?;
    let simulated = wait_on(&cluster, "n1")?;

    // A simulated task ends with its daemon. The rig shows that containers outlive the upgrade.
    cluster.upgrade_at_once()?;
    let task = cluster.wait("the simulated task to be replaced", SOON * 2, |cluster| {
        Ok(Some(wait_on(cluster, "n1")?).filter(|task| *task != simulated))
    })?;

    let deployed = deploy_with(&cluster, "shop", "x-replicated: true")?;
    assert_has(&deployed.err, "x-replicated is not applied, so the data has one copy");
    assert_has(&deployed.err, "needs 3 managers");
    deployed.ok()?;

    assert_eq!(wait_on(&cluster, "n1")?, task);
    wait_output(&cluster, "alert ls", "has one copy")?;
    Ok(())
}

#[test]
fn a_volume_stays_replicated_until_it_is_converted_or_removed() -> Result<()> {
    let (cluster, _nodes) = &mut with_database(&[])?;
    let listed = ctl(cluster, "volume ls --format {{.Node}}={{.Status}}")?;
    assert_eq!((&*listed.out, &*listed.err), ("n2=primary\nn3=standby\n", ""));
    let inspect = "volume inspect shop_data --format {{.Replication.Standby.Data}}";
    assert_eq!(ctl(cluster, inspect)?.ok()?.trim(), "current");

    let task = wait_on(cluster, "n2")?;
    let without_key = project(cluster, UP, "")?;
    assert_has(&without_key.err, "volume shop_data stays replicated");
    without_key.ok()?;
    assert_eq!(wait_on(cluster, "n2")?, task);
    let diff = project(cluster, &format!("{UP} --dry-run"), "x-replicated: 2G")?;
    assert_has(diff.ok()?, "~ volumes.data.x-replicated: 1G -> 2G");
    let stderr = project(cluster, UP, "x-replicated: 512M")?.refused(1)?;
    assert_has(stderr, "cannot shrink");

    let converted = project(cluster, UP, "x-replicated: false")?;
    assert_has(&converted.err, "becomes a local volume");
    converted.ok()?;
    wait_output(cluster, "events --filter type=volume", "it is now a local volume")?;
    wait_output(cluster, "volume ls", "pinned")?;
    let converted = project(cluster, DEPLOY, REPLICATED)?;
    assert_has(&converted.err, "its data is copied while its tasks run");
    converted.ok()?;
    assert_eq!(wait_status(cluster, "replicated")?["PrimaryNode"], "n2");

    let stderr = ctl(cluster, "volume rm --node n3 shop_data")?.refused(1)?;
    assert_has(stderr, "can only be deleted together");
    assert_has(ctl(cluster, "volume rm shop_data")?.refused(1)?, "uses the volume");
    // These nodes have no engine, so a deletion through one would fail.
    project(cluster, "compose -f FILE down -v", REPLICATED)?.ok()?;
    assert_eq!(ctl(cluster, "volume replication ls -q")?.ok()?.trim(), "");
    Ok(())
}

#[test]
fn moves_and_drains_exchange_the_roles_and_a_difference_is_a_problem() -> Result<()> {
    let (cluster, nodes) = &mut with_database(&[])?;
    let stderr = ctl(cluster, "volume pin shop_data n3")?.refused(1)?;
    advice("select its node with `swarmctl volume promote {volume} NODE`")
        .printed_in(&stderr)?
        .with(&["n3"])
        .run(cluster, 0)?;
    wait_on(cluster, "n3")?;
    let moved = ctl(cluster, "volume move shop_data")?;
    assert_has(&moved.err, "node n2 is the primary of shop_data");
    assert_eq!(moved.ok()?, "shop_data\n");
    wait_on(cluster, "n2")?;
    assert_has(ctl(cluster, "volume move shop_data n1")?.refused(1)?, "cannot hold a copy");

    let drained = ctl(cluster, "node drain n2")?;
    assert!(!drained.err.contains("warning"), "{}", drained.err);
    drained.ok()?;
    let primary = ctl(cluster, "volume replication ls --format {{.PrimaryNode}}")?;
    assert_eq!(primary.ok()?.trim(), "n3");
    wait_on(cluster, "n3")?;
    wait_output(cluster, "alert ls", "it cannot fail over")?;
    let prediction = ctl(cluster, "cluster what-if n3")?.ok()?;
    assert_has(&prediction, "does not fail over: the standby on node n2");
    assert_has(&prediction, "waits for volume shop_data");
    ctl(cluster, "node update --availability active n2")?.ok()?;

    nodes.set(|now| now.differing_bytes = 8 << 10);
    let stderr = ctl(cluster, "volume replication verify shop_data")?.refused(1)?;
    assert_has(stderr, "differed by 8");
    nodes.set(|now| now.differing_bytes = 0);
    let alerts = wait_output(cluster, "alert ls", "its copies differed in 8 KiB")?;
    advice("your data, and then run `swarmctl volume replication verify {volume}`")
        .printed_in(&alerts)?
        .run(cluster, 0)?;
    assert!(!ctl(cluster, "alert ls")?.out.contains("volume-replication"));
    try_both_copies(cluster)?;

    let stderr = ctl(cluster, "volume promote --timeout 1ns shop_data")?.refused(3)?;
    advice("continues in the background\nhint: `swarmctl volume replication ls`")
        .printed_in(&stderr)?
        .run(cluster, 0)?;
    advice("moved to its standby yet\nhint: `swarmctl volume replication ls`").run(cluster, 0)?;
    advice("is {}\nhint: `swarmctl volume replication ls`").run(cluster, 0)?;
    wait_on(cluster, "n2")?;
    ctl(cluster, "service scale shop_db=0")?.ok()?;
    // Scaling returns before the task has stopped.
    integration::wait_for("the removal of the volume", SOON, || {
        advice("and this one with `swarmctl volume rm {name}`")
            .with(&["shop_data", "--force"])
            .run(cluster, 0)
            .map(Some)
    })?;
    assert_eq!(ctl(cluster, "volume replication ls -q")?.ok()?.trim(), "");
    Ok(())
}

#[test]
fn a_failover_is_predicted_and_reported_and_a_stale_copy_needs_force() -> Result<()> {
    let port = reserve_port()?;
    let address = port.local_addr()?.to_string();
    let (cluster, nodes) = &mut with_database(&["--metrics-addr", &address])?;
    let metrics = || {
        let mut scrape = std::net::TcpStream::connect(&address)?;
        scrape.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        std::io::read_to_string(scrape)
    };
    assert_has(metrics()?, "swarm_volume_current_copies{volume=\"shop_data\"} 2");
    let prediction = ctl(cluster, "cluster what-if")?.ok()?;
    for part in ["fails over to n3", "moves to n3\n", "continues on n2 with one copy"] {
        assert_has(&prediction, part);
    }

    let n2 = cluster.row(0, 1)?.id.parse()?;
    nodes.set(|now| now.off = Some(n2));
    cluster.kill(1)?;
    wait_on(cluster, "n3")?;
    wait_output(cluster, "events --filter action=failed-over", "from n2 to n3")?;
    for line in ["alert ls", "cluster status"] {
        wait_output(cluster, line, "one current copy, because node n2 is down")?;
    }
    let stderr = ctl(cluster, "node drain n3")?.refused(1)?;
    advice("wait until `swarmctl volume replication ls` shows two")
        .printed_in(&stderr)?
        .run(cluster, 0)?;

    nodes.set(|now| (now.off, now.rebuild) = (None, Some(40)));
    cluster.resume(1)?;
    wait_status(cluster, "syncing 40%")?;
    // The progress comes from the primary, which may report before the standby.
    wait_output(cluster, "volume replication ls", "n2 (incomplete)")?;
    assert_has(ctl(cluster, "volume ls")?.ok()?, "standby (syncing 40%)");
    assert_has(metrics()?, "swarm_volume_rebuild_percent{volume=\"shop_data\"} 40");
    assert_has(metrics()?, "swarm_volume_current_copies{volume=\"shop_data\"} 1");
    nodes.set(|now| now.rebuild = None);
    wait_status(cluster, "replicated")?;
    lose_primary_after_reboot_of_standby(cluster, nodes)
}

/// Loses `n3`, the primary, while the copy on `n2` is not known to be current.
fn lose_primary_after_reboot_of_standby(cluster: &mut Cluster, nodes: &Nodes) -> Result<()> {
    let n3 = cluster.row(0, 2)?.id.parse()?;
    nodes.set(|now| (now.off, now.has_standby_rebooted) = (Some(n3), true));
    cluster.kill(2)?;
    wait_status(cluster, "unavailable")?;
    let stderr = ctl(cluster, "node recover --yes --allow-empty n3")?.refused(1)?;
    assert_has(&stderr, "no backup is restored over replicated volume shop_data");
    let removal = ctl(cluster, "volume rm shop_data")?.refused(1)?;
    assert_has(removal, "use --force to delete both copies");
    ctl(cluster, "volume promote shop_data")?.refused(1)?;
    let unconfirmed = ctl(cluster, "volume promote --force shop_data")?.refused(1)?;
    assert_has(&unconfirmed, "only the copy on node n3 has are lost for good");
    assert_has(&unconfirmed, "nothing was changed");
    assert_eq!(wait_status(cluster, "unavailable")?["PrimaryNode"], "n3");
    let promote = advice(", run `swarmctl volume promote {volume} {node} --force`");
    let listed = advice("swarmctl volume promote {name} {node} --force")
        .printed_in(&ctl(cluster, "restore shop")?.ok()?)?;
    let promote = promote.printed_in(&stderr)?;
    // The hint names the node by its ID.
    assert_has(&stderr, &listed.lines()?[0].join(" ").replace("n2", &cluster.row(0, 1)?.id));
    promote.with(&["--yes"]).run(cluster, 0)?;
    wait_on(cluster, "n2")?;
    wait_output(cluster, "events --filter action=promoted", "on n2 by force").map(drop)
}

#[test]
#[ignore = "soak: drives a browser"]
fn the_console_and_what_if_give_the_verdict_of_the_deploy() -> Result<()> {
    if program_or_skip("chromedriver")?.is_none() {
        return Ok(());
    }
    let (cluster, _nodes) = &with_database(&[])?;
    let console = Console::start(&mut cluster.ctl_command(0, &["console"]))?;
    let browser = Browser::start(cluster)?;
    let survives = || ctl(cluster, "cluster what-if --format {{.SurvivesMachine}}")?.ok();

    wait_output(cluster, "cluster what-if", "\nThe cluster survives the loss of any one machine.")?;
    assert_eq!(survives()?.trim(), "true");
    browser.log_in(&console.link)?;
    browser.open(&console.url("/stack?id=shop"))?;
    browser.shows("shop survives the loss of any one machine.")?;

    // The loss of one node says nothing about that of the others.
    for node in ["n1", "n2"] {
        let prediction = ctl(cluster, &format!("cluster what-if {node}"))?.ok()?;
        assert!(!prediction.contains("survive"), "{prediction}");
    }

    ctl(cluster, "node update --availability pause n3")?.ok()?;
    let obstacle = "if n2 fails, replicated volume shop_data stops";
    let prediction = wait_output(cluster, "cluster what-if", obstacle)?;
    assert_has(prediction, "The cluster would not survive the loss of a machine:");
    assert_eq!(survives()?.trim(), "false");
    browser.shows("shop would not survive the loss of a machine")?;
    browser.shows(obstacle)?;
    browser.screenshot("verdict")
}

/// Follows the hints for a damaged file system. The volume ends on the node where it was.
fn try_both_copies(cluster: &mut Cluster) -> Result<()> {
    advice("`swarmctl alert ls` says how to repair it").run(cluster, 0)?;
    for _ in 0..2 {
        let other_copy = advice(
            "the other copy with `swarmctl volume promote {volume}`, and then run `swarmctl volume \
             replication verify {volume}`",
        );
        other_copy.with(&["shop_data", "shop_data"]).run(cluster, 0)?;
    }
    Ok(())
}
