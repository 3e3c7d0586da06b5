//! `run --standby`: a daemon that keeps running without a cluster, like dockerd. It runs at most
//! one node, which `docker swarm init`, `join` and `leave` start and stop.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use disk_storage::{KeyStore, StateDir};
use docker_api::membership::{Command, NodeOptions};
use docker_api::{ApiError, phrases};
use docker_server::{Phase, Server};
use node::{AddressPool, Addresses, Locked, Node, Start};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::cli::{self, Cli, NodeArgs};
use crate::keep_alive::KeepAliveConfig;
use crate::lifecycle::{self, Signals};
use crate::report::{self, Reporter};
use crate::sockets::sockets;
use crate::start_options::StartOptions;
use crate::{detach, engine_api, executors, exit, unlock};

/// How long `init` and `join` wait for the node to be ready, as with dockerd.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

const NO_CLUSTER: &str = "this node is in no cluster; `docker swarm init` or `join` puts it in one";

struct Daemon {
    args: NodeArgs,
    api: Server,
    node: Option<RunningNode>,
    /// Held while no node runs, so that `swarmd stop` finds this process and no second daemon
    /// starts.
    lock: Option<StateDir>,
    /// The start that waits for the unlock key.
    locked: Option<(Locked, StartOptions)>,
    /// The last node's key store, so that this process asks for the unlock key only once.
    key_store: Option<KeyStore>,
}

struct RunningNode {
    stop: oneshot::Sender<Option<KeepAliveConfig>>,
    task: JoinHandle<anyhow::Result<()>>,
}

/// Runs until a stop signal, or until an error that a restart may fix.
pub(crate) async fn serve(
    mut args: NodeArgs,
    start_options: StartOptions,
    mut signals: Signals,
) -> anyhow::Result<ExitCode> {
    let lock = Some(StateDir::open(&args.state_dir)?);
    // Pin the executor: leaving deletes the saved choice, but the API keeps proxying to this
    // engine.
    let runner = executors::choose(&args, &start_options.start).await?.runner;
    args.executor = ValueEnum::from_str(&runner.executor, false).unwrap_or(args.executor);
    args.docker_host.clone_from(&runner.docker_host);
    let api = engine_api::serve(&sockets(&args), &runner).await?;
    let mut daemon = Daemon { args, api, node: None, lock, locked: None, key_store: None };
    tokio::select! {
        ended = Box::pin(daemon.run(start_options)) => ended?,
        () = signals.recv() => {
            let keep_alive_config = KeepAliveConfig::of(&daemon.args);
            daemon.stop_node(Some(keep_alive_config)).await?;
        }
    }
    Ok(exit::DONE)
}

impl Daemon {
    async fn run(&mut self, start_options: StartOptions) -> anyhow::Result<()> {
        let mut requests = self.api.membership_requests();
        self.resume(start_options).await?;

        loop {
            let ended = async { Some((&mut self.node.as_mut()?.task).await) };
            let unlocked = async { Some(self.locked.as_ref()?.0.key().await) };
            tokio::select! {
                Some((command, reply)) = requests.recv() => {
                    self.api.set_phase(Phase::Pending);
                    let outcome = self.execute(command).await;
                    // The command may have failed halfway, so resume from the state directory.
                    if self.node.is_none() {
                        self.resume(resume_options(false)).await?;
                    }
                    let _gone = reply.send(outcome.map_err(api_error));
                }
                Some(key) = unlocked => {
                    let pending = self.stop_waiting().await;
                    let start_options = pending.unwrap_or_else(|| resume_options(false));
                    self.resume(StartOptions { unlock_key: Some(key), ..start_options }).await?;
                }
                Some(ended) = ended => match ended? {
                    Ok(()) => return Ok(()),
                    Err(error) => self.handle_node_error(error)?,
                },
            }
        }
    }

    /// Starts the node of the state directory, if there is one.
    async fn resume(&mut self, mut start_options: StartOptions) -> anyhow::Result<()> {
        let dir = self.lock()?;
        // Detect an empty directory without starting a node. A start would first resolve addresses,
        // which `docker swarm` has not supplied yet.
        if dir.cluster_id().is_ok_and(|id| id.is_none())
            && dir.certificates().read_dir()?.next().is_none()
        {
            return self.idle(Phase::Inactive, NO_CLUSTER);
        }

        // Release the directory, because waiting for the key locks it again.
        self.lock.take_if(|dir| dir.key_store().is_locked());
        start_options.unlock_key = start_options.unlock_key.or_else(|| self.unlock_key());
        if let Some(locked) = unlock::find(&self.args, &start_options).await? {
            unlock::announce(&locked, &self.args.state_dir, &self.api);
            self.locked = Some((locked, start_options));
            return Ok(());
        }

        match self.start_node(self.args.clone(), start_options).await {
            Ok((node, reporter)) => self.monitor(node, reporter),
            Err(error) => self.handle_node_error(error)?,
        }
        Ok(())
    }

    fn unlock_key(&self) -> Option<seal::Key> {
        self.key_store.as_ref()?.unlock_key()
    }

    /// Ends the wait for the unlock key, and returns the start that waited.
    async fn stop_waiting(&mut self) -> Option<StartOptions> {
        let (locked, start_options) = self.locked.take()?;
        unlock::finish(locked, &self.args.state_dir, &self.api).await;
        Some(start_options)
    }

    /// Continues without a node after an error, unless a restart of the process may fix it.
    fn handle_node_error(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        self.node = None;
        let why = exit::format_error(&error);
        match error.downcast_ref() {
            Some(node::NodeError::NotMember { .. }) => self.idle(Phase::Inactive, NO_CLUSTER),
            _ if exit::of(&error) == exit::FAILED => Err(error),
            _ => self.idle(Phase::Failed(why.clone()), &why).or(Err(error)),
        }
    }

    fn lock(&mut self) -> anyhow::Result<&StateDir> {
        let open = || StateDir::open(&self.args.state_dir);
        let dir = self.lock.take().map_or_else(open, Ok)?;
        Ok(self.lock.insert(dir))
    }

    fn idle(&mut self, phase: Phase, why: &str) -> anyhow::Result<()> {
        self.lock()?;
        self.api.set_phase(phase);
        tracing::warn!("{why}");
        report::without_node(&self.args.state_dir, why);
        report::print_line(format_args!("{}{why}", detach::WAITING));
        Ok(())
    }

    async fn execute(&mut self, command: Command) -> anyhow::Result<()> {
        let was_member = self.node.is_some();
        self.stop_node(None).await?;
        self.stop_waiting().await;

        match command {
            Command::Init { node, force_new_cluster, .. } if force_new_cluster && was_member => {
                let start_options =
                    StartOptions { unlock_key: self.unlock_key(), ..resume_options(true) };
                self.enter(&node, start_options).await
            }
            Command::Init { node, address_pool, subnet_size, data_path_port, autolock, .. } => {
                // Docker's API has no field for this.
                let declines = std::env::var(cli::ENCRYPT_TRAFFIC).is_ok_and(|set| set == "false");
                let start_options = StartOptions {
                    data_path_port,
                    encrypt_traffic: declines.then_some(false),
                    address_pool: pool(&address_pool, subnet_size)?,
                    unlock_key: autolock.then(seal::Key::generate),
                    ..Start::Init.into()
                };
                self.enter(&node, start_options).await
            }
            Command::Join { node, token, managers } => {
                self.join(&node, token.trim(), &managers).await
            }
            Command::Leave { force } => self.leave(force).await,
        }
    }

    async fn join(
        &mut self,
        options: &NodeOptions,
        token: &str,
        managers: &[String],
    ) -> anyhow::Result<()> {
        let invalid = |why: String| ApiError::invalid(format!("RemoteAddrs: {why}"));
        let mut outcome = Err(invalid("name a manager".to_owned()).into());
        for manager in managers {
            let token = token.to_owned();
            let addr = cli::host_port(manager).map_err(invalid)?;
            outcome = self.enter(options, Start::Join { token, addr }.into()).await;
            if self.node.is_some() {
                break;
            }
        }
        outcome
    }

    async fn enter(
        &mut self,
        options: &NodeOptions,
        start_options: StartOptions,
    ) -> anyhow::Result<()> {
        let mut args = self.args.clone();
        args.listen_addr = listen_addr(options)?.or(args.listen_addr);
        args.advertise_addr = options.advertise_addr.clone().or(args.advertise_addr);
        args.data_path_addr = options.data_path_addr.clone().or(args.data_path_addr);
        let asked = options.availability.and_then(|a| ValueEnum::from_str(a.name(), false).ok());
        args.availability = asked.unwrap_or(args.availability);
        let (mut node, reporter) = self.start_node(args, start_options).await?;
        let outcome = match tokio::time::timeout(READY_TIMEOUT, node.ready(|_| {})).await {
            Ok(Err(ended)) => return Err(ended.into()),
            Ok(Ok(_)) => Ok(()),
            Err(_) => Err(anyhow::anyhow!(
                "the node is not ready yet and continues in the background: {}",
                node.status().waiting_for.unwrap_or_default()
            )),
        };
        self.monitor(node, reporter);
        outcome
    }

    async fn leave(&mut self, force: bool) -> anyhow::Result<()> {
        let dir = &self.args.state_dir;
        let executor = executors::of_stopped(dir, self.args.docker_host.as_deref()).await;
        self.lock = None;
        let left = node::leave(dir, force, executor.map_err(|e| format!("{e:#}"))).await?;
        tracing::info!(?left, "this node has left its cluster");
        Ok(())
    }

    async fn start_node(
        &mut self,
        args: NodeArgs,
        start_options: StartOptions,
    ) -> anyhow::Result<(Node, Reporter)> {
        let chosen = executors::choose(&args, &start_options.start).await?;
        self.lock = None;
        Box::pin(lifecycle::start(args, start_options, chosen)).await
    }

    fn monitor(&mut self, node: Node, reporter: Reporter) {
        self.api.set_phase(Phase::Active(node.handle()));
        self.key_store = Some(node.key_store().clone());
        let (stop, stop_requested) = oneshot::channel();
        let stop_requested = async { stop_requested.await.unwrap_or_default() };
        let task = tokio::spawn(lifecycle::monitor_until(node, reporter, true, stop_requested));
        self.node = Some(RunningNode { stop, task });
    }

    async fn stop_node(
        &mut self,
        keep_alive_config: Option<KeepAliveConfig>,
    ) -> anyhow::Result<()> {
        let Some(RunningNode { stop, task }) = self.node.take() else {
            return Ok(());
        };
        let _ended = stop.send(keep_alive_config);
        task.await?
    }
}

fn listen_addr(options: &NodeOptions) -> Result<Option<SocketAddr>, ApiError> {
    let Some(named) = &options.listen_interface else {
        return Ok(options.listen_addr);
    };
    let why = format!("ListenAddr: {named:?} names no network interface that has an address");
    let addr = Addresses::of_interface(named).ok_or_else(|| ApiError::invalid(why))?;
    Ok(Some(addr))
}

fn resume_options(force_new_cluster: bool) -> StartOptions {
    let start = Start::Run { force_new_cluster, allow_second_cluster: false };
    start.into()
}

/// Validates a pool with the parser of `swarmd init`, whose flags match Docker's.
fn pool(ranges: &[String], subnet_size: u32) -> Result<Option<AddressPool>, ApiError> {
    let ranges = ranges.iter().map(|range| format!("--default-addr-pool={range}"));
    let size = (subnet_size > 0).then(|| format!("--default-addr-pool-mask-length={subnet_size}"));
    let line = ["swarmd", "init"].map(String::from).into_iter().chain(ranges).chain(size);
    let pool = Cli::try_parse_from(line).and_then(|cli| match cli.command {
        cli::Command::Init(args) => args.address_pool(),
        _ => Ok(None),
    });
    pool.map_err(|usage| {
        let text = usage.to_string();
        ApiError::invalid(text.lines().next().unwrap_or_default().trim_start_matches("error: "))
    })
}

fn api_error(error: anyhow::Error) -> ApiError {
    error.downcast().unwrap_or_else(|other| {
        let error = ApiError::unavailable(exit::format_error(&other));
        match other.downcast_ref().and_then(dockerd_phrase) {
            Some(phrase) => error.with_phrase(phrase),
            None => error,
        }
    })
}

fn dockerd_phrase(error: &node::NodeError) -> Option<&'static str> {
    use node::NodeError;
    Some(match error {
        NodeError::Token(_) => phrases::TOKEN_INVALID,
        NodeError::TokenOfOtherRoot(_) => phrases::OTHER_ROOT,
        NodeError::Bind(transport::BindError::InUse { .. }) => phrases::PORT_IN_USE,
        NodeError::Address { flag: "--advertise-addr", .. } => phrases::ADVERTISE_ADDRESS,
        NodeError::Address { flag: "--data-path-addr", .. } => phrases::DATA_PATH_ADDRESS,
        _ => return None,
    })
}
