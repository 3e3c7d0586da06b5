//! Gives a volume that should be replicated its mirror: that of its group, or a new one.
//!
//! A group is the set of volumes that tasks use together, and that must therefore fail over
//! together. [`choose_target`] either finds the mirror for it, or tells the user why it must wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::State;
use types::id::MirrorId;
use types::mirror::{
    MIRRORS_MAX, Member, MemberStage, Mirror, MirrorPhase, MirrorSpec, VOLUMES_MAX,
};
use types::service::Protocol;
use types::{Entropy, Meta, NodeId, SecretBytes, Timestamp};
use volume_claims::{FIRST_COPY, Group};

use crate::Refusal;
use crate::demand::{self, Demand, Demands};
use crate::placement::{choose_pair, node_with_data};

/// The mirror that a volume joins.
#[derive(Debug)]
pub(crate) enum Target<'a> {
    Existing(&'a Arc<Mirror>),
    New { index: u32, nodes: [NodeId; 2] },
}

/// The volumes that join a mirror together, and that mirror.
#[derive(Debug)]
pub(crate) struct Join<'a> {
    pub(crate) target: Target<'a>,
    pub(crate) volumes: BTreeMap<String, Member>,
}

/// Why a volume that should be replicated has no mirror yet.
pub fn creation_obstacle(view: &State, volume: &str) -> Option<Refusal> {
    choose_target(view, &demand::collect(view), volume).err()
}

/// Returns the mirror for a volume, and the volumes that join it together with this one.
pub(crate) fn choose_target<'a>(
    view: &'a State,
    demands: &Demands,
    volume: &str,
) -> Result<Join<'a>, Refusal> {
    let group = Group::around_all(view, with_companions(demands, volume));
    let joining = joining_members(view, demands, &group);
    for name in joining.keys() {
        check_data(view, name)?;
    }

    let existing = group.claims.iter().find_map(|(name, _)| view.mirror_of(name));
    if existing.map_or(0, |mirror| mirror.spec.volumes.len()) + joining.len() > VOLUMES_MAX {
        let cause = format!("more than {VOLUMES_MAX} volumes would fail over together");
        return Err(Refusal::new(cause, "let fewer volumes share a service"));
    }

    if let Some(mirror) = existing {
        if node_with_data(view, &group)?.is_some_and(|node| node != mirror.spec.primary) {
            let primary = view.node_name(mirror.spec.primary);
            let cause = format!("its data is not on node {primary}, with that of its group");
            return Err(Refusal::new(cause, "move the volumes to one node first"));
        }
        return Ok(Join { target: Target::Existing(mirror), volumes: joining });
    }

    let size = joining.values().map(|member| member.size).sum();
    let nodes = choose_pair(view, &group, size)?;
    let index = free_index(view).ok_or_else(|| {
        let cause = format!("the cluster has {MIRRORS_MAX} groups of replicated volumes");
        Refusal::new(cause, "remove one of them")
    })?;
    Ok(Join { target: Target::New { index, nodes }, volumes: joining })
}

/// Returns the volumes of a group that ask for replication and have no mirror yet.
fn joining_members(view: &State, demands: &Demands, group: &Group) -> BTreeMap<String, Member> {
    let mut joining = BTreeMap::new();
    for (name, _slot) in &group.claims {
        if let Some(size) = demands.get(name).and_then(Demand::size)
            && view.mirror_of(name).is_none()
        {
            joining.insert(name.clone(), Member { size, stage: MemberStage::Joining });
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

    check_reports(view)?;
    check_unknown_copies(view, volume)
}

/// Refuses a volume that a node holds in a mirror which the cluster state lacks.
fn check_unknown_copies(view: &State, volume: &str) -> Result<(), Refusal> {
    let holder = view.inventories().iter().find(|inventory| {
        inventory.mirrors.copies.iter().any(|(id, copy)| {
            !view.mirrors().contains(*id) && copy.spec.volumes.contains_key(volume)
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

/// Refuses a new mirror while a recovered cluster may not have heard of an older one, whose volumes
/// would silently begin empty. One node that is down hides no mirror, because its peer reports it.
fn check_reports(view: &State) -> Result<(), Refusal> {
    let unreported: Vec<NodeId> = view
        .inventories()
        .iter()
        .filter(|inventory| {
            let epoch = inventory.mirrors.epoch;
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

/// Returns the lowest index that no mirror and no reported copy has, and whose port is free.
fn free_index(view: &State) -> Option<u32> {
    let stored = view.mirrors().iter().map(|mirror| mirror.spec.index);
    let reported = view
        .inventories()
        .iter()
        .flat_map(|inventory| inventory.mirrors.copies.values())
        .map(|copy| copy.spec.index);
    let taken: BTreeSet<u32> = stored.chain(reported).collect();

    let is_published = |index: u32| {
        let port = u32::from(overlay::mirror_port(index));
        view.services_publishing(Protocol::Tcp, port..=port).next().is_some()
    };
    (0..MIRRORS_MAX).find(|index| !taken.contains(index) && !is_published(*index))
}

/// Builds the spec of a new mirror.
pub(crate) fn first_spec(
    index: u32,
    [primary, standby]: [NodeId; 2],
    volumes: BTreeMap<String, Member>,
) -> MirrorSpec {
    let requested: u64 = volumes.values().map(|member| member.size).sum();
    let size = requested.min(types::mirror::SIZE_MAX);

    MirrorSpec {
        term: 1,
        index,
        phase: MirrorPhase::Creating,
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

/// Builds a mirror with a new secret. It is unconfirmed until the caller sets its epoch.
pub(crate) fn new_mirror(
    id: MirrorId,
    spec: MirrorSpec,
    now: Timestamp,
    entropy: &mut dyn Entropy,
) -> Mirror {
    Mirror {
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
