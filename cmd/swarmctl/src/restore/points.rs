//! The points to which data can return, and the command for each. This module does no I/O.

use manager_client::operation::origin;
use wire::swarm::v1 as pb;
use wire::swarm::v1::volume_location::Status;

use super::inventory::{Inventory, LostNode, Repository, is_in_use, replaced_volume};
use crate::listing::time;

const NODE_IS_DOWN: &str = "unavailable while its node is down";

/// What a row stands for, in the order of the rows of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    LostQuorum,
    LostNode,
    Standby,
    Removed,
    Replaced,
    OtherCopy,
    Snapshot,
    Backup,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::LostQuorum => "lost quorum",
            Self::LostNode => "lost node",
            Self::Standby => "standby",
            Self::Removed => "removed volume",
            Self::Replaced => "replaced data",
            Self::OtherCopy => "other copy",
            Self::Snapshot => "snapshot",
            Self::Backup => "backup",
        }
    }

    /// Whether it is something to repair first, instead of a point.
    pub(super) fn is_loss(self) -> bool {
        matches!(self, Self::LostQuorum | Self::LostNode)
    }
}

/// A state to which volumes can return, or a loss.
#[derive(Debug)]
pub(super) struct Point {
    pub kind: Kind,
    /// The ID or name by which its command selects it, if any.
    pub id: String,
    pub volumes: Vec<String>,
    /// The moment of its data, if that is known.
    pub time_ns: Option<u64>,
    /// The node or the target that has it.
    pub place: String,
    /// What to know before running the command.
    pub notes: Vec<String>,
    pub command: String,
}

impl Point {
    fn new(kind: Kind, volume: &str, place: String, command: String) -> Self {
        let volumes = vec![volume.to_owned()];
        Self { kind, id: String::new(), volumes, time_ns: None, place, notes: Vec::new(), command }
    }

    fn with_note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }

    pub(super) fn lost_quorum() -> Self {
        let command = "swarmd recover".to_owned();
        let point = Self::new(Kind::LostQuorum, "", "managers".to_owned(), command);
        point.with_note(
            "start or unlock a majority of the managers; if it is gone for good, stop the \
             survivors, compare them with this command, and start the most recent one with `swarmd \
             run --force-new-cluster`",
        )
    }

    /// Whether it has data of a volume.
    pub(super) fn returns(&self, volume: &str) -> bool {
        !self.kind.is_loss() && self.volumes.iter().any(|own| own == volume)
    }
}

/// Returns the losses, and then the points by volume and kind, the latest of each kind first.
pub(super) fn of(inventory: &Inventory) -> Vec<Point> {
    let mut points = lost_nodes(inventory);
    for volume in inventory.own_volumes() {
        for location in &volume.locations {
            points.extend(copy(inventory, volume, location));
        }
    }
    points.extend(inventory.own_removed().map(|volume| removed(inventory, volume)));
    for release in &inventory.releases {
        let ready = release.snapshots.iter().filter(|snapshot| snapshot.is_ready);
        points.extend(ready.filter_map(|ready| snapshot(inventory, release, ready)));
    }
    for repository in inventory.backups.keys() {
        points.extend(backups(inventory, repository));
    }

    // The sort is stable. Dates must not decide, because a node's clock may have been wrong.
    points.sort_by_key(|point| (!point.kind.is_loss(), point.volumes.first().cloned(), point.kind));
    points
}

fn lost_nodes(inventory: &Inventory) -> Vec<Point> {
    let nodes = inventory.lost_nodes().into_values();
    let point = |node: LostNode| {
        let name = node.name;
        let command = if inventory.awaits_cluster_recovery {
            "swarmctl cluster recover".to_owned()
        } else {
            format!("swarmctl node recover {name}")
        };
        let point = Point::new(Kind::LostNode, "", format!("node {name}"), command);
        Point { id: name, volumes: node.volumes, ..point }
            .with_note("start the machine if you can, which loses nothing")
    };
    nodes.map(point).collect()
}

/// Returns the point for a node's copy that tasks do not use.
fn copy(
    inventory: &Inventory,
    volume: &pb::LocalVolume,
    location: &pb::VolumeLocation,
) -> Option<Point> {
    let name = &volume.name;
    let node = inventory.node_name(location);
    let place = format!("node {node}");
    let in_use = || volume.locations.iter().filter(|other| is_in_use(other));
    // A standby that is known to be current takes over by itself.
    let is_stranded = in_use().any(|primary| !primary.node_is_up)
        && !volume.mirror.as_ref().is_some_and(|group| group.can_fail_over);

    let pin = || {
        let slot = if in_use().count() > 1 { " --slot N" } else { "" };
        let command = format!("swarmctl volume pin {name} {node}") + slot;
        Point::new(Kind::OtherCopy, name, place.clone(), command)
    };
    let point = match (replaced_volume(name), location.status()) {
        (Some(original), _) if volume.services.is_empty() => {
            replaced(inventory, original, name, place)
        }
        (_, Status::Standby) if is_stranded => {
            let command = format!("swarmctl volume promote {name} {node} --force");
            Point::new(Kind::Standby, name, place, command).with_note("may lack the latest writes")
        }
        (_, Status::Superseded) => pin().with_note("superseded"),
        (_, Status::Current) => pin().with_note("the current data, which no task uses"),
        (_, Status::Unclaimed) if in_use().next().is_some() => pin().with_note("left behind"),
        _ => return None,
    };
    Some(if location.node_is_up { point } else { point.with_note(NODE_IS_DOWN) })
}

/// Returns the point for the data that a restore, an undo or a move has kept in the volume `kept`.
fn replaced(inventory: &Inventory, original: &str, kept: &str, place: String) -> Point {
    let has_kept = |outcome: &pb::OperationOutcome| outcome.previous_volume == kept;
    let restore = inventory.operations.iter().find(|one| one.outcome.iter().any(has_kept));
    let undo = (inventory.releases.iter())
        .find(|release| release.restored_volumes.iter().any(|one| one.kept_volume == kept));
    let time_ns = restore.map(|one| one.created_at_ns).or(undo.map(|one| one.started_at_ns));

    // No command exchanges two volumes. The compose file keeps the volume's other settings.
    let point = Point::new(Kind::Replaced, original, place, "swarmctl compose up -d".to_owned());
    Point { id: kept.to_owned(), time_ns, ..point }
        .with_note(format!("first mount the volume with name: {kept} in the compose file"))
}

fn removed(inventory: &Inventory, volume: &pb::RemovedVolume) -> Point {
    let name = &volume.name;
    let id = format!("{:.12}", volume.id);
    let command = format!("swarmctl volume undelete {name} --id {id}");
    let point = Point::new(Kind::Removed, name, format!("node {}", volume.hostname), command);
    let point = Point { id, time_ns: Some(volume.removed_at_ns), ..point }
        .with_note(format!("kept until {}", time(volume.kept_until_ns)));

    let mut nodes = inventory.overview.nodes.iter();
    let is_up = nodes.any(|node| node.id == volume.node_id && node.state != "down");
    if is_up { point } else { point.with_note(NODE_IS_DOWN) }
}

/// Returns the point for a snapshot, unless no release from before it is kept.
fn snapshot(
    inventory: &Inventory,
    release: &pb::Release,
    snapshot: &pb::ReleaseSnapshot,
) -> Option<Point> {
    let is_before = |other: &&pb::Release| {
        let newest = if snapshot.outside_release { release.number } else { release.number - 1 };
        other.stack == release.stack
            && other.number <= newest
            && other.state() == pb::ReleaseState::Deployed
    };
    let target = inventory.releases.iter().find(is_before)?;

    let stack = &release.stack;
    let number = target.number;
    let id = format!("{:.12}", snapshot.id);
    let command =
        format!("swarmctl compose -p {stack} rollback --with-data --snapshot {id} {number}");

    let mut notes = vec![format!("also returns to release {number}")];
    notes.extend(Some(target.obstacle.clone()).filter(|obstacle| !obstacle.is_empty()));
    let mut nodes = inventory.overview.nodes.iter();
    if !nodes.any(|node| node.name == snapshot.hostname && node.state != "down") {
        notes.push(NODE_IS_DOWN.to_owned());
    }

    Some(Point {
        kind: Kind::Snapshot,
        id,
        volumes: snapshot.volumes.clone(),
        time_ns: Some(snapshot.captured_at_ns),
        place: format!("node {}", snapshot.hostname),
        notes,
        command,
    })
}

/// Returns the backups of a repository, the latest first.
fn backups(inventory: &Inventory, repository: &Repository) -> Vec<Point> {
    let Repository { volume, target, .. } = repository;
    let point = |flags: String| {
        let command = format!("swarmctl volume restore {volume} --target {target}") + &flags;
        Point::new(Kind::Backup, volume, format!("target {target}"), command)
    };

    let Some(Some(listing)) = inventory.backups.get(repository) else {
        let recorded = inventory.health.iter().find(|one| Repository::of(one) == *repository);
        let time_ns = recorded.map(|health| health.last_success_ns).filter(|at_ns| *at_ns != 0);
        let last = Point { time_ns, ..point(placement(inventory, repository, false)) };
        return vec![last.with_note("the repository was not read, and may have more")];
    };

    let describe = |backup: &pb::BackupSnapshot| {
        let id = format!("{:.8}", backup.id);
        let flags = format!(" --snapshot {id}{}", placement(inventory, repository, backup.dump));
        let notes = notes_of(backup, &listing.own_origin);
        Point { id, time_ns: Some(backup.time_ns), notes, ..point(flags) }
    };
    listing.backups.iter().rev().map(describe).collect()
}

/// Returns the flags that say which copy a restore replaces, and where. The user chooses the
/// values in capitals.
fn placement(inventory: &Inventory, repository: &Repository, is_dump: bool) -> String {
    let Repository { volume, slot, .. } = repository;
    let locations = inventory.volume(volume).map_or(&[][..], |volume| &volume.locations);
    let holder = locations.iter().find(|location| location.slots.contains(slot));
    let has_other_slots = locations.iter().flat_map(|at| &at.slots).any(|other| other != slot);

    let mut flags = String::new();
    if *slot > 1 || has_other_slots {
        flags += &format!(" --slot {slot}");
    }
    if is_dump {
        flags += " --as NAME";
    }
    match holder {
        Some(holder) if holder.node_is_up => flags,
        Some(holder) if !is_dump => {
            format!("{flags} --node NODE --abandon {}", inventory.node_name(holder))
        }
        _ => flags + " --node NODE",
    }
}

fn notes_of(backup: &pb::BackupSnapshot, own_origin: &str) -> Vec<String> {
    let of_origin = match origin(backup, own_origin) {
        "earlier copy" => Some("of an earlier copy"),
        "other" => Some("of another volume with this name"),
        _ => None,
    };
    let of_history = match backup.standing() {
        pb::SnapshotStanding::Ordinary => None,
        pb::SnapshotStanding::Restored => Some("the volume was last restored from it"),
        pb::SnapshotStanding::Doubted => Some("taken after the data had gone backwards"),
        pb::SnapshotStanding::Contested => Some("the last of one of two clusters"),
    };
    let of_content = backup.dump.then_some("a dump, which you load into the database yourself");
    [of_origin, of_history, of_content].into_iter().flatten().map(str::to_owned).collect()
}
