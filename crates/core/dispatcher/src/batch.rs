//! Batches status reports and node updates into few log entries.
//!
//! The first change after an idle period is proposed immediately. Later ones accumulate, merged per
//! task, so batches grow with the load.

use std::collections::{BTreeMap, BTreeSet};

use types::{NodeId, TaskId, TaskStatus, Timestamp};

use crate::input::{BatchId, CallId};
use crate::limits::{BATCH_INTERVAL, BATCH_REPORTS_MAX, BATCHES_IN_FLIGHT_MAX, REFUSED_PAUSE};

/// The pending changes and the batches in flight.
#[derive(Debug, Default)]
pub(crate) struct Batcher {
    pub(crate) reports: BTreeMap<TaskId, TaskStatus>,
    /// The calls to answer once the pending reports are committed.
    calls: Vec<CallId>,
    /// Nodes whose record may have to change.
    nodes: BTreeSet<NodeId>,
    /// Lost nodes whose tasks must be orphaned.
    orphaned: BTreeSet<NodeId>,
    in_flight: BTreeMap<BatchId, InFlight>,
    /// The ID of the last batch.
    serial: u64,
    /// The earliest time for the next batch.
    not_before: Timestamp,
}

/// A batch in flight.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    pub(crate) calls: Vec<CallId>,
    pub(crate) nodes: Vec<NodeId>,
}

/// The contents of one batch.
#[derive(Debug)]
pub(crate) struct Contents {
    pub(crate) reports: BTreeMap<TaskId, TaskStatus>,
    pub(crate) nodes: BTreeSet<NodeId>,
    pub(crate) orphaned: BTreeSet<NodeId>,
    pub(crate) calls: Vec<CallId>,
}

impl Batcher {
    /// Adds the reports of a call. A report with an earlier state than the pending one is dropped.
    pub(crate) fn add_reports(&mut self, call: CallId, updates: Vec<(TaskId, TaskStatus)>) {
        self.calls.push(call);
        for (task, status) in updates {
            let is_stale =
                self.reports.get(&task).is_some_and(|pending| pending.state > status.state);
            if !is_stale {
                self.reports.insert(task, status);
            }
        }
    }

    pub(crate) fn add_node_update(&mut self, node: NodeId) {
        self.nodes.insert(node);
    }

    pub(crate) fn orphan_tasks_on(&mut self, node: NodeId) {
        self.orphaned.insert(node);
    }

    fn is_empty(&self) -> bool {
        debug_assert!(
            self.reports.is_empty() || !self.calls.is_empty(),
            "every report has a call that waits for it"
        );
        self.calls.is_empty() && self.nodes.is_empty() && self.orphaned.is_empty()
    }

    /// Returns when the next batch is due, or `None` if it is empty or too many are in flight.
    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        if self.is_empty() || self.in_flight.len() >= BATCHES_IN_FLIGHT_MAX {
            return None;
        }
        Some(self.not_before)
    }

    /// Takes the contents of the next batch, if it is due.
    pub(crate) fn take(&mut self, now: Timestamp) -> Option<Contents> {
        let due = self.wake_at()?;

        // A full batch skips the usual interval, but not the longer pause after a refusal.
        let is_full = self.reports.len() >= BATCH_REPORTS_MAX;
        let may_go_early = is_full && due.since(now) <= BATCH_INTERVAL;
        if now < due && !may_go_early {
            return None;
        }

        self.not_before = now.plus(BATCH_INTERVAL);
        Some(Contents {
            reports: std::mem::take(&mut self.reports),
            nodes: std::mem::take(&mut self.nodes),
            orphaned: std::mem::take(&mut self.orphaned),
            calls: std::mem::take(&mut self.calls),
        })
    }

    /// Registers a proposed batch and returns its ID.
    pub(crate) fn launch(&mut self, batch: InFlight) -> BatchId {
        debug_assert!(
            self.in_flight.len() < BATCHES_IN_FLIGHT_MAX,
            "batches under way are bounded"
        );

        self.serial += 1;
        let id = BatchId(self.serial);
        self.in_flight.insert(id, batch);
        id
    }

    /// Returns the ID of the next batch.
    pub(crate) fn next_id(&self) -> BatchId {
        BatchId(self.serial + 1)
    }

    /// Removes a batch that was committed or refused.
    pub(crate) fn settle(&mut self, id: BatchId) -> Option<InFlight> {
        self.in_flight.remove(&id)
    }

    /// Delays the next batch, after the raft log has refused one.
    pub(crate) fn back_off(&mut self, now: Timestamp) {
        self.not_before = self.not_before.max(now.plus(REFUSED_PAUSE));
    }
}
