//! Where work goes that computes or blocks for long. On the runtime's threads it would hold up
//! every socket, and those for blocking work are for what is over soon.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::task::Poll;

use crate::api::Failure;

/// What a thread does.
pub type ThreadWork = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Gives out threads.
pub trait Threads: Debug + Send + Sync {
    /// Has `work` done to its end. It may block, and use timers, but no sockets.
    ///
    /// # Errors
    /// If no thread is to be had.
    fn spawn(&self, name: &str, work: ThreadWork) -> io::Result<()>;
}

/// The threads of the operating system.
#[derive(Debug, Clone, Copy)]
pub struct SystemThreads;

impl Threads for SystemThreads {
    fn spawn(&self, name: &str, work: ThreadWork) -> io::Result<()> {
        let thread = std::thread::Builder::new().name(name.to_owned());
        let body = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            // Without sockets a runtime asks the system for nothing.
            runtime.expect("a runtime of timers alone").block_on(work);
        };
        thread.spawn(body).map(drop)
    }
}

/// What the work of thread `name` comes to; its panic is a failure.
pub(crate) async fn caught<T>(name: &str, work: impl Future<Output = T>) -> Result<T, Failure> {
    let mut work = pin!(work);
    let outcome = poll_fn(
        |cx| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx))) {
            Ok(polled) => polled.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        },
    );
    outcome.await.map_err(|panic| {
        let text = panic.downcast_ref::<&str>().copied();
        let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
        let text = text.unwrap_or("without a message");
        Failure::Program(format!("thread {name} panicked: {text}"))
    })
}
