//! Runs an edit on behalf of a principal.
//!
//! [`authorize`] authorizes the changes of an edit. An edit that fails or changes nothing has none,
//! but its response may still quote any object, or confirm a guess at a secret. So a confined
//! principal gets such a response only from the masked state.
//!
//! A principal is *confined* if it is not an admin. The *masked* state is the cluster state without
//! the values that the principal may not read.

use cluster_state::{Draft, State};

use super::{Principal, Result, authorize, forbid, masked};

/// The result of an edit, and whether its principal may see it.
pub enum EditOutcome<R, F> {
    /// The principal may see this result.
    Visible(Result<R>),
    /// The draft must be dropped, and the principal gets the answer of the replay.
    Withheld(Box<Replay<F>>),
}

/// An edit that had no effect, with the state that it was tried on.
pub struct Replay<F> {
    before: State,
    principal: Principal,
    edit: F,
    was_refused: bool,
}

/// Runs an edit and authorizes it in the same draft, so that nothing can change in between.
pub fn attempt<R, F>(draft: &mut Draft, principal: Principal, edit: F) -> EditOutcome<R, F>
where
    F: FnOnce(&mut Draft) -> Result<R> + Clone,
{
    let before = draft.state().clone();
    if !principal.is_confined() {
        return EditOutcome::Visible(run_authorized(draft, &before, &principal, edit));
    }

    match run_authorized(draft, &before, &principal, edit.clone()) {
        Ok(answer) if !draft.changes().is_empty() => EditOutcome::Visible(Ok(answer)),
        other => EditOutcome::Withheld(Box::new(Replay {
            before,
            principal,
            edit,
            was_refused: other.is_err(),
        })),
    }
}

fn run_authorized<R>(
    draft: &mut Draft,
    before: &State,
    principal: &Principal,
    edit: impl FnOnce(&mut Draft) -> Result<R>,
) -> Result<R> {
    let answer = edit(draft)?;
    authorize(draft, before, 0, principal)?;
    Ok(answer)
}

impl<F> Replay<F> {
    /// Repeats the edit on the masked state, which costs a pass over all objects.
    ///
    /// # Errors
    /// The error of that run, or a generic one if the edit fails only on the real state.
    pub fn answer<R>(self) -> Result<R>
    where
        F: FnOnce(&mut Draft) -> Result<R>,
    {
        let visible = masked(&self.before, &self.principal);
        let mut draft = Draft::new(&visible, self.before.time());
        let answer = run_authorized(&mut draft, &visible, &self.principal, self.edit)?;

        if self.was_refused || !draft.changes().is_empty() {
            forbid("the change is refused for a cause that only an admin may see".into())
        } else {
            Ok(answer)
        }
    }
}
