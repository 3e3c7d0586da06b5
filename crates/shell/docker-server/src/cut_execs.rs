//! Execs on other nodes whose output was cut off.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use docker_api::{ApiError, Result};

/// Execs that are remembered as cut off. Their clients ask at once.
const CUT_EXECS_MAX: usize = 1_024;

/// Execs whose connection broke. An upgraded connection cannot say so, and the docker command would
/// take the part that it got for a success; but it asks for the exit code next.
#[derive(Default)]
pub(crate) struct CutExecs(Mutex<VecDeque<String>>);

impl CutExecs {
    pub(crate) fn add(&self, id: String) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.push_front(id);
        all.truncate(CUT_EXECS_MAX);
    }

    pub(crate) fn check(&self, id: &str) -> Result<()> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let why = "the connection to the command's node broke: its output was cut off, and it may \
                   still run";
        match all.iter().any(|cut| cut == id) {
            true => Err(ApiError::unavailable(why)),
            false => Ok(()),
        }
    }
}
