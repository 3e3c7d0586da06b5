//! The stage that creates mirrors, advances them, and deletes them.
//!
//! Each plan changes a mirror in at most one way: it confirms the mirror after a recovery
//! ([`recovery`]), changes its phase ([`phases`]), or advances its volumes ([`members`]). Only when
//! no mirror has changed does another volume get one ([`creation`]), so that two creations never
//! choose from the same free space.

use std::time::Duration;

use cluster_state::{Action, Change, Key, Plan, State, Step};
use types::id::MirrorId;
use types::level::REPLICATED_VOLUMES;
use types::mirror::{Mirror, MirrorPhase};
use types::{Entropy, Timestamp};

use crate::creation::{self, Join, Target};
use crate::demand::{self, Demands, has_demand};
use crate::timer::Timer;
use crate::{commit, members, phases, recovery};

/// How long a deleted mirror is remembered, for a node that has stored it and not yet reported it.
const DELETED_TTL: Duration = Duration::from_secs(60);

/// How often a volume without a mirror looks for nodes with room.
const SEARCH_PERIOD: Duration = Duration::from_secs(10);

/// Reconciles all mirrors. It keeps no state except when to run next.
#[derive(Debug)]
pub struct MirrorKeeper {
    is_stale: bool,
    wake_at: Option<Timestamp>,
    /// Whether a mirror exists or is asked for. Otherwise, only a few changes can matter.
    is_in_use: bool,
}

impl MirrorKeeper {
    /// Creates the stage, which reconciles everything in its first plan.
    pub fn new(_view: &State, _now: Timestamp) -> Self {
        Self { is_stale: true, wake_at: None, is_in_use: false }
    }

    /// Marks the stage as stale if a change affects it.
    pub fn observe(&mut self, change: &Change) {
        self.is_stale |= match change {
            Change::Mirror(_) | Change::Cluster(_) => true,
            Change::Service(diff) => self.is_in_use || has_demand(&diff.latest().spec),
            Change::Inventory(diff) => self.is_in_use || !diff.latest().mirrors.copies.is_empty(),
            Change::Node(_) | Change::Claim(_) | Change::Operation(_) => self.is_in_use,
            Change::Task(diff) => self.is_in_use && volume_claims::needs_review(diff.latest()),
            _ => false,
        };
    }

    /// Plans the next step of each mirror, or else gives one volume its mirror.
    pub fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan::default();
        let is_due = self.wake_at.is_some_and(|wake_at| wake_at <= now);
        let was_stale = std::mem::take(&mut self.is_stale);
        if !(was_stale || is_due) || view.feature_level() < REPLICATED_VOLUMES {
            plan.wake_at = self.wake_at;
            return plan;
        }

        let demands = demand::collect(view);
        let mut timer = Timer::new(now);
        for mirror in view.mirrors().iter() {
            plan.steps.extend(reconcile(view, mirror, &demands, &mut timer, entropy));
        }
        if plan.steps.is_empty() {
            plan.steps.extend(adopt_or_assign(view, &demands, &mut timer, entropy));
        }

        self.is_in_use = !view.mirrors().is_empty() || !demands.is_empty();
        // A step may be dropped, so reconcile again until the plan is empty.
        self.is_stale = !plan.steps.is_empty();
        self.wake_at = timer.wake_at;

        plan.wake_at = self.wake_at;
        plan
    }
}

/// Returns the next step of an existing mirror.
fn reconcile(
    view: &State,
    mirror: &Mirror,
    demands: &Demands,
    timer: &mut Timer,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    if mirror.epoch != view.epoch() {
        return recovery::confirm(view, mirror, timer.now).map(Step::unguarded);
    }

    if mirror.spec.phase == MirrorPhase::Deleting {
        let mut nodes = mirror.spec.standby.into_iter().chain([mirror.spec.primary]);
        let is_node_away = nodes.any(|id| view.is_node_lost(id) && view.nodes().contains(id));
        let is_gone = !is_node_away
            && commit::is_unreported(view, mirror)
            && timer.has_passed(mirror.since, DELETED_TTL);
        return is_gone.then(|| Step::unguarded(Action::Remove(Key::Mirror(mirror.id))));
    }

    let next = phases::advance(view, mirror, timer)
        .or_else(|| members::advance(view, mirror, demands))
        .unwrap_or_else(|| mirror.clone());
    let step = commit::update_step(view, mirror, next, timer.now, entropy);
    (!step.actions.is_empty()).then_some(step)
}

/// Adopts a mirror that the cluster state has lost, or finds one for a volume that has none.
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
        demand.is_needed && demand.size().is_some() && view.mirror_of(name).is_none()
    });
    for (name, _) in waiting {
        match creation::choose_target(view, demands, name) {
            Ok(Join { target: Target::New { index, nodes }, volumes }) => {
                let spec = creation::first_spec(index, nodes, volumes);
                let mut mirror =
                    creation::new_mirror(MirrorId::random(entropy), spec, now, entropy);
                mirror.epoch = view.epoch();
                return Some(Step::unguarded(Action::Create(mirror.into())));
            }
            Ok(Join { target: Target::Existing(mirror), volumes })
                if mirror.epoch == view.epoch() =>
            {
                let mut next = Mirror::clone(mirror);
                next.spec.volumes.extend(volumes);
                members::resize(&mut next);
                return Some(commit::update_step(view, mirror, next, now, entropy));
            }
            _ => timer.check_again(SEARCH_PERIOD),
        }
    }
    None
}
