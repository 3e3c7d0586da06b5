//! Starts, queries and injects faults into a cluster of `swarmd` processes.
//!
//! Nodes are indexed from 0 and named `n1`, `n2`, … A parameter `via` is the index of the node that
//! receives a request.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail, ensure};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::binaries::Binaries;
use crate::ctl::{Ctl, NodeRow, Output, ServiceRow, TaskRow};
use crate::loopback::{self, Network, TaskProcess};
use crate::problems;
use crate::process::{self, signal};
use crate::rig::Rig;
use crate::waiting::wait_for;

/// How long a node may take to become ready: three elections on a busy machine.
const READY_TIME_MAX: Duration = Duration::from_secs(20);

/// How long a node may take to stop. The daemon's own limit is 10 s.
const STOP_TIME_MAX: Duration = Duration::from_secs(11);

/// Lines of each node's log that are shown after a failure.
const LOG_LINES_SHOWN: usize = 15;

/// The standard port.
const PORT: u16 = 2377;

/// The role with which a node joins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Takes part in raft and runs tasks.
    Manager,
    /// Runs tasks.
    Worker,
}

/// The environment in which nodes run.
#[derive(Debug)]
enum Testbed {
    Loopback(Network),
    Rig(Rig),
}

/// A node and its process.
#[derive(Debug)]
pub struct Node {
    /// Host name.
    pub name: String,
    /// Address, without port.
    pub address: String,
    /// State directory.
    pub state_dir: PathBuf,
    /// Control socket.
    pub socket: PathBuf,
    /// The file that collects standard error across restarts.
    pub log: PathBuf,
    /// The file with the standard output of the current process.
    pub stdout: PathBuf,
    /// Extra command-line flags.
    pub flags: Vec<String>,
    /// Extra environment variables for the next process.
    pub environment: Vec<(String, String)>,
    /// The soft and hard open file limits of the next process. Applies only on loopback.
    pub open_files: Option<(u32, u32)>,
    /// Whether `init` on a rig gets the product's default for traffic encryption, instead of none.
    pub encrypts_by_default: bool,
    child: Option<Child>,
}

/// A set of nodes on one testbed. Dropping it kills the nodes and their tasks.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    executor: String,
    binaries: Binaries,
    testbed: Testbed,
    dir: Option<TempDir>,
    /// Whether it ends with a check for problems, which that of a benchmark does not.
    is_of_test: bool,
    /// Whether a daemon has ended or was frozen.
    has_had_outage: AtomicBool,
}

// === impl Role ===

impl Role {
    fn as_str(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::Worker => "worker",
        }
    }
}

// === impl Node ===

impl Node {
    /// Returns the address and port that other nodes connect to.
    pub fn endpoint(&self) -> String {
        format!("{}:{PORT}", self.address)
    }

    /// Returns the standard output of the current process.
    pub fn stdout_text(&self) -> String {
        read_regular_file(&self.stdout)
    }

    /// Returns the whole log.
    pub fn logged(&self) -> String {
        read_regular_file(&self.log)
    }

    /// Returns the last lines of the log.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = self.logged();
        let all: Vec<_> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

/// Returns nothing for a device such as `/dev/full`, because reading it would never end.
fn read_regular_file(path: &Path) -> String {
    if !path.is_file() {
        return String::new();
    }
    std::fs::read_to_string(path).unwrap_or_default()
}

// === impl Cluster: setup ===

impl Cluster {
    /// Creates an empty cluster on loopback for a test.
    ///
    /// # Errors
    /// If the programs do not build or no network is free.
    pub fn loopback(executor: &str) -> anyhow::Result<Self> {
        let testbed = Testbed::Loopback(Network::take()?);
        Self::new(Binaries::built()?, executor, testbed, loopback::loopback_dir())
            .map(Self::of_test)
    }

    /// Creates an empty cluster on loopback with prebuilt binaries and a real disk, for a
    /// benchmark.
    ///
    /// # Errors
    /// If no network is free.
    pub fn loopback_with(binaries: Binaries, executor: &str) -> anyhow::Result<Self> {
        let testbed = Testbed::Loopback(Network::take()?);
        Self::new(binaries, executor, testbed, loopback::dir_or("/tmp"))
    }

    /// Creates an empty cluster that uses a rig's Docker Engines. Node 0 runs on host 1, and so on.
    ///
    /// # Errors
    /// If the programs do not build.
    pub fn on_rig(rig: Rig) -> anyhow::Result<Self> {
        Self::on_rig_with(rig, Binaries::built()?, "docker").map(Self::of_test)
    }

    /// Creates an empty cluster on a rig with prebuilt binaries, for a benchmark.
    ///
    /// # Errors
    /// If the cluster's directory cannot be created.
    pub fn on_rig_with(rig: Rig, binaries: Binaries, executor: &str) -> anyhow::Result<Self> {
        Self::new(binaries, executor, Testbed::Rig(rig), "/tmp".into())
    }

    /// Uses these binaries for all processes that start later.
    pub fn install(&mut self, binaries: &Binaries) {
        self.binaries.clone_from(binaries);
    }

    /// `parent` must be short, because a socket path is limited to 107 bytes.
    fn new(
        binaries: Binaries,
        executor: &str,
        testbed: Testbed,
        parent: PathBuf,
    ) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("swarm-").tempdir_in(parent)?;
        Ok(Self {
            nodes: Vec::new(),
            executor: executor.to_owned(),
            binaries,
            testbed,
            dir: Some(dir),
            is_of_test: problems::is_in_test(),
            has_had_outage: AtomicBool::new(false),
        })
    }

    fn of_test(mut self) -> Self {
        self.is_of_test = true;
        self
    }

    /// Returns the directory that holds all files of the cluster.
    pub fn dir(&self) -> &Path {
        self.dir.as_ref().map_or(Path::new("/nonexistent"), TempDir::path)
    }

    /// Returns the rig.
    ///
    /// # Errors
    /// If the cluster is not on a rig.
    pub fn rig(&self) -> anyhow::Result<&Rig> {
        match &self.testbed {
            Testbed::Rig(rig) => Ok(rig),
            Testbed::Loopback(_) => bail!("this cluster is on loopback"),
        }
    }

    /// Returns all nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the node with this index.
    pub fn node(&self, node: usize) -> &Node {
        &self.nodes[node]
    }

    /// Returns a node for configuration. Changes apply to its next process.
    pub fn node_mut(&mut self, node: usize) -> &mut Node {
        &mut self.nodes[node]
    }

    /// Returns the index of the node with this host name.
    ///
    /// # Errors
    /// If no node has the name.
    pub fn index_of(&self, name: &str) -> anyhow::Result<usize> {
        let found = self.nodes.iter().position(|node| node.name == name);
        found.with_context(|| format!("no node is named {name:?}"))
    }

    /// Adds a node without starting it, and returns its index.
    pub fn add(&mut self, flags: &[&str]) -> usize {
        let number = self.nodes.len() + 1;
        let name = format!("n{number}");
        let address = match &self.testbed {
            Testbed::Loopback(network) => network.address(number),
            Testbed::Rig(rig) => rig.address(number),
        };
        let path = |suffix: &str| self.dir().join(format!("{name}{suffix}"));
        let state_dir = self.rig().ok().and_then(Rig::state_dir_on_disk);
        self.nodes.push(Node {
            address,
            state_dir: state_dir.unwrap_or_else(|| path("")),
            socket: path(".sock"),
            log: path(".log"),
            stdout: path(".out"),
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
            environment: Vec::new(),
            open_files: None,
            encrypts_by_default: false,
            child: None,
            name,
        });
        number - 1
    }

    /// Initializes a cluster on the first node and joins the others.
    ///
    /// Waits until all nodes are ready and all managers are voters. A manager serves before it
    /// votes, so the quorum differs from the expected one until then.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn form(&mut self, managers: usize, workers: usize) -> anyhow::Result<()> {
        self.form_with(managers, workers, &[])
    }

    /// Like [`Cluster::form`], with extra flags for the managers.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn form_with(
        &mut self,
        managers: usize,
        workers: usize,
        flags: &[&str],
    ) -> anyhow::Result<()> {
        let first = self.add(flags);
        self.start(first, &["init"])?;
        self.ready(first)?;
        for _ in 1..managers {
            self.join(first, Role::Manager, flags)?;
        }
        let token = self.token(first, Role::Worker)?;
        let seed = self.node(first).endpoint();
        let joined: Vec<usize> = (0..workers).map(|_| self.add(&[])).collect();
        for node in &joined {
            self.start(*node, &["join", "--token", &token, &seed])?;
        }
        joined.iter().try_for_each(|node| self.ready(*node).map(drop))?;
        let all = managers + workers;
        self.wait("all nodes to be ready", Duration::from_secs(20), |cluster| {
            let ready = cluster.list_nodes(first)?.iter().filter(|n| n.status == "Ready").count();
            Ok((ready == all).then_some(()))
        })?;
        self.wait_voters(first, managers)
    }

    /// Returns the number of raft voters.
    ///
    /// # Errors
    /// If the query fails.
    pub fn voters(&self, via: usize) -> anyhow::Result<usize> {
        self.ctl_of(via).voters()
    }

    /// Waits until this many managers vote.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_voters(&self, via: usize, voters: usize) -> anyhow::Result<()> {
        let what = format!("{voters} managers to vote");
        self.wait(&what, READY_TIME_MAX, |cluster| {
            let voting = cluster.ctl_of(via).voters()?;
            Ok((voting == voters).then_some(()))
        })
    }

    /// Joins a new node, waits until it is ready, and returns its index.
    ///
    /// # Errors
    /// If the node does not become ready.
    pub fn join(&mut self, via: usize, role: Role, flags: &[&str]) -> anyhow::Result<usize> {
        let token = self.token(via, role)?;
        let seed = self.node(via).endpoint();
        let node = self.add(flags);
        self.start(node, &["join", "--token", &token, &seed])?;
        self.ready(node)?;
        Ok(node)
    }
}

// === impl Cluster: processes ===

impl Cluster {
    /// Starts `swarmd` for a node with a subcommand and its arguments, without waiting.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(&mut self, node: usize, verb: &[&str]) -> anyhow::Result<()> {
        self.start_with_input(node, verb, Stdio::null())
    }

    /// Like [`start`](Self::start), with the given standard input.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start_with_input(
        &mut self,
        node: usize,
        verb: &[&str],
        input: Stdio,
    ) -> anyhow::Result<()> {
        let mut command = self.command(node, verb);
        let node = &mut self.nodes[node];
        ensure!(node.child.is_none(), "{} runs already", node.name);
        let log = File::options().create(true).append(true).open(&node.log)?;
        command.stdin(input).stdout(File::create(&node.stdout)?).stderr(log);
        node.child = Some(command.spawn().context("start swarmd")?);
        Ok(())
    }

    /// Stops all nodes, and starts them with this build. That is how a cluster of any release can
    /// be upgraded.
    ///
    /// # Errors
    /// If the programs do not build, or a node does not stop or does not become ready.
    pub fn upgrade_at_once(&mut self) -> anyhow::Result<()> {
        let nodes = 0..self.nodes.len();
        for node in nodes.clone().rev() {
            self.stop(node)?;
        }

        self.install(&Binaries::built()?);
        for node in nodes.clone() {
            self.start(node, &["run"])?;
        }
        nodes.into_iter().try_for_each(|node| self.ready(node).map(drop))
    }

    /// Restarts a stopped node from its state directory, and waits until it is ready.
    ///
    /// # Errors
    /// If the node does not become ready.
    pub fn resume(&mut self, node: usize) -> anyhow::Result<()> {
        self.start(node, &["run"])?;
        self.ready(node).map(drop)
    }

    /// Runs a `swarmd` subcommand for a node to completion. The node's daemon may be running.
    ///
    /// # Errors
    /// If the command cannot be started. A nonzero exit code is not an error.
    pub fn swarmd(&self, node: usize, verb: &[&str]) -> anyhow::Result<Output> {
        let done = self.command(node, verb).stdin(Stdio::null()).output().context("run swarmd")?;
        Ok(Output {
            code: done.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&done.stdout).into_owned(),
            err: String::from_utf8_lossy(&done.stderr).into_owned(),
        })
    }

    /// Returns a command that runs `swarmd` with a node's flags.
    pub fn command(&self, node: usize, verb: &[&str]) -> Command {
        problems::expect_after(verb);
        let mut command = match &self.testbed {
            Testbed::Loopback(_) => match self.nodes[node].open_files {
                Some((soft, hard)) => {
                    let mut command = Command::new("prlimit");
                    command.arg(format!("--nofile={soft}:{hard}")).arg(self.binaries.swarmd());
                    command
                }
                None => Command::new(self.binaries.swarmd()),
            },
            Testbed::Rig(rig) => {
                let mut command = rig.command(node + 1);
                command.arg(self.binaries.swarmd());
                // `wireguard-go` is slow, so only tests of encryption ask for it.
                if !self.nodes[node].encrypts_by_default {
                    command.env("SWARMD_ENCRYPT_TRAFFIC", "false");
                }
                command
            }
        };
        let node = &self.nodes[node];
        // The load of the test machine must not make its nodes impaired.
        command.env("SWARMD_SIMULATED_ROOT", "/nonexistent");
        command.envs(node.environment.iter().map(|(k, v)| (k, v)));
        command.args(verb);
        command.arg("--state-dir").arg(&node.state_dir);
        if matches!(verb.first(), Some(&("leave" | "stop" | "status"))) {
            return command;
        }
        let own = |flag: &str| node.flags.iter().any(|f| f == flag);
        let endpoint = node.endpoint();
        let log_level = std::env::var("SWARM_LOG_LEVEL").unwrap_or_else(|_| "info".to_owned());
        let defaults: [(&str, &str); 5] = [
            ("--listen-addr", &endpoint),
            ("--advertise-addr", &endpoint),
            ("--hostname", &node.name),
            ("--executor", &self.executor),
            ("--log-level", &log_level),
        ];
        for (flag, value) in defaults.iter().filter(|(flag, _)| !own(flag)) {
            command.args([flag, value]);
        }
        command.args(&node.flags);
        command.arg("--control-socket").arg(&node.socket);
        command
    }

    /// Waits until a node is ready, and returns its `node ready` line.
    ///
    /// # Errors
    /// If the node exits or times out. The error includes the tail of its log.
    pub fn ready(&mut self, node: usize) -> anyhow::Result<String> {
        let start = Instant::now();
        let shown = &mut self.nodes[node];
        let ready = wait_for(&format!("{} to be ready", shown.name), READY_TIME_MAX, || {
            if let Some(line) = shown.stdout_text().lines().find(|l| l.starts_with("node ready")) {
                return Ok(Some(Ok(line.to_owned())));
            }
            let child = shown.child.as_mut().context("it was not started")?;
            Ok(child.try_wait()?.map(Err))
        });
        match ready {
            Ok(Ok(line)) => Ok(line),
            Ok(Err(status)) => {
                shown.child = None;
                let after = start.elapsed().as_secs_f64();
                let log = shown.log_tail(LOG_LINES_SHOWN);
                bail!("{} ended after {after:.1} s ({status}):\n{log}", shown.name)
            }
            Err(late) => Err(self.with_logs(late)),
        }
    }

    /// Returns the PID of a node's `swarmd` process.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn pid(&self, node: usize) -> anyhow::Result<i32> {
        let shown = &self.nodes[node];
        let child = shown.child.as_ref().with_context(|| format!("{} does not run", shown.name))?;
        let direct = i32::try_from(child.id())?;
        match &self.testbed {
            Testbed::Loopback(_) => Ok(direct),
            // The direct child is a wrapper that enters the host and waits for swarmd.
            Testbed::Rig(_) => wait_for("swarmd on the host", Duration::from_secs(5), || {
                let inside = |p: &process::Process| p.parent == direct && p.name == "swarmd";
                Ok(process::all().into_iter().find(inside).map(|p| p.pid))
            }),
        }
    }

    /// Stops a node's daemon gracefully and waits for it to exit. Its tasks keep running.
    ///
    /// # Errors
    /// If the daemon does not exit in time.
    pub fn stop(&mut self, node: usize) -> anyhow::Result<ExitStatus> {
        signal(self.pid(node)?, Signal::SIGTERM);
        self.ended(node, STOP_TIME_MAX)
    }

    /// Returns the exit status of a node's process if it has exited and was not yet reaped.
    pub fn has_ended(&mut self, node: usize) -> Option<ExitStatus> {
        let child = self.nodes[node].child.as_mut()?;
        let ended = child.try_wait().ok().flatten();
        if ended.is_some() {
            *self.has_had_outage.get_mut() = true;
            self.nodes[node].child = None;
        }
        ended
    }

    /// Waits for a node's process to exit.
    ///
    /// # Errors
    /// If the node was not started, or on timeout.
    pub fn ended(&mut self, node: usize, limit: Duration) -> anyhow::Result<ExitStatus> {
        *self.has_had_outage.get_mut() = true;
        let shown = &mut self.nodes[node];
        let child = shown.child.as_mut().with_context(|| format!("{} does not run", shown.name))?;
        let what = format!("{} to end", shown.name);
        let ended = wait_for(&what, limit, || Ok(child.try_wait()?));
        match ended {
            Ok(status) => {
                shown.child = None;
                Ok(status)
            }
            Err(late) => Err(self.with_logs(late)),
        }
    }

    /// Kills a node's daemon. Its tasks keep running.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn kill(&mut self, node: usize) -> anyhow::Result<()> {
        signal(self.pid(node)?, Signal::SIGKILL);
        self.ended(node, STOP_TIME_MAX).map(drop)
    }

    /// Kills a node's process and its tasks, as a power cut does.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn cut_power(&mut self, node: usize) -> anyhow::Result<()> {
        match &self.testbed {
            Testbed::Loopback(_) => {
                self.kill(node)?;
                loopback::kill_tasks_below(&self.nodes[node].state_dir);
                Ok(())
            }
            Testbed::Rig(rig) => {
                rig.cut_power(node + 1)?;
                self.ended(node, STOP_TIME_MAX).map(drop)
            }
        }
    }

    /// Cuts the power of several nodes of a rig at once. With a `trigger`, it first waits until
    /// that glob pattern matches a file on one of their [disks](Rig::up_with_disks), relative to
    /// the engine's data directory. The node's state directory is `swarmd` there.
    ///
    /// # Errors
    /// If a node is not running, or no file matches within two minutes.
    pub fn cut_power_of(&mut self, nodes: &[usize], trigger: Option<&str>) -> anyhow::Result<()> {
        self.rig()?.cut_power_of(nodes.iter().map(|node| node + 1), trigger)?;
        nodes.iter().try_for_each(|node| self.ended(*node, STOP_TIME_MAX).map(drop))
    }

    /// Starts several nodes of a rig again. A manager becomes ready only together with a quorum.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub fn power_on_all(&mut self, nodes: &[usize]) -> anyhow::Result<()> {
        for node in nodes {
            self.rig()?.boot(node + 1)?;
        }
        for node in nodes {
            self.start(*node, &["run"])?;
        }
        nodes.iter().try_for_each(|node| self.ready(*node).map(drop))
    }

    /// Starts a node again after a power cut.
    ///
    /// # Errors
    /// If the node does not become ready.
    pub fn power_on(&mut self, node: usize) -> anyhow::Result<()> {
        if let Testbed::Rig(rig) = &self.testbed {
            rig.boot(node + 1)?;
        }
        self.resume(node)
    }

    /// Suspends or resumes a node's process with `SIGSTOP` or `SIGCONT`.
    ///
    /// # Errors
    /// If the node is not running.
    pub fn freeze(&self, node: usize, frozen: bool) -> anyhow::Result<()> {
        self.has_had_outage.store(true, Ordering::Relaxed);
        let sent = if frozen { Signal::SIGSTOP } else { Signal::SIGCONT };
        signal(self.pid(node)?, sent);
        // On a rig, the wrapper process stops together with swarmd and needs its own `SIGCONT`.
        if let (false, Some(child)) = (frozen, &self.nodes[node].child) {
            signal(i32::try_from(child.id())?, sent);
        }
        Ok(())
    }
}

// === impl Cluster: queries ===

impl Cluster {
    /// Runs `swarmctl` against a node.
    ///
    /// # Errors
    /// If the command cannot be started. A nonzero exit code is not an error.
    pub fn ctl(&self, via: usize, args: &[&str]) -> anyhow::Result<Output> {
        self.ctl_of(via).run(args)
    }

    /// Runs a `swarmctl` command that must succeed, and returns its standard output.
    ///
    /// # Errors
    /// If the command fails. The error includes the tail of every node's log.
    pub fn ctl_ok(&self, via: usize, args: &[&str]) -> anyhow::Result<String> {
        let shown = || anyhow!("swarmctl {} on {}", args.join(" "), self.nodes[via].name);
        let done = self.ctl(via, args)?.ok();
        done.map_err(|error| self.with_logs(anyhow!("{}: {error:#}", shown())))
    }

    /// Builds a `swarmctl` command for a node, for example to run it in the background.
    pub fn ctl_command(&self, via: usize, args: &[&str]) -> Command {
        let mut command = Command::new(self.binaries.swarmctl());
        command.arg("--socket").arg(&self.nodes[via].socket);
        command.args(args).stdin(Stdio::null());
        command
    }

    fn ctl_of(&self, via: usize) -> Ctl {
        let socket = self.nodes[via].socket.clone();
        Ctl { program: self.binaries.swarmctl(), socket }
    }

    /// Returns the join token for a role.
    ///
    /// # Errors
    /// If the query fails.
    pub fn token(&self, via: usize, role: Role) -> anyhow::Result<String> {
        Ok(self.ctl_ok(via, &["join-token", "-q", role.as_str()])?.trim().to_owned())
    }

    /// Lists all nodes.
    ///
    /// # Errors
    /// If the query fails.
    pub fn list_nodes(&self, via: usize) -> anyhow::Result<Vec<NodeRow>> {
        self.ctl_of(via).nodes()
    }

    /// Lists all services.
    ///
    /// # Errors
    /// If the query fails.
    pub fn list_services(&self, via: usize) -> anyhow::Result<Vec<ServiceRow>> {
        self.ctl_of(via).services()
    }

    /// Lists the tasks of a service, including terminated ones.
    ///
    /// # Errors
    /// If the query fails.
    pub fn list_tasks(&self, via: usize, service: &str) -> anyhow::Result<Vec<TaskRow>> {
        self.ctl_of(via).tasks(service)
    }

    /// Returns the `node ls` row of `node`.
    ///
    /// # Errors
    /// If the query fails or the node is not listed.
    pub fn row(&self, via: usize, node: usize) -> anyhow::Result<NodeRow> {
        let name = &self.nodes[node].name;
        let found = self.list_nodes(via)?.into_iter().find(|row| row.hostname == *name);
        found.with_context(|| format!("{name} is not listed"))
    }

    /// Returns the index of the leader.
    ///
    /// # Errors
    /// If the query fails or no leader is listed.
    pub fn leader(&self, via: usize) -> anyhow::Result<usize> {
        let leads = |row: &NodeRow| row.manager_status == "Leader";
        let found = self.list_nodes(via)?.into_iter().find(leads).context("nobody leads")?;
        self.index_of(&found.hostname)
    }

    /// Returns the task processes whose environment variable `MARK` has this value.
    pub fn task_processes(&self, mark: &str) -> Vec<TaskProcess> {
        loopback::tasks_marked(mark)
    }

    /// Polls `probe` until it returns a value.
    ///
    /// # Errors
    /// On timeout. The error includes the tail of every node's log.
    pub fn wait<T>(
        &self,
        what: &str,
        limit: Duration,
        mut probe: impl FnMut(&Self) -> anyhow::Result<Option<T>>,
    ) -> anyhow::Result<T> {
        wait_for(what, limit, || probe(self)).map_err(|late| self.with_logs(late))
    }

    /// Waits until exactly this many tasks of a service run, and returns them.
    ///
    /// # Errors
    /// On timeout. The error includes the status of every task.
    pub fn wait_running(
        &self,
        via: usize,
        service: &str,
        tasks: usize,
        limit: Duration,
    ) -> anyhow::Result<Vec<TaskRow>> {
        let what = format!("{tasks} running tasks of {service}");
        let mut last = Vec::new();
        let waited = wait_for(&what, limit, || {
            last = self.list_tasks(via, service)?;
            let wanted: Vec<_> = last.iter().filter(|t| t.desired == "running").collect();
            let all_run = wanted.iter().all(|t| t.is_running()) && wanted.len() == tasks;
            Ok(all_run.then(|| wanted.into_iter().cloned().collect()))
        });
        waited.map_err(|late| self.with_logs(late.context(describe(&last))))
    }

    fn with_logs(&self, error: anyhow::Error) -> anyhow::Error {
        anyhow!("{error:#}\n{}", self.log_tails())
    }

    fn log_tails(&self) -> String {
        let tail = |node: &Node| format!("--- {}\n{}\n", node.name, node.log_tail(LOG_LINES_SHOWN));
        self.nodes.iter().map(tail).collect()
    }
}

fn describe(tasks: &[TaskRow]) -> String {
    let line = |t: &TaskRow| {
        format!("{} on {:?}: {} ({} wanted) {}\n", t.name, t.node, t.state, t.desired, t.error)
    };
    format!("the tasks:\n{}", tasks.iter().map(line).collect::<String>())
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut findings = Vec::new();
        if self.is_of_test && !std::thread::panicking() {
            // A test may also end a daemon with a command or a signal of its own.
            let mut nodes = 0..self.nodes.len();
            let is_stopped =
                |node| self.has_ended(node).is_some() || self.nodes[node].child.is_none();
            let lacks_a_node = nodes.any(is_stopped);
            let has_had_outage = lacks_a_node || *self.has_had_outage.get_mut();
            findings = self.find_lasting_problems(has_had_outage);
        }
        if std::thread::panicking() || !findings.is_empty() {
            eprintln!("{}", self.log_tails());
        }

        for node in 0..self.nodes.len() {
            if let Ok(pid) = self.pid(node) {
                signal(pid, Signal::SIGKILL);
            }
            if let Some(mut child) = self.nodes[node].child.take() {
                // On a rig, the child is a wrapper that may briefly outlive swarmd.
                drop(child.kill());
                drop(child.wait());
            }
        }
        loopback::kill_tasks_below(self.dir());
        if std::env::var_os("SWARM_KEEP").is_some() {
            let kept = self.dir.take().map(TempDir::keep);
            eprintln!("kept: {}", kept.unwrap_or_default().display());
        }
        problems::report(findings);
    }
}
