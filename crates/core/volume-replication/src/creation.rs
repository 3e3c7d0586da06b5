//! Gives a volume that should be replicated an existing replication group, or a new one.
//!
//! Colocated volumes are those that tasks use together, and that must therefore fail over
//! together. [`choose_target`] either finds the group for it, or tells the user why it must wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::id::ReplicationGroupId;
use types::replication::project::Coverage;
use types::replication::{
    GROUPS_MAX, GroupPhase, GroupSpec, Member, MemberStage, Replication, ReplicationGroup,
    SIZE_MAX, VOLUMES_MAX,
};
use types::service::Protocol;
use types::{Entropy, Inventory, Meta, NodeId, SecretBytes, Timestamp};
use volume_claims::{FIRST_COPY, Group, ImageData};

use crate::demand::{self, Demand, Demands};
use crate::growth::plan_growing_group;
use crate::placement::{choose_pair, node_with_data};
use crate::{Refusal, quota};

/// The group that a volume joins.
#[derive(Debug)]
pub(crate) enum Target<'a> {
    Existing(&'a Arc<ReplicationGroup>),
    New { index: u32, plan: GroupPlan },
}

/// Where a new group is created, and how large.
#[derive(Debug, Clone, Copy)]
pub struct GroupPlan {
    /// The primary and the standby.
    pub nodes: [NodeId; 2],
    /// The size in bytes.
    pub size: u64,
}

/// The volumes that join a group together, and that group.
#[derive(Debug)]
pub(crate) struct Join<'a> {
    pub(crate) target: Target<'a>,
    pub(crate) volumes: BTreeMap<String, Member>,
}

/// Why a volume that should be replicated has no group yet.
pub fn creation_obstacle(view: &State, volume: &str) -> Option<Refusal> {
    choose_target(view, &demand::collect(view), volume).err()
}

/// Returns the group for a volume, and the volumes that join it together with this one.
pub(crate) fn choose_target<'a>(
    view: &'a State,
    demands: &Demands,
    volume: &str,
) -> Result<Join<'a>, Refusal> {
    let colocated = Group::around_all(view, with_companions(demands, volume));
    let mut joining = joining_members(view, demands, &colocated);
    for name in joining.keys() {
        check_data(view, name)?;
    }

    let existing = existing_group(view, &colocated, joining.len())?;

    if let Some(group) = existing {
        if node_with_data(view, &colocated)?.is_some_and(|node| node != group.spec.primary) {
            let primary = view.node_name(group.spec.primary);
            let cause = format!("its data is not on node {primary}, with that of its group");
            return Err(Refusal::new(cause, "move the volumes to one node first"));
        }
        if view.is_node_lost(group.spec.primary) {
            let cause = format!("node {} is down", view.node_name(group.spec.primary));
            return Err(Refusal::new(cause, "bring that node back, or recover it"));
        }
        choose_stage(view, Some(&group.spec), &mut joining);
        return Ok(Join { target: Target::Existing(group), volumes: joining });
    }

    let size = joining.values().map(|member| member.size).sum();
    let plan = if joining.values().any(|member| member.grows) {
        let quota = quota::remainder(view, joining.keys());
        plan_growing_group(view, &colocated, size, quota)?
    } else {
        GroupPlan { nodes: choose_pair(view, &colocated, size)?, size }
    };
    choose_stage(view, None, &mut joining);

    let index = free_index(view).ok_or_else(|| {
        let cause = format!("the cluster has {GROUPS_MAX} groups of replicated volumes");
        Refusal::new(cause, "remove one of them")
    })?;
    Ok(Join { target: Target::New { index, plan }, volumes: joining })
}

/// Returns the group that colocated volumes have already. Fails if that many cannot join them.
fn existing_group<'a>(
    view: &'a State,
    colocated: &Group,
    joining: usize,
) -> Result<Option<&'a Arc<ReplicationGroup>>, Refusal> {
    let existing = colocated.claims.iter().find_map(|(name, _)| view.replication_group_of(name));
    if existing.map_or(0, |group| group.spec.volumes.len()) + joining > VOLUMES_MAX {
        let cause = format!("more than {VOLUMES_MAX} volumes would fail over together");
        return Err(Refusal::new(cause, "let fewer volumes share a service"));
    }
    Ok(existing)
}

/// Checks that the volumes for which only `after` asks stay within the limits of replication. Each
/// service of a deploy may fit while all of them together do not.
///
/// # Errors
/// If too many volumes would fail over together, or the cluster would have too many groups.
pub fn check_limits(before: &State, after: &State) -> Result<(), Refusal> {
    let earlier = demand::collect(before);
    let demands = demand::collect(after);
    let is_new = |name: &&String| {
        let is_wanted = |all: &Demands| all.get(*name).is_some_and(|one| one.replication.is_on());
        is_wanted(&demands) && !is_wanted(&earlier) && after.replication_group_of(name).is_none()
    };

    let mut counted = BTreeSet::new();
    let mut groups = after.replication_groups().iter().count();
    for volume in demands.keys().filter(is_new) {
        if counted.contains(volume) {
            continue;
        }

        let colocated = Group::around_all(after, with_companions(&demands, volume));
        let joining = joining_members(after, &demands, &colocated);
        if existing_group(after, &colocated, joining.len())?.is_none() {
            groups += 1;
        }
        if groups > GROUPS_MAX as usize {
            let cause = format!(
                "the cluster would have more than {GROUPS_MAX} groups of replicated volumes"
            );
            return Err(Refusal::new(cause, "set x-replicated: false on some of the volumes"));
        }
        counted.extend(joining.into_keys());
    }
    Ok(())
}

/// Lets the volumes that join be copied while their tasks run, if that shortens the pause.
fn choose_stage(view: &State, group: Option<&GroupSpec>, joining: &mut BTreeMap<String, Member>) {
    let has_stage =
        |stage| group.is_some_and(|spec| spec.volumes.values().any(|member| member.stage == stage));
    let are_tasks_stopping = has_stage(MemberStage::Joining) || has_stage(MemberStage::Importing);

    // The node holds the first task on an empty image volume back for only a few seconds.
    let is_unused = |name: &String| {
        let data = view.claim(name, FIRST_COPY).and_then(|claim| ImageData::of(view, claim));
        data.is_some_and(|data| !data.holds_files && Coverage::of(data.spec) != Some(Coverage::On))
    };
    let is_urgent = !has_stage(MemberStage::Precopying) && joining.keys().all(is_unused);

    if !are_tasks_stopping && !is_urgent {
        joining.values_mut().for_each(|member| member.stage = MemberStage::Precopying);
    }
}

/// Returns the colocated volumes that ask for replication and have no group yet.
fn joining_members(view: &State, demands: &Demands, colocated: &Group) -> BTreeMap<String, Member> {
    let mut joining = BTreeMap::new();
    for (name, _slot) in &colocated.claims {
        if let Some(wanted) = demands.get(name).map(|demand| demand.replication)
            && wanted.is_on()
            && view.replication_group_of(name).is_none()
        {
            let member = Member {
                size: wanted.stated_size(),
                stage: MemberStage::Joining,
                grows: wanted == Replication::Auto,
            };
            joining.insert(name.clone(), member);
        }
    }
    joining
}

/// A volume, and the replicated volumes of its stack that its mounts name.
fn with_companions<'a>(demands: &'a Demands, volume: &'a str) -> impl Iterator<Item = &'a str> {
    let named = demands.get(volume).into_iter().flat_map(move |demand| {
        let shares_stack = move |other: &Demand| !other.stacks.is_disjoint(&demand.stacks);
        demand.companions.iter().filter(move |name| demands.get(*name).is_some_and(shares_stack))
    });
    named.map(String::as_str).chain([volume])
}

/// Refuses a volume whose local copy may not be its current data.
fn check_data(view: &State, volume: &str) -> Result<(), Refusal> {
    if let Some(claim) = view.claim(volume, FIRST_COPY)
        && let Some(obstacle) = volume_claims::obstacle(view, claim)
    {
        let hint = "`swarmctl volume ls` shows the copies, and how to continue";
        return Err(Refusal::new(obstacle.describe(view, claim), hint));
    }

    if crate::members::is_in_operation(view, volume) {
        let cause = format!("a backup, restore or move of volume {volume:?} is active");
        return Err(Refusal::new(cause, "wait for it to end"));
    }

    // Data that a user has chosen needs no word from the nodes that were lost with the cluster.
    let is_recovered = volume_claims::is_recovered(view, volume);
    if !is_recovered {
        check_reports(view)?;
    }

    let inventories = view.inventories().iter().map(|inventory| &**inventory);
    let heard = inventories.filter(|one| !is_recovered || one.replication.epoch == view.epoch());
    check_unknown_copies(view, volume, heard)
}

/// Refuses a volume that a node holds in a group which the cluster state lacks.
fn check_unknown_copies<'a>(
    view: &State,
    volume: &str,
    mut inventories: impl Iterator<Item = &'a Inventory>,
) -> Result<(), Refusal> {
    let holder = inventories.find(|inventory| {
        inventory.replication.copies.iter().any(|(id, copy)| {
            !view.replication_groups().contains(*id) && copy.spec.volumes.contains_key(volume)
        })
    });
    let Some(inventory) = holder else {
        return Ok(());
    };

    let name = view.node_name(inventory.id);
    Err(Refusal::new(
        format!("node {name} has a replicated copy of {volume:?} that the cluster does not know"),
        "if that copy is the current one, pin the volume to that node; otherwise give the \
             volume another name, or delete that copy on the node",
    ))
}

/// Refuses a new group while a recovered cluster may not have heard of an older one, whose volumes
/// would silently begin empty. One node that is down hides no group, because its peer reports it.
fn check_reports(view: &State) -> Result<(), Refusal> {
    let unreported: Vec<NodeId> = view
        .inventories()
        .iter()
        .filter(|inventory| {
            let epoch = inventory.replication.epoch;
            epoch != 0 && epoch != view.epoch() && view.nodes().contains(inventory.id)
        })
        .map(|inventory| inventory.id)
        .collect();

    let Some(node) = unreported.first() else {
        return Ok(());
    };
    if unreported.len() == 1 && view.is_node_lost(*node) {
        return Ok(());
    }

    let name = view.node_name(*node);
    Err(Refusal::new(
        format!("node {name} has not reported its copies since the cluster was recovered"),
        "wait for that node, or remove it if it is lost",
    ))
}

/// Returns the lowest index that no group and no reported copy has, and whose port is free.
fn free_index(view: &State) -> Option<u32> {
    let stored = view.replication_groups().iter().map(|group| group.spec.index);
    let reported = view
        .inventories()
        .iter()
        .flat_map(|inventory| inventory.replication.copies.values())
        .map(|copy| copy.spec.index);
    let taken: BTreeSet<u32> = stored.chain(reported).collect();

    let is_published = |index: u32| {
        let port = u32::from(overlay::replication_port(index));
        view.services_publishing(Protocol::Tcp, port..=port).next().is_some()
    };
    (0..GROUPS_MAX).find(|index| !taken.contains(index) && !is_published(*index))
}

/// Builds the spec of a new group.
pub(crate) fn first_spec(
    index: u32,
    plan: GroupPlan,
    volumes: BTreeMap<String, Member>,
) -> GroupSpec {
    let [primary, standby] = plan.nodes;
    let size = plan.size.min(SIZE_MAX);

    GroupSpec {
        term: 1,
        index,
        phase: GroupPhase::Creating,
        primary,
        standby: Some(standby),
        size,
        usable_size: size,
        reset_term: 0,
        is_forced: false,
        is_verifying: false,
        volumes,
    }
}

/// Builds a group with a new secret. It is unconfirmed until the caller sets its epoch.
pub(crate) fn new_group(
    id: ReplicationGroupId,
    spec: GroupSpec,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> ReplicationGroup {
    ReplicationGroup {
        id,
        meta: Meta::default(),
        spec,
        secret: SecretBytes::new(format!("{:032x}", entropy.next_u128()).into_bytes()),
        epoch: 0,
        since: now,
        degraded_at: Timestamp::ZERO,
        destination: None,
        verified_at: now,
        differing_bytes: 0,
    }
}
