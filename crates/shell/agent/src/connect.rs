//! How an agent reaches managers, and what a session tells it.

use executor::BoxFuture;
use tokio::time::timeout;
use tonic::transport::Channel;
use types::Node;
use types::cluster::EncryptionKey;

use crate::limits::DIAL_TIMEOUT;
use crate::peers::Peer;

/// How an agent reaches managers: the node has the certificates and knows its own manager.
pub trait Connect: Send + Sync + 'static {
    /// A channel to a manager, connected.
    ///
    /// # Errors
    /// Why not, in one sentence.
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>>;

    /// A channel to this node's own manager, while it has one: the shortest way, and one that
    /// works before the manager is known elsewhere. Each has a connection of its own.
    fn local(&self) -> Option<Channel>;

    /// What tells this machine from one that runs on a copy of its identity.
    fn machine(&self) -> Option<u64>;
}

/// Why a connection could not be opened.
pub type ConnectError = Box<dyn std::error::Error + Send + Sync>;

/// A channel to a manager, or why there is none after [`DIAL_TIMEOUT`].
pub(crate) async fn reach(connect: &dyn Connect, peer: &Peer) -> Result<Channel, ConnectError> {
    timeout(DIAL_TIMEOUT, connect.connect(peer))
        .await
        .unwrap_or_else(|_| Err("no connection within 5 s".into()))
}

/// What a manager says of this node and the cluster. Always complete; the latest replaces all
/// earlier ones.
#[derive(Debug, Clone, PartialEq)]
pub struct SessionFacts {
    /// The node's record: role, certificate, availability.
    pub node: Node,
    /// All managers, with their weights.
    pub managers: Vec<(Peer, i64)>,
    /// Keys of the data plane.
    pub keys: Vec<EncryptionKey>,
    /// Root to trust, PEM.
    pub root_ca: Vec<u8>,
}
