//! `machine env` and `machine active`, which point Docker's clients at a machine.

use manager_client::error::{CliError, Result};
use manager_client::out;

use crate::context::Selection;
use crate::failed;
use crate::inspect::Known;
use crate::login::{Login, is_plain};

const HOST: &str = "DOCKER_HOST";
const MACHINE_NAME: &str = "DOCKER_MACHINE_NAME";

/// Variables that would send the client elsewhere, or make it expect TLS.
const CONFLICTING: [&str; 3] = ["DOCKER_CONTEXT", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"];

/// Where a node serves the Engine API by default.
const CLUSTER_SOCKET: &str = "/run/swarmd/docker.sock";

/// Arguments of `machine env`.
#[derive(Debug, clap::Args)]
pub struct EnvArgs {
    /// Shell to print the commands for (default: the one in $SHELL)
    #[arg(long, value_enum)]
    shell: Option<Shell>,
    /// Select the cluster's Engine API on the machine, instead of its Docker Engine
    #[arg(long)]
    swarm: bool,
    /// Remove the variables instead of setting them
    #[arg(short, long, conflicts_with_all = ["machine", "swarm"])]
    unset: bool,
    /// Host name or node ID
    #[arg(required_unless_present = "unset")]
    machine: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Shell {
    #[value(aliases = ["bash", "zsh", "dash", "ksh"])]
    Sh,
    Fish,
    #[value(alias = "csh")]
    Tcsh,
    #[value(alias = "pwsh")]
    Powershell,
    Cmd,
}

impl Shell {
    fn of_user() -> Self {
        let path = std::env::var("SHELL").unwrap_or_default();
        let name = path.rsplit('/').next().unwrap_or_default();
        clap::ValueEnum::from_str(name, true).unwrap_or(Self::Sh)
    }

    /// Returns the command that sets a variable. The value must contain no quote, `%` or `!`.
    fn set(self, name: &str, value: &str) -> String {
        match self {
            Self::Sh => format!("export {name}='{value}';"),
            Self::Fish => format!("set -gx {name} '{value}';"),
            Self::Tcsh => format!("setenv {name} '{value}';"),
            Self::Powershell => format!("$Env:{name} = '{value}'"),
            Self::Cmd => format!("SET \"{name}={value}\""),
        }
    }

    fn unset(self, name: &str) -> String {
        match self {
            Self::Sh => format!("unset {name};"),
            Self::Fish => format!("set -e {name};"),
            Self::Tcsh => format!("unsetenv {name};"),
            Self::Powershell => format!("$Env:{name} = $null"),
            Self::Cmd => format!("SET \"{name}=\""),
        }
    }
}

/// Prints the commands that select a machine, or that undo that.
pub(crate) async fn env(selection: &Selection, args: &EnvArgs) -> Result<()> {
    let shell = args.shell.unwrap_or_else(Shell::of_user);
    let Some(name) = &args.machine else {
        return out::print(&[HOST, MACHINE_NAME].map(|name| shell.unset(name)).join("\n"));
    };

    // The shell runs the output. A node chooses its own host name, so only plain ones are printed.
    if !is_plain(name) {
        return Err(CliError::Usage(format!("{name:?} is not a host name or a node ID")));
    }
    let url = docker_url(&Known::find(selection, name).await?.login()?, args.swarm);

    let mut commands = Vec::from(CONFLICTING.map(|name| shell.unset(name)));
    commands.extend([shell.set(HOST, &url), shell.set(MACHINE_NAME, name)]);
    out::print(&commands.join("\n"))
}

/// Prints the machine that `machine env` has selected, if `DOCKER_HOST` still leads to it.
pub(crate) async fn active(selection: &Selection) -> Result<()> {
    let hint = "to select a machine, evaluate the output of `swarmctl machine env MACHINE`";
    let (Ok(host), Ok(name)) = (std::env::var(HOST), std::env::var(MACHINE_NAME)) else {
        return Err(failed("no machine is active", hint));
    };

    let login = Known::find(selection, &name).await?.login()?;
    if host != docker_url(&login, false) && host != docker_url(&login, true) {
        return Err(failed(format!("{HOST} does not lead to machine {name:?}"), hint));
    }
    out::print(&name)
}

fn docker_url(login: &Login, selects_cluster: bool) -> String {
    let socket = if selects_cluster { CLUSTER_SOCKET } else { "" };
    format!("{}{socket}", login.url())
}
