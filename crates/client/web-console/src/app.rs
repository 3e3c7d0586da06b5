//! Routes each request to its page, and fetches the page's data.

use std::time::Duration;

use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use manager_client::client::{CALL_TIMEOUT, Client, call, map_transport_error};
use manager_client::error::{CliError, Result};
use manager_client::out::human;
use rpc::Refusal;
use tonic::{Code, Response, Status, Streaming};
use wire::api;
use wire::swarm::v1 as pb;

use crate::actions::Action;
use crate::pages::{Snapshot, cluster, resources, workloads};
use crate::reply::{self, Fields, Reply};
use crate::view::{Cell, Page};
use crate::visitor::{Account, Visitor};
use crate::{problems, streams};

/// The maximum number of tasks to fetch for a page.
const TASKS_MAX: u32 = 2_000;

/// The timeout for optional parts of a page.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);

const READ: &str = "read the cluster state";

const NO_QUORUM: &str = "No quorum. This is what this manager knows, and it may be out of date. \
                         Tasks keep running, but nothing can be changed.";

/// Handles a request with its visitor's permissions.
///
/// The caller must have checked the login, `Host` and `Origin`. Only `POST` changes anything.
pub(crate) async fn respond(visitor: &Visitor, request: Request<Incoming>) -> Reply {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let query = Fields::parse(head.uri.query().unwrap_or_default().as_bytes());
    let answer = match (admit(&visitor.account, path), Action::at(path)) {
        (Err(refusal), _) => Err(refusal),
        (_, Some(action)) if head.method == Method::POST => match Fields::read(body).await {
            Some(form) => Box::pin(action.perform(&visitor.client, &form)).await,
            None => return reply::text(StatusCode::PAYLOAD_TOO_LARGE, "the form is too large"),
        },
        _ if head.method == Method::GET => Box::pin(get(visitor, path, &query)).await,
        _ => return reply::text(StatusCode::METHOD_NOT_ALLOWED, "method not allowed"),
    };
    answer.unwrap_or_else(|error| {
        let (status, notice) = failure(&error);
        let page = Page {
            is_live: head.method == Method::GET && status != StatusCode::FORBIDDEN,
            buttons: vec![Cell::styled("button", "Go to the overview").to("/")],
            account: visitor.account.clone(),
            ..notice
        };
        reply::page(status, &page)
    })
}

fn admit(account: &Account, path: &str) -> Result<()> {
    policy::console_row(path).ok_or_else(|| no_such("page", path))?;
    let why = || Status::permission_denied(format!("your role is {}", account.role()));
    match account.may_use(path) {
        true => Ok(()),
        false => Err(CliError::call("use this page", &why())),
    }
}

/// Returns an error page without navigation, for a visitor who is not logged in.
pub(crate) fn bare_failure(error: &CliError) -> Reply {
    let (status, page) = failure(error);
    reply::page(
        status,
        &Page {
            section: "",
            ..page
        },
    )
}

fn failure(error: &CliError) -> (StatusCode, Page) {
    let mut text = error.to_string();
    let (status, title) = match error {
        _ if error.is(Refusal::Outdated) => {
            text = "It has changed since you opened the form, so nothing was done. Check its \
                    present state, and try again."
                .into();
            (StatusCode::CONFLICT, "The form is out of date")
        }
        _ if error.is_transient() => (
            StatusCode::SERVICE_UNAVAILABLE,
            "The cluster did not answer",
        ),
        CliError::NoSuch { .. } => (StatusCode::NOT_FOUND, "Not found"),
        CliError::Call { code, .. } if *code == Code::PermissionDenied => {
            (StatusCode::FORBIDDEN, "Not allowed")
        }
        _ => (StatusCode::BAD_REQUEST, "That did not work"),
    };
    (status, Page::notice("none", title, text))
}

pub(crate) fn no_such(kind: &'static str, wanted: &str) -> CliError {
    let wanted = wanted.to_owned();
    CliError::NoSuch { kind, wanted }
}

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
    async move {
        tokio::time::timeout(OPTIONAL_TIMEOUT, request?)
            .await
            .ok()?
            .ok()
    }
}

async fn get(visitor: &Visitor, path: &str, query: &Fields) -> Result<Reply> {
    let (client, id) = (&visitor.client, query.get("id"));
    let mut selector = api::LogSelector::default();
    match path {
        "/changes" => return streams::changes(client).await,
        "/logs/task" => selector.task_ids.push(id.into()),
        "/logs/service" => selector.service_ids.push(id.into()),
        _ => {
            let mut snapshot = Box::pin(fetch_snapshot(client, path, id)).await?;
            snapshot.account = visitor.account.clone();
            let mut page = match Action::at(path) {
                Some(action) => Box::pin(action.form(client, &snapshot, query)).await?,
                None => Box::pin(page(client, &mut snapshot, path, id)).await?,
            };
            if !snapshot.status.has_quorum {
                page.banner = NO_QUORUM.into();
                page.buttons.retain(|_| path == "/events");
            }
            page.account = snapshot.account;
            let rest: String = form_urlencoded::byte_serialize(id.as_bytes()).collect();
            page.paginate(
                query.get("page").parse().unwrap_or(1),
                &format!("id={rest}"),
            );
            return Ok(reply::page(StatusCode::OK, &page));
        }
    }
    streams::logs(client, selector).await
}

/// Fetches the connected manager's overview, with the tasks that the page shows.
async fn fetch_snapshot(client: &Client, path: &str, id: &str) -> Result<Snapshot> {
    let mut request = pb::GetOverviewRequest {
        tasks_max: TASKS_MAX,
        with_ended: matches!(path, "/service" | "/task"),
        ..<_>::default()
    };
    match path {
        "/" | "/overview" => {}
        "/stack" => request.stack = id.into(),
        "/service" => request.service = id.into(),
        "/node" => request.node_id = id.into(),
        "/task" => request.task_id = id.into(),
        _ => request.tasks_max = 0,
    }
    let (mut cluster, mut summaries) = (client.cluster(), client.overview());
    let (status, overview) = tokio::try_join!(
        call(READ, cluster.status(pb::StatusRequest {})),
        call(READ, summaries.get(request.clone())),
    )?;
    let mut snapshot = Snapshot {
        now: human::now(),
        status,
        overview,
        ..<_>::default()
    };
    // Some links identify a node by name. The request needs the node's ID, so repeat it.
    let named = snapshot.node(id).filter(|n| path == "/node" && n.id != id);
    if let Some(node) = named {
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
    let (mut usage, mut filter) = (pb::GetUsageRequest::default(), pb::EventFilter::default());
    let mut tail = 10;
    match (path, snapshot.service(id), snapshot.node(id)) {
        ("/service", Some(service), _) => {
            (usage.service_id, usage.tasks_max) = (service.id.clone(), TASKS_MAX);
            filter.services.push(service.name.clone());
        }
        ("/node", _, Some(node)) => {
            (usage.node_id, usage.tasks_max) = (node.id.clone(), TASKS_MAX);
            filter.nodes.push(node.name.clone());
        }
        ("/task", ..) => (usage.task_id, filter.objects) = (id.into(), vec![id.into()]),
        ("/stack", ..) => filter.stacks.push(id.into()),
        ("/events", ..) => {
            (tail, filter.warnings_only) = (1_000, id == "warnings");
            let is_kind = !id.is_empty() && !filter.warnings_only;
            filter.kinds.extend(is_kind.then(|| id.to_owned()));
        }
        _ => {}
    }
    usage.history = true;
    let events = pb::WatchEventsRequest {
        filter: Some(filter),
        tail: Some(tail),
        ..<_>::default()
    };
    let batches = all(client.events().watch(events)).await?;
    snapshot.events = batches.into_iter().flat_map(|batch| batch.events).collect();
    let used = optional(snapshot, async {
        call(READ, client.usage().get(usage)).await
    })
    .await;
    let used = used.unwrap_or_default();
    let readings = used
        .nodes
        .into_iter()
        .chain(used.services)
        .chain(used.tasks);
    snapshot.usage = readings.map(|one| (one.id.clone(), one)).collect();
    snapshot.history = used.history;
    Ok(())
}

async fn page(client: &Client, snapshot: &mut Snapshot, path: &str, id: &str) -> Result<Page> {
    Box::pin(add_usage_and_events(client, snapshot, path, id)).await?;
    let snapshot = &*snapshot;
    Ok(match path {
        "/" | "/overview" => {
            let problems = Box::pin(problems::list(client, snapshot)).await?;
            cluster::overview(
                snapshot,
                problems,
                problems::worst_case(client, snapshot).await,
            )
        }
        "/nodes" => cluster::nodes(snapshot),
        "/node" => cluster::node(
            snapshot,
            snapshot.node(id).ok_or_else(|| no_such("node", id))?,
        ),
        "/events" => cluster::events(snapshot, id),
        "/stacks" => workloads::stacks(snapshot),
        "/stack" if !id.is_empty() => workloads::stack(snapshot, id),
        "/services" => workloads::services(snapshot),
        "/service" => Box::pin(service(client, snapshot, id)).await?,
        "/task" => {
            let task = snapshot.overview.tasks.iter().find(|task| task.id == id);
            let task = task.ok_or_else(|| no_such("task", id))?;
            let request = pb::ExplainRequest {
                task_id: id.into(),
                examples_max: 20,
            };
            let explained = async { call(READ, client.cluster().explain(request)).await };
            workloads::task(snapshot, task, optional(snapshot, explained).await)
        }
        "/networks" | "/volumes" | "/routes" if !snapshot.status.has_quorum => {
            let text = "This list comes from the leader. It returns with the quorum.";
            let mut page = Page::notice("none", "No leader", text);
            page.is_live = true;
            page
        }
        "/networks" => {
            let networks = manager_client::list::networks(client, <_>::default());
            resources::networks(snapshot, Box::pin(networks).await?)
        }
        "/volumes" => {
            let volumes = all(client
                .volumes()
                .list(pb::ListLocalVolumesRequest::default()))
            .await?;
            let mut backups = client.backups();
            let health = all(backups.list_health(pb::ListBackupHealthRequest {})).await?;
            let work = all(backups.list_operations(pb::ListOperationsRequest::default())).await?;
            resources::volumes(snapshot, &volumes, &health, work)
        }
        "/routes" => {
            let ingress = call(READ, client.ingress().get(pb::GetIngressRequest {})).await?;
            resources::routes(snapshot, &ingress, &routes(client).await?)
        }
        _ => return Err(no_such("page", path)),
    })
}

async fn routes(client: &Client) -> Result<Vec<pb::RouteStatus>> {
    all(client.ingress().list_routes(pb::ListRoutesRequest {})).await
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
    let (progress, routes) = tokio::join!(
        optional(snapshot, progress),
        optional(snapshot, routes(client))
    );
    let routes = routes.unwrap_or_default();
    Ok(workloads::service(
        snapshot,
        service,
        progress.flatten(),
        &routes,
    ))
}
