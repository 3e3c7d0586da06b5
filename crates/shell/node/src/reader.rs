//! Reads of a manager's cluster state by other servers of the process, on behalf of a peer.
//!
//! The principal is derived from the state at each read, so a user who is removed or loses a role
//! loses the access at once.

use std::sync::Arc;

use access::{Principal, masked_commit};
use cluster_state::{Commit, Resume, State};
use control::ControlError;
use manager::clock;
use manager::control_api::access::Masks;
use manager::{Cursor, FeedItem, ReplicatedStore};
use types::access::Login;

type Result<T> = std::result::Result<T, ControlError>;

/// The cluster state as one peer may see it.
#[derive(Clone)]
pub struct Reader {
    pub(crate) store: Arc<ReplicatedStore>,
    /// The user's credential, or `None` for a peer on a local socket.
    pub(crate) login: Option<Login>,
    pub(crate) is_for_discovery: bool,
    pub(crate) masks: Masks,
}

/// Commits as a peer may see them.
pub struct Commits {
    /// The commits, oldest first.
    pub commits: Vec<Arc<Commit>>,
    /// The state after the commits, for looking up node names and the time. It is not masked, since
    /// that would cost a pass over all tasks for each commit.
    pub state: Arc<State>,
}

/// Future commits, as a peer may see them.
pub struct Feed {
    reader: Reader,
    cursor: Cursor,
}

impl Reader {
    /// Limits the reader to what a read-only socket shows.
    #[must_use]
    pub fn for_discovery(self) -> Self {
        Self { is_for_discovery: true, ..self }
    }

    fn principal(&self, state: &State) -> Result<Principal> {
        if self.is_for_discovery {
            return Ok(Principal::Discovery);
        }
        Principal::of(state, self.login, clock::now())
    }

    /// Returns this manager's state, which may be stale.
    ///
    /// # Errors
    /// If the peer's credential is no longer valid.
    pub fn state(&self) -> Result<Arc<State>> {
        self.mask(self.store.state())
    }

    /// Masks a shared state for this peer.
    ///
    /// # Errors
    /// As [`Self::state`].
    pub fn mask(&self, state: Arc<State>) -> Result<Arc<State>> {
        let principal = self.principal(&state)?;
        Ok(self.masks.visible(state, principal))
    }

    /// Puts the stored registry login back into an update that was built from the masked state.
    /// The request is then for the leader only, and must not be shown to the peer.
    pub fn restore_registry_login(&self, request: &mut wire::api::UpdateServiceRequest) {
        control::service::restore_login(&self.store.state(), request);
    }

    /// Returns the store itself, if nothing is hidden from the peer.
    pub fn unrestricted(&self) -> Option<Arc<ReplicatedStore>> {
        let principal = self.principal(&self.store.state()).ok()?;
        (principal == Principal::Unrestricted).then(|| self.store.clone())
    }

    /// Returns the retained commits if `wants_past` is set, and a feed of future commits.
    ///
    /// # Errors
    /// As [`Self::state`].
    pub fn follow(self, wants_past: bool) -> Result<(Commits, Feed)> {
        let (state, cursor) = self.store.subscribe();
        let retained = if wants_past { history(&self.store, cursor.seen()) } else { Vec::new() };
        let past = self.visible(retained, state)?;
        Ok((past, Feed { reader: self, cursor }))
    }

    fn visible(&self, mut commits: Vec<Arc<Commit>>, state: Arc<State>) -> Result<Commits> {
        let principal = self.principal(&state)?;
        if principal != Principal::Unrestricted {
            for commit in &mut commits {
                *commit = Arc::new(masked_commit(commit, &state, &principal));
            }
        }
        Ok(Commits { commits, state })
    }
}

impl Feed {
    /// Waits for the next commits. `None` if some were missed, the manager is gone, or the peer's
    /// credential is no longer valid. Cancel-safe.
    pub async fn next(&mut self) -> Option<Commits> {
        match self.cursor.next().await? {
            FeedItem::Commits(commits, state) => self.reader.visible(commits, state).ok(),
            FeedItem::Resync(_) => None,
        }
    }
}

/// Returns all retained commits up to a version. The oldest is found by binary search.
fn history(store: &ReplicatedStore, upto: u64) -> Vec<Arc<Commit>> {
    let mut low = 0;
    let mut high = upto;
    let mut kept = Vec::new();
    while low < high {
        let middle = low.midpoint(high);
        match store.history(middle, upto) {
            Resume::Commits(commits) => {
                high = middle;
                kept = commits;
            }
            Resume::Compacted => low = middle + 1,
        }
    }
    kept
}
