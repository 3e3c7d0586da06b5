//! The stage that carries out releases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Action, Change, Draft, Guard, Key, Plan, State, Step};
use leadership::stages::{Stage, StageKind};
use orchestrator::PLACED_DEADLINE;
use types::id::ReleaseId;
use types::release::{MemberAction, MemberState, Release, ReleaseState};
use types::{Entropy, Service, Timestamp};

use super::editor::Editor;
use super::monitor::{Monitor, Verdict};
use super::{forward, service_named, undo};
use crate::crud;

/// The opening of the error of a service whose tasks are restarted again and again.
pub const CRASH_LOOP: &str = "its tasks keep ending";

/// Creates all stages of a leader. The releases come first, so that the orchestrator acts on their
/// changes in the same pass.
pub fn stages(view: &State, now: Timestamp) -> Vec<Box<dyn Stage>> {
    let mut stages = leadership::stages::create(view, now);
    stages.insert(0, Box::new(ReleaseKeeper::new(view)));
    stages
}

/// Changes the services of releases in order, judges them, and undoes the releases that fail. It
/// also deletes the releases of a stack that has no services left.
#[derive(Debug)]
pub struct ReleaseKeeper {
    active: BTreeMap<ReleaseId, Watch>,
    /// The stacks that may have lost their last service.
    shrunk: BTreeSet<String>,
    has_removed_service: bool,
}

/// What the stage remembers of a release that is under way.
#[derive(Debug, Default)]
struct Watch {
    /// By the index of the member, and whether it is being rolled back.
    monitors: BTreeMap<(usize, bool), Monitor>,
    /// When the release last made progress.
    moved_at: Option<Timestamp>,
    /// Whether nothing that concerns the release has changed since the last plan.
    is_settled: bool,
    wake_at: Option<Timestamp>,
}

/// The verdicts on the members that are converging, by their indexes.
pub(super) type Verdicts = BTreeMap<usize, Verdict>;

impl ReleaseKeeper {
    /// Creates the stage.
    pub fn new(view: &State) -> Self {
        let active = view.releases().iter().filter(|release| release.is_active());
        Self {
            active: active.map(|r| (r.id, Watch::default())).collect(),
            shrunk: BTreeSet::new(),
            has_removed_service: true,
        }
    }

    /// Returns the steps that delete the releases of stacks without services.
    fn forget_stacks(&mut self, view: &State) -> Vec<Step> {
        if std::mem::take(&mut self.has_removed_service) {
            let all = view.releases().iter();
            self.shrunk.extend(all.map(|r| r.stack().to_owned()));
        }
        let mut steps = Vec::new();
        // A stack stays marked until its releases are gone, because a step may be dropped.
        self.shrunk.retain(|stack| {
            let releases = view.releases_of(stack);
            let mut members = releases.iter().flat_map(|release| &release.members);
            if releases.first().is_none_or(|newest| newest.is_active())
                || members.any(|member| service_named(view, &member.name).is_some())
            {
                return false;
            }
            let removals = releases.iter().map(|r| Action::Remove(Key::Release(r.id)));
            steps.push(Step::together(removals));
            true
        });
        steps
    }
}

impl Stage for ReleaseKeeper {
    fn kind(&self) -> StageKind {
        StageKind::ReleaseKeeper
    }

    fn observe(&mut self, change: &Change) {
        if let Change::Release(diff) = change {
            let release = diff.latest();
            if diff.new.is_some() && release.is_active() {
                let watch = self.active.entry(release.id).or_default();
                (watch.is_settled, watch.moved_at) = (false, None);
            } else if self.active.remove(&release.id).is_some() {
                self.shrunk.insert(release.stack().to_owned());
            }
        }
        let is_service = matches!(change, Change::Service(_));
        self.has_removed_service |= matches!(change, Change::Service(diff) if diff.new.is_none());
        for watch in self.active.values_mut() {
            watch.is_settled &= !is_service;
            for monitor in watch.monitors.values_mut() {
                watch.is_settled &= !monitor.observe(change);
            }
        }
    }

    fn plan(&mut self, view: &State, now: Timestamp, entropy: &mut dyn Entropy) -> Plan {
        let mut plan = Plan { steps: self.forget_stacks(view), wake_at: None };
        for (id, watch) in &mut self.active {
            let is_due = !watch.is_settled || watch.wake_at.is_some_and(|at| at <= now);
            if let Some(release) = view.releases().get(*id).filter(|_| is_due) {
                let step = watch.plan(view, release, now, entropy);
                // A step may be dropped, so the release is planned again in any case.
                watch.is_settled = step.is_none();
                if let Some(step) = step {
                    // The next release is checked against the result of this step.
                    plan.push(step);
                    return plan;
                }
            }
            watch.wake_at.into_iter().for_each(|at| plan.wake(at));
        }
        plan
    }
}

impl Watch {
    fn plan(
        &mut self,
        view: &State,
        old: &Release,
        now: Timestamp,
        entropy: &mut dyn Entropy,
    ) -> Option<Step> {
        let verdicts = self.judge(&Arc::new(view.clone()), old, now);
        let mut release = old.clone();
        let mut editor = Editor::new(Draft::new(view, now), old, entropy);
        if release.state == ReleaseState::Deploying {
            forward::advance(&mut editor, &mut release, &verdicts);
        }
        if release.state == ReleaseState::RollingBack {
            undo::advance(&mut editor, &mut release, &verdicts);
        }
        if release == *old {
            return None;
        }
        // The verdicts hold only for the services as they are now.
        let services = old.members.iter().map(|m| service_named(view, &m.name));
        let guards = services.flatten().map(|s| Guard::service(s)).collect();
        crud::run(&mut editor.draft, Action::Update(release.into())).ok()?;
        Some(Step { guards, actions: editor.draft.finish().0.actions.into() })
    }

    fn judge(&mut self, view: &Arc<State>, release: &Release, now: Timestamp) -> Verdicts {
        let mut earlier = std::mem::take(&mut self.monitors);
        let (mut verdicts, mut open) = (Verdicts::new(), Vec::new());
        for (at, member) in release.members.iter().enumerate() {
            let key = (at, member.state == MemberState::RollingBack);
            let Some(service) = service_named(view, &member.name)
                .filter(|_| key.1 || member.state == MemberState::Deploying)
            else {
                continue;
            };
            let new = || Monitor::new(service.id, member.action == MemberAction::Keep);
            let mut monitor = earlier.remove(&key).unwrap_or_else(new);
            let verdict = monitor.judge(view, service, now);
            if matches!(verdict, Verdict::Starting | Verdict::Ready) {
                open.push((key, &**service));
            }
            verdicts.insert(at, verdict);
            self.monitors.insert(key, monitor);
        }
        let grace_end = (release.meta.created_at).plus(release.policy.crash_loop_grace);
        let stall_at = self.stall_at(view, &open, now);
        // Many programs crash until their database is up.
        if open.iter().any(|(key, _)| self.monitors[key].is_coming_up()) {
            self.monitors.values_mut().for_each(Monitor::forgive);
        }
        for (key, service) in &open {
            let monitor = &self.monitors[key];
            let why = if now >= grace_end && monitor.is_in_crash_loop(service) {
                CRASH_LOOP
            } else if stall_at.is_some_and(|at| at <= now) {
                "it did not converge within its deadline"
            } else {
                continue;
            };
            let why = format!("{why} ({})", monitor.describe());
            verdicts.insert(key.0, Verdict::Failed(why));
        }
        let stable = self.monitors.values().filter_map(Monitor::stable_at);
        let times = stable.chain(stall_at).chain([grace_end]);
        self.wake_at = times.filter(|at| *at > now).min();
        verdicts
    }

    /// Returns when the services that have not converged fail, if nothing happens until then. This
    /// ends a release whose new service never gets a node.
    fn stall_at(
        &mut self,
        view: &State,
        open: &[((usize, bool), &Service)],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let is_busy = |(key, service): &((usize, bool), &Service)| {
            self.monitors[key].is_busy(service) || super::data::is_being_copied(view, service)
        };
        if open.iter().any(is_busy) {
            self.moved_at = None;
            return None;
        }
        let mut limit = Duration::ZERO;
        for (_, service) in open {
            match service.spec.options.progress_deadline {
                Some(Duration::ZERO) => return None,
                own => limit = limit.max(own.unwrap_or_default().max(PLACED_DEADLINE)),
            }
        }
        (!open.is_empty()).then(|| self.moved_at.get_or_insert(now).plus(limit))
    }
}
