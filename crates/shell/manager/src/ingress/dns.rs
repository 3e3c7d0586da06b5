//! The leader's controller for DNS records. The rules are in `ingress_entry::records`.
//!
//! The [`Keeper`] plans two kinds of job: a *pass* brings one zone up to date at its provider, and
//! *probes* test whether addresses accept connections. Jobs run in the background, and their
//! results return to the keeper. See `design/dns-records.md`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, Draft, State};
use control::ingress::dns as rules;
use futures_util::future::join_all;
use ingress_dns::{Client, Error, run_pass};
use ingress_entry::records::{self, Goal, Keeper, Outcome, Pass, Report};
use ingress_rules::credentials;
use raft_store::{ReplicatedStore, clock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;
use types::NodeId;
use types::ingress::dns::{Provider, ZoneAccess};
use wire::swarm::v1 as pb;

use crate::controller::{Controller, Next};
use crate::services::control_api::status::error_status;

/// The maximum delay between plans, because the wall clock may jump.
const RECHECK_PERIOD: Duration = Duration::from_secs(60);

const DEBOUNCE: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a command waits for the provider. `swarmctl` waits a little longer.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(50);

/// Returns the client for a zone.
pub(super) fn client(state: &State, zone: &str, access: &ZoneAccess) -> Result<Client, Error> {
    let name = &access.credentials;
    let content = credentials::read(state, name).map_err(Error::of_zone)?;
    let text = match access.provider {
        Provider::Rfc2136 => text::decode_lossy(content.expose()).into_owned(),
        Provider::Cloudflare | Provider::Hetzner => credentials::token(content.expose())
            .map_err(|why| Error::of_zone(format!("secret {name:?} {why}")))?,
    };
    Ok(Client::new(zone, access, &text)?.with_hosts(records::routed_hosts(state)))
}

/// Waits for a call to a provider on behalf of a command.
async fn with_command_timeout<T>(
    call: impl Future<Output = Result<T, Error>>,
) -> Result<T, Status> {
    let late = |_| Err(Error::of_zone("the provider does not answer in time"));
    let answer = timeout(COMMAND_TIMEOUT, call).await.unwrap_or_else(late);
    answer.map_err(|error| Status::failed_precondition(error.message))
}

/// Writes a test record in the zone of a request. Returns the access that has worked.
pub(super) async fn test_zone(
    state: Arc<State>,
    request: &pb::SetDnsZoneRequest,
) -> Result<ZoneAccess, Status> {
    let zone = rules::requested(&state, request).map_err(error_status)?;
    let client = client(&state, &zone.name, &zone.access);
    with_command_timeout(Box::pin(async { client?.check(zone.manages_records).await })).await?;
    Ok(zone.access)
}

/// Reads the records that an adoption will replace, so that the operator can put them back.
pub(super) async fn records_to_adopt(
    state: Arc<State>,
    host: &str,
) -> Result<pb::AdoptDnsNameResponse, Status> {
    let (host, zone) = rules::adoptable(&state, host).map_err(error_status)?;
    let client = client(&state, &zone.name, &zone.access);
    let found = with_command_timeout(Box::pin(async { client?.read(&host).await })).await?;
    let records = found.describe();
    Ok(pb::AdoptDnsNameResponse { host, records })
}

enum FinishedJob {
    Pass(Report),
    /// Each probed address, and whether it accepted a connection.
    Probes(Vec<(IpAddr, bool)>),
}

/// Keeps the address records of routed hosts, and tests the credentials of all zones.
pub(crate) struct DnsRecords {
    keeper: Keeper,
    /// The tasks end with the leadership, when the set is dropped.
    jobs: JoinSet<FinishedJob>,
}

impl DnsRecords {
    pub(crate) fn new(local_node: NodeId) -> Self {
        Self { keeper: Keeper::new(local_node), jobs: JoinSet::new() }
    }
}

impl Controller for DnsRecords {
    const NAME: &'static str = "DNS records";

    async fn reconcile(&mut self, store: &Arc<ReplicatedStore>, state: Arc<State>) -> Next {
        let now = clock::now();
        if records::with_routed_names(&state, now).is_some() {
            let written = store.write(|draft: &mut Draft| rules::store_routed_names(draft, now));
            return written.await.map_or(Next::RETRY, |()| Next::NOW);
        }

        let ingress = state.enabled_ingress();
        if ingress.is_none_or(|ingress| ingress.dns_zones.is_empty()) {
            let is_ingress = |change: &Change| matches!(change, Change::Ingress(_));
            return Next::IDLE.or_change(is_ingress).debounced(DEBOUNCE);
        }

        let plan = self.keeper.plan(&state, now);
        for pass in plan.passes {
            self.jobs.spawn(Box::pin(perform_pass(store.clone(), pass)));
        }
        if !plan.probes.is_empty() {
            let probes = join_all(plan.probes.into_iter().map(probe));
            self.jobs.spawn(async { FinishedJob::Probes(probes.await) });
        }

        let pause = plan.wake_at.since(now).min(RECHECK_PERIOD);
        Next::after(pause).or_change(affects_records).debounced(DEBOUNCE)
    }

    async fn woken(&mut self) {
        match self.jobs.join_next().await {
            Some(Ok(FinishedJob::Pass(report))) => self.keeper.finished(&report, clock::now()),
            Some(Ok(FinishedJob::Probes(results))) => self.keeper.probed(&results),
            // Otherwise the job's zone would wait for its report for ever.
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => std::future::pending().await,
        }
    }
}

fn affects_records(change: &Change) -> bool {
    matches!(change, Change::Ingress(_) | Change::Proxy(_) | Change::Node(_) | Change::Service(_))
}

/// Returns the IP address, and whether a program there handled a TCP connection in time.
async fn probe(address: SocketAddr) -> (IpAddr, bool) {
    // The kernel also accepts connections for a proxy that hangs, but only the proxy closes one.
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.shutdown().await?;
        let _closed_or_reset = stream.read_u8().await;
        std::io::Result::Ok(())
    };
    (address.ip(), matches!(timeout(PROBE_TIMEOUT, exchange).await, Ok(Ok(()))))
}

async fn perform_pass(store: Arc<ReplicatedStore>, pass: Pass) -> FinishedJob {
    let name = pass.zone.clone();
    let access = pass.access.clone();
    let was_managed = pass.manages_records;
    let is_still_wanted = || {
        let state = store.state();
        let mut zones = state.enabled_ingress().into_iter().flat_map(|ingress| &ingress.dns_zones);
        zones.any(|zone| {
            zone.name == name && zone.access == access && zone.is_managed() == was_managed
        })
    };

    let client = client(&store.state(), &name, &access);
    let mut report = run_pass(client, pass, is_still_wanted).await;
    log_report(&report);

    let written =
        store.write(|draft: &mut Draft| rules::store_report(draft, &report, clock::now()));
    if written.await.is_err() {
        // Back off, because the same pass is due again.
        report
            .failure
            .get_or_insert(records::ZoneFailure { message: String::new(), retry_after: None });
    }
    FinishedJob::Pass(report)
}

fn log_report(report: &Report) {
    for (intent, outcome) in &report.outcomes {
        let host = &intent.host;
        let reason = &intent.reason;
        match (outcome, &intent.goal) {
            (Outcome::Written, Goal::Publish(addresses)) => {
                tracing::info!(host, ?addresses, reason, "wrote DNS records");
            }
            (Outcome::Written, Goal::Delete) => tracing::info!(host, "deleted DNS records"),
            (Outcome::Failed(error), _) => tracing::warn!(host, error, "cannot write DNS records"),
            (Outcome::Confirmed | Outcome::Unused | Outcome::Foreign(_), _) => {}
        }
    }

    if let Some(failure) = &report.failure {
        tracing::warn!(zone = report.zone, error = failure.message, "cannot use the DNS provider");
    }
}
