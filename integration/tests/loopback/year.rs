//! Plays a year: a thousand deploys, with crashes, job runs, a full disk and a lost log keeper.
//!
//! Every deploy has a new image, file and secret. The managers run simulated tasks, and one worker
//! runs processes, whose logs are kept. `SWARM_YEAR_DEPLOYS` sets another number of deploys.

use std::fs;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Role};

use crate::advice::ingress::sh;
use crate::alert_failures::{FAILS, create_job};
use crate::alert_inbox::{Inbox, SLOW};
use crate::commands::{assert_has, ctl};
use crate::disks::Disk;
use crate::images::named_archive;

const MANAGERS: usize = 3;

/// The end of the year is compared with the time after this many deploys, or after half of them.
const EARLY_DEPLOYS: u64 = 100;

/// The raft log returns space in whole files, so it has a bound instead of a ratio.
const RAFT_KIB_MAX: u64 = 96 << 10;

/// The limit of the kept logs, and as much for their write-ahead logs.
const HISTORY_KIB_MAX: u64 = 8 << 10;

const ON_MANAGERS: &str = "--constraint=node.role==manager";

/// Only engines can run stored images, so `app` has no tasks.
const PROJECT: &str = r#"
name: shop
services:
  app:
    image: app:NUMBER
    deploy: {replicas: 0, update_config: {monitor: 1ms}}
  web:
    image: busybox
    labels: {LABELS}
    secrets: [key]
    volumes: ["./site:/site:ro"]
    deploy:
      replicas: 2
      placement: {constraints: [node.role==manager]}
      update_config: {monitor: 1ms, parallelism: 0}
secrets: {key: {file: ./key}}
"#;

struct Year {
    cluster: Cluster,
    inbox: Inbox,
    worker_disk: Disk,
}

/// A failure that a person must hear of.
struct Failure {
    kind: &'static str,
    /// Causes the failure, waits for its message, and repairs it.
    play: fn(&mut Year) -> Result<()>,
}

const FAILURES: [Failure; 5] = [
    Failure { kind: "crash-loop", play: Year::crash },
    Failure { kind: "job-failed", play: Year::fail_a_job },
    Failure { kind: "release-failed", play: Year::fail_a_release },
    Failure { kind: "node-disk-full", play: Year::fill_a_disk },
    Failure { kind: "manager-unreachable", play: Year::lose_a_keeper },
];

impl Year {
    fn begin() -> Result<Option<Self>> {
        let mut cluster = Cluster::loopback("sim")?;
        let Some(worker_disk) = Disk::mount(&cluster.dir().join("n4"), 64)? else {
            return Ok(None);
        };
        cluster.form(MANAGERS, 0)?;
        cluster.join(0, Role::Worker, &["--executor", "process"])?;

        create_job(&cluster, "nightly", &format!("{ON_MANAGERS} --container-label=sim.run-ms=50"))?;
        ctl(&cluster, "cluster update --keep-logs-size=4M")?.ok()?;
        ctl(
            &cluster,
            "service create -q --name=talks --constraint=node.role==worker none vmstat 1",
        )?
        .ok()?;
        let inbox = Inbox::of(&cluster)?;
        Ok(Some(Self { cluster, inbox, worker_disk }))
    }

    fn deploy(&self, number: u64, labels: &str) -> Result<integration::Output> {
        let dir = self.cluster.dir();
        let content = format!("{number:08}").repeat(2_500);
        let image = named_archive(&self.cluster, &format!("app:{number}"), &[content.as_bytes()])?;
        ctl(&self.cluster, &format!("image push --file {image}"))?.ok()?;

        // Bundlers give a file a new name whenever it changes.
        let _absent_at_first = fs::remove_dir_all(dir.join("site"));
        fs::create_dir(dir.join("site"))?;
        fs::write(dir.join(format!("site/app.{number}.js")), &content)?;
        fs::write(dir.join("site/index.html"), number.to_string())?;
        fs::write(dir.join("key"), number.to_string())?;

        let project = PROJECT.replace("NUMBER", &number.to_string()).replace("LABELS", labels);
        fs::write(dir.join("compose.yaml"), project)?;
        ctl(&self.cluster, &format!("compose -f {}/compose.yaml up -d", dir.display()))
    }

    fn deploy_all(&self, mut numbers: Range<u64>) -> Result<()> {
        numbers.try_for_each(|number| self.deploy(number, "")?.ok().map(drop))
    }

    /// Waits until a problem has been delivered, and recorded in the history.
    fn notice(&self, kind: &str) -> Result<()> {
        self.inbox.wait_open(&self.cluster, kind)?;
        self.wait_for_output("alert history", kind)
    }

    fn wait_for_output(&self, command: &str, text: &str) -> Result<()> {
        self.cluster.wait(&format!("{text} in {command}"), SLOW, |cluster| {
            Ok(ctl(cluster, command)?.ok()?.contains(text).then_some(()))
        })
    }

    fn crash(&mut self) -> Result<()> {
        let create = "service create -d --name=crashes --restart-delay=1s \
                      --constraint=node.role==worker none sh -c";
        let words: Vec<_> = create.split(' ').chain(["echo out of memory; exit 1"]).collect();
        self.cluster.ctl_ok(0, &words)?;
        self.notice("crash-loop")?;
        ctl(&self.cluster, "service rm crashes")?.ok().map(drop)
    }

    fn fail_a_job(&mut self) -> Result<()> {
        create_job(&self.cluster, "invoices", &format!("{ON_MANAGERS} {FAILS}"))?;
        self.notice("job-failed")?;
        ctl(&self.cluster, "service rm invoices")?.ok().map(drop)
    }

    fn fail_a_release(&mut self) -> Result<()> {
        ensure!(self.deploy(0, "sim.fail-start: broken")?.code != 0);
        self.notice("release-failed")
    }

    fn fill_a_disk(&mut self) -> Result<()> {
        self.worker_disk.fill()?;
        self.notice("node-disk-full")?;

        ctl(&self.cluster, "service create -q --name=free --replicas=4 busybox")?.ok()?;
        let nodes = ctl(&self.cluster, "service ps --format {{.Node}} free")?.ok()?;
        ensure!(!nodes.contains("n4"), "{nodes}");
        ctl(&self.cluster, "service rm free")?.ok()?;
        self.worker_disk.empty()
    }

    /// Spares the first manager, so that at least one is measured without a restart.
    fn lose_a_keeper(&mut self) -> Result<()> {
        let keepers = ctl(&self.cluster, "cluster logs --format {{.Node}}")?.ok()?;
        let keeper = keepers.lines().find(|name| *name != "n1").context("no second keeper")?;
        let keeper = self.cluster.index_of(keeper)?;

        self.cluster.kill(keeper)?;
        fs::remove_dir_all(self.cluster.node(keeper).state_dir.join("history"))?;
        self.notice("manager-unreachable")?;
        self.cluster.resume(keeper)
    }

    fn number(&self, script: &str) -> Result<u64> {
        Ok(sh(&self.cluster, script)?.split_whitespace().next().context("no output")?.parse()?)
    }

    /// Returns the figures that must level off, by name. Each is the highest among the managers.
    fn measure(&self) -> Result<std::collections::BTreeMap<&'static str, u64>> {
        // Each image has two files, and the managers delete them in the background.
        self.cluster.wait("old images to be deleted", SLOW, |_| {
            let files = self.number("find n?/images -type f | wc -l")?;
            Ok((files <= 2 * 12 * MANAGERS as u64).then_some(()))
        })?;

        let highest = |script: &str| {
            (0..MANAGERS).try_fold(0, |highest, node| {
                let script = script.replace("PID", &self.cluster.pid(node)?.to_string());
                anyhow::Ok(self.number(&script)?.max(highest))
            })
        };
        let backup = self.cluster.dir().join("state.backup");
        let _absent_at_first = fs::remove_file(&backup);
        ctl(&self.cluster, &format!("cluster backup {}", backup.display()))?.ok()?;

        Ok([
            ("state in bytes", fs::metadata(backup)?.len()),
            ("private memory in KiB", highest("sed -n s/RssAnon://p /proc/PID/status")?),
            ("descriptors", highest("ls /proc/PID/fd | wc -l")?),
        ]
        .into())
    }
}

#[test]
#[ignore = "soak: deploys a thousand times"]
fn resources_level_off_and_every_failure_is_reported_and_found_afterwards() -> Result<()> {
    let deploys: u64 =
        std::env::var("SWARM_YEAR_DEPLOYS").map_or(Ok(1_000), |text| text.parse())?;
    ensure!(deploys >= 30, "SWARM_YEAR_DEPLOYS must be at least 30, to fill the history");
    let Some(mut year) = Year::begin()? else { return Ok(()) };

    let mut done = EARLY_DEPLOYS.min(deploys / 2);
    year.deploy_all(0..done)?;
    let early = year.measure()?;

    let between_failures = (deploys - done) / FAILURES.len() as u64;
    for failure in &FAILURES {
        (failure.play)(&mut year).context(failure.kind)?;
        year.deploy_all(done..done + between_failures)?;
        done += between_failures;
    }
    let late = year.measure()?;
    eprintln!("early: {early:?}\nafter {done} deploys: {late:?}");

    for failure in &FAILURES {
        year.inbox.wait_resolved(&year.cluster, failure.kind)?;
        assert_has(ctl(&year.cluster, "alert history")?.ok()?, failure.kind);
    }
    year.wait_for_output("logs --grep memory crashes", "out of memory")?;

    for (name, figure) in late {
        ensure!(figure * 10 <= early[name] * 12, "{name}: from {} to {figure}", early[name]);
    }
    ensure!(year.number("du -sk n?/raft | sort -nr")? <= RAFT_KIB_MAX);
    ensure!(year.number("du -sk n?/history | sort -nr")? <= HISTORY_KIB_MAX);
    Ok(())
}
