//! Runs commands against one cluster, and records the resource usage of the client and the leader.

use std::io::{Read, Seek};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use integration::{Cluster, Node, cpu_secs, resident_bytes};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use wire::api;

use super::Args;
use super::report::{Cost, Run};
use crate::cluster;
use crate::stats::mib;

/// The interval at which a client's memory is sampled.
const SAMPLE_PERIOD: Duration = Duration::from_millis(5);

/// The interval at which the leader is polled. Polling adds to its CPU time.
const POLL_PERIOD: Duration = Duration::from_millis(250);

/// The leader counts as idle once it is busy for less than a tenth of this window.
const IDLE_WINDOW: Duration = Duration::from_millis(200);
const IDLE_ATTEMPTS: usize = 50;

/// A cluster that is being measured.
pub(super) struct Meter {
    testbed: Cluster,
    managers: usize,
    leader: usize,
    term: u64,
    limit: Duration,
    run: Run,
}

/// The counters at the start of a command.
pub(super) struct Baseline {
    at: Instant,
    clients_cpu_secs: f64,
    leader_cpu_secs: f64,
}

impl Meter {
    /// Forms a cluster.
    pub(super) async fn new(args: &Args, size: u64) -> anyhow::Result<Self> {
        let mut testbed = cluster::with_executor("sim")?;
        let managers = usize::from(args.managers);
        testbed.form_with(managers, args.agents.into(), &["--availability", "drain"])?;
        let leader = cluster::leader(&testbed, 0).await?;
        let mut meter = Self {
            term: cluster::status(testbed.node(leader)).await?.term,
            testbed,
            managers,
            leader,
            limit: Duration::from_secs(args.timeout),
            run: Run::default(),
        };
        meter.run.size = size;
        meter.run.managers_before_mib = meter.managers_mib()?;
        Ok(meter)
    }

    /// Returns the initial leader.
    pub(super) fn leader(&self) -> &Node {
        self.testbed.node(self.leader)
    }

    /// Measures one command.
    pub(super) async fn command(&mut self, name: &'static str, line: &str) -> anyhow::Result<()> {
        let baseline = self.begin()?;
        let peak = self.swarmctl(line).await?;
        self.end(name, baseline, peak).await
    }

    /// Starts a measurement.
    pub(super) fn begin(&self) -> anyhow::Result<Baseline> {
        // This counts only children that have exited, so it excludes the nodes.
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
        let micros = (usage.user_time() + usage.system_time()).num_microseconds();
        Ok(Baseline {
            at: Instant::now(),
            clients_cpu_secs: micros as f64 / 1e6,
            leader_cpu_secs: cpu_secs(self.testbed.pid(self.leader)?)?,
        })
    }

    /// Records the usage since `baseline`, and the client's peak memory. Includes the leader's work
    /// after its response, which would otherwise be charged to the next command.
    pub(super) async fn end(
        &mut self,
        command: &'static str,
        baseline: Baseline,
        client_bytes: u64,
    ) -> anyhow::Result<()> {
        let now = self.begin()?;
        let leader_cpu_secs = self.until_leader_is_idle(now.leader_cpu_secs).await?;
        self.run.costs.push(Cost {
            command,
            secs: (now.at - baseline.at).as_secs_f64(),
            client_cpu_secs: now.clients_cpu_secs - baseline.clients_cpu_secs,
            client_mib: mib(client_bytes),
            leader_cpu_secs: leader_cpu_secs - baseline.leader_cpu_secs,
            leader_mib: mib(resident_bytes(self.testbed.pid(self.leader)?)?),
        });
        Ok(())
    }

    /// Waits until the leader is idle, and returns its total CPU time.
    async fn until_leader_is_idle(&self, mut cpu_secs_now: f64) -> anyhow::Result<f64> {
        for _ in 0..IDLE_ATTEMPTS {
            tokio::time::sleep(IDLE_WINDOW).await;
            let before = cpu_secs_now;
            cpu_secs_now = cpu_secs(self.testbed.pid(self.leader)?)?;
            if cpu_secs_now - before < IDLE_WINDOW.as_secs_f64() / 10.0 {
                break;
            }
        }
        Ok(cpu_secs_now)
    }

    /// Runs a command to completion, and returns its highest sampled memory usage.
    pub(super) async fn swarmctl(&self, line: &str) -> anyhow::Result<u64> {
        let words: Vec<_> = line.split_whitespace().collect();
        let shown = words[..words.len().min(2)].join(" ");
        let mut output = tempfile::tempfile()?;
        let command = self.testbed.ctl_command(self.leader, &words);
        let mut child = tokio::process::Command::from(command)
            .stdout(Stdio::null())
            .stderr(output.try_clone()?)
            .kill_on_drop(true)
            .spawn()?;
        let pid = i32::try_from(child.id().unwrap_or_default())?;
        let (began, mut peak) = (Instant::now(), 0);
        let status = loop {
            peak = peak.max(resident_bytes(pid).unwrap_or(0));
            match tokio::time::timeout(SAMPLE_PERIOD, child.wait()).await {
                Ok(status) => break status?,
                Err(_) if began.elapsed() < self.limit => {}
                Err(_) => bail!("not within {} s: {shown}", self.limit.as_secs()),
            }
        };
        let mut why = String::new();
        output.rewind()?;
        output.take(2_000).read_to_string(&mut why)?;
        ensure!(status.success(), "{shown}: {}", why.trim());
        Ok(peak)
    }

    /// Waits until `count` tasks are running.
    pub(super) async fn until_all_run(&self, count: u64) -> anyhow::Result<()> {
        let mut client = cluster::control(self.leader()).await?;
        let all = cluster::until_paced("all tasks run", self.limit, POLL_PERIOD, async || {
            let listed = client.list_tasks(api::ListTasksRequest::default()).await?;
            let states = listed.get_ref().tasks.iter().flat_map(|task| &task.status);
            let running = states.filter(|status| status.state() == api::TaskState::Running);
            Ok((running.count() as u64 == count).then_some(()))
        });
        all.await
    }

    /// Waits until the cluster state has no tasks.
    pub(super) async fn until_no_task(&self) -> anyhow::Result<()> {
        let none =
            cluster::until_paced("all tasks are gone", self.limit, POLL_PERIOD, async || {
                let counts = cluster::status(self.leader()).await?.counts;
                Ok(counts.filter(|counts| counts.tasks == 0).map(drop))
            });
        none.await
    }

    /// Leaves the cluster idle for `rest`, and returns the results.
    pub(super) async fn finish(mut self, rest: Duration) -> anyhow::Result<Run> {
        self.run.elections = cluster::status(self.leader()).await?.term - self.term;
        tokio::time::sleep(rest).await;
        self.run.managers_after_mib = self.managers_mib()?;
        Ok(self.run)
    }

    fn managers_mib(&self) -> anyhow::Result<Vec<f64>> {
        let resident = |node| Ok(mib(resident_bytes(self.testbed.pid(node)?)?));
        (0..self.managers).map(resident).collect()
    }
}
