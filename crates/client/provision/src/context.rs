//! Contexts: names for clusters, and the choice of the cluster that a command talks to.

use std::path::PathBuf;

use docker_cli::parse::filter::Filters;
use manager_client::client::Client;
use manager_client::endpoint::Endpoint;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::out::listing::{ListArgs, Listing, Row};
use manager_client::ssh::{FAILOVER_TIMEOUT, Remote};

use crate::config::{Access, Config, Context, Failover};
use crate::login::is_plain;
use crate::{cluster, failed};

/// The context of the local control socket.
const DEFAULT: &str = "default";

/// The cluster selection from the command line and the environment.
#[derive(Debug, Default)]
pub struct Selection {
    /// The local control socket.
    pub socket: PathBuf,
    /// Whether the user named the socket.
    pub names_socket: bool,
    /// The remote manager that the user named.
    pub host: Option<Remote>,
    /// The context that the user named.
    pub context: Option<String>,
}

impl Selection {
    /// Connects to the selected manager.
    ///
    /// # Errors
    /// If the context is unknown, or the manager cannot be reached.
    pub async fn connect(&self) -> Result<Client> {
        Ok(self.reach().await?.1)
    }

    /// Connects to the selected manager. If a context's manager is unreachable, tries the other
    /// recorded managers of its cluster.
    pub(crate) async fn reach(&self) -> Result<(Endpoint, Client)> {
        let endpoint = self.endpoint()?;
        let config = Config::load().unwrap_or_default();
        let Some(Context { host, .. }) = config.contexts.get(self.name(&config)) else {
            let client = endpoint.connect().await?;
            return Ok((endpoint, client));
        };

        // Do not wait again for a manager that was unreachable a moment ago.
        let recent = config.recent_fallback(host, out::human::now().secs());
        if let Some(other) = recent
            && let Some(reached) = connect_fallback(other).await
        {
            let url = other.login.url();
            out::note(&format!("warning: {host} was unreachable a moment ago; using {url}"));
            return Ok(reached);
        }

        let mut others = config.peer_managers(host);
        others.retain(|other| recent.is_none_or(|tried| tried.login != other.login));
        let can_fail_over = !others.is_empty();
        let first_choice = match endpoint.clone() {
            Endpoint::Remote(remote) if can_fail_over => {
                Endpoint::Remote(remote.with_failover_timeout())
            }
            endpoint => endpoint,
        };

        let began = std::time::Instant::now();
        let error = match first_choice.connect().await {
            Ok(client) => {
                if config.failovers.contains_key(host) {
                    remember_failover(host, None);
                }
                return Ok((endpoint, client));
            }
            Err(error) => error,
        };
        let may_be_slow = can_fail_over && began.elapsed() >= FAILOVER_TIMEOUT;

        for other in others {
            if let Some(reached) = connect_fallback(other).await {
                let url = other.login.url();
                out::note(&format!("warning: {host} is unreachable; using {url}"));
                remember_failover(host, Some(url));
                return Ok(reached);
            }
        }

        // No other manager answers, so the first one gets its full time.
        let client = if may_be_slow { endpoint.connect().await? } else { return Err(error) };
        Ok((endpoint, client))
    }

    /// Returns the selected manager, and the other recorded managers of its context.
    ///
    /// # Errors
    /// If the context is unknown.
    pub fn managers(&self) -> Result<Vec<Endpoint>> {
        let mut all = vec![self.endpoint()?];
        let config = Config::load().unwrap_or_default();
        if let Some(Context { host, .. }) = config.contexts.get(self.name(&config)) {
            let others = config.peer_managers(host).into_iter();
            let others = others.filter_map(|other| other.login.remote(other.sudo).ok());
            all.extend(others.map(Endpoint::Remote));
        }
        Ok(all)
    }

    /// Whether the user has named a cluster, has a current context, or works on a node.
    pub(crate) fn has_cluster(&self) -> Result<bool> {
        Ok(self.is_remote()? || self.names_socket || self.socket.try_exists().unwrap_or(true))
    }

    /// Whether the selected manager is on another machine.
    ///
    /// # Errors
    /// If the context is unknown.
    pub fn is_remote(&self) -> Result<bool> {
        Ok(matches!(self.endpoint()?, Endpoint::Remote(_)))
    }

    /// Returns the selected manager itself, without failover.
    ///
    /// # Errors
    /// If the context is unknown.
    pub fn endpoint(&self) -> Result<Endpoint> {
        let local = || Ok(Endpoint::Local(self.socket.clone()));
        match (&self.context, &self.host) {
            (None, Some(remote)) => return Ok(Endpoint::Remote(remote.clone())),
            (None, None) if self.names_socket => return local(),
            _ => {}
        }
        let config = Config::load()?;
        let name = self.name(&config);
        if name == DEFAULT {
            return local();
        }
        let context = config.contexts.get(name).ok_or_else(|| unknown(name))?;
        let remote = context.host.parse::<Remote>();
        let remote = remote.map_err(|why| CliError::Failed(format!("context {name}: {why}")))?;
        Ok(Endpoint::Remote(remote.with_sudo(context.sudo)))
    }

    /// Returns the name of the context in effect. As in Docker, an explicit host or socket selects
    /// the default context. So does a local control socket, unless the user has chosen a context.
    pub(crate) fn name<'a>(&'a self, config: &'a Config) -> &'a str {
        let is_overridden = self.host.is_some() || self.names_socket;
        let prefers_local_daemon = !config.selected && self.socket.exists();
        let current = config.current.as_deref();
        let current = current.filter(|_| !is_overridden && !prefers_local_daemon);
        self.context.as_deref().or(current).unwrap_or(DEFAULT)
    }
}

/// Records which manager answered in place of `host`, or with `None` that `host` answers again.
fn remember_failover(host: &str, url: Option<String>) {
    let at = out::human::now().secs();
    // The record only saves time, so a read-only directory must not fail the command.
    let _unsaved = Config::update(|config| {
        config.failovers.remove(host);
        let entry = url.map(|url| (host.to_owned(), Failover { url, at }));
        config.failovers.extend(entry);
        Ok(())
    });
}

/// Connects to a recorded manager, unless it has since joined another cluster or been demoted.
async fn connect_fallback(access: &Access) -> Option<(Endpoint, Client)> {
    let endpoint = Endpoint::Remote(access.login.remote(access.sudo).ok()?);
    let client = endpoint.connect().await.ok()?;
    let cluster = cluster::status(&client).await.ok()?.cluster_id;
    (access.manager_of == Some(cluster)).then_some((endpoint, client))
}

fn unknown(name: &str) -> CliError {
    let hint = "`swarmctl context ls` lists the contexts";
    failed(format!("no such context: {name}"), hint)
}

/// Reads the name of a new context.
pub(crate) fn new_name(text: &str) -> Result<String, &'static str> {
    match text {
        DEFAULT => Err("this name is reserved for the local control socket"),
        _ if is_plain(text) => Ok(text.to_owned()),
        _ => Err("expected only letters, digits, dots, hyphens and underscores"),
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    text.parse::<Remote>().map(|_| text.to_owned())
}

/// Commands for contexts.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Create a context for an existing cluster
    Create {
        /// Connect through sudo, which must not ask for a password
        #[arg(long)]
        sudo: bool,
        /// Name of the context
        #[arg(value_parser = new_name)]
        name: String,
        /// A manager of the cluster.
        // In the comment, rustdoc would read the brackets as links.
        #[arg(help = "A manager of the cluster: ssh://[USER@]HOST[:PORT][/SOCKET]")]
        #[arg(value_parser = host)]
        url: String,
    },
    /// List contexts
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Print the name of the context in effect
    Show,
    /// Select the context for later commands
    Use {
        /// Name of the context, or "default" for the local control socket
        name: String,
    },
    /// Remove contexts; their clusters are not changed
    #[command(alias = "remove")]
    Rm {
        /// Names of the contexts
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Runs one of the commands.
///
/// # Errors
/// If a name is unknown or taken, or the file of contexts cannot be used.
pub fn run(selection: &Selection, command: Command) -> Result<()> {
    match command {
        Command::Create { sudo, name, url } => {
            let context = Context { host: url, sudo };
            Config::update(|config| add(config, &name, context))?;
            out::print(&name)
        }
        Command::Ls(args) => ls(selection, &args),
        Command::Show => out::print(selection.name(&Config::load()?)),
        Command::Use { name } => {
            Config::update(|config| select(config, &name))?;
            if selection.name(&Config::load()?) != name {
                out::note("warning: a flag or an environment variable overrides this context");
            }
            out::print(&name)
        }
        Command::Rm { names } => {
            Config::update(|config| names.iter().try_for_each(|name| remove(config, name)))?;
            out::print(&names.join("\n"))
        }
    }
}

/// Fails if the name belongs to another manager.
pub(crate) fn check_free(config: &Config, name: &str, host: &str) -> Result<()> {
    match config.contexts.get(name).filter(|old| old.host != host) {
        None => Ok(()),
        Some(old) => Err(failed(
            format!("context {name} already exists for {}", old.host),
            "choose another name, or remove that context first",
        )),
    }
}

/// Adds a context, unless its name belongs to another manager.
pub(crate) fn add(config: &mut Config, name: &str, context: Context) -> Result<()> {
    check_free(config, name, &context.host)?;
    config.contexts.insert(name.to_owned(), context);
    Ok(())
}

fn select(config: &mut Config, name: &str) -> Result<()> {
    if name != DEFAULT && !config.contexts.contains_key(name) {
        return Err(unknown(name));
    }
    config.selected = name != DEFAULT;
    config.current = config.selected.then(|| name.to_owned());
    Ok(())
}

pub(crate) fn remove(config: &mut Config, name: &str) -> Result<()> {
    config.contexts.remove(name).ok_or_else(|| unknown(name))?;
    if config.current.as_deref() == Some(name) { select(config, DEFAULT) } else { Ok(()) }
}

fn ls(selection: &Selection, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let wanted = filters.get("name");
    let config = Config::load()?;
    let current = selection.name(&config);

    let mut rows = Vec::new();
    let mut add_row = |name: &str, endpoint: String, sudo: bool| {
        if wanted.is_empty() || wanted.iter().any(|prefix| name.starts_with(prefix.as_str())) {
            rows.push(Row::from_iter([
                ("ID".to_owned(), name.into()),
                ("Name".to_owned(), name.into()),
                ("Current".to_owned(), (name == current).into()),
                ("Endpoint".to_owned(), endpoint.into()),
                ("Sudo".to_owned(), sudo.into()),
            ]));
        }
    };
    add_row(DEFAULT, selection.socket.display().to_string(), false);
    for (name, context) in &config.contexts {
        add_row(name, context.host.clone(), context.sudo);
    }

    let listing = Listing {
        columns: &[("Name", "NAME"), ("Endpoint", "ENDPOINT")],
        extra: &[("ID", "ID"), ("Current", "CURRENT"), ("Sudo", "SUDO")],
        table: Some("{{.Name}}{{if eq .Current true}} *{{end}}\t{{.Endpoint}}"),
        rows,
    };
    out::list(&listing, args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_daemon_takes_precedence_until_the_user_selects_a_context() {
        let socket = tempfile::NamedTempFile::new().unwrap();
        let mut config = Config::default();
        let (host, sudo) = ("ssh://m1".into(), false);
        add(&mut config, "prod", Context { host, sudo }).unwrap();
        config.current = Some("prod".into());
        let mut selection = Selection::default();
        assert_eq!(selection.name(&config), "prod");
        selection.socket = socket.path().to_owned();
        assert_eq!(selection.name(&config), DEFAULT);
        select(&mut config, "prod").unwrap();
        assert_eq!(selection.name(&config), "prod");

        selection.names_socket = true;
        assert_eq!(selection.name(&config), DEFAULT);
        selection.names_socket = false;
        selection.host = "ssh://m2".parse().ok();
        assert_eq!(selection.name(&config), DEFAULT);
        selection.host = None;
        remove(&mut config, "prod").unwrap();
        assert_eq!(selection.name(&config), DEFAULT);
    }
}
