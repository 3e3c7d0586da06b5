//! Holds every read and write of the control API to the user on whose behalf it is made.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use control::ControlError;
use control::access::{self, Outcome, Principal, Replay};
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

/// A masked state, with the state and the principal that it was made from.
type Masked = (Weak<State>, Principal, Arc<State>);

/// The last masked states: one command reads many times, and each mask costs a pass over all tasks.
#[derive(Clone, Default)]
pub struct Masks(Arc<Mutex<Vec<Masked>>>);

impl Masks {
    /// The state as a principal may read it.
    pub fn visible(&self, state: Arc<State>, principal: Principal) -> Arc<State> {
        if principal == Principal::Unrestricted {
            return state;
        }
        let locked = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let source = Arc::downgrade(&state);
        let is_it = |known: &&Masked| known.0.ptr_eq(&source) && known.1 == principal;
        if let Some(known) = locked().iter().find(is_it) {
            return known.2.clone();
        }
        let masked = Arc::new(aside(state.tasks().len(), || {
            access::masked(&state, &principal)
        }));
        let mut kept = locked();
        kept.retain(|known| known.0.ptr_eq(&source));
        kept.truncate(MASKED_MAX - 1);
        kept.insert(0, (source, principal, masked.clone()));
        masked
    }
}
