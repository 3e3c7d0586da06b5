//! Prints the plan and the results of a recovery.

use manager_client::recovery::{action, names, newest_backup, volumes};
use manager_client::replication;
use wire::swarm::v1::recovered_volume::Source;
use wire::swarm::v1::{MirrorStatus, OperationStatus, RecoveryGroup, RecoveryPlan};

use crate::error::Result;
use crate::listing;
use crate::out::{self, human, table};

pub(super) fn plan(plan: &RecoveryPlan, allow_empty: bool) -> Result<()> {
    if plan.groups.is_empty() {
        let node = &plan.hostname;
        out::note(&format!("node {node} holds no volume that needs a recovery"));
        return Ok(());
    }

    let heading = ["GROUP", "VOLUME", "SERVICES", "NEWEST BACKUP", "ACTION"];
    let mut rows = vec![heading.map(str::to_owned).to_vec()];
    for (number, group) in (1..).zip(&plan.groups) {
        rows.extend(volumes(group).map(|(volume, source)| {
            vec![
                format!("{number}"),
                volume.name.clone(),
                volume.services.join(", "),
                newest_backup(volume, human::now()),
                action(group, volume, source, allow_empty),
            ]
        }));
    }
    out::print(&table::align(&rows))?;

    for (number, group) in (1..).zip(&plan.groups) {
        for text in [&group.set_note, &group.problem, &group.warning] {
            if !text.is_empty() {
                out::note_with_hints(&format!("warning: group {number}: {text}"));
            }
        }
        for (volume, _) in volumes(group).filter(|(_, source)| *source == Source::Empty) {
            if !volume.other_copies.is_empty() {
                let name = &volume.name;
                let nodes = volume.other_copies.join(", ");
                out::note(&format!("another copy of volume {name} is on {nodes}"));
            }
        }
    }
    Ok(())
}

/// Explains a group of replicated volumes whose primary is the lost node.
pub(super) fn replicated(group: &MirrorStatus) {
    let names = replication::names(group);
    let trouble = replication::trouble(group);
    out::note(&format!("no backup is restored over replicated volume {names}"));
    out::note_with_hints(&format!("warning: {trouble}"));
}

pub(super) fn restored(done: &OperationStatus) {
    let outcome = done.outcome.clone().unwrap_or_default();
    for snapshot in &outcome.snapshots {
        let id = &snapshot.id;
        let time = listing::time(snapshot.time_ns);
        let volume = &done.volume;
        out::note(&format!("restored volume {volume} from backup {id:.8} of {time}"));
    }
    if !outcome.message.is_empty() {
        out::note_with_hints(&format!("warning: {}", outcome.message));
    }
    if !outcome.previous_volume.is_empty() {
        let node = &done.hostname;
        let kept = outcome.previous_volume;
        out::note(&format!("what node {node} had before is kept in {kept}"));
    }
}

pub(super) fn recovered(group: &RecoveryGroup) {
    let names = names(group).join(", ");
    let node = &group.destination;
    out::note(&format!("recovered {names} on node {node}"));
    for (volume, _) in volumes(group).filter(|(_, source)| *source == Source::Empty) {
        let name = &volume.name;
        out::note(&format!("warning: volume {name} starts without the data of the lost node"));
        if let Some(dump) = &volume.backup {
            let target = &dump.target;
            let slot = dump.slot;
            let id = &dump.snapshot;
            out::note(&format!(
                "hint: fetch its dump with `swarmctl volume restore {name} --target {target} \
                 --slot {slot} --snapshot {id:.8} --as NAME`, and load it"
            ));
        }
    }
}

pub(super) fn skipped(group: &RecoveryGroup) {
    let names = names(group).join(", ");
    out::note(&format!(
        "skipped {names}, which stays pinned to the lost node; --allow-empty would give up its data"
    ));
}

pub(super) fn next_step(plan: &RecoveryPlan) {
    if !plan.next_step.is_empty() {
        let step = &plan.next_step;
        out::note(&format!("hint: to remove the node, run {step}"));
    }
}
