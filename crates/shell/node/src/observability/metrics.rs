//! Metrics for Prometheus, with SwarmKit's names where it has them.

mod alerts;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::State;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use manager::ReplicatedStore;
use manager::health::Problem;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use types::task_state::ALL_STATES;
use types::{ClusterId, NodeId, NodeState};

use crate::error::NodeError;
use crate::ingress::Traffic;
use crate::prometheus::{gauge, single_gauge};

/// The node that the metrics describe.
#[derive(Clone, Copy)]
pub(crate) struct Subject {
    /// Cluster.
    pub cluster: ClusterId,
    /// Node.
    pub node: NodeId,
}

type StoreWatch = watch::Receiver<Option<Arc<ReplicatedStore>>>;
type ManagerWatch = watch::Receiver<Option<crate::handle::RunningManager>>;

/// The delay after `accept` fails, for example for lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// The maximum number of concurrent connections. At the limit the oldest is closed, so that
/// unauthenticated clients cannot block scrapes by holding connections open.
const CONNECTIONS_MAX: usize = 16;

/// The time limit of a connection, which serves one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Binds the metrics address, if one is configured.
///
/// # Errors
/// If it cannot be listened on.
pub(crate) async fn bind(addr: Option<SocketAddr>) -> Result<Option<TcpListener>, NodeError> {
    let Some(addr) = addr else { return Ok(None) };
    let address_error = |error: std::io::Error| NodeError::Address {
        flag: "--metrics-addr",
        value: addr.to_string(),
        why: error.to_string(),
    };
    TcpListener::bind(addr).await.map(Some).map_err(address_error)
}

/// Serves `/metrics` until it is dropped, which frees the port: the next node of this process may
/// take it at once.
pub(crate) async fn serve(
    listener: Option<TcpListener>,
    subject: Subject,
    store_watch: StoreWatch,
    running_manager: ManagerWatch,
    traffic: Arc<Traffic>,
) -> ! {
    let Some(listener) = listener else {
        std::future::pending::<!>().await;
    };

    let mut readers = VecDeque::<JoinHandle<()>>::new();
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a reader of metrics");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };

        readers.retain(|reader| !reader.is_finished());
        if readers.len() >= CONNECTIONS_MAX
            && let Some(oldest) = readers.pop_front()
        {
            oldest.abort();
            // Wait until its file descriptor is closed.
            let _cancelled = oldest.await;
        }

        let reader = serve_connection(
            stream,
            subject,
            store_watch.clone(),
            running_manager.clone(),
            traffic.clone(),
        );
        readers.push_back(tokio::spawn(reader));
    }
}

async fn serve_connection(
    stream: TcpStream,
    subject: Subject,
    store_watch: StoreWatch,
    running_manager: ManagerWatch,
    traffic: Arc<Traffic>,
) {
    let service = service_fn(move |request| {
        std::future::ready(respond(&request, subject, &store_watch, &running_manager, &traffic))
    });
    let served = hyper::server::conn::http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, served).await {
        tracing::debug!(%error, "a reader of metrics went away");
    }
}

fn respond<B>(
    request: &Request<B>,
    subject: Subject,
    store_watch: &StoreWatch,
    running_manager: &ManagerWatch,
    traffic: &Traffic,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (status, body) = match request.uri().path() {
        "/metrics" => {
            let store = store_watch.borrow().clone();
            let mut text = render(subject, store.as_deref());
            if let (Some(store), Some(running_manager)) = (store, &*running_manager.borrow()) {
                render_health(&mut text, &store, running_manager.voter_progress.problems());
                alerts::render(&mut text, &store.state(), &running_manager.local.alerts);
            }
            crate::ingress::metrics::render(&mut text, traffic);
            (200, text)
        }
        _ => (404, "metrics are at /metrics\n".to_owned()),
    };

    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = http::StatusCode::from_u16(status).unwrap_or_default();
    let kind = http::HeaderValue::from_static("text/plain; version=0.0.4");
    response.headers_mut().insert(http::header::CONTENT_TYPE, kind);
    Ok(response)
}

/// The metrics as text (Prometheus exposition format 0.0.4).
fn render(subject: Subject, store: Option<&ReplicatedStore>) -> String {
    let mut out = String::new();
    let Subject { cluster, node } = subject;
    gauge(
        &mut out,
        "swarm_node_info",
        "Constant 1.",
        [(format!("{{swarm_id=\"{cluster}\",node_id=\"{node}\"}}"), 1)],
    );
    let is_manager = usize::from(store.is_some());
    single_gauge(&mut out, "swarm_node_manager", "1 on managers.", is_manager);

    let Some(store) = store else { return out };
    let is_leader = usize::from(store.leadership().is_some());
    single_gauge(&mut out, "swarm_manager_leader", "1 on the leader.", is_leader);

    let state = store.state();
    render_nodes_and_tasks(&mut out, &state);
    render_objects(&mut out, &state);
    crate::volumes::metrics::render(&mut out, &state);

    let version = usize::try_from(state.version()).unwrap_or(usize::MAX);
    let help = "Transactions applied to the cluster state.";
    single_gauge(&mut out, "swarm_store_version", help, version);
    out
}

fn render_health(out: &mut String, store: &ReplicatedStore, mut problems: Vec<Problem>) {
    problems.extend(store.diverged_since().map(Problem::StateDiverged));
    let kinds = problems.iter().map(|problem| (format!("{{kind=\"{}\"}}", problem.kind()), 1));
    let help = "1 for each problem that this manager has; `swarmctl cluster status` explains it.";
    gauge(out, "swarm_manager_problem", help, kinds);

    let level = store.state().feature_level() as usize;
    single_gauge(out, "swarm_manager_feature_level", "Feature level of the cluster.", level);
}

fn render_nodes_and_tasks(out: &mut String, state: &State) {
    let count_nodes = |wanted: NodeState| {
        let nodes = state.nodes().iter();
        let count = nodes.filter(|node| node.status.state == wanted).count();
        (format!("{{state=\"{}\"}}", wanted.name()), count)
    };
    let states = [NodeState::Unknown, NodeState::Down, NodeState::Ready, NodeState::Disconnected];
    let help = "Nodes by state.";
    gauge(out, "swarm_manager_nodes", help, states.map(count_nodes));

    let live_nodes = state.nodes().iter().filter(|node| node.status.state != NodeState::Down);
    let unhealthy = live_nodes.filter_map(|node| node.conditions().network_problem()).count();
    let help = "Nodes that report a network problem; `swarmctl node ls` tells which.";
    single_gauge(out, "swarm_manager_nodes_network_trouble", help, unhealthy);

    let tasks = ALL_STATES
        .map(|observed| (format!("{{state=\"{observed}\"}}"), state.tasks().count(observed)));
    let help = "Tasks by observed state.";
    gauge(out, "swarm_manager_tasks_total", help, tasks);
}

fn render_objects(out: &mut String, state: &State) {
    for (kind, help, count) in [
        ("services", "Services.", state.services().len()),
        ("networks", "Networks.", state.networks().len()),
        ("secrets", "Secrets.", state.secrets().len()),
        ("configs", "Configs.", state.configs().len()),
    ] {
        let name = format!("swarm_manager_{kind}_total");
        single_gauge(out, &name, help, count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_reports_that_it_is_not_a_manager() {
        let subject = Subject { cluster: ClusterId::MIN, node: NodeId::MIN };
        let text = render(subject, None);
        assert!(text.contains("swarm_node_manager 0\n"));
        assert!(text.lines().all(|l| l.starts_with('#') || l.split(' ').count() == 2));
    }
}
