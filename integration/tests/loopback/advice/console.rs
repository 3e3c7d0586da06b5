//! The commands that the web console suggests on empty pages and in errors.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Problems, expect_problems};

use super::{Advice, advice, commands_in, words};
use crate::commands::{assert_has, ctl};
use crate::support::SOON;

/// Builds the suggested command, to run in the cluster's directory.
pub(crate) fn command(cluster: &Cluster, advice: &Advice) -> Result<Command> {
    let at = commands_in(&advice.text).pop().context("no command")?;
    let line = words(&advice.text[at]);
    let args: Vec<_> = line.iter().skip(1).map(String::as_str).collect();
    let mut command = cluster.ctl_command(0, &args);
    command.current_dir(cluster.dir());
    Ok(command)
}

/// Returns the first output line of a command that never exits.
fn first_line(cluster: &Cluster, advice: &Advice) -> Result<String> {
    let mut child = command(cluster, advice)?.stdout(Stdio::piped()).spawn()?;
    let mut output = BufReader::new(child.stdout.take().context("no output")?);
    let mut first = String::new();
    let read = output.read_line(&mut first);
    child.kill()?;
    child.wait()?;
    read?;
    Ok(first)
}

#[test]
fn the_commands_on_empty_pages_work() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    advice("swarmctl network create backend").run(&mut cluster, 0)?;
    let help = advice("swarmctl backup target add --help").run(&mut cluster, 0)?;
    ensure!(help.contains("LOCATION"), "{help}");

    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, "name: shop\nservices:\n  web:\n    image: nginx\n")?;
    let up = command(&cluster, &advice("swarmctl compose up -d"))?.output()?;
    ensure!(up.status.success(), "{up:?}");
    ensure!(cluster.list_services(0)?.len() == 1);

    let help = advice("See `swarmctl ingress address add --help`").run(&mut cluster, 0)?;
    ensure!(help.contains("ADDRESS"), "{help}");

    let event = first_line(&cluster, &advice("swarmctl events --follow"))?;
    ensure!(event.contains(" info "), "{event}");
    let link = first_line(&cluster, &advice("the link that `swarmctl console` printed"))?;
    ensure!(link.contains(".localhost:"), "{link}");
    Ok(())
}

#[test]
fn the_commands_of_the_rollback_forms_work() -> Result<()> {
    let cluster = &mut Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = cluster.dir().join("compose.yaml");
    for image in ["app:1", "app:2"] {
        let web = format!("{{image: '{image}', deploy: {{update_config: {{monitor: 100ms}}}}}}");
        std::fs::write(&file, format!("services:\n  web: {web}\n"))?;
        let up = format!("compose -p shop -f {} up -d", file.display());
        ctl(cluster, &up)?.ok()?;
    }
    let roll_back = advice("swarmctl compose -p {} rollback {number}");
    roll_back.with(&["shop", "1"]).run(cluster, 0)?;
    let inspect = advice("swarmctl service inspect SERVICE").with(&["shop_web"]);
    let specs: serde_json::Value = serde_json::from_str(&inspect.run(cluster, 0)?)?;
    assert_has(specs[0]["Spec"].to_string(), "app:1");
    Ok(())
}

#[test]
fn the_hint_of_a_problem_shows_its_cause() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let line = "service create -d --name=web --constraint=node.labels.missing==1 busybox";
    ctl(&cluster, line)?.ok()?;
    let explain = cluster.wait("the problem", SOON, |cluster| {
        let output = ctl(cluster, "alert ls --format json")?.ok()?;
        let explain =
            advice("`swarmctl task explain {name}` shows the cause").printed_in(&output)?;
        Ok((!cluster.list_tasks(0, "web")?.is_empty()).then_some(explain))
    })?;
    assert_has(explain.run(&mut cluster, 0)?, "node.labels.missing");
    Ok(())
}

#[test]
fn the_hints_of_problems_remove_the_nodes_that_are_gone() -> Result<()> {
    let cluster = &mut Cluster::loopback("sim")?;
    cluster.form(3, 1)?;
    let hint = advice("`swarmd status` on {name} says why it is away");
    assert_has(hint.run(cluster, 3)?, "worker");
    let doctor = advice("`swarmctl doctor` examines the nodes and suggests a fix");
    // The exit code is ignored, because `doctor` may find real problems on the test machine.
    let examined = command(cluster, &doctor)?.output()?;
    assert_has(String::from_utf8(examined.stdout)?, "quorum");

    let manager = advice("`swarmctl node demote {name}` and then `swarmctl node rm {name}`");
    for (node, remove) in [(3, advice("`swarmctl node rm {name}`")), (2, manager)] {
        cluster.kill(node)?;
        let output = cluster.wait("the node to be down", SOON * 3, |cluster| {
            let output =
                ctl(cluster, "alert ls --filter kind=node-down --format {{.Hint}}")?.ok()?;
            Ok(output.contains("gone for good").then_some(output))
        })?;
        if node == 3 {
            let recover = advice("swarmctl node recover {}").with(&["n4", "--yes"]);
            recover.run(cluster, 0)?;
        }
        if node == 2 {
            let refused = ctl(cluster, "node rm n3")?.refused(1)?;
            let demote = advice("make it a worker first with `swarmctl node demote {name}`");
            demote.printed_in(&refused)?.run(cluster, 0)?;
        }
        remove.printed_in(&output)?.run(cluster, 0)?;
    }
    assert_eq!(ctl(cluster, "node ls -q")?.ok()?.lines().count(), 2);

    cluster.kill(1)?;
    let hint = cluster.wait("the quorum to be lost", SOON * 3, |cluster| {
        let output = ctl(cluster, "alert ls --format json")?.ok()?;
        advice("that are down; `swarmctl cluster status` lists them").printed_in(&output).map(Some)
    })?;
    assert_has(hint.run(cluster, 0)?, "n2");
    Ok(())
}
