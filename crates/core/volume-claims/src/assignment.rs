//! Creates and updates claims when a task is assigned to a node.

use cluster_state::{Action, Guard, State, Step};
use types::data_history::DataHistory;
use types::{Claim, ClaimId, Entropy, NodeId, Task};

use crate::copies::FIRST_COPY;
use crate::generations::{Data, next_generation};
use crate::image::{has_lasting_files, is_disposable};
use crate::mounts::{VolumeUse, uses};

/// The maximum length of `Claim::left_on`, the nodes on which a claim left data when it moved. The
/// oldest entries are kept, because the first node has the original data, while later nodes may
/// have started with an empty volume.
const LEFT_ON_MAX: usize = 8;

/// The guards and actions that must accompany the assignment of a task with these volumes.
pub fn claim_step(
    view: &State,
    task: &Task,
    volumes: &[VolumeUse<'_>],
    node: NodeId,
    entropy: &mut dyn Entropy,
) -> Step {
    let mut step = Step::default();

    // The cluster's feature level and the service's replica count decide which claims the task
    // needs.
    let version = view.cluster().map(|cluster| cluster.meta.version);
    step.guards.extend(version.map(|version| Guard::Cluster { version }));
    let service = task.service_id.and_then(|id| view.services().get(id));
    step.guards.extend(service.map(|service| Guard::service(service)));

    for used in volumes {
        let Some(slot) = used.slot else { continue };
        let Some(claim) = used.claim(view) else {
            let claim = Claim {
                pinned: used.waits,
                ..Claim::new(ClaimId::random(entropy), &used.volume, slot, node)
            };
            step.actions.push(Action::Create(claim.into()));
            continue;
        };

        step.guards.push(Guard::claim(claim));
        let next = after_assignment(view, task, used, claim, node);
        if next != **claim {
            step.actions.push(Action::Update(next.into()));
        }
    }

    step
}

/// Returns a claim as updated by the assignment of a task that uses it.
fn after_assignment(
    view: &State,
    task: &Task,
    used: &VolumeUse<'_>,
    claim: &Claim,
    node: NodeId,
) -> Claim {
    let mut next = claim.clone();
    if claim.node == node {
        next.pinned |= used.waits;
        return next;
    }

    debug_assert!(!used.waits, "a pinned task is assigned to the node of its claim");

    // A task that only prefers its copy takes the claim along, unless somebody else relies on it.
    if (claim.pinned && !used.is_image()) || serves_another_service(view, task, claim) {
        return next;
    }

    // The claim moves. Remember where it leaves data that a task depended on.
    next.left_on.retain(|earlier| *earlier != node);
    // An image volume without lasting files leaves nothing behind. A record would stop its backups.
    let was_empty = used.is_image() && !has_lasting_files(view, claim);
    if claim.pinned && claim.created && !was_empty && next.left_on.len() < LEFT_ON_MAX {
        next.left_on.push(claim.node);
    }

    Claim {
        node,
        created: false,
        pinned: false,
        generation: next_generation(view, claim, Data::Other),
        writers: Vec::new(),
        abandoned: Vec::new(),
        history: DataHistory::default(),
        ..next
    }
}

/// Returns the claim of an image volume with a record of the files that `node` has reported after
/// the claim had left it, unless they need none.
pub fn with_late_writes(view: &State, volume: &str, node: NodeId) -> Option<Claim> {
    let mut claim = Claim::clone(view.claim(volume, FIRST_COPY)?);
    let is_new = claim.node != node && !claim.left_on.contains(&node);
    // A move, a restore and a standby also fill a volume away from its claim.
    let is_copied =
        view.operation_holding(volume).is_some() || view.replication_group_of(volume).is_some();
    if !is_new || is_copied || is_disposable(volume) || claim.left_on.len() >= LEFT_ON_MAX {
        return None;
    }

    claim.left_on.push(node);
    claim.pinned = true;
    Some(claim)
}

/// Whether a task of another service continues to use the claimed copy.
fn serves_another_service(view: &State, task: &Task, claim: &Claim) -> bool {
    view.tasks().on_node(claim.node).any(|other| {
        other.service_id != task.service_id && other.is_runnable() && mounts(view, other, claim)
    })
}

/// Whether a task uses a claim.
pub(crate) fn mounts(view: &State, task: &Task, claim: &Claim) -> bool {
    uses(view, task).iter().any(|used| used.volume == claim.volume && used.slot == Some(claim.slot))
}
