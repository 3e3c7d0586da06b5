//! `user` and `stack grant`.

mod add;
pub(crate) mod port;
mod previews;

use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use types::Timestamp;
use wire::swarm::v1 as pb;

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::parse::filter::Filters;

/// Commands about users.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Add a user.
    ///
    /// The first deployer of a stack gets what is deployed under that name, with its hosts and
    /// ports, unless a service has settings that are for admins.
    #[command(alias = "create")]
    Add(add::AddArgs),
    /// List users and their credentials
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove a user; their credentials and open connections end at once
    #[command(alias = "remove")]
    Rm {
        /// Name of the user
        name: String,
    },
    /// Create a token for --host https://HOST and print it
    Token(IssueArgs),
    /// Create a client certificate and write an archive for docker context import
    DockerContext {
        /// A manager's port for users, such as tcp://m1.example.com:2376
        #[arg(long, value_name = "URL", value_parser = endpoint)]
        endpoint: String,
        #[command(flatten)]
        issue: IssueArgs,
    },
    /// Create a one-time link that logs the user in to the published console, and print it
    Link {
        /// Name of the user
        name: String,
    },
    /// Revoke one token, certificate, link or session
    Revoke {
        /// Name of the user
        name: String,
        /// ID of the credential, as the list of users shows it
        id: String,
    },
    /// Show the user and the role that this command runs as
    Whoami,
}

/// Flags of a new credential.
#[derive(Debug, Args)]
pub(crate) struct IssueArgs {
    /// How long it is valid, such as 12h or 90d
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = lifetime)]
    expires: Duration,
    /// Name of the user
    name: String,
}

/// Flags of `stack grant`.
#[derive(Debug, Args)]
pub(crate) struct GrantArgs {
    /// Allow routes for a host, or for all hosts below *.DOMAIN (may be repeated)
    #[arg(long = "host", id = "granted_host", value_name = "HOST")]
    hosts: Vec<String>,
    /// Withdraw a host, and remove its routes from the stack's services (may be repeated)
    #[arg(long, value_name = "HOST")]
    host_rm: Vec<String>,
    /// Allow a published port (may be repeated)
    #[arg(long = "port", value_name = "PORT")]
    ports: Vec<u32>,
    /// Withdraw a port, and remove it from the stack's services (may be repeated)
    #[arg(long, value_name = "PORT")]
    port_rm: Vec<u32>,
    /// Allow routes to use a login service and its middlewares (may be repeated)
    #[arg(long = "login", value_name = "SERVICE")]
    logins: Vec<String>,
    /// Withdraw a login service, which closes the routes that use it (may be repeated)
    #[arg(long, value_name = "SERVICE")]
    login_rm: Vec<String>,
    /// Limit the number of tasks; 0 removes the limit
    #[arg(long, value_name = "NUMBER")]
    quota_tasks: Option<u64>,
    /// Limit the sum of the tasks' CPU limits, such as 4 or 0.5; 0 removes the limit
    #[arg(long, value_name = "CPUS", value_parser = cpus)]
    quota_cpus: Option<u64>,
    /// Limit the sum of the tasks' memory limits, such as 8g; 0 removes the limit
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    quota_memory: Option<u64>,
    /// Limit the total size of the replicated volumes, such as 50g; 0 removes the limit
    #[arg(long, value_name = "SIZE", value_parser = memory)]
    quota_replicated: Option<u64>,
    #[command(flatten)]
    previews: previews::PreviewArgs,
    /// Hand over what was deployed under the stack's name before it had deployers
    #[arg(long)]
    adopt: bool,
    /// Return a stack without deployers to the admins, and drop its grants
    #[arg(long, conflicts_with = "adopt")]
    disown: bool,
    /// Name of the stack
    stack: String,
}

/// Parses a duration, which may also be a number of days such as `90d`.
fn lifetime(text: &str) -> Result<Duration, String> {
    match text.strip_suffix('d').map(str::parse::<u16>) {
        Some(Ok(days)) => Ok(Duration::from_secs(u64::from(days) * 24 * 3_600)),
        _ => crate::parse::scalar::duration(text).map_err(|why| why.to_string()),
    }
}

fn cpus(text: &str) -> Result<u64, String> {
    let nano_cpus = crate::parse::scalar::cpus(text).map_err(|why| why.to_string());
    nano_cpus.map(i64::unsigned_abs)
}

fn memory(text: &str) -> Result<u64, String> {
    let bytes = crate::parse::scalar::size(text).map_err(|why| why.to_string());
    bytes.map(i64::unsigned_abs)
}

fn endpoint(text: &str) -> Result<String, &'static str> {
    let address = text.strip_prefix("tcp://").and_then(|a| a.rsplit_once(':'));
    if address.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok()) {
        Ok(text.to_owned())
    } else {
        Err("expected tcp://HOST:PORT")
    }
}

/// Runs a `user` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    let mut users = client.users();
    match command {
        Command::Add(args) => add::run(client, args).await,
        Command::Ls(args) => ls(client, &args).await,
        Command::Rm { name } => {
            let request = pb::RemoveUserRequest { name: name.clone() };
            call(&format!("remove user {name}"), users.remove(request)).await?;
            out::print(&name)
        }
        Command::Token(args) => {
            out::print(&issue(client, args, false).await?.token)?;
            port::explain(client).await;
            Ok(())
        }
        Command::DockerContext { .. } if std::io::stdout().is_terminal() => Err(CliError::Usage(
            "the archive holds a private key; redirect the output to a file".to_owned(),
        )),
        Command::DockerContext { endpoint, issue: args } => {
            let name = args.name.clone();
            let issued = issue(client, args, true).await?;
            Ok(write_context(&name, &endpoint, &issued)?)
        }
        Command::Link { name: user } => {
            let attempt = format!("create a link for user {user}");
            let request = pb::IssueCredentialRequest { user, link: true, ..<_>::default() };
            let issued = call(&attempt, users.issue(request)).await?;
            out::note("the link works once, within 15 minutes");
            out::print(&issued.link)
        }
        Command::Revoke { name: user, id } => {
            let request = pb::RevokeCredentialRequest { user, id: id.clone() };
            call("revoke the credential", users.revoke(request)).await?;
            out::print(&id)
        }
        Command::Whoami => {
            let user = call("look up the user", users.who_am_i(pb::WhoAmIRequest {})).await?;
            out::print(&match (user.name.as_str(), stacks_of(&user).as_str()) {
                ("", _) => "control socket (admin)".to_owned(),
                (name, "") => format!("{name} ({})", user.role),
                (name, stacks) => format!("{name} ({} of {stacks})", user.role),
            })
        }
    }
}

fn stacks_of(user: &pb::UserSummary) -> String {
    if user.stacks.is_empty() && !user.preview_stacks.is_empty() {
        return format!("previews of {}", user.preview_stacks.join(", "));
    }
    user.stacks.join(", ")
}

fn describe(credential: &pb::CredentialSummary) -> String {
    let kind = match credential.kind.as_str() {
        "" if credential.certificate => "certificate",
        "" => "token",
        kind => kind,
    };
    let until = Timestamp(credential.expires_at_ns).to_string();
    let expiry = std::time::UNIX_EPOCH + Duration::from_nanos(credential.expires_at_ns);
    let remark = if expiry <= std::time::SystemTime::now() { " (expired)" } else { "" };
    format!("{kind} {} until {until:.10}{remark}", credential.id)
}

async fn issue(
    client: &Client,
    args: IssueArgs,
    certificate: bool,
) -> Result<pb::IssuedCredential> {
    let attempt = format!("create a credential for user {}", args.name);
    let request = pb::IssueCredentialRequest {
        user: args.name,
        certificate,
        link: false,
        lifetime_secs: args.expires.as_secs(),
    };
    let issued = call(&attempt, client.users().issue(request)).await?;
    if let Some(summary) = &issued.summary {
        out::note(&format!("created {}; it cannot be shown again", describe(summary)));
    }
    Ok(issued)
}

/// Writes a Docker context to standard output, in the archive format of `docker context export`.
fn write_context(name: &str, endpoint: &str, issued: &pb::IssuedCredential) -> std::io::Result<()> {
    let meta = json!({
        "Name": name,
        "Metadata": {"Description": format!("swarmd user {name}")},
        "Endpoints": {"docker": {"Host": endpoint, "SkipTLSVerify": false}},
    });

    let mut archive = tar::Builder::new(std::io::stdout().lock());
    for (path, text) in [
        ("meta.json", &meta.to_string()),
        ("tls/docker/ca.pem", &issued.authority),
        ("tls/docker/cert.pem", &issued.certificate),
        ("tls/docker/key.pem", &issued.key),
    ] {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o600);
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, path, text.as_bytes())?;
    }
    archive.into_inner()?.flush()
}

async fn ls(client: &Client, args: &ListArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let wanted = filters.get("name");
    let mut users = call("list users", client.users().list(pb::ListUsersRequest {})).await?.users;
    users.retain(|user| {
        wanted.is_empty() || wanted.iter().any(|prefix| user.name.starts_with(prefix.as_str()))
    });

    let row = |user: pb::UserSummary| {
        let credentials: Vec<_> = user.credentials.iter().map(describe).collect();
        let stacks = stacks_of(&user);
        let fields = [
            ("ID", user.name.clone()),
            ("Name", user.name),
            ("Role", user.role),
            ("Stacks", stacks),
            ("Credentials", credentials.join(", ")),
        ];
        Row::from_iter(fields.map(|(key, value)| (key.to_owned(), value.into())))
    };

    let listing = Listing {
        columns: &[
            ("Name", "NAME"),
            ("Role", "ROLE"),
            ("Stacks", "STACKS"),
            ("Credentials", "CREDENTIALS"),
        ],
        extra: &[("ID", "ID")],
        table: None,
        rows: users.into_iter().map(row).collect(),
    };
    out::list(&listing, args)
}

/// Returns a line for each limit of a quota, with what is used of it.
fn quota_lines(grants: &pb::StackGrants) -> Vec<String> {
    let (quota, used) = (grants.quota.unwrap_or_default(), grants.used.unwrap_or_default());
    let line = |name: &str, used: u64, limit: u64, show: fn(u64) -> String| {
        (limit > 0).then(|| format!("quota {name} {} ({} used)", show(limit), show(used)))
    };
    let cores = |nano: u64| out::human::cpus(nano.try_into().unwrap_or(i64::MAX));
    let lines = [
        line("tasks", used.tasks, quota.tasks, |count| count.to_string()),
        line("cpus", used.nano_cpus, quota.nano_cpus, cores),
        line("memory", used.memory_bytes, quota.memory_bytes, out::human::bytes),
        line("replicated", used.replicated_bytes, quota.replicated_bytes, out::human::bytes),
    ];
    lines.into_iter().flatten().collect()
}

/// Changes the hosts, ports and quota of a stack. Prints the resulting grants and the objects that
/// the stack owns.
///
/// # Errors
/// If the cluster refuses.
pub(crate) async fn grant(client: &Client, args: GrantArgs) -> Result<()> {
    let attempt = format!("change the grants of stack {}", args.stack);

    // This comes first, because it also works for a stack that has never had a deployer.
    let previews::Granted { lines: mut previews, is_whole } =
        previews::grant(client, &args.stack, args.previews).await?;
    if args.disown {
        previews.clear();
    }

    let request = pb::GrantRequest {
        stack: args.stack,
        add_hosts: args.hosts,
        remove_hosts: args.host_rm,
        add_ports: args.ports,
        remove_ports: args.port_rm,
        adopt: args.adopt,
        disown: args.disown,
        add_logins: args.logins,
        remove_logins: args.login_rm,
        quota_tasks: args.quota_tasks,
        quota_nano_cpus: args.quota_cpus,
        quota_memory_bytes: args.quota_memory,
        quota_replicated_bytes: args.quota_replicated,
    };
    if is_whole && request == (pb::GrantRequest { stack: request.stack.clone(), ..<_>::default() })
    {
        return previews.iter().try_for_each(|line| out::print(&out::escape::line(line)));
    }

    let grants = call(&attempt, client.users().grant(request)).await?;
    for warning in &grants.warnings {
        out::note_with_hints(&format!("warning: {warning}"));
    }
    let quota = quota_lines(&grants);
    let hosts = grants.hosts.iter().map(|host| format!("host {host}"));
    let ports = grants.ports.iter().map(|port| format!("port {port}"));
    let logins = grants.logins.iter().map(|service| format!("login {service}"));
    let mut lines =
        hosts.chain(ports).chain(logins).chain(previews).chain(quota).chain(grants.objects);
    lines.try_for_each(|line| out::print(&out::escape::line(&line)))
}
