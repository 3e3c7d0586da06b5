//! Holds every read and write of the control API to the user on whose behalf it is made.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use control::ControlError;
use control::access::{self, Masked, Outcome, Principal, Replay};
use manager_store::clock;
use manager_store::load::aside;
use store::{Draft, State};
use tonic::Status;
use types::access::Login;

use super::status::OrRefuse;

/// Masked states that are kept, for as many different sets of stacks.
const MASKED_MAX: usize = 8;

/// The principal of the call that is being answered. Outside of a call there is none.
pub(crate) fn principal(state: &State) -> Result<Principal, Status> {
    Principal::of(state, transport::current_login()?, clock::now()).or_refuse()
}

/// Makes an edit for a user. One whose answer they may not have is refused and left in `replay`.
pub(super) fn judged<R, F: FnOnce(&mut Draft) -> Result<R, ControlError> + Clone>(
    draft: &mut Draft,
    (login, edit): (Option<Login>, F),
    replay: &mut Option<Box<Replay<F>>>,
) -> Result<R, ControlError> {
    let principal = Principal::of(draft.state(), login, clock::now())?;
    match access::attempt(draft, principal, edit) {
        Outcome::Told(answer) => answer,
        Outcome::Withheld(withheld) => {
            *replay = Some(withheld);
            Err(ControlError::Forbidden("the change is refused".to_owned()))
        }
    }
}

/// The latest masked state of a principal.
struct Entry {
    principal: Principal,
    source: Weak<State>,
    masked: Masked,
}

/// The latest masked states. One command reads many times, and a mask that follows an earlier one
/// costs only the tasks that have changed since.
#[derive(Clone, Default)]
pub struct Masks(Arc<Mutex<Vec<Arc<Entry>>>>);

impl Masks {
    /// The state as a principal may read it.
    pub fn visible(&self, state: Arc<State>, principal: Principal) -> Arc<State> {
        if principal == Principal::Unrestricted {
            return state;
        }
        let locked = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let source = Arc::downgrade(&state);
        let earlier = locked().iter().find(|e| e.principal == principal).cloned();
        if let Some(entry) = earlier.as_ref().filter(|e| e.source.ptr_eq(&source)) {
            return entry.masked.state().clone();
        }
        aside(state.tasks().len(), || {
            let nothing = Masked::default();
            let base = earlier.as_ref().map_or(&nothing, |entry| &entry.masked);
            let masked = base.follow(&state, &principal);
            let visible = masked.state().clone();
            let entry = Entry {
                principal,
                source,
                masked,
            };
            let mut kept = locked();
            kept.retain(|other| other.principal != entry.principal);
            kept.truncate(MASKED_MAX - 1);
            kept.insert(0, Arc::new(entry));
            visible
        })
    }
}
