//! The threads that serve connections.
//!
//! Each has its own runtime and its own connections to tasks, so a request stays on one thread.
//! See `design/decisions/0322-serve-each-connection-on-one-thread.md`.

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Each worker keeps a connection to every other node, so their number is limited.
pub(crate) const WORKERS_MAX: usize = 16;

thread_local! {
    static CURRENT: Cell<WorkerId> = const { Cell::new(WorkerId(0)) };
}

/// Identifies the thread that drives a pooled connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct WorkerId(usize);

impl WorkerId {
    pub(crate) fn current() -> Self {
        CURRENT.get()
    }

    /// A number below [`WORKERS_MAX`].
    pub(crate) fn index(self) -> usize {
        self.0
    }
}

/// The worker threads. They end when this is dropped.
pub(crate) struct Workers {
    runtimes: Vec<Handle>,
    next: AtomicUsize,
    _stop: DropGuard,
}

impl Workers {
    /// Starts `count` threads, but at least one and at most [`WORKERS_MAX`].
    pub(crate) fn start(count: usize) -> io::Result<Self> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let ids = (0..count.clamp(1, WORKERS_MAX)).map(WorkerId);
        let runtimes = ids.map(|id| start_thread(id, stop.clone()));
        Ok(Self {
            runtimes: runtimes.collect::<io::Result<_>>()?,
            next: AtomicUsize::new(0),
            _stop: guard,
        })
    }

    pub(crate) fn runtimes(&self) -> &[Handle] {
        &self.runtimes
    }

    /// Runs a task on the next worker in turn.
    pub(crate) fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        self.runtimes[turn % self.runtimes.len()].spawn(task);
    }
}

fn start_thread(id: WorkerId, stop: CancellationToken) -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("proxy-worker".to_owned());
    thread.spawn(move || {
        CURRENT.set(id);
        runtime.block_on(stop.cancelled());
    })?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn workers_take_turns_and_a_task_keeps_its_children() {
        let workers = Workers::start(3).unwrap();
        let worker_of_next = || {
            let (sender, receiver) = mpsc::channel();
            workers.spawn(async move {
                let child = tokio::spawn(async { WorkerId::current() }).await.unwrap();
                sender.send((WorkerId::current().0, child.0)).unwrap();
            });
            receiver.recv().unwrap()
        };
        let seen: Vec<_> = (0..4).map(|_| worker_of_next()).collect();
        assert_eq!(seen, [(0, 0), (1, 1), (2, 2), (0, 0)]);
    }
}
