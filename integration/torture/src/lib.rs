//! Fault injection tests for clusters of real processes.
//!
//! A run creates a cluster, starts clients against all managers, injects the faults that its seed
//! selects, and heals them. It then checks the following:
//!
//! - All nodes rejoin, and clients can write.
//! - Every service converges, both in the cluster state (see `invariants`) and in its processes.
//! - No task ever had two processes, and no daemon exited unexpectedly.
//! - The history of all calls is [linearizable](linearizability).
//!
//! The seed determines the faults and the operations but not their timing, so a failure may take
//! several attempts to reproduce. A failed run writes its history to a file.
//!
//! These are black-box tests: they observe only what users and the operating system can see.

mod api_client;
mod checks;
mod client;
mod disk;
mod faults;
mod history;
mod rng;
mod testbed;
mod workload;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use integration::{Binaries, wait_for};
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use api_client::{ApiClient, CallOutcome};
pub use client::Client;
pub use history::{History, ObjectKind};
pub use rng::Rng;
pub use workload::{ConnectFuture, Endpoints, Workload};

use testbed::{Repair, Testbed};

/// The number of clients for each kind of object.
const CLIENTS: [(ObjectKind, u64); 2] = [(ObjectKind::Config, 6), (ObjectKind::Service, 2)];
/// The number of calls that must complete after healing, before the clients stop.
const RECOVERY_RESPONSES: usize = 100;
/// The timeout for those calls.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Where the nodes run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosting {
    /// On loopback, without privileges or network faults. With root, one disk can be filled.
    Loopback,
    /// On separate hosts, which allows network faults.
    Hosts,
}

/// The options of a run.
#[derive(Debug, Clone)]
pub struct Options {
    /// The seed for all random choices.
    pub seed: u64,
    /// Where the nodes run.
    pub ground: Hosting,
    /// How long faults are injected.
    pub faults: Duration,
}

/// The summary of a successful run.
#[derive(Debug, Clone)]
pub struct RunSummary {
    options: Options,
    managers: usize,
    rounds: usize,
    calls: usize,
    answered: usize,
    took: Duration,
}

impl fmt::Display for Hosting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Loopback => "loopback",
            Self::Hosts => "hosts",
        })
    }
}

impl std::str::FromStr for Hosting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "loopback" => Ok(Self::Loopback),
            "hosts" => Ok(Self::Hosts),
            other => Err(format!("{other:?} is neither loopback nor hosts")),
        }
    }
}

impl fmt::Display for RunSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Options { seed, ground, .. } = &self.options;
        write!(
            f,
            "seed {seed} on {ground}: {} managers, {} rounds of faults, {} calls, {} answered, \
             {:.0} s",
            self.managers,
            self.rounds,
            self.calls,
            self.answered,
            self.took.as_secs_f64()
        )
    }
}

impl Options {
    /// Returns the command that repeats this run.
    fn line(&self) -> String {
        let Self { seed, ground, faults } = self;
        let secs = faults.as_secs();
        format!("cargo xtask torture --seed {seed} --ground {ground} --faults-secs {secs}")
    }
}

/// Runs the test on one cluster.
///
/// # Errors
/// Returns the findings, the command that repeats the run, and the location of the history.
pub fn run(options: &Options, binaries: Binaries) -> anyhow::Result<RunSummary> {
    let mut rng = Rng::new(options.seed);
    let begin = Instant::now();
    let mut testbed =
        Testbed::form(options.ground, binaries, &mut rng).context("form a cluster")?;
    let workload = Arc::new(Workload {
        history: History::new(move || begin.elapsed()),
        endpoints: Box::new(testbed.sockets()),
    });
    let result = execute(options, &mut testbed, &workload, &mut rng);
    workload.check_linearizability();
    let mut findings = workload.history.findings();
    let rounds = match result {
        Ok(rounds) => rounds,
        Err(why) => {
            findings.push(format!("{why:#}"));
            0
        }
    };
    if !findings.is_empty() {
        let kept = save_artifacts(options, &testbed, &workload.history)?;
        bail!("{}\n\nagain: {}\nseen: {}", findings.join("\n\n"), options.line(), kept.display());
    }
    let (calls, answered) = workload.history.counts();
    Ok(RunSummary {
        options: options.clone(),
        managers: testbed.capabilities.managers,
        rounds,
        calls,
        answered,
        took: begin.elapsed(),
    })
}

/// Injects faults, heals them and checks the recovery. Returns the number of rounds.
fn execute(
    options: &Options,
    testbed: &mut Testbed,
    workload: &Arc<Workload>,
    rng: &mut Rng,
) -> anyhow::Result<usize> {
    let (stop, stopped) = watch::channel(false);
    let clients = start_clients(testbed, workload, rng, &stopped);
    let injected = inject_faults(options, testbed, workload, rng);
    let after = injected.and_then(|rounds| {
        checks::wait_rejoined(testbed).context("after everything was healed")?;
        wait_for_responses(workload)?;
        Ok(rounds)
    });
    stop.send_replace(true);
    for client in clients {
        testbed.runtime().block_on(client).context("a client ended")?;
    }
    let rounds = after?;
    workload.history.event("the clients have stopped".to_owned());
    checks::read_all(testbed, workload).context("read everything in the end")?;
    checks::wait_converged(testbed, workload)?;
    check_invariants(testbed, workload);
    Ok(rounds)
}

fn start_clients(
    testbed: &Testbed,
    workload: &Arc<Workload>,
    rng: &mut Rng,
    stopped: &watch::Receiver<bool>,
) -> Vec<JoinHandle<()>> {
    let kinds = CLIENTS.into_iter();
    let kinds = kinds.flat_map(|(kind, count)| (0..count).map(move |_| kind));
    let start = |(number, kind)| {
        let pause_ms = match kind {
            ObjectKind::Config => 1..=60,
            ObjectKind::Service => 100..=1_500,
        };
        let client = Client::new((number, rng.fork()), (kind, pause_ms), workload.clone());
        let stopped = stopped.clone();
        let run = client.run(move || *stopped.borrow());
        testbed.runtime().spawn(run)
    };
    (0..).zip(kinds).map(start).collect()
}

/// Injects faults until the time is up, and heals them all.
fn inject_faults(
    options: &Options,
    testbed: &mut Testbed,
    workload: &Workload,
    rng: &mut Rng,
) -> anyhow::Result<usize> {
    let history = &workload.history;
    let end = Instant::now() + options.faults;
    let mut rounds = 0;
    while Instant::now() < end && history.findings().is_empty() {
        let round = testbed.capabilities.round(rng);
        let mut repairs: Vec<Repair> = Vec::new();
        for fault in round.faults {
            repairs.extend(testbed.apply(fault, history)?);
        }
        pause_for(Duration::from_millis(round.hold_ms));
        check_invariants(testbed, workload);
        for repair in repairs.into_iter().rev() {
            testbed.undo(repair, history)?;
        }
        pause_for(Duration::from_millis(round.rest_ms));
        check_invariants(testbed, workload);
        rounds += 1;
    }
    testbed.restart_stopped(history)?;
    history.event("everything is healed".to_owned());
    Ok(rounds)
}

/// Sleeps for the duration of a fault or a recovery period. Do not use it to await a condition.
pub(crate) fn pause_for(time: Duration) {
    let end = Instant::now() + time;
    while let Some(left) = end.checked_duration_since(Instant::now()) {
        std::thread::park_timeout(left);
    }
}

/// Checks the invariants that must hold at all times.
fn check_invariants(testbed: &mut Testbed, workload: &Workload) {
    for found in testbed.unexpected_exits() {
        workload.history.finding(found);
    }
    let processes = testbed.cluster.task_processes(&testbed.mark());
    for found in checks::duplicate_processes(&processes) {
        workload.history.finding(found);
    }
}

/// Waits until the clients' calls complete again.
fn wait_for_responses(workload: &Workload) -> anyhow::Result<()> {
    let (_, before) = workload.history.counts();
    wait_for("clients to be answered again", RECOVERY_TIMEOUT, || {
        let (_, now) = workload.history.counts();
        Ok((now >= before + RECOVERY_RESPONSES).then_some(()))
    })
}

/// Saves the history and the nodes' logs, and returns their directory.
fn save_artifacts(
    options: &Options,
    testbed: &Testbed,
    history: &History,
) -> anyhow::Result<PathBuf> {
    let Options { seed, ground, .. } = options;
    let target = std::env::current_exe()?;
    let target = target
        .ancestors()
        .find(|dir| dir.join("CACHEDIR.TAG").is_file())
        .unwrap_or(Path::new("/tmp"));
    let dir = target.join(format!("torture/{ground}-{seed}"));
    std::fs::create_dir_all(&dir)?;
    for node in testbed.cluster.nodes() {
        // A node that never started has no log.
        drop(std::fs::copy(&node.log, dir.join(format!("{}.log", node.name))));
    }
    history.write(&dir.join("history.txt"))?;
    Ok(dir)
}
