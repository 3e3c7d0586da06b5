//! Floating addresses: the leader's controller, and each node's keeper on one shared link.
//!
//! A node acts on the committed state of the manager that it has a session with. The link is never
//! partitioned, but a node that is stopped or paused hears nothing.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use cluster_state::{Action, Draft};
use control::ingress::address::{self, NewAddress};
use ingress_entry::floating;
use ingress_entry::floating::keeper::{Claim, Effect, Keeper, Observation, Placement};
use invariants::{Verdict, Violation, holders_are_eligible};
use types::ingress::address::{AddressAssignment, AddressReport, Duty, Phase};
use types::ingress::{Ingress, IngressSettings};
use types::{NodeId, NodeState};
use wire::swarm::v1::ProxyReport;

use crate::bugs::Bug;
use crate::manager::host::Waiter;
use crate::script::rng::Rng;
use crate::script::schedule::Step;
use crate::world::World;

/// The number of different addresses that operators add.
const ADDRESSES: u64 = 2;

/// The machines on the link.
#[derive(Default)]
pub(crate) struct FloatingAddresses {
    /// Whether an operator has added an address.
    is_enabled: bool,
    machines: BTreeMap<NodeId, Machine>,
    /// The announcements of the last second, with their senders.
    announced: Vec<(IpAddr, NodeId)>,
}

#[derive(Default)]
struct Machine {
    boot: u64,
    /// The last assignments since the daemon started.
    assignments: Option<Vec<AddressAssignment>>,
    keepers: BTreeMap<IpAddr, Keeper>,
    /// The addresses in the kernel.
    configured: Vec<IpAddr>,
}

impl Machine {
    fn observe(&self, address: IpAddr) -> Observation {
        Observation {
            is_own: false,
            is_on_link: true,
            placement: (self.configured.contains(&address)).then_some(Placement::Link),
        }
    }

    /// Runs the keepers, as the daemon does. Returns the addresses that it announces.
    fn step(&mut self, is_current: bool, heard: &[IpAddr], now: Duration) -> Vec<IpAddr> {
        if let Some(list) = &self.assignments {
            let is_wanted = |ip: &IpAddr| list.iter().any(|one| one.address == *ip);
            self.keepers.retain(|ip, _| is_wanted(ip));
            self.configured.retain(is_wanted);
            for one in list {
                let keeper = self.keepers.entry(one.address);
                (keeper.or_insert_with(|| Keeper::new(one.address))).assign(*one, is_current);
            }
        }
        for ip in &self.configured {
            self.keepers.entry(*ip).or_insert_with(|| Keeper::new(*ip));
        }
        let mut announced = Vec::new();
        for (ip, mut keeper) in std::mem::take(&mut self.keepers) {
            let claims = Vec::from_iter(
                heard
                    .contains(&ip)
                    .then(|| Claim { mac: "another".to_owned(), is_announcement: true }),
            );
            for effect in keeper.step(self.observe(ip), &claims, now) {
                match effect {
                    Effect::AddToLink | Effect::AddToLoopback => self.configured.push(ip),
                    Effect::Remove => self.configured.retain(|other| *other != ip),
                    Effect::Announce => announced.push(ip),
                    Effect::Probe => {}
                }
            }
            self.keepers.insert(ip, keeper);
        }
        announced
    }

    fn reports(&self) -> Vec<AddressReport> {
        let reports = self.keepers.iter().filter_map(|(ip, keeper)| {
            // A simulated node has no requests to finish.
            let is_drained = keeper.duty() == Duty::Drain;
            Some(AddressReport { is_drained, ..keeper.report(self.observe(*ip))? })
        });
        reports.collect()
    }
}

impl World {
    /// Enables the ingress if necessary, and adds or resumes the address that `how` selects.
    pub(crate) fn add_address(&mut self, at: usize, step: &Step) {
        self.addresses.is_enabled = true;
        let (now, last) = (self.clock(at), 50 + (step.how % ADDRESSES) as u8);
        self.edit(at, |draft| {
            if draft.state().ingress().is_none() {
                let settings = IngressSettings {
                    http_port: 80,
                    https_port: 443,
                    ..IngressSettings::default()
                };
                control::ingress::enable(draft, settings, &mut Rng::new(step.at))?;
            }
            let (address, provider) = ([198, 18, 0, last].into(), None);
            address::add(draft, NewAddress { address, provider }, now)
        });
    }

    /// Runs one pass of the leader's controller, and checks its result.
    pub(crate) fn choose_holders(&mut self, at: usize) {
        if !self.addresses.is_enabled {
            return;
        }
        let now = self.clock(at);
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        let before = holders(&draft);
        let is_done = match self.bug {
            Some(Bug::KeepDeadHolder) if !floating::is_waiting(draft.state()) => true,
            Some(Bug::FailBack) if fail_back(&mut draft) => true,
            _ => address::reconcile(&mut draft, now).is_ok(),
        };
        if is_done {
            self.record_verdict(holders_are_eligible(draft.state(), now));
        }
        for pair in before.iter().zip(&holders(&draft)) {
            match pair {
                ((Phase::Active, old), (_, new)) => self.mark_if(old != new, "an address moves"),
                ((Phase::Paused, _), (Phase::Active, _)) => self.mark("a paused address resumes"),
                _ => {}
            }
        }
        if !draft.is_empty() {
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }

    /// Lets each running node follow its assignments, and report. Call it once a second.
    pub(crate) fn keep_addresses(&mut self) {
        if !self.addresses.is_enabled {
            return;
        }
        let announced = std::mem::take(&mut self.addresses.announced);
        for at in 0..self.agents.len() {
            let agent = &self.agents[at];
            if agent.worker.is_none() || agent.paused_until > self.now {
                continue;
            }
            let (node, boot) = (agent.node, agent.boot);
            let link = agent.link.as_ref().filter(|link| link.session.is_some());
            let manager = link.map(|link| link.manager);
            let mut machine = self.addresses.machines.remove(&node).unwrap_or_default();
            if machine.boot != boot {
                // A restart of the daemon keeps the kernel's addresses, and a reboot does not.
                let is_reboot = self.rng.chance(5_000);
                machine = Machine {
                    boot,
                    configured: if is_reboot { Vec::new() } else { machine.configured },
                    ..Machine::default()
                };
            }
            // A node that was cut off takes its old assignments for current until it notices.
            let reached = manager.filter(|manager| {
                !self.agent_cut.contains(&(at, *manager))
                    && self.hosts[*manager].paused_until <= self.now
            });
            if let Some(process) = reached.and_then(|m| self.hosts[m].process.as_ref()) {
                machine.assignments = Some(floating::assignments(&process.state, node));
            }
            let others = announced.iter().filter(|(_, sender)| *sender != node);
            let heard: Vec<_> = others.map(|(ip, _)| *ip).collect();
            let (had, now) = (machine.configured.clone(), Duration::from_micros(self.now));
            let own = machine.step(manager.is_some(), &heard, now);
            let has_yielded = manager.is_none() && machine.configured.len() < had.len();
            self.mark_if(has_yielded, "a node without a session yields an address");
            if self.bug == Some(Bug::ForgetAddress) {
                machine.configured.extend(had);
                machine.configured.sort();
                machine.configured.dedup();
            }
            (self.addresses.announced).extend(own.into_iter().map(|ip| (ip, node)));
            if let Some(manager) = reached {
                self.report_addresses(manager, node, &machine.reports());
            }
            self.addresses.machines.insert(node, machine);
        }
    }

    fn report_addresses(&mut self, at: usize, node: NodeId, reports: &[AddressReport]) {
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        let addresses = reports
            .iter()
            .map(|report| AddressReport { is_reachable: Some(true), ..report.clone() });
        let report = ProxyReport {
            address: "127.0.0.1:2378".to_owned(),
            fingerprint: "simulated".to_owned(),
            problems: Vec::new(),
            addresses: addresses.map(|report| (&report).into()).collect(),
        };
        if control::ingress::report(&mut draft, node, report).is_ok() && !draft.is_empty() {
            self.accept(at, draft, Waiter::Pipeline);
            self.wake_pipeline(at, 0);
        }
    }

    /// A3: in a converged cluster, exactly the holder has each address, among the running nodes.
    pub(crate) fn addresses_settled(&self) -> Verdict {
        let state = self.oracle.state();
        if floating::is_waiting(state) {
            return Err(Violation::new("A3", "the checks of an address do not end"));
        }
        holders_are_eligible(state, state.time())?;
        let all = state.enabled_ingress().into_iter().flat_map(|i| &i.addresses);
        for address in all.filter(|address| address.phase == Phase::Active) {
            let holder = address.holder.filter(|id| !state.is_node_lost(*id));
            let running = self.agents.iter().filter(|a| a.worker.is_some() && !a.lost);
            let having = running.map(|agent| agent.node).filter(|node| {
                let machine = self.addresses.machines.get(node);
                machine.is_some_and(|machine| machine.configured.contains(&address.address))
            });
            let having: Vec<_> = having.collect();
            if holder.is_some() && having != holder.as_slice() {
                let text = format!("{} is on {having:?}, not on {holder:?}", address.address);
                return Err(Violation::new("A3", text));
            }
        }
        Ok(())
    }
}

fn holders(draft: &Draft) -> Vec<(Phase, Option<NodeId>)> {
    let all = draft.state().ingress().into_iter().flat_map(|i| &i.addresses);
    all.map(|address| (address.phase, address.holder)).collect()
}

/// [`Bug::FailBack`]: gives an address back to a former holder. Returns whether it did.
fn fail_back(draft: &mut Draft) -> bool {
    let state = draft.state();
    let Some(mut ingress) = state.ingress().map(|row| Ingress::clone(row)) else {
        return false;
    };
    let moved = ingress.addresses.iter_mut().find_map(|address| {
        let mut able = floating::standby(state, address).filter(|node| {
            node.status.state == NodeState::Ready && address.former_holders.contains(&node.id)
        });
        let former = able.next()?.id;
        drop(able);
        address.holder = Some(former);
        Some(())
    });
    moved.is_some() && control::crud::run(draft, Action::Update(ingress.into())).is_ok()
}
