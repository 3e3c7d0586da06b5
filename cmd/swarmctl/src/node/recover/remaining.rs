//! The end of `cluster recover`: what does not run or answer yet, and the command for each.
//!
//! The report does not change the exit code, which says whether the data is back.

use std::collections::BTreeSet;
use std::time::Duration;

use manager_client::list;
use wire::api::Service;
use wire::api::list_services_request::Filters;
use wire::swarm::v1::{
    AddressStatus, ClusterOverview, GetIngressRequest, GetOverviewRequest, IngressStatus,
    ListGitSourcesRequest, NodeSummary, RouteStatus, ServiceSummary, TaskSummary,
};

use crate::client::{Client, call};
use crate::error::Result;
use crate::out;
use crate::wait::Wait;

/// How long the services may take to start before they are reported.
const START_TIME: Duration = Duration::from_secs(90);

/// How long the leader gets to find a node for a task that is pending.
const PLACEMENT_TIME: Duration = Duration::from_secs(8);

const POLL_PERIOD: Duration = Duration::from_millis(500);
const TASKS_MAX: u32 = 10_000;

/// Something that does not work yet.
#[derive(Debug, PartialEq, Eq)]
struct Remaining {
    what: String,
    hint: String,
}

/// Prints what remains to be done. With `waits`, the services first get time to start.
pub(super) async fn report(client: &Client, waits: bool) {
    match find(client, waits).await {
        Ok(remaining) if remaining.is_empty() => out::note("every service runs"),
        Ok(remaining) => {
            for Remaining { what, hint } in remaining {
                out::note(&format!("warning: {what}"));
                out::note(&format!("hint: {hint}"));
            }
        }
        Err(error) => out::note_with_hints(&format!("warning: {error}")),
    }
    crate::image::lost::warn(client).await;
}

async fn find(client: &Client, waits: bool) -> Result<Vec<Remaining>> {
    let overview = await_services(client, waits).await?;
    let specs = list::services(client, Filters::default()).await?;
    let mut remaining: Vec<_> =
        missing(&overview).map(|service| of_service(service, &overview, &specs)).collect();

    let ingress = call("read the ingress", client.ingress().get(GetIngressRequest {})).await?;
    if ingress.enabled {
        let routes = crate::ingress::routes(client).await?;
        remaining.extend(of_ingress(&ingress, &routes, &overview));
    }

    let request = ListGitSourcesRequest::default();
    let sources = call("list the Git sources", client.git_sources().list(request)).await?.sources;
    for source in sources.iter().filter(|source| source.status == "paused") {
        let stack = &source.stack;
        remaining.push(Remaining {
            what: format!("the Git source of stack {stack} is paused"),
            hint: format!("once the data is right, run `swarmctl git resume {stack}`"),
        });
    }
    Ok(remaining)
}

/// Returns the overview once all services run, or waiting longer is unlikely to help.
async fn await_services(client: &Client, waits: bool) -> Result<ClusterOverview> {
    let mut wait = Wait::begin().every(POLL_PERIOD).at_most(PLACEMENT_TIME);
    let whole = Wait::begin().at_most(START_TIME);
    let mut is_announced = false;
    loop {
        let request = GetOverviewRequest { tasks_max: TASKS_MAX, ..GetOverviewRequest::default() };
        let overview = call("list the services", client.overview().get(request)).await?;

        let is_starting = |service: &ServiceSummary| {
            tasks_of(service, &overview).any(|task| !task.node_id.is_empty())
        };
        if missing(&overview).any(is_starting) {
            wait.extend();
        }

        let is_stuck = wait.is_over() || whole.is_over();
        if !waits || is_stuck || missing(&overview).next().is_none() {
            return Ok(overview);
        }
        if !std::mem::replace(&mut is_announced, true) {
            out::note("waiting for the services to start");
        }
        wait.pause().await;
    }
}

/// Returns the services that run fewer tasks than they should.
fn missing(overview: &ClusterOverview) -> impl Iterator<Item = &ServiceSummary> {
    overview.services.iter().filter(|service| {
        service.running < service.desired && !service.has_finished && !service.mode.contains("job")
    })
}

/// Returns the tasks of a service that should run, and do not yet.
fn tasks_of<'a>(
    service: &'a ServiceSummary,
    overview: &'a ClusterOverview,
) -> impl Iterator<Item = &'a TaskSummary> {
    let tasks = overview.tasks.iter().filter(|task| task.service == service.name);
    tasks.filter(|task| {
        !task.lost && task.state != "running" && matches!(&*task.desired_state, "ready" | "running")
    })
}

fn of_service(
    service: &ServiceSummary,
    overview: &ClusterOverview,
    specs: &[Service],
) -> Remaining {
    let ServiceSummary { name, running, desired, .. } = service;
    let has_lost_task = overview.tasks.iter().any(|task| task.lost && task.service == *name);
    let cause = match tasks_of(service, overview).next() {
        Some(task) if task.error.is_empty() => format!(": a task is {}", task.state),
        Some(task) => format!(": {}", task.error),
        None if has_lost_task => ": no other node can take over from a lost one".to_owned(),
        None => String::new(),
    };

    let nodes: Vec<_> = ready_nodes(overview).collect();
    let spec = specs.iter().find(|spec| spec.id == service.id);
    let placement = spec.and_then(|spec| spec.spec.as_ref()?.task.as_ref()?.placement.as_ref());
    let constraints = placement.map_or(&[][..], |placement| &placement.constraints);

    let hint = match (missing_label(constraints, &nodes), nodes.first()) {
        (Some(label), Some(node)) => format!(
            "no node has its label; add it with `swarmctl node update --label-add {label} {}`",
            node.name
        ),
        _ => format!("`swarmctl task explain {name}` shows the cause"),
    };
    Remaining { what: format!("service {name} runs {running} of {desired} tasks{cause}"), hint }
}

fn ready_nodes(overview: &ClusterOverview) -> impl Iterator<Item = &NodeSummary> {
    overview.nodes.iter().filter(|node| node.state == "ready" && node.availability == "active")
}

/// Returns a label as `KEY=VALUE` that a constraint requires, and that none of the nodes has.
fn missing_label(constraints: &[String], nodes: &[&NodeSummary]) -> Option<String> {
    constraints.iter().find_map(|constraint| {
        let (key, value) = constraint.trim().strip_prefix("node.labels.")?.split_once("==")?;
        let (key, value) = (key.trim(), value.trim());

        // A pattern or a soft constraint does not say which label is needed.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
        let has_label = |node: &&NodeSummary| {
            node.labels.get(key).is_some_and(|found| found.eq_ignore_ascii_case(value))
        };
        (value.chars().all(is_plain) && !nodes.iter().any(has_label))
            .then(|| format!("{key}={value}"))
    })
}

fn of_ingress(
    ingress: &IngressStatus,
    routes: &[RouteStatus],
    overview: &ClusterOverview,
) -> Vec<Remaining> {
    let mut remaining: Vec<_> = ingress.addresses.iter().filter_map(of_address).collect();

    for zone in ingress.dns_zones.iter().filter(|zone| zone.manages_records && zone.paused) {
        let name = &zone.name;
        remaining.push(Remaining {
            what: format!("the records of DNS zone {name} still point to the lost nodes"),
            hint: format!("correct them with `swarmctl ingress dns add {name} --manage-records`"),
        });
    }

    let status = || "`swarmctl ingress status` lists the proxies".to_owned();
    let entry_nodes = || ingress.nodes.iter().filter(|proxy| proxy.entry && proxy.state != "down");
    if entry_nodes().next().is_none() {
        let what = "no node that is up is an entry node, so no route answers".to_owned();
        remaining.push(Remaining { what, hint: status() });
    }
    for proxy in entry_nodes().filter(|proxy| proxy.state == "failing") {
        let what = format!("the proxy of node {}: {}", proxy.node, proxy.problems.join("; "));
        remaining.push(Remaining { what, hint: status() });
    }

    // A floating address keeps the records valid, and a managed zone corrects them.
    let unmanaged = routes.iter().filter(|route| route.dns_addresses.is_empty());
    let hosts: BTreeSet<_> = unmanaged.filter_map(|route| host_of(&route.route)).collect();
    let is_entry = |node: &&NodeSummary| entry_nodes().any(|proxy| proxy.node == node.name);
    let addresses: Vec<_> =
        overview.nodes.iter().filter(is_entry).map(|node| node.address.as_str()).collect();
    if ingress.addresses.is_empty() && !hosts.is_empty() && !addresses.is_empty() {
        remaining.push(Remaining {
            what: format!(
                "DNS may still lead {} to the lost nodes",
                Vec::from_iter(hosts).join(", ")
            ),
            hint: format!("point the records to the machines at {}", addresses.join(", ")),
        });
    }
    remaining
}

/// Returns the host in the name of a route, unless the route is for any host.
fn host_of(route: &str) -> Option<&str> {
    let host = route.trim_start_matches("http://").split(['/', ' ']).next()?;
    (host != types::route::ANY_HOST).then_some(host)
}

fn of_address(status: &AddressStatus) -> Option<Remaining> {
    let AddressStatus { address, provider, state, problem, .. } = status;
    if problem.is_empty() {
        return None;
    }

    let resume = format!("resume it with `swarmctl ingress address add {address}`");
    let hint = match (state.as_str(), provider.as_str()) {
        ("paused", "") => resume,
        ("paused", _) => format!("{resume}, --provider {provider} and its other flags"),
        _ => status.hint.clone(),
    };
    Some(Remaining { what: format!("floating address {address}: {problem}"), hint })
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::{DnsZone, ProxyStatus};

    use super::*;

    #[test]
    fn only_a_plain_label_that_no_node_has_is_missing() {
        let labels = [("disk".to_owned(), "SSD".to_owned())].into();
        let node = NodeSummary { labels, ..NodeSummary::default() };
        for (constraint, expected) in [
            ("node.labels.web == true", Some("web=true")),
            ("node.labels.disk==ssd", None),
            ("node.labels.web==~true", None),
            ("node.labels.web==*", None),
            ("node.labels.web!=true", None),
            ("node.hostname==old", None),
        ] {
            let found = missing_label(&[constraint.to_owned()], &[&node]);
            assert_eq!(found.as_deref(), expected, "{constraint}");
        }
    }

    #[test]
    fn whatever_keeps_visitors_away_is_named() {
        let new = NodeSummary { name: "new".into(), address: "192.0.2.9".into(), ..<_>::default() };
        let overview = ClusterOverview { nodes: vec![new], ..ClusterOverview::default() };
        let routes = [RouteStatus { route: "shop.example/api".into(), ..RouteStatus::default() }];
        let hints = |ingress: &IngressStatus| -> Vec<String> {
            of_ingress(ingress, &routes, &overview).into_iter().map(|found| found.hint).collect()
        };

        let mut ingress = IngressStatus::default();
        assert!(hints(&ingress)[0].contains("ingress status"));

        let state = "ready".to_owned();
        ingress.nodes.push(ProxyStatus {
            node: "new".into(),
            entry: true,
            state,
            problems: vec![],
        });
        assert_eq!(hints(&ingress), ["point the records to the machines at 192.0.2.9"]);

        ingress.addresses.push(AddressStatus {
            address: "192.0.2.1".into(),
            state: "paused".into(),
            problem: "it does not move".into(),
            ..AddressStatus::default()
        });
        let name = "example".to_owned();
        ingress.dns_zones.push(DnsZone {
            name,
            manages_records: true,
            paused: true,
            ..<_>::default()
        });
        let [address, zone] = &hints(&ingress)[..] else { panic!("{:?}", hints(&ingress)) };
        assert!(address.contains("address add 192.0.2.1") && zone.contains("dns add example"));
    }
}
