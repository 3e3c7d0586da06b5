//! Where the services of a deploy can be reached.

use docker_cli::parse::port;
use docker_cli::spec::options;
use manager_client::client::{Client, call};
use manager_client::out::escape;
use types::route::{ANY_HOST, Route, Scheme};
use wire::swarm::v1::{GetIngressRequest, IngressSettings, ListRoutesRequest, RouteStatus};

use super::row::Row;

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
    for row in rows.iter().filter(|row| !row.is_missing()) {
        let specs = row.service.iter().flat_map(|service| &service.spec);
        let own = specs.flat_map(|spec| options::read(spec).0.routes.into_values());
        routes.extend(own.map(|route| (route, row)));
        let endpoints = row.service.iter().flat_map(|service| &service.endpoint);
        let published = endpoints.flat_map(|endpoint| &endpoint.ports);
        ports.extend(published.map(|one| (port::shown(one), row.short.clone())));
    }
    routes.retain(|(route, _)| route.host != ANY_HOST);
    let (settings, statuses) = if routes.is_empty() {
        <_>::default()
    } else {
        Box::pin(ingress(client)).await.unwrap_or_default()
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
        (url(&route, &settings), target)
    });
    let mut all: Vec<_> = urls.chain(ports).collect();
    all.dedup();
    let escaped = all.into_iter().map(|(address, target)| Address {
        address: escape::line(&address),
        target: escape::line(&target),
    });
    escaped.collect()
}

fn url(route: &Route, settings: &IngressSettings) -> String {
    let (scheme, port, usual) = match route.scheme {
        Scheme::Http => ("http", settings.http_port, 80),
        Scheme::Https | Scheme::Both => ("https", settings.https_port, 443),
    };
    if port == usual || port == 0 {
        format!("{scheme}://{}{}", route.host, route.path)
    } else {
        format!("{scheme}://{}:{port}{}", route.host, route.path)
    }
}

/// Returns the settings of the ingress, and the status of all routes.
async fn ingress(client: &Client) -> Option<(IngressSettings, Vec<RouteStatus>)> {
    const ATTEMPT: &str = "read the ingress";
    let mut ingress = client.ingress();
    let status = call(ATTEMPT, ingress.get(GetIngressRequest {})).await;
    let settings = status.ok()?.settings?;
    let routes = call(ATTEMPT, ingress.list_routes(ListRoutesRequest {})).await;
    let (mut routes, mut all) = (routes.ok()?, Vec::new());
    while let Ok(Some(route)) = routes.message().await {
        all.push(route);
    }
    Some((settings, all))
}
