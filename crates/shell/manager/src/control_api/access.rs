//! Holds every read and write of the control API to the user on whose behalf it is made.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use control::ControlError;
use control::access::{self, Principal};
use store::{Draft, State};
use tonic::Status;

use super::status::OrRefuse;
use crate::clock;
use crate::load::aside;

/// Masked states that are kept, for as many different sets of stacks.
const MASKED_MAX: usize = 8;

/// The principal of the call that is being answered.
pub(crate) fn principal(state: &State) -> Result<Principal, Status> {
    Principal::of(state, transport::current_login(), clock::now()).or_refuse()
}

/// Makes an edit and judges it in the same draft, so nothing can change in between.
pub(super) fn judged<R>(
    draft: &mut Draft,
    edit: impl FnOnce(&mut Draft) -> Result<R, ControlError>,
) -> Result<R, ControlError> {
    let before = draft.state().clone();
    let principal = Principal::of(&before, transport::current_login(), clock::now())?;
    let answer = edit(draft)?;
    access::settle(draft, &before, 0, &principal)?;
    Ok(answer)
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
