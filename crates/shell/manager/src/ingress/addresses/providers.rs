//! Tells providers which node receives the traffic of a floating address.
//!
//! A *provider* is a cloud API or a webhook. Once the holder has configured an address, a [`Job`]
//! calls the provider and records the result in the cluster state. Its [`Schedule`] repeats the
//! call: soon after a failure, and rarely after a success. See `design/floating-addresses.md`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use backoff::Backoff;
use cluster_state::{Change, Draft, State};
use control::ingress::address::{self, NewAddress, addresses_of};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use ingress_entry::eligibility::{is_connected, public_addresses};
use ingress_entry::floating;
use monitoring::webhook::DeliveryError;
use raft_store::ReplicatedStore;
use serde_json::json;
use tokio::time::{Instant, timeout};
use types::ingress::address::{
    AddressState, FloatingAddress, Phase, Provider, ProviderKind, Routing,
};
use types::{Node, NodeId};

use super::affects_addresses;
use super::hetzner::Hetzner;
use crate::controller::{Controller, Next};
use crate::external_url::{Url, unanswered};

/// How often Hetzner's assignment is read back. That also corrects a deposed leader's late call.
const READ_BACK_PERIOD: Duration = Duration::from_secs(60);

/// How often a webhook's request is repeated, so that a fault shows before an emergency does.
const WEBHOOK_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The longest pause that a provider can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(5 * 60);

/// The timeout of all calls for one assignment.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(20);

/// The timeout of [`check`]. It is shorter than that of `swarmctl`, which then shows the cause.
const CHECK_TIMEOUT: Duration = Duration::from_secs(7);

type Result<T> = std::result::Result<T, DeliveryError>;

/// What a provider is told. When this changes, the provider is called immediately.
#[derive(PartialEq)]
struct Subject {
    generation: u64,
    counter: u64,
    provider: Provider,
}

/// The calls for one holder and one version of the provider's settings.
struct Schedule {
    subject: Subject,
    due: Instant,
    backoff: Backoff,
}

/// Calls the providers of floating addresses, with one job at a time for each address.
#[derive(Default)]
pub(crate) struct AddressProviders {
    /// An address is missing while it has a job, which returns its schedule.
    idle: BTreeMap<IpAddr, Schedule>,
    busy: Vec<IpAddr>,
    jobs: FuturesUnordered<BoxFuture<'static, (IpAddr, Schedule)>>,
}

/// Returns the provider of an address, and the holder that it should know about now.
fn provider_and_holder<'a>(
    state: &'a State,
    row: &'a FloatingAddress,
) -> Option<(&'a Provider, NodeId)> {
    // Without a live holder, an operator's own assignment is left alone.
    let holder = row.holder.filter(|id| !state.is_node_lost(*id))?;
    let report = floating::report_of(state, row, holder)?;
    let is_due = matches!(row.phase, Phase::Verifying | Phase::Active);
    let provider = row.provider.as_ref()?;
    (is_due && report.state == AddressState::Holding).then_some((provider, holder))
}

impl Controller for AddressProviders {
    const NAME: &'static str = "providers of floating addresses";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let rows = state.enabled_ingress().map_or(&[][..], |ingress| &ingress.addresses[..]);
        let mut previous = std::mem::take(&mut self.idle);
        let now = Instant::now();

        for row in rows {
            let Some((provider, holder)) = provider_and_holder(&state, row) else {
                continue;
            };
            if self.busy.contains(&row.address) {
                continue;
            }

            let subject = Subject {
                generation: row.generation,
                counter: row.counter,
                provider: provider.clone(),
            };
            let known = previous.remove(&row.address).filter(|known| known.subject == subject);
            let schedule = known.unwrap_or(Schedule { subject, due: now, backoff: RETRY_BACKOFF });
            if schedule.due > now {
                self.idle.insert(row.address, schedule);
                continue;
            }

            let job = Job { state: state.clone(), row: row.clone(), holder };
            self.busy.push(row.address);
            self.jobs.push(Box::pin(job.run(store.clone(), schedule)));
        }

        if rows.iter().all(|row| row.provider.is_none()) {
            return Next::IDLE.or_change(|change| matches!(change, Change::Ingress(_)));
        }
        let due = self.idle.values().map(|schedule| schedule.due).min();
        let next = due.map_or(Next::IDLE, |due| Next::after(due - now));
        next.or_change(affects_addresses)
    }

    /// Drives the jobs until one finishes, and marks its address as idle.
    async fn woken(&mut self) {
        let Some((address, schedule)) = self.jobs.next().await else {
            return std::future::pending().await;
        };
        self.busy.retain(|busy| *busy != address);
        self.idle.insert(address, schedule);
    }
}

/// One attempt to route an address to its holder.
struct Job {
    state: Arc<State>,
    row: FloatingAddress,
    holder: NodeId,
}

impl Job {
    /// Calls the provider, records the result, and returns the schedule of the next call.
    async fn run(self, store: Arc<ReplicatedStore>, mut schedule: Schedule) -> (IpAddr, Schedule) {
        let address = self.row.address;
        let provider = schedule.subject.provider.clone();
        let routed = timeout(ROUTE_TIMEOUT, Box::pin(self.route(&provider))).await;

        let mut routing = self.row.routing.clone();
        let mut pause = match routed.unwrap_or_else(|_| Err(too_slow(&provider))) {
            Ok(unknown_nodes) => {
                let is_routed = !unknown_nodes.contains(&self.holder);
                routing = Routing {
                    confirmed: if is_routed { self.row.counter } else { 0 },
                    error: String::new(),
                    unknown_nodes,
                };
                schedule.backoff.reset();
                match provider.kind {
                    ProviderKind::HetznerCloud => READ_BACK_PERIOD,
                    ProviderKind::Webhook => WEBHOOK_PERIOD,
                }
            }
            Err(error) => {
                tracing::warn!(%address, error = error.message, "cannot route a floating address");
                routing.error = error.message;
                let requested_pause = error.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
                schedule.backoff.next_delay().max(requested_pause)
            }
        };

        let record = |draft: &mut Draft| address::record_routing(draft, &self.row, routing);
        if store.write(record).await.is_err() {
            pause = schedule.backoff.next_delay();
        }

        schedule.due = Instant::now() + pause;
        (address, schedule)
    }

    /// Sends the traffic to the holder. Returns the nodes that the provider does not know.
    async fn route(&self, provider: &Provider) -> Result<Vec<NodeId>> {
        let token = read_token(&self.state, provider)?;
        if provider.kind == ProviderKind::Webhook {
            let url: Url = provider.url.parse().map_err(unanswered)?;
            url.post(self.webhook_body(), token.as_deref()).await?;
            return Ok(Vec::new());
        }

        let api = Hetzner::new(provider, token)?;
        let floating_ip = api.floating_ip(self.row.address).await?;
        let servers = api.servers().await?;

        let server_of = |node: &Node| servers.find(&addresses_of(node));
        let holder = self.state.nodes().get(self.holder);
        if let Some(server) = holder.and_then(|node| server_of(node))
            && floating_ip.server != Some(server)
        {
            api.assign(&floating_ip, server).await?;
            tracing::info!(address = %self.row.address, server, "assigned a floating address");
        }

        let nodes = self.state.nodes().iter();
        let unknown = nodes.filter(|node| server_of(node).is_none());
        Ok(unknown.map(|node| node.id).collect())
    }

    /// The body of a webhook's request.
    fn webhook_body(&self) -> String {
        let node = self.state.nodes().get(self.holder);
        let public = node.map(|node| public_addresses(node)).unwrap_or_default();
        let event = json!({
            "address": self.row.address.to_string(),
            "counter": self.row.counter,
            "cluster_id": self.state.cluster().map(|cluster| cluster.id.to_string()),
            "node": self.state.node_name(self.holder),
            "node_id": self.holder.to_string(),
            "node_address": node.and_then(|node| node.status.ip()).map(|ip| ip.to_string()),
            "public_addresses": public.iter().map(IpAddr::to_string).collect::<Vec<_>>(),
        });
        event.to_string()
    }
}

fn read_token(state: &State, provider: &Provider) -> Result<Option<String>> {
    address::token(state, provider).map_err(|error| unanswered(error.to_string()))
}

fn too_slow(provider: &Provider) -> DeliveryError {
    let name = provider.kind.name();
    unanswered(format!("the provider {name} did not finish in time"))
}

/// Checks the provider of a new address, without moving any traffic.
pub(crate) async fn check(state: &State, new: &NewAddress) -> Result<()> {
    let Some(provider) = &new.provider else {
        return Ok(());
    };
    if provider.kind == ProviderKind::Webhook {
        return provider.url.parse::<Url>().map(drop).map_err(unanswered);
    }

    timeout(CHECK_TIMEOUT, Box::pin(check_hetzner(state, new.address, provider)))
        .await
        .unwrap_or_else(|_| Err(too_slow(provider)))
}

/// Checks that the token may move the Floating IP, and that no foreign server is using it.
async fn check_hetzner(state: &State, address: IpAddr, provider: &Provider) -> Result<()> {
    let api = Hetzner::new(provider, read_token(state, provider)?)?;
    let floating_ip = api.floating_ip(address).await?;
    api.check_write(&floating_ip).await?;
    let servers = api.servers().await?;
    let Some(server) = floating_ip.server else {
        return Ok(());
    };

    let mut rows = state.ingress().into_iter().flat_map(|ingress| &ingress.addresses);
    let is_ours = rows.any(|row| row.address == address && row.phase == Phase::Active);
    // A restored copy lists the original's nodes too, but they are not connected to it.
    let mut connected = state.nodes().iter().filter(|node| is_connected(node));
    if is_ours || connected.any(|node| servers.find(&addresses_of(node)) == Some(server)) {
        return Ok(());
    }

    match servers.name_if_running(server) {
        None => Ok(()),
        Some(name) => Err(unanswered(format!(
            "the Floating IP is assigned to server {name:?}, which is running and is not a \
             connected node of this cluster\nhint: unassign it in the Hetzner Console first"
        ))),
    }
}
