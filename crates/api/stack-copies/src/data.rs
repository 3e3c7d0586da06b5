//! Finds the backups that a copy starts from, and restores them under the copy's own names. It
//! reads the parent's repositories, and never its volumes.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Draft, Record, State, Step};
use control_base::crud;
use types::backup::label::TARGET;
use types::backup_failure::FailureCause;
use types::container::Mount;
use types::copies::NO_ROOM;
use types::operation::{OperationKind, Phase};
use types::{
    Entropy, NodeId, Operation, OperationId, Service, Timestamp, host_path, image_volume, seed,
};
use volume_claims::{FIRST_COPY, ImageData, named_volumes};
use volume_operations::{
    Copies, LastBackup, OperationRequest, RequestKind, RestoreRequest, setbacks,
};

use crate::{Result, refuse, services_of};

/// The template with which a mount gives each replica a volume of its own.
const SLOT_TEMPLATE: &str = "{{.Task.Slot}}";

/// The backup that one volume of a copy starts from.
#[derive(Debug, Clone)]
pub(crate) struct Source {
    /// The parent's volume.
    pub(crate) volume: String,
    /// The node that has it.
    pub(crate) home: NodeId,
    pub(crate) backup: LastBackup,
}

/// The sources of a copy, by the names of its own volumes.
pub(crate) type Sources = BTreeMap<String, Source>;

/// The backups of a parent.
pub(crate) struct Backups<'a> {
    state: &'a State,
    parent: &'a str,
    copies: Copies<'a>,
}

/// Returns the volume that a mount gives to the first replica.
pub(crate) fn first_volume(mount: &Mount) -> String {
    mount.source.replace(SLOT_TEMPLATE, "1")
}

/// Returns when the oldest of these backups was taken.
pub(crate) fn oldest(sources: &Sources) -> Timestamp {
    sources.values().map(|source| source.backup.time).min().unwrap_or_default()
}

impl<'a> Backups<'a> {
    pub(crate) fn of(state: &'a State, parent: &'a str) -> Self {
        Self { state, parent, copies: Copies::of(state) }
    }

    /// Returns the source for a mount of the parent, or `None` if its volume is not lasting data.
    pub(crate) fn of_mount(&self, mount: &Mount) -> Result<Option<Source>> {
        // The labels may be on only one of the mounts.
        let mounts: Vec<_> = services_of(self.state, self.parent)
            .flat_map(|service| named_volumes(&service.spec))
            .filter(|other| other.source == mount.source)
            .collect();

        let declines = mounts.iter().any(|mount| mount.volume_label(TARGET) == Some(""));
        let is_in_memory = mount.local_options().is_some_and(host_path::is_in_memory);
        let is_project_content = mounts.iter().all(|mount| mount.readonly)
            && mounts.iter().any(|mount| seed::parts(mount).is_some());
        if declines || is_in_memory || is_project_content {
            return Ok(None);
        }

        let volume = first_volume(mount);
        let shown = match mount.host_path() {
            Some(_) => format!("the host path at {} (volume {volume:?})", mount.target),
            None => format!("volume {volume:?}"),
        };
        self.source(&volume, &shown).map(Some)
    }

    /// Returns the sources for the image volumes of a service, whose copy is named `copy`. They may
    /// hold all the data of a directory that seems to be in another volume.
    pub(crate) fn of_image(&self, service: &Service, copy: &str) -> Result<Sources> {
        if types::members::is_member(&service.spec) && named_volumes(&service.spec).count() > 0 {
            return refuse(format!(
                "service {:?} is a set of members, whose data a copy cannot restore",
                service.name()
            ));
        }

        let prefix = image_volume::slot_prefix(service.name(), FIRST_COPY);
        let mut sources = Sources::new();
        for claim in self.state.claims_with_prefix(&prefix) {
            let Some(data) = ImageData::of(self.state, claim) else { continue };
            if !data.holds_files || data.declines_backup() {
                continue;
            }

            let path = data.path.as_deref().unwrap_or("a path");
            let shown = format!("the image's volume at {path} of service {:?}", service.name());
            let own_prefix = image_volume::slot_prefix(copy, FIRST_COPY);
            let own_name = claim.volume.replacen(&prefix, &own_prefix, 1);
            sources.insert(own_name, self.source(&claim.volume, &shown)?);
        }
        Ok(sources)
    }

    /// An empty database passes its health check, so a volume without a backup is refused.
    fn source(&self, volume: &str, shown: &str) -> Result<Source> {
        // Neither the last good backup nor a later one is known to be the application's data.
        let mut claims = self.state.claims_of(volume);
        if let Some(setback) = claims.find_map(|claim| setbacks::describe(self.state, claim)) {
            return refuse(setback.to_string());
        }

        let home = self.state.claims_of(volume).next().map(|claim| claim.node);
        let held = home
            .and_then(|node| self.copies.on(node).into_iter().find(|held| held.volume == volume));
        let backup = held.filter(|held| !held.is_backup_of_parent).and_then(|held| held.backup);

        match home.zip(backup) {
            Some((_, backup)) if backup.is_dump => refuse(format!(
                "{shown} has only a dump, from which a copy cannot start\nhint: back up its files"
            )),
            Some((home, backup)) => Ok(Source { volume: volume.to_owned(), home, backup }),
            None => refuse(format!(
                "{shown} has no backup\nhint: run `swarmctl volume backup {volume}`, or give it \
                 `x-backup: false` if it may start empty"
            )),
        }
    }
}

/// Starts a restore for each source. The rules of restores refuse a name that exists anywhere.
pub(crate) fn restore(
    draft: &mut Draft,
    parent: &str,
    sources: &Sources,
    entropy: &mut dyn Entropy,
) -> Result<()> {
    let nodes = crate::nodes::choose(draft.state(), parent, sources).or_else(refuse)?;
    for (name, Source { volume, backup, .. }) in sources {
        let request = OperationRequest {
            volume: volume.clone(),
            slot: Some(backup.slot),
            target: Some(backup.target.clone()),
            kind: RequestKind::Restore(RestoreRequest {
                snapshot: backup.snapshot.clone(),
                new_name: Some(name.clone()),
                node: nodes.get(name).copied(),
                abandoned: None,
            }),
        };

        let started =
            volume_operations::start(draft.state(), OperationId::random(entropy), request);
        draft.add(Step::together(started.map_err(control::volume::backup::refused)?))?;
    }
    Ok(())
}

/// How far the restores of a copy are.
#[derive(Debug)]
pub(crate) enum Progress<'a> {
    Running,
    Done,
    /// This volume will not be restored. Its operation may have been deleted since.
    Failed {
        volume: &'a str,
        operation: Option<&'a Operation>,
    },
}

/// Only a finished restore gives a new volume its claim, so the claims tell the progress.
pub(crate) fn progress<'a>(state: &'a State, volumes: &'a BTreeSet<String>) -> Progress<'a> {
    let mut progress = Progress::Done;
    for volume in volumes.iter().filter(|volume| state.claim(volume, FIRST_COPY).is_none()) {
        let operation = latest_restore(state, volume);
        if operation.is_some_and(|op| op.phase < Phase::Done && !state.is_node_lost(op.node)) {
            progress = Progress::Running;
        } else {
            return Progress::Failed { volume, operation };
        }
    }
    progress
}

/// Says why a restore has [failed](Progress::Failed). The node's message may quote the location of
/// the target, so only the operation has it.
pub(crate) fn explain_failure(volume: &str, operation: Option<&Operation>) -> String {
    let Some(operation) = operation else {
        return format!("volume {volume:?} was not restored");
    };
    let source = match &operation.work {
        OperationKind::Restore(restore) => restore.source.as_str(),
        _ => volume,
    };

    let message = &operation.outcome.message;
    let cause = if operation.is_active() {
        Some(FailureCause::NodeDown.describe())
    } else if message.contains(NO_ROOM) {
        Some(NO_ROOM)
    } else {
        FailureCause::of(message).map(FailureCause::describe)
    };
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    format!("the backup of volume {source:?} could not be restored{cause}")
}

/// Cancels the restores of these volumes that still run. A client that follows one of them learns
/// of the cause only from its message.
pub(crate) fn cancel_restores(
    draft: &mut Draft,
    volumes: &BTreeSet<String>,
    cause: &str,
) -> Result<()> {
    let state = draft.state().clone();
    let restores = volumes.iter().filter_map(|volume| latest_restore(&state, volume));
    restores
        .filter_map(|restore| volume_operations::cancel_because(&state, restore, cause).ok())
        .try_for_each(|cancel| crud::run(draft, cancel))
}

/// Returns the last operation that fills a volume. An earlier copy may have had the same name.
pub(crate) fn latest_restore<'a>(state: &'a State, volume: &str) -> Option<&'a Operation> {
    let operations = state.operations().iter().map(|operation| &**operation);
    operations
        .filter(|operation| operation.volume == volume && operation.work.replaces_data())
        .max_by_key(|operation| operation.meta.created_at)
}
