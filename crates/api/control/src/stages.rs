//! The stages of the pipeline, with the rules that the core gets from the control API.

use cluster_state::State;
use leadership::stages::Stage;
use types::Timestamp;

use crate::service::rollback;

/// Creates the stages of the core. Unlike those of `leadership::stages::create`, they also roll
/// back failed updates.
pub fn create(view: &State, now: Timestamp) -> Vec<Box<dyn Stage>> {
    leadership::stages::create_with(view, now, Some(rollback::after_failure))
}
