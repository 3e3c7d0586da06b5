//! Issues node certificates. Each is signed during the request, from committed state, and is stored
//! before the node receives it.

use std::net::IpAddr;
use std::sync::Arc;

use cluster_state::{Draft, State};
use control::ControlError;
use control::ca::certificate;
use control::ca::join_tokens::{self, Admission};
use control::network::data_path::by_default;
use control::node::witness;
use pki::Serial;
use tonic::{Request, Response, Status};
use transport::Credentials;
use types::node::{Availability, Certificate, IssuanceState};
use types::{Cluster, Entropy, Node, NodeId, NodeRole, Timestamp};
use wire::swarm::v1 as pb;

use crate::signing::Signing;
use crate::unknown_nodes::UnknownNodes;

/// What a joining machine says about itself.
#[derive(Debug, Clone, Copy)]
pub struct Newcomer {
    /// Its initial availability.
    pub availability: Availability,
    /// False for a stock engine.
    pub is_swarmd: bool,
    /// Whether it asks to be a witness.
    pub is_witness: bool,
    /// The address from which it calls.
    pub from: Option<IpAddr>,
    /// Whether it can encrypt traffic; `None` if it has no overlay networks, or does not say.
    pub can_encrypt: Option<bool>,
}

/// The interface that the CA needs from its manager.
pub trait Host: Send + Sync + 'static {
    /// Returns the committed cluster state.
    fn state(&self) -> Arc<State>;

    /// Writes one transaction.
    fn commit<R: Send>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, ControlError> + Send,
    ) -> impl Future<Output = Result<R, Status>> + Send;

    /// Converts an error to a gRPC status.
    fn error_status(error: ControlError) -> Status;

    /// Returns the wall-clock time.
    fn now() -> Timestamp;

    /// Returns a source of random numbers.
    fn entropy() -> impl Entropy;
}

/// Issues certificates to nodes.
pub struct Authority<H> {
    /// The manager that runs this CA.
    pub host: Arc<H>,
    /// The client certificate for external CAs.
    credentials: Arc<Credentials>,
    /// The nodes that are waiting to be admitted.
    pub unknown_nodes: Arc<UnknownNodes>,
}

impl<H: Host> Authority<H> {
    /// Creates the CA of the manager with these credentials.
    pub fn new(host: Arc<H>, credentials: Arc<Credentials>) -> Self {
        Self { host, credentials, unknown_nodes: Arc::default() }
    }

    /// Creates a node for a join token and issues its first certificate.
    ///
    /// # Errors
    /// If the token or the CSR is invalid, or signing fails.
    pub async fn issue_first(
        &self,
        token: &str,
        csr: Vec<u8>,
        newcomer: Newcomer,
    ) -> Result<Arc<Node>, Status> {
        let Newcomer { availability, is_swarmd, is_witness, from, can_encrypt } = newcomer;
        let cluster = self.cluster()?;
        let admit = |draft: &mut Draft| join_tokens::admit(draft, token, from, &mut H::entropy());
        let role = match self.host.commit(admit).await? {
            Admission::Granted(role) => role,
            Admission::Refused(why) => return Err(H::error_status(why)),
        };

        certificate::check_role_supported(role, is_swarmd).map_err(H::error_status)?;
        if is_witness {
            witness::check_join(role).map_err(H::error_status)?;
        }

        let id = NodeId::random(&mut H::entropy());
        let signed = self.sign(&cluster, id, role, csr).await?;
        let node = certificate::new_node(id, role, availability, signed, cluster.vxlan_udp_port);
        let node = if is_witness { node.into_witness() } else { node };
        let enter = |draft: &mut Draft| {
            certificate::check_signer(draft.state(), &cluster)?;
            // The token may have been revoked while the certificate was signed.
            if let Some(current) = draft.state().cluster() {
                join_tokens::role_of(current, token)?;
            }
            if let Some(can_encrypt) = can_encrypt {
                by_default::check_join(draft, can_encrypt)?;
            }
            certificate::register_node(draft, node)
        };
        let node = self.host.commit(enter).await?;
        tracing::info!(node = %node.id, role = role.name(), "node joined");
        Ok(node)
    }

    /// Renews a node's certificate.
    ///
    /// # Errors
    /// If the node may not renew, the CSR is invalid, or signing fails.
    pub async fn renew(
        &self,
        id: NodeId,
        csr: Vec<u8>,
        is_swarmd: bool,
    ) -> Result<Arc<Node>, Status> {
        let cluster = self.cluster()?;
        let role = certificate::next_role(&self.host.state(), id).map_err(H::error_status)?;
        certificate::check_role_supported(role, is_swarmd).map_err(H::error_status)?;
        let signed = self.sign(&cluster, id, role, csr).await?;
        let renew = |draft: &mut Draft| {
            certificate::check_signer(draft.state(), &cluster)?;
            certificate::renew(draft, id, signed, H::now())
        };
        let node = self.host.commit(renew).await?;
        tracing::info!(node = %id, role = role.name(), "certificate renewed");
        Ok(node)
    }

    fn cluster(&self) -> Result<Arc<Cluster>, Status> {
        let cluster = self.host.state().cluster().cloned();
        cluster.ok_or_else(|| Status::unavailable("the cluster is being set up; try again"))
    }

    async fn sign(
        &self,
        cluster: &Cluster,
        id: NodeId,
        role: NodeRole,
        csr: Vec<u8>,
    ) -> Result<Certificate, Status> {
        let (own, serial) = (self.credentials.current(), Serial::draw(&mut H::entropy()));
        let signing =
            Signing { cluster, client_credentials: Some(own.node()), now: H::now(), serial };
        let chain = signing.node(id, role, &csr).await.map_err(|error| {
            if matches!(error, ControlError::Unavailable(_)) {
                tracing::warn!(node = %id, %error, "a certificate could not be signed");
            }
            H::error_status(error)
        })?;
        Ok(certificate::issued(id, role, csr, chain.into_bytes()))
    }
}

impl<H: Host> rpc::v1::authority_server::Authority for Authority<H> {
    async fn come_back(
        &self,
        request: Request<pb::ComeBackRequest>,
    ) -> Result<Response<pb::ComeBackResponse>, Status> {
        let pb::ComeBackRequest { chain, csr } = request.into_inner();
        let cluster = self.cluster()?;
        let state = self.host.state();
        let who = certificate::authenticate_expired(&state, &cluster, &chain, &csr, H::now());
        if who.is_err()
            && let Some(node) = certificate::refused_as_expired(&state, &chain, &csr, H::now())
        {
            tracing::warn!(node = %node.id, "refused a node whose certificate has expired");
            let update = cluster_state::Action::Update(node.into());
            let _refused_anyway = self.host.commit(|draft| control::crud::run(draft, update)).await;
        }
        let (id, role) = who.map_err(H::error_status)?;

        let mut signed = self.sign(&cluster, id, role, csr.into_bytes()).await?;
        // Do not store the CSR. It proves possession of the node's key, and anyone could read a
        // stored CSR and replay it.
        signed.csr.clear();
        // The node keeps its old key, so a pending key rotation still applies.
        let record = state.nodes().get(id).map(|node| node.certificate.state);
        if record == Some(IssuanceState::Rotate) {
            signed.state = IssuanceState::Rotate;
        }

        let store = |draft: &mut Draft| {
            certificate::check_signer(draft.state(), &cluster)?;
            certificate::store(draft, id, signed)
        };
        let node = self.host.commit(store).await?;
        tracing::info!(node = %id, "a node whose certificate had expired is back");
        let chain = String::from_utf8_lossy(&node.certificate.certificate).into_owned();
        Ok(Response::new(pb::ComeBackResponse { chain }))
    }

    async fn admit(
        &self,
        request: Request<pb::AdmitRequest>,
    ) -> Result<Response<pb::AdmitResponse>, Status> {
        let pb::AdmitRequest { node_ids, all } = request.into_inner();
        let waiting = if all { self.unknown_nodes.recent() } else { Vec::new() };
        let admit = |draft: &mut Draft| certificate::admit(draft, &node_ids, &waiting);
        let admitted = self.host.commit(admit).await?;
        let node_ids = admitted.iter().map(ToString::to_string).collect();
        Ok(Response::new(pb::AdmitResponse { node_ids }))
    }
}
