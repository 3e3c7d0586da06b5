//! Mutual TLS between nodes: listeners, channels and the authorization layer.
//!
//! - [`Credentials`] holds a node's key, chain and roots. They can be replaced without a restart.
//! - [`Listener`] and [`LocalListener`] accept connections and identify their peers.
//! - [`Dialer`] opens HTTP/2 channels, with descriptive errors.
//! - [`Authorization`] wraps all services of a manager. It checks each call with `policy`, and then
//!   attaches the [`Caller`] to the request or forwards the call to the leader.
//!
//! This crate decodes no messages. It handles calls as opaque HTTP/2 requests.

mod anonymous;
mod authorization;
mod capacity;
mod clock;
mod coalescing_io;
mod connection;
mod credentials;
mod detours;
mod dial_error;
mod dialer;
mod forward;
mod handshakes;
mod interruptible_body;
mod listener;
mod local;
mod login;
mod metadata;
mod network;
mod prefixed_io;
mod replay_body;
mod revocation;
mod routes;
mod server;
mod verify;

pub use authorization::{Authorization, AuthorizationLayer, Caller};
pub use connection::{Closer, Connection, PeerInfo};
pub use credentials::{Credentials, ReplaceError, Snapshot};
pub use detours::{Detour, Detours};
pub use dial_error::{DialError, MTU_HINT, RejectionReason, ValidityError, explain};
pub use dialer::{Dialer, STALLING_CALLS_MAX, connect_local};
pub use forward::{ClusterView, Leader, LeaderAddress};
pub use listener::{BindError, Incoming, Listener};
pub use local::LocalListener;
pub use login::{as_manager, current_login};
pub use metadata::{KEYS as FORWARDING_METADATA, is_forwarded};
pub use network::{IoFuture, Network, SimulatedListener, SimulatedStream};
pub use policy::NodeMembership;
pub use routes::Routes;
pub use server::{Services, local_server_builder, serve, server_builder};

/// The session metadata key for a fingerprint that distinguishes machines with the same
/// certificate.
pub const MACHINE_KEY: &str = "swarm-machine";
