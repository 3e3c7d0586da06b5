//! The history of a run: client calls, injected faults and findings, timed by one clock.

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::Context;
use linearizability::models::{Objects, ObjectsInput, ObjectsOutput, VersionWriters};
use linearizability::{Model, Operation};

/// A call of a client.
pub(crate) type Call = Operation<ObjectsInput, ObjectsOutput>;

/// The kind of object that a call operates on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// Configs: only clients change them.
    Config,
    /// Services: the cluster writes the progress of updates into them.
    Service,
}

/// The history of a run. Times are in microseconds since its start.
pub struct History {
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    calls: Mutex<Vec<(ObjectKind, Call)>>,
    events: Mutex<Vec<(u64, String)>>,
    findings: Mutex<Vec<String>>,
}

impl ObjectKind {
    /// Returns the linearizability model for this kind of object.
    pub fn model(self) -> Objects {
        let touch = match self {
            Self::Config => VersionWriters::OnlyClients,
            Self::Service => VersionWriters::ClusterToo,
        };
        Objects { version_writers: touch }
    }

    fn word(self) -> &'static str {
        match self {
            Self::Config => "config",
            Self::Service => "service",
        }
    }
}

/// Locks a mutex and ignores poisoning, because the panic is reported elsewhere.
fn locked<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl History {
    /// Creates an empty history. `clock` returns the time since the start of the run.
    pub fn new(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self {
            clock: Box::new(clock),
            calls: Mutex::default(),
            events: Mutex::default(),
            findings: Mutex::default(),
        }
    }

    pub(crate) fn now(&self) -> u64 {
        u64::try_from((self.clock)().as_micros()).unwrap_or(u64::MAX)
    }

    pub(crate) fn call(&self, kind: ObjectKind, call: Call) {
        locked(&self.calls).push((kind, call));
    }

    /// Records and prints an event, such as a fault.
    pub(crate) fn event(&self, text: String) {
        let now = self.now();
        eprintln!("{:9.3} {text}", now as f64 / 1e6);
        locked(&self.events).push((now, text));
    }

    /// Records a failed check.
    pub(crate) fn finding(&self, text: String) {
        self.event(format!("FOUND {text}"));
        locked(&self.findings).push(text);
    }

    /// Returns the failed checks.
    pub fn findings(&self) -> Vec<String> {
        locked(&self.findings).clone()
    }

    /// Returns the calls on one kind of object.
    pub(crate) fn of(&self, kind: ObjectKind) -> Vec<Call> {
        let calls = locked(&self.calls);
        let of_kind = calls.iter().filter(|(k, _)| *k == kind);
        of_kind.map(|(_, call)| call.clone()).collect()
    }

    /// Returns the total number of calls, and the number with a known outcome.
    pub fn counts(&self) -> (usize, usize) {
        let calls = locked(&self.calls);
        let answered = calls.iter().filter(|(_, c)| c.output().is_some()).count();
        (calls.len(), answered)
    }

    /// Writes all events and calls to a file in chronological order, one on each line.
    pub(crate) fn write(&self, file: &Path) -> anyhow::Result<()> {
        let mut lines: Vec<(u64, String)> = locked(&self.events).clone();
        for (kind, call) in locked(&self.calls).iter() {
            let until = call.returned().map_or("-".to_owned(), |at| at.to_string());
            let description = kind.model().describe(call);
            let text = format!("{until} client {} {} {description}", call.client, kind.word());
            lines.push((call.invoked, text));
        }
        lines.sort();
        let mut text = String::new();
        for (at, line) in lines {
            writeln!(text, "{at} {line}")?;
        }
        std::fs::write(file, text).with_context(|| format!("write {}", file.display()))
    }
}
