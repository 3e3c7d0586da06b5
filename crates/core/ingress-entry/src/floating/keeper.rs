//! What one node does with one floating address, as a state machine.
//!
//! Only a holder with a session announces the address. A node without a session keeps what it has
//! until it hears such an announcement. So the loss of the managers changes nothing, and two nodes
//! never both give the address up. If the kernel drops the address meanwhile, the node restores it
//! unless another machine answers for it.

use std::net::IpAddr;
use std::time::Duration;

use types::ingress::address::{AddressAssignment, AddressReport, AddressState, Duty};

/// A new holder announces the address this many times, one [`BURST_PERIOD`] apart.
const BURST: u32 = 3;
const BURST_PERIOD: Duration = Duration::from_secs(1);

/// Later announcements correct the caches of neighbors after a partition has healed.
const ANNOUNCE_PERIOD: Duration = Duration::from_secs(5);

/// A new address is probed this many times, one [`PROBE_PERIOD`] apart.
const PROBES: u32 = 3;
const PROBE_PERIOD: Duration = Duration::from_millis(500);

/// How long a former holder keeps the address if it hears nothing from its successor.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// A holder reports a rival that has answered this long, which excludes a former holder. It forgets
/// a rival that has been silent this long.
const RIVAL_TIME: Duration = Duration::from_secs(14);

/// How long a node stays ineligible after a failure. Without this pause, nodes that all fail would
/// pass the address around as fast as they can report.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

/// A holder follows a neighbor's question with this many announcements, one [`PROBE_PERIOD`] apart.
/// The first could still arrive before another machine's answer.
const CORRECTIONS: u32 = 2;

/// Where a node has configured a floating address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// On the interface whose subnet contains it.
    Link,
    /// On the loopback interface.
    Loopback,
    /// On an interface that has lost its carrier or its subnet.
    Stale,
}

/// What the kernel says about an address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Observation {
    /// Whether the machine has the address, and the daemon did not add it.
    pub is_own: bool,
    /// Whether the subnet of a connected interface contains the address.
    pub is_on_link: bool,
    /// Where the daemon has added it.
    pub placement: Option<Placement>,
}

/// A packet in which another machine claims the address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The MAC address of that machine.
    pub mac: String,
    /// Whether it was an announcement, and not the answer to a question.
    pub is_announcement: bool,
}

/// What the shell must do, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Adds the address to the interface whose subnet contains it.
    AddToLink,
    /// Adds the address to the loopback interface.
    AddToLoopback,
    /// Removes the address.
    Remove,
    /// Tells the neighbors that the address is here.
    Announce,
    /// Asks who has the address.
    Probe,
}

#[derive(Debug)]
struct Rival {
    mac: String,
    first_heard: Duration,
    last_heard: Duration,
}

/// The state of one address on one node. Times are those of a monotonic clock.
#[derive(Debug)]
pub struct Keeper {
    assignment: AddressAssignment,
    /// Whether the leader itself has assigned [`Duty::Keep`].
    is_paused: bool,
    /// The first step of the current duty, and how long ago that was at the last step.
    duty_since: Option<Duration>,
    duty_age: Duration,
    /// The number of announcements or probes for the current duty, and when the next is due.
    sent: u32,
    next_send: Duration,
    rival: Option<Rival>,
    /// Where the node had the address while it was meant to, unless it has yielded since.
    held: Option<Placement>,
    /// The announcements that are still to follow a question, and when the next one may be sent.
    corrections: u32,
    next_correction: Duration,
    /// The last error, and when it expires.
    failure: Option<(String, Duration)>,
}

impl Keeper {
    /// Creates the state of an address about which the leader has said nothing yet.
    pub fn new(address: IpAddr) -> Self {
        Self {
            assignment: AddressAssignment { address, generation: 0, duty: Duty::Keep },
            is_paused: false,
            duty_since: None,
            duty_age: Duration::ZERO,
            sent: 0,
            next_send: Duration::ZERO,
            rival: None,
            held: None,
            corrections: 0,
            next_correction: Duration::ZERO,
            failure: None,
        }
    }

    /// The current duty.
    pub fn duty(&self) -> Duty {
        self.assignment.duty
    }

    /// Takes the leader's last assignment, which may be out of date unless `is_current`.
    pub fn assign(&mut self, mut new: AddressAssignment, is_current: bool) {
        let is_paused = new.duty == Duty::Keep;
        if !is_current && matches!(new.duty, Duty::Hold | Duty::Drain | Duty::Accept) {
            new.duty = Duty::Keep;
        }
        if new.generation != self.assignment.generation {
            *self = Self::new(new.address);
        }
        if new.duty != self.assignment.duty {
            (self.sent, self.next_send, self.rival) = (0, Duration::ZERO, None);
            (self.duty_since, self.duty_age) = (None, Duration::ZERO);
        }
        (self.assignment, self.is_paused) = (new, is_paused);
    }

    /// Notes that an effect has failed.
    pub fn fail(&mut self, error: String, now: Duration) {
        self.failure = Some((error, now + FAILURE_PAUSE));
    }

    /// Notes that a neighbor has asked who has the address. A former holder that is cut off from
    /// the other nodes answers too, so the holder announces the address to have the last word.
    pub fn hear_question(&mut self) {
        if self.duty() == Duty::Hold {
            self.corrections = CORRECTIONS;
        }
    }

    /// Returns whether the node must listen for the claims of other machines.
    pub fn listens(&self, seen: Observation) -> bool {
        let may_restore = self.duty() == Duty::Keep && self.held == Some(Placement::Link);
        let is_probing = may_restore || (self.duty() == Duty::Probe && self.sent <= PROBES);
        seen.placement == Some(Placement::Link) || (is_probing && seen.is_on_link)
    }

    /// Returns the effects that are due, given the claims that arrived since the last step.
    pub fn step(&mut self, seen: Observation, claims: &[Claim], now: Duration) -> Vec<Effect> {
        self.failure.take_if(|(_, until)| *until <= now);
        self.duty_age = now.saturating_sub(*self.duty_since.get_or_insert(now));

        let is_taken = claims.iter().any(|claim| claim.is_announcement);
        let remove_if = |is_due: bool| {
            if is_due && seen.placement.is_some() { vec![Effect::Remove] } else { Vec::new() }
        };

        let may_hold = match self.duty() {
            Duty::Hold | Duty::Accept => true,
            Duty::Keep => !is_taken && !self.is_paused,
            Duty::Drain | Duty::Probe | Duty::Standby | Duty::Verify(_) => false,
        };
        let working = seen.placement.filter(|placement| *placement != Placement::Stale);
        self.held = if may_hold { working.or(self.held) } else { None };

        match self.duty() {
            Duty::Keep if may_hold && working.is_none() => self.restore(seen, claims, now),
            // A late announcement of a draining holder could undo that of its successor.
            Duty::Keep | Duty::Drain => remove_if(is_taken),
            // Until the successor has announced the address, visitors still arrive here.
            Duty::Standby | Duty::Verify(_) => {
                remove_if(is_taken || self.duty_age >= HANDOVER_TIMEOUT)
            }
            Duty::Accept | Duty::Probe | Duty::Hold if seen.is_own || self.failure.is_some() => {
                Vec::new()
            }
            Duty::Accept if seen.placement == Some(Placement::Loopback) => Vec::new(),
            Duty::Accept => [remove_if(true), vec![Effect::AddToLoopback]].concat(),
            Duty::Probe | Duty::Hold if !seen.is_on_link => Vec::new(),
            Duty::Probe => self.probe(claims, now),
            Duty::Hold if seen.placement == Some(Placement::Link) => self.announce(claims, now),
            Duty::Hold => {
                self.sent = 0;
                self.next_send = now;
                let announce = self.announce(&[], now);
                [remove_if(true), vec![Effect::AddToLink], announce].concat()
            }
        }
    }

    /// Adds the address again after the kernel has lost it, while no leader can be asked.
    fn restore(&mut self, seen: Observation, claims: &[Claim], now: Duration) -> Vec<Effect> {
        if !claims.is_empty() || seen.is_own {
            self.held = None;
        }
        if self.held.is_none() || self.failure.is_some() {
            return Vec::new();
        }
        if self.held == Some(Placement::Loopback) {
            return vec![Effect::AddToLoopback];
        }
        if !seen.is_on_link {
            self.sent = 0;
            return Vec::new();
        }

        // The leader may have moved the address while this node was away, so ask the link first.
        if self.sent <= PROBES {
            return self.probe(&[], now);
        }
        self.sent = 0;
        seen.placement.map(|_| Effect::Remove).into_iter().chain([Effect::AddToLink]).collect()
    }

    /// Returns an announcement that is due after a neighbor's question.
    fn correct(&mut self, now: Duration) -> Vec<Effect> {
        if self.corrections == 0 || now < self.next_correction {
            return Vec::new();
        }
        self.corrections -= 1;
        self.next_correction = now + PROBE_PERIOD;
        vec![Effect::Announce]
    }

    fn hear(&mut self, claims: &[Claim], now: Duration) {
        if let Some(claim) = claims.last() {
            self.rival = Some(Rival {
                mac: claim.mac.clone(),
                first_heard: self.rival.as_ref().map_or(now, |rival| rival.first_heard),
                last_heard: now,
            });
        }
    }

    fn probe(&mut self, claims: &[Claim], now: Duration) -> Vec<Effect> {
        self.hear(claims, now);
        if now < self.next_send || self.sent > PROBES {
            return Vec::new();
        }
        // The step after the last probe only waits for its answer.
        (self.sent, self.next_send) = (self.sent + 1, now + PROBE_PERIOD);
        Vec::from_iter((self.sent <= PROBES).then_some(Effect::Probe))
    }

    fn announce(&mut self, claims: &[Claim], now: Duration) -> Vec<Effect> {
        self.hear(claims, now);
        self.rival.take_if(|rival| now >= rival.last_heard + RIVAL_TIME);
        if now < self.next_send {
            return self.correct(now);
        }
        self.sent = self.sent.saturating_add(1);
        let (period, effects) = if self.sent < BURST {
            (BURST_PERIOD, vec![Effect::Announce])
        } else {
            (ANNOUNCE_PERIOD, vec![Effect::Probe, Effect::Announce])
        };
        self.next_send = now + period;
        effects
    }

    /// Returns the report for the leader, or `None` while the node is still listening.
    pub fn report(&self, seen: Observation) -> Option<AddressReport> {
        let is_standby = matches!(self.duty(), Duty::Standby | Duty::Verify(_));
        let state = if seen.is_own {
            AddressState::Own
        } else if self.failure.is_some() {
            AddressState::Failed
        } else if seen.placement == Some(Placement::Link)
            && self.is_paused
            && self.duty_age < HANDOVER_TIMEOUT
        {
            // The address may be a leftover that the original cluster announces elsewhere.
            return None;
        } else if matches!(seen.placement, Some(Placement::Link | Placement::Loopback))
            && !is_standby
        {
            AddressState::Holding
        } else if !seen.is_on_link {
            AddressState::OffLink
        } else if self.duty() == Duty::Probe && self.sent <= PROBES {
            return None;
        } else {
            AddressState::Standby
        };

        let rival = self.rival.as_ref().filter(|rival| {
            self.duty() == Duty::Probe || rival.last_heard >= rival.first_heard + RIVAL_TIME
        });
        let error = self.failure.as_ref().map(|(error, _)| error.clone());
        Some(AddressReport {
            address: self.assignment.address,
            generation: self.assignment.generation,
            state,
            error: error.unwrap_or_default(),
            rival: rival.map(|rival| rival.mac.clone()).unwrap_or_default(),
            is_reachable: None,
            is_drained: false,
        })
    }
}

#[cfg(test)]
mod tests;
