//! Where the services of a deploy can be reached.

use docker_cli::parse::port;
use docker_cli::spec::options;
use manager_client::client::{Client, call};
use manager_client::out::escape;
use types::route::{ANY_HOST, Route, Scheme};
use wire::api::PortConfig;
use wire::swarm::v1::{GetIngressRequest, IngressSettings, ListRoutesRequest, RouteStatus};

use super::row::Row;

/// A URL or a published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub address: String,
    /// The service, and what keeps the address from working.
    pub target: String,
}

/// A route, with the short name of its service.
struct ServiceRoute<'a> {
    route: Route,
    service: &'a str,
}

/// The settings of the ingress, and the status of all routes.
#[derive(Default)]
struct Ingress {
    settings: IngressSettings,
    statuses: Vec<RouteStatus>,
}

/// Returns the URLs of the routes, and then the published ports.
pub(super) async fn addresses(client: &Client, rows: &[Row]) -> Vec<Address> {
    let existing = rows.iter().filter(|row| !row.is_missing());
    let mut routes: Vec<_> = existing.clone().flat_map(routes_with_host).collect();
    routes.sort_by_key(|ServiceRoute { route, .. }| (route.redirect.is_some(), route.address()));

    let ingress = if routes.is_empty() {
        Ingress::default()
    } else {
        read_ingress(client).await.unwrap_or_default()
    };

    let mut addresses: Vec<_> = routes.iter().map(|route| route.to_address(&ingress)).collect();
    addresses.extend(existing.flat_map(published_ports));
    addresses.dedup();

    for Address { address, target } in &mut addresses {
        *address = escape::line(address);
        *target = escape::line(target);
    }
    addresses
}

/// Returns the routes of a service, except those for any host, which have no URL.
fn routes_with_host(row: &Row) -> Vec<ServiceRoute<'_>> {
    let Some(spec) = row.service.as_ref().and_then(|service| service.spec.as_ref()) else {
        return Vec::new();
    };

    let (options, _) = options::read(spec);
    options
        .routes
        .into_values()
        .filter(|route| route.host != ANY_HOST)
        .map(|route| ServiceRoute { route, service: &row.short })
        .collect()
}

fn published_ports(row: &Row) -> Vec<Address> {
    let ports = row.service.as_ref().map(port::of_service).unwrap_or_default();
    let to_address = |published: &PortConfig| {
        let protocol = published.protocol().as_str_name().to_lowercase();
        let key = format!("{}/{protocol}", published.published_port);
        let note = row.progress.as_ref().and_then(|progress| progress.port_notes.get(&key));
        let target =
            note.map_or_else(|| row.short.clone(), |note| format!("{}, {note}", row.short));
        Address { address: port::shown(published), target }
    };
    ports.iter().map(to_address).collect()
}

impl ServiceRoute<'_> {
    fn to_address(&self, ingress: &Ingress) -> Address {
        let mut target = match &self.route.redirect {
            Some(host) => format!("redirects to {host}"),
            None => self.service.to_owned(),
        };

        let status = ingress.statuses.iter().find(|status| status.route == self.route.address());
        for login in status.iter().flat_map(|status| &status.login_services) {
            target += &format!(", login by {login}");
        }
        if let Some(status) = status
            && !status.problem.is_empty()
        {
            target += &format!(" ({})", status.problem);
        }

        Address { address: url(&self.route, &ingress.settings), target }
    }
}

fn url(route: &Route, settings: &IngressSettings) -> String {
    let (scheme, port, default_port) = match route.scheme {
        Scheme::Http => ("http", settings.http_port, 80),
        Scheme::Https | Scheme::Both => ("https", settings.https_port, 443),
    };
    if port == default_port || port == 0 {
        format!("{scheme}://{}{}", route.host, route.path)
    } else {
        format!("{scheme}://{}:{port}{}", route.host, route.path)
    }
}

async fn read_ingress(client: &Client) -> Option<Ingress> {
    const ATTEMPT: &str = "read the ingress";
    let mut ingress = client.ingress();
    let status = call(ATTEMPT, ingress.get(GetIngressRequest {})).await;
    let settings = status.ok()?.settings?;

    let mut stream = call(ATTEMPT, ingress.list_routes(ListRoutesRequest {})).await.ok()?;
    let mut statuses = Vec::new();
    while let Ok(Some(status)) = stream.message().await {
        statuses.push(status);
    }

    Some(Ingress { settings, statuses })
}
