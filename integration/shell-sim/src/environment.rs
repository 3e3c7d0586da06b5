//! What a manager has in place of threads and a clock, so that it goes by simulated time.

use std::io;
use std::sync::Arc;

use manager::clock::{self, Steady};
use manager::{Environment, ThreadWork, Threads};

/// Tasks of the simulated host: one thing after the other. A write to the log holds everything up.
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
    let wall = Steady::at(clock::now());
    Environment {
        threads: Arc::new(Tasks),
        wall: Arc::new(move || wall.now()),
    }
}
