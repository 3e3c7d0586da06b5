//! `ingress …` and `route …`: HTTP and HTTPS on the nodes of the cluster.

pub(crate) mod address;
mod dns;
pub(crate) mod maintenance;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use rpc::Refusal;
use serde_json::{Value, json};
use tokio::time::timeout;
use types::Timestamp;
use wire::swarm::v1::{
    DisableIngressRequest, EnableIngressRequest, GetIngressRequest, IngressSettings, IngressStatus,
    ListRoutesRequest, ProxyStatus, RouteStatus,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::listing::{collect, table};
use crate::out;
use crate::out::listing::ListArgs;
use crate::wait::Wait;

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// How long `enable` waits for the proxies.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Nodes that already run a proxy need this long to report on new settings.
const REPORT_TIME: Duration = Duration::from_secs(2);

/// The timeout for fetching warnings, so that `cluster status` does not hang without a leader.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);
const WARNINGS_MAX: usize = 10;

/// Commands for the ingress.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Serve routes over HTTP and HTTPS, or change the settings; omitted settings are kept
    #[command(visible_alias = "update")]
    Enable(Box<EnableArgs>),
    /// Stop serving routes; settings and certificates are kept
    Disable,
    /// Manage addresses that move to another entry node when their holder fails
    #[command(subcommand)]
    Address(address::Command),
    /// Show the proxy of each node
    Status(ListArgs),
    /// Print the certificate of the local CA, which signs private names and addresses
    Ca,
    /// List routes with their tasks and certificates; the same as route ls
    Routes(ListArgs),
    /// Manage the DNS zones for address records and DNS-01 challenges
    #[command(subcommand)]
    Dns(dns::Command),
}

/// Commands for routes.
#[derive(Debug, Subcommand)]
pub(crate) enum RouteCommand {
    /// List routes with their tasks and certificates
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Show the requests, errors and latency of each route (default: the last 60 intervals)
    History(crate::history::routes::TrafficArgs),
    /// Show the access log of all entry nodes
    Logs(crate::history::routes::AccessLogArgs),
}

/// The settings of the ingress.
#[derive(Debug, Args)]
pub(crate) struct EnableArgs {
    /// Order certificates by ACME with this contact address, and accept the CA's terms of service
    #[arg(long, value_name = "EMAIL")]
    acme_email: Option<String>,
    /// Directory URL of the ACME CA (default: Let's Encrypt; "" turns ACME off)
    #[arg(long, value_name = "URL")]
    acme_directory: Option<String>,
    /// PEM file with the root certificate of a private ACME CA's HTTPS server
    #[arg(long, value_name = "FILE")]
    acme_ca: Option<PathBuf>,
    /// Key ID for the ACME CA's external account binding ("" for none)
    #[arg(long, value_name = "ID")]
    acme_eab_kid: Option<String>,
    /// Secret with the HMAC key of the external account binding
    #[arg(long, value_name = "SECRET")]
    acme_eab_key: Option<String>,
    /// Accept clients only on nodes that match, such as node.labels.edge==true ("" for all nodes)
    #[arg(long, value_name = "CONSTRAINT")]
    constraint: Option<Vec<String>>,
    /// Address or CIDR network of a load balancer whose X-Forwarded headers are kept ("" for none)
    #[arg(long, value_name = "NETWORK", value_delimiter = ',')]
    trusted_proxy: Option<Vec<String>>,
    /// Require a PROXY protocol header from the trusted proxies
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    proxy_protocol: Option<bool>,
    /// Write a line for each request to a file on its entry node
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    access_log: Option<bool>,
    /// Turn the Traefik labels of services into routes
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    traefik_labels: Option<bool>,
    /// Port for HTTP (default 80)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    http_port: Option<u16>,
    /// Port for HTTPS (default 443)
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    https_port: Option<u16>,
}

impl EnableArgs {
    /// Returns the `old` settings with the given flags applied.
    fn apply(self, old: IngressSettings) -> Result<IngressSettings> {
        let clean_list = |given: Vec<String>| {
            let trimmed = given.iter().map(|text| text.trim().to_owned());
            trimmed.filter(|text| !text.is_empty()).collect()
        };

        let begins_acme = self.acme_email.as_ref().is_some_and(|email| !email.is_empty());
        let acme_directory = match self.acme_directory {
            Some(url) => url.trim().to_owned(),
            None if begins_acme && old.acme_directory.is_empty() => LETS_ENCRYPT.to_owned(),
            None => old.acme_directory.clone(),
        };
        let acme_roots = match &self.acme_ca {
            Some(path) => {
                let bytes = std::fs::read(path).map_err(|why| {
                    CliError::Failed(format!("cannot read {}: {why}", path.display()))
                })?;
                text::decode_lossy(&bytes).into_owned()
            }
            None if acme_directory == old.acme_directory => old.acme_roots,
            None => String::new(),
        };

        // A binding belongs to one CA.
        let drops_binding =
            acme_directory != old.acme_directory || self.acme_eab_kid.as_deref() == Some("");
        let binding = |given: Option<String>, old: String| {
            let kept = if drops_binding { String::new() } else { old };
            given.unwrap_or(kept).trim().to_owned()
        };

        Ok(IngressSettings {
            acme_eab_key_id: binding(self.acme_eab_kid, old.acme_eab_key_id),
            acme_eab_secret: binding(self.acme_eab_key, old.acme_eab_secret),
            http_port: self.http_port.map_or(old.http_port, u32::from),
            https_port: self.https_port.map_or(old.https_port, u32::from),
            constraints: self.constraint.map_or(old.constraints, clean_list),
            trusted_proxies: self.trusted_proxy.map_or(old.trusted_proxies, clean_list),
            proxy_protocol: self.proxy_protocol.unwrap_or(old.proxy_protocol),
            access_log: self.access_log.unwrap_or(old.access_log),
            traefik_labels: self.traefik_labels.unwrap_or(old.traefik_labels),
            acme_directory,
            acme_email: self.acme_email.unwrap_or(old.acme_email).trim().to_owned(),
            acme_roots,
        })
    }
}

pub(crate) async fn status(client: &Client) -> Result<IngressStatus> {
    call("read the ingress", client.ingress().get(GetIngressRequest {})).await
}

pub(crate) async fn routes(client: &Client) -> Result<Vec<RouteStatus>> {
    let mut ingress = client.ingress();
    let all = collect(ingress.list_routes(ListRoutesRequest {}));
    call("list the routes", Box::pin(all)).await
}

/// Runs an `ingress` subcommand.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Enable(args) => enable(client, *args).await,
        Command::Disable => {
            let request = DisableIngressRequest {};
            call("disable the ingress", client.ingress().disable(request)).await?;
            out::print("the ingress is disabled")
        }
        Command::Routes(list) => run_route(client, RouteCommand::Ls(list)).await,
        Command::Dns(command) => dns::run(client, command).await,
        Command::Address(command) => address::run(client, command).await,
        Command::Status(list) => show(&status(client).await?, &list),
        Command::Ca => match status(client).await?.local_ca.trim_end() {
            "" => Err(CliError::Failed(
                "the cluster has no local CA\nhint: run `swarmctl ingress enable` first".to_owned(),
            )),
            pem => pem.lines().try_for_each(out::print),
        },
    }
}

async fn enable(client: &Client, args: EnableArgs) -> Result<()> {
    let traefik_labels = args.traefik_labels;
    let settings = args.apply(status(client).await?.settings.unwrap_or_default())?;

    let request = EnableIngressRequest {
        states_external_account: true,
        settings: Some(settings.clone()),
        traefik_labels,
    };
    call("enable the ingress", client.ingress().enable(request)).await?;

    // Wait until every proxy has either started or reported a problem.
    let mut wait = Wait::for_work("the start of the proxies").at_most(START_TIMEOUT);
    Wait::begin().every(REPORT_TIME).pause().await;
    let current = loop {
        let current = wait.ask(|| status(client)).await?;
        if current.nodes.iter().all(|node| node.state != "starting") || !wait.try_again().await {
            break current;
        }
    };

    node_problems(&current).for_each(|text| out::note(&format!("warning: {text}")));
    let count = current.nodes.iter().filter(|node| node.entry && node.state == "ready").count();
    if count == 0 {
        return Err(CliError::Failed(
            "the ingress is enabled, but no entry node is ready\n\
             hint: see `swarmctl ingress status`"
                .to_owned(),
        ));
    }

    let http = settings.http_port;
    let https = settings.https_port;
    let nodes = if count == 1 { "node" } else { "nodes" };
    out::print(&format!("the ingress listens on ports {http} and {https} of {count} {nodes}"))
}

fn node_problems(status: &IngressStatus) -> impl Iterator<Item = String> {
    status.nodes.iter().flat_map(|proxy| {
        let problems = proxy.problems.iter();
        problems.map(|problem| format!("ingress on node {}: {problem}", proxy.node))
    })
}

fn show(status: &IngressStatus, list: &ListArgs) -> Result<()> {
    let settings = status.settings.clone().unwrap_or_default();
    let row = |proxy: &ProxyStatus| -> Value {
        let ports = format!("{}, {}", settings.http_port, settings.https_port);
        // A proxy that works has a problem only if other nodes cannot reach it.
        let is_unreachable = proxy.state == "ready" && !proxy.problems.is_empty();
        json!({
            "ID": proxy.node,
            "Ports": if proxy.entry { ports } else { String::new() },
            "State": if is_unreachable { "unreachable" } else { &proxy.state },
            "Problem": proxy.problems.join("; "),
        })
    };

    let mut nodes: Vec<_> = status.nodes.iter().collect();
    nodes.sort_by_key(|proxy| &proxy.node);
    let columns = &[("ID", "NODE"), ("Ports", "PORTS"), ("State", "STATE"), ("Problem", "PROBLEM")];
    table(columns, nodes.into_iter().map(row), list)?;

    if !status.enabled {
        out::note("the ingress is disabled");
        return Ok(());
    }

    let switch = |is_on| if is_on { "on" } else { "" }.to_owned();
    for (name, value) in [
        ("ACME directory", settings.acme_directory),
        ("ACME email", settings.acme_email),
        ("ACME key ID", settings.acme_eab_key_id),
        ("Constraints", settings.constraints.join(", ")),
        ("Trusted proxies", settings.trusted_proxies.join(", ")),
        ("PROXY protocol", switch(settings.proxy_protocol)),
        ("Access log", switch(settings.access_log)),
    ] {
        if !value.is_empty() {
            out::note(&format!("{name}: {value}"));
        }
    }

    dns::summarize(status);
    maintenance::summarize(status);
    address::summaries(status).for_each(|line| out::note(&line));
    address::warn(address::risks(status));
    Ok(())
}

/// Describes where a route leads, with its weight and its middleware.
fn describe_target(route: &RouteStatus) -> String {
    let is_url = route.target.contains("://");
    let mut target = if counts_tasks(route) || is_url || route.target.is_empty() {
        route.target.clone()
    } else {
        format!("redirect to {}", route.target)
    };
    if let Some(weight) = route.weight {
        target += &format!(", weight {weight}");
    }

    let middleware = route.middlewares.join(", ");
    if middleware.is_empty() {
        target
    } else if target.is_empty() {
        middleware
    } else {
        format!("{target} via {middleware}")
    }
}

/// Returns whether a route leads to a port, or to the published console, which has no service.
fn counts_tasks(route: &RouteStatus) -> bool {
    route.target.starts_with(':') || route.service.is_empty()
}

/// Runs a `route` subcommand.
pub(crate) async fn run_route(client: &Client, command: RouteCommand) -> Result<()> {
    match command {
        RouteCommand::Ls(list) => print_routes(client, list).await,
        RouteCommand::History(args) => crate::history::routes::traffic(client, &args).await,
        RouteCommand::Logs(args) => crate::history::routes::access_log(client, &args).await,
    }
}

async fn print_routes(client: &Client, list: ListArgs) -> Result<()> {
    let row = |route: &RouteStatus| {
        let until = Timestamp(route.not_after_ns).to_string();
        let target = describe_target(route);
        let tasks = if counts_tasks(route) { route.ready_tasks.to_string() } else { String::new() };

        json!({
            "ID": route.route,
            "Service": route.service,
            "Target": target,
            "Login": route.login_services.join(", "),
            "Requests": route.responses.to_string(),
            "Errors": route.errors.to_string(),
            "Tasks": tasks,
            "Certificate": match route.issuer.as_str() {
                "" => "none".to_owned(),
                issuer => format!("{issuer}, until {until:.10}"),
            },
            "Problem": match (route.problem.as_str(), route.last_error.as_str()) {
                (problem, "") => problem.to_owned(),
                ("", error) => format!("a request failed: {error}"),
                (problem, error) => format!("{problem}; a request failed: {error}"),
            },
        })
    };

    let all_columns = &[
        ("ID", "ROUTE"),
        ("Service", "SERVICE"),
        ("Target", "TARGET"),
        ("Tasks", "TASKS"),
        ("Requests", "REQUESTS/MIN"),
        ("Errors", "ERRORS/MIN"),
        ("Certificate", "CERTIFICATE"),
        ("Problem", "PROBLEM"),
        ("Login", "LOGIN SERVICE"),
    ];
    let [without_login @ .., _] = all_columns;

    let routes = routes(client).await?;
    let has_logins = routes.iter().any(|route| !route.login_services.is_empty());
    let columns = if has_logins { all_columns.as_slice() } else { without_login.as_slice() };
    table(columns, routes.iter().map(row), &list)?;
    node_problems(&status(client).await?).for_each(|text| out::note(&format!("warning: {text}")));
    Ok(())
}

/// Returns whether Traefik's labels become routes. A cluster that cannot say is reported by the
/// caller's next request.
pub(crate) async fn serves_traefik_labels(client: &Client) -> Result<bool> {
    match status(client).await {
        Err(error) if error.is_transient() || error.is(Refusal::NoManager) => Ok(false),
        status => Ok(status?.settings.is_some_and(|all| all.traefik_labels)),
    }
}

/// Warns if a new service has routes that nothing serves.
pub(crate) async fn warn_if_disabled(client: &Client, spec: &wire::api::ServiceSpec) {
    let mut labels = spec.annotations.iter().flat_map(|a| a.labels.keys());
    let is_routed = labels.any(|key| key.starts_with(types::route::LABEL_PREFIX));
    if is_routed && status(client).await.is_ok_and(|status| !status.enabled) {
        out::note("warning: the ingress is off; to serve routes, run `swarmctl ingress enable`");
    }
}

/// Warns of proxies and certificates that need attention.
pub(crate) async fn warn(client: &Client) {
    let problems = async {
        let status = status(client).await.ok().filter(|status| status.enabled)?;
        maintenance::summarize(&status);
        address::summaries(&status).for_each(|line| out::note(&line));
        address::warn(address::risks(&status));
        let routes = routes(client).await.ok()?.into_iter().filter(|r| !r.problem.is_empty());
        let routes = routes.map(|route| format!("route {}: {}", route.route, route.problem));
        let zones = dns::problems(&status);
        Some(node_problems(&status).chain(zones).chain(routes).collect::<Vec<_>>())
    };
    let problems = timeout(WARNING_TIMEOUT, Box::pin(problems)).await.ok().flatten();
    for problem in problems.iter().flatten().take(WARNINGS_MAX) {
        out::note(&format!("warning: {problem}"));
    }
}
