//! Runs one seed: starts hosts and clients, injects and heals faults, and checks the result.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use torture::{Client, History, ObjectKind, Rng, Workload};
use turmoil::Sim;

use crate::bugs::Bug;
use crate::clients::{self, SimulatedEndpoints};
use crate::nodes::{self, Testbed};

/// The prefix of the error for a cluster that does not converge.
pub const NOT_CONVERGED: &str = "not everything was as desired";

/// Managers of each run.
pub(crate) const MANAGERS: usize = 3;
/// Agents of each run.
const WORKERS: usize = 2;
/// Hosts with two clients each, one that works on configs and one on services.
const CLIENT_HOSTS: [&str; 2] = ["c1", "c2"];
/// One step of the simulation.
const TICK: Duration = Duration::from_millis(10);
/// A message takes at most this long in a healthy network.
const LATENCY_MAX: Duration = Duration::from_millis(30);
/// When faults begin. The cluster forms before this.
const FAULTS_START: Duration = Duration::from_secs(8);
/// When all faults are healed.
const FAULTS_END: Duration = Duration::from_secs(50);
/// When the clients stop starting calls.
const CLIENTS_END: Duration = Duration::from_secs(65);
/// The deadline for convergence.
const END: Duration = Duration::from_secs(240);

/// A fault of the network or of a manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Partitions two hosts from each other.
    Cut(usize, usize),
    /// Drops the messages from one host to another.
    CutOneWay(usize, usize),
    /// Partitions a manager from all other hosts.
    Isolate(usize),
    /// Partitions a manager from the other managers. Clients and agents still reach it.
    IsolateFromManagers(usize),
    /// Messages between two hosts wait until the end of the fault.
    Hold(usize, usize),
    /// A manager dies and starts again at the end of the fault.
    Crash(usize),
    /// A manager is asked to stop, and starts again at the end of the fault.
    Stop(usize),
}

/// The summary of a successful run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunSummary {
    /// The seed of the run.
    pub seed: u64,
    /// The number of injected faults.
    pub faults: usize,
    /// The number of calls.
    pub calls: usize,
    /// The number of calls with a known outcome.
    pub answered: usize,
    /// The simulated time until the cluster converged.
    pub took: Duration,
}

impl fmt::Display for RunSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, faults, calls, answered, took } = self;
        let secs = took.as_secs();
        write!(
            f,
            "seed {seed}: {faults} faults, {calls} calls, {answered} answered, {secs} s simulated"
        )
    }
}

/// The simulation and its faults.
struct Run<'a> {
    sim: Sim<'a>,
    testbed: Arc<Testbed>,
    hosts: Vec<String>,
    clients: u64,
    rng: Rng,
    /// The active fault and its end time.
    active_fault: Option<(Fault, Duration)>,
    faults: usize,
}

/// Runs one seed, optionally with a planted bug.
///
/// # Errors
/// Returns the findings, and the command that repeats the run.
pub fn run(seed: u64, bug: Option<Bug>) -> anyhow::Result<RunSummary> {
    run_seed(seed, bug)
        .with_context(|| format!("SHELL_SEED={seed} SHELL_SEEDS=1 cargo test -p shell-sim"))
}

fn run_seed(seed: u64, bug: Option<Bug>) -> anyhow::Result<RunSummary> {
    let disks = tempfile::tempdir()?;
    let size = (MANAGERS, WORKERS);
    let testbed = Arc::new(Testbed::new(size, disks.path().to_owned(), bug)?);
    let workload = Arc::new(Workload {
        history: History::new(clients::elapsed),
        endpoints: Box::new(SimulatedEndpoints(testbed.clone())),
    });
    let mut run = Run {
        sim: simulation(seed),
        hosts: Vec::new(),
        clients: 0,
        rng: Rng::new(seed),
        active_fault: None,
        faults: 0,
        testbed,
    };
    run.add_hosts(&workload);
    let result = run.execute();
    workload.check_linearizability();
    let findings = workload.history.findings();
    ensure!(findings.is_empty(), "{}", findings.join("\n\n"));
    let (calls, answered) = workload.history.counts();
    Ok(RunSummary { seed, faults: run.faults, calls, answered, took: result? })
}

pub(crate) fn simulation<'a>(seed: u64) -> Sim<'a> {
    turmoil::Builder::new()
        .rng_seed(seed)
        .tick_duration(TICK)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(LATENCY_MAX)
        .simulation_duration(END)
        .tcp_capacity(16_384)
        .build()
}

impl Run<'_> {
    /// Adds the managers, agents and clients to the simulation.
    fn add_hosts(&mut self, workload: &Arc<Workload>) {
        let hosts = self.testbed.hosts.iter();
        let names: Vec<String> = hosts.map(|host| host.name.clone()).collect();
        for (number, name) in names.iter().enumerate() {
            let testbed = self.testbed.clone();
            if number < MANAGERS {
                self.sim.host(name.as_str(), move || nodes::manager(testbed.clone(), number));
            } else {
                self.sim.host(name.as_str(), move || nodes::worker(testbed.clone(), number));
            }
        }
        self.hosts = names;
        for name in CLIENT_HOSTS {
            let clients =
                [(ObjectKind::Config, 5..=80), (ObjectKind::Service, 300..=2_000)].map(|work| {
                    self.clients += 1;
                    Client::new((self.clients, self.rng.fork()), work, workload.clone())
                });
            self.sim.client(name, clients::run_all(clients, CLIENTS_END));
            self.hosts.push(name.to_owned());
        }
        let last = clients::last(self.testbed.clone(), workload.clone(), CLIENTS_END);
        self.sim.client("last", last);
    }

    /// Steps until all clients are done.
    fn execute(&mut self) -> anyhow::Result<Duration> {
        loop {
            let now = self.sim.elapsed();
            if now >= END {
                bail!("{NOT_CONVERGED} {END:?} after the beginning");
            }
            self.change_faults(now)?;
            if self.sim.step().map_err(|e| anyhow!("at {now:?}: {e}"))? {
                return Ok(now);
            }
        }
    }

    fn change_faults(&mut self, now: Duration) -> anyhow::Result<()> {
        if let Some((fault, until)) = self.active_fault {
            if now < until && now < FAULTS_END {
                return Ok(());
            }
            self.undo(fault);
            let rest = Duration::from_millis(self.rng.between(200, 2_000));
            self.active_fault = None;
            if now + rest >= FAULTS_END {
                return Ok(());
            }
        }
        // Faults are one simulated second apart on average.
        let due = self.rng.below(1_000) < u64::try_from(TICK.as_millis())?;
        if now >= FAULTS_START && now < FAULTS_END && due {
            let fault = self.choose();
            self.apply(fault);
            self.faults += 1;
            self.active_fault =
                Some((fault, now + Duration::from_millis(self.rng.between(500, 6_000))));
        }
        Ok(())
    }

    fn choose(&mut self) -> Fault {
        // Half of the faults hit the leader.
        let manager = match self.rng.below(2) {
            0 => self.testbed.leader.load(Ordering::Relaxed),
            _ => self.rng.index(MANAGERS),
        };
        let a = self.rng.index(self.hosts.len());
        let b = (a + 1 + self.rng.index(self.hosts.len() - 1)) % self.hosts.len();
        let other = (manager + 1 + self.rng.index(MANAGERS - 1)) % MANAGERS;
        match self.rng.below(9) {
            0 => Fault::Cut(a, b),
            1 => Fault::Cut(manager, other),
            2 => Fault::CutOneWay(manager, other),
            3 | 4 => Fault::Isolate(manager),
            5 => Fault::Hold(manager, b),
            6 => Fault::Crash(manager),
            7 => Fault::IsolateFromManagers(manager),
            _ => Fault::Stop(manager),
        }
    }

    fn name(&self, host: usize) -> &str {
        &self.hosts[host]
    }

    fn others(&self, manager: usize) -> impl Iterator<Item = &str> {
        let others = self.hosts.iter().enumerate();
        let others = others.filter(move |(host, _)| *host != manager);
        others.map(|(_, name)| name.as_str())
    }

    fn apply(&mut self, fault: Fault) {
        match fault {
            Fault::Cut(a, b) => self.sim.partition(self.name(a), self.name(b)),
            Fault::CutOneWay(a, b) => self.sim.partition_oneway(self.name(a), self.name(b)),
            Fault::Isolate(manager) => {
                for other in self.others(manager) {
                    self.sim.partition(self.name(manager), other);
                }
            }
            Fault::IsolateFromManagers(manager) => {
                for other in self.others(manager).take(MANAGERS - 1) {
                    self.sim.partition(self.name(manager), other);
                }
            }
            Fault::Hold(a, b) if a != b => self.sim.hold(self.name(a), self.name(b)),
            Fault::Hold(..) => {}
            Fault::Crash(manager) => {
                let name = self.hosts[manager].clone();
                self.sim.crash(name.as_str());
            }
            Fault::Stop(manager) => {
                self.testbed.hosts[manager].stops.send_modify(|count| *count += 1)
            }
        }
    }

    fn undo(&mut self, fault: Fault) {
        match fault {
            Fault::Cut(a, b) => self.sim.repair(self.name(a), self.name(b)),
            Fault::CutOneWay(a, b) => self.sim.repair_oneway(self.name(a), self.name(b)),
            Fault::Isolate(manager) | Fault::IsolateFromManagers(manager) => {
                for other in self.others(manager) {
                    self.sim.repair(self.name(manager), other);
                }
            }
            Fault::Hold(a, b) if a != b => self.sim.release(self.name(a), self.name(b)),
            Fault::Hold(..) => {}
            Fault::Crash(manager) | Fault::Stop(manager) => {
                let name = self.hosts[manager].clone();
                self.sim.bounce(name.as_str());
            }
        }
    }
}
