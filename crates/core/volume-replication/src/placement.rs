//! Which nodes can hold the copies of a replication group, and run the tasks of its volumes.

use cluster_state::State;
use scheduler::failovers::{self, Obstacle, colocated_with, rejects_tasks};
use types::replication::{GroupPhase, GroupSpec, MemberStage, ReplicationGroup};
use types::{Node, NodeId};
use volume_claims::databases::is_database;
use volume_claims::{FIRST_COPY, Group, ImageData};

use crate::projects::Project;
use crate::{Refusal, growth};

/// Maximum number of reasons that a refusal states, and of nodes that it names for each.
const NAMED_MAX: usize = 3;

/// What a copy needs of its node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Need {
    size: u64,
    /// For a group that grows, the space that the node must have beyond a fifth of its disk.
    room: Option<u64>,
    primary: Option<NodeId>,
}

impl Need {
    /// Another copy of a group. It may take the last fifth of a disk, because one copy is worse.
    pub(crate) fn of(spec: &GroupSpec) -> Self {
        Self { size: spec.size, room: spec.grows().then_some(0), primary: Some(spec.primary) }
    }

    /// A copy of a new group that grows.
    pub(crate) fn growing(room: u64) -> Self {
        Self { size: 0, room: Some(room), primary: None }
    }

    /// Why the disk of a node, or its processor, does not suit the copy.
    fn unmet_by(self, view: &State, node: NodeId) -> Option<String> {
        if let Some(reason) = lacks_space(view, node, self.size) {
            return Some(reason);
        }

        let needed = self.room?;
        let room = growth::room(view, node);
        if room < needed {
            let (room, needed) = (room >> 20, needed >> 20);
            return Some(format!(
                "it needs {needed} MiB, and only {room} MiB would leave a fifth of its disk free"
            ));
        }

        self.other_architecture(view, node)
    }

    /// Nobody is there to read a warning at a failover, and a database may misread its files.
    fn other_architecture(self, view: &State, node: NodeId) -> Option<String> {
        let architecture = |id| view.nodes().get(id)?.architecture();
        let (own, other) = (architecture(node)?, architecture(self.primary?)?);
        (own != other)
            .then(|| format!("its architecture is {own}, and that of the data is {other}"))
    }
}

/// Why a node cannot allocate `size` more bytes for a copy.
pub fn lacks_space(view: &State, node: NodeId, size: u64) -> Option<String> {
    let Some(report) = view.replication_report(node) else {
        let reason = "it has not reported on its disks, which takes a moment after a join, and \
                      needs swarmd with a Docker Engine";
        return Some(reason.to_owned());
    };
    if !report.unsupported.is_empty() {
        return Some(report.unsupported.clone());
    }

    let free = report.free_bytes.saturating_sub(promised_bytes(view, node));
    (free < size).then(|| format!("it has {} MiB free, and needs {} MiB", free >> 20, size >> 20))
}

/// The space that a node has yet to allocate for its groups, and that is therefore not free.
pub(crate) fn promised_bytes(view: &State, node: NodeId) -> u64 {
    view.replication_groups()
        .iter()
        .filter(|group| group.spec.involves(node) && group.spec.phase != GroupPhase::Deleting)
        .map(|group| {
            let allocated = view.replicated_copy(group.id, node).map_or(0, |copy| copy.size);
            group.spec.size.saturating_sub(allocated)
        })
        .sum()
}

/// Why a node cannot take a new copy, and later the tasks.
pub(crate) fn rejects_copy(
    view: &State,
    colocated: &Group,
    node: &Node,
    need: Need,
) -> Option<String> {
    if node.status.state != types::NodeState::Ready {
        return Some(format!("it is {}", node.status.state.name()));
    }
    if let Some(reason) = rejects_tasks(colocated, node).or_else(|| need.unmet_by(view, node.id)) {
        return Some(reason);
    }
    if !scheduler::groups::has_room(view, colocated, node) {
        return Some("it has no room for the tasks".to_owned());
    }
    None
}

/// Returns the best node for a new copy: that with the tasks' host paths, the architecture of the
/// primary, the fewest copies, and the fewest tasks. `excluded` ends with the primary, if there is
/// one.
///
/// # Errors
/// With the reasons of some nodes, if none of them fits.
pub(crate) fn choose_node(
    view: &State,
    colocated: &Group,
    need: Need,
    excluded: &[NodeId],
) -> Result<NodeId, String> {
    let primary = excluded.last().and_then(|id| view.nodes().get(*id));
    let architecture = primary.and_then(|node| node.architecture());

    let mut ranked: Vec<_> =
        view.nodes().iter().filter(|node| !excluded.contains(&node.id)).collect();
    ranked.sort_by_cached_key(|node| {
        let copies = view.replication_groups().iter().filter(|group| group.spec.involves(node.id));
        let tasks = view.tasks().on_node(node.id).filter(|task| task.is_runnable());
        // Nodes that take no tasks come last, so that a refusal names the others.
        let changes_architecture = architecture.is_some() && node.architecture() != architecture;
        let lacks_path = failovers::lacks_path(view, colocated, node.id).is_some();
        (!node.accepts_tasks(), lacks_path, changes_architecture, copies.count(), tasks.count())
    });

    let has_database = colocated.tasks.iter().any(|task| is_database(&task.service_spec));
    let mut reasons = Vec::new();
    for node in ranked {
        let of_architecture =
            if has_database { need.other_architecture(view, node.id) } else { None };
        match rejects_copy(view, colocated, node, need).or(of_architecture) {
            None => return Ok(node.id),
            Some(reason) => reasons.push((view.node_name(node.id), reason)),
        }
    }

    Err(if reasons.is_empty() { "there is no other node".to_owned() } else { summarize(reasons) })
}

/// States each reason once, with the nodes that have it. `reasons` has one for each node's name.
fn summarize(reasons: Vec<(String, String)>) -> String {
    let mut grouped = Vec::<(String, Vec<String>)>::new();
    for (node, reason) in reasons {
        match grouped.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, nodes)) => nodes.push(node),
            None => grouped.push((reason, vec![node])),
        }
    }

    let sentences = grouped.iter().take(NAMED_MAX).map(|(reason, nodes)| match nodes.len() {
        1 => format!("node {}: {reason}", nodes[0]),
        ..=NAMED_MAX => format!("nodes {}: {reason}", nodes.join(", ")),
        count => {
            let more = count - NAMED_MAX;
            format!("nodes {} and {more} more: {reason}", nodes[..NAMED_MAX].join(", "))
        }
    });
    sentences.collect::<Vec<_>>().join("; ")
}

/// Returns the primary and the standby of a new group. The primary is the node that has the
/// group's data, if there is one. Otherwise, the nodes of the same project are preferred.
///
/// # Errors
/// If there are no two nodes that can hold the copies and run the tasks.
pub fn choose_pair(view: &State, colocated: &Group, size: u64) -> Result<[NodeId; 2], Refusal> {
    choose_pair_for(view, colocated, Need { size, room: None, primary: None })
}

pub(crate) fn choose_pair_for(
    view: &State,
    colocated: &Group,
    need: Need,
) -> Result<[NodeId; 2], Refusal> {
    let hint = "let two nodes meet the requirements of replicated volumes; `swarmctl doctor` \
                checks them";
    let refusal = |cause: String| Refusal::new(cause, hint);

    let project = Project::of(view, colocated);
    let suits = |id: NodeId, need: Need| {
        view.nodes().get(id).is_some_and(|node| {
            rejects_copy(view, colocated, node, need).is_none()
                && need.other_architecture(view, id).is_none()
                && failovers::lacks_path(view, colocated, id).is_none()
                && project.fits_on(node)
        })
    };
    let with_standby = |primary: NodeId| -> Result<[NodeId; 2], Refusal> {
        let need = Need { primary: Some(primary), ..need };
        if let Some(standby) = project.standbys(primary).into_iter().find(|id| suits(*id, need)) {
            return Ok([primary, standby]);
        }

        choose_node(view, colocated, need, &[primary])
            .map(|standby| [primary, standby])
            .map_err(|reason| refusal(format!("no second node can hold a copy ({reason})")))
    };

    if let Some(node) = node_with_data(view, colocated)? {
        let obstacle = if view.is_node_lost(node) {
            Some("it is down".to_owned())
        } else {
            need.unmet_by(view, node)
        };
        let Some(reason) = obstacle else {
            return with_standby(node);
        };
        let name = view.node_name(node);
        return Err(refusal(format!(
            "node {name} has the data, but cannot replicate it: {reason}"
        )));
    }

    let mut preferred = project.primaries().into_iter().filter(|id| suits(*id, need));
    if let Some(pair) = preferred.find_map(|id| with_standby(id).ok()) {
        return Ok(pair);
    }

    let best = choose_node(view, colocated, need, &[])
        .map_err(|reason| refusal(format!("no node can hold a copy ({reason})")))?;
    with_standby(best).or_else(|refusal| {
        // The best node may be the only one of its architecture.
        let mut fit = view
            .nodes()
            .iter()
            .filter(|node| node.id != best && rejects_copy(view, colocated, node, need).is_none());
        fit.find_map(|node| with_standby(node.id).ok()).ok_or(refusal)
    })
}

/// Returns the node that has data of the group.
pub(crate) fn node_with_data(view: &State, colocated: &Group) -> Result<Option<NodeId>, Refusal> {
    match colocated.home(view, &|_| true) {
        Ok(home) => Ok(home.and_then(|home| home.nodes.first().copied())),
        Err(conflict) => {
            Err(Refusal::new(conflict.describe(view), "pin or move the volumes to one node first"))
        }
    }
}

/// Names the data that the standby lacks. An image's volume has no mount that could ask for
/// replication, and the user may believe that the mount around it has its files.
fn explain_unreplicated(view: &State, group: &ReplicationGroup, volume: &str) -> Refusal {
    let stage = group.spec.volumes.get(volume).map(|member| member.stage);
    if stage == Some(MemberStage::Precopying) {
        let cause = format!("volume {volume:?} has one copy until its conversion has ended");
        return Refusal::new(cause, "wait for that; its tasks run meanwhile");
    }

    let data = view.claim(volume, FIRST_COPY).and_then(|claim| ImageData::of(view, claim));
    if let Some(ImageData { spec, path: Some(path), outer, holds_files, .. }) = data {
        let service = &spec.annotations.name;
        let is_inside = outer.is_some_and(types::container::Mount::is_replicated);
        let hint = if is_inside && !holds_files {
            "restart the service, which replicates that volume while it is empty".to_owned()
        } else if is_inside {
            "deploy with x-replicated: false, and then with a size that includes these files"
                .to_owned()
        } else {
            format!(
                "set x-replicated: true at the top level of the file, or \
                 mount a replicated volume at {path}, and copy the files into it; if you do not \
                 need them, mount a tmpfs there"
            )
        };
        return Refusal::new(
            format!(
                "{path} of service {service} is not replicated: it is in volume {volume:?}, which \
                 only the image declares"
            ),
            hint,
        );
    }

    Refusal::new(
        format!("its tasks also need volume {volume:?}, which is not replicated with it"),
        "replicate that volume too, or mount a tmpfs in its place",
    )
}

/// Puts [`failovers::obstacle`] into words.
pub fn failover_obstacle(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    Some(match failovers::obstacle(view, group)? {
        Obstacle::StandbyDown => Refusal::new("the standby is down", "bring that node back"),
        Obstacle::UnreplicatedVolume(volume) => explain_unreplicated(view, group, &volume),
        Obstacle::Unfit { node, reason } => {
            let name = view.node_name(node);
            Refusal::new(
                format!("the standby on node {name} cannot take over, because {reason}"),
                "let that node run the tasks, or move the volume to another node",
            )
        }
    })
}

/// Says that the standby's disk is almost full. A failover is still tried, but the node may be
/// unable to store its new role, or to create a container.
pub fn full_standby_disk(view: &State, group: &ReplicationGroup) -> Option<Refusal> {
    let standby = view.nodes().get(group.spec.standby?)?;
    if !view.has_full_disk(standby) {
        return None;
    }

    let name = view.node_name(standby.id);
    Some(Refusal::new(
        format!("the disk of its standby {name} is almost full"),
        format!("free space on node {name}, or enlarge its disk"),
    ))
}

/// Whether the standby has the resources that the tasks reserve.
pub(crate) fn standby_has_room(view: &State, group: &ReplicationGroup) -> bool {
    let standby = group.spec.standby.and_then(|id| view.nodes().get(id));
    standby
        .is_some_and(|node| scheduler::groups::has_room(view, &colocated_with(view, group), node))
}
