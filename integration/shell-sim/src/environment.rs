//! Replaces a manager's threads and clock, so that it runs in simulated time.

use std::io;
use std::sync::Arc;

use manager::clock::{self, MonotonicClock};
use manager::{Environment, ThreadWork, Threads};

/// Runs each thread as a task of the simulated host. A write to the log blocks all of them.
#[derive(Debug)]
struct Tasks;

impl Threads for Tasks {
    fn spawn(&self, _: &str, work: ThreadWork) -> io::Result<()> {
        tokio::spawn(work);
        Ok(())
    }
}

/// The environment of a manager that starts now.
pub(crate) fn simulated() -> Environment {
    let wall = MonotonicClock::at(clock::now());
    Environment { threads: Arc::new(Tasks), wall: Arc::new(move || wall.now()) }
}
