//! Enforces the calling user's permissions on every read and write of the control API.
//!
//! A *principal* is what the caller may do. A restricted one reads a *masked* state, from which
//! everything that it may not see has been removed. See `design/security.md`.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use access::{EditOutcome, Masked, Principal, Replay};
use cluster_state::{Draft, State};
use control::ControlError;
use raft_store::clock;
use raft_store::offload::blocking_if_large;
use tonic::Status;
use types::access::Login;

use super::status::OrStatus;

/// The size of the cache of masked states, which has one entry for each set of stacks.
const MASKED_MAX: usize = 8;

/// Returns the principal of the current call. Fails outside a call.
pub(crate) fn principal(state: &State) -> Result<Principal, Status> {
    Principal::of(state, transport::current_login()?, clock::now()).or_status()
}

/// Runs an edit as a user. If its result could reveal hidden objects, the edit is rejected and
/// stored in `replay`, to be repeated on the masked state.
pub(super) fn authorized_edit<R, F: FnOnce(&mut Draft) -> Result<R, ControlError> + Clone>(
    draft: &mut Draft,
    login: Option<Login>,
    edit: F,
    replay: &mut Option<Box<Replay<F>>>,
) -> Result<R, ControlError> {
    let principal = Principal::of(draft.state(), login, clock::now())?;
    match access::attempt(draft, principal, edit) {
        EditOutcome::Visible(answer) => answer,
        EditOutcome::Withheld(withheld) => {
            *replay = Some(withheld);
            Err(ControlError::Forbidden("the change is refused".to_owned()))
        }
    }
}

/// The latest masked state of a principal.
struct Entry {
    principal: Principal,
    /// The state that was masked. It is only compared by address, and must not be kept alive.
    source: Weak<State>,
    masked: Masked,
}

/// A cache of masked states. One command reads many times, and updating a cached mask processes
/// only the tasks that have changed.
#[derive(Clone, Default)]
pub struct Masks(Arc<Mutex<Vec<Arc<Entry>>>>);

impl Masks {
    /// Returns the state that `principal` may read.
    pub fn visible(&self, state: Arc<State>, principal: Principal) -> Arc<State> {
        if principal == Principal::Unrestricted {
            return state;
        }

        let locked = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let source = Arc::downgrade(&state);
        let cached = locked().iter().find(|entry| entry.principal == principal).cloned();
        if let Some(entry) = cached.as_ref().filter(|entry| entry.source.ptr_eq(&source)) {
            return entry.masked.state().clone();
        }

        blocking_if_large(state.tasks().len(), || {
            let empty = Masked::default();
            let base = cached.as_ref().map_or(&empty, |entry| &entry.masked);
            let masked = base.follow(&state, &principal);
            let visible = masked.state().clone();

            let entry = Entry { principal, source, masked };
            // Put the new entry first, and evict the one that was updated longest ago.
            let mut cache = locked();
            cache.retain(|other| other.principal != entry.principal);
            cache.truncate(MASKED_MAX - 1);
            cache.insert(0, Arc::new(entry));
            visible
        })
    }
}
