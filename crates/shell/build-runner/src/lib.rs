//! Builds the images of Git sources on their build node. See `design/builds.md`.
//!
//! The node gives each build that it is offered to [`Runner::serve`]:
//!
//! ```text
//! order ─> turn ─> workspace ─> archive ─> fetch ─> build ─> result ─> blobs
//! ```
//!
//! A build ends early when its job leaves, when it exceeds a limit, or when it is a branch's and
//! one of production arrives.

mod buildah;
mod cache;
mod cgroup;
mod dockerfile;
mod failure;
mod firewall;
mod log;
mod order;
mod programs;
mod session;
mod site;
mod turns;
mod workspace;

use std::path::PathBuf;
use std::time::Duration;

use tokio::sync::mpsc;
use types::NodeId;
use wire::swarm::v1::build_input::Input;
use wire::swarm::v1::build_output::Output;

use self::cache::Caches;
use self::failure::Failure;
use self::session::Session;
use self::turns::Turns;

/// How often a build tells the leader that its node is still there.
const ALIVE_PERIOD: Duration = Duration::from_secs(5);

/// How often unused caches are looked for.
const SWEEP_PERIOD: Duration = Duration::from_secs(3_600);

/// The builds of one node.
pub struct Runner {
    caches: Caches,
    /// Several nodes may share a machine, and its cgroups.
    cgroup_name: String,
    turns: Turns,
}

impl Runner {
    /// Returns a runner whose caches are in `dir`, which the first build creates.
    pub fn new(dir: PathBuf, node: NodeId) -> Self {
        Self {
            caches: Caches::new(dir),
            cgroup_name: format!("swarmd-build-{node}"),
            turns: Turns::default(),
        }
    }

    /// Runs the build whose order is the first input. It ends when the inputs do.
    pub async fn serve(&self, inputs: mpsc::Receiver<Input>, outputs: mpsc::Sender<Output>) {
        let session = Session::new(self, inputs, outputs.clone());
        tokio::select! {
            () = Box::pin(session.run()) => {}
            never = report_alive(&outputs) => never,
        }
    }

    /// Deletes the caches that are no longer used, now and then.
    pub async fn sweep(&self) -> ! {
        loop {
            if let Some(_turn) = self.turns.take_if_free() {
                let caches = self.caches.clone();
                let _tried_again_later = blocking(move || caches.sweep()).await;
            }
            tokio::time::sleep(SWEEP_PERIOD).await;
        }
    }
}

async fn report_alive(outputs: &mpsc::Sender<Output>) -> ! {
    loop {
        tokio::time::sleep(ALIVE_PERIOD).await;
        let _others_are_on_their_way = outputs.try_send(Output::Alive(true));
    }
}

/// Runs work that waits for the disk. On a manager, the runtime's threads carry raft's messages.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let ended = tokio::task::spawn_blocking(work).await;
    let result = ended.unwrap_or_else(|error| Err(std::io::Error::other(error)));
    result.map_err(|error| Failure::setup("use its disk", error))
}
