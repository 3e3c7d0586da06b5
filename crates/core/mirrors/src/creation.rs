//! Gives a volume that should be replicated its mirror: that of its group, or a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use types::id::MirrorId;
use types::mirror::{
    MIRRORS_MAX, Member, MemberStage, Mirror, MirrorPhase, MirrorSpec, VOLUMES_MAX,
};
use types::service::Protocol;
use types::{Entropy, Meta, NodeId, SecretBytes, Timestamp};
use volume_claims::Group;

use crate::Refusal;
use crate::demand::{self, Demand, Demands};
use crate::placement::{choose_pair, home};

/// Where a volume goes.
#[derive(Debug)]
pub(crate) enum Target<'a> {
    Existing(&'a Arc<Mirror>),
    New { index: u32, nodes: [NodeId; 2] },
}

/// Why a volume that should be replicated has no mirror yet.
pub fn creation_obstacle(view: &State, volume: &str) -> Option<Refusal> {
    target(view, &demand::all(view), volume).err()
}

/// Returns the mirror for a volume, and the volumes that join it together with this one.
pub(crate) fn target<'a>(
    view: &'a State,
    demands: &Demands,
    volume: &str,
) -> Result<(Target<'a>, BTreeMap<String, Member>), Refusal> {
    let group = Group::around_all(view, companions(demands, volume));
    let joining = group.claims.iter().filter_map(|(name, _)| {
        let size = demands.get(name).and_then(Demand::size)?;
        let stage = MemberStage::Joining;
        (view.mirror_of(name).is_none()).then(|| (name.clone(), Member { size, stage }))
    });
    let joining: BTreeMap<_, _> = joining.collect();
    joining.keys().try_for_each(|name| check_data(view, name))?;
    let existing = group.claims.iter().find_map(|(name, _)| view.mirror_of(name));
    if existing.map_or(0, |mirror| mirror.spec.volumes.len()) + joining.len() > VOLUMES_MAX {
        let cause = format!("more than {VOLUMES_MAX} volumes would fail over together");
        return Err(Refusal::new(cause, "let fewer volumes share a service"));
    }
    if let Some(mirror) = existing {
        if home(view, &group)?.is_some_and(|node| node != mirror.spec.primary) {
            let primary = view.node_name(mirror.spec.primary);
            let cause = format!("its data is not on node {primary}, with that of its group");
            return Err(Refusal::new(cause, "move the volumes to one node first"));
        }
        return Ok((Target::Existing(mirror), joining));
    }
    let nodes = choose_pair(view, &group, joining.values().map(|m| m.size).sum())?;
    let index = free_index(view).ok_or_else(|| {
        let cause = format!("the cluster has {MIRRORS_MAX} groups of replicated volumes");
        Refusal::new(cause, "remove one of them")
    })?;
    Ok((Target::New { index, nodes }, joining))
}

/// A volume, and the replicated volumes of its stack that its mounts name.
fn companions<'a>(demands: &'a Demands, volume: &'a str) -> impl Iterator<Item = &'a str> {
    let named = demands.get(volume).into_iter().flat_map(move |own| {
        let is_of_stack = move |other: &Demand| !other.stacks.is_disjoint(&own.stacks);
        (own.with.iter()).filter(move |name| demands.get(*name).is_some_and(is_of_stack))
    });
    named.map(String::as_str).chain([volume])
}

/// Refuses a volume whose local copy may not be its current data.
fn check_data(view: &State, volume: &str) -> Result<(), Refusal> {
    let hint = "`swarmctl volume ls` shows the copies, and how to continue";
    if let Some(claim) = view.claim(volume, 1)
        && let Some(found) = volume_claims::obstacle(view, claim)
    {
        return Err(Refusal::new(found.describe(view, claim), hint));
    }
    if crate::members::is_in_operation(view, volume) {
        let cause = format!("a backup, restore or move of volume {volume:?} is active");
        return Err(Refusal::new(cause, "wait for it to end"));
    }
    check_reports(view)?;
    let holder = view.inventories().iter().find(|inventory| {
        inventory.mirrors.copies.iter().any(|(id, copy)| {
            !view.mirrors().contains(*id) && copy.spec.volumes.contains_key(volume)
        })
    });
    holder.map_or(Ok(()), |inventory| {
        let name = view.node_name(inventory.id);
        Err(Refusal::new(
            format!(
                "node {name} has a replicated copy of {volume:?} that the cluster does not know"
            ),
            "if that copy is the current one, pin the volume to that node; otherwise give the \
             volume another name, or delete that copy on the node",
        ))
    })
}

/// Refuses a new mirror while a recovered cluster may not have heard of an older one, whose volumes
/// would silently begin empty. One node that is down hides no mirror, because its peer reports it.
fn check_reports(view: &State) -> Result<(), Refusal> {
    let silent = view.inventories().iter().filter(|inventory| {
        let epoch = inventory.mirrors.epoch;
        epoch != 0 && epoch != view.epoch() && view.nodes().contains(inventory.id)
    });
    let silent: Vec<_> = silent.map(|inventory| inventory.id).collect();
    let awaited = (silent.iter()).find(|node| silent.len() > 1 || !view.is_node_lost(**node));
    awaited.map_or(Ok(()), |node| {
        let name = view.node_name(*node);
        Err(Refusal::new(
            format!("node {name} has not reported its copies since the cluster was recovered"),
            "wait for that node, or remove it if it is lost",
        ))
    })
}

/// Returns the lowest index that no mirror and no reported copy has, and whose port is free.
fn free_index(view: &State) -> Option<u32> {
    let reported = view.inventories().iter().flat_map(|i| i.mirrors.copies.values());
    let specs = view.mirrors().iter().map(|mirror| &mirror.spec);
    let specs = specs.chain(reported.map(|copy| &copy.spec));
    let taken: std::collections::BTreeSet<_> = specs.map(|spec| spec.index).collect();
    let is_published = |index: u32| {
        let port = u32::from(overlay::mirror_port(index));
        let mut services = view.services_publishing(Protocol::Tcp, port..=port);
        services.next().is_some()
    };
    (0..MIRRORS_MAX).find(|index| !taken.contains(index) && !is_published(*index))
}

/// Builds the spec of a new mirror.
pub(crate) fn first_spec(
    index: u32,
    [primary, standby]: [NodeId; 2],
    volumes: BTreeMap<String, Member>,
) -> MirrorSpec {
    let size: u64 = volumes.values().map(|member| member.size).sum();
    let size = size.min(types::mirror::SIZE_MAX);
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
pub(crate) fn mirror(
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
