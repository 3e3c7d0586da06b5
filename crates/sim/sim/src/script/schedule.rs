//! The schedule of faults and operator actions. It is generated before the run starts, so it can be
//! shrunk to the steps that a failure needs, or written by hand.

use std::fmt;
use std::str::FromStr;

use types::Entropy;

use crate::script::params::{MS, Params, SEC};
use crate::script::rng::Rng;

/// The `who` of a step that targets the current leader.
pub(crate) const LEADER: u64 = u64::MAX;

/// The number of variants of [`Act::Intrude`].
pub(crate) const INTRUSIONS: u64 = 5;

macro_rules! acts {
    ($($(#[doc = $text:literal])+ $name:ident = $word:literal,)+) => {
        /// A fault or operator action. `who` indexes the managers or agents, modulo their number.
        /// `ms` is a duration, and `how` selects a variant or seeds the details.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Act {
            $($(#[doc = $text])+ $name,)+
        }

        impl Act {
            /// All faults and actions.
            pub const ALL: &[Act] = &[$(Act::$name,)+];

            /// Returns its keyword in scenarios.
            pub fn word(self) -> &'static str {
                match self {
                    $(Act::$name => $word,)+
                }
            }
        }
    };
}

acts! {
    /// A manager loses power, for `ms`. With an odd `how` its whole machine does.
    CrashManager = "crash-manager",
    /// A manager dies at its `how`-th effect from now, for `ms`.
    CrashAtEffect = "crash-at-effect",
    /// A manager dies at its next write to the log, for `ms`.
    CrashWriting = "crash-writing",
    /// Every manager restarts within `ms`.
    RestartStorm = "restart-storm",
    /// A manager is paused for `ms`.
    PauseManager = "pause-manager",
    /// Every manager and every agent is paused for `ms`.
    PauseAll = "pause-all",
    /// A manager is partitioned. `how` is 0 for both directions, 1 for outgoing and 2 for incoming.
    CutManager = "cut-manager",
    /// The managers are split in two. The bits of `how` assign the sides.
    Split = "split",
    /// The managers are split in two, and one of them sees both sides.
    Bridge = "bridge",
    /// The leader reaches agents but no other manager.
    IsolateFromQuorum = "isolate-from-quorum",
    /// Agents reach every manager but the leader.
    HideLeader = "hide-leader",
    /// The leader is partitioned, and paused for `ms`. Then all agents reconnect.
    OldLeader = "old-leader",
    /// Messages of a manager are held for `ms` and then arrive all at once.
    Clog = "clog",
    /// Messages between managers overtake each other for `ms`.
    Reorder = "reorder",
    /// Snapshots take `ms` to travel, for a minute.
    SlowSnapshots = "slow-snapshots",
    /// A manager's connections are reset.
    ResetManager = "reset-manager",
    /// All partitions end.
    Heal = "mend",
    /// Writes of a manager's disk take seconds, for `ms`.
    SlowDisk = "slow-disk",
    /// A manager's disk is full for `ms`.
    FullDisk = "full-disk",
    /// A write of a manager's log fails: its process ends, for `ms`.
    DiskError = "disk-error",
    /// Acknowledged data in a manager's log is corrupted. The manager must detect it on restart.
    DamageLog = "damage-log",
    /// A manager's state directory is lost; it joins again as a new member.
    LoseState = "lose-state",
    /// A manager's state directory is copied, and restored after `ms`. The manager must stop when
    /// the leader reports the missing entries.
    RestoreCopy = "restore-copy",
    /// The clock of a manager jumps by `ms`; back with an odd `how`.
    JumpClock = "jump-clock",
    /// The clock of a manager stands still for `ms`.
    FreezeClock = "freeze-clock",
    /// Leadership is transferred.
    Transfer = "transfer",
    /// An agent's process is killed, for `ms`; with `how` 1 its database is lost.
    KillAgent = "kill-agent",
    /// A machine restarts and is gone for `ms`; with `how` 1 the agent's database is lost.
    RebootNode = "reboot-node",
    /// The leader predicts the loss of a machine, which then loses power for `ms`. No other fault
    /// may follow until the prediction has been checked.
    LoseMachine = "lose-machine",
    /// An agent is paused for `ms`.
    PauseAgent = "pause-agent",
    /// An agent is cut off from every manager, or with `how` above 0 from one.
    CutAgent = "cut-agent",
    /// Messages to an agent are delayed by `ms`.
    HoldAgent = "hold-agent",
    /// The agents that the bits of `how` select lose their connections.
    DropLinks = "drop-links",
    /// The container engine of a node restarts and does not answer for `ms`.
    RestartEngine = "restart-engine",
    /// An agent repeats its last report, and adds an unknown task.
    RepeatReports = "repeat-reports",
    /// Managers receive an unauthorized call, which `how` selects.
    Intrude = "intrude",
    /// The primary of the replicated volume is cut off from every manager.
    HidePrimary = "hide-primary",
    /// Its machine restarts, and is gone for `ms`.
    RebootPrimary = "reboot-primary",
    /// Its disk returns errors for `ms`.
    FailPrimaryDisk = "fail-primary-disk",
    /// The machine of the standby restarts, and is gone for `ms`.
    RebootStandby = "reboot-standby",
    /// Its disk returns errors for `ms`.
    FailStandbyDisk = "fail-standby-disk",
    /// Its DRBD is disconnected without force.
    DisconnectStandby = "disconnect-standby",
    /// The link between the two copies is cut for `ms`.
    CutReplication = "cut-replication",
    /// The disks of both copies get a snapshot.
    SnapshotCopies = "snapshot-copies",
    /// The primary's machine is gone for `ms`, and returns with the disk of its last snapshot.
    RestorePrimary = "restore-primary",
    /// The same happens to the standby's. Neither happens to the only copy with all writes.
    RestoreStandby = "restore-standby",

    /// An operator creates a service.
    Create = "create",
    /// An operator changes the number of replicas of a service.
    Scale = "scale",
    /// Every service is scaled to zero, and back after `ms`.
    ScaleToZero = "scale-to-zero",
    /// An operator changes what a service runs.
    Update = "update",
    /// Two updates of a service, one right after the other.
    UpdateTwice = "update-twice",
    /// An operator rolls a service back.
    RollBack = "roll-back",
    /// An operator rolls a service back, and again.
    RollBackTwice = "roll-back-twice",
    /// An operator removes a service.
    RemoveService = "remove-service",
    /// An operator changes the availability of a node.
    SetAvailability = "set-availability",
    /// Every node is drained, and made active again after `ms`.
    DrainAll = "drain-all",
    /// An operator changes a node's label.
    Relabel = "relabel",
    /// An operator removes a worker from the cluster.
    RemoveNode = "remove-node",
    /// A machine joins as a worker.
    JoinWorker = "join-worker",
    /// A machine joins as a manager.
    JoinManager = "join-manager",
    /// Two machines join as managers at once.
    JoinTwo = "join-two",
    /// A worker is promoted.
    Promote = "promote",
    /// A manager is demoted.
    Demote = "demote",
    /// A manager is demoted and crashes, for `ms`.
    DemoteAndCrash = "demote-and-crash",
    /// A manager leaves by itself.
    Leave = "leave",
    /// Join tokens and the heartbeat period change.
    Rotate = "rotate",
    /// Join tokens change, and every node is asked for a new certificate.
    RotateAll = "rotate-everything",
    /// An operator requests a rebalance.
    Rebalance = "rebalance",
    /// A secret, a config and a network are created, and unused ones are removed.
    MakeFiles = "make-files",
    /// Services switch from an old secret to a new one.
    RotateSecret = "rotate-secret",
    /// Services switch from an old config to a new one.
    RotateConfig = "rotate-config",
    /// A service is created or updated from the text `NAME key=value …`.
    Service = "service",
    /// The cluster is given a new root. Every manager must be an agent too.
    RotateRoot = "rotate-root",
    /// A root rotation is aborted.
    AbortRotation = "abort-rotation",
    /// Autolock is enabled with a new unlock key. A manager that starts then waits to be unlocked.
    NewUnlockKey = "new-unlock-key",
    /// Autolock is disabled.
    EndAutolock = "end-autolock",
    /// A backup is taken.
    BackUp = "back-up",
    /// An operator tries to restore the latest backup while the managers still exist.
    TryRestore = "try-restore",
    /// All managers are lost, and the latest backup is restored after `ms`. Does nothing unless the
    /// nodes can use the backup's root.
    Restore = "restore",
    /// Some volume is moved to another node.
    MoveVolume = "move-volume",
    /// Some volume is backed up.
    BackUpVolume = "back-up-volume",
    /// A random volume is restored on a random node. If the node that had the volume is lost, the
    /// request abandons that node.
    RestoreVolume = "restore-volume",
    /// Traffic encryption is enabled. If it already is, the nodes rotate their keys.
    RotateTrafficKeys = "rotate-traffic-keys",
    /// The floating address that `how` selects is added, or resumed after a restore.
    AddAddress = "add-address",
    /// A DNS zone with managed records and some routes is added, or resumed after a restore.
    AddZone = "add-zone",
    /// Workers without data are removed once they have been down for `ms`.
    RemoveDownNodes = "remove-down-nodes",
    /// Certificates live for `ms` from now on. Every manager must be an agent too.
    ShortenCertificates = "shorten-certificates",
    /// All machines are rebooted in turn. Every manager must be an agent too.
    RebootAll = "reboot-all",
    /// A stack is deployed as a release. `how` selects what changes, and whether that works.
    Deploy = "deploy",
    /// That stack returns to its last good release.
    RollBackRelease = "roll-back-release",
    /// Rolls the stack back together with its data.
    RollBackData = "roll-back-data",
    /// A service with a replicated volume is deployed. `how` selects the size.
    Replicate = "replicate",
    /// The standby of that volume is promoted.
    SwitchPrimary = "switch-primary",
    /// Its copies are compared.
    VerifyReplication = "verify-replication",
    /// A cluster of the first level stores what only its release could, and is upgraded. Each
    /// leader then dies after one entry of the migration.
    Migrate = "migrate",
}

/// A scheduled fault or action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// When, in simulated microseconds.
    pub at: u64,
    /// The fault or action.
    pub act: Act,
    /// The target.
    pub who: u64,
    /// How long, in milliseconds.
    pub ms: u64,
    /// Which variant.
    pub how: u64,
    /// The text of an [`Act::Service`].
    pub text: String,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (secs, us) = (self.at / SEC, self.at % SEC);
        write!(f, "{secs}.{us:06} {}", self.act.word())?;
        match self.who {
            0 => {}
            LEADER => write!(f, " who=leader")?,
            who => write!(f, " who={who}")?,
        }
        for (name, value) in [("ms", self.ms), ("how", self.how)] {
            if value != 0 {
                write!(f, " {name}={value}")?;
            }
        }
        match self.text.as_str() {
            "" => Ok(()),
            text => write!(f, " {text}"),
        }
    }
}

fn parse_time(word: &str) -> Option<u64> {
    let (secs, rest) = word.split_once('.').unwrap_or((word, "0"));
    let us: u64 = format!("{rest:0<6}").get(..6)?.parse().ok()?;
    Some(secs.parse::<u64>().ok()?.checked_mul(SEC)? + us)
}

impl FromStr for Step {
    type Err = String;

    fn from_str(line: &str) -> Result<Self, String> {
        let mut words = line.split_whitespace();
        let wrong = |what: &str| format!("{line:?}: {what}");
        let at = words.next().and_then(parse_time);
        let at = at.ok_or_else(|| wrong("a step begins with a moment in seconds"))?;
        let word = words.next().unwrap_or_default();
        let act = Act::ALL.iter().copied().find(|a| a.word() == word);
        let act = act.ok_or_else(|| wrong("nothing like this can be done"))?;
        let mut step = Step { at, act, who: 0, ms: 0, how: 0, text: String::new() };
        if act == Act::Service {
            step.text = words.collect::<Vec<_>>().join(" ");
            return Ok(step);
        }
        for word in words {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            let number = match value {
                "leader" => Ok(LEADER),
                value => value.parse().map_err(|_| wrong("a number is needed")),
            }?;
            match name {
                "who" => step.who = number,
                "ms" => step.ms = number,
                "how" => step.how = number,
                _ => return Err(wrong("steps have who, ms and how")),
            }
        }
        Ok(step)
    }
}

/// Each fault with its weight and its possible maximum durations, in milliseconds.
const FAULTS: &[(Act, u64, &[u64])] = &[
    (Act::CrashManager, 6, &[1, 1_000, 20_000]),
    (Act::CrashAtEffect, 5, &[1, 1_000, 10_000]),
    (Act::CrashWriting, 5, &[1, 1_000, 10_000]),
    (Act::RestartStorm, 2, &[100, 3_000, 20_000]),
    (Act::PauseManager, 6, &[1_000, 5_000, 30_000]),
    (Act::CutManager, 6, &[0]),
    (Act::Split, 3, &[0]),
    (Act::Bridge, 2, &[0]),
    (Act::IsolateFromQuorum, 4, &[0]),
    (Act::HideLeader, 3, &[0]),
    (Act::OldLeader, 3, &[5_000, 30_000]),
    (Act::Clog, 4, &[500, 3_000, 10_000]),
    (Act::Reorder, 3, &[3_000, 20_000]),
    (Act::SlowSnapshots, 3, &[1_000, 20_000]),
    (Act::ResetManager, 4, &[0]),
    (Act::Heal, 14, &[0]),
    (Act::SlowDisk, 4, &[5_000, 30_000]),
    (Act::FullDisk, 3, &[3_000, 30_000]),
    (Act::DiskError, 3, &[1_000, 10_000]),
    (Act::DamageLog, 2, &[1_000, 10_000]),
    (Act::LoseState, 2, &[1_000, 10_000]),
    (Act::RestoreCopy, 2, &[3_000, 30_000]),
    (Act::JumpClock, 2, &[1_000, 60_000, 3_600_000]),
    (Act::FreezeClock, 2, &[1_000, 30_000]),
    (Act::Transfer, 6, &[0]),
    (Act::KillAgent, 12, &[1_000, 5_000, 60_000]),
    (Act::RebootNode, 6, &[1_000, 60_000]),
    (Act::PauseAgent, 6, &[1_000, 10_000, 60_000]),
    (Act::CutAgent, 6, &[0]),
    (Act::HoldAgent, 4, &[10_000, 60_000]),
    (Act::DropLinks, 6, &[0]),
    (Act::RestartEngine, 6, &[1, 10_000]),
    (Act::RepeatReports, 4, &[0]),
    (Act::Intrude, 8, &[0]),
];

const OPERATIONS: &[(Act, u64)] = &[
    (Act::Create, 25),
    (Act::Scale, 12),
    (Act::ScaleToZero, 2),
    (Act::Update, 20),
    (Act::UpdateTwice, 3),
    (Act::RollBack, 5),
    (Act::RollBackTwice, 2),
    (Act::RemoveService, 6),
    (Act::SetAvailability, 20),
    (Act::DrainAll, 1),
    (Act::Relabel, 10),
    (Act::Rotate, 2),
    (Act::RotateAll, 2),
    (Act::Rebalance, 3),
    (Act::MakeFiles, 4),
    (Act::RotateSecret, 4),
    (Act::RotateConfig, 3),
];

const CHURN: &[(Act, u64)] = &[
    (Act::RemoveNode, 4),
    (Act::JoinWorker, 4),
    (Act::JoinManager, 4),
    (Act::JoinTwo, 2),
    (Act::Promote, 4),
    (Act::Demote, 5),
    (Act::DemoteAndCrash, 2),
    (Act::Leave, 2),
];

/// Generates a random schedule.
pub(crate) fn from_seed(rng: &mut Rng, params: &Params) -> Vec<Step> {
    let mut steps = faults(rng, params);
    steps.extend(operations(rng, params));
    steps.sort_by_key(|s| s.at);
    steps
}

fn faults(rng: &mut Rng, params: &Params) -> Vec<Step> {
    // Each seed omits some kinds of faults, so that the remaining kinds occur more often.
    let spared = rng.one_of(&[0, 2_000, 5_000, 8_000]);
    let kinds: Vec<_> = FAULTS.iter().filter(|f| f.0 == Act::Heal || !rng.chance(spared)).collect();
    let weights: Vec<_> = kinds.iter().map(|f| f.1).collect();
    let mut at = 5 * SEC;
    let mut steps = Vec::new();
    while at < params.chaos {
        let (act, _, lengths) = kinds[weighted(rng, &weights)];
        let longest = rng.one_of(lengths);
        let who = if rng.chance(5_000) && act.is_for_manager() { LEADER } else { rng.under(64) };
        steps.push(Step {
            at,
            act: *act,
            who,
            ms: rng.between(0, longest),
            how: how(*act, rng),
            text: String::new(),
        });
        at += rng.between(0, params.fault_max);
    }
    steps
}

fn how(act: Act, rng: &mut Rng) -> u64 {
    match act {
        Act::CrashAtEffect => rng.between(1, 60),
        Act::CutManager => rng.under(3),
        Act::CutAgent => rng.one_of(&[0, 0, 1, 2, 3]),
        Act::KillAgent | Act::RebootNode => u64::from(rng.chance(1_500)),
        Act::Split | Act::Bridge | Act::DropLinks => rng.under(1 << 16),
        Act::Intrude => rng.under(INTRUSIONS),
        _ => rng.under(4),
    }
}

fn operations(rng: &mut Rng, params: &Params) -> Vec<Step> {
    let usual: Vec<_> = OPERATIONS.iter().map(|o| o.1).collect();
    let churn: Vec<_> = CHURN.iter().map(|o| o.1).collect();
    let mut at = 2 * SEC;
    let mut steps = Vec::new();
    while at < params.chaos {
        let act = if rng.chance(params.churn) {
            CHURN[weighted(rng, &churn)].0
        } else {
            OPERATIONS[weighted(rng, &usual)].0
        };
        let ms = rng.between(0, rng.clone().one_of(&[200, 5_000, 30_000]));
        let (who, how) = (rng.under(64), rng.next_u64() >> 20);
        steps.push(Step { at, act, who, ms, how, text: String::new() });
        at += rng.between(0, params.operator_max).max(50 * MS);
    }
    steps
}

fn weighted(rng: &mut Rng, weights: &[u64]) -> usize {
    let mut left = rng.under(weights.iter().sum());
    for (at, weight) in weights.iter().enumerate() {
        match left.checked_sub(*weight) {
            None => return at,
            Some(rest) => left = rest,
        }
    }
    0
}

impl Act {
    /// Whether `who` is a manager, which may be the leader.
    fn is_for_manager(self) -> bool {
        self <= Act::Transfer
    }

    /// Whether it is a fault rather than an action of an operator.
    pub fn is_fault(self) -> bool {
        self < Act::Create
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_round_trip_through_text() {
        let mut rng = Rng::new(3);
        let params = Params::from_rng(&mut rng);
        for step in from_seed(&mut rng, &params) {
            assert_eq!(step.to_string().parse(), Ok(step));
        }
        let line = "12.5 service web replicas=3 image=stable";
        let step: Step = line.parse().unwrap();
        assert_eq!(step.at, 12_500_000);
        assert_eq!(step.to_string(), "12.500000 service web replicas=3 image=stable");
    }

    #[test]
    fn rejects_invalid_step_and_quotes_it() {
        for line in ["", "x mend", "1.0 explode", "1.0 mend who=me", "1.0 mend for=3"] {
            let refused = line.parse::<Step>().unwrap_err();
            assert!(refused.starts_with(&format!("{line:?}")), "{refused}");
        }
    }

    #[test]
    fn act_keywords_are_unique() {
        let mut words: Vec<_> = Act::ALL.iter().map(|a| a.word()).collect();
        words.sort_unstable();
        words.dedup();
        assert_eq!(words.len(), Act::ALL.len());
    }
}
