//! The size of a group whose volumes have no stated size.
//!
//! The group starts small, and its primary reports what the data takes, and how fast that rises. It
//! then grows to twice the data of a conversion, and doubles whenever less than a third is free, or
//! is about to be. Both disks and the quota of its stack limit each step. A step only raises the
//! size in the spec: `members` lets the file system use it once both nodes have allocated it. See
//! `design/replicated-volumes.md`.

use cluster_state::State;
use types::NodeId;
use types::replication::{GroupPhase, MemberStage, ReplicationGroup, SIZE_MAX, Usage};
use volume_claims::Group;

use crate::copies::Copies;
use crate::creation::GroupPlan;
use crate::placement::{Need, choose_pair_for, promised_bytes};
use crate::{Refusal, quota};

const MIB: u64 = 1 << 20;

/// The size of a new group on ordinary disks. It takes the writes of a few seconds, which is how
/// long a growth needs.
const START: u64 = 1 << 30;

/// The size of a new group on the largest disks.
const START_MAX: u64 = 5 << 30;

/// The size of a new group on the fullest disks that are accepted.
pub(crate) const START_MIN: u64 = 256 * MIB;

/// The smallest growth. DRBD can hang if the standby fails as one begins, so they should be few.
const STEP_MIN: u64 = 64 * MIB;

const QUOTA_HINT: &str = "ask an admin for a larger --quota-replicated";

/// The space that a node can give to groups without taking the last fifth of its disk.
pub(crate) fn room(view: &State, node: NodeId) -> u64 {
    let reported = view.replication_report(node).and_then(|report| report.room_bytes);
    reported.unwrap_or(0).saturating_sub(promised_bytes(view, node))
}

fn nodes_of(group: &ReplicationGroup) -> impl Iterator<Item = NodeId> {
    [group.spec.primary].into_iter().chain(group.spec.standby)
}

/// Chooses the nodes and the size of a new group that grows. `stated` is the sum of the sizes that
/// some of its volumes have, and `quota` what its stack may still use.
///
/// # Errors
/// If no two nodes can hold even the smallest group, or the quota is used up.
pub fn plan_growing_group(
    view: &State,
    colocated: &Group,
    stated: u64,
    quota: u64,
) -> Result<GroupPlan, Refusal> {
    if quota < stated + START_MIN {
        return Err(Refusal::new("its stack has used up its quota", QUOTA_HINT));
    }

    // Nodes with plenty of room are preferred, because the size of the data is not known yet.
    let with_room = |room| choose_pair_for(view, colocated, Need::growing(stated + room));
    let nodes = with_room(2 * START_MAX)
        .or_else(|_| with_room(START_MAX / 2))
        .or_else(|_| with_room(START_MIN))?;

    let available = nodes.iter().map(|node| room(view, *node)).fold(quota, u64::min);
    Ok(GroupPlan { nodes, size: stated + first_size(available.saturating_sub(stated)) })
}

/// Returns the size of an empty group. Its space is allocated in full and never returned, so most
/// of what is available stays for the groups that turn out to need it.
fn first_size(available: u64) -> u64 {
    let size = (available / 32).max(START).min(available / 8);
    size.clamp(START_MIN, START_MAX) / MIB * MIB
}

/// A lack of space in a group.
struct Shortage {
    /// The size that the group should get.
    wanted: u64,
    /// The smallest size that is worth a growth.
    least: u64,
}

/// The tightest limit of a growth.
struct Limit {
    /// The largest size that it allows.
    size: u64,
    cause: LimitCause,
}

enum LimitCause {
    Disk(NodeId),
    Quota,
    SizeMax,
}

/// What the primary last reported. A new term does not change what the data takes.
fn usage(view: &State, group: &ReplicationGroup) -> Usage {
    let spec = &group.spec;
    let mut usage = view.replicated_copy(group.id, spec.primary).map(|copy| copy.usage);
    if let Some(usage) = &mut usage
        && !spec.volumes.values().any(|member| member.stage.is_incoming())
    {
        usage.needed = 0;
    }

    // A report is bounded, so that no arithmetic on it overflows.
    let Usage { used, rise, needed } = usage.unwrap_or_default();
    Usage { used: used.min(spec.size), rise: rise.min(SIZE_MAX), needed: needed.min(2 * SIZE_MAX) }
}

fn shortage(view: &State, group: &ReplicationGroup) -> Option<Shortage> {
    let spec = &group.spec;
    let Usage { used, rise, needed } = usage(view, group);
    let least = spec.size + STEP_MIN;
    if !spec.grows() {
        return None;
    }

    // The data keeps changing, and a larger file system has more records of its own.
    if needed > spec.size {
        return Some(Shortage { wanted: 2 * needed, least: least.max(needed + needed / 8) });
    }

    // A growth begins a new term, which would restart the copy that the tasks wait for.
    let is_awaited = |stage| {
        matches!(stage, MemberStage::Joining | MemberStage::Importing | MemberStage::Exporting)
    };
    if spec.volumes.values().any(|member| is_awaited(member.stage)) {
        return None;
    }

    if 2 * needed > spec.size + spec.size / 8 {
        return Some(Shortage { wanted: 2 * needed, least });
    }

    let expected = used + rise;
    let wanted = (2 * spec.size).max(expected / 2 * 3 + STEP_MIN);
    if is_filling(used, spec.size) {
        return Some(Shortage { wanted, least });
    }

    // What is only expected takes no space unless it would then fit.
    let least = least.max(expected + expected / 8);
    is_filling(expected, spec.size).then_some(Shortage { wanted, least })
}

/// Whether less than a third is free.
fn is_filling(used: u64, size: u64) -> bool {
    used > size / 3 * 2
}

fn limit(view: &State, group: &ReplicationGroup) -> Limit {
    let size = group.spec.size;
    let beyond = |room: u64, cause| Limit { size: size.saturating_add(room), cause };

    let disks = nodes_of(group).map(|node| beyond(room(view, node), LimitCause::Disk(node)));
    let quota = beyond(quota::remainder(view, group.spec.volumes.keys()), LimitCause::Quota);
    let largest = Limit { size: SIZE_MAX, cause: LimitCause::SizeMax };
    disks.chain([quota]).fold(
        largest,
        |tightest, other| {
            if other.size < tightest.size { other } else { tightest }
        },
    )
}

/// Returns the group with a larger size, if it needs one and can get one.
pub(crate) fn advance(view: &State, group: &ReplicationGroup) -> Option<ReplicationGroup> {
    let spec = &group.spec;
    let Shortage { wanted, least } = shortage(view, group)?;

    // DRBD resizes only a pair that is in sync, and not while it compares the copies.
    let is_steady = group.epoch == view.epoch()
        && spec.phase == GroupPhase::Paired
        && !spec.is_verifying
        && spec.usable_size == spec.size
        && !nodes_of(group).any(|node| view.is_node_lost(node))
        && Copies::of(view, group).are_in_sync();
    let available = limit(view, group).size;
    if !is_steady || available < least {
        return None;
    }

    let mut next = group.clone();
    next.spec.size = wanted.max(least).min(available) / MIB * MIB;
    Some(next)
}

/// Returns the nodes whose disks keep a group from growing, although less than a sixth of it is
/// free. By then, they have removed their unused images.
pub fn nodes_without_room(view: &State) -> impl Iterator<Item = NodeId> {
    view.replication_groups().iter().filter_map(move |group| {
        let is_urgent = usage(view, group).used > group.spec.size / 6 * 5;
        if !is_urgent {
            return None;
        }

        let least = shortage(view, group)?.least;
        match limit(view, group) {
            Limit { size, cause: LimitCause::Disk(node) } if size < least => Some(node),
            _ => None,
        }
    })
}

/// Why the data of a conversion does not fit into its group, and never will by itself.
pub(crate) fn conversion_obstacle(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let spec = &group.spec;
    let needed = usage(view, group).needed;
    if needed <= spec.size || spec.phase != GroupPhase::Paired {
        return None;
    }

    let (needed, size) = (needed.div_ceil(MIB), spec.size / MIB);
    let lack = format!("its data needs {needed} MiB, and it has {size} MiB");
    if !spec.grows() {
        return Some(Refusal::new(lack, "raise its size, or set x-replicated: true"));
    }

    let Refusal { cause, hint } = explain_limit(view, group, &shortage(view, group)?)?;
    Some(Refusal::new(format!("{lack}, and cannot grow, because {cause}"), hint))
}

/// Why a group that lacks space does not get more.
pub(crate) fn problem(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let spec = &group.spec;
    if let Some(obstacle) = conversion_obstacle(view, group) {
        return Some(obstacle);
    }

    let used = usage(view, group).used;
    if !spec.grows() || !is_filling(used, spec.usable_size) {
        return None;
    }

    let Refusal { cause, hint } = if spec.phase.is_degraded() {
        Refusal::new("a growth needs both copies", "bring the standby back")
    } else if spec.is_verifying {
        Refusal::new("its copies are being compared", "wait for the comparison to end")
    } else {
        explain_limit(view, group, &shortage(view, group)?)?
    };
    let (used, size) = (used / MIB, spec.usable_size / MIB);
    let cause = format!("it uses about {used} of {size} MiB, and cannot grow, because {cause}");
    Some(Refusal::new(cause, hint))
}

/// Names the limit that prevents a growth, if there is one.
fn explain_limit(view: &State, group: &ReplicationGroup, shortage: &Shortage) -> Option<Refusal> {
    let Limit { size, cause } = limit(view, group);
    if size >= shortage.least {
        return None;
    }

    Some(match cause {
        LimitCause::Disk(node) => {
            let name = view.node_name(node);
            Refusal::new(
                format!("that would leave less than a fifth of the disk of node {name} free"),
                format!("free space on node {name}, or enlarge its disk"),
            )
        }
        LimitCause::Quota => Refusal::new("its stack has used up its quota", QUOTA_HINT),
        LimitCause::SizeMax => Refusal::new("4T is the largest size", "delete files"),
    })
}
