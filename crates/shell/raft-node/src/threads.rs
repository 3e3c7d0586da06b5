//! Dedicated threads for long-running work. It would stall sockets on tokio's worker threads, and
//! the blocking pool is meant for short jobs.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Poll;

use crate::api::Failure;

/// The future that a thread runs.
pub type ThreadWork = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Spawns threads.
pub trait Threads: Debug + Send + Sync {
    /// Runs `work` to completion. It may block and use timers, but not sockets.
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    fn spawn(&self, name: &str, work: ThreadWork) -> io::Result<()>;
}

/// The threads of the operating system.
#[derive(Debug, Clone, Copy)]
pub struct SystemThreads;

impl Threads for SystemThreads {
    fn spawn(&self, name: &str, work: ThreadWork) -> io::Result<()> {
        let thread = std::thread::Builder::new().name(name.to_owned());
        let body = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            // A runtime without an I/O driver needs no system resources, so this cannot fail.
            runtime.expect("a runtime of timers alone").block_on(work);
        };
        thread.spawn(body).map(drop)
    }
}

/// Runs the work of thread `name`, and converts a panic into a [`Failure`].
pub(crate) async fn catch_panic<T>(
    name: &str,
    work: impl Future<Output = T>,
) -> Result<T, Failure> {
    let mut work = pin!(work);
    let outcome = poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx))) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    });
    outcome.await.map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let text = text.unwrap_or("without a message");
        Failure::Program(format!("thread {name} panicked: {text}"))
    })
}
