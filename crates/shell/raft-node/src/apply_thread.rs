//! The apply thread, which owns the state machine and applies committed entries in order.
//!
//! A failure of the state machine stops the raft node.

use std::io::Read;
use std::sync::Arc;

use consensus::{Apply, Committed, Payload, SnapshotMeta};
use disk_storage::{SnapshotInfo, SnapshotStore};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::api::{Applied, Failure, RestoreError, StateMachine};
use crate::events::{Event, EventSender};

/// Answers a proposer with the index of its entry, once that is applied.
pub(crate) type OnApplied = Box<dyn FnOnce(u64) + Send>;

/// Work for the state machine.
pub(crate) enum ApplyTask {
    /// Apply committed entries or snapshots, then answer the proposers.
    Apply(Vec<(Apply, Option<OnApplied>)>),
    /// Capture the state.
    Capture,
}

/// The apply thread.
pub(crate) struct ApplyThread<S> {
    pub(crate) machine: S,
    pub(crate) applied: u64,
    pub(crate) tasks: UnboundedReceiver<ApplyTask>,
    pub(crate) events: EventSender,
    pub(crate) snapshots: SnapshotStore,
}

impl<S: StateMachine> ApplyThread<S> {
    /// Runs until the task queue is closed.
    pub(crate) async fn run(mut self) {
        while let Some(task) = self.tasks.recv().await {
            if !self.work(task) {
                return;
            }
        }
    }

    /// Runs one task. Returns `false` after a fatal error.
    fn work(&mut self, task: ApplyTask) -> bool {
        match task {
            ApplyTask::Apply(work) => {
                if let Err(e) = self.apply(work) {
                    let failure = Failure::Program(e.to_string());
                    self.events.send(Event::Failed(failure));
                    return false;
                }
            }
            ApplyTask::Capture => {
                let source = self.machine.capture();
                self.events.send(Event::Captured { index: self.applied, source });
            }
        }
        true
    }

    fn apply(&mut self, work: Vec<(Apply, Option<OnApplied>)>) -> Result<(), RestoreError> {
        let mut entries = 0;
        let mut bytes = 0;
        // Consecutive normal entries reach the state machine in one call.
        let mut batch = Vec::new();
        let mut answers = Vec::new();

        for (apply, on_applied) in work {
            match apply {
                Apply::Entry(Committed { index, term, payload, .. }) => {
                    assert_eq!(index, self.applied + 1, "committed entries come without gaps");
                    self.applied = index;
                    entries += 1;
                    answers.extend(on_applied.map(|on_applied| (on_applied, index)));
                    match payload {
                        Payload::Normal(data) => {
                            bytes += data.len() as u64;
                            batch.push(Applied { index, term, data });
                        }
                        Payload::Empty => {}
                        Payload::Membership(membership) => {
                            self.flush(&mut batch);
                            self.machine.membership(&membership);
                        }
                    }
                }
                Apply::Snapshot(meta) => {
                    self.flush(&mut batch);
                    self.restore(meta)?;
                }
            }
        }

        self.flush(&mut batch);
        for (on_applied, index) in answers {
            on_applied(index);
        }
        self.events.send(Event::Applied { index: self.applied, entries, bytes });
        Ok(())
    }

    fn flush(&mut self, run: &mut Vec<Applied>) {
        if !run.is_empty() {
            self.machine.apply(run);
            run.clear();
        }
    }

    fn restore(&mut self, meta: SnapshotMeta) -> Result<(), RestoreError> {
        let found = self.snapshots.list()?.into_iter();
        let info = found.rev().find(|i| (i.id.term, i.id.index) == (meta.term, meta.index));
        let info = info.ok_or_else(|| format!("snapshot {} is missing", meta.index))?;
        restore(&mut self.machine, &self.snapshots, &info)?;
        self.applied = meta.index;
        self.events.send(Event::Restored(info));
        Ok(())
    }
}

/// Restores the machine from a snapshot file.
pub(crate) fn restore<S: StateMachine>(
    machine: &mut S,
    snapshots: &SnapshotStore,
    info: &SnapshotInfo,
) -> Result<(), RestoreError> {
    let mut payload = snapshots.payload(info)?;
    machine.restore(&mut payload)?;
    // The checksum of the whole file is verified only at the end.
    let rest = std::io::copy(&mut payload.by_ref(), &mut std::io::sink())?;
    if rest > 0 {
        return Err(format!("{rest} bytes of snapshot {} were not read", info.id.index).into());
    }
    machine.membership(&Arc::new(info.meta.membership.clone()));
    Ok(())
}
