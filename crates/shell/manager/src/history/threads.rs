//! Keeps SQLite and zstd on a few threads of their own.
//!
//! Both use the allocator of the C library, which holds freed memory for each thread that has
//! called it. On the runtime's changing threads, that is about 1 MiB each, for up to eight threads
//! per core.

use std::sync::OnceLock;

use rayon_core::{ThreadPool, ThreadPoolBuilder};
use replicated_store::offload::blocking;

/// A fixed number of threads, which start on first use.
pub(super) struct Threads {
    count: usize,
    pool: OnceLock<Option<ThreadPool>>,
}

impl Threads {
    pub(super) fn new(count: usize) -> Self {
        Self { count, pool: OnceLock::new() }
    }

    /// Runs blocking work on one of the threads, or on the caller's if they cannot be started.
    pub(super) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let start = || {
            let builder = ThreadPoolBuilder::new().num_threads(self.count);
            builder.thread_name(|_| "kept-logs".to_owned()).build().ok()
        };

        blocking(|| match self.pool.get_or_init(start) {
            Some(pool) => pool.install(work),
            None => work(),
        })
    }
}
