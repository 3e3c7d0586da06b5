//! Gives the verdicts on the services of one release.
//!
//! A [`Monitor`] judges a single service. The watch adds the failures that depend on the rest of
//! the release: a service may fail only because another one is still starting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Change, State};
use orchestrator::PLACED_DEADLINE;
use types::release::{MemberAction, MemberState, Release};
use types::{Service, Timestamp};

use super::monitor::{Monitor, Verdict};
use super::{CRASH_LOOP, data, service_named};

/// The verdicts on the members that are converging, by their indexes.
pub(super) type Verdicts = BTreeMap<usize, Verdict>;

/// What the leader remembers of a release that is under way.
#[derive(Debug, Default)]
pub(super) struct Watch {
    monitors: BTreeMap<MonitorKey, Monitor>,
    /// Since when the release has made no progress.
    idle_since: Option<Timestamp>,
    /// Whether nothing that concerns the release has changed since the last plan.
    pub is_settled: bool,
    /// When a verdict may change although nothing else does.
    pub wake_at: Option<Timestamp>,
}

/// A rollback gets a new monitor, so that the failures of the deploy do not count against it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct MonitorKey {
    member_index: usize,
    is_rollback: bool,
}

/// A member that has neither converged nor failed.
struct Converging<'a> {
    key: MonitorKey,
    service: &'a Service,
}

impl Watch {
    /// Notes that the record of the release has changed.
    pub(super) fn record_progress(&mut self) {
        self.is_settled = false;
        self.idle_since = None;
    }

    pub(super) fn observe(&mut self, change: &Change) {
        let mut is_relevant = matches!(change, Change::Service(_));
        for monitor in self.monitors.values_mut() {
            is_relevant |= monitor.observe(change);
        }
        self.is_settled &= !is_relevant;
    }

    /// Returns whether the release must be planned again.
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        !self.is_settled || self.wake_at.is_some_and(|time| time <= now)
    }

    /// Returns the current verdicts, and sets the time of the next ones.
    pub(super) fn judge_members(
        &mut self,
        view: &Arc<State>,
        release: &Release,
        now: Timestamp,
    ) -> Verdicts {
        let mut verdicts = Verdicts::default();
        let converging = self.update_monitors(view, release, now, &mut verdicts);
        let grace_end = release.meta.created_at.plus(release.policy.crash_loop_grace);
        let stall_deadline = self.stall_deadline(view, &converging, now);

        // Many programs crash until their database is up.
        if converging.iter().any(|member| self.monitors[&member.key].is_coming_up()) {
            self.monitors.values_mut().for_each(Monitor::allow_more_attempts);
        }

        for Converging { key, service } in &converging {
            let monitor = &self.monitors[key];
            let cause = if now >= grace_end && monitor.is_in_crash_loop(service) {
                CRASH_LOOP
            } else if stall_deadline.is_some_and(|deadline| deadline <= now) {
                "it did not converge within its deadline"
            } else {
                continue;
            };
            let error = format!("{cause} ({})", monitor.describe());
            verdicts.insert(key.member_index, Verdict::Failed(error));
        }

        self.wake_at = self
            .monitors
            .values()
            .filter_map(Monitor::stable_at)
            .chain(stall_deadline)
            .chain([grace_end])
            .filter(|time| *time > now)
            .min();
        verdicts
    }

    /// Adds the verdict of each monitor to `verdicts`, and drops the monitors that are done.
    fn update_monitors<'a>(
        &mut self,
        view: &'a Arc<State>,
        release: &Release,
        now: Timestamp,
        verdicts: &mut Verdicts,
    ) -> Vec<Converging<'a>> {
        let mut previous_monitors = std::mem::take(&mut self.monitors);
        let mut converging = Vec::new();

        for (member_index, member) in release.members.iter().enumerate() {
            let is_rollback = match member.state {
                MemberState::Deploying => false,
                MemberState::RollingBack => true,
                _ => continue,
            };
            let Some(service) = service_named(view, &member.name) else {
                continue;
            };

            let key = MonitorKey { member_index, is_rollback };
            let is_unchanged = member.action == MemberAction::Keep;
            let mut monitor = previous_monitors
                .remove(&key)
                .unwrap_or_else(|| Monitor::new(service.id, is_unchanged));

            let verdict = monitor.judge(view, service, now);
            if matches!(verdict, Verdict::Starting | Verdict::Ready) {
                converging.push(Converging { key, service });
            }
            verdicts.insert(member_index, verdict);
            self.monitors.insert(key, monitor);
        }
        converging
    }

    /// Returns when the services that have not converged fail, if nothing happens until then. This
    /// ends a release whose new service never gets a node.
    fn stall_deadline(
        &mut self,
        view: &State,
        converging: &[Converging<'_>],
        now: Timestamp,
    ) -> Option<Timestamp> {
        let is_busy = converging.iter().any(|Converging { key, service }| {
            self.monitors[key].is_busy(service) || data::is_being_copied(view, service)
        });
        if is_busy {
            self.idle_since = None;
            return None;
        }
        if converging.is_empty() {
            return None;
        }

        let mut timeout = PLACED_DEADLINE;
        for member in converging {
            match member.service.spec.options.progress_deadline {
                Some(Duration::ZERO) => return None,
                Some(deadline) => timeout = timeout.max(deadline),
                None => {}
            }
        }
        Some(self.idle_since.get_or_insert(now).plus(timeout))
    }
}
