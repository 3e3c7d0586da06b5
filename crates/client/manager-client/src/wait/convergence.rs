//! Decides when a service has converged. The caller supplies the elapsed time.
//!
//! A service has converged once it has stayed in its desired state for its *monitor period*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use wire::api::TaskState;
use wire::api::update_status::UpdateState;
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{ServiceProgress, TaskProgress};

use super::Target;

/// The number of exits in one slot after which a wait without a timeout fails. It is one more than
/// the number of failures after which the scheduler tries another node.
const EXITS_MAX: usize = 6;

/// How waiting for a service ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The service reached its desired state and stayed stable.
    Converged,
    /// The service cannot converge, for this reason.
    Failed(String),
}

/// The convergence state of one service. Times are relative to the start of the wait.
pub(super) struct Convergence {
    pub target: Target,
    /// The latest progress report.
    pub progress: ServiceProgress,
    /// The result, once the wait has ended.
    pub verdict: Option<Verdict>,
    /// When the service last reached its desired state.
    stable_since: Option<Duration>,
    /// A rolling update was observed. It monitors its own tasks, so no extra period is needed.
    update_seen: bool,
    /// The IDs of all tasks seen so far, by slot or node. The managers' task history is too short
    /// to count restarts from it.
    attempts: BTreeMap<(u64, String), BTreeSet<String>>,
}

impl Convergence {
    pub(super) fn new(target: Target) -> Self {
        Self {
            target,
            progress: ServiceProgress::default(),
            verdict: None,
            stable_since: None,
            update_seen: false,
            attempts: BTreeMap::new(),
        }
    }

    /// Applies a progress report.
    pub(super) fn take(&mut self, progress: ServiceProgress, now: Duration) {
        let version = progress.version.map_or(0, |v| v.index);
        if version < self.target.version || self.verdict.is_some() {
            return;
        }

        let failed_meanwhile = progress.tasks_failed > self.progress.tasks_failed;
        self.progress = progress;
        self.note_attempts();
        self.target.is_unchanged &= self.progress.converged && self.progress.tasks_failed == 0;

        match self.progress.phase() {
            Phase::Converged if !self.progress.failure.is_empty() => self.fail(),
            Phase::Converged => {
                if failed_meanwhile {
                    self.stable_since = None;
                }
                self.stable_since.get_or_insert(now);
            }
            Phase::Failed | Phase::Paused | Phase::Removed => self.fail(),
            Phase::Updating if self.progress.canary_held => self.verdict = Some(Verdict::Converged),
            Phase::Updating if self.target.is_monitored_later && self.runs_new_tasks() => {
                self.verdict = Some(Verdict::Converged);
            }
            Phase::Updating | Phase::RollingBack => {
                self.update_seen = true;
                self.stable_since = None;
            }
            Phase::Converging | Phase::Unspecified => self.stable_since = None,
        }

        self.tick(now);
    }

    /// Marks the service as converged once the monitor period has elapsed.
    pub(super) fn tick(&mut self, now: Duration) {
        if self.verdict.is_none() && self.stable_at().is_some_and(|at| at <= now) {
            self.verdict = Some(Verdict::Converged);
        }
    }

    /// Returns when the monitor period ends, if it has started.
    pub(super) fn stable_at(&self) -> Option<Duration> {
        let Target { is_unchanged, is_monitored_later, .. } = self.target;
        if self.update_seen || is_unchanged || is_monitored_later {
            return self.stable_since;
        }

        let monitor = Duration::from_nanos(self.progress.monitor_ns.try_into().unwrap_or(0));
        Some(self.stable_since? + monitor)
    }

    fn runs_new_tasks(&self) -> bool {
        self.progress.tasks_up_to_date >= self.progress.tasks_desired
    }

    fn note_attempts(&mut self) {
        // A job's tasks succeed each other normally, so count only restarts.
        let tasks = self.progress.tasks.iter().filter(|task| !self.target.job || task.restarts > 0);
        for task in tasks {
            let node = if self.target.global { &task.node_id } else { "" };
            let seen = self.attempts.entry((task.slot, node.to_owned())).or_default();
            seen.insert(task.task_id.clone());
        }
    }

    fn is_in_crash_loop(&self) -> bool {
        self.target.restarts_forever
            && self.progress.phase() == Phase::Converging
            && self.attempts.values().any(|seen| seen.len() > EXITS_MAX)
    }

    /// Returns whether all tasks are scheduled and still on their first attempt.
    fn is_coming_up(&self) -> bool {
        let is_on_node = |task: &TaskProgress| task.state() >= TaskState::Assigned;
        self.verdict.is_none()
            && self.attempts.values().all(|seen| seen.len() <= 1)
            && self.progress.tasks.iter().all(is_on_node)
    }

    fn fail(&mut self) {
        let phase = self.progress.phase();
        let failure = self.progress.failure.as_str();
        let name = &self.target.name;

        let mut advice = format!("`swarmctl service update {name}` resumes it");
        let state = self.progress.update_status.as_ref().map(|u| u.state());
        // Rolling back a rollback would restore the faulty version.
        if state != Some(UpdateState::RollbackPaused) {
            advice.push_str(&format!("; `swarmctl service rollback {name}` goes back"));
        }

        let why = match (phase, failure) {
            (Phase::Paused, "") => format!("the update is paused; {advice}"),
            (Phase::Paused, why) => {
                format!("the update is paused: {why}; after you fix that, {advice}")
            }
            (Phase::Removed, _) => "the service was removed".to_owned(),
            (_, "") => "its tasks failed".to_owned(),
            (_, why) => why.to_owned(),
        };
        self.verdict = Some(Verdict::Failed(why));
    }
}

/// Returns an error message if a service is in a crash loop. Many programs crash until their
/// database is up, so this waits for services that are still starting, then allows a few more
/// attempts.
pub(super) fn crash_loop(all: &mut [Convergence]) -> Option<String> {
    // Cap the counts at half the limit, so that attempts remain once all services are up.
    if all.iter().any(Convergence::is_coming_up) {
        for seen in all.iter_mut().flat_map(|w| w.attempts.values_mut()) {
            while seen.len() > EXITS_MAX / 2 {
                seen.pop_first();
            }
        }
    }
    let looping = all.iter().find(|w| w.verdict.is_none() && w.is_in_crash_loop())?;
    let name = &looping.target.name;
    let state = super::view::unfinished(&looping.progress, &super::view::counts(looping));
    let advice = crash_loop_advice(name);
    Some(format!("service {name}: its tasks keep ending ({state}); {advice}"))
}

/// Says what to do about a service whose tasks keep exiting.
pub fn crash_loop_advice(name: &str) -> String {
    format!(
        "`swarmctl service logs --tail 20 {name}` shows their output; the cluster keeps restarting \
         them"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn watched() -> Convergence {
        Convergence::new(Target {
            id: "s".into(),
            name: "web".into(),
            version: 5,
            restarts_forever: true,
            ..Target::default()
        })
    }

    fn report(phase: Phase, version: u64) -> ServiceProgress {
        ServiceProgress {
            phase: phase.into(),
            version: Some(wire::api::Version { index: version }),
            monitor_ns: 5_000_000_000,
            ..ServiceProgress::default()
        }
    }

    #[test]
    fn a_service_converges_after_it_was_stable_for_the_monitor_period() {
        let mut web = watched();
        web.take(report(Phase::Converging, 6), SECOND);
        assert_eq!(web.stable_at(), None);
        web.take(report(Phase::Converged, 7), SECOND * 2);
        web.tick(SECOND * 6);
        assert_eq!(web.verdict, None);
        web.tick(SECOND * 7);
        assert_eq!(web.verdict, Some(Verdict::Converged));
    }

    #[test]
    fn a_failure_during_the_monitor_period_starts_it_again() {
        let mut web = watched();
        web.take(report(Phase::Converged, 7), SECOND);
        web.take(report(Phase::Converging, 8), SECOND * 3);
        web.take(report(Phase::Converged, 9), SECOND * 4);
        assert_eq!(web.stable_at(), Some(SECOND * 9));
        let failed = ServiceProgress { tasks_failed: 1, ..report(Phase::Converged, 10) };
        web.take(failed, SECOND * 5);
        assert_eq!(web.stable_at(), Some(SECOND * 10));
    }

    #[test]
    fn observed_update_skips_the_monitor_period() {
        let mut web = watched();
        web.take(report(Phase::Updating, 6), SECOND);
        web.take(report(Phase::Converged, 7), SECOND * 2);
        assert_eq!(web.verdict, Some(Verdict::Converged));
    }

    #[test]
    fn a_service_that_is_monitored_later_is_awaited_until_its_new_tasks_run() {
        let updating = |tasks_up_to_date| ServiceProgress {
            tasks_desired: 2,
            tasks_up_to_date,
            ..report(Phase::Updating, 6)
        };

        for running in [updating(2), report(Phase::Converged, 7)] {
            let mut web = watched();
            web.target.is_monitored_later = true;
            web.take(updating(1), SECOND);
            assert_eq!(web.verdict, None);

            web.update_seen = false;
            web.take(running, SECOND);
            assert_eq!(web.verdict, Some(Verdict::Converged));
        }
    }

    #[test]
    fn ignores_reports_from_before_the_change() {
        let mut web = watched();
        web.take(report(Phase::Converged, 4), SECOND);
        web.tick(SECOND * 100);
        assert_eq!(web.verdict, None);
    }

    #[test]
    fn paused_update_fails_the_wait_with_its_reason() {
        let mut web = watched();
        let paused =
            ServiceProgress { failure: "task x failed".into(), ..report(Phase::Paused, 6) };
        web.take(paused, SECOND);
        let why = "the update is paused: task x failed; after you fix that, \
                   `swarmctl service update web` resumes it; \
                   `swarmctl service rollback web` goes back";
        assert_eq!(web.verdict, Some(Verdict::Failed(why.to_owned())));
    }

    #[test]
    fn a_crash_loop_ends_the_wait_once_no_other_service_is_coming_up() {
        let with_task = |id: usize| ServiceProgress {
            tasks: vec![TaskProgress {
                task_id: format!("{id:03}"),
                slot: 1,
                state: TaskState::Preparing.into(),
                ..<_>::default()
            }],
            ..report(Phase::Converging, 6)
        };
        let mut all = [watched(), watched()];
        all[1].take(with_task(0), SECOND);
        let ends_at = (1..50).find(|attempt| {
            all[1].verdict = (*attempt > 20).then_some(Verdict::Converged);
            all[0].take(with_task(*attempt), SECOND);
            crash_loop(&mut all).is_some()
        });
        assert_eq!(ends_at, Some(24));
    }
}
