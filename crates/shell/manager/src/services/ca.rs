//! Serves SwarmKit's `CA` and `NodeCA`, and connects [`authority`] to the replicated store.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use authority::{Authority, Host, Newcomer};
use cluster_state::{Draft, State};
use disk_storage::KeyStore;
use raft_store::ReplicatedStore;
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::data_path::{CAN_ENCRYPT_KEY, ENDPOINT_KEY, PROBE, PROBE_KEY};
use types::node::{Availability, IssuanceState, MANAGER_TIME_KEY, OWN_AGENT_LABEL};
use types::{Entropy, NodeId, Timestamp, witness};
use wire::api;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::{OrStatus, error_status, write_status};
use control::network::data_path::by_default::port_to_probe;
use control::{ControlError, crud};

/// Serves certificates.
#[derive(Clone)]
pub struct CaApi {
    store: Arc<ReplicatedStore>,
    root_pem: Arc<[u8]>,
    control: ControlApi,
    key_store: KeyStore,
    own: NodeId,
    pub(crate) authority: Arc<Authority<StoreHost>>,
}

impl CaApi {
    /// Creates the service. `root_pem` is served until the cluster object exists.
    pub fn new(
        authority: Authority<StoreHost>,
        root_pem: Arc<[u8]>,
        control: ControlApi,
        key_store: KeyStore,
        own: NodeId,
    ) -> Self {
        Self {
            store: authority.host.0.clone(),
            root_pem,
            control,
            key_store,
            own,
            authority: Arc::new(authority),
        }
    }
}

/// Adapts the replicated store for the CA.
pub struct StoreHost(pub Arc<ReplicatedStore>);

impl Host for StoreHost {
    fn state(&self) -> Arc<State> {
        self.0.state()
    }

    async fn commit<R: Send>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, ControlError> + Send,
    ) -> Result<R, Status> {
        self.0.write(edit).await.map_err(write_status)
    }

    fn error_status(error: ControlError) -> Status {
        error_status(error)
    }

    fn now() -> Timestamp {
        clock::now()
    }

    fn entropy() -> impl Entropy {
        SystemEntropy
    }
}

fn read_availability(given: api::node_spec::Availability) -> Availability {
    match given {
        api::node_spec::Availability::Active => Availability::Active,
        api::node_spec::Availability::Pause => Availability::Pause,
        api::node_spec::Availability::Drain => Availability::Drain,
    }
}

/// Returns where WireGuard would reach a caller that joins over IPv4, if it has to.
fn wireguard_endpoint(state: &State, manager: NodeId, caller: &Caller) -> Option<SocketAddr> {
    let ip = caller.remote_addr?.ip().to_canonical();
    let port = port_to_probe(state, manager)?;
    ip.is_ipv4().then(|| SocketAddr::new(ip, port))
}

/// Sends one short datagram. It goes only to the caller's own address, which TCP has verified.
fn send_probe(endpoint: SocketAddr) -> std::io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.set_nonblocking(true)?;
    socket.send_to(PROBE, endpoint).map(drop)
}

impl rpc::api::ca_server::Ca for CaApi {
    async fn get_root_ca_certificate(
        &self,
        request: Request<api::GetRootCaCertificateRequest>,
    ) -> Result<Response<api::GetRootCaCertificateResponse>, Status> {
        let state = self.store.state();
        let stored = state.cluster().map(|cluster| cluster.root_ca.ca_cert.clone());
        let pem = stored.unwrap_or_else(|| self.root_pem.to_vec());

        // Nodes compare this time with their own clock.
        let mut reply = Response::new(api::GetRootCaCertificateResponse { certificate: pem });
        let time = AsciiMetadataValue::from(clock::now().0);
        reply.metadata_mut().insert(MANAGER_TIME_KEY, time);
        crate::previous::announce_witnesses(reply.metadata_mut());

        if let Some(endpoint) = wireguard_endpoint(&state, self.own, Caller::of(&request)?) {
            if let Ok(value) = endpoint.to_string().parse::<AsciiMetadataValue>() {
                reply.metadata_mut().insert(ENDPOINT_KEY, value);
            }
            if request.metadata().contains_key(PROBE_KEY) {
                send_probe(endpoint).map_err(|error| Status::unavailable(error.to_string()))?;
            }
        }
        Ok(reply)
    }

    async fn get_unlock_key(
        &self,
        _: Request<api::GetUnlockKeyRequest>,
    ) -> Result<Response<api::GetUnlockKeyResponse>, Status> {
        let state = self.control.read().await?;
        Ok(crate::services::unlock_key::get(&state, &self.key_store).await)
    }
}

impl rpc::api::node_ca_server::NodeCa for CaApi {
    async fn issue_node_certificate(
        &self,
        request: Request<api::IssueNodeCertificateRequest>,
    ) -> Result<Response<api::IssueNodeCertificateResponse>, Status> {
        let subject = Caller::of(&request)?.subject;
        let from = Caller::of(&request)?.remote_addr.map(|addr| addr.ip());
        let is_swarmd = request.metadata().contains_key(OWN_AGENT_LABEL);
        let is_witness = request.metadata().contains_key(witness::METADATA_KEY);
        let can_encrypt = request.metadata().get(CAN_ENCRYPT_KEY).map(|value| value == "true");
        let request = request.into_inner();
        let availability = read_availability(request.availability());
        let newcomer = Newcomer { availability, is_swarmd, is_witness, from, can_encrypt };
        let authority = &self.authority;
        let csr = request.csr;

        let node = match subject {
            Some(subject) => authority.renew(subject.node_id, csr, is_swarmd).await?,
            None => authority.issue_first(&request.token, csr, newcomer).await?,
        };

        Ok(Response::new(api::IssueNodeCertificateResponse {
            node_id: node.id.to_string(),
            node_membership: api::node_spec::Membership::from(node.spec.membership).into(),
        }))
    }

    async fn node_certificate_status(
        &self,
        request: Request<api::NodeCertificateStatusRequest>,
    ) -> Result<Response<api::NodeCertificateStatusResponse>, Status> {
        let id = request.into_inner().node_id;
        let (mut state, mut cursor) = self.store.subscribe();
        loop {
            // After a root rotation, a removed node can ask only without its certificate.
            if id.parse().is_ok_and(|id| control::node::is_removed(&state, id)) {
                let status = Status::permission_denied("node was removed from the cluster");
                return Err(rpc::Refusal::Removed.mark(status));
            }

            let node = crud::find(state.nodes(), &id).or_status()?;
            let is_pending = matches!(
                node.certificate.state,
                IssuanceState::Unknown | IssuanceState::Renew | IssuanceState::Pending
            );
            if !is_pending {
                let certificate = api::Certificate::from(&node.certificate);
                return Ok(Response::new(api::NodeCertificateStatusResponse {
                    status: certificate.status.clone(),
                    certificate: Some(certificate),
                }));
            }

            let stopping = || Status::unavailable("this manager is stopping; try another one");
            let next = cursor.next_where(|change| change.kind() == cluster_state::Kind::Node);
            state = next.await.ok_or_else(stopping)?;
        }
    }
}
