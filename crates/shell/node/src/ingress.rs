//! Runs the node's ingress proxy: watches its routing table, and reports its status.
//!
//! The proxy is a separate process, which outlives the daemon. The loops of [`run`] are connected
//! by watch channels:
//!
//! ```text
//! leader ─> watch_config ─┬─> supervise (the proxy) ──────┬─> send_reports ─> leader
//!                         ├─> floating::run (addresses) ──┘
//!                         └─> Traffic::collect ─> Traffic::report ─> leader
//! ```
//!
//! See `design/ingress.md`.

mod access_log;
pub(crate) mod floating;
mod history;
pub(crate) mod metrics;
mod readiness;
mod tasks;
mod traffic;
mod unreached;
mod visitors;

use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use dataplane::LazyPlane;
use ingress_proxy::metrics::ProxyMetrics;
use ingress_proxy::{Addresses, ProxyConfig, Supervisor};
use ingress_routes::Table;
use rpc::v1::ingress_client::IngressClient;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;
use types::ingress::address::AddressReport;
use wire::swarm::v1::{ProxyReport, WatchProxyTableRequest};

pub(crate) use self::tasks::Tasks;
pub(crate) use self::traffic::Traffic;
use crate::session::{Session, with_each_session};

/// How often the proxy is checked.
const PERIOD: Duration = Duration::from_secs(1);

/// Pause after a proxy could not be started or reached.
const FAILURE_PAUSE: Duration = Duration::from_secs(3);

const TABLE_BYTES_MAX: usize = 128 << 20;

/// The leader's configuration for the proxy. Until one arrives, a running proxy is left unchanged.
#[derive(Clone)]
enum IngressState {
    Unknown,
    Disabled,
    Table(Arc<Table>),
}

/// The directory with the files of the proxies.
pub(crate) fn dir(worker_dir: &Path) -> PathBuf {
    worker_dir.join("proxy")
}

/// Returns the proxy's listen addresses. A node that listens only on loopback also binds its
/// ingress to loopback.
fn proxy_addresses(listen: SocketAddr) -> Addresses {
    let local = Some(listen.ip()).filter(|ip| ip.is_loopback());
    Addresses {
        public: local.unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
        // Other nodes' proxies forward requests to the port after the manager's.
        hop: SocketAddr::new(listen.ip(), listen.port().saturating_add(1)),
    }
}

/// Supervises the proxy until the future is dropped. The proxy process keeps running afterwards.
/// It signals `description_changed` when [`Tasks::unreached`] or [`Tasks::visitors`] has news.
pub(crate) async fn run(
    tasks: Arc<Tasks>,
    listen: SocketAddr,
    plane: Arc<LazyPlane>,
    session: Session,
    description_changed: Arc<Notify>,
) -> ! {
    let (config_tx, config) = watch::channel(IngressState::Unknown);
    let (report_tx, report) = watch::channel(None);
    let (assignments_tx, assignments) = watch::channel(floating::Assignments::default());
    let (floating_tx, floating_reports) = watch::channel(None);

    let watch = |channel| watch_config(channel, &config_tx, floating::Feed(&assignments_tx));
    let send = |channel| send_reports(channel, report.clone(), floating_reports.clone());
    let traffic = &tasks.traffic;
    let note_visitors = |sample: &[ProxyMetrics]| {
        if tasks.visitors.record(sample) {
            description_changed.notify_one();
        }
    };
    let supervision = supervise(
        &tasks,
        proxy_addresses(listen),
        &plane,
        config.clone(),
        &report_tx,
        &description_changed,
    );
    tokio::select! {
        never = with_each_session(session.clone(), watch) => never,
        never = with_each_session(session.clone(), |channel| traffic.report(channel)) => never,
        never = traffic.collect(&tasks.dir, config, note_visitors) => never,
        never = with_each_session(session, send) => never,
        never = floating::run(&tasks.dir, listen.ip(), assignments, &floating_tx) => never,
        never = supervision => never,
    }
}

async fn watch_config(
    channel: Channel,
    config_tx: &watch::Sender<IngressState>,
    feed: floating::Feed<'_>,
) -> Result<(), Status> {
    let mut client = IngressClient::new(channel).max_decoding_message_size(TABLE_BYTES_MAX);
    let mut tables = client.watch(WatchProxyTableRequest {}).await?.into_inner();

    while let Some(message) = tables.message().await? {
        feed.send(message.addresses);
        if message.json.is_empty() {
            config_tx.send_replace(IngressState::Disabled);
        } else if let Ok(table) = serde_json::from_slice(&message.json) {
            config_tx.send_replace(IngressState::Table(Arc::new(table)));
        } else {
            tracing::error!("cannot read the routes; upgrade this node");
        }
    }
    Ok(())
}

async fn send_reports(
    channel: Channel,
    mut proxy_reports: watch::Receiver<Option<ProxyReport>>,
    mut addresses: watch::Receiver<Option<Vec<AddressReport>>>,
) -> Result<(), Status> {
    let mut client = IngressClient::new(channel);
    loop {
        let report = proxy_reports.borrow_and_update().clone();
        let held = addresses.borrow_and_update().clone();
        // A report without the addresses would make the leader move them after each restart.
        if let Some((mut report, held)) = report.zip(held) {
            report.addresses = held.iter().map(Into::into).collect();
            client.report(report).await?;
        }

        let changed = tokio::select! {
            changed = proxy_reports.changed() => changed,
            changed = addresses.changed() => changed,
        };
        if changed.is_err() {
            return Ok(());
        }
    }
}

/// Keeps the proxy process in line with the leader's configuration, and publishes its status.
async fn supervise(
    tasks: &Tasks,
    addresses: Addresses,
    plane: &LazyPlane,
    mut config: watch::Receiver<IngressState>,
    report: &watch::Sender<Option<ProxyReport>>,
    description_changed: &Notify,
) -> ! {
    let set_unreached = |nodes| {
        if tasks.unreached.replace(nodes) {
            description_changed.notify_one();
        }
    };

    let supervisor = Arc::new(Mutex::new(Supervisor::new(tasks.dir.clone(), addresses)));
    loop {
        let current = config.borrow_and_update().clone();
        let IngressState::Table(table) = &current else {
            if matches!(current, IngressState::Disabled) {
                supervisor.lock().unwrap_or_else(PoisonError::into_inner).stop();
                report.send_replace(None);
                set_unreached(Vec::new());
            }
            let _the_sender_outlives_this = config.changed().await;
            continue;
        };

        let wanted = ProxyConfig {
            table: table.clone(),
            addresses: tasks.addresses(table).await,
            tunnel_namespace: plane.tunnel_namespace(),
        };
        let shared = supervisor.clone();
        let reconcile =
            move || shared.lock().unwrap_or_else(PoisonError::into_inner).reconcile(&wanted);
        let outcome =
            tokio::task::spawn_blocking(reconcile).await.unwrap_or_else(|panic| Err(panic.into()));
        let has_failed = outcome.is_err();

        let mut status = report.borrow().clone().unwrap_or_default();
        status.address = addresses.hop.to_string();
        match outcome {
            Ok(found) => {
                status.fingerprint = found.fingerprint;
                status.problems = found.problems;
                set_unreached(found.unreached);
            }
            Err(error) => status.problems = vec![format!("the proxy does not answer: {error}")],
        }

        let has_changed = report.borrow().as_ref() != Some(&status);
        if has_changed {
            for problem in &status.problems {
                tracing::warn!(problem, "the ingress proxy has a problem");
            }
        }
        // Resend an unchanged report if the routing table lacks this node, because the leader
        // forgets all proxies when the ingress is disabled, however briefly.
        if has_changed || !table.peers.contains_key(&table.node) {
            report.send_replace(Some(status));
        }

        if has_failed {
            sleep(FAILURE_PAUSE).await;
        }
        let _either_way = timeout(PERIOD, config.changed()).await;
    }
}
