//! The resources of a node that its jobs share: the executor and the connections to the managers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use executor::{BoxFuture, Executor};
use tokio::sync::watch;
use tonic::transport::Channel;

use crate::local_snapshot::store::Store;
use crate::queue::Queue;
use crate::removal::spares::Spares;
use crate::volumes::LocalVolumes;

/// The delay before a call to the managers or the executor is retried.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Opens a new connection to the manager of the session, if there is one.
pub struct Dial(pub Box<dyn Fn() -> BoxFuture<'static, Option<Channel>> + Send + Sync>);

impl std::fmt::Debug for Dial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("dial")
    }
}

/// The state that all jobs of a node share.
pub(crate) struct Node {
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) docker_host: Option<String>,
    pub(crate) dir: PathBuf,
    /// The blobs of the image store, if the node is a manager.
    pub(crate) image_dir: PathBuf,
    /// The order of the backups.
    pub(crate) queue: Queue,
    pub(crate) snapshots: Store,
    pub(crate) spares: Spares,
    pub(crate) dial: Dial,
    pub(crate) session: watch::Receiver<Option<Channel>>,
}

impl Node {
    pub(crate) fn volumes(&self) -> LocalVolumes<'_> {
        LocalVolumes::of(&*self.executor)
    }

    /// Waits for a session, and returns its connection.
    pub(crate) async fn channel(&self) -> Channel {
        let mut session = self.session.clone();
        let found =
            session.wait_for(Option::is_some).await.ok().and_then(|channel| channel.clone());
        match found {
            Some(channel) => channel,
            None => std::future::pending().await,
        }
    }
}
