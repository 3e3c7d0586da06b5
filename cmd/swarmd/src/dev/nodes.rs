//! The nodes of the throw-away cluster: child processes with their own directories.

use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::Context;
use manager_client::client::{Client, call};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use wire::api;

use crate::cli::DevArgs;

/// How long a child may take to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The child process of one node.
struct NodeProcess {
    name: String,
    child: Child,
}

/// All nodes of the cluster.
pub(super) struct Nodes {
    root: PathBuf,
    executor: &'static str,
    log_level: String,
    managers: u8,
    workers: u8,
    running: Vec<NodeProcess>,
}

type Output = Lines<BufReader<ChildStdout>>;

impl Nodes {
    /// Creates the cluster's temporary directory.
    pub(super) fn new(args: &DevArgs) -> anyhow::Result<Self> {
        let root = std::env::temp_dir().join(format!("swarmd-dev-{}", std::process::id()));
        // Fail if the directory exists, because other users can create directories in the same
        // place.
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(&root)
            .with_context(|| format!("cannot make {}", root.display()))?;
        Ok(Self {
            root,
            executor: args.executor.name(),
            log_level: args.log_level.clone(),
            managers: args.managers,
            workers: args.workers,
            running: Vec::new(),
        })
    }

    /// Control socket of the first manager.
    pub(super) fn control_socket(&self) -> PathBuf {
        self.dir("manager-1").join("control.sock")
    }

    /// Control sockets of all managers.
    pub(super) fn manager_sockets(&self) -> impl Iterator<Item = PathBuf> {
        (1..=self.managers).map(|n| self.dir(&format!("manager-{n}")).join("control.sock"))
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// Starts all nodes, one after the other.
    pub(super) async fn start(&mut self) -> anyhow::Result<()> {
        say!("starting {} managers and {} workers", self.managers, self.workers);
        say!("everything is in {}", self.root.display());

        let listen = free_address(0)?;
        let mut output = self.spawn("manager-1", &["init", "--listen-addr", &listen])?;
        self.until_ready("manager-1", &mut output).await?;

        let tokens = self.join_tokens().await?;
        for number in 2..=self.managers {
            self.join(&format!("manager-{number}"), &tokens.manager, &listen).await?;
        }
        for number in 1..=self.workers {
            self.join(&format!("worker-{number}"), &tokens.worker, &listen).await?;
        }
        Ok(())
    }

    async fn join_tokens(&self) -> anyhow::Result<api::JoinTokens> {
        let client = Client::connect(&self.control_socket()).await?;
        let request = api::ListClustersRequest::default();
        let listed = call("read the join tokens", client.control().list_clusters(request)).await?;

        let root = listed.clusters.into_iter().find_map(|cluster| cluster.root_ca);
        root.and_then(|root| root.join_tokens).context("the first manager has no join tokens")
    }

    async fn join(&mut self, name: &str, token: &str, manager: &str) -> anyhow::Result<()> {
        let listen = free_address(self.running.len())?;
        let args = ["join", "--token", token, manager, "--listen-addr", &listen];
        let mut output = self.spawn(name, &args)?;
        self.until_ready(name, &mut output).await
    }

    fn spawn(&mut self, name: &str, args: &[&str]) -> anyhow::Result<Output> {
        let dir = self.dir(name);
        std::fs::create_dir_all(&dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let log = std::fs::File::create(dir.join("log")).context("cannot write the node's log")?;

        let exe = std::env::current_exe().context("cannot find this program")?;
        // Drop the `SWARMD_*` variables, which are meant for this machine's real node.
        let environment =
            std::env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("SWARMD_"));
        let mut child = Command::new(exe)
            .env_clear()
            .envs(environment)
            .args(args)
            .args(["--hostname", name, "--executor", self.executor])
            .args(["--log-level", &self.log_level])
            .args(["--max-absence=0", "--dev-node"])
            .arg("--state-dir")
            .arg(dir.join("state"))
            .arg("--control-socket")
            .arg(dir.join("control.sock"))
            // Use a separate process group, so that Ctrl-C reaches only this process.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;

        let output = child.stdout.take().context("the child has no output")?;
        self.running.push(NodeProcess { name: name.to_owned(), child });
        Ok(BufReader::new(output).lines())
    }

    async fn until_ready(&self, name: &str, output: &mut Output) -> anyhow::Result<()> {
        while let Some(line) = output.next_line().await? {
            if line.starts_with(crate::detach::READY) {
                say!("  {name}: {line}");
                return Ok(());
            }
        }
        let log = self.dir(name).join("log");
        anyhow::bail!("{name} did not start: {}", last_line(&log))
    }

    /// Reports nodes that exit unexpectedly. Runs until it is cancelled.
    pub(super) async fn watch(&mut self) -> anyhow::Result<ExitCode> {
        loop {
            for node in &mut self.running {
                if let Some(status) = node.child.try_wait()? {
                    say!("{} ended: {status}", node.name);
                    node.child.wait().await?;
                }
            }
            self.running.retain(|n| n.child.id().is_some());
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Ends all nodes and removes their directories.
    pub(super) async fn stop(&mut self) -> anyhow::Result<()> {
        for node in &self.running {
            signal(&node.child, Signal::SIGTERM);
        }
        for node in &mut self.running {
            if tokio::time::timeout(STOP_TIMEOUT, node.child.wait()).await.is_err() {
                say!("{} did not end in time and is killed", node.name);
                node.child.kill().await?;
            }
        }
        self.running.clear();
        std::fs::remove_dir_all(&self.root)
            .with_context(|| format!("cannot remove {}", self.root.display()))
    }
}

impl Drop for Nodes {
    /// Kills the remaining children.
    fn drop(&mut self) {
        for node in &self.running {
            signal(&node.child, Signal::SIGKILL);
        }
    }
}

fn signal(child: &Child, what: Signal) {
    if let Some(pid) = child.id().and_then(|id| i32::try_from(id).ok()) {
        // It may have ended meanwhile.
        let _gone = kill(Pid::from_raw(pid), what);
    }
}

fn last_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    text.lines().next_back().unwrap_or("it said nothing").to_owned()
}

/// Returns a free port of 127.0.0.1. If another process takes it first, its user reports an error.
pub(super) fn free_port() -> anyhow::Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0").context("no free port on 127.0.0.1")?;
    Ok(listener.local_addr()?.port())
}

/// Returns an address for the node with this index. Each node has its own IP address, because their
/// proxies open the same ports. A proxy also needs the port after its node's.
pub(super) fn free_address(index: usize) -> anyhow::Result<String> {
    let ip = Ipv4Addr::new(127, 0, 0, u8::try_from(index + 1)?);
    let attempt = |_| {
        let address = TcpListener::bind((ip, 0)).ok()?.local_addr().ok()?;
        TcpListener::bind((ip, address.port().checked_add(1)?)).ok()?;
        Some(address.to_string())
    };
    let found = (0..100).find_map(attempt);
    found.with_context(|| format!("no free port on {ip}"))
}
