//! The stage that carries out releases.
//!
//! The keeper has a [`Watch`] for each release that is under way. When something changes that
//! concerns the release, the watch gives a verdict on each service, and the keeper plans one step:
//!
//! ```text
//! Deploying (module `forward`) ─> Deployed, Failed or Interrupted
//!     └─> RollingBack (module `undo`) ─> RolledBack or Failed
//! ```
//!
//! A step is one transaction with the release and the services that it changes, so a new leader
//! continues from the record. See `design/releases.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Change, Draft, Guard, Key, Plan, State, Step};
use control_base::crud;
use control_base::lookup::service_named;
use leadership::stages::{Stage, StageKind};
use types::id::ReleaseId;
use types::release::{Release, ReleaseState};
use types::{Entropy, ServiceId, Timestamp};

use super::editor::Editor;
use super::snapshots::outside;
use super::watch::{Verdicts, Watch};
use super::{forward, undo};

/// Creates all stages of a leader. The releases come first, so that the orchestrator acts on their
/// changes in the same pass.
pub fn stages(view: &State, now: Timestamp) -> Vec<Box<dyn Stage>> {
    let mut stages = control::stages::create(view, now);
    stages.insert(0, Box::new(ReleaseKeeper::new(view)));
    stages
}

/// Changes the services of releases in order, judges them, and undoes the releases that fail. It
/// also starts the snapshots for images that come without a release, and deletes the releases of a
/// stack that has no services left.
#[derive(Debug)]
pub struct ReleaseKeeper {
    watches: BTreeMap<ReleaseId, Watch>,
    /// The stacks that may have lost their last service.
    stacks_to_check: BTreeSet<String>,
    must_check_all_stacks: bool,
    /// The services that may need a snapshot, with the times at which their specs changed.
    changed_services: BTreeMap<ServiceId, Timestamp>,
}

impl ReleaseKeeper {
    /// Creates the stage.
    pub fn new(view: &State) -> Self {
        let active = view.releases().iter().filter(|release| release.is_active());
        Self {
            watches: active.map(|release| (release.id, Watch::default())).collect(),
            stacks_to_check: BTreeSet::new(),
            must_check_all_stacks: true,
            changed_services: outside::unseen_changes(view),
        }
    }

    /// Returns the steps that start the snapshots for changed services.
    fn start_snapshots(&mut self, view: &State, entropy: &mut dyn Entropy) -> Vec<Step> {
        let mut steps = Vec::new();

        // A service stays marked until its snapshot exists, because a step may be dropped.
        self.changed_services.retain(|id, changed_at| {
            let service = view.services().get(*id);
            let step =
                service.and_then(|service| outside::start(view, service, *changed_at, entropy));
            let is_due = step.is_some();
            steps.extend(step);
            is_due
        });
        steps
    }

    /// Returns the steps that delete the releases of stacks without services.
    fn delete_obsolete_histories(&mut self, view: &State) -> Vec<Step> {
        if std::mem::take(&mut self.must_check_all_stacks) {
            let stacks = view.releases().iter().map(|release| release.stack().to_owned());
            self.stacks_to_check.extend(stacks);
        }

        // A stack stays marked until its releases are gone, because a step may be dropped.
        self.stacks_to_check.retain(|stack| is_history_obsolete(view, stack));

        let delete_history = |stack: &String| {
            let releases = view.releases_of(stack);
            Step::together(releases.iter().map(|release| Action::Remove(Key::Release(release.id))))
        };
        self.stacks_to_check.iter().map(delete_history).collect()
    }
}

/// Returns whether all releases of a stack have ended, and none of their services exists.
fn is_history_obsolete(view: &State, stack: &str) -> bool {
    let releases = view.releases_of(stack);
    let mut members = releases.iter().flat_map(|release| &release.members);

    releases.first().is_some_and(|newest| !newest.is_active())
        && members.all(|member| service_named(view, &member.name).is_none())
}

impl Stage for ReleaseKeeper {
    fn kind(&self) -> StageKind {
        StageKind::ReleaseKeeper
    }

    fn observe(&mut self, change: &Change) {
        match change {
            Change::Release(diff) => {
                let release = diff.latest();
                if diff.new.is_some() && release.is_active() {
                    self.watches.entry(release.id).or_default().record_progress();
                } else if self.watches.remove(&release.id).is_some() {
                    self.stacks_to_check.insert(release.stack().to_owned());
                }
            }
            Change::Service(diff) if diff.new.is_none() => self.must_check_all_stacks = true,
            Change::Service(diff) => {
                let service = diff.latest();
                if diff.old.as_ref().is_none_or(|old| old.spec_version != service.spec_version) {
                    self.changed_services.insert(service.id, service.meta.updated_at);
                }
            }
            _ => {}
        }

        for watch in self.watches.values_mut() {
            watch.observe(change);
        }
    }

    fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan { steps: self.delete_obsolete_histories(view), wake_at: None };
        plan.steps.extend(self.start_snapshots(view, entropy));

        for (id, watch) in &mut self.watches {
            if watch.is_due(now)
                && let Some(release) = view.releases().get(*id)
            {
                let verdicts = watch.judge_members(&Arc::new(view.clone()), release, now);
                let step = next_step(view, release, &verdicts, now, entropy);

                // A step may be dropped, so the release is planned again in any case.
                watch.is_settled = step.is_none();
                if let Some(step) = step {
                    // The next release is checked against the result of this step.
                    plan.push(step);
                    return plan;
                }
            }

            if let Some(time) = watch.wake_at {
                plan.wake(time);
            }
        }
        plan
    }
}

/// Returns the step that advances a release, or `None` if it has to wait.
fn next_step(
    view: &State,
    old: &Release,
    verdicts: &Verdicts,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Option<Step> {
    let mut release = old.clone();
    let mut editor = Editor::new(Draft::new(view, now), old, entropy);

    // The step that finds a failure also begins the rollback.
    if release.state == ReleaseState::Deploying {
        forward::advance(&mut editor, &mut release, verdicts);
    }
    if release.state == ReleaseState::RollingBack {
        undo::advance(&mut editor, &mut release, verdicts);
        super::consequences::store_undone(view, &editor.draft, old, &mut release);
    }
    if release == *old && editor.draft.changes().is_empty() {
        return None;
    }

    // The verdicts hold only for the services as they are now.
    let services = old.members.iter().filter_map(|member| service_named(view, &member.name));
    let guards = services.map(|service| Guard::service(service)).collect();

    crud::run(&mut editor.draft, Action::Update(release.into())).ok()?;
    Some(Step { guards, actions: editor.draft.finish().0.actions.into() })
}
