//! The interface for connecting to managers, and the information that a session provides.

use executor::BoxFuture;
use tokio::time::timeout;
use tonic::transport::Channel;
use types::Node;
use types::cluster::EncryptionKey;

use crate::limits::DIAL_TIMEOUT;
use crate::peers::Peer;

/// Opens connections to managers. The node implements this, because it has the certificates and the
/// local manager.
pub trait Connect: Send + Sync + 'static {
    /// Connects to a manager.
    ///
    /// # Errors
    /// If the connection fails. The message is one sentence.
    fn connect<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, Result<Channel, ConnectError>>;

    /// Returns a new connection to the local manager, if the node has one. It works even before
    /// other nodes know that manager.
    fn local(&self) -> Option<Channel>;

    /// Returns a value that distinguishes this machine from a clone with the same node identity.
    fn machine(&self) -> Option<u64>;
}

/// Why a connection could not be opened.
pub type ConnectError = Box<dyn std::error::Error + Send + Sync>;

/// Connects to a manager, with a timeout of [`DIAL_TIMEOUT`].
pub(crate) async fn connect_with_timeout(
    connect: &dyn Connect,
    peer: &Peer,
) -> Result<Channel, ConnectError> {
    timeout(DIAL_TIMEOUT, connect.connect(peer))
        .await
        .unwrap_or_else(|_| Err("no connection within 5 s".into()))
}

/// The content of a session message. Each is complete, and replaces all earlier ones.
#[derive(Debug, Clone, PartialEq)]
pub struct SessionFacts {
    /// The node's record: role, certificate, availability.
    pub node: Node,
    /// All managers, with their weights.
    pub managers: Vec<(Peer, i64)>,
    /// Keys of the data plane.
    pub keys: Vec<EncryptionKey>,
    /// The root CA certificate, in PEM format.
    pub root_ca: Vec<u8>,
}
