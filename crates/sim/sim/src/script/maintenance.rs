//! Rare maintenance operations: CA and key rotations, backups, restores, volume moves and releases.
//!
//! Each takes only seconds, so random faults would seldom hit one. They are scheduled as episodes
//! that include their own faults.

use crate::script::params::{MS, Params, SEC};
use crate::script::rng::Rng;
use crate::script::schedule::{Act, LEADER, Step};

/// A step of an episode: the action, its rate per 10,000, and its maximum delay and duration in
/// milliseconds.
type Part = (Act, u64, u64, u64);

const ROTATION: &[Part] = &[
    (Act::FullDisk, 3_000, 0, 30_000),
    (Act::KillAgent, 2_000, 0, 40_000),
    (Act::RotateRoot, 10_000, 200, 0),
    (Act::DropLinks, 3_000, 700, 0),
    (Act::KillAgent, 5_000, 700, 40_000),
    (Act::CrashManager, 2_000, 1_000, 5_000),
    (Act::JoinWorker, 1_000, 1_000, 0),
    (Act::AbortRotation, 2_000, 2_000, 0),
    (Act::RotateRoot, 4_000, 5_000, 0),
];

const LOCK: &[Part] = &[
    (Act::CrashManager, 3_000, 0, 20_000),
    (Act::NewUnlockKey, 9_000, 200, 0),
    (Act::CrashManager, 5_000, 1_200, 3_000),
    (Act::NewUnlockKey, 3_000, 1_000, 0),
    (Act::EndAutolock, 3_000, 3_000, 0),
    (Act::RestartStorm, 2_000, 3_000, 3_000),
];

const BACKUP: &[Part] = &[
    (Act::Scale, 5_000, 0, 0),
    (Act::BackUp, 10_000, 20, 0),
    (Act::CrashManager, 5_000, 10_000, 20_000),
    (Act::TryRestore, 10_000, 5_000, 0),
    (Act::Restore, 4_000, 30_000, 20_000),
    (Act::JoinTwo, 4_000, 60_000, 0),
];

/// The episode of volume operations. It lists no faults, because `agent::volume_work` injects them
/// when an operation changes phase.
const VOLUMES: &[Part] = &[
    (Act::MoveVolume, 9_000, 0, 0),
    (Act::Update, 3_000, 4_000, 0),
    (Act::BackUpVolume, 5_000, 5_000, 0),
    (Act::RestoreVolume, 6_000, 10_000, 0),
    (Act::MoveVolume, 9_000, 10_000, 0),
];

/// A cluster state from before some moves is restored, while a node may be away.
const LOST_MOVES: &[Part] = &[
    (Act::BackUp, 10_000, 0, 0),
    (Act::MoveVolume, 10_000, 2_000, 0),
    (Act::MoveVolume, 8_000, 10_000, 0),
    (Act::RestoreVolume, 6_000, 10_000, 0),
    (Act::RebootNode, 4_000, 30_000, 60_000),
    (Act::Restore, 10_000, 20_000, 20_000),
];

const TRAFFIC_KEYS: &[Part] = &[
    (Act::RotateTrafficKeys, 10_000, 0, 0),
    (Act::CutAgent, 3_000, 4_000, 20_000),
    (Act::RotateTrafficKeys, 10_000, 4_000, 0),
    (Act::CrashManager, 5_000, 3_000, 5_000),
    (Act::RebootNode, 3_000, 2_000, 20_000),
    (Act::KillAgent, 5_000, 2_000, 3_000),
    (Act::Heal, 10_000, 10_000, 0),
];

const ADDRESSES: &[Part] = &[
    (Act::AddAddress, 10_000, 0, 0),
    (Act::CutAgent, 6_000, 15_000, 0),
    (Act::RebootNode, 6_000, 5_000, 20_000),
    (Act::CrashManager, 4_000, 7_000, 5_000),
    (Act::Heal, 10_000, 20_000, 0),
];

/// Releases, each hit by a fault while it is deployed or undone.
const RELEASES: &[Part] = &[
    (Act::Deploy, 10_000, 0, 0),
    (Act::Deploy, 10_000, 50_000, 0),
    (Act::CrashManager, 5_000, 8_000, 5_000),
    (Act::RebootNode, 4_000, 8_000, 30_000),
    (Act::Deploy, 10_000, 40_000, 0),
    (Act::Transfer, 5_000, 10_000, 0),
    (Act::CutAgent, 3_000, 5_000, 0),
    (Act::RollBackRelease, 6_000, 40_000, 0),
    (Act::Heal, 10_000, 5_000, 0),
];

/// Machines are rebooted in turn, while others fail.
const REBOOTS: &[Part] = &[
    (Act::Heal, 10_000, 0, 0),
    (Act::RebootAll, 10_000, 5_000, 0),
    (Act::RebootNode, 6_000, 10_000, 40_000),
    (Act::CrashManager, 4_000, 20_000, 5_000),
];

/// Deploys, of which some upgrade the database, and rollbacks with data. Each phase of a snapshot
/// and of its restore may add a fault.
const UNDONE_UPGRADES: &[Part] = &[
    (Act::Heal, 10_000, 0, 0),
    (Act::Deploy, 10_000, 5_000, 0),
    (Act::Deploy, 10_000, 80_000, 0),
    (Act::RollBackData, 10_000, 80_000, 0),
    (Act::RollBackData, 7_000, 30_000, 0),
];

const ZONES: &[Part] = &[
    (Act::AddZone, 10_000, 0, 0),
    (Act::CrashManager, 6_000, 8_000, 5_000),
    (Act::CutAgent, 7_000, 30_000, 0),
    (Act::OldLeader, 5_000, 12_000, 20_000),
    (Act::Heal, 10_000, 40_000, 0),
];

/// A replicated volume. Its primary is often unable to report what happens to the standby.
const MIRRORS: &[Part] = &[
    (Act::Replicate, 10_000, 0, 0),
    (Act::SnapshotCopies, 10_000, 30_000, 0),
    (Act::RestoreStandby, 2_000, 6_000, 10_000),
    (Act::HidePrimary, 6_000, 30_000, 0),
    (Act::DisconnectStandby, 3_000, 1_000, 0),
    (Act::FailStandbyDisk, 3_000, 1_000, 3_000),
    (Act::CutReplication, 5_000, 2_000, 60_000),
    (Act::RebootStandby, 2_000, 1_000, 10_000),
    (Act::FailPrimaryDisk, 1_500, 2_000, 10_000),
    (Act::RebootPrimary, 4_000, 5_000, 60_000),
    (Act::CrashManager, 3_000, 20_000, 5_000),
    (Act::Heal, 10_000, 60_000, 0),
    (Act::SwitchPrimary, 4_000, 30_000, 0),
    (Act::VerifyReplication, 2_000, 5_000, 0),
];

/// How many seeds in 10,000 have episodes of each kind.
const SHARE: u64 = 3_000;

/// The longest time between two episodes of a kind.
const PAUSE_MAX: u64 = 200 * SEC;

/// The episodes of a seed.
pub(crate) fn from_seed(rng: &mut Rng, params: &Params) -> Vec<Step> {
    let mut steps = Vec::new();
    // A manager without an agent reports nothing, and would block a rotation forever.
    let rotation = if params.combined > 0 { ROTATION } else { &[] };
    let all = [LOCK, BACKUP, VOLUMES, TRAFFIC_KEYS, LOST_MOVES, ADDRESSES];
    for parts in [rotation].into_iter().chain(all).chain([
        RELEASES,
        ZONES,
        MIRRORS,
        REBOOTS,
        UNDONE_UPGRADES,
    ]) {
        let (is_enabled, mut at) = (rng.chance(SHARE), 0);
        while is_enabled && at < params.chaos {
            at += rng.between(SEC, PAUSE_MAX.min(params.chaos / 2).max(SEC));
            for &(act, chance, after, ms) in parts {
                at += rng.between(0, after * MS);
                let who = if rng.chance(3_000) { LEADER } else { rng.under(64) };
                let (ms, how) = (rng.between(0, ms), rng.under(1 << 16));
                if rng.chance(chance) && at < params.chaos {
                    let text = String::new();
                    steps.push(Step { at, act, who, ms, how, text });
                }
            }
        }
    }
    steps
}
