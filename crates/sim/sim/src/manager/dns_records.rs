//! Managed DNS records: the leader's controller, and a provider that fails and answers late.
//!
//! A pass makes one call per second. The last write of a leader that has lost its role may land
//! long after the writes of its successor.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use cluster_state::{Action, Draft, State};
use control::ingress::dns;
use ingress_entry::eligibility::{PUBLIC_ADDRESS_LABEL, check, public_addresses};
use ingress_entry::records::{
    self, Intent, Keeper, NameRecords, Outcome, RecordChange, Report, ZoneFailure, mark_name,
};
use invariants::{Verdict, Violation};
use types::ingress::dns::Zone;
use types::ingress::{Ingress, IngressSettings};
use types::{Node, Timestamp};
use wire::swarm::v1::ProxyReport;

use crate::bugs::Bug;
use crate::convergence::QUIET;
use crate::manager::host::Waiter;
use crate::script::edits::Edited;
use crate::script::params::SEC;
use crate::script::rng::Rng;
use crate::script::schedule::Step;
use crate::script::spec_text;
use crate::world::World;

/// The service with the routes. The last three hosts belong to somebody else.
const SITE: &str = "site replicas=0 image=stable route=example.org:80 route=*.example.org:80 \
                    route=shop.example.org:80 route=old.example.org:80 route=cdn.example.org:80 \
                    route=theirs.example.org:80";

/// The most IPv4 addresses of a name, as the guide states it. Simulated nodes have no others.
const ADDRESSES_MAX: usize = 8;

/// The zone at its provider.
#[derive(Default)]
pub(crate) struct DnsProvider {
    /// It is empty until an operator adds the zone.
    names: BTreeMap<String, NameRecords>,
    /// The writes of former leaders, with the times at which they land.
    late: Vec<(u64, RecordChange)>,
    /// The hosts that have had addresses and a route, and whether they still have that route.
    published: BTreeMap<String, bool>,
    /// The controller of each manager that leads or has just led.
    controllers: BTreeMap<usize, Controller>,
}

struct Controller {
    /// The start of its leadership.
    since: u64,
    keeper: Keeper,
    job: Option<Job>,
    /// When its last job ended.
    idle_since: u64,
}

struct Job {
    intents: VecDeque<Intent>,
    /// The remaining writes of the first intent.
    writes: VecDeque<RecordChange>,
    checks_credentials: bool,
    /// Whether it is the periodic audit, which also runs in a converged cluster.
    is_routine: bool,
    report: Report,
}

fn foreign_names() -> BTreeMap<String, NameRecords> {
    let address = NameRecords { addresses: [[192, 0, 2, 1].into()].into(), ..<_>::default() };
    let alias = NameRecords { alias: Some("cdn.example.net".to_owned()), ..<_>::default() };
    let mark = NameRecords {
        texts: ["swarmd cluster=another epoch=1".to_owned()].into(),
        ..<_>::default()
    };
    let names = [
        ("old.example.org", address.clone()),
        ("cdn.example.org", alias),
        ("theirs.example.org", address),
        ("_swarmd.theirs.example.org", mark),
    ];
    names.map(|(name, found)| (name.to_owned(), found)).into()
}

impl DnsProvider {
    fn read(&self, name: &str) -> NameRecords {
        self.names.get(name).cloned().unwrap_or_default()
    }

    fn apply(&mut self, change: RecordChange) {
        match change {
            RecordChange::SetAddresses(name, addresses) => {
                let records = self.names.entry(name).or_default();
                (records.addresses, records.alias) = (addresses, None);
            }
            RecordChange::AddText(name, text) => {
                self.names.entry(name).or_default().texts.insert(text);
            }
            RecordChange::AddAlias(name, target) => {
                self.names.entry(name).or_default().alias = Some(target);
            }
            RecordChange::RemoveText(name, text) => {
                self.names.entry(name).or_default().texts.remove(&text);
            }
        }
    }

    /// N1: a routed host that has had addresses always has one. N2: foreign records never change.
    fn check(&mut self, state: &State) -> Verdict {
        let routed = records::routed_hosts(state);
        for (name, found) in &self.names {
            if !found.addresses.is_empty() && routed.contains(name.as_str()) {
                self.published.entry(name.clone()).or_insert(true);
            }
            if let Some(is_routed) = self.published.get_mut(name) {
                *is_routed &= routed.contains(name.as_str());
                if *is_routed && found.addresses.is_empty() {
                    return Err(Violation::new("N1", format!("{name} has no address")));
                }
            }
        }
        let mut foreign = foreign_names().into_iter();
        match foreign.find(|(name, records)| self.read(name) != *records) {
            Some((name, _)) => Err(Violation::new("N2", format!("{name} was changed"))),
            None => Ok(()),
        }
    }
}

/// Gives each node a proxy and a public address, and adds or resumes the zone.
fn set_up(draft: &mut Draft, rng: &mut Rng, now: Timestamp) -> Edited {
    if draft.state().ingress().is_none() {
        let settings =
            IngressSettings { http_port: 80, https_port: 443, ..IngressSettings::default() };
        control::ingress::enable(draft, settings, rng)?;
    }
    let state = draft.state().clone();
    for node in state.nodes().iter() {
        if !state.proxies().contains(node.id) {
            let report = ProxyReport {
                address: "127.0.0.1:2378".to_owned(),
                fingerprint: "simulated".to_owned(),
                ..ProxyReport::default()
            };
            control::ingress::report(draft, node.id, report)?;
        }
        let ([.., high, low], mut node) = (node.id.to_bytes(), Node::clone(node));
        let (labels, key) = (&mut node.spec.annotations.labels, PUBLIC_ADDRESS_LABEL);
        labels.insert(key.to_owned(), format!("198.18.{high}.{low}"));
        control::crud::run(draft, Action::Update(node.into()))?;
    }
    if let Some(mut ingress) = draft.state().ingress().map(|row| Ingress::clone(row)) {
        let old = ingress.dns_zones.pop().unwrap_or_default();
        ingress.dns_zones.push(Zone {
            name: "example.org".to_owned(),
            manages_records: true,
            is_paused: false,
            epoch: now.secs().max(old.epoch + 1),
            ..old
        });
        control::crud::run(draft, Action::Update(ingress.into()))?;
    }
    match state.services().by_name("site").next() {
        Some(_) => Ok(()),
        None => spec_text::edit(draft, SITE, now, rng).map_err(control::ControlError::Argument)?,
    }
}

impl World {
    pub(crate) fn add_zone(&mut self, at: usize, step: &Step) {
        if self.dns.names.is_empty() {
            self.dns.names = foreign_names();
        }
        let now = self.clock(at);
        self.edit(at, |draft| set_up(draft, &mut Rng::new(step.at), now));
    }

    /// Lets each leader make one call to the provider. Call it once a second.
    pub(crate) fn keep_dns_records(&mut self) {
        if self.dns.names.is_empty() {
            return;
        }
        let now = self.now;
        let landing: Vec<_> = self.dns.late.extract_if(.., |(at, _)| *at <= now).collect();
        for (_, change) in landing {
            self.mark("a DNS write of a former leader lands");
            self.dns.apply(change);
        }
        for at in 0..self.hosts.len() {
            let since = self.leading(at).map(|leading| leading.since);
            let mut old = self.dns.controllers.remove(&at);
            if let Some(deposed) = old.take_if(|controller| Some(controller.since) != since) {
                let write = deposed.job.and_then(|mut job| job.writes.pop_front());
                let lands_at = now + self.rng.between(0, 50 * SEC);
                self.dns.late.extend(write.map(|write| (lands_at, write)));
            }
            let Some(since) = since else { continue };
            let mut controller = old.unwrap_or_else(|| Controller {
                since,
                keeper: Keeper::new(self.hosts[at].node),
                job: None,
                idle_since: now,
            });
            if self.hosts[at].paused_until <= now {
                self.run_dns_controller(at, &mut controller);
            }
            self.dns.controllers.insert(at, controller);
        }
        let verdict = self.dns.check(self.oracle.state());
        self.record_verdict(verdict);
    }

    fn run_dns_controller(&mut self, at: usize, controller: &mut Controller) {
        if let Some(job) = &mut controller.job {
            self.call_provider(job);
        }
        let now = self.clock(at);
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        let is_done = |job: &mut Job| job.intents.is_empty() || job.report.failure.is_some();
        if let Some(mut job) = controller.job.take_if(is_done) {
            job.report.is_checked = job.checks_credentials;
            let _the_next_pass_repeats_it = dns::store_report(&mut draft, &job.report, now);
            controller.keeper.finished(&job.report, now);
            controller.idle_since = self.now;
        }
        let _the_next_second_repeats_it = dns::store_routed_names(&mut draft, now);
        for pass in controller.keeper.plan(draft.state(), now).passes {
            let is_audit = pass.changes.is_empty() && !pass.checks_credentials;
            controller.job = Some(Job {
                is_routine: is_audit && self.now >= controller.idle_since + QUIET,
                report: pass.report(),
                checks_credentials: pass.checks_credentials,
                intents: pass.changes.into_iter().chain(pass.audits).collect(),
                writes: VecDeque::new(),
            });
        }
        if !draft.is_empty() {
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }

    fn call_provider(&mut self, job: &mut Job) {
        let Some(intent) = job.intents.front().filter(|_| job.report.failure.is_none()) else {
            return;
        };
        let fails = !self.healed && self.rng.chance(500);
        let outcome = match job.writes.pop_front() {
            // A call that fails may have had its effect.
            Some(_) if fails && self.rng.chance(5_000) => None,
            Some(write) => {
                self.dns.apply(write);
                job.writes.is_empty().then_some(Outcome::Written)
            }
            None => self.read_name(intent.clone(), &mut job.writes),
        };
        if fails {
            self.mark("the DNS provider fails");
            job.report.failure =
                Some(ZoneFailure { message: "simulated".to_owned(), retry_after: None });
        } else if let Some(outcome) = outcome {
            self.mark_if(outcome == Outcome::Written, "DNS records are written");
            let intent = job.intents.pop_front();
            job.report.outcomes.extend(intent.map(|i| (i, outcome)));
        }
    }

    fn read_name(
        &self,
        mut intent: Intent,
        writes: &mut VecDeque<RecordChange>,
    ) -> Option<Outcome> {
        intent.is_adopting |= self.bug == Some(Bug::AdoptEveryName);
        let at_mark = self.dns.read(&mark_name(&intent.host));
        match intent.verdict(&self.dns.read(&intent.host), &at_mark) {
            records::Verdict::Reached => Some(Outcome::Confirmed),
            records::Verdict::Unused => Some(Outcome::Unused),
            records::Verdict::Foreign(why) => Some(Outcome::Foreign(why)),
            records::Verdict::Write(changes) => {
                if self.bug == Some(Bug::DeleteRecordsFirst) {
                    writes.push_back(RecordChange::SetAddresses(intent.host, BTreeSet::new()));
                }
                writes.extend(changes);
                None
            }
        }
    }

    /// N3: in a converged cluster, each of its names has only addresses of eligible nodes, and as
    /// many of them as the limit allows.
    pub(crate) fn dns_records_settled(&self) -> Verdict {
        let state = self.oracle.state();
        let zones = state.ingress().into_iter().flat_map(|i| &i.dns_zones);
        let eligible = state.nodes().iter().filter(|n| check(state, n).is_ok());
        let wanted: BTreeSet<IpAddr> = eligible.flat_map(|n| public_addresses(n)).collect();
        for zone in zones.filter(|zone| zone.is_managed()) {
            let mut jobs = self.dns.controllers.values().flat_map(|c| &c.job);
            if !zone.problem.is_empty() || jobs.any(|job| !job.is_routine) {
                return Err(Violation::new("N3", "the provider is still being called"));
            }
            let own = zone.names.iter().filter(|(_, n)| n.problem.is_empty());
            for (host, name) in own.filter(|_| !wanted.is_empty()) {
                let found = self.dns.read(host).addresses;
                let count = wanted.len().min(ADDRESSES_MAX);
                if found.len() != count || !found.is_subset(&wanted) || name.addresses != found {
                    let text = format!(
                        "{host} has {found:?}, is stored with {:?}, and should have {count} of \
                         {wanted:?}",
                        name.addresses
                    );
                    return Err(Violation::new("N3", text));
                }
            }
        }
        Ok(())
    }
}
