//! The stage that creates replication groups, advances them, and deletes them.
//!
//! Each plan changes a group in at most one way: it confirms the group after a recovery
//! ([`recovery`]), changes its phase ([`phases`]), or advances its volumes ([`members`]). Only when
//! no group has changed does one grow ([`growth`]), or another volume get one ([`creation`]), so
//! that two of them never choose from the same free space.

use std::time::Duration;

use cluster_state::{Action, Change, Key, Plan, State, Step};
use scheduler::failovers::awaits_paths;
use types::id::ReplicationGroupId;
use types::replication::{GroupPhase, ReplicationGroup};
use types::{Entropy, Timestamp};
use volume_claims::Group;

use crate::creation::{self, Join, Target};
use crate::demand::{self, Demands, has_demand};
use crate::timer::Timer;
use crate::{commit, growth, members, phases, recovery};

/// How long a deleted group is remembered, for a node that has stored it and not yet reported it.
const DELETED_TTL: Duration = Duration::from_secs(60);

/// How often a volume without a group looks for nodes with room.
const SEARCH_PERIOD: Duration = Duration::from_secs(10);

/// Reconciles all groups. It keeps no state except when to run next.
#[derive(Debug)]
pub struct ReplicationKeeper {
    is_stale: bool,
    wake_at: Option<Timestamp>,
    /// Whether a group exists or is asked for. Otherwise, only a few changes can matter.
    is_in_use: bool,
}

impl ReplicationKeeper {
    /// Creates the stage, which reconciles everything in its first plan.
    pub fn new(_view: &State, _now: Timestamp) -> Self {
        Self { is_stale: true, wake_at: None, is_in_use: false }
    }

    /// Marks the stage as stale if a change affects it.
    pub fn observe(&mut self, change: &Change) {
        self.is_stale |= match change {
            Change::ReplicationGroup(_) | Change::Cluster(_) => true,
            Change::Service(diff) => self.is_in_use || has_demand(&diff.latest().spec),
            Change::Inventory(diff) => {
                self.is_in_use || !diff.latest().replication.copies.is_empty()
            }
            Change::Node(_) | Change::Operation(_) | Change::Stack(_) | Change::Claim(_) => {
                self.is_in_use
            }
            Change::Task(diff) => self.is_in_use && volume_claims::needs_review(diff.latest()),
            _ => false,
        };
    }

    /// Plans the next step of each group, or else gives one volume its group.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let is_due = self.wake_at.is_some_and(|wake_at| wake_at <= now);
        let was_stale = std::mem::take(&mut self.is_stale);
        if !was_stale && !is_due {
            plan.wake_at = self.wake_at;
            return plan;
        }

        let demands = demand::collect(view);
        let mut timer = Timer::new(now);
        for group in view.replication_groups().iter() {
            plan.steps.extend(reconcile(view, group, &demands, &mut timer, entropy));
        }
        if plan.steps.is_empty() {
            plan.steps.extend(grow_one(view, now, entropy));
        }
        if plan.steps.is_empty() {
            plan.steps.extend(adopt_or_assign(view, &demands, &mut timer, entropy));
        }

        self.is_in_use = !view.replication_groups().is_empty()
            || view.services().iter().any(|service| has_demand(&service.spec));
        // A step may be dropped, so reconcile again until the plan is empty.
        self.is_stale = !plan.steps.is_empty();
        self.wake_at = timer.wake_at;

        plan.wake_at = self.wake_at;
        plan
    }
}

/// Returns the next step of an existing group.
fn reconcile(
    view: &State,
    group: &ReplicationGroup,
    demands: &Demands,
    timer: &mut Timer,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    if group.epoch != view.epoch() {
        return recovery::confirm(view, group, timer.now).map(Step::unguarded);
    }

    if group.spec.phase == GroupPhase::Deleting {
        let mut nodes = group.spec.standby.into_iter().chain([group.spec.primary]);
        let is_node_away = nodes.any(|id| view.is_node_lost(id) && view.nodes().contains(id));
        let is_gone = !is_node_away
            && commit::is_unreported(view, group)
            && timer.has_passed(group.since, DELETED_TTL);
        return is_gone.then(|| Step::unguarded(Action::Remove(Key::ReplicationGroup(group.id))));
    }

    let next = phases::advance(view, group, timer)
        .or_else(|| members::advance(view, group, demands))
        .unwrap_or_else(|| group.clone());
    let step = commit::update_step(view, group, next, timer.now, entropy);
    (!step.actions.is_empty()).then_some(step)
}

/// Enlarges the first group that needs more space and can get some.
fn grow_one(view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Option<Step> {
    view.replication_groups().iter().find_map(|group| {
        let next = growth::advance(view, group)?;
        Some(commit::update_step(view, group, next, now, entropy))
    })
}

/// Adopts a group that the cluster state has lost, or finds one for a volume that has none.
fn adopt_or_assign(
    view: &State,
    demands: &Demands,
    timer: &mut Timer,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    let now = timer.now;
    if let Some(adopted) = recovery::adopt(view, now, entropy) {
        return Some(Step::unguarded(Action::Create(adopted.into())));
    }

    let waiting = demands.iter().filter(|(name, demand)| {
        demand.is_needed && demand.replication.is_on() && view.replication_group_of(name).is_none()
    });
    for (name, _) in waiting {
        match creation::choose_target(view, demands, name) {
            Ok(Join { target: Target::New { index, plan }, volumes })
                if !awaits_paths(
                    view,
                    &Group::around_all(view, volumes.keys().map(String::as_str)),
                ) =>
            {
                let spec = creation::first_spec(index, plan, volumes);
                let mut group =
                    creation::new_group(ReplicationGroupId::random(entropy), spec, now, entropy);
                group.epoch = view.epoch();
                return Some(Step::unguarded(Action::Create(group.into())));
            }
            Ok(Join { target: Target::Existing(group), volumes })
                if group.epoch == view.epoch() =>
            {
                let mut next = ReplicationGroup::clone(group);
                next.spec.volumes.extend(volumes);
                members::resize(&mut next);
                return Some(commit::update_step(view, group, next, now, entropy));
            }
            _ => timer.check_again(SEARCH_PERIOD),
        }
    }
    None
}
