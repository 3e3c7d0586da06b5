//! The kinds of faults, and how a seed selects them.

use std::fmt;

use crate::rng::Rng;

/// The maximum clock skew. A restarting node exits with an error if its clock differs from the
/// others by half an hour.
const SKEW_SECS_MAX: u64 = 14 * 60;

/// The target of a fault. Nodes are numbered from 0, managers first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    /// The leader at the time of the fault.
    Leader,
    /// A specific node.
    Node(usize),
}

/// A temporary fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process is killed, and its tasks keep running.
    Kill(Target),
    /// The process is killed three times, and restarted in between.
    RestartStorm(Target),
    /// The process stops gracefully, and its tasks keep running.
    Stop(Target),
    /// The process and its tasks die.
    CutPower(Target),
    /// Every process dies.
    KillAll,
    /// The process is suspended.
    Pause(Target),
    /// The disk of the state directory is full.
    FillDisk(usize),
    /// The clock is shifted by this number of seconds.
    SkewClock(Target, i64),
    /// The process is suspended and resumed repeatedly.
    Slow(Target),
    /// A worker becomes a manager, and a worker again.
    Promote(usize),
    /// The network link is down.
    Isolate(Target),
    /// All packets between the two nodes are dropped.
    Cut(usize, usize),
    /// All packets from the first node to the second are dropped.
    CutOneWay(usize, usize),
    /// This percentage of the node's packets is dropped, in both directions.
    Lose(Target, u64),
    /// Every packet is delayed by this number of milliseconds, with 50 % jitter.
    Delay(Target, u64),
}

/// Simultaneous faults, followed by a recovery period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) faults: Vec<Fault>,
    pub(crate) hold_ms: u64,
    pub(crate) rest_ms: u64,
}

/// The size of a cluster, and the faults that it supports.
#[derive(Debug, Clone)]
pub(crate) struct Capabilities {
    pub(crate) managers: usize,
    pub(crate) workers: usize,
    /// Whether links can be cut.
    pub(crate) has_links: bool,
    /// Whether clocks can be shifted.
    pub(crate) has_clocks: bool,
    /// The node whose disk can be filled.
    pub(crate) small_disk: Option<usize>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leader => f.write_str("the leader"),
            Self::Node(node) => write!(f, "n{}", node + 1),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let n = |node: &usize| Target::Node(*node);
        match self {
            Self::Kill(target) => write!(f, "kill {target}"),
            Self::RestartStorm(target) => write!(f, "kill {target} again and again"),
            Self::Stop(target) => write!(f, "stop {target}"),
            Self::CutPower(target) => write!(f, "cut the power of {target}"),
            Self::KillAll => f.write_str("kill all"),
            Self::Pause(target) => write!(f, "pause {target}"),
            Self::FillDisk(node) => write!(f, "fill the disk of {}", n(node)),
            Self::SkewClock(target, secs) => write!(f, "turn the clock of {target} by {secs} s"),
            Self::Slow(target) => write!(f, "slow {target} down"),
            Self::Promote(node) => write!(f, "promote {}", n(node)),
            Self::Isolate(target) => write!(f, "isolate {target}"),
            Self::Cut(a, b) => write!(f, "cut {} and {}", n(a), n(b)),
            Self::CutOneWay(a, b) => write!(f, "cut {} towards {}", n(a), n(b)),
            Self::Lose(target, percent) => write!(f, "lose {percent} % of {target}"),
            Self::Delay(target, ms) => write!(f, "delay {target} by {ms} ms"),
        }
    }
}

impl Capabilities {
    fn nodes(&self) -> usize {
        self.managers + self.workers
    }

    /// Chooses the next round. Half of the faults target the leader or another manager.
    pub(crate) fn round(&self, rng: &mut Rng) -> Round {
        let mut faults = vec![self.fault(rng)];
        if rng.below(3) == 0 {
            let second = self.fault(rng);
            if second != faults[0] {
                faults.push(second);
            }
        }
        Round { faults, hold_ms: rng.between(500, 7_000), rest_ms: rng.between(200, 4_000) }
    }

    fn fault(&self, rng: &mut Rng) -> Fault {
        loop {
            let (target, a) = (self.target(rng), rng.index(self.nodes()));
            let b = (a + 1 + rng.index(self.nodes() - 1)) % self.nodes();
            let found = match rng.below(16) {
                0 | 1 => Some(Fault::Kill(target)),
                2 => Some(Fault::RestartStorm(target)),
                3 => Some(Fault::Stop(target)),
                4 => Some(Fault::CutPower(target)),
                5 if rng.below(2) == 0 => Some(Fault::KillAll),
                5 => Some(Fault::CutPower(Target::Leader)),
                6 | 7 => Some(Fault::Pause(target)),
                8 => self.small_disk.map(Fault::FillDisk),
                9 if self.workers > 0 => {
                    Some(Fault::Promote(self.managers + rng.index(self.workers)))
                }
                10 if self.has_links => Some(Fault::Isolate(target)),
                11 if self.has_links => Some(Fault::Cut(a, b)),
                12 if self.has_links => Some(Fault::CutOneWay(a, b)),
                13 if self.has_links && rng.below(2) == 0 => {
                    Some(Fault::Lose(target, rng.between(2, 40)))
                }
                13 if self.has_links => Some(Fault::Delay(target, rng.between(5, 300))),
                14 if self.has_clocks => Some(Fault::SkewClock(target, clock_skew(rng))),
                15 => Some(Fault::Slow(target)),
                _ => None,
            };
            if let Some(fault) = found {
                return fault;
            }
        }
    }

    fn target(&self, rng: &mut Rng) -> Target {
        match rng.below(4) {
            0 => Target::Leader,
            1 => Target::Node(rng.index(self.managers)),
            _ => Target::Node(rng.index(self.nodes())),
        }
    }
}

/// Chooses a clock skew in seconds.
fn clock_skew(rng: &mut Rng) -> i64 {
    let secs = rng.between(2, SKEW_SECS_MAX).cast_signed();
    if rng.below(2) == 0 { secs } else { -secs }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn capabilities(has_links: bool, small_disk: Option<usize>) -> Capabilities {
        Capabilities {
            managers: 3,
            workers: 2,
            has_links,
            has_clocks: small_disk.is_some(),
            small_disk,
        }
    }

    #[test]
    fn a_seed_makes_the_same_faults_each_time() {
        let rounds = |seed| {
            let mut rng = Rng::new(seed);
            let round = |_| capabilities(true, Some(1)).round(&mut rng);
            (0..50).map(round).collect::<Vec<_>>()
        };
        assert_eq!(rounds(7), rounds(7));
        assert_ne!(rounds(7), rounds(8));
    }

    #[test]
    fn generates_exactly_the_supported_faults() {
        let kinds = |capabilities: &Capabilities| {
            let mut rng = Rng::new(1);
            let rounds = (0..400).flat_map(|_| capabilities.round(&mut rng).faults);
            let kind = |fault: Fault| {
                let text = format!("{fault:?}");
                text.split('(').next().unwrap_or_default().to_owned()
            };
            rounds.map(kind).collect::<BTreeSet<_>>()
        };
        let all = kinds(&capabilities(true, Some(1)));
        assert_eq!(all.len(), 15, "{all:?}");
        let few = kinds(&capabilities(false, None));
        assert_eq!(few.len(), 8, "{few:?}");
        assert!(!few.contains("Cut") && !few.contains("FillDisk"), "{few:?}");
    }
}
