//! Executes the decisions of each address's [`Keeper`] in the kernel. Everything here blocks.
//!
//! Each [`Machine::step`] shows a keeper where its address is configured, and which other machines
//! claim it on the link. The keeper answers with effects: add, remove, probe or announce. See
//! `design/floating-addresses.md`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use dataplane::ChangeWatch;
use dataplane::floating::{Interfaces, Location, Mark, NeighborSocket, Site};
use ingress_entry::floating::keeper::{Claim, Effect, Keeper, Observation, Placement};
use types::ingress::address::{AddressReport, Duty};

use super::{Assignments, STEP_PERIOD, read_if_any};

/// How often the kernel's addresses and carriers are read again, if they may have changed.
const READ_PERIOD: Duration = Duration::from_secs(5);

/// The floating addresses of this machine.
pub(super) struct Machine {
    mark: Mark,
    /// Why this node can hold no address at all.
    obstacle: Option<String>,
    is_loopback_only: bool,
    started: Instant,
    interfaces: Interfaces,
    /// When `interfaces` was last known to be current; `None` if it must be read again.
    read_at: Option<Instant>,
    changes: ChangeWatch,
    addresses: BTreeMap<IpAddr, AddressState>,
}

struct AddressState {
    keeper: Keeper,
    socket: Option<NeighborSocket>,
}

impl AddressState {
    fn new(address: IpAddr) -> Self {
        Self { keeper: Keeper::new(address), socket: None }
    }

    /// Opens or closes the socket as needed, and returns what has arrived on it.
    fn listen(
        &mut self,
        address: IpAddr,
        site: &Site<'_>,
        interfaces: &Interfaces,
    ) -> std::io::Result<Vec<Claim>> {
        let link = match site.link {
            Some(link) if self.keeper.listens(observe(site)) => link,
            _ => {
                self.socket = None;
                return Ok(Vec::new());
            }
        };

        let socket = match self.socket.take().filter(|socket| socket.is_on(link)) {
            Some(socket) => socket,
            None => NeighborSocket::open(address, link)?,
        };
        let received = self.socket.insert(socket).receive(interfaces);
        if received.has_question {
            self.keeper.hear_question();
        }

        let claims = received
            .claims
            .into_iter()
            .map(|heard| Claim { mac: heard.mac, is_announcement: heard.is_announcement });
        Ok(claims.collect())
    }
}

/// Converts what the kernel shows about an address to the input of its keeper.
fn observe(site: &Site<'_>) -> Observation {
    Observation {
        is_own: site.is_own,
        is_on_link: site.link.is_some(),
        placement: site.location.map(|location| match location {
            Location::Link => Placement::Link,
            Location::Loopback => Placement::Loopback,
            Location::Elsewhere => Placement::Stale,
        }),
    }
}

impl Machine {
    pub(super) fn new(mark: Mark, listen: IpAddr) -> Self {
        Self {
            mark,
            obstacle: None,
            is_loopback_only: listen.is_loopback(),
            started: Instant::now(),
            interfaces: Interfaces::default(),
            read_at: None,
            changes: ChangeWatch::interfaces(),
            addresses: BTreeMap::new(),
        }
    }

    /// Returns when the next step is due, or `None` if nothing can happen before the next
    /// assignments arrive.
    pub(super) fn next_step_in(&self) -> Option<Duration> {
        if self.addresses.is_empty() {
            return None;
        }

        // A standby without the address has nothing to hear or send. It only reports on its link.
        let only_stands_by = self.addresses.iter().all(|(address, state)| {
            state.keeper.duty() == Duty::Standby
                && self.interfaces.site(*address, self.mark).location.is_none()
        });
        Some(match self.read_at {
            Some(read_at) if only_stands_by => READ_PERIOD.saturating_sub(read_at.elapsed()),
            _ => STEP_PERIOD,
        })
    }

    /// Does what is due. Returns the reports, or `None` if the leader has said nothing yet.
    pub(super) fn step(&mut self, assignments: &Assignments) -> Option<Vec<AddressReport>> {
        self.apply_assignments(assignments);

        let now = self.started.elapsed();
        let mut reports = Vec::new();
        for (address, mut state) in std::mem::take(&mut self.addresses) {
            if let Err(error) = self.advance(address, &mut state, now) {
                state.keeper.fail(error, now);
            }
            let site = self.interfaces.site(address, self.mark);
            reports.extend(state.keeper.report(observe(&site)));
            self.addresses.insert(address, state);
        }

        assignments.list.is_some().then_some(reports)
    }

    /// Gives each address its duty, adopts those of an earlier daemon, and removes all others.
    fn apply_assignments(&mut self, assignments: &Assignments) {
        let list = assignments.list.as_deref();
        for assignment in list.unwrap_or_default() {
            let address = assignment.address;
            let AddressState { keeper, .. } =
                self.addresses.entry(address).or_insert_with(|| AddressState::new(address));
            let previous_duty = keeper.duty();
            keeper.assign(*assignment, assignments.is_current);
            if keeper.duty() != previous_duty {
                self.read_at = None;
            }
        }

        self.refresh_interfaces();

        // Until the leader has sent a list, every address that the kernel has is kept.
        let is_wanted = |ip: IpAddr| {
            list.is_none_or(|list| list.iter().any(|assignment| assignment.address == ip))
        };
        self.addresses.retain(|address, _| is_wanted(*address));
        for address in self.interfaces.marked(self.mark) {
            if !is_wanted(address) && self.remove(address).is_ok() {
                continue;
            }
            self.addresses.entry(address).or_insert_with(|| AddressState::new(address));
        }
    }

    /// Reads the interfaces if that is due, and they may have changed.
    fn refresh_interfaces(&mut self) {
        if self.read_at.is_some_and(|time| time.elapsed() < READ_PERIOD) {
            return;
        }

        let is_known = self.read_at.is_some() && self.interfaces != Interfaces::default();
        if self.changes.is_check_due() || !is_known {
            self.read_interfaces();
        } else {
            self.read_at = Some(Instant::now());
        }
    }

    fn read_interfaces(&mut self) {
        self.read_at = Some(Instant::now());
        if self.is_loopback_only {
            self.obstacle = Some("its daemon listens only on a loopback address".to_owned());
        } else if self.addresses.is_empty() {
            self.interfaces = read_if_any();
        } else {
            match Interfaces::read() {
                Ok(interfaces) => {
                    self.interfaces = interfaces;
                    self.obstacle = None;
                }
                // One failed call must not move an address, so an earlier list stays in use.
                Err(_) if self.interfaces != Interfaces::default() => {}
                Err(error) => self.obstacle = Some(error.to_string()),
            }
        }
    }

    fn remove(&mut self, address: IpAddr) -> Result<(), String> {
        let removed = self.interfaces.remove(address, self.mark);
        self.read_interfaces();
        removed.map_err(|error| error.to_string())?;
        tracing::info!(%address, "removed a floating address");
        Ok(())
    }

    /// Adds the address to its link, or to the loopback interface if `is_on_link` is not set.
    fn add(&mut self, address: IpAddr, is_on_link: bool) -> Result<(), String> {
        let link = self.interfaces.site(address, self.mark).link;
        if is_on_link && link.is_none() {
            return Ok(());
        }

        let target = if is_on_link { link } else { None };
        let added = Interfaces::add(address, target, self.mark);
        self.read_interfaces();
        added.map_err(|error| error.to_string())?;
        tracing::info!(%address, "added a floating address");
        Ok(())
    }

    fn listen(&self, address: IpAddr, state: &mut AddressState) -> Result<Vec<Claim>, String> {
        let site = self.interfaces.site(address, self.mark);
        let claims = state.listen(address, &site, &self.interfaces);
        claims.map_err(|error| format!("cannot open a raw socket: {error}"))
    }

    /// Runs one step of an address's keeper, and executes its effects.
    fn advance(
        &mut self,
        address: IpAddr,
        state: &mut AddressState,
        now: Duration,
    ) -> Result<(), String> {
        if let Some(obstacle) = &self.obstacle {
            return Err(obstacle.clone());
        }

        // An address must be removed in time even if the socket cannot be opened.
        let claims = self.listen(address, state).unwrap_or_else(|error| {
            state.keeper.fail(error, now);
            Vec::new()
        });

        let seen = observe(&self.interfaces.site(address, self.mark));
        for effect in state.keeper.step(seen, &claims, now) {
            match effect {
                // A packet that cannot be sent is like one that is lost: it is repeated.
                Effect::Announce => {
                    if let Some(socket) = &state.socket {
                        let _repeated = socket.announce();
                    }
                }
                Effect::Probe => {
                    if let Some(socket) = &state.socket {
                        let _repeated = socket.probe();
                    }
                }
                Effect::Remove => self.remove(address)?,
                Effect::AddToLoopback => self.add(address, false)?,
                Effect::AddToLink => {
                    self.add(address, true)?;
                    self.listen(address, state)?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::path::Path;

    use types::ingress::address::AddressAssignment;

    use super::*;

    #[test]
    fn only_a_standby_pauses_until_the_next_read() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let mut machine = Machine::new(Mark::of(Path::new("/")), Ipv4Addr::LOCALHOST.into());
        // A read that lies in the future makes the pause independent of the test's speed.
        machine.read_at = Some(Instant::now() + Duration::from_secs(3_600));
        assert_eq!(machine.next_step_in(), None);

        for (duty, pause) in [
            (Duty::Standby, READ_PERIOD),
            (Duty::Hold, STEP_PERIOD),
            (Duty::Probe, STEP_PERIOD),
            (Duty::Keep, STEP_PERIOD),
        ] {
            let mut state = AddressState::new(address);
            state.keeper.assign(AddressAssignment { address, generation: 1, duty }, true);
            machine.addresses.insert(address, state);
            assert_eq!(machine.next_step_in(), Some(pause), "{duty:?}");
        }
    }
}
