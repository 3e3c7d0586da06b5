//! Decides what one manager tells one webhook, and when.
//!
//! A webhook stores the keys of the problems that it was last told about. The leader sends it a
//! [`Report`] when the current keys have differed from those for the webhook's delay. A report is
//! recorded only after its delivery, so it may be repeated but is not lost.
//!
//! | [`Role`] of the manager | Reports |
//! |---|---|
//! | `Leader` | all problems |
//! | `Leaderless` | that it has no leader |
//! | `Follower` | that it has a leader again, if it has reported the loss |
//!
//! Nothing can be stored without a leader, so each manager remembers that report by itself. All
//! times are monotonic. See `design/decisions/0380-alert-without-a-leader.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::Timestamp;
use types::webhook::Webhook;
use wire::swarm::v1::Problem;

use super::problem::{Key, key};

/// The most problems in a response or a report.
pub const PROBLEMS_MAX: usize = 1_000;

const NO_QUORUM: &str = "no-quorum cluster ";

/// An election or a restart takes less than this, and is not reported whatever the delay is.
const LEADERLESS_MIN: Duration = Duration::from_secs(15);

/// The place of a manager in its raft group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It leads a quorum, even if its disk accepts no writes.
    Leader,
    /// It follows a leader.
    Follower,
    /// It knows no leader that has a quorum.
    Leaderless,
}

/// A change of the problems that a receiver knows.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    /// The keys that the receiver knows.
    pub before: BTreeSet<String>,
    /// The keys that it knows after this report.
    pub after: BTreeSet<String>,
    /// The problems of `after` whose details are known, the critical ones first.
    pub open: Vec<Problem>,
    /// What the receiver was told about the problems that have ended, by key, if that is known.
    told: BTreeMap<String, String>,
}

impl Report {
    /// Returns a report in which all problems are new.
    pub fn of_all(open: Vec<Problem>) -> Self {
        Self { after: open.iter().map(key).collect(), open, ..Self::default() }
    }

    /// Whether the receiver does not know a problem yet.
    pub fn is_new(&self, problem: &Problem) -> bool {
        !self.before.contains(&key(problem))
    }

    /// Returns the keys of the problems that have ended.
    pub fn resolved(&self) -> impl Iterator<Item = &String> {
        self.before.difference(&self.after)
    }

    /// Describes each problem that has ended, if possible in the words that announced it.
    pub fn resolved_messages(&self) -> impl Iterator<Item = String> {
        self.resolved().map(|key| match (self.told.get(key), Key::parse(key)) {
            (Some(message), _) => message.clone(),
            (None, Some(key)) => key.describe(),
            (None, None) => key.clone(),
        })
    }
}

/// What a manager remembers about a webhook. Losing it delays or repeats a report.
#[derive(Debug, Default)]
pub struct Notifier {
    /// Since when each key has differed from what the receiver knows.
    differs_since: BTreeMap<String, Timestamp>,
    /// The new problems of a report that is due. They stay in it if they end before its delivery.
    undelivered: BTreeMap<String, Problem>,
    /// The keys that this leader has delivered, until the cluster state has them.
    unrecorded: Option<BTreeSet<String>>,
    has_reported_no_quorum: bool,
    /// For each problem that the receiver knows, whether it knows it as critical.
    known_as_critical: BTreeMap<String, bool>,
    /// The message of each problem that the receiver knows.
    messages: BTreeMap<String, String>,
}

impl Notifier {
    /// Returns the report that is due. It stays due until it is [delivered](Self::delivered).
    pub fn due(
        &mut self,
        webhook: &Webhook,
        role: Role,
        problems: &[Problem],
        now: Timestamp,
    ) -> Option<Report> {
        self.unrecorded.take_if(|keys| role != Role::Leader || *keys == webhook.reported);
        self.undelivered.retain(|key, _| role == Role::Leader || key == NO_QUORUM);

        let mut before = self.unrecorded.as_ref().unwrap_or(&webhook.reported).clone();
        if self.has_reported_no_quorum {
            before.insert(NO_QUORUM.to_owned());
        }

        let mut current = match role {
            Role::Leader => problems.iter().map(key).collect(),
            Role::Follower => webhook.reported.clone(),
            Role::Leaderless => &webhook.reported | &[NO_QUORUM.to_owned()].into(),
        };
        current.extend(self.undelivered.keys().cloned());

        self.remember_messages(&before, problems);
        let worsened = self.worsened(&before, role, problems);
        let differing = &(&before ^ &current) | &worsened;
        let changed = self.lasting_differences(differing, webhook.delay, now);
        if changed.is_empty() {
            return None;
        }

        // A warning that has become critical is reported like a new problem.
        let before = &before - &(&worsened & &changed);
        let after = &before ^ &changed;
        let told = before
            .difference(&after)
            .filter_map(|key| Some((key.clone(), self.messages.get(key)?.clone())))
            .collect();
        let report = Report { open: self.details(&after, problems), before, after, told };
        for problem in problems.iter().filter(|problem| changed.contains(&key(problem))) {
            if report.is_new(problem) && self.undelivered.len() < PROBLEMS_MAX {
                self.undelivered.insert(key(problem), problem.clone());
            }
        }
        Some(report)
    }

    /// Notes that the receiver has accepted a report that was due in this role.
    pub fn delivered(&mut self, report: Report, role: Role) {
        for problem in report.open.iter().filter(|problem| report.is_new(problem)) {
            let key = key(problem);
            let announced = self.undelivered.get(&key).unwrap_or(problem);
            self.messages.insert(key.clone(), announced.message.clone());
            self.known_as_critical.insert(key, problem.critical);
        }

        let Report { before, mut after, .. } = report;
        self.undelivered.clear();
        self.differs_since.retain(|key, _| before.contains(key) == after.contains(key));

        self.has_reported_no_quorum = after.remove(NO_QUORUM);
        self.unrecorded = (role == Role::Leader).then_some(after);
    }

    /// Returns the keys that the leader has yet to store as [`Webhook::reported`].
    pub fn unrecorded(&self) -> Option<&BTreeSet<String>> {
        self.unrecorded.as_ref()
    }

    /// A new leader assumes that the receiver was told the present messages.
    fn remember_messages(&mut self, known: &BTreeSet<String>, problems: &[Problem]) {
        self.messages.retain(|key, _| known.contains(key));
        for problem in problems {
            let key = key(problem);
            if known.contains(&key) {
                self.messages.entry(key).or_insert_with(|| problem.message.clone());
            }
        }
    }

    /// Returns the keys of the critical problems that the receiver knows as warnings. A new leader
    /// assumes that the receiver knows them as they are.
    fn worsened(
        &mut self,
        known: &BTreeSet<String>,
        role: Role,
        problems: &[Problem],
    ) -> BTreeSet<String> {
        self.known_as_critical.retain(|key, _| role == Role::Leader && known.contains(key));

        let mut worsened = BTreeSet::new();
        for problem in problems.iter().filter(|problem| known.contains(&key(problem))) {
            let was_critical =
                *self.known_as_critical.entry(key(problem)).or_insert(problem.critical);
            if problem.critical && !was_critical {
                worsened.insert(key(problem));
            }
        }
        worsened
    }

    fn lasting_differences(
        &mut self,
        mut differing: BTreeSet<String>,
        delay: Duration,
        now: Timestamp,
    ) -> BTreeSet<String> {
        self.differs_since.retain(|key, _| differing.contains(key));
        differing.retain(|key| {
            let since = *self.differs_since.entry(key.clone()).or_insert(now);
            now.since(since) >= if key == NO_QUORUM { delay.max(LEADERLESS_MIN) } else { delay }
        });
        differing
    }

    fn details(&self, keys: &BTreeSet<String>, problems: &[Problem]) -> Vec<Problem> {
        let mut by_key = self.undelivered.clone();
        for problem in by_key.values_mut() {
            problem.message += " (this has ended before it could be reported)";
        }
        by_key.extend(problems.iter().map(|problem| (key(problem), problem.clone())));

        let mut details: Vec<_> = keys.iter().filter_map(|key| by_key.remove(key)).collect();
        details.sort_by_key(|problem| !problem.critical);
        details
    }
}

#[cfg(test)]
mod tests {
    use types::id::WebhookId;
    use types::webhook::Channel;
    use types::{Annotations, Meta, SecretBytes};

    use super::Role::{Follower, Leader, Leaderless};
    use super::*;
    use crate::problem::problem;

    /// A manager whose writes never commit, as on a full disk.
    struct Manager {
        webhook: Webhook,
        notifier: Notifier,
        is_receiver_down: bool,
    }

    impl Manager {
        fn with_delay(secs: u64) -> Self {
            let webhook = Webhook {
                id: WebhookId::MIN,
                meta: Meta::default(),
                annotations: Annotations::named("chat"),
                url: SecretBytes::default(),
                delay: Duration::from_secs(secs),
                reported: BTreeSet::new(),
                is_text_only: false,
                is_failing: false,
                channel: Channel::Json,
                password: SecretBytes::default(),
                filter: <_>::default(),
            };
            Self { webhook, notifier: Notifier::default(), is_receiver_down: false }
        }

        /// Returns the report for the problems of these kinds, as `+NEW-RESOLVED`. A kind that
        /// ends in `!` is critical.
        fn tick(&mut self, secs: u64, role: Role, kinds: &[&str]) -> String {
            let problems: Vec<_> = kinds
                .iter()
                .map(|kind| {
                    problem(kind.trim_end_matches('!'), kind.ends_with('!'), ("cluster", ""), "")
                })
                .collect();
            let now = Timestamp::from_secs(secs);
            let Some(report) = self.notifier.due(&self.webhook, role, &problems, now) else {
                return String::new();
            };

            let new = report.open.iter().filter(|problem| report.is_new(problem));
            let resolved =
                report.resolved().map(|key| format!("-{}", key.replace(" cluster ", "")));
            let text = new.map(|problem| format!("+{}", problem.kind)).chain(resolved).collect();
            if !self.is_receiver_down {
                self.notifier.delivered(report, role);
            }
            text
        }
    }

    #[test]
    fn a_recovery_repeats_the_message_or_else_names_the_problem_in_words() {
        let Manager { mut webhook, mut notifier, .. } = Manager::with_delay(0);
        let failed =
            problem("backup-failed", true, ("backup", "nas/data"), "the backup has failed");
        let recovery = |notifier: &mut Notifier, webhook: &Webhook| {
            let report = notifier.due(webhook, Leader, &[], Timestamp::from_secs(1)).unwrap();
            report.resolved_messages().collect::<Vec<_>>()
        };

        let report = notifier.due(&webhook, Leader, &[failed], Timestamp::ZERO).unwrap();
        webhook.reported.clone_from(&report.after);
        notifier.delivered(report, Leader);

        assert_eq!(recovery(&mut notifier, &webhook), ["the backup has failed"]);
        assert_eq!(
            recovery(&mut Notifier::default(), &webhook),
            ["the problem backup-failed of backup nas/data"]
        );
    }

    #[test]
    fn a_warning_that_becomes_critical_is_reported_once_more() {
        let mut manager = Manager::with_delay(0);
        assert_eq!(manager.tick(0, Leader, &["a"]), "+a");
        assert_eq!(manager.tick(5, Leader, &["a!"]), "+a");
        assert_eq!(manager.tick(10, Leader, &["a"]), "");
        assert_eq!(manager.tick(15, Leader, &["a!"]), "");
    }

    #[test]
    fn a_change_is_reported_once_after_it_has_lasted_for_the_delay() {
        let mut manager = Manager::with_delay(30);
        assert_eq!(manager.tick(0, Leader, &["a", "b"]), "");
        assert_eq!(manager.tick(20, Leader, &["a"]), "");
        assert_eq!(manager.tick(30, Leader, &["a", "b"]), "+a");
        assert_eq!(manager.tick(40, Leader, &[]), "");
        assert_eq!(manager.tick(69, Leader, &[]), "");
        assert_eq!(manager.tick(70, Leader, &[]), "-a");
        assert_eq!(manager.tick(200, Leader, &[]), "");
    }

    #[test]
    fn a_problem_that_ends_while_the_receiver_is_down_is_still_reported() {
        let mut manager = Manager { is_receiver_down: true, ..Manager::with_delay(0) };
        assert_eq!(manager.tick(0, Leader, &["a"]), "+a");

        manager.is_receiver_down = false;
        assert_eq!(manager.tick(5, Leader, &[]), "+a");
        assert_eq!(manager.tick(10, Leader, &[]), "-a");
    }

    #[test]
    fn a_manager_without_a_leader_reports_only_that_and_its_end() {
        for later_role in [Leader, Follower] {
            let mut manager = Manager::with_delay(0);
            manager.webhook.reported.insert("old cluster ".to_owned());
            assert_eq!(manager.tick(0, Follower, &["a"]), "");
            assert_eq!(manager.tick(5, Leaderless, &["no-quorum", "a"]), "");
            assert_eq!(manager.tick(20, Leaderless, &["no-quorum", "a"]), "+no-quorum");
            assert_eq!(manager.tick(90, Leaderless, &["no-quorum", "a"]), "");
            assert_eq!(manager.tick(95, later_role, &["old"]), "");
            assert_eq!(manager.tick(110, later_role, &["old"]), "-no-quorum");
            assert_eq!(manager.tick(200, later_role, &["old"]), "");
        }
    }
}
