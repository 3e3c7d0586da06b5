//! The stages of the pipeline, in the order in which they run.

use allocator::Allocator;
use cluster_state::{Change, Plan, State};
use orchestrator::{Enforcer, Orchestrator, Reaper, Rebalancer, RollBack};
use scheduler::Scheduler;
use types::{Entropy, Timestamp};
use volume_claims::{ClaimKeeper, GenerationKeeper};
use volume_operations::BackupController;
use volume_replication::ReplicationKeeper;

/// Identifies a stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StageKind {
    /// Carries out releases. It needs the rules of the control API, so `releases` adds it.
    ReleaseKeeper,
    /// Updates volume claims.
    ClaimKeeper,
    /// Keeps claims on the current copies of their volumes.
    GenerationKeeper,
    /// Decides which copy of a replicated volume may continue.
    ReplicationKeeper,
    /// Starts scheduled backups, and advances operations on volumes.
    BackupController,
    /// Evicts tasks whose node no longer fits.
    Enforcer,
    /// Creates the tasks of services.
    Orchestrator,
    /// Moves tasks to better nodes.
    Rebalancer,
    /// Allocates ports and addresses.
    Allocator,
    /// Places tasks.
    Scheduler,
    /// Deletes old task records.
    Reaper,
}

/// A stage of the pipeline. Changes mark objects, and plans are derived from the cluster state.
pub trait Stage: Send {
    /// Returns which stage this is.
    fn kind(&self) -> StageKind;

    /// Marks the objects that a change affects.
    fn observe(&mut self, change: &Change);

    /// Plans for everything marked.
    fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan;
}

/// Creates the stages for a new leader, or for one that fell behind its own feed.
pub type StageFactory = dyn Fn(&State, Timestamp) -> Vec<Box<dyn Stage>> + Send + Sync;

impl StageKind {
    /// Returns the name for logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReleaseKeeper => "release keeper",
            Self::ClaimKeeper => "claim keeper",
            Self::GenerationKeeper => "generation keeper",
            Self::ReplicationKeeper => "mirror keeper",
            Self::BackupController => "backup controller",
            Self::Enforcer => "constraint enforcer",
            Self::Orchestrator => "orchestrator",
            Self::Rebalancer => "rebalancer",
            Self::Allocator => "allocator",
            Self::Scheduler => "scheduler",
            Self::Reaper => "task garbage collector",
        }
    }
}

/// Implements [`Stage`] with a type's own methods. Add `entropy` if its `plan` takes that argument.
macro_rules! stage {
    ($type:ident $(, $entropy:ident)?) => {
        impl Stage for $type {
            fn kind(&self) -> StageKind {
                StageKind::$type
            }

            fn observe(&mut self, change: &Change) {
                <$type>::observe(self, change);
            }

            fn plan(&mut self, view: &State, now: Timestamp, _entropy: &mut dyn Entropy) -> Plan {
                $(let $entropy = _entropy;)?
                <$type>::plan(self, view, now $(, $entropy)?)
            }
        }
    };
}

stage!(ClaimKeeper, entropy);
stage!(GenerationKeeper);
stage!(ReplicationKeeper, entropy);
stage!(BackupController, entropy);
stage!(Enforcer);
stage!(Orchestrator, entropy);
stage!(Rebalancer, entropy);
stage!(Allocator, entropy);
stage!(Scheduler, entropy);
stage!(Reaper);

/// Creates the stages of the core. Each sees the changes of the earlier stages in the same pass.
/// They pause a failed update, because only the control API can check its rollback.
pub fn create(view: &State, now: Timestamp) -> Vec<Box<dyn Stage>> {
    create_with(view, now, None)
}

/// Like [`create`], with a way to roll back failed updates.
pub fn create_with(
    view: &State,
    now: Timestamp,
    roll_back: Option<RollBack>,
) -> Vec<Box<dyn Stage>> {
    vec![
        Box::new(ClaimKeeper::new(view, now)),
        Box::new(GenerationKeeper::new(view, now)),
        Box::new(ReplicationKeeper::new(view, now)),
        Box::new(BackupController::new(view, now)),
        Box::new(Enforcer::new(view, now)),
        Box::new(Orchestrator::new(view, now).with_rollback(roll_back)),
        Box::new(Rebalancer::new(view, now)),
        Box::new(Allocator::new(view, now)),
        Box::new(Scheduler::new(view, now)),
        Box::new(Reaper::new(view, now)),
    ]
}
