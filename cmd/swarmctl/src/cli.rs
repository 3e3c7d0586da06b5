//! Parses the command line, and dispatches to the subcommands.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, CommandFactory, FromArgMatches, Parser, Subcommand};
use provision::context::{self, Selection};

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::secret_config::Kind;
use crate::{
    ca, cluster, completion, compose, exec, help, hints, join_token, leave, network, node,
    secret_config, service, ssh, stack, task, version,
};

/// The default path of the control socket.
pub(crate) const SOCKET_DEFAULT: &str = "/run/swarmd/control.sock";

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  failure
  2  invalid command line
  3  stopped waiting before convergence (the operation continues)";

/// Deploy and manage services on a swarmd cluster
#[derive(Debug, Parser)]
#[command(name = "swarmctl", version, after_help = EXIT_CODES, max_term_width = 100)]
// As in Docker, the last value of a repeated single-value flag wins.
#[command(args_override_self = true)]
pub(crate) struct Cli {
    /// Control socket of the local manager
    #[arg(short = 's', long, global = true, env = "SWARM_SOCKET", hide_env_values = true)]
    #[arg(value_name = "PATH", default_value = SOCKET_DEFAULT, display_order = 998)]
    pub socket: PathBuf,
    /// Remote manager to connect to: ssh://[USER@]HOST[:PORT][/SOCKET], or https://HOST[:PORT] with
    /// a token in SWARMCTL_TOKEN; must precede the command (default: SWARMCTL_HOST)
    #[arg(short = 'H', long, value_name = "URL")]
    pub host: Option<ssh::Remote>,
    /// Context to use; must precede the command (default: SWARMCTL_CONTEXT, or the current one)
    #[arg(long, value_name = "NAME", conflicts_with = "host")]
    pub context: Option<String>,
    /// Print each call to the manager on standard error; must precede the command
    #[arg(short = 'D', long)]
    debug: bool,
    /// Whether a flag or a variable names the socket.
    #[arg(skip)]
    names_socket: bool,
    #[arg(skip)]
    has_format: bool,
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, scale, update and roll back single services
    #[command(subcommand)]
    Service(service::Command),
    /// List, label, drain, promote and recover nodes
    #[command(subcommand)]
    Node(node::Command),
    /// Set up, upgrade and remove machines over SSH
    #[command(subcommand)]
    Machine(provision::Command),
    /// Manage contexts, which remember how to reach clusters
    #[command(subcommand)]
    Context(context::Command),
    /// Inspect and troubleshoot tasks
    #[command(subcommand)]
    Task(task::Command),
    /// Run a command in a task on any node
    Exec(exec::ExecArgs),
    /// Forward local ports to a task on any node
    PortForward(crate::port_forward::PortForwardArgs),
    /// Show the logs of a service or task
    Logs(service::logs::LogsArgs),
    /// Open the web console, or publish it
    ///
    /// Without a subcommand, this serves the console on this machine and prints a one-time link.
    Console(crate::console::ConsoleArgs),
    /// Show what happened in the cluster, and why
    Events(crate::events::EventsArgs),
    /// Show the live CPU, memory and restarts of nodes and tasks
    Top(crate::top::TopArgs),
    /// Manage the cluster: status, settings, backups and autolock
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Check the machines and the cluster, and suggest fixes
    ///
    /// It checks ports, MTU, clocks, certificates, disks, engines and the quorum.
    ///
    /// On a manager with a quorum, this examines all nodes. On a worker or without a quorum, it
    /// examines the local node. It exits with 1 if a check reports an error.
    Doctor(crate::doctor::DoctorArgs),
    /// Show the join command, or rotate the join token
    JoinToken(join_token::JoinTokenArgs),
    /// Leave the cluster, stopping the local daemon and its tasks
    Leave(leave::LeaveArgs),
    /// Show or rotate the root CA of the nodes
    Ca(ca::CaArgs),
    /// Manage secrets
    #[command(subcommand)]
    Secret(secret_config::Command),
    /// Manage configs
    #[command(subcommand)]
    Config(secret_config::Command),
    /// Deploy and run a compose file, as docker compose does
    Compose(compose::ComposeArgs),
    /// Deploy stacks from Git repositories after every push
    #[command(subcommand)]
    Git(crate::git::Command),
    /// Deploy, list and remove stacks, as docker stack does
    #[command(subcommand)]
    Stack(stack::Command),
    /// Manage images that the cluster stores itself
    #[command(subcommand)]
    Image(crate::image::Command),
    /// Manage overlay networks
    #[command(subcommand)]
    Network(network::Command),
    /// Manage HTTP and HTTPS access to services
    #[command(subcommand)]
    Ingress(crate::ingress::Command),
    /// List the HTTPS routes of services
    #[command(subcommand)]
    Route(crate::ingress::RouteCommand),
    /// Manage volumes and the nodes that hold their data
    #[command(subcommand)]
    Volume(crate::volume::Command),
    /// Back up and restore volumes, and manage backup targets
    #[command(subcommand)]
    Backup(crate::volume::backup::Command),
    /// List the points to which data can return, and their commands
    ///
    /// This changes nothing. It shows backups, snapshots from before upgrades, and other copies of
    /// volumes. If a node or the quorum is lost, the command for that comes first.
    Restore(crate::restore::RestoreArgs),
    /// Manage users, their roles and their credentials
    #[command(subcommand)]
    User(crate::user::Command),
    /// List the problems of the cluster, and manage webhooks
    #[command(subcommand)]
    Alert(crate::alert::Command),
    /// Import the objects of a running Docker swarm
    ///
    /// This copies its services, networks, secrets, configs and node labels.
    Import(swarm_import::ImportArgs),
    /// Show the versions of swarmctl and the manager
    Version(version::VersionArgs),
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Print the names that may follow the words of a command line, for completion scripts
    #[command(hide = true)]
    Names {
        /// The words after the name of the program
        words: Vec<String>,
    },
    /// Join standard input and output to the control socket, for --host
    #[command(hide = true)]
    DialStdio,
    /// Write the manual pages into a directory
    #[command(hide = true)]
    Man {
        /// The directory
        dir: PathBuf,
    },
}

/// Lets flags have values that begin with a dash, such as `--tail -1`.
fn with_dashed_values(command: clap::Command) -> clap::Command {
    let dashed = |arg: Arg| {
        // A flag with an optional value must not consume the next flag.
        let needs_value = arg.get_num_args().is_none_or(|n| n.min_values() > 0);
        if needs_value && !arg.is_positional() && arg.get_action().takes_values() {
            arg.allow_hyphen_values(true)
        } else {
            arg
        }
    };
    command.mut_args(dashed).mut_subcommands(with_dashed_values)
}

/// Lets switches have values, such as `--force=true`.
fn with_valued_switches(command: clap::Command) -> clap::Command {
    let valued = |arg: Arg| {
        if matches!(arg.get_action(), ArgAction::SetTrue) {
            arg.num_args(0..=1).require_equals(true)
        } else {
            arg
        }
    };
    command.mut_args(valued).mut_subcommands(with_valued_switches)
}

/// Returns the remote manager, if any. `--socket` overrides `SWARMCTL_HOST`.
fn remote(given: Option<ssh::Remote>, names_socket: bool) -> Result<Option<ssh::Remote>, String> {
    let variable = std::env::var("SWARMCTL_HOST").unwrap_or_default();
    match given {
        Some(_) if names_socket => {
            Err("--socket is for this machine: use ssh://HOST/SOCKET".into())
        }
        None if !names_socket && !variable.is_empty() => {
            variable.parse().map(Some).map_err(|why| format!("SWARMCTL_HOST: {why}"))
        }
        given => Ok(given),
    }
}

impl Cli {
    /// The definition of all commands, with their examples.
    pub(crate) fn documented() -> clap::Command {
        help::complete(Self::command())
    }

    /// Reads a command line that begins with the name of the program.
    ///
    /// # Errors
    /// Fails if the command line is invalid, or requests help or the version.
    pub(crate) fn read<T: AsRef<OsStr>>(line: &[T]) -> Result<Self, clap::Error> {
        let read = |command: clap::Command| {
            let matches = command.try_get_matches_from(line)?;
            let mut cli = Self::from_arg_matches(&matches)?;
            cli.has_format = crate::times::has_format(&matches);
            let chosen = cli.choose_cluster(matches.value_source("socket"));
            chosen.map_err(|why| clap::Error::raw(ErrorKind::InvalidValue, why + "\n"))?;
            Ok::<_, clap::Error>(cli)
        };
        let command = with_dashed_values(Self::documented());
        match read(command.clone()) {
            // Accept `--flag=true` only on a second attempt, to keep it out of help and
            // completions.
            Err(error) if error.kind() == ErrorKind::TooManyValues => {
                read(with_valued_switches(command))
            }
            done => done.map_err(|error| hints::improve(error, &command, line)),
        }
    }

    /// Selects the cluster to connect to. Flags take precedence over environment variables, and a
    /// host or a socket takes precedence over a context.
    fn choose_cluster(&mut self, socket: Option<ValueSource>) -> Result<(), String> {
        let has_socket_flag = socket == Some(ValueSource::CommandLine);
        self.names_socket = socket != Some(ValueSource::DefaultValue);
        if self.context.is_some() {
            let conflict = || "--context cannot be used with --socket".to_owned();
            return (!has_socket_flag).then_some(()).ok_or_else(conflict);
        }
        self.host = remote(self.host.take(), has_socket_flag)?;
        if self.host.is_none() && !self.names_socket {
            let variable = std::env::var("SWARMCTL_CONTEXT").ok();
            self.context = variable.filter(|name| !name.is_empty());
        }
        Ok(())
    }

    fn selection(&self) -> Selection {
        Selection {
            socket: self.socket.clone(),
            names_socket: self.names_socket,
            host: self.host.clone(),
            context: self.context.clone(),
        }
    }

    /// Runs the command.
    pub(crate) async fn run(self) -> Result<()> {
        if self.debug {
            manager_client::debug::enable();
        }

        if let Command::Service(command) = &self.command {
            command.check()?;
        }
        crate::times::choose_shown_zone(self.has_format);
        let selection = self.selection();
        let connect = async || selection.connect().await;
        match self.command {
            Command::Machine(command) => provision::run(&selection, command).await,
            Command::Context(command) => context::run(&selection, command),
            Command::DialStdio => ssh::serve(&self.socket).await,
            Command::Leave(_) if selection.is_remote()? => {
                let text = "a node leaves on its own machine: run `swarmctl leave` there";
                Err(CliError::Usage(text.into()))
            }
            Command::Leave(args) => leave::run(&self.socket, &args).await,
            Command::Completion { shell } => completion::print(&Self::documented(), shell),
            Command::Man { dir } => completion::manual(Self::documented(), &dir),
            Command::Doctor(args) => {
                let is_local = !selection.is_remote()?;
                crate::doctor::run(connect().await, is_local, &args).await
            }
            Command::Restore(args) => crate::restore::run(connect().await, &args).await,
            Command::Version(args) => version::run(connect().await, &args).await,
            Command::Console(args) => crate::console::run(&selection, args).await,
            Command::Compose(args) => {
                // An unknown context is reported only by the commands that connect.
                let is_remote = selection.is_remote().unwrap_or(true);
                Box::pin(compose::run(connect, is_remote, args)).await
            }
            Command::Stack(stack::Command::Deploy(args)) if args.is_dry_run() => {
                match connect().await {
                    Err(error) if selection.is_remote()? => Err(error),
                    client => args.preview(client).await,
                }
            }
            // Each manager is unlocked by itself, so another one cannot stand in.
            Command::Cluster(command @ cluster::Command::Unlock) => {
                let client = selection.endpoint()?.connect().await?;
                cluster::run(&client, command).await
            }
            command => {
                let client = connect().await?;
                match Box::pin(command.run_with(client.clone(), &selection)).await {
                    Err(error) => Err(hints::with_full_name(&client, error).await),
                    done => done,
                }
            }
        }
    }
}

impl Command {
    /// Runs a command that needs a connection to a manager and nothing else.
    async fn run_with(self, client: Client, selection: &Selection) -> Result<()> {
        // Box each future, because their sizes vary widely and the largest would size this one.
        match self {
            Self::Service(command) => service::run(&client, command).await,
            Self::Node(command) => node::run(&client, selection, command).await,
            Self::Task(command) => task::run(&client, command).await,
            Self::Exec(args) => exec::run(&client, &args).await,
            Self::PortForward(args) => crate::port_forward::run(&client, &args).await,
            Self::Logs(args) => service::logs::run(&client, &args).await,
            Self::Events(args) => crate::events::run(&client, &args).await,
            Self::Top(args) => crate::top::run(&client, &args).await,
            Self::Names { words } => completion::names(&client, Cli::documented(), &words).await,
            Self::Cluster(command) => cluster::run(&client, command).await,
            Self::JoinToken(args) => join_token::run(&client, &args).await,
            Self::Ca(args) => ca::run(&client, &args).await,
            Self::Secret(command) => secret_config::run(&client, Kind::Secret, command).await,
            Self::Config(command) => secret_config::run(&client, Kind::Config, command).await,
            Self::Git(command) => Box::pin(crate::git::run(&client, command)).await,
            Self::Stack(command) => stack::run(&client, command).await,
            Self::Image(command) => crate::image::run(&client, command).await,
            Self::Network(command) => network::run(&client, command).await,
            Self::Ingress(command) => crate::ingress::run(&client, command).await,
            Self::Route(command) => crate::ingress::run_route(&client, command).await,
            Self::Volume(command) => crate::volume::run(&client, command).await,
            Self::Backup(command) => crate::volume::backup::run(&client, command).await,
            Self::User(command) => crate::user::run(&client, command).await,
            Self::Alert(command) => crate::alert::run(&client, command).await,
            Self::Import(args) => swarm_import::run(&client, &args).await,
            // `Cli::run` handles these commands itself.
            Self::Version(_)
            | Self::Completion { .. }
            | Self::Doctor(_)
            | Self::Restore(_)
            | Self::Compose(_)
            | Self::Console(_)
            | Self::Man { .. }
            | Self::Leave(_)
            | Self::Machine(_)
            | Self::Context(_)
            | Self::DialStdio => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::lists::List;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::documented().debug_assert();
        with_valued_switches(with_dashed_values(Cli::documented())).debug_assert();
    }

    #[test]
    fn compose_rm_and_kill_have_their_own_short_s_and_still_take_a_socket() {
        for line in ["swarmctl -s /a compose rm -sf", "swarmctl compose kill -s HUP --socket /a"] {
            let words: Vec<_> = line.split_whitespace().collect();
            assert_eq!(Cli::read(&words).unwrap().socket, PathBuf::from("/a"), "{line}");
        }
    }

    #[test]
    fn values_may_begin_with_a_dash_and_switches_consume_no_value() {
        let line = "swarmctl service create --entrypoint -x --health-cmd --y -t --init \
                    --detach -e -Z --memory-swap -1 nginx -q";
        let words: Vec<_> = line.split_whitespace().collect();
        let Command::Service(service::Command::Create(args)) = Cli::read(&words).unwrap().command
        else {
            panic!("another command was read");
        };
        let container = &args.spec.container;
        assert_eq!(container.entrypoint.as_deref(), Some("-x"));
        assert_eq!(args.spec.health.health_cmd.as_deref(), Some("--y"));
        assert_eq!((container.tty, container.init), (Some(true), Some(true)));
        assert!(args.wait.detach);
        assert_eq!(args.lists.0.added(List::Env), ["-Z"]);
        assert_eq!(args.spec.resources.memory_swap, Some(-1));
        assert_eq!(args.command(), ["-q"]);
        let line = ["swarmctl", "service", "logs", "--tail", "-1", "web"];
        assert!(Cli::read(&line).is_ok());
    }

    #[test]
    fn repeated_flags_and_boolean_values_parse_as_in_docker() {
        let line = "swarmctl service create --replicas 2 --env A=1 --with-registry-auth=true \
                    --no-resolve-image=false --replicas=3 -e B=2 -dq nginx --tty=x";
        let words: Vec<_> = line.split_whitespace().collect();
        let Command::Service(service::Command::Create(args)) = Cli::read(&words).unwrap().command
        else {
            panic!("another command was read");
        };
        assert_eq!(args.spec.replicas, Some(3));
        assert_eq!(args.lists.0.added(List::Env), ["A=1", "B=2"]);
        assert!(args.spec.with_registry_auth && !args.spec.no_resolve_image);
        assert!(args.wait.detach && args.wait.quiet);
        assert_eq!(args.command(), ["--tty=x"]);
        for (flag, is_read) in [("--force=true", true), ("--force=maybe", false)] {
            let line = ["swarmctl", "service", "update", flag, "web"];
            assert_eq!(Cli::read(&line).is_ok(), is_read, "{flag}");
        }
    }

    #[test]
    fn what_follows_the_image_is_the_command_of_the_containers() {
        for command in
            [&["sh", "-c", "--x"][..], &["--user=mysql", "-p", "11212"], &["--help"], &[]]
        {
            let line = ["swarmctl", "service", "create", "--name", "web", "nginx"];
            let read = Cli::parse_from(line.iter().chain(command)).command;
            let Command::Service(service::Command::Create(args)) = read else {
                panic!("another command was read");
            };
            assert_eq!(args.image(), "nginx");
            assert_eq!(args.command(), command);
            assert_eq!(args.spec.container.user, None);
        }
    }

    #[test]
    fn bad_values_are_refused_with_their_flag() {
        for (flag, value) in [
            ("--replicas", "-1"),
            ("--replicas", "many"),
            ("--limit-memory", "12q"),
            ("--reserve-cpu", "x"),
            ("--update-delay", "5"),
            ("--update-max-failure-ratio", "2"),
            ("--restart-condition", "always"),
            ("--mode", "both"),
            ("--strategy", "fair"),
            ("--priority", "101"),
            ("--schedule-concurrency", "maybe"),
            ("--rebalance", "always"),
            ("--update-progress-deadline", "soon"),
        ] {
            let line = format!("{flag}={value}");
            let error = Cli::try_parse_from(["swarmctl", "service", "create", &line, "nginx"]);
            let error = error.unwrap_err();
            assert_eq!(error.exit_code(), 2, "{flag}");
            assert!(error.to_string().contains(flag), "{error}");
        }
    }
}
