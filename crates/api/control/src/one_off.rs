//! Keeps the command of a one-off job (see [`types::one_off`]) from running a second time.

use types::Service;
use types::one_off::OneOff;

use crate::error::ControlError;

/// Refuses an update that would give a one-off job a new task. It can only be stopped.
pub(crate) fn check_update(old: &Service, new: &Service) -> Result<(), ControlError> {
    if OneOff::of(&old.spec).is_none() {
        return Ok(());
    }

    let is_resumed = old.spec.options.stopped.is_some() && new.spec.options.stopped.is_none();
    if is_resumed || old.job_status != new.job_status {
        return Err(ControlError::Precondition(format!(
            "service {} is a one-off command, and an update would run it again\nhint: remove it, \
             or start a new command",
            old.spec.annotations.name
        )));
    }
    Ok(())
}
