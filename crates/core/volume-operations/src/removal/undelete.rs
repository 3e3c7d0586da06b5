//! Brings removed volumes back.
//!
//! An undelete has the phases of a restore, and runs on the node of the spare. Nothing is lost by
//! it: the data that the volume has by then becomes a removed volume in turn.

use std::collections::BTreeSet;

use cluster_state::{Action, Key, State};
use types::data_history::DataHistory;
use types::generation::Generation;
use types::id::StackId;
use types::operation::{OperationKind, OperationOutcome, Phase};
use types::removal::{LIST_HINT, Removal, Undelete};
use types::{Claim, ClaimId, Entropy, Meta, Operation, OperationId, Refusal};
use volume_claims::{Data, next_generation};

use super::{VolumeCopy, no_undo, slot_of};
use crate::request::{Result, busy, check_capacity, check_no_other_copy, check_node};
use crate::restore_group::companions;
use crate::schedule::Subject;

/// Maximum number of candidates that an error names.
const CANDIDATES_MAX: usize = 10;

/// A removed volume that is to come back.
#[derive(Debug, Clone, Copy)]
pub struct Chosen<'a> {
    record: &'a Operation,
    removal: &'a Removal,
}

impl Chosen<'_> {
    fn subjects(self) -> impl Iterator<Item = Subject> {
        self.removal.claims.iter().map(move |claim| (self.record.volume.clone(), claim.slot))
    }
}

/// Returns the removed volume of this name. If there are several, the ID of one must begin with one
/// of `ids`.
///
/// # Errors
/// If there is none, or the choice is ambiguous.
pub fn choose<'a>(view: &'a State, volume: &str, ids: &[String]) -> Result<Chosen<'a>> {
    let mut all: Vec<_> = view
        .removed_volumes()
        .filter(|(record, removal)| record.volume == volume && removal.can_be_undone())
        .map(|(record, removal)| Chosen { record, removal })
        .collect();
    all.sort_by_key(|one| std::cmp::Reverse(one.removal.removed_at));

    let is_named = |one: &Chosen<'_>| {
        let id = one.record.id.to_string();
        ids.iter().any(|prefix| id.starts_with(prefix))
    };
    if all.iter().any(is_named) {
        all.retain(is_named);
    }

    match all[..] {
        [only] => Ok(only),
        [] => Err(Refusal::new(
            format!("no removed volume is named {volume:?}"),
            format!("{LIST_HINT}; for an older one, restore a backup"),
        )),
        _ => {
            let candidates: Vec<_> =
                all.iter().take(CANDIDATES_MAX).map(|one| describe(view, *one)).collect();
            Err(Refusal::new(
                format!(
                    "volume {volume:?} was removed {} times: {}",
                    all.len(),
                    candidates.join(", ")
                ),
                "select one with --id",
            ))
        }
    }
}

fn describe(view: &State, Chosen { record, removal }: Chosen<'_>) -> String {
    let time = view.wall_time(removal.removed_at).to_string();
    format!("{:.12} (at {time:.19}Z on node {})", record.id, view.node_name(record.node))
}

/// Returns the operations that bring removed volumes back. `stack_of` names the owner of a volume.
/// `is_admin` spares the user a warning about the data that they displace.
///
/// # Errors
/// If one of them cannot come back now.
pub fn start_undeletes(
    view: &State,
    chosen: &[Chosen<'_>],
    (user, is_admin): (&str, bool),
    stack_of: impl Fn(&str) -> Option<StackId>,
    entropy: &mut dyn Entropy,
) -> Result<Vec<Operation>> {
    check_capacity(view)?;
    let subjects: BTreeSet<_> = chosen.iter().flat_map(|one| one.subjects()).collect();

    let mut operations = Vec::new();
    for one in chosen {
        check(view, *one, &subjects)?;
        let Operation { ref volume, node, .. } = *one.record;

        let mut displaced =
            VolumeCopy { volume, node, stack: stack_of(volume) }.removal(view, user);
        displaced.period = displaced.period.max(one.removal.period);
        displaced.was_protected &= !is_admin;

        let displaced_id = OperationId::random(entropy);
        let work = Undelete { removal: one.record.id, displaced_id, displaced };
        operations.push(Operation {
            id: OperationId::random(entropy),
            meta: Meta::default(),
            volume: volume.clone(),
            slot: slot_of(one.removal),
            node,
            target: String::new(),
            work: OperationKind::Undelete(Box::new(work)),
            phase: Phase::Assigned,
            outcome: OperationOutcome::default(),
        });
    }
    Ok(operations)
}

/// Checks one undelete. `subjects` are all the copies that come back with it.
fn check(view: &State, chosen: Chosen<'_>, subjects: &BTreeSet<Subject>) -> Result<()> {
    let Operation { ref volume, node, .. } = *chosen.record;
    check_node(view, node, "bring the node back, or restore a backup")?;
    if let Some(other) = view.operations_replacing(volume).next() {
        return Err(busy(other));
    }
    if view.replication_group_of(volume).is_some() {
        return Err(Refusal::new(
            format!("a new replicated volume has the name {volume:?}"),
            "remove that one first, which is kept too, and deploy again after the undelete",
        ));
    }

    for subject in chosen.subjects() {
        check_no_other_copy(view, volume, subject.1, node)?;
        let holder = view.claim(volume, subject.1).map(|claim| claim.node);
        if let Some(holder) = holder.filter(|holder| view.is_node_lost(*holder)) {
            return Err(Refusal::new(
                format!(
                    "node {} has a newer volume {volume:?}, and is down",
                    view.node_name(holder)
                ),
                "bring the node back, or remove that volume by force",
            ));
        }
        if holder != Some(node) {
            check_new_node(view, chosen, subject, subjects)?;
        }
    }
    Ok(())
}

/// Refuses to take a claim to a node on which its tasks could not run.
fn check_new_node(
    view: &State,
    chosen: Chosen<'_>,
    subject: Subject,
    subjects: &BTreeSet<Subject>,
) -> Result<()> {
    let Operation { ref volume, node, .. } = *chosen.record;
    let own = [subject].into();
    crate::moves::check_constraints(view, &own, node)?;

    let is_left_behind = |claim: &&Claim| {
        claim.node != node && !subjects.contains(&(claim.volume.clone(), claim.slot))
    };
    match companions(view, &own).into_iter().find(is_left_behind) {
        None => Ok(()),
        Some(other) => Err(Refusal::new(
            format!(
                "volume {volume:?} comes back on node {}, but must be on the same node as volume \
                 {:?}",
                view.node_name(node),
                other.volume
            ),
            "undelete both in one command, or move the other one to that node first",
        )),
    }
}

/// Returns the actions that commit an undelete whose node has exchanged the data.
pub(crate) fn commit_undelete(
    view: &State,
    done: &Operation,
    work: &Undelete,
    entropy: &mut dyn Entropy,
) -> Vec<Action> {
    let mut actions = Vec::new();
    if !done.outcome.previous.is_empty() {
        actions.extend(done.record_of_spare().map(|record| Action::Create(record.into())));
    }

    let Some(removal) = view.operations().get(work.removal).and_then(|one| one.as_removal()) else {
        return actions;
    };
    actions.push(Action::Remove(Key::Operation(work.removal)));

    if removal.claims.is_empty() {
        // Claims that name the node now stand for data whose origin is unknown.
        for claim in view.claims_of(&done.volume).filter(|claim| claim.node == done.node) {
            let generation = next_generation(view, claim, Data::Restored);
            let history = DataHistory { chosen_at: view.time(), ..DataHistory::default() };
            let next = Claim {
                generation,
                history,
                created: true,
                writers: Vec::new(),
                ..Claim::clone(claim)
            };
            actions.push(Action::Update(next.into()));
        }
    }
    for former in &removal.claims {
        actions.extend(claim_again(view, done, former, entropy));
    }

    let left = remove_left_copies(view, done, &removal.claims, &work.displaced, entropy);
    actions.extend(left);
    actions
}

/// Returns the actions that put a former claim in place of the current one, so that the backups of
/// its data count again and those of the newer data do not. Its generation supersedes every copy.
fn claim_again(
    view: &State,
    done: &Operation,
    former: &Claim,
    entropy: &mut dyn Entropy,
) -> Vec<Action> {
    let mut claim = Claim {
        volume: done.volume.clone(),
        meta: Meta::default(),
        node: done.node,
        created: true,
        left_on: Vec::new(),
        abandoned: Vec::new(),
        // Like a restore, this is a user's choice, and makes a backup due. A doubt about the data
        // comes back with it.
        history: DataHistory { chosen_at: view.time(), restored: None, ..former.history.clone() },
        ..former.clone()
    };
    let current = view.claim(&done.volume, former.slot);

    claim.generation.number =
        claim.generation.number.max(current.map_or(0, |current| current.generation.number));
    claim.generation =
        Generation { origin: former.origin(), ..next_generation(view, &claim, Data::Same) };

    claim.pinned |= current.is_some_and(|current| current.pinned);

    // The client that removed the volume may never have released its claim.
    if let Some(same) = current.filter(|current| current.id == claim.id) {
        return vec![Action::Update(Claim { meta: same.meta, ..claim }.into())];
    }

    // A node may have reported a record with the ID of an unrelated claim.
    if view.claims().contains(claim.id) {
        claim.id = ClaimId::random(entropy);
    }
    let ended = current.map(|current| Action::Remove(Key::Claim(current.id)));
    ended.into_iter().chain([Action::Create(claim.into())]).collect()
}

/// Starts the removals of the newer copies on other nodes, which lose their claims.
fn remove_left_copies(
    view: &State,
    done: &Operation,
    returning: &[Claim],
    displaced: &Removal,
    entropy: &mut dyn Entropy,
) -> Vec<Action> {
    let is_taken = |claim: &Claim| returning.iter().any(|former| former.slot == claim.slot);
    let claims = || view.claims_of(&done.volume).filter(|claim| claim.node != done.node);
    let mut nodes: BTreeSet<_> = claims().map(|claim| claim.node).collect();
    nodes.retain(|node| claims().filter(|claim| claim.node == *node).all(|claim| is_taken(claim)));

    // A copy that could not be kept stays as it is, and `volume ls` shows it as superseded.
    let copies = nodes.into_iter().map(|node| VolumeCopy {
        volume: &done.volume,
        node,
        stack: displaced.stack,
    });
    let kept = copies.filter(|copy| no_undo(view, *copy).is_none());
    kept.map(|copy| {
        let removal = Removal { claims: copy.claims(view), ..displaced.clone() };
        let operation = super::operation(OperationId::random(entropy), copy, removal);
        // The slot belongs to the copy that has come back, whose backups must not wait.
        Action::Create(Operation { slot: 0, ..operation }.into())
    })
    .collect()
}
