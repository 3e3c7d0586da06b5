//! Fetches the data of each page.

pub(crate) mod applications;
mod history;

use std::collections::BTreeSet;
use std::time::Duration;

use manager_client::client::{CALL_TIMEOUT, Client, call, map_transport_error};
use manager_client::error::{CliError, Result};
use manager_client::out::human;
use manager_client::{operation, worst_case};
use tonic::{Response, Status, Streaming};
use wire::api;
use wire::swarm::v1 as pb;

use crate::app::no_such;
use crate::pages::routes::Ingress;
use crate::pages::volumes::Storage;
use crate::pages::{
    Snapshot, attempts, cluster, networks, operations, problems, releases, routes, services,
    stacks, suspects, tasks, volumes,
};
use crate::reply::Fields;
use crate::shell;
use crate::view::{Freshness, Page, Part};

/// The maximum number of tasks to fetch for a page.
pub(crate) const TASKS_MAX: u32 = 2_000;

/// The timeout for optional parts of a page.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The most stacks whose releases one page fetches to explain failures.
const FAILING_STACKS_MAX: usize = 20;

pub(crate) const READ: &str = "read the cluster state";

/// All messages of a stream.
pub(crate) async fn all<T>(
    opened: impl Future<Output = Result<Response<Streaming<T>>, Status>>,
) -> Result<Vec<T>> {
    let mut stream = call(READ, opened).await?;
    let mut messages = Vec::new();
    loop {
        let next = tokio::time::timeout(CALL_TIMEOUT, stream.message()).await;
        match next.unwrap_or_else(|_| Err(Status::unavailable("no answer in time"))) {
            Ok(Some(message)) => messages.push(message),
            Ok(None) => return Ok(messages),
            Err(status) => return Err(CliError::call(READ, &map_transport_error(status))),
        }
    }
}

/// Fetches optional data from the leader. Returns `None` on an error, a timeout or quorum loss.
pub(crate) fn optional<T>(
    snapshot: &Snapshot,
    request: impl Future<Output = Result<T>>,
) -> impl Future<Output = Option<T>> {
    let request = snapshot.status.has_quorum.then(|| Box::pin(request));
    async move { tokio::time::timeout(OPTIONAL_TIMEOUT, request?).await.ok()?.ok() }
}

/// Fetches the connected manager's overview, with the tasks that the page shows.
pub(crate) async fn snapshot(client: &Client, path: &str, id: &str) -> Result<Snapshot> {
    let mut request = pb::GetOverviewRequest {
        tasks_max: TASKS_MAX,
        with_ended: matches!(path, "/service" | "/task" | shell::PATH),
        ..<_>::default()
    };
    match path {
        "/" | "/overview" => {}
        "/stack" => request.stack = id.into(),
        "/service" => request.service = id.into(),
        "/node" => request.node_id = id.into(),
        "/task" | shell::PATH => request.task_id = id.into(),
        _ => request.tasks_max = 0,
    }

    let mut cluster = client.cluster();
    let mut summaries = client.overview();
    let (status, overview) = tokio::try_join!(
        call(READ, cluster.status(pb::StatusRequest {})),
        call(READ, summaries.get(request.clone())),
    )?;
    let mut snapshot = Snapshot { now: human::now(), status, overview, ..<_>::default() };

    // Some links identify a node by name. The request needs the node's ID, so repeat it.
    if path == "/node"
        && let Some(node) = snapshot.node(id)
        && node.id != id
    {
        request.node_id.clone_from(&node.id);
        snapshot.overview = call(READ, summaries.get(request)).await?;
    }
    Ok(snapshot)
}

/// Adds the resource usage and the events of the page's object.
async fn add_usage_and_events(
    client: &Client,
    snapshot: &mut Snapshot,
    path: &str,
    id: &str,
) -> Result<()> {
    let mut usage = pb::GetUsageRequest::default();
    let mut filter = pb::EventFilter::default();
    let mut tail = 10;
    match (path, snapshot.service(id), snapshot.node(id)) {
        ("/service", Some(service), _) => {
            usage.service_id = service.id.clone();
            usage.tasks_max = TASKS_MAX;
            filter.services.push(service.name.clone());
        }
        ("/node", _, Some(node)) => {
            usage.node_id = node.id.clone();
            usage.tasks_max = TASKS_MAX;
            filter.nodes.push(node.name.clone());
        }
        ("/task", ..) => {
            usage.task_id = id.into();
            filter.objects.push(id.into());
        }
        ("/stack", ..) => filter.stacks.push(id.into()),
        ("/events", ..) => {
            tail = 1_000;
            if id == "warnings" {
                filter.warnings_only = true;
            } else if !id.is_empty() {
                filter.kinds.push(id.to_owned());
            }
        }
        ("/" | "/overview" | "/nodes" | "/services", ..) => {}
        _ => return Ok(()),
    }
    usage.history = true;

    let events =
        pb::WatchEventsRequest { filter: Some(filter), tail: Some(tail), ..<_>::default() };
    let batches = all(client.events().watch(events)).await?;
    snapshot.events = batches.into_iter().flat_map(|batch| batch.events).collect();

    let read_usage = async { call(READ, client.usage().get(usage)).await };
    let used = optional(snapshot, read_usage).await.unwrap_or_default();
    let readings = used.nodes.into_iter().chain(used.services).chain(used.tasks);
    snapshot.usage = readings.map(|reading| (reading.id.clone(), reading)).collect();
    snapshot.history = used.history;
    snapshot.disks = used.disks;
    Ok(())
}

/// Adds the routes, on which the health of services depends, and the releases of failing stacks.
async fn add_health(client: &Client, snapshot: &mut Snapshot) {
    snapshot.ingress = optional(snapshot, ingress(client)).await.unwrap_or_default();

    let services = snapshot.overview.services.iter();
    let failing =
        services.filter(|service| !service.stack.is_empty() && snapshot.is_failing(service));
    let stacks: BTreeSet<_> = failing.map(|service| service.stack.clone()).collect();

    let mut reads = Vec::new();
    for stack in stacks.iter().take(FAILING_STACKS_MAX) {
        reads.push(optional(snapshot, list_releases(client, stack)));
    }
    let releases = futures_util::future::join_all(reads).await;
    snapshot.releases_of_failing =
        stacks.into_iter().zip(releases.into_iter().map(Option::unwrap_or_default)).collect();
}

/// Fetches the rest of a page's data, and builds the page.
pub(crate) async fn page(
    client: &Client,
    snapshot: &mut Snapshot,
    path: &str,
    query: &Fields,
) -> Result<Page> {
    let id = query.get("id");
    add_usage_and_events(client, snapshot, path, id).await?;
    if matches!(path, "/" | "/overview" | "/stacks" | "/stack" | "/services" | "/service") {
        add_health(client, snapshot).await;
    }
    if matches!(path, "/" | "/overview" | "/stacks" | "/stack") {
        let stack = if path == "/stack" { id } else { "" };
        applications::add(client, snapshot, stack).await;
    }
    if matches!(path, "/" | "/overview") {
        return overview(client, snapshot).await;
    }
    let snapshot = &*snapshot;

    Ok(match path {
        "/nodes" => cluster::nodes(snapshot),
        "/node" => node(client, snapshot, id).await?,
        "/events" => cluster::events(snapshot, id),
        "/history" => history::charts(client, snapshot, query).await?,
        "/logs" => history::logs(client, query).await,
        "/stacks" => stacks::list(snapshot, &snapshot.ingress),
        "/stack" if !id.is_empty() => stack(client, snapshot, id).await?,
        "/services" => services::list(snapshot),
        "/service" => service(client, snapshot, id).await?,
        "/task" => task(client, snapshot, id).await?,
        shell::PATH => tasks::shell(snapshot.task(id).ok_or_else(|| no_such("task", id))?),
        _ if !snapshot.status.has_quorum => {
            let text = "This page comes from the leader. It returns with the quorum.";
            Page { freshness: Freshness::Live, ..Page::notice("none", "No leader", text) }
        }
        _ => page_of_leader(client, snapshot, path, query).await?,
    })
}

async fn page_of_leader(
    client: &Client,
    snapshot: &Snapshot,
    path: &str,
    query: &Fields,
) -> Result<Page> {
    let id = query.get("id");
    Ok(match path {
        "/networks" => {
            let listing = manager_client::list::networks(client, <_>::default());
            networks::list(snapshot, listing.await?)
        }
        "/stack/attempt" => {
            let branch = query.get("branch");
            let page = attempts::one(snapshot, &git_source(client, id).await?, branch);
            page.ok_or_else(|| no_such("deploy", if branch.is_empty() { id } else { branch }))?
        }
        "/volumes" => volumes::list(snapshot, &storage_with_removed(client, "").await?),
        "/volume" if !id.is_empty() => {
            let storage = storage_with_removed(client, id).await?;
            volumes::one(snapshot, id, &storage).ok_or_else(|| no_such("volume", id))?
        }
        "/operation" => operations::one(snapshot, &one_operation(client, id).await?),
        "/routes" => routes::list(snapshot, &ingress(client).await?),
        "/release" => {
            let number = query.number("number")?;
            let kept = list_releases(client, id).await?;
            let release = kept
                .iter()
                .find(|release| release.number == number)
                .ok_or_else(|| no_such("release", query.get("number")))?;
            let is_applied =
                releases::applied(&kept).is_some_and(|applied| applied.number == number);
            let is_ruled_out = is_applied || suspects::was_undone(&kept, release);
            releases::one(snapshot, release, is_ruled_out, &compare(client, id, 0, number).await?)
        }
        _ => return Err(no_such("page", path)),
    })
}

async fn ingress(client: &Client) -> Result<Ingress> {
    let mut first = client.ingress();
    let mut second = client.ingress();
    let (status, routes) = tokio::try_join!(
        call(READ, first.get(pb::GetIngressRequest {})),
        all(second.list_routes(pb::ListRoutesRequest {})),
    )?;
    Ok(Ingress { status, routes })
}

/// Fetches one volume with its backups and operations, or all of them if `name` is empty.
async fn storage(client: &Client, name: &str) -> Result<Storage> {
    let request = pb::ListLocalVolumesRequest { name: name.to_owned(), ..<_>::default() };
    let mut listed = client.volumes();
    let mut health = client.backups();
    let (volumes, mut backups, mut operations) = tokio::try_join!(
        all(listed.list(request)),
        all(health.list_health(pb::ListBackupHealthRequest {})),
        operation::list(client, ""),
    )?;
    backups.retain(|one| name.is_empty() || one.volume == name);
    operations.retain(|one| name.is_empty() || one.volume == name);
    Ok(Storage { volumes, backups, operations, removed: Vec::new() })
}

/// Like [`storage`], with the removed volumes that can come back.
async fn storage_with_removed(client: &Client, name: &str) -> Result<Storage> {
    let mut volumes = client.volumes();
    let list_removed = all(volumes.list_removed(pb::ListRemovedVolumesRequest {}));
    let (storage, removed) = tokio::join!(storage(client, name), list_removed);

    let mut removed = removed?;
    removed.retain(|volume| name.is_empty() || volume.name == name);
    Ok(Storage { removed, ..storage? })
}

pub(crate) async fn one_operation(client: &Client, id: &str) -> Result<pb::OperationStatus> {
    let hint = "a list of backups is kept for 10 minutes; list them again on the volume's page";
    let found = match id {
        "" => Vec::new(),
        _ => (operation::list(client, id).await)
            .map_err(|error| error.with_hint(tonic::Code::NotFound, hint))?,
    };
    (found.into_iter().next()).ok_or_else(|| no_such("operation", id))
}

/// Lists the Git source of a stack, or all sources if `stack` is empty.
pub(crate) async fn git_sources(client: &Client, stack: &str) -> Result<Vec<pb::GitSource>> {
    let request = pb::ListGitSourcesRequest { stack: stack.to_owned() };
    Ok(call(READ, client.git_sources().list(request)).await?.sources)
}

pub(crate) async fn git_source(client: &Client, stack: &str) -> Result<pb::GitSource> {
    let sources = git_sources(client, stack).await?;
    let source = sources.into_iter().find(|source| source.stack == stack);
    source.ok_or_else(|| no_such("Git source", stack))
}

/// Lists the kept releases of a stack, newest first.
pub(crate) async fn list_releases(client: &Client, stack: &str) -> Result<Vec<pb::Release>> {
    let stack = stack.to_owned();
    let request = pb::ListReleasesRequest { stack };
    Ok(call(READ, client.releases().list(request)).await?.releases)
}

pub(crate) async fn compare(
    client: &Client,
    stack: &str,
    from: u64,
    to: u64,
) -> Result<pb::CompareReleasesResponse> {
    let stack = stack.to_owned();
    let request = pb::CompareReleasesRequest { stack, from, to };
    call(READ, client.releases().compare(request)).await
}

/// Fetches a service with its current and previous specs.
pub(crate) async fn specs(client: &Client, id: &str) -> Result<api::Service> {
    manager_client::resolve::service(client, id).await
}

pub(crate) async fn recovery_plan(
    client: &Client,
    request: &pb::RecoveryRequest,
) -> Result<pb::RecoveryPlan> {
    let mut service = client.node_loss();
    call("plan the recovery", service.plan_recovery(request.clone())).await
}

async fn overview(client: &Client, snapshot: &mut Snapshot) -> Result<Page> {
    let request = pb::ListProblemsRequest {};
    let listed = call("list the problems", client.alerts().list_problems(request)).await?;
    snapshot.muted_secs.extend(listed.muted_secs);
    let snapshot = &*snapshot;

    let worst_case =
        if snapshot.status.has_quorum { worst_case::of(client, "").await } else { None };
    let problems = problems::grouped(snapshot, &listed.problems);
    let mut page = cluster::overview(snapshot, problems, worst_case);

    // The notice follows the problems and the applications.
    let mut alerts = client.alerts();
    let newer = call(READ, alerts.list_newer_images(pb::ListNewerImagesRequest {}));
    let newer = optional(snapshot, newer).await.unwrap_or_default();
    let is_first = |part: &&Part| matches!(part, Part::Problems(_) | Part::Table(_));
    let index = page.parts.iter().take_while(is_first).count();
    page.parts.splice(index..index, crate::pages::newer_images::remarks(&newer.images));
    Ok(page)
}

async fn stack(client: &Client, snapshot: &Snapshot, name: &str) -> Result<Page> {
    let releases = optional(snapshot, list_releases(client, name)).await.unwrap_or_default();
    let has_services = snapshot.services_of(name).next().is_some();
    let has_origin = snapshot.git_source(name).is_some() || !snapshot.previews.is_empty();
    if !has_services && releases.is_empty() && !has_origin {
        return Err(no_such("stack", name));
    }

    let unknown = Storage::default();
    let storage = snapshot.storage.as_ref().unwrap_or(&unknown);
    let mut page = stacks::one(snapshot, name, &snapshot.ingress, &releases, storage);

    if has_services
        && snapshot.status.has_quorum
        && let Some(verdict) = worst_case::of(client, name).await.and_then(|worst| worst.verdict)
    {
        stacks::add_verdict(&mut page, &verdict);
    }
    Ok(page)
}

async fn service(client: &Client, snapshot: &Snapshot, id: &str) -> Result<Page> {
    let service = snapshot.service(id).ok_or_else(|| no_such("service", id))?;
    let request = pb::WatchServiceRequest {
        service_id: service.id.clone(),
        tasks_max: 1,
        until_settled: false,
    };

    let progress = async {
        if !snapshot.account.seems_to_own(&service.name) {
            return Ok(None);
        }
        let mut stream = call(READ, client.cluster().watch_service(request)).await?;
        stream.message().await.map_err(|e| CliError::call(READ, &e))
    };

    let (progress, specs) =
        tokio::join!(optional(snapshot, progress), optional(snapshot, specs(client, &service.id)),);

    let spec = specs.and_then(|specs| specs.spec);
    Ok(services::one(snapshot, service, progress.flatten(), &snapshot.ingress, spec.as_ref()))
}

async fn task(client: &Client, snapshot: &Snapshot, id: &str) -> Result<Page> {
    let task = snapshot.task(id).ok_or_else(|| no_such("task", id))?;
    let request = pb::ExplainRequest { task_id: id.into(), examples_max: 20 };
    let explained = async { call(READ, client.cluster().explain(request)).await };
    Ok(tasks::one(snapshot, task, optional(snapshot, explained).await))
}

async fn node(client: &Client, snapshot: &Snapshot, id: &str) -> Result<Page> {
    let node = snapshot.node(id).ok_or_else(|| no_such("node", id))?;
    if node.state == "ready" || !snapshot.account.may_use("/node/recover") {
        return Ok(cluster::node(snapshot, node, None, &[]));
    }
    let request = pb::RecoveryRequest { node_id: node.id.clone(), ..<_>::default() };
    let (plan, operations) = tokio::join!(
        optional(snapshot, recovery_plan(client, &request)),
        optional(snapshot, operation::list(client, "")),
    );
    let operations = operations.unwrap_or_default();
    Ok(cluster::node(snapshot, node, plan.as_ref(), &operations))
}
