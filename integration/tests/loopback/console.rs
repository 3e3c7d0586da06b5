//! Events, usage and the web console, on real processes and in a real browser.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use integration::{Binaries, Browser, Cluster, Console, program_or_skip, wait_for};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(120);

fn ctl(cluster: &Cluster, line: &str) -> anyhow::Result<String> {
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

fn create(cluster: &Cluster, flags: &str, script: &str) -> anyhow::Result<String> {
    let line = format!("service create -d {flags} --entrypoint sh busybox -c");
    cluster.ctl_ok(0, &line.split(' ').chain([script]).collect::<Vec<_>>())
}

#[test]
#[ignore = "soak: drives a browser through an update and the loss of a node"]
fn a_user_follows_and_changes_a_cluster_in_a_browser() -> anyhow::Result<()> {
    if program_or_skip("chromedriver")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    let console = Console::start(&mut cluster.ctl_command(0, &["console"]))?;
    let browser = Browser::start(&cluster)?;
    browser.log_in(&console.link)?;
    browser.shows("No services yet")?;

    let script = "echo '<b>hello</b>'; exec sleep 600";
    create(&cluster, "--name web --replicas 4 --update-delay 4s", script)?;
    browser.counts(".tiles .good", 4)?;
    ctl(&cluster, "service update -d --env-add A=1 web")?;
    browser.counts(".tiles .old", 2)?;
    browser.shows("update-completed")?;

    cluster.kill(1)?;
    browser.counts(".column.bad", 1)?;
    browser.counts(".column.good .tiles .good", 4)?;

    create(&cluster, "--name big --reserve-memory 9000G", script)?;
    browser.click(".tiles .warn", "big.1")?;
    browser.shows("Nodes that cannot run it")?;

    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.shows("<b>hello</b>")?;
    browser.click("a.button", "Scale")?;
    browser.shows("swarmctl service scale web=4")?;
    ctl(&cluster, "service scale -d web=3")?;
    browser.click("button", "Scale")?;
    browser.shows("The form is out of date")?;
    browser.open(&console.url("/service/scale?id=web"))?;
    browser.shows("swarmctl service scale web=3")?;
    browser.until("document.querySelector('[name=replicas]').value = 6")?;
    browser.click("button", "Scale")?;
    browser.shows("6/6")?;
    let listed = ctl(&cluster, "service ls --filter name=web --format {{.Replicas}}")?;
    assert_eq!(listed.trim(), "6/6");
    promote_a_canary(&cluster, &browser)?;
    visit_the_published_console(&cluster, &browser)
}

fn promote_a_canary(cluster: &Cluster, browser: &Browser) -> anyhow::Result<()> {
    let update = "service update -q --canary 1 --update-delay 0s --update-monitor 100ms";
    ctl(cluster, &format!("{update} --env-add A=2 web"))?;
    browser.click("a.button.on", "Promote")?;
    browser.shows("swarmctl service promote web")?;
    // The form must not promote a newer canary than the one that it showed.
    ctl(cluster, &format!("{update} --env-add A=3 web"))?;
    browser.click("button", "Promote")?;
    browser.shows("The form is out of date")?;
    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.click("a.button.on", "Promote")?;
    browser.click("button", "Promote")?;
    cluster.wait("the update", LIMIT, |cluster| {
        let output = ctl(cluster, "service inspect web")?;
        Ok(output.contains("update completed").then_some(()))
    })
}

fn visit_the_published_console(cluster: &Cluster, browser: &Browser) -> anyhow::Result<()> {
    ctl(cluster, "ingress enable --http-port=18080 --https-port=18443")?;
    ctl(cluster, "console publish console.internal")?;
    ctl(cluster, "user add alice --role viewer")?;
    let link = ctl(cluster, "user link alice")?;
    wait_for("the certificate", LIMIT, || browser.open(link.trim()).map(Some))?;
    browser.click("button", "Open the console")?;
    browser.shows("Cluster map")?;
    ctl(cluster, "service scale -d web=2")?;
    browser.counts(".column.good .tiles .good", 2)?;
    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.shows("Details")?;
    browser.counts("header .button, #logs", 0)?;
    browser.click("button", "Log out")?;
    browser.shows("You are logged out")?;
    browser.open(crate::users_console::URL)?;
    browser.shows("You are not logged in")?;

    // The shell's WebSocket passes the proxy, and the node's answer comes back through it.
    ctl(cluster, "user add bob --role admin")?;
    browser.log_in(ctl(cluster, "user link bob")?.trim())?;
    browser.click("nav a", "Services")?;
    browser.click("td a", "web")?;
    browser.click("header a", "Shell")?;
    browser.shows("the process executor runs no commands in tasks")
}

/// Returns `swarmctl console` for a context of all managers. Its `ssh` runs the remote command on
/// this machine, with the control socket of the node that has the host's name.
fn console_of_context(cluster: &Cluster) -> anyhow::Result<Command> {
    let (dir, swarmctl) = (cluster.dir(), Binaries::built()?.swarmctl());
    let status: Value = serde_json::from_str(&ctl(cluster, "cluster status --format json")?)?;
    let id = status["ClusterID"].as_str().context("no cluster ID")?;
    let (mut script, mut machines) = ("#!/bin/sh\ncase \"$*\" in\n".to_owned(), json!({}));
    for node in cluster.nodes() {
        let (name, socket) = (&node.name, node.socket.display());
        let program = swarmctl.display();
        script += &format!("*//{name}\\ *) exec {program} --socket {socket} dial-stdio;;\n");
        machines[name] = json!({"login": name, "manager_of": id});
    }
    std::fs::write(dir.join("ssh"), script + "esac\n")?;
    std::fs::set_permissions(dir.join("ssh"), std::fs::Permissions::from_mode(0o755))?;
    let contexts = json!({"test": {"host": format!("ssh://{}", cluster.node(0).name)}});
    let config = json!({"contexts": contexts, "machines": machines});
    std::fs::write(dir.join("contexts.json"), config.to_string())?;
    let mut command = Command::new(swarmctl);
    let path = format!("{}:{}", dir.display(), std::env::var("PATH")?);
    command.env("PATH", path).env("SWARMCTL_CONFIG", dir);
    command.args(["--context", "test", "console"]);
    Ok(command)
}

#[test]
#[ignore = "soak: drives a browser through the loss of two managers"]
fn an_open_page_outlasts_its_manager_and_says_when_it_is_not_live() -> anyhow::Result<()> {
    if program_or_skip("chromedriver")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    let console = Console::start(&mut console_of_context(&cluster)?)?;
    let browser = Browser::start(&cluster)?;
    browser.log_in(&console.link)?;
    let says = |text: &str| browser.until(&format!("live.textContent == {text:?}"));
    says("Live")?;

    // A frozen process closes no connection, like a machine without power.
    cluster.freeze(0, true)?;
    browser.counts(".column.bad", 1)?;
    says("Live")?;
    browser.counts(".problems > li", 1)?;
    browser.shows("is unreachable")?;

    cluster.freeze(1, true)?;
    says("No quorum")?;
    cluster.freeze(2, true)?;
    says("Reconnecting")?;
    browser.shows("No manager answers. This page shows the state at")?;

    (0..3).try_for_each(|node| cluster.freeze(node, false))?;
    says("Live")?;
    browser.shows("No problems found")?;
    drop(console);
    browser.shows("The console does not answer")
}

#[test]
#[ignore = "soak: waits for samples of usage before and after a leader change"]
fn events_and_usage_outlast_a_leader() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    create(&cluster, "--name web --mode global", "exec sleep 600")?;
    let leader = cluster.leader(0)?;
    let other = (leader + 1) % 3;
    let sampled = |cluster: &Cluster| {
        let answer = cluster.ctl_ok(other, &["top", "--format", "json"]);
        let top: Value = serde_json::from_str(&answer.unwrap_or("{}".into()))?;
        let tasks = top["Tasks"].as_array().into_iter().flatten();
        let known = tasks.filter(|task| task["MemoryBytes"].as_u64() > Some(0));
        Ok((known.count() >= 2).then_some(()))
    };
    cluster.wait("figures of tasks", LIMIT, sampled)?;
    let created = ["events", "--filter", "type=service", "--format", "{{.ID}}"];
    let id = cluster.ctl_ok(leader, &created)?;
    cluster.kill(leader)?;
    let resumed = cluster.wait("the event of the lost node", LIMIT, |cluster| {
        let events = cluster.ctl_ok(other, &["events", "--after", id.trim()])?;
        Ok(events.contains(" down").then_some(events))
    })?;
    assert!(!resumed.contains("service web created"), "{resumed}");
    assert!(resumed.contains(" started: on "), "{resumed}");
    cluster.wait("figures from the new leader", LIMIT, sampled)
}
