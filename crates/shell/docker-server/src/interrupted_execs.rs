//! Tracks remote execs whose connection was interrupted.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use docker_api::{ApiError, Result};

/// The number of execs to remember. Clients inspect an exec immediately after it ends.
const TRACKED_MAX: usize = 1_024;

/// The IDs of recently interrupted execs.
///
/// An upgraded connection cannot signal an error, so the Docker CLI would treat truncated output as
/// a success. The server therefore fails the CLI's next request, which asks for the exit code.
#[derive(Default)]
pub(crate) struct InterruptedExecs(Mutex<VecDeque<String>>);

impl InterruptedExecs {
    pub(crate) fn add(&self, id: String) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push_front(id);
        all.truncate(TRACKED_MAX);
    }

    pub(crate) fn check(&self, id: &str) -> Result<()> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let why = "the connection to the command's node broke: its output was cut off, and it may \
                   still run";
        if all.iter().any(|cut| cut == id) { Err(ApiError::unavailable(why)) } else { Ok(()) }
    }
}
