//! The commands that the web console proposes on empty pages and in refusals.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::Cluster;

use super::{Advice, advice, commands_in, words};
use crate::commands::{ctl, has};
use crate::support::SOON;

/// The proposed command, to be run in the cluster's directory.
fn command(cluster: &Cluster, advice: &Advice) -> Result<Command> {
    let at = commands_in(&advice.text).pop().context("no command")?;
    let line = words(&advice.text[at]);
    let args: Vec<_> = line.iter().skip(1).map(String::as_str).collect();
    let mut command = cluster.ctl_command(0, &args);
    command.current_dir(cluster.dir());
    Ok(command)
}

/// The first line of a command that never ends.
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

    let event = first_line(&cluster, &advice("swarmctl events --follow"))?;
    ensure!(event.contains(" info "), "{event}");
    let link = first_line(
        &cluster,
        &advice("the link that `swarmctl console` printed"),
    )?;
    ensure!(link.contains(".localhost:"), "{link}");
    Ok(())
}

#[test]
fn the_hint_of_a_problem_shows_its_cause() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let line = "service create -d --name=web --constraint=node.labels.missing==1 busybox";
    ctl(&cluster, line)?.ok()?;
    let explain = cluster.wait("the problem", SOON, |cluster| {
        let said = ctl(cluster, "alert ls --format json")?.ok()?;
        let explain = advice("`swarmctl task explain {name}` shows the cause").heard(&said)?;
        Ok((!cluster.list_tasks(0, "web")?.is_empty()).then_some(explain))
    })?;
    has(explain.run(&mut cluster, 0)?, "node.labels.missing");
    Ok(())
}
