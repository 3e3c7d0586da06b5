//! Where the services of a deploy can be reached.

use docker_cli::parse::port;
use docker_cli::spec::options;
use manager_client::client::{Client, call};
use manager_client::out::escape;
use wire::swarm::v1::{GetIngressRequest, ListRoutesRequest, RouteStatus};

use super::row::Row;

const HTTPS_PORT: u32 = 443;

/// A URL or a published port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub address: String,
    /// The service, and what keeps the address from working.
    pub target: String,
}

/// Returns the URLs of the routes, and then the published ports.
pub(super) async fn addresses(client: &Client, rows: &[Row]) -> Vec<Address> {
    let (mut routes, mut ports) = (Vec::new(), Vec::new());
    for row in rows {
        let Some(service) = &row.service else {
            continue;
        };
        let specs = service.spec.iter();
        let own = specs.flat_map(|spec| options::read(spec).0.routes.into_values());
        routes.extend(own.map(|route| (route, row)));
        let published = service.endpoint.iter().flat_map(|e| &e.ports);
        ports.extend(published.map(|one| (port::shown(one), row.short.clone())));
    }
    let (https_port, statuses) = match routes.is_empty() {
        true => None,
        false => Box::pin(ingress(client)).await,
    }
    .unwrap_or((HTTPS_PORT, Vec::new()));
    let port = match https_port {
        HTTPS_PORT => String::new(),
        other => format!(":{other}"),
    };
    routes.sort_by_key(|(route, _)| (route.redirect.is_some(), route.address()));
    let urls = routes.into_iter().map(|(route, row)| {
        let mut target = match &route.redirect {
            Some(host) => format!("redirects to {host}"),
            None => row.short.clone(),
        };
        let status = statuses.iter().find(|one| one.route == route.address());
        if let Some(status) = status.filter(|status| !status.problem.is_empty()) {
            target += &format!(" ({})", status.problem);
        }
        (
            format!("https://{}{port}{}", route.host, route.path),
            target,
        )
    });
    urls.chain(ports)
        .map(|(address, target)| Address {
            address: escape::line(&address),
            target: escape::line(&target),
        })
        .collect()
}

/// Returns the ingress's port for HTTPS, and the status of all routes.
async fn ingress(client: &Client) -> Option<(u32, Vec<RouteStatus>)> {
    const ATTEMPT: &str = "read the ingress";
    let mut ingress = client.ingress();
    let status = call(ATTEMPT, ingress.get(GetIngressRequest {})).await;
    let port = status.ok()?.settings?.https_port;
    let routes = call(ATTEMPT, ingress.list_routes(ListRoutesRequest {})).await;
    let (mut routes, mut all) = (routes.ok()?, Vec::new());
    while let Ok(Some(route)) = routes.message().await {
        all.push(route);
    }
    Some((port, all))
}
