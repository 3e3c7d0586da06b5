//! The control API, through which users and tools manage the cluster.
//!
//! Every call runs on the leader, and followers forward. A read first waits until all previously
//! acknowledged writes are applied. A write is one transaction: it is validated against the head
//! and acknowledged when it commits.

pub mod access;
pub mod status;

mod rpc;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Draft, State};
use control::{ControlError, RESPONSE_BYTES_MAX};
use prost::Message;
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking_if_large;
use raft_store::quorum::Quorum;
use raft_store::{Leadership, ProposeFailure, ReplicatedStore, WriteError};
use tonic::{Response, Status};
use types::cluster::{ClusterSpec, RootCa};

use crate::ingress::watchers::Watchers;
use status::{error_status, write_status};

/// The response metadata key for the version of the state that was read.
pub const VERSION_KEY: &str = "swarm-version";

/// How long a write waits for free disk space before it returns an error.
const DISK_PROBLEM_TIMEOUT: Duration = Duration::from_secs(2);

/// A call that takes this long fails with the managers' problems, if any. `swarmctl` times out at
/// 10 s.
const STALL_TIMEOUT: Duration = Duration::from_secs(8);

const UNKNOWN_OUTCOME_HINT: &str =
    "the change was under way and may take effect then: look before trying again";

/// Rejects a response that exceeds the clients' size limit.
fn check_size<R: Message>(answer: R) -> Result<R, ControlError> {
    if answer.encoded_len() <= RESPONSE_BYTES_MAX {
        return Ok(answer);
    }
    let text = "the list does not fit into one answer; narrow the filters down";
    Err(ControlError::TooLarge(text.into()))
}

/// Serves the control API of a leader.
#[derive(Clone)]
pub struct ControlApi {
    store: Arc<ReplicatedStore>,
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) masks: access::Masks,
    pub(crate) table_watchers: Watchers,
    /// The client certificate for testing external CAs.
    pub(crate) credentials: Option<Arc<transport::Credentials>>,
    /// Knows which managers have which images.
    pub(crate) images: Option<Arc<crate::services::images::Peers>>,
}

impl ControlApi {
    /// Creates the service.
    pub fn new(store: Arc<ReplicatedStore>, quorum: Arc<dyn Quorum>) -> Self {
        Self {
            store,
            quorum,
            masks: access::Masks::default(),
            table_watchers: Watchers::default(),
            credentials: None,
            images: None,
        }
    }

    /// Performs a linearizable read, and masks the state for the caller.
    pub(crate) async fn read(&self) -> Result<Arc<State>, Status> {
        let state = self.read_unmasked().await?;
        let principal = access::principal(&state)?;
        Ok(self.masks.visible(state, principal))
    }

    /// Like `read`, but without masking. The response must contain only what a viewer may see.
    pub(crate) async fn read_unmasked(&self) -> Result<Arc<State>, Status> {
        let read = tokio::select! {
            read = self.quorum.read_barrier() => read,
            problems = self.wait_for_stalled_read() => Err(problems),
        };
        read.map_err(|why| error_status(ControlError::Read(why)))?;
        Ok(self.store.state())
    }

    /// Reads the newest state.
    async fn view<R>(
        &self,
        read: impl FnOnce(&State) -> Result<R, ControlError>,
    ) -> Result<Response<R>, Status> {
        self.view_at_most(usize::MAX, read).await
    }

    /// Like `view`, for an indexed lookup of at most `rows_max` rows, which is cheaper to run
    /// inline.
    async fn view_at_most<R>(
        &self,
        rows_max: usize,
        read: impl FnOnce(&State) -> Result<R, ControlError>,
    ) -> Result<Response<R>, Status> {
        let state = self.read().await?;
        let rows = rows_max.min(state.tasks().len() + state.services().len());
        let answer = blocking_if_large(rows, || read(&state)).map_err(error_status)?;

        let mut response = Response::new(answer);
        response.metadata_mut().insert(VERSION_KEY, state.version().into());
        Ok(response)
    }

    /// Writes one transaction.
    pub(crate) async fn edit<R>(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<R, ControlError> + Clone,
    ) -> Result<Response<R>, Status> {
        let login = transport::current_login()?;
        let mut replay = None;
        let is_disk_full = self.quorum.raft_status().is_on_ballast;
        let edit = |draft: &mut Draft| {
            let answer = access::authorized_edit(draft, login, edit, &mut replay)?;
            control::state_backups::follow_changes(draft)?;
            if is_disk_full {
                control::full_disk::check(draft.changes())?;
            }
            Ok::<_, ControlError>(answer)
        };
        let confirm = |leadership| self.still_leads(leadership);
        let written = tokio::select! {
            biased;
            written = self.store.write_confirmed(edit, confirm) => written,
            problem = self.wait_for_stalled_write() => {
                return Err(Status::unknown(format!("{problem}; {UNKNOWN_OUTCOME_HINT}")));
            }
        };

        // Replay only now, because masking is too expensive to run under the store's lock.
        if let (Err(WriteError::Refused(_)), Some(replay)) = (&written, replay) {
            let answer = blocking_if_large(self.store.state().tasks().len(), || replay.answer());
            return answer.map(Response::new).map_err(error_status);
        }

        // A leader with a disk problem steps down. Report that cause instead of its effect.
        let with_cause = |error| match (error, self.quorum.raft_status().disk_problem) {
            (WriteError::NotLeader, Some(why)) => WriteError::Log(ProposeFailure::Refused(why)),
            (error, _) => error,
        };
        written.map(Response::new).map_err(|error| write_status(with_cause(error)))
    }

    /// Returns the root CA that results from a new cluster spec, if the spec affects it.
    async fn prepare_root_change(
        &self,
        version: u64,
        spec: &mut ClusterSpec,
    ) -> Result<Option<RootCa>, Status> {
        let state = self.store.state();
        let now = raft_store::clock::now();
        let current = self.credentials.as_ref().map(|credentials| credentials.current());
        let client_credentials = current.as_ref().map(|current| current.node());

        let roots = Box::pin(authority::prepare_root_change(
            &state,
            (version, spec),
            client_credentials,
            now,
            &mut SystemEntropy,
        ))
        .await;
        roots.map_err(error_status)
    }

    /// Returns whether a quorum confirms that this manager still leads in the same term.
    async fn still_leads(&self, leadership: Leadership) -> bool {
        self.quorum.read_barrier().await.is_ok()
            && self.quorum.raft_status().term == leadership.term
    }

    /// Waits until a call is overdue and a manager reports a problem. Returns the problems.
    async fn wait_for_stalled_read(&self) -> String {
        loop {
            tokio::time::sleep(STALL_TIMEOUT).await;
            if let Some(problems) =
                raft_store::peer_status::problems(&self.store.state(), &*self.quorum)
            {
                return problems;
            }
        }
    }

    /// Like `wait_for_stalled_read`, but also returns if a disk problem persists, which blocks
    /// writes in flight. Both checks share one timer, because every write starts it.
    async fn wait_for_stalled_write(&self) -> String {
        let mut waited = Duration::ZERO;
        let mut had_disk_problem = false;
        loop {
            tokio::time::sleep(DISK_PROBLEM_TIMEOUT / 2).await;
            waited += DISK_PROBLEM_TIMEOUT / 2;

            // A disk problem counts only if two consecutive checks find one.
            match self.quorum.raft_status().disk_problem {
                Some(problem) if had_disk_problem => return problem,
                problem => had_disk_problem = problem.is_some(),
            }

            if waited >= STALL_TIMEOUT
                && let Some(problems) =
                    raft_store::peer_status::problems(&self.store.state(), &*self.quorum)
            {
                return problems;
            }
        }
    }
}
