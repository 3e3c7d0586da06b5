//! Plays a year: a thousand deploys, with crashes, job runs, a full disk and a lost log keeper.
//!
//! Every deploy has a new image, file and secret. The managers run simulated tasks, and one worker
//! runs processes, whose logs are kept. `SWARM_YEAR_DEPLOYS` sets another number of deploys.
//!
//! A run is long, so it continues after a step has failed, and fails at its end. The time for
//! the deploys and the growth of memory are targets: missing one is reported, and is not a failure.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Role, report_missed_target};

use crate::advice::ingress::sh;
use crate::alert_failures::{FAILS, create_job};
use crate::alert_inbox::{Inbox, SLOW};
use crate::commands::ctl;
use crate::disks::Disk;
use crate::images::named_archive;
use crate::support::SOON;

const MANAGERS: usize = 3;

/// The end of the year is compared with the time after this many deploys, or after half of them.
const EARLY_DEPLOYS: u64 = 100;

/// The deploys stop after this time, so that a slow machine has its figures within half an hour.
const DEPLOYING_TIME_MAX: Duration = Duration::from_secs(25 * 60);

/// After the last deploy, a manager's memory takes about 20 seconds to settle.
const SAMPLING_TIME: Duration = Duration::from_secs(25);

/// The least time until a failure is repaired. A keeper may miss a problem that lasts less than ten
/// seconds, and the other keeper's files are lost later.
const FAILURE_SECS: u64 = 15;

/// The raft log returns space in whole files, so it has a bound instead of a ratio.
const RAFT_KIB_MAX: u64 = 96 << 10;

/// The limit of the kept logs, and as much for their write-ahead logs.
const HISTORY_KIB_MAX: u64 = 8 << 10;

const MEMORY: &str = "private memory in KiB";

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
    began: Instant,
    deploys: u64,
    failed_steps: Vec<String>,
}

/// The figures that must level off, by name. Each is the highest among the managers.
type Figures = BTreeMap<&'static str, u64>;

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
        let began = Instant::now();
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
        Ok(Some(Self { cluster, inbox, worker_disk, began, deploys: 0, failed_steps: Vec::new() }))
    }

    /// Prints at once. The harness would hold back the output of `eprintln!`.
    fn report(&self, text: &str) {
        let secs = self.began.elapsed().as_secs();
        let _closed = writeln!(std::io::stderr(), "{secs} s, {} deploys: {text}", self.deploys);
    }

    fn step(&mut self, name: &str, run: impl FnOnce(&mut Self) -> Result<()>) {
        if let Err(error) = run(self) {
            let text = format!("{name}: {error:#}");
            self.report(&text);
            self.failed_steps.push(text);
        }
    }

    fn deploy(&mut self, labels: &str) -> Result<integration::Output> {
        self.deploys += 1;
        let number = self.deploys;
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

    fn deploy_until(&mut self, count: u64) -> Result<()> {
        while self.deploys < count {
            // The checks of behavior need the early deploys, however long those take.
            if self.deploys >= EARLY_DEPLOYS && self.began.elapsed() >= DEPLOYING_TIME_MAX {
                report_missed_target(&format!(
                    "time ran out at {} of {count} deploys",
                    self.deploys
                ));
                break;
            }
            self.deploy("")?.ok()?;
        }
        Ok(())
    }

    /// Waits until a problem has been delivered, and recorded in the history.
    fn notice(&self, kind: &str) -> Result<()> {
        self.inbox.wait_open(&self.cluster, kind)?;

        let list = format!("alert history --filter kind={kind} --format {{{{.Duration}}}}");
        let is_short = |duration: &str| {
            (0..FAILURE_SECS).any(|secs| duration.starts_with(&format!("{secs}s")))
        };
        self.cluster.wait(&format!("{kind} in the history"), SLOW, |cluster| {
            let durations = ctl(cluster, &list)?.ok()?;
            Ok((!durations.lines().all(is_short)).then_some(()))
        })
    }

    fn crash(&mut self) -> Result<()> {
        let create = "service create -d --name=crashes --restart-delay=1s \
                      --constraint=node.role==worker none sh -c";
        let words: Vec<_> = create.split(' ').chain(["echo out of memory; exit 1"]).collect();
        self.cluster.ctl_ok(0, &words)?;
        let noticed = self.notice("crash-loop");
        ctl(&self.cluster, "service rm crashes")?.ok().and(noticed)
    }

    fn fail_a_job(&mut self) -> Result<()> {
        create_job(&self.cluster, "invoices", &format!("{ON_MANAGERS} {FAILS}"))?;
        let noticed = self.notice("job-failed");
        ctl(&self.cluster, "service rm invoices")?.ok().and(noticed)
    }

    fn fail_a_release(&mut self) -> Result<()> {
        ensure!(self.deploy("sim.fail-start: broken")?.code != 0);
        let noticed = self.notice("release-failed");
        self.deploy("")?.ok().and(noticed)
    }

    fn fill_a_disk(&mut self) -> Result<()> {
        self.worker_disk.fill()?;
        let noticed = self.notice("node-disk-full").and_then(|()| self.check_worker_is_avoided());
        self.worker_disk.empty().and(noticed)
    }

    fn check_worker_is_avoided(&self) -> Result<()> {
        ctl(&self.cluster, "service create -q --name=free --replicas=4 busybox")?.ok()?;
        let nodes = ctl(&self.cluster, "service ps --format {{.Node}} free")?.ok()?;
        ctl(&self.cluster, "service rm free")?.ok()?;
        ensure!(!nodes.contains("n4"), "{nodes}");
        Ok(())
    }

    /// Spares the first manager, so that at least one is measured without a restart.
    fn lose_a_keeper(&mut self) -> Result<()> {
        let keepers = ctl(&self.cluster, "cluster logs --format {{.Node}}")?.ok()?;
        let keeper = keepers.lines().find(|name| *name != "n1").context("no second keeper")?;
        let keeper = self.cluster.index_of(keeper)?;

        self.cluster.kill(keeper)?;
        fs::remove_dir_all(self.cluster.node(keeper).state_dir.join("history"))?;
        let noticed = self.notice("manager-unreachable");
        self.cluster.resume(keeper).and(noticed)
    }

    fn number(&self, script: &str) -> Result<u64> {
        Ok(sh(&self.cluster, script)?.split_whitespace().next().context("no output")?.parse()?)
    }

    /// Each image has two files, and the managers delete them in the background.
    fn wait_for_pruning(&self) -> Result<()> {
        self.cluster.wait("old images to be deleted", SOON, |_| {
            let files = self.number("find n?/images -type f | wc -l")?;
            ensure!(files <= 2 * 12 * MANAGERS as u64, "{files} files are left");
            Ok(Some(()))
        })
    }

    /// Samples a manager, and keeps each figure that is lower than before.
    fn sample(&self, node: usize, lowest: &mut Figures) -> Result<()> {
        let pid = self.cluster.pid(node)?;
        for (name, script) in [
            (MEMORY, format!("sed -n s/RssAnon://p /proc/{pid}/status")),
            ("descriptors", format!("ls /proc/{pid}/fd | wc -l")),
        ] {
            let sample = self.number(&script)?;
            let figure = lowest.entry(name).or_insert(sample);
            *figure = sample.min(*figure);
        }
        Ok(())
    }

    /// Takes the lowest of each manager's samples, because one may include a snapshot or a passing
    /// call. The managers are seldom all at rest at the same moment.
    fn measure(&self) -> Result<Figures> {
        let mut managers: [Figures; MANAGERS] = Default::default();
        let began = Instant::now();
        self.cluster.wait("the samples", SAMPLING_TIME + SOON, |_| {
            for (node, lowest) in managers.iter_mut().enumerate() {
                self.sample(node, lowest)?;
            }
            Ok((began.elapsed() >= SAMPLING_TIME).then_some(()))
        })?;

        let mut figures = Figures::new();
        for (name, figure) in managers.into_iter().flatten() {
            let highest = figures.entry(name).or_default();
            *highest = figure.max(*highest);
        }

        let backup = self.cluster.dir().join("state.backup");
        let _absent_at_first = fs::remove_file(&backup);
        ctl(&self.cluster, &format!("cluster backup {}", backup.display()))?.ok()?;
        figures.insert("state in bytes", fs::metadata(backup)?.len());

        self.report(&format!("{figures:?}"));
        Ok(figures)
    }

    fn check_size(&self, dir: &str, kib_max: u64) -> Result<()> {
        let kib = self.number(&format!("du -sk n?/{dir} | sort -nr"))?;
        self.report(&format!("{dir} takes {kib} KiB"));
        ensure!(kib <= kib_max, "{kib} KiB is more than {kib_max} KiB");
        Ok(())
    }

    fn check_output(&self, command: &str, text: &str) -> Result<()> {
        let output = ctl(&self.cluster, command)?.ok()?;
        ensure!(output.contains(text), "no {text:?} in: {output}");
        Ok(())
    }
}

#[test]
#[ignore = "soak: deploys a thousand times"]
fn resources_level_off_and_every_failure_is_reported_and_found_afterwards() -> Result<()> {
    let deploys: u64 =
        std::env::var("SWARM_YEAR_DEPLOYS").map_or(Ok(1_000), |text| text.parse())?;
    ensure!(deploys >= 30, "SWARM_YEAR_DEPLOYS must be at least 30, to fill the history");
    let Some(mut year) = Year::begin()? else { return Ok(()) };

    let early_deploys = EARLY_DEPLOYS.min(deploys / 2);
    year.deploy_until(early_deploys)?;
    let early = year.measure()?;

    let mut late = Figures::new();
    for (round, failure) in (1_u64..).zip(&FAILURES) {
        year.step(failure.kind, |year| {
            (failure.play)(year)?;
            year.inbox.wait_resolved(&year.cluster, failure.kind)
        });
        let count = early_deploys + (deploys - early_deploys) * round / FAILURES.len() as u64;
        year.step("deploys", |year| year.deploy_until(count));
        late = year.measure()?;
    }

    year.step("raft log", |year| year.check_size("raft", RAFT_KIB_MAX));
    year.step("kept logs", |year| year.check_size("history", HISTORY_KIB_MAX));
    year.step("images", |year| year.wait_for_pruning());
    for failure in &FAILURES {
        year.step("history", |year| year.check_output("alert history", failure.kind));
    }
    year.step("logs", |year| year.check_output("logs --grep memory crashes", "out of memory"));

    for (name, figure) in late {
        if figure * 10 <= early[name] * 12 {
            continue;
        }

        // Memory depends on the allocator, whereas more descriptors or state are a leak.
        let growth = format!("{name}: from {} to {figure}, more than 1.2 times", early[name]);
        if name == MEMORY {
            report_missed_target(&growth);
        } else {
            year.failed_steps.push(growth);
        }
    }
    ensure!(year.failed_steps.is_empty(), "{}", year.failed_steps.join("\n"));
    Ok(())
}
