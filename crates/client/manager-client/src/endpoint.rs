//! The address of a manager.

use std::path::PathBuf;

use crate::client::Client;
use crate::error::Result;
use crate::ssh::Remote;

/// Where a manager is reached.
#[derive(Debug, Clone)]
pub enum Endpoint {
    /// A control socket on this machine.
    Local(PathBuf),
    /// Another machine, over SSH or HTTPS.
    Remote(Remote),
}

impl Endpoint {
    /// Opens a new connection.
    ///
    /// # Errors
    /// Fails if the manager is unreachable.
    pub async fn connect(&self) -> Result<Client> {
        match self {
            Self::Local(socket) => Client::connect(socket).await,
            Self::Remote(remote) => Client::connect_remote(remote.clone()).await,
        }
    }
}
