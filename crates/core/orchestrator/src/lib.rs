//! Turns services into tasks. One slot reconciler handles every service mode.
//!
//! Four stages share the shape `new(view)`, `observe(change)`, `plan(view, now)`:
//!
//! - [`Orchestrator`] creates, replaces, starts and stops tasks, and runs updates and rollbacks.
//! - [`Reaper`] deletes task records that are no longer needed.
//! - [`Enforcer`] evicts tasks from nodes that no longer fit them.
//! - [`Rebalancer`] moves tasks to nodes that joined or gained capacity.
//!
//! The stages are level-triggered: a change only marks what to reconcile, and every decision is
//! derived from the cluster state. What they keep between calls is a cache that `new` rebuilds, so
//! a new leader needs no recovery. They read no clock, contact no node and never call each other.
//!
//! The caller must pass every change between two views to `observe`, call `plan` on the newer view,
//! and apply the steps before the next `plan`. A step that is dropped because its guard failed
//! needs no handling: the stage remembers the guards of its latest plan and observes the
//! conflicting change. If a whole plan is discarded, as when leadership is lost, discard the stage
//! too.
//!
//! # Terms
//!
//! - A *slot* is one replica's position in a service, which one task fills at a time.
//! - The *records* of a slot are its stored tasks, including those that have ended.
//! - A task is *wanted* until it is asked to stop, and *outdated* if an update must replace it.
//! - A slot is *held* if it counts as a replica: it has a wanted task, or one that ended for good.
//! - A *standby* is a replacement task that pulls its image while the old task still runs.
//! - A *run* is one iteration of a job.
//!
//! See `design/orchestration.md` and `design/task-model.md`.

mod absence;
mod away_replicas;
mod budget;
mod canary;
mod dependencies;
mod enforcer;
mod evacuation;
mod failure_action;
mod impaired_nodes;
mod in_place;
mod inspector;
mod job_deadline;
mod job_schedule;
mod member_turns;
mod mode;
mod node_fit;
mod orchestrator;
mod policies;
mod previous_spec;
mod reaper;
mod rebalance;
mod repair;
mod restart;
mod service_view;
mod shared_networks;
mod slot;
mod slot_index;
mod slot_reconciler;
mod slot_step;
mod slot_summary;
mod spec_change;
mod spec_version;
mod standby;
mod update;
mod update_number;
mod update_plan;

#[cfg(test)]
mod tests;

pub use absence::{Absence, JOB_ABSENCE_MAX, absence};
pub use budget::{ACTIONS_PER_PLAN_MAX, gather_ids};
pub use canary::promote;
pub use dependencies::removed as removed_dependency;
pub use enforcer::Enforcer;
pub use evacuation::moves_without_gap;
pub use failure_action::{FailedUpdate, RollBack, abort};
pub use inspector::TaskInspector;
pub use job_deadline::exceeded_deadline;
pub use job_schedule::{ON_TIME_MAX, job_after_update, next_run, runs_only_when_due};
pub use member_turns::update_wait;
pub use orchestrator::Orchestrator;
pub use policies::{PLACED_DEADLINE, placed_deadline};
pub use previous_spec::return_to_previous;
pub use reaper::Reaper;
pub use rebalance::{REQUEST_IDLE_MAX, Rebalancer};
pub use restart::delayed_until;
pub use slot::records;
pub use spec_change::{amend, rescale, revise};
pub use spec_diff::replaces_tasks;
pub use spec_version::restored_spec_version;
pub use update::{UNPLACED_DEADLINE, format_duration};
