//! What a new release or a removed service means for the source of its stack.

use admission::{Consent, harms};
use cluster_state::{Draft, Record, State};
use control_base::crud;
use control_base::error::ControlError;
use control_base::stacks::label_of;
use types::git::{AttemptState, GitSource, HELD_REFUSAL, Hold, PAUSED_NOTE, user_name};
use types::one_off::OneOff;
use wire::swarm::v1 as pb;

use super::{is_stack_removed, store};
use crate::stack::services_of;
use crate::{Caller, Result};

const DIGEST_BYTES_MAX: usize = 64;

/// Refuses the `found` harms of a deploy unless they are accepted. Links a deploy of the source to
/// its attempt, and pauses the source for one by anybody else. `before` is the state without the
/// release.
///
/// # Errors
/// If the caller may not start this release. The draft must then be dropped.
pub(crate) fn admit_deploy(
    draft: &mut Draft,
    before: &State,
    request: &pb::StartReleaseRequest,
    caller: &Caller,
    release: &mut pb::Release,
    found: &[String],
) -> Result<()> {
    let is_by_source = caller.name == user_name(&request.stack);
    let source = if is_by_source { draft.state().git_source(&request.stack) } else { None };
    let Some(source) = source else {
        harms::check(found, Consent::given(request.accepts_harms, &request.accepted_harms))?;
        release.notes.extend(yield_to_person(draft, &request.stack, "deployed")?);
        return Ok(());
    };
    check_role(draft.state(), source)?;

    // The job may have waited for `compose down`, and a source pauses itself only between jobs.
    if is_stack_removed(before, source) {
        let text = "the stack was removed by hand in the meantime";
        return Err(ControlError::Precondition(text.to_owned()));
    }

    let mut source = GitSource::clone(source);
    let progress = &mut source.progress;
    let running =
        progress.attempt.as_mut().filter(|attempt| attempt.state == AttemptState::Running);
    let Some(attempt) = running.filter(|_| progress.paused.is_empty()) else {
        let text = "the Git source was paused or changed in the meantime";
        return Err(ControlError::Precondition(text.to_owned()));
    };
    if !found.is_empty() && attempt.accepted < Some(Hold::Losses) {
        return Err(ControlError::Precondition(format!("{HELD_REFUSAL}: {}", found.join("; "))));
    }

    attempt.state = AttemptState::Deploying;
    attempt.release = release.number;
    progress.rendered = request.rendered.chars().take(DIGEST_BYTES_MAX).collect();
    progress.rendered_release = release.number;
    store(draft, source)
}

/// Removes a service for a user. The last one of a stack pauses its source, which cannot tell later
/// that a stack is gone if none of its commits is deployed.
///
/// # Errors
/// If there is no such service.
pub fn remove_service(draft: &mut Draft, id: &str) -> Result<()> {
    let service = crud::find(draft.state().services(), id)?.clone();
    control::service::remove(draft, id)?;

    if let Some(stack) = label_of(&*service)
        && draft.state().git_source(stack).is_some()
        && OneOff::of(&service.spec).is_none()
        && services_of(draft.state(), stack).next().is_none()
    {
        yield_to_person(draft, stack, "removed")?;
    }
    Ok(())
}

/// Pauses the source of a stack, so that it does not undo an emergency fix. Returns a warning,
/// unless the stack has no source or it was paused before.
pub(crate) fn yield_to_person(
    draft: &mut Draft,
    stack: &str,
    verb: &str,
) -> Result<Option<String>> {
    let Some(source) = draft.state().git_source(stack) else {
        return Ok(None);
    };

    let mut source = GitSource::clone(source);
    let was_active = source.progress.paused.is_empty();
    source.progress.lose_track(&format!("the stack was {verb} by hand"));
    store(draft, source)?;
    Ok(was_active.then(|| PAUSED_NOTE.to_owned()))
}

/// Keeps a deployer from reaching an admin's rights through the variables that the files use.
pub(super) fn check_role(state: &State, source: &GitSource) -> Result<()> {
    let stack = source.name();
    let has_deployer = state.users().iter().any(|user| user.stacks.contains(stack));
    let has_their_variable = state
        .project_variables(stack)
        .is_some_and(|variables| variables.values.values().any(|variable| variable.is_confined));

    if source.is_admin && (has_deployer || has_their_variable) {
        return Err(ControlError::Forbidden(format!(
            "a source cannot deploy as an admin while stack {stack} has deployers, or variables \
             that they have set"
        )));
    }
    Ok(())
}
