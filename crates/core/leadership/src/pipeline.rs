//! The leader's pipeline: passes of the stages over the speculative head.
//!
//! Stages never call each other. Each sees what the one before proposed in the same pass, because
//! the caller proposes a plan and lets the pipeline catch up before it asks the next stage.
//!
//! For one pass, the caller calls [`Pipeline::begin`], then [`Pipeline::advance`],
//! [`Pipeline::plan`] and [`Pipeline::catch_up`] for each stage, and last [`Pipeline::next_pass`].
//! See `design/architecture.md`.

use std::sync::Arc;

use cluster_state::{Plan, Resume, State};
use types::{Entropy, Timestamp};

use crate::stages::{Stage, StageFactory, StageKind};

/// The stages of one leadership, and what they have seen.
pub struct Pipeline {
    factory: Arc<StageFactory>,
    stages: Vec<Box<dyn Stage>>,
    head: State,
    /// The head's version when the current pass started.
    began: u64,
    /// The number of stages that have run in the current pass.
    turns: usize,
    timer: Option<Timestamp>,
}

impl Pipeline {
    /// Creates a pipeline at the start of its first pass.
    pub fn new(factory: Arc<StageFactory>, head: State, now: Timestamp) -> Self {
        Self {
            stages: factory(&head, now),
            began: head.version(),
            turns: 0,
            timer: None,
            factory,
            head,
        }
    }

    /// Returns the latest state that the stages have observed.
    pub fn head(&self) -> &State {
        &self.head
    }

    /// Advances to a newer head. `changes` leads from [`Self::head`] to it.
    pub fn catch_up(&mut self, head: State, changes: Resume, now: Timestamp) {
        assert!(head.version() >= self.head.version(), "a head never goes back");
        match changes {
            Resume::Commits(commits) => {
                for change in commits.iter().flat_map(|commit| &commit.changes) {
                    for stage in &mut self.stages {
                        stage.observe(change);
                    }
                }
            }
            Resume::Compacted => self.stages = (self.factory)(&head, now),
        }
        self.head = head;
    }

    /// Begins a pass.
    pub fn begin(&mut self) {
        self.began = self.head.version();
        self.turns = 0;
        self.timer = None;
    }

    /// Selects the next stage. Returns `None` at the end of the pass.
    pub fn advance(&mut self) -> Option<StageKind> {
        let kind = self.stages.get(self.turns)?.kind();
        self.turns += 1;
        Some(kind)
    }

    /// Returns the plan of the selected stage.
    pub fn plan(&mut self, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        assert!(self.turns > 0, "a stage plans in its turn");
        let plan = self.stages[self.turns - 1].plan(&self.head, now, entropy);
        self.timer = self.timer.into_iter().chain(plan.wake_at).min();
        plan
    }

    /// Returns the earliest wake-up time that a stage has requested in this pass.
    pub fn timer(&self) -> Option<Timestamp> {
        self.timer
    }

    /// Returns when the next pass is due, unless the head changes first.
    pub fn next_pass(&self, now: Timestamp) -> Option<Timestamp> {
        assert_eq!(self.turns, self.stages.len(), "every stage has had its turn");
        // Stages that planned before a change have observed it but not acted on it. This includes a
        // client's write that caused all steps of a plan to be dropped.
        if self.head.version() == self.began { self.timer } else { Some(now) }
    }
}

impl std::fmt::Debug for Pipeline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pipeline at version {}", self.head.version())
    }
}
