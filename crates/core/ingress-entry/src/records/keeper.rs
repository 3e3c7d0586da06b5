//! Decides when each zone is visited, and what the visit should achieve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use backoff::Backoff;
use cluster_state::State;
use types::ingress::dns::{ManagedName, Zone, ZoneAccess};
use types::{NodeId, Timestamp};

use super::intent::{Goal, Intent, Mark};
use super::pool::Pool;
use super::report::{Outcome, Report};
use super::{UNROUTED_GRACE, WRITE_PAUSE, due};
use crate::eligibility::public_addresses;

/// How often all names are read back. That corrects the late write of a deposed leader.
const AUDIT_PERIOD: Duration = Duration::from_secs(5 * 60);

/// How often the credentials are tested, so that an emergency is not their first use in months.
const CHECK_PERIOD: Duration = Duration::from_secs(24 * 60 * 60);

/// Three failed probes take less time than the quiet minute of a new node.
const PROBE_PERIOD: Duration = Duration::from_secs(15);

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));

/// The longest pause that a provider may ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60 * 60);

/// The most expected changes in one pass, so that its goals are fresh when they are written.
const CHANGES_MAX: usize = 20;

/// The work for one zone. The caller must hand a report for it to [`Keeper::finished`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pass {
    /// The zone.
    pub zone: String,
    /// How it is reached.
    pub access: ZoneAccess,
    /// The names that are expected to need a write. They come first.
    pub changes: Vec<Intent>,
    /// The names that are expected to be as the cluster last saw them.
    pub audits: Vec<Intent>,
    /// Whether the pass ends with a test write.
    pub checks_credentials: bool,
    /// Whether the credentials must be good for more than DNS-01.
    pub manages_records: bool,
}

impl Pass {
    /// Returns the report of this pass before any work is done.
    pub fn report(&self) -> Report {
        Report { zone: self.zone.clone(), access: self.access.clone(), ..Report::default() }
    }
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The passes to start. They may run concurrently.
    pub passes: Vec<Pass>,
    /// The addresses to connect to. The results go to [`Keeper::probed`].
    pub probes: Vec<SocketAddr>,
    /// When to plan again, unless the state changes or a pass ends first.
    pub wake_at: Timestamp,
}

/// The controller of one leadership.
#[derive(Debug)]
pub struct Keeper {
    leader: NodeId,
    pool: Pool,
    probed_at: Timestamp,
    /// The zones with a pass under way.
    busy: BTreeSet<String>,
    visits: BTreeMap<String, Visits>,
}

/// The recent visits to a zone. They are forgotten when an operator changes it.
#[derive(Debug, Default)]
struct Visits {
    settings: (ZoneAccess, u64),
    audited_at: Timestamp,
    /// When the provider last took or refused a write, by host.
    written_at: BTreeMap<String, Timestamp>,
    failures: u32,
    failed_at: Timestamp,
    pause: Duration,
}

/// The inputs of one plan, and the earliest time at which it has more to do.
struct Round<'a> {
    state: &'a State,
    pool: &'a Pool,
    now: Timestamp,
    wake_at: Timestamp,
}

impl Keeper {
    /// Creates the controller of the leader on a node.
    pub fn new(leader: NodeId) -> Self {
        Self {
            leader,
            pool: Pool::default(),
            probed_at: Timestamp::ZERO,
            busy: BTreeSet::new(),
            visits: BTreeMap::new(),
        }
    }

    /// Plans from the committed state, which must include the reports of all finished passes.
    pub fn plan(&mut self, state: &State, now: Timestamp) -> Plan {
        self.pool.observe(state, now);
        let ingress = state.enabled_ingress();
        let zones = ingress.map_or(&[][..], |ingress| &ingress.dns_zones);
        self.visits.retain(|name, _| zones.iter().any(|zone| zone.name == *name));

        let mut round = Round {
            state,
            pool: &self.pool,
            now,
            wake_at: self.pool.next_settling(now).unwrap_or(Timestamp::MAX),
        };

        let mut passes = Vec::new();
        for zone in zones.iter().filter(|zone| !zone.is_paused) {
            let visits = self.visits.entry(zone.name.clone()).or_default();
            let settings = (zone.access.clone(), zone.epoch);
            if visits.settings != settings {
                *visits = Visits::default();
                visits.settings = settings;
            }
            if !self.busy.contains(&zone.name)
                && let Some(pass) = round.pass(zone, visits)
            {
                self.busy.insert(zone.name.clone());
                passes.push(pass);
            }
        }

        let mut probes = Vec::new();
        if let Some(ingress) = ingress
            && zones.iter().any(Zone::is_managed)
            && round.has_passed(self.probed_at, PROBE_PERIOD)
        {
            self.probed_at = now;
            round.wake_at = round.wake_at.min(now.plus(PROBE_PERIOD));

            // A connection to the leader's own address would not leave its machine.
            let leader = state.nodes().get(self.leader);
            let leader_addresses = leader.map(|node| public_addresses(node)).unwrap_or_default();
            let port = ingress.settings.https_port;
            let others = self.pool.addresses().filter(|other| !leader_addresses.contains(other));
            probes.extend(others.map(|address| SocketAddr::new(address, port)));
        }

        Plan { passes, probes, wake_at: round.wake_at }
    }

    /// Takes the results of the probes of one plan: whether each address accepted a connection.
    pub fn probed(&mut self, results: &[(IpAddr, bool)]) {
        self.pool.probed(results);
    }

    /// Takes the report of a pass.
    pub fn finished(&mut self, report: &Report, now: Timestamp) {
        self.busy.remove(&report.zone);
        let visits = self.visits.get_mut(&report.zone);
        let Some(visits) = visits.filter(|visits| visits.settings.0 == report.access) else {
            return;
        };

        let written_at = &mut visits.written_at;
        written_at.retain(|_, at| due(*at, WRITE_PAUSE, now) > now);
        for (intent, outcome) in &report.outcomes {
            if matches!(outcome, Outcome::Written | Outcome::Failed(_)) {
                written_at.insert(intent.host.clone(), now);
            }
        }

        let Some(failure) = &report.failure else {
            visits.failures = 0;
            visits.failed_at = Timestamp::ZERO;
            return;
        };
        let requested_pause = failure.retry_after.unwrap_or_default().min(RETRY_AFTER_MAX);
        visits.pause = RETRY_BACKOFF.delay(visits.failures).max(requested_pause);
        visits.failures = visits.failures.saturating_add(1);
        visits.failed_at = now;
        // The interrupted pass may have left a write half done.
        visits.audited_at = Timestamp::ZERO;
    }
}

impl Round<'_> {
    /// Returns whether `pause` has passed after `since`. If not, the next plan is due by then.
    fn has_passed(&mut self, since: Timestamp, pause: Duration) -> bool {
        let at = due(since, pause, self.now);
        if at > self.now {
            self.wake_at = self.wake_at.min(at);
        }
        at <= self.now
    }

    fn pass(&mut self, zone: &Zone, visits: &mut Visits) -> Option<Pass> {
        if !self.has_passed(visits.failed_at, visits.pause) {
            return None;
        }

        let is_audit_due = self.has_passed(visits.audited_at, AUDIT_PERIOD);
        let mut changes = Vec::new();
        let mut audits = Vec::new();
        let managed_names = zone.manages_records.then_some(&zone.names);
        for (host, name) in managed_names.into_iter().flatten() {
            let Some(intent) = self.intent(zone, host, name) else {
                continue;
            };
            let is_change = match &intent.goal {
                Goal::Delete => true,
                // A foreign name, or one that the provider has never taken, waits for an audit.
                Goal::Publish(_) if !intent.was_ours && !name.problem.is_empty() => {
                    name.is_adopting || !intent.is_routed
                }
                Goal::Publish(wanted) => name.is_adopting || *wanted != name.addresses,
            };

            let attempted_at = visits.written_at.get(host).copied().unwrap_or_default();
            if (is_change || is_audit_due)
                && self.has_passed(name.changed_at, WRITE_PAUSE)
                && self.has_passed(attempted_at, WRITE_PAUSE)
            {
                if is_change { changes.push(intent) } else { audits.push(intent) }
            }
        }

        // Names that visitors already use come first. A new name follows the wildcards above it, so
        // that it finds them.
        changes.sort_by_key(|intent: &Intent| (!intent.was_ours, intent.host.matches('.').count()));
        if changes.len() > CHANGES_MAX {
            changes.truncate(CHANGES_MAX);
            audits.clear();
        } else if is_audit_due {
            visits.audited_at = self.now;
            self.wake_at = self.wake_at.min(self.now.plus(AUDIT_PERIOD));
        }

        let checks_credentials =
            !zone.problem.is_empty() || self.has_passed(zone.checked_at, CHECK_PERIOD);
        let has_work = checks_credentials || !changes.is_empty() || !audits.is_empty();
        has_work.then(|| Pass {
            zone: zone.name.clone(),
            access: zone.access.clone(),
            changes,
            audits,
            checks_credentials,
            manages_records: zone.manages_records,
        })
    }

    /// Returns `None` if no node works, so that the records stay as they are.
    fn intent(&mut self, zone: &Zone, host: &str, name: &ManagedName) -> Option<Intent> {
        let was_ours = !name.addresses.is_empty();
        let is_routed = !name.unrouted_at.is_set();
        // A name without stored addresses gets its grace period too. A write may have landed
        // without its report, and the deletion could then land after the route has returned.
        let is_unused = !is_routed && self.has_passed(name.unrouted_at, UNROUTED_GRACE);

        let (goal, reason) = if is_unused {
            (Goal::Delete, String::new())
        } else {
            let published = if was_ours {
                &name.addresses
            } else {
                // A new name starts with what the other names of its zone have.
                let mut sets = zone.names.values().map(|other| &other.addresses);
                sets.find(|set| !set.is_empty()).unwrap_or(&name.addresses)
            };
            let wanted = self.pool.wanted(published, self.now);
            if wanted.is_empty() {
                return None;
            }
            let reason = self.reason(name, &wanted);
            (Goal::Publish(wanted), reason)
        };

        let suffix = format!(".{host}");
        Some(Intent {
            host: host.to_owned(),
            goal,
            mark: Mark { cluster: self.state.cluster()?.id.to_string(), epoch: zone.epoch },
            is_adopting: name.is_adopting,
            was_ours,
            is_routed,
            has_descendants: is_unused && zone.names.keys().any(|other| other.ends_with(&suffix)),
            reason,
        })
    }

    fn reason(&self, name: &ManagedName, wanted: &BTreeSet<IpAddr>) -> String {
        const CAUSES_MAX: usize = 3;
        if name.is_adopting {
            return "the name was adopted".to_owned();
        } else if name.addresses.is_empty() {
            return "the host has a route".to_owned();
        } else if name.addresses == *wanted {
            return "the records had been changed from elsewhere".to_owned();
        }

        let removed = name.addresses.difference(wanted);
        let changed = removed.chain(wanted.difference(&name.addresses));
        let mut causes = Vec::new();
        for address in changed.take(2 * CAUSES_MAX) {
            let cause = self.pool.explain(self.state, *address);
            if causes.len() < CAUSES_MAX && !causes.contains(&cause) {
                causes.push(cause);
            }
        }
        causes.join(", ")
    }
}
