//! Keeps SQLite and zstd on a few threads of their own.
//!
//! Both use the allocator of the C library, which holds freed memory for each thread that has
//! called it. On the runtime's changing threads, that is about 1 MiB each, for up to eight threads
//! per core.

use std::sync::OnceLock;

use raft_store::offload::blocking;
use rayon_core::{ThreadPool, ThreadPoolBuilder};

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
            let pool = builder.thread_name(|_| "kept-logs".to_owned()).build();
            pool.inspect_err(|error| tracing::warn!(%error, "cannot start threads for kept logs"))
                .ok()
        };

        blocking(|| match self.pool.get_or_init(start) {
            Some(pool) => pool.install(work),
            None => work(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use super::*;

    #[tokio::test]
    async fn many_callers_share_the_same_few_threads() {
        let threads = Threads::new(2);
        let runtime = tokio::runtime::Handle::current();
        let call = || {
            let _entered = runtime.enter();
            threads.run(|| thread::current().id())
        };

        let used: HashSet<_> =
            thread::scope(|scope| (0..10).map(|_| scope.spawn(call).join().unwrap()).collect());

        assert!(used.len() <= 2, "{used:?}");
    }
}
