//! The failures that `docs/reference/problems.md` lists end in a delivered message. Those of routes
//! and of the quorum are in `route_alerts` and `alert_channels`.

use std::fs;
use std::net::TcpListener;
use std::time::Duration;

use anyhow::Result;
use integration::{Cluster, Faketime, program_or_skip};

use crate::advice::advice;
use crate::advice::ingress::{PORTS, sh};
use crate::alert_inbox::Inbox;
use crate::commands::{assert_has, ctl};
use crate::disks::{self, DISK_MIB, Disk};

/// The flags of a simulated task that exits with an error.
pub(crate) const FAILS: &str = "--container-label=sim.run-ms=50 --container-label=sim.exit-code=1";

/// Creates a job that is due every five seconds.
pub(crate) fn create_job(cluster: &Cluster, name: &str, flags: &str) -> Result<()> {
    let line = format!("service create -d --name={name} --mode=replicated-job {flags}");
    let mut words: Vec<_> = line.split_whitespace().collect();
    words.extend(["--schedule=*/5 * * * * *", "busybox"]);
    cluster.ctl_ok(0, &words).map(drop)
}

#[test]
#[ignore = "soak: waits for several runs and reports"]
fn every_failure_of_a_job_is_delivered_and_resolved_only_by_a_success() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let inbox = Inbox::of(&cluster)?;

    let once = format!("{FAILS} --restart-condition=none");
    let jobs = [
        ("exits", once.as_str(), "job-failed"),
        ("retries", FAILS, "job-failed"),
        ("no-image", "--container-label=sim.fail-prepare=missing", "job-failed"),
        ("too-slow", "--job-deadline=1s", "job-failed"),
        ("replaced", "--schedule-concurrency=replace", "job-failed"),
        ("hangs", "", "job-skipped"),
        ("no-node", "--constraint=node.labels.no==1", "job-skipped"),
    ];
    for (name, flags, _) in jobs {
        create_job(&cluster, name, flags)?;
    }
    for (name, _, kind) in jobs {
        inbox.wait_open(&cluster, &format!("{kind} service {name}"))?;
    }
    inbox.wait_open(&cluster, "crash-loop service retries")?;

    cluster.stop(0)?;
    cluster.resume(0)?;
    ctl(&cluster, "service update -d --container-label-add=sim.exit-code=0 exits")?.ok()?;
    inbox.wait_resolved(&cluster, "job-failed service exits")?;
    assert_eq!(inbox.count_resolved("job-failed"), 1);
    Ok(())
}

#[test]
#[ignore = "soak: waits for several reports"]
fn every_failure_of_a_service_or_a_deploy_is_delivered() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    let inbox = Inbox::of(&cluster)?;
    cluster.kill(1)?;
    inbox.wait_open(&cluster, "node-down node n2")?;

    let file = cluster.dir().join("compose.yaml");
    fs::write(&file, "services: {web: {image: busybox, labels: {sim.fail-start: broken}}}")?;
    ctl(&cluster, &format!("compose -p shop -f {} up -d", file.display()))?;
    let break_it = "service update -d --container-label-add=sim.fail-start=broken";
    for line in [
        &format!("service create -d --name=crashes --restart-delay=1s {FAILS} busybox"),
        "service create -d --name=no-node --constraint=node.hostname==n2 busybox",
        "service create -q --name=pauses busybox",
        "service create -q --name=returns --update-failure-action=rollback busybox",
        &format!("{break_it} pauses"),
        &format!("{break_it} returns"),
        "user add --role=viewer ci",
        "user token --expires=13d ci",
    ] {
        ctl(&cluster, line)?.ok()?;
    }

    for key in [
        "crash-loop service crashes",
        "replicas-missing service no-node",
        "update-paused service pauses",
        "update-failed service returns",
    ] {
        inbox.wait_open(&cluster, key)?;
    }
    let history = advice("`swarmctl compose -p {stack} history {number}` shows the cause")
        .printed_in(&inbox.wait_open(&cluster, "release-failed stack shop")?)?;
    assert_has(history.run(&mut cluster, 0)?, "broken");

    advice("where it is used, and run `swarmctl user revoke {name} {id}`")
        .printed_in(&inbox.wait_open(&cluster, "token-expiring user ci")?)?
        .run(&mut cluster, 0)?;
    inbox.wait_resolved(&cluster, "token-expiring user ci")
}

#[test]
#[ignore = "soak: waits for several reports"]
fn a_proxy_that_cannot_listen_and_a_missing_certificate_are_delivered() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let inbox = Inbox::of(&cluster)?;

    let taken = TcpListener::bind((cluster.node(0).address.as_str(), 18443))?;
    ctl(&cluster, &format!("ingress enable {PORTS} --acme-directory=https://127.0.0.1:1/"))?;
    inbox.wait_open(&cluster, "proxy-failing node n1")?;
    drop(taken);

    ctl(&cluster, "service create -d --name=web --route=shop.example.com:1 none sleep 300")?
        .ok()?;
    inbox.wait_open(&cluster, "route-certificate route shop.example.com").map(drop)
}

#[test]
#[ignore = "soak: runs restic"]
fn failed_and_overdue_backups_are_delivered_even_if_the_clock_jumps() -> Result<()> {
    let Some((_, clock)) = program_or_skip("restic")?.zip(Faketime::find()) else {
        test_skip::skip("needs restic and faketime");
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    clock.set(&mut cluster, node, "+0")?;
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    let inbox = Inbox::of(&cluster)?;

    sh(&cluster, "mkdir store")?;
    ctl(&cluster, &format!("backup target add disk {}/store", cluster.dir().display()))?.ok()?;
    ctl(&cluster, "user add --role=viewer ci")?.ok()?;
    ctl(&cluster, "user token --expires=1d ci")?.ok()?;

    // Those changes make a backup due. If it failed right at the jump, none would be overdue.
    cluster.wait("a backup of the changes", Duration::from_secs(120), |cluster| {
        ctl(cluster, "cluster backup --target disk")?.ok().map(Some)
    })?;

    cluster.set_clock_offset(node, "-10m")?;
    inbox.wait(&cluster, "has jumped back")?;
    sh(&cluster, "mv store unplugged")?;
    cluster.set_clock_offset(node, "+3d")?;
    for key in ["token-expired user ci", "backup-overdue backup disk", "backup-failed backup disk"]
    {
        inbox.wait_open(&cluster, key)?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: fills a file system"]
fn a_single_manager_reports_its_disk_and_removes_the_service_that_fills_it() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let node = cluster.add(&[]);
    let dir = cluster.node(node).state_dir.clone();
    let Some(_disk) = Disk::mount(&dir, DISK_MIB)? else { return Ok(()) };
    disks::run("mount", &["-o", "remount,nr_inodes=2000"], &dir)?;
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    let inbox = Inbox::of(&cluster)?;

    sh(&cluster, "mkdir n1/many; cd n1/many; seq 1820 | xargs touch")?;
    inbox.wait(&cluster, "is short of inodes")?;
    fs::remove_dir_all(dir.join("many"))?;

    let script =
        format!("while :; do cat /dev/zero >>{}/junk; sleep 0.05; done 2>&-", dir.display());
    cluster
        .ctl_ok(0, &["service", "create", "-d", "--name=writer", "none", "sh", "-c", &script])?;
    inbox.wait_open(&cluster, "disk-full node n1")?;
    assert_has(ctl(&cluster, "service create -d --name=more none true")?.refused(1)?, "is full");

    // A restart gives up the space that the log had allocated ahead.
    cluster.kill(node)?;
    cluster.resume(node)?;
    ctl(&cluster, "image prune --all")?.ok()?;
    ctl(&cluster, "service rm writer")?.ok()?;
    assert_eq!(ctl(&cluster, "service ls -q")?.ok()?, "");

    fs::remove_file(dir.join("junk"))?;
    inbox.wait_resolved(&cluster, "disk-full node n1")
}

/// `rig/images.rs` has the notice itself, which needs an engine and a registry.
#[test]
fn the_commands_for_newer_images_are_accepted() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = cluster.dir().join("compose.yaml");
    fs::write(&file, "{name: shop, services: {web: {image: busybox, deploy: {replicas: 0}}}}")?;

    advice("run `swarmctl compose up -d --pull always` in the project")
        .in_project(&file)
        .run(&mut cluster, 0)?;
    advice("apply it with `swarmctl service update --image {image} {name}`")
        .with(&["busybox", "shop_web"])
        .run(&mut cluster, 0)
        .map(drop)
}
