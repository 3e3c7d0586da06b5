//! Lists that several commands read.

use std::collections::BTreeSet;

use tonic::{Response, Status, Streaming};
use wire::api::list_tasks_request::Filters;
use wire::api::{self, Task};
use wire::swarm::v1::{StreamTasksRequest, StreamTasksResponse};

use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};

/// The maximum number of IDs in a filter.
const IDS_MAX: usize = 500;

/// Collects a server stream into a single response.
///
/// # Errors
/// Fails if the stream does.
pub async fn collect<T>(
    opened: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
) -> Result<Response<Vec<T>>, Status> {
    let mut stream = opened.await?.into_inner();
    let mut all = Vec::new();
    while let Some(item) = stream.message().await? {
        all.push(item);
    }
    Ok(Response::new(all))
}

/// Streams the matching tasks to `take`, so that the caller keeps only what it needs. `summary`
/// omits their specs.
///
/// # Errors
/// Fails if the request fails.
pub async fn each_task(
    client: &Client,
    filters: &Filters,
    summary: bool,
    mut take: impl FnMut(Task),
) -> Result<()> {
    let request = StreamTasksRequest { filters: Some(filters.clone()), summary, ..<_>::default() };
    let mut pages = TaskPages::open(client, request).await?;
    while let Some(page) = pages.next().await? {
        page.tasks.into_iter().for_each(&mut take);
    }
    Ok(())
}

/// A paginated stream of tasks.
pub struct TaskPages(Streaming<StreamTasksResponse>);

impl TaskPages {
    const ATTEMPT: &str = "list the tasks";

    /// Opens the stream.
    ///
    /// # Errors
    /// Fails if the request fails.
    pub async fn open(client: &Client, request: StreamTasksRequest) -> Result<Self> {
        let pages = call(Self::ATTEMPT, client.cluster().stream_tasks(request)).await?;
        Ok(Self(pages))
    }

    /// The next page; `None` at the end.
    ///
    /// # Errors
    /// Fails if the stream is interrupted.
    pub async fn next(&mut self) -> Result<Option<StreamTasksResponse>> {
        let stream_error = |status| CliError::call(Self::ATTEMPT, &map_transport_error(status));
        self.0.message().await.map_err(stream_error)
    }
}

/// All tasks that pass the filters; a `summary` leaves their specs out.
///
/// # Errors
/// Fails if the request fails.
pub async fn tasks(client: &Client, filters: &Filters, summary: bool) -> Result<Vec<Task>> {
    let mut tasks = Vec::new();
    each_task(client, filters, summary, |task| tasks.push(task)).await?;
    Ok(tasks)
}

/// Returns a filter for these IDs. With too many IDs, returns an empty filter, which matches all
/// objects.
pub fn by_ids<'a>(ids: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let ids: BTreeSet<_> = ids.into_iter().filter(|id| !id.is_empty()).collect();
    match ids.len() {
        ..=IDS_MAX => ids.into_iter().cloned().collect(),
        _ => Vec::new(),
    }
}

/// The nodes with these ids; all of them if none is given.
///
/// # Errors
/// Fails if the request fails.
pub async fn nodes(client: &Client, ids: Vec<String>) -> Result<Vec<api::Node>> {
    let filters = api::list_nodes_request::Filters { id_prefixes: ids, ..<_>::default() };
    let request = api::ListNodesRequest { filters: Some(filters) };
    let listed = call("list the nodes", client.control().list_nodes(request)).await?;
    Ok(listed.nodes)
}

/// All nodes except the witnesses, which have no engine and never run a task.
///
/// # Errors
/// Fails if the request fails.
pub async fn nodes_for_tasks(client: &Client) -> Result<Vec<api::Node>> {
    nodes(client, Vec::new()).await.map(without_witnesses)
}

fn without_witnesses(mut nodes: Vec<api::Node>) -> Vec<api::Node> {
    nodes.retain(|node| !is_witness(node));
    nodes
}

/// Returns whether a node is a witness.
pub fn is_witness(node: &api::Node) -> bool {
    let annotations = node.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let label = annotations.and_then(|annotations| annotations.labels.get(types::witness::LABEL));
    types::witness::is_marked(&node.id, label)
}

/// Returns a service's lowest-ranked task, without its spec. Skips tasks whose rank is `None`.
///
/// # Errors
/// Fails if the request fails.
pub async fn first_task<R: Ord>(
    client: &Client,
    service_id: &str,
    rank: impl Fn(&Task) -> Option<R>,
) -> Result<Option<Task>> {
    let of_service = Filters { service_ids: vec![service_id.to_owned()], ..Filters::default() };
    let mut first: Option<(R, Task)> = None;
    let compare = |task: Task| {
        let is_first = |rank: &R| first.as_ref().is_none_or(|(lowest, _)| rank < lowest);
        if let Some(rank) = rank(&task).filter(is_first) {
            first = Some((rank, task));
        }
    };
    let omits_specs = true;
    each_task(client, &of_service, omits_specs, compare).await?;
    Ok(first.map(|(_, task)| task))
}

/// The services that pass the filters.
///
/// # Errors
/// Fails if the request fails.
pub async fn services(
    client: &Client,
    filters: api::list_services_request::Filters,
) -> Result<Vec<api::Service>> {
    let mut services = Vec::new();
    each_service(client, filters, |service| services.push(service)).await?;
    Ok(services)
}

/// Streams the matching services to `take`, so that the caller keeps only what it needs.
///
/// # Errors
/// Fails if the request fails.
pub async fn each_service(
    client: &Client,
    filters: api::list_services_request::Filters,
    mut take: impl FnMut(api::Service),
) -> Result<()> {
    const ATTEMPT: &str = "list the services";
    let request = api::ListServicesRequest { filters: Some(filters) };
    let mut stream = call(ATTEMPT, client.cluster().stream_services(request)).await?;
    let stream_error = |status| CliError::call(ATTEMPT, &map_transport_error(status));
    while let Some(service) = stream.message().await.map_err(stream_error)? {
        take(service);
    }
    Ok(())
}

/// The networks that pass the filters.
///
/// # Errors
/// Fails if the request fails.
pub async fn networks(
    client: &Client,
    filters: api::list_networks_request::Filters,
) -> Result<Vec<api::Network>> {
    let request = api::ListNetworksRequest { filters: Some(filters), appdata: None };
    let listed = call("list the networks", client.control().list_networks(request)).await?;
    Ok(listed.networks)
}

/// Lists the configs that match the filters. Their data is omitted.
///
/// # Errors
/// Fails if the request fails.
pub async fn configs(
    client: &Client,
    filters: api::list_configs_request::Filters,
) -> Result<Vec<api::Config>> {
    const ATTEMPT: &str = "list the configs";
    let request = api::ListConfigsRequest { filters: Some(filters) };
    let mut stream = call(ATTEMPT, client.cluster().stream_configs(request)).await?;
    let mut configs = Vec::new();
    let stream_error = |status| CliError::call(ATTEMPT, &map_transport_error(status));
    while let Some(config) = stream.message().await.map_err(stream_error)? {
        configs.push(config);
    }
    Ok(configs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_whose_label_has_its_own_id_is_left_out_as_a_witness() {
        let labelled = |id: &str| {
            let mut node = api::Node { id: id.to_owned(), ..<_>::default() };
            let annotations = node.spec.get_or_insert_default().annotations.get_or_insert_default();
            annotations.labels.insert(types::witness::LABEL.to_owned(), "a".to_owned());
            node
        };
        assert_eq!(without_witnesses(vec![labelled("a"), labelled("b")]), [labelled("b")]);
    }
}
