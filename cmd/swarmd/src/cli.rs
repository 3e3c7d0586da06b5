//! The command line.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use docker_server::Socket;
use run_options::Permission;
use types::Subnet;

/// The default state directory.
pub(crate) const STATE_DIR: &str = "/var/lib/swarmd";

/// The environment variable of `init --encrypt-traffic`.
pub(crate) const ENCRYPT_TRAFFIC: &str = "SWARMD_ENCRYPT_TRAFFIC";

/// The default path of the control socket.
pub(crate) const CONTROL_SOCKET: &str = "/run/swarmd/control.sock";

/// The default prefix length of a pool's subnets, as in Docker.
const SUBNET_SIZE: u8 = 24;

/// Environment variable that holds a join token.
pub(crate) const TOKEN_ENV: &str = "SWARMD_JOIN_TOKEN";

/// Environment variable that names a file with a join token.
pub(crate) const TOKEN_FILE_ENV: &str = "SWARMD_JOIN_TOKEN_FILE";

const EXAMPLES: [&str; 5] = [
    "init --detach --advertise-addr eth0",
    "join --detach --token-file token.txt 10.0.1.1:2377",
    "run --detach",
    "restore --dry-run today.backup",
    "dev --managers 1 --workers 2",
];

const REFERENCE: &str = "\
Exit codes:
  0 success, 1 failure, 2 invalid command line, 3 not ready, 4 removed from the cluster,
  5 damaged or copied state

Files:
  /var/lib/swarmd           the node's state (--state-dir)
  /run/swarmd/control.sock  gives full control of the cluster (--control-socket)";

fn after_help() -> String {
    let examples = EXAMPLES.map(|line| format!("  swarmd {line}\n")).concat();
    format!("Examples:\n{examples}\n{REFERENCE}")
}

/// A container orchestrator: one daemon per machine.
#[derive(Parser)]
#[command(name = "swarmd", version, about, propagate_version = true, after_help = after_help())]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a cluster with this machine as its first manager
    Init(InitArgs),
    /// Join a cluster as a worker or a manager, depending on the token
    Join(JoinArgs),
    /// Restart this node from its saved state
    Run(RunArgs),
    /// Restore a cluster from a backup, with this machine as its first manager
    Restore(RestoreArgs),
    /// Show how current a stopped manager's state is, to choose a survivor after quorum loss
    Recover(RecoverArgs),
    /// Stop the local daemon; its tasks keep running
    Stop(DaemonArgs),
    /// Show whether the local daemon is ready; exit with code 3 if it is not
    Status(DaemonArgs),
    /// Leave the cluster and stop this node's tasks; the daemon must be stopped first
    Leave(LeaveArgs),
    /// Run a temporary cluster with a demo service and a demo site on this machine
    Dev(DevArgs),
    /// Watch the tasks of a daemon that has stopped; started by that daemon
    #[command(hide = true)]
    StandIn(KeepAliveArgs),
    /// Resume containers if the daemon dies while it copies a volume; started by that daemon
    #[command(hide = true, name = node::GUARD_COMMAND)]
    PauseGuard(GuardArgs),
    /// Copy a volume into its replicated form while its tasks run; started by the daemon
    #[command(hide = true, name = node::PRECOPY_COMMAND)]
    Precopy(crate::precopy::PrecopyArgs),
    /// Serve the ports of a task; started by a node of `swarmd dev`
    #[command(hide = true)]
    Placeholder(crate::dev::placeholder::PlaceholderArgs),
    /// Serve the routes of the ingress; started by the daemon
    #[command(hide = true)]
    Proxy,
    /// Open the proxy's sockets inside WireGuard; started by the proxy
    #[command(hide = true, name = ingress_proxy::tunnel_helper::COMMAND)]
    ProxyTunnel { namespace: PathBuf },
    /// Run wireguard-go without the daemon's open files; started by the daemon
    #[command(hide = true, name = node::USERSPACE_LAUNCHER)]
    UserspaceWireguard,
    /// Print completions for a shell
    #[command(hide = true)]
    Completion {
        /// Shell
        shell: clap_complete::Shell,
    },
    /// Write man pages
    #[command(hide = true)]
    Man {
        /// Directory to write to
        dir: PathBuf,
    },
}

#[derive(Args, Clone)]
pub(crate) struct Common {
    /// Log format on standard error
    #[arg(long, value_enum, default_value = "text", env = "SWARMD_LOG_FORMAT")]
    pub log_format: LogFormat,
    /// Log level: error, warn, info, debug, trace, or a filter such as `info,raft=debug`
    #[arg(long, default_value = "info", env = "SWARMD_LOG_LEVEL")]
    pub log_level: String,
    /// Write an audit log of the changes made through this manager to a file (JSON lines) or
    /// `stderr`
    #[arg(long, env = "SWARMD_AUDIT_LOG", value_name = "FILE|stderr")]
    pub audit_log: Option<PathBuf>,
    /// Run in the background; return when the node is ready, or has joined and is waiting for
    /// others
    #[arg(long, short, overrides_with = "detach")]
    pub detach: bool,
}

#[derive(Args, Clone)]
pub(crate) struct NodeArgs {
    /// Directory for the node's state
    #[arg(long, default_value = STATE_DIR, env = "SWARMD_STATE_DIR")]
    pub state_dir: PathBuf,
    /// Address that the manager listens on [default: 0.0.0.0:2377]
    #[arg(long, value_name = "IP:PORT", env = "SWARMD_LISTEN_ADDR")]
    pub listen_addr: Option<SocketAddr>,
    /// Address advertised to other nodes: an IP address, a host name or a network interface
    /// [default: the saved value, or this machine's address]
    #[arg(long, value_name = "HOST[:PORT]", env = "SWARMD_ADVERTISE_ADDR")]
    pub advertise_addr: Option<String>,
    /// IPv4 address or network interface for the traffic between tasks; "" for the address that the
    /// managers see [default: the saved value, or that of --advertise-addr on a new node]
    #[arg(long, value_name = "IP|INTERFACE", env = "SWARMD_DATA_PATH_ADDR")]
    pub data_path_addr: Option<String>,
    /// Unix socket for swarmctl
    #[arg(long, default_value = CONTROL_SOCKET, env = "SWARM_SOCKET", value_name = "PATH")]
    pub control_socket: PathBuf,
    /// Docker API socket: `unix:///PATH[,cluster|,read-only][,group=NAME]`, `stdin`, `none`, or
    /// the TLS port for users, `tcp://IP:PORT[,cluster][,name=HOST]`; repeatable [default:
    /// /run/swarmd/docker.sock, or NAME.docker.sock next to the control socket NAME.sock]
    #[arg(long, env = "SWARMD_API", value_name = "ADDRESS")]
    pub api: Vec<ApiArg>,
    /// How to run tasks. The node saves the choice
    #[arg(long, value_enum, default_value = "auto", env = "SWARMD_EXECUTOR")]
    pub executor: ExecutorKind,
    /// Let host processes have networks and ports; given by `swarmd dev`
    #[arg(long, hide = true)]
    pub dev_node: bool,
    /// Give simulated tasks real volumes in the state directory; for tests
    #[arg(long, hide = true)]
    pub sim_volumes: bool,
    /// Address of the Docker Engine: unix:///PATH or tcp://HOST:PORT
    #[arg(long, env = "DOCKER_HOST", value_name = "ADDRESS")]
    pub docker_host: Option<String>,
    /// Image pull policy. `always` checks the registry before every task whose image has no digest
    /// [default: the saved value, or missing]
    #[arg(long, value_enum, value_name = "WHEN", env = "SWARMD_PULL")]
    pub pull: Option<Pull>,
    /// File in the format of Docker's config.json with this node's registry credentials or
    /// credential helpers; "" for none [default: the saved value]
    #[arg(long, value_name = "FILE", env = "SWARMD_REGISTRY_CONFIG")]
    pub registry_config: Option<String>,
    /// Run options that tasks may use on this node: privileged, devices, host-namespaces,
    /// unconfined. With reboot, the cluster may reboot this machine. Not saved; give it at every
    /// start
    #[arg(long, env = "SWARMD_ALLOW", value_name = "PERMISSION,...", value_parser = permissions)]
    pub allow: Vec<BTreeSet<Permission>>,
    /// For tests: a directory with the boot ID and the systemctl of a simulated machine
    #[arg(long, env = "SWARMD_SIMULATED_ROOT", value_name = "DIR", hide = true)]
    pub simulated_root: Option<PathBuf>,
    /// GPUs to offer with --allow devices, as CDI names or as IDs for the engine's GPU driver
    /// [default: the CDI devices of the class gpu]
    #[arg(long, env = "SWARMD_GPUS", value_name = "GPU,...", value_parser = gpus)]
    pub gpus: Vec<BTreeSet<String>>,
    /// Host name to report instead of the machine's
    #[arg(long, env = "SWARMD_HOSTNAME", value_parser = hostname)]
    pub hostname: Option<String>,
    /// Engine label to report; repeatable
    #[arg(long = "label", value_parser = label, value_name = "KEY=VALUE")]
    pub labels: Vec<(String, String)>,
    /// Engine labels, separated by commas; --label overrides them
    #[arg(long = "labels", env = "SWARMD_LABELS", value_name = "KEY=VALUE,...")]
    #[arg(value_parser = label, value_delimiter = ',')]
    pub label_list: Vec<(String, String)>,
    /// Initial availability of the node
    #[arg(long, value_enum, default_value = "active", env = "SWARMD_AVAILABILITY")]
    pub availability: AvailabilityArg,
    /// Serve Prometheus metrics on this address
    #[arg(long, value_name = "IP:PORT", env = "SWARMD_METRICS_ADDR")]
    pub metrics_addr: Option<SocketAddr>,
    /// How long the cluster keeps this node's running tasks after the daemon stops gracefully; 0
    /// reschedules them as after a crash
    #[arg(long, default_value = "300", value_name = "SECONDS", env = "SWARMD_MAX_ABSENCE")]
    pub max_absence: u32,
}

#[derive(Args)]
pub(crate) struct KeepAliveArgs {
    /// How long at most
    #[arg(long)]
    pub seconds: u32,
    /// The daemon's state directory
    pub state_dir: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pull {
    Missing,
    Always,
}

#[derive(Args)]
pub(crate) struct InitArgs {
    /// Address pool for the subnets of overlay networks; repeatable [default: 10.0.0.0/8]
    #[arg(long, env = "SWARMD_DEFAULT_ADDR_POOL", value_name = "CIDR")]
    #[arg(value_parser = pool, value_delimiter = ',')]
    pub default_addr_pool: Vec<Subnet>,
    /// Prefix length of the subnets taken from the pool [default: 24]
    #[arg(long, env = "SWARMD_DEFAULT_ADDR_POOL_MASK_LENGTH", value_name = "BITS")]
    #[arg(value_parser = clap::value_parser!(u8).range(8..=29))]
    pub default_addr_pool_mask_length: Option<u8>,
    /// UDP port for the traffic between tasks; WireGuard uses the next one [default: 4789]
    #[arg(long, env = "SWARMD_DATA_PATH_PORT", value_name = "PORT")]
    #[arg(value_parser = clap::value_parser!(u16).range(1_024..=49_151))]
    pub data_path_port: Option<u16>,
    /// Encrypt all overlay networks and the routing mesh with WireGuard [default: true, but a
    /// single machine may lack WireGuard]
    #[arg(long, env = ENCRYPT_TRAFFIC, value_name = "BOOL", require_equals = true)]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    pub encrypt_traffic: Option<bool>,
    /// Enable autolock and print the unlock key, which managers then need after a restart
    #[arg(long)]
    pub autolock: bool,
    /// Do not run the node as swarmd.service, even if that unit is enabled
    #[arg(long)]
    pub no_systemd: bool,
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    pub node: NodeArgs,
}

impl InitArgs {
    /// Returns the requested address pool, if any.
    pub(crate) fn address_pool(&self) -> Result<Option<node::AddressPool>, clap::Error> {
        let ranges = &self.default_addr_pool;
        let size = self.default_addr_pool_mask_length;
        let subnet_size = size.unwrap_or(SUBNET_SIZE);
        if let Some(small) = ranges.iter().find(|range| range.prefix_len() > subnet_size) {
            let text = format!(
                "--default-addr-pool {small} has no room for a subnet of /{subnet_size}; give a \
                 larger range or a longer --default-addr-pool-mask-length\n"
            );
            return Err(clap::Error::raw(clap::error::ErrorKind::ValueValidation, text));
        }

        let is_asked = size.is_some() || !ranges.is_empty();
        let ranges = ranges.iter().map(Subnet::to_string).collect();
        Ok(is_asked.then_some(node::AddressPool { ranges, subnet_size }))
    }
}

#[derive(Args)]
pub(crate) struct JoinArgs {
    /// Join token, from `swarmctl join-token worker|manager`; `-` reads it from standard input
    #[arg(long, env = TOKEN_ENV, hide_env_values = true)]
    #[arg(required_unless_present = "token_file")]
    pub token: Option<String>,
    /// File that holds the join token; overrides --token
    #[arg(long, env = TOKEN_FILE_ENV, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Join as a witness: a manager that votes and runs no tasks. Needs the manager token, and is
    /// saved
    #[arg(long)]
    pub witness: bool,
    /// Address of a manager
    #[arg(value_name = "HOST:PORT", value_parser = host_port, env = "SWARMD_JOIN_ADDR")]
    pub addr: String,
    /// Do not run the node as swarmd.service, even if that unit is enabled
    #[arg(long)]
    pub no_systemd: bool,
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    pub node: NodeArgs,
}

#[derive(Args)]
pub(crate) struct RunArgs {
    /// Recover from permanent quorum loss: remove all other managers and continue as the only one
    #[arg(long)]
    pub force_new_cluster: bool,
    /// Force a new cluster even if the other managers have a leader or have removed this one; every
    /// service then runs in both clusters
    #[arg(long, requires = "force_new_cluster")]
    pub allow_second_cluster: bool,
    /// Keep running without a cluster, for `docker swarm init`, `join` and `leave`
    #[arg(long, env = "SWARMD_STANDBY", value_parser = clap::builder::BoolishValueParser::new())]
    pub standby: bool,
    /// Current address of a manager, if the saved addresses no longer work; repeatable
    #[arg(long = "manager", env = "SWARMD_MANAGER", value_name = "HOST[:PORT]")]
    #[arg(value_parser = host_port, value_delimiter = ',')]
    pub managers: Vec<String>,
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    pub node: NodeArgs,
}

/// Arguments of `restore`.
#[derive(Args)]
pub(crate) struct RestoreArgs {
    /// Backup file from `swarmctl cluster backup`, or kit from `swarmctl backup kit`; `-` reads it
    /// from standard input
    pub file: PathBuf,
    /// Verify the backup and show its contents, without restoring it
    #[arg(long)]
    pub dry_run: bool,
    /// Test the restore in isolation: create a cluster with a new ID and root CA, which contacts no
    /// other node and whose only node is drained
    #[arg(long)]
    pub drill: bool,
    /// Replace cluster state that is intact or locked; it is kept in a subdirectory
    #[arg(long, conflicts_with = "drill")]
    pub force: bool,
    /// Restore even if a manager answers at an address in the backup; if it belongs to this
    /// cluster, every service then runs twice
    #[arg(long, conflicts_with = "drill")]
    pub allow_second_cluster: bool,
    #[command(flatten)]
    pub kit: KitArgs,
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub common: Common,
    #[command(flatten)]
    pub node: NodeArgs,
}

#[derive(Args, Default, PartialEq, Eq)]
pub(crate) struct KitArgs {
    /// With a kit, search only this backup target (default: all)
    #[arg(long, value_name = "NAME")]
    pub target: Option<String>,
    /// With a kit, restore the backup with this ID or prefix (default: the newest)
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub snapshot: Option<String>,
    /// With a kit, use the S3 keys in this file, because those in the kit have changed
    #[arg(long, value_name = "FILE")]
    pub credentials_file: Option<PathBuf>,
    /// With a kit, do not fetch the stored images
    #[arg(long)]
    pub no_images: bool,
}

#[derive(Args)]
pub(crate) struct KeyArgs {
    /// File that holds the unlock key of a locked cluster; `-` reads it from standard input
    #[arg(long, env = "SWARMD_UNLOCK_KEY_FILE", value_name = "FILE")]
    pub unlock_key_file: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct RecoverArgs {
    #[command(flatten)]
    pub key: KeyArgs,
    #[command(flatten)]
    pub daemon: DaemonArgs,
}

#[derive(Args)]
pub(crate) struct DaemonArgs {
    /// Directory for the node's state
    #[arg(long, default_value = STATE_DIR, env = "SWARMD_STATE_DIR")]
    pub state_dir: PathBuf,
}

#[derive(Args)]
pub(crate) struct LeaveArgs {
    /// Directory for the node's state
    #[arg(long, default_value = STATE_DIR, env = "SWARMD_STATE_DIR")]
    pub state_dir: PathBuf,
    /// Address of the Docker Engine that runs the node's tasks [default: the saved value]
    #[arg(long, env = "DOCKER_HOST", value_name = "ADDRESS")]
    pub docker_host: Option<String>,
    /// Leave even if the tasks cannot be stopped, or if this node is a manager; a manager's copy of
    /// the cluster state is deleted
    #[arg(long, short)]
    pub force: bool,
}

#[derive(Args)]
pub(crate) struct DevArgs {
    /// Number of managers
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub managers: u8,
    /// Number of workers
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=20))]
    pub workers: u8,
    /// How to run the demo's tasks
    #[arg(long, value_enum, default_value = "process")]
    pub executor: ExecutorKind,
    /// Image of the demo service; with the process executor only its command runs
    #[arg(long, default_value = "busybox:latest")]
    pub image: String,
    /// Exit when the demo service has converged or timed out
    #[arg(long)]
    pub exit: bool,
    /// How long the demo service may take to converge, in seconds
    #[arg(long, default_value_t = 60, value_name = "SECONDS")]
    pub timeout: u64,
    /// Log level of the nodes; their logs go to files
    #[arg(long, default_value = "info")]
    pub log_level: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ExecutorKind {
    /// The saved choice, or else Docker
    Auto,
    /// Docker containers
    Docker,
    /// Host processes
    Process,
    /// Simulated tasks, for tests
    Sim,
    /// No tasks; chosen by `join --witness`
    #[value(skip)]
    Witness,
}

impl ExecutorKind {
    /// Name as it is given on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::Docker => "docker",
            Self::Process => "process",
            Self::Sim => "sim",
            Self::Witness => types::witness::EXECUTOR,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum AvailabilityArg {
    /// Accepts tasks
    Active,
    /// Keeps its tasks, but accepts no new ones
    Pause,
    /// Runs no tasks
    Drain,
}

fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => {
            types::capacity::check_label(key, value)?;
            Ok((key.to_owned(), value.to_owned()))
        }
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

fn pool(text: &str) -> Result<Subnet, String> {
    let range = text.trim().parse::<Subnet>().ok();
    range
        .filter(|range| range.base().is_ipv4())
        .ok_or_else(|| "expected an IPv4 range such as 10.20.0.0/16".to_owned())
}

/// Splits a comma-separated list. An empty string is an empty list.
fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn permissions(text: &str) -> Result<BTreeSet<Permission>, String> {
    items(text).map(str::parse).collect()
}

fn gpus(text: &str) -> Result<BTreeSet<String>, String> {
    items(text).map(run_options::gpu_name).collect()
}

/// Rejects control characters, because some tools print host names without escaping.
fn hostname(text: &str) -> Result<String, &'static str> {
    if text.contains(char::is_control) {
        Err("a host name has no control characters")
    } else {
        Ok(text.to_owned())
    }
}

/// Parses an address, and appends the managers' default port if it has none.
pub(crate) fn host_port(text: &str) -> Result<String, String> {
    let default = types::defaults::LISTEN_PORT;
    if text.is_empty() || text.contains(char::is_whitespace) || text.contains('/') {
        return Err("expected HOST:PORT".to_owned());
    }
    if let Some(ip) = types::network::parse_host_ip(text) {
        return Ok(SocketAddr::new(ip, default).to_string());
    }
    match text.rsplit_once(':') {
        None => Ok(format!("{text}:{default}")),
        Some(("", _)) => Err("expected HOST:PORT".to_owned()),
        Some((_, port)) => match port.parse::<u16>() {
            Ok(port) if port > 0 => Ok(text.to_owned()),
            _ => Err(format!("{port:?} is not a port")),
        },
    }
}

/// One value of `--api`: a socket, or `none`.
#[derive(Debug, Clone)]
pub(crate) struct ApiArg(pub Option<Socket>);

impl std::str::FromStr for ApiArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        (text != "none").then(|| text.parse()).transpose().map(Self)
    }
}

#[derive(Args)]
pub(crate) struct GuardArgs {
    /// Longest pause
    #[arg(long)]
    pub seconds: u64,
    /// Address of the Docker Engine
    #[arg(long)]
    pub docker_host: Option<String>,
    /// Containers to resume
    pub containers: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_example_is_read_and_shown() {
        let help = Cli::command().render_help();
        for example in EXAMPLES {
            let words = std::iter::once("swarmd").chain(example.split(' '));
            assert!(Cli::try_parse_from(words).is_ok(), "{example}");
            assert!(help.to_string().contains(example));
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn a_manager_address_takes_the_default_port() {
        assert_eq!(host_port("10.0.0.1").unwrap(), "10.0.0.1:2377");
        assert_eq!(host_port("m1:99").unwrap(), "m1:99");
        assert_eq!(host_port("fd00::1").unwrap(), "[fd00::1]:2377");
        assert!(host_port("m1:x").is_err());
        assert!(host_port("http://m1").is_err());
        assert!(host_port("m1:0").is_err());
    }

    #[test]
    fn labels_are_pairs() {
        assert_eq!(label("a=b=c").unwrap(), ("a".into(), "b=c".into()));
        assert!(label("a").is_err());
        assert!(label("=b").is_err());
    }
}
