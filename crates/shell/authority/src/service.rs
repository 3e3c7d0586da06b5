//! Certificates for nodes. Each is signed within the call that asks for it, from committed state,
//! and stored before the node is told.

use std::sync::Arc;

use control::{ControlError, certificate};
use pki::Serial;
use store::{Draft, State};
use tonic::{Request, Response, Status};
use transport::Credentials;
use types::node::{Availability, Certificate, IssuanceState};
use types::{Cluster, Entropy, Node, NodeId, NodeRole, Timestamp};
use wire::swarm::v1 as pb;

use crate::knocks::Knocks;
use crate::signing::Signing;

/// What an authority needs of its manager.
pub trait Host: Send + Sync + 'static {
    /// The committed tables.
    fn tables(&self) -> Arc<State>;

    /// Writes one transaction.
    fn commit<R: Send>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, ControlError> + Send,
    ) -> impl Future<Output = Result<R, Status>> + Send;

    /// What a caller sees of a refusal.
    fn refusal(error: ControlError) -> Status;

    /// The machine's clock.
    fn now() -> Timestamp;

    /// Random numbers.
    fn entropy() -> impl Entropy;
}

/// Gives certificates to nodes.
pub struct Authority<H> {
    /// Its manager.
    pub host: Arc<H>,
    /// What it shows to external authorities.
    credentials: Arc<Credentials>,
    /// Who waits to be admitted.
    pub knocks: Arc<Knocks>,
}

impl<H: Host> Authority<H> {
    /// The authority of the manager with these credentials.
    pub fn new(host: Arc<H>, credentials: Arc<Credentials>) -> Self {
        Self {
            host,
            credentials,
            knocks: Arc::default(),
        }
    }

    /// Enters a new node for a join token. `is_own` says that it runs this program.
    ///
    /// # Errors
    /// If token or request are refused, or nobody signs.
    pub async fn first(
        &self,
        token: &str,
        csr: Vec<u8>,
        availability: Availability,
        is_own: bool,
    ) -> Result<Arc<Node>, Status> {
        let cluster = self.cluster()?;
        let role = certificate::first_role(&cluster, token).map_err(H::refusal)?;
        certificate::check_suits(role, is_own).map_err(H::refusal)?;
        let id = NodeId::random(&mut H::entropy());
        let signed = self.sign(&cluster, id, role, csr).await?;
        let node = certificate::new_node(id, role, availability, signed, cluster.vxlan_udp_port);
        let enter = |draft: &mut Draft| {
            certificate::check_signer(draft.state(), &cluster)?;
            certificate::enter(draft, node)
        };
        let node = self.host.commit(enter).await?;
        tracing::info!(node = %node.id, role = role.name(), "node joined");
        Ok(node)
    }

    /// Gives a node its next certificate.
    ///
    /// # Errors
    /// If node or request are refused, or nobody signs.
    pub async fn renew(&self, id: NodeId, csr: Vec<u8>, is_own: bool) -> Result<Arc<Node>, Status> {
        let cluster = self.cluster()?;
        let role = certificate::next_role(&self.host.tables(), id).map_err(H::refusal)?;
        certificate::check_suits(role, is_own).map_err(H::refusal)?;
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
        let cluster = self.host.tables().cluster().cloned();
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
        let signing = Signing {
            cluster,
            shown: Some(own.node()),
            now: H::now(),
            serial,
        };
        let chain = signing.node(id, role, &csr).await.map_err(|error| {
            if matches!(error, ControlError::Unavailable(_)) {
                tracing::warn!(node = %id, %error, "a certificate could not be signed");
            }
            H::refusal(error)
        })?;
        Ok(certificate::issued(id, role, csr, chain.into_bytes()))
    }
}

#[tonic::async_trait]
impl<H: Host> pb::authority_server::Authority for Authority<H> {
    async fn come_back(
        &self,
        request: Request<pb::ComeBackRequest>,
    ) -> Result<Response<pb::ComeBackResponse>, Status> {
        let pb::ComeBackRequest { chain, csr } = request.into_inner();
        let cluster = self.cluster()?;
        let tables = self.host.tables();
        let who = certificate::returning(&tables, &cluster, &chain, &csr, H::now());
        let (id, role) = who.map_err(H::refusal)?;
        let mut signed = self.sign(&cluster, id, role, csr.into_bytes()).await?;
        // Anybody can read a record's request, and could send this one again.
        signed.csr.clear();
        // It comes back with its old key, so a request for a new one still stands.
        let record = tables.nodes().get(id).map(|node| node.certificate.state);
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
        let waiting = if all {
            self.knocks.recent()
        } else {
            Vec::new()
        };
        let admit = |draft: &mut Draft| certificate::admit(draft, &node_ids, &waiting);
        let admitted = self.host.commit(admit).await?;
        let node_ids = admitted.iter().map(ToString::to_string).collect();
        Ok(Response::new(pb::AdmitResponse { node_ids }))
    }
}
