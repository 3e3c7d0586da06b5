//! Executes the decisions of each address's [`Keeper`] in the kernel. Everything here blocks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use dataplane::floating::{Interfaces, Location, Mark, NeighborSocket, Site};
use ingress_entry::floating::keeper::{Claim, Effect, Keeper, Observation, Placement};
use types::ingress::address::AddressReport;

use super::{Assignments, read_if_any};

/// How often the kernel's addresses and carriers are read again.
const READ_PERIOD: Duration = Duration::from_secs(5);

/// The floating addresses of this machine.
pub(super) struct Machine {
    mark: Mark,
    /// Why this node can hold no address at all.
    obstacle: Option<String>,
    is_loopback_only: bool,
    started: Instant,
    interfaces: Interfaces,
    /// When `interfaces` was read; `None` if it must be read again.
    read_at: Option<Instant>,
    addresses: BTreeMap<IpAddr, Slot>,
}

struct Slot {
    keeper: Keeper,
    socket: Option<NeighborSocket>,
}

impl Slot {
    fn new(address: IpAddr) -> Self {
        Self { keeper: Keeper::new(address), socket: None }
    }

    /// Opens or closes the socket as needed, and returns what has arrived on it.
    fn listen(
        &mut self,
        address: IpAddr,
        site: &Site<'_>,
        own: &Interfaces,
    ) -> std::io::Result<Vec<Claim>> {
        let Some(link) = site.link.filter(|_| self.keeper.listens(observe(site))) else {
            self.socket = None;
            return Ok(Vec::new());
        };
        let socket = match self.socket.take().filter(|socket| socket.is_on(link)) {
            Some(socket) => socket,
            None => NeighborSocket::open(address, link)?,
        };
        let heard = self.socket.insert(socket).receive(own).into_iter();
        let claims =
            heard.map(|heard| Claim { mac: heard.mac, is_announcement: heard.is_announcement });
        Ok(claims.collect())
    }
}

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
            addresses: BTreeMap::new(),
        }
    }

    /// Returns whether nothing can happen before the next assignments arrive.
    pub(super) fn is_idle(&self) -> bool {
        self.addresses.is_empty()
    }

    /// Does what is due. Returns the reports, or `None` if the leader has said nothing yet.
    pub(super) fn step(&mut self, known: &Assignments) -> Option<Vec<AddressReport>> {
        self.follow(known);
        let now = self.started.elapsed();
        let mut reports = Vec::new();
        for (address, mut slot) in std::mem::take(&mut self.addresses) {
            if let Err(error) = self.advance(address, &mut slot, now) {
                slot.keeper.fail(error, now);
            }
            let site = self.interfaces.site(address, self.mark);
            reports.extend(slot.keeper.report(observe(&site)));
            self.addresses.insert(address, slot);
        }
        known.list.as_ref().map(|_| reports)
    }

    /// Gives each address its duty, adopts those of an earlier daemon, and removes all others.
    fn follow(&mut self, known: &Assignments) {
        let list = known.list.as_deref();
        for assignment in list.unwrap_or_default() {
            let slot = self.addresses.entry(assignment.address);
            let keeper = &mut slot.or_insert_with(|| Slot::new(assignment.address)).keeper;
            let before = keeper.duty();
            keeper.assign(*assignment, known.is_current);
            if keeper.duty() != before {
                self.read_at = None;
            }
        }
        if self.read_at.is_none_or(|at| at.elapsed() >= READ_PERIOD) {
            self.read();
        }
        let is_wanted = |ip: IpAddr| list.is_none_or(|list| list.iter().any(|a| a.address == ip));
        self.addresses.retain(|address, _| is_wanted(*address));
        for address in self.interfaces.marked(self.mark) {
            if !is_wanted(address) && self.remove(address).is_ok() {
                continue;
            }
            let slot = self.addresses.entry(address);
            slot.or_insert_with(|| Slot::new(address));
        }
    }

    fn read(&mut self) {
        self.read_at = Some(Instant::now());
        if self.is_loopback_only {
            self.obstacle = Some("its daemon listens only on a loopback address".to_owned());
        } else if self.addresses.is_empty() {
            self.interfaces = read_if_any();
        } else {
            match Interfaces::read() {
                Ok(interfaces) => (self.interfaces, self.obstacle) = (interfaces, None),
                // One failed call must not move an address, so an earlier list stays in use.
                Err(_) if self.interfaces != Interfaces::default() => {}
                Err(error) => self.obstacle = Some(error.to_string()),
            }
        }
    }

    fn remove(&mut self, address: IpAddr) -> Result<(), String> {
        let removed = self.interfaces.remove(address, self.mark);
        self.read();
        removed.map_err(|error| error.to_string())?;
        tracing::info!(%address, "removed a floating address");
        Ok(())
    }

    fn add(&mut self, address: IpAddr, is_on_link: bool) -> Result<(), String> {
        let link = self.interfaces.site(address, self.mark).link;
        if is_on_link && link.is_none() {
            return Ok(());
        }
        let added = Interfaces::add(address, link.filter(|_| is_on_link), self.mark);
        self.read();
        added.map_err(|error| error.to_string())?;
        tracing::info!(%address, "added a floating address");
        Ok(())
    }

    fn listen(&self, address: IpAddr, slot: &mut Slot) -> Result<Vec<Claim>, String> {
        let site = self.interfaces.site(address, self.mark);
        let claims = slot.listen(address, &site, &self.interfaces);
        claims.map_err(|error| format!("cannot open a raw socket: {error}"))
    }

    fn advance(&mut self, address: IpAddr, slot: &mut Slot, now: Duration) -> Result<(), String> {
        if let Some(obstacle) = &self.obstacle {
            return Err(obstacle.clone());
        }
        // An address must be removed in time even if the socket cannot be opened.
        let claims = self.listen(address, slot).unwrap_or_else(|error| {
            slot.keeper.fail(error, now);
            Vec::new()
        });
        let seen = observe(&self.interfaces.site(address, self.mark));
        for effect in slot.keeper.step(seen, &claims, now) {
            // A packet that cannot be sent is like one that is lost: it is repeated.
            let _repeated = match (effect, &slot.socket) {
                (Effect::Announce, Some(socket)) => socket.announce(),
                (Effect::Probe, Some(socket)) => socket.probe(),
                (Effect::Announce | Effect::Probe, None) => continue,
                (Effect::Remove, _) => Ok(self.remove(address)?),
                (Effect::AddToLoopback, _) => Ok(self.add(address, false)?),
                (Effect::AddToLink, _) => {
                    self.add(address, true)?;
                    self.listen(address, slot)?;
                    continue;
                }
            };
        }
        Ok(())
    }
}
