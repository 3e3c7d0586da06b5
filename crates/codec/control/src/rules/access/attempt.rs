//! Makes an edit on behalf of a principal.
//!
//! [`settle`] judges what an edit has changed. An edit that fails or changes nothing gives it
//! nothing to judge, and yet its answer may quote any object, or tell whether a guess at a secret
//! was right. So a confined principal gets such an answer only from the masked state.

use store::{Draft, State};

use super::{Principal, Result, forbid, masked, settle};

/// What has become of an edit.
pub enum Outcome<R, F> {
    /// The principal may be told this.
    Told(Result<R>),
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

/// Makes an edit and judges it in the same draft, so that nothing can change in between.
pub fn attempt<R, F>(draft: &mut Draft, principal: Principal, edit: F) -> Outcome<R, F>
where
    F: FnOnce(&mut Draft) -> Result<R> + Clone,
{
    let before = draft.state().clone();
    if !principal.is_confined() {
        return Outcome::Told(judged(draft, &before, &principal, edit));
    }
    match judged(draft, &before, &principal, edit.clone()) {
        Ok(answer) if !draft.changes().is_empty() => Outcome::Told(Ok(answer)),
        other => Outcome::Withheld(Box::new(Replay {
            before,
            principal,
            edit,
            was_refused: other.is_err(),
        })),
    }
}

fn judged<R>(
    draft: &mut Draft,
    before: &State,
    principal: &Principal,
    edit: impl FnOnce(&mut Draft) -> Result<R>,
) -> Result<R> {
    let answer = edit(draft)?;
    settle(draft, before, 0, principal)?;
    Ok(answer)
}

impl<F> Replay<F> {
    /// Makes the edit again on the masked state, which costs a pass over all objects.
    ///
    /// # Errors
    /// The refusal there, or one without a cause if only the real state gives cause for one.
    pub fn answer<R>(self) -> Result<R>
    where
        F: FnOnce(&mut Draft) -> Result<R>,
    {
        let visible = masked(&self.before, &self.principal);
        let mut draft = Draft::new(&visible, self.before.time());
        let answer = judged(&mut draft, &visible, &self.principal, self.edit)?;
        match self.was_refused || !draft.changes().is_empty() {
            true => forbid("the change is refused for a cause that only an admin may see".into()),
            false => Ok(answer),
        }
    }
}
