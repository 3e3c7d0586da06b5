//! Backup targets and volume operations, as they are stored and sent to nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use types::backup::{Method, Retention};
use types::id::ReleaseId;
use types::local_snapshot::{LocalSnapshot, SnapshotRestore};
use types::operation::{Integrity, Move, OperationKind, OperationOutcome, Phase, Restore, Verify};
use types::removal::Undelete;
use types::writer::ServiceImage;
use types::{Annotations, NodeId, Operation, OperationId, SecretBytes, Target, TargetId};

use super::data_history;
use super::removal::{read_removal, removal};
use crate::record::field::{
    RecordError, Result, id, id_bytes, meta, optional_id, optional_id_bytes, read_meta,
};
use crate::swarm::v1::backup_work::Method as MethodRecord;
use crate::swarm::v1::operation_work::Kind;
use crate::swarm::v1::{self, OperationPhase, RepositoryIntegrity};

/// Writes the credentials of a target.
pub fn credentials(target: &Target) -> Vec<v1::TargetCredential> {
    let convert = |(name, value): (&String, &SecretBytes)| v1::TargetCredential {
        name: name.clone(),
        value: Bytes::copy_from_slice(value.expose()),
    };
    target.credentials.iter().map(convert).collect()
}

/// Reads the credentials of a target.
pub fn read_credentials(all: &[v1::TargetCredential]) -> BTreeMap<String, SecretBytes> {
    let convert = |c: &v1::TargetCredential| (c.name.clone(), SecretBytes::new(&c.value[..]));
    all.iter().map(convert).collect()
}

/// The settings of a target without its credentials and its password.
pub fn public_settings(target: &Target) -> v1::TargetSettings {
    v1::TargetSettings {
        name: target.name().to_owned(),
        location: target.location.clone(),
        credentials: Vec::new(),
        password: Bytes::new(),
        cron: target.cron.clone(),
        check_cron: target.check_cron.clone(),
        time_zone: target.time_zone.clone(),
        retention: target.retention.to_string(),
        floor: target.floor.map(|floor| floor.to_string()).unwrap_or_default(),
        has_cluster_state: target.has_cluster_state,
        confirmed: target.is_confirmed,
        read_only: target.is_read_only,
        default_since_ns: target.default_since.0,
    }
}

pub(crate) fn target(target: &Target) -> v1::TargetRecord {
    v1::TargetRecord {
        id: id_bytes(target.id.to_bytes()),
        meta: meta(&target.meta),
        settings: Some(v1::TargetSettings {
            credentials: credentials(target),
            password: Bytes::copy_from_slice(target.password.expose()),
            ..public_settings(target)
        }),
    }
}

pub(crate) fn read_target(record: v1::TargetRecord) -> Result<Target> {
    let settings = record.settings.ok_or(RecordError::Unknown("settings"))?;
    Ok(Target {
        id: id("id", &record.id, TargetId::from_bytes)?,
        meta: read_meta(record.meta)?,
        annotations: Annotations::named(settings.name),
        location: settings.location,
        credentials: read_credentials(&settings.credentials),
        password: SecretBytes::new(&settings.password[..]),
        cron: settings.cron,
        check_cron: settings.check_cron,
        time_zone: settings.time_zone,
        retention: read_retention(&settings.retention)?,
        floor: match settings.floor.as_str() {
            "" => None,
            text => Some(read_retention(text)?),
        },
        has_cluster_state: settings.has_cluster_state,
        is_confirmed: settings.confirmed,
        is_read_only: settings.read_only,
        default_since: types::Timestamp(settings.default_since_ns),
    })
}

fn read_retention(text: &str) -> Result<Retention> {
    text.parse().map_err(|_| RecordError::Unknown("retention"))
}

impl From<&Operation> for v1::OperationRecord {
    fn from(operation: &Operation) -> Self {
        Self {
            id: id_bytes(operation.id.to_bytes()),
            meta: meta(&operation.meta),
            volume: operation.volume.clone(),
            slot: operation.slot,
            node_id: id_bytes(operation.node.to_bytes()),
            target: operation.target.clone(),
            work: Some(v1::OperationWork { kind: Some(work(&operation.work)) }),
            phase: OperationPhase::from(operation.phase).into(),
            outcome: Some((&operation.outcome).into()),
            removal: match &operation.work {
                OperationKind::Removal(work) => Some(removal(work)),
                OperationKind::Undelete(work) => Some(removal(&work.displaced)),
                _ => None,
            },
        }
    }
}

impl TryFrom<v1::OperationRecord> for Operation {
    type Error = RecordError;

    fn try_from(record: v1::OperationRecord) -> Result<Self> {
        let phase = OperationPhase::try_from(record.phase);
        let kind = record.work.and_then(|work| work.kind);
        Ok(Self {
            id: id("id", &record.id, OperationId::from_bytes)?,
            meta: read_meta(record.meta)?,
            volume: record.volume,
            slot: record.slot,
            node: id("node_id", &record.node_id, NodeId::from_bytes)?,
            target: record.target,
            work: read_work(kind.ok_or(RecordError::Unknown("work"))?, record.removal)?,
            phase: phase.map_err(|_| RecordError::Unknown("phase"))?.into(),
            outcome: record.outcome.unwrap_or_default().into(),
        })
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn work(work: &OperationKind) -> Kind {
    match work {
        OperationKind::Check => Kind::Check(true),
        OperationKind::List => Kind::List(true),
        OperationKind::Removal(_) => Kind::Remove(true),
        OperationKind::Undelete(undelete) => Kind::Undelete(v1::UndeleteWork {
            removal_id: id_bytes(undelete.removal.to_bytes()),
            displaced_id: id_bytes(undelete.displaced_id.to_bytes()),
        }),
        OperationKind::Verify(Verify::Repository { part }) => Kind::CheckPart(*part),
        OperationKind::Verify(Verify::Snapshot { prefix }) => Kind::VerifySnapshot(prefix.clone()),
        OperationKind::Backup { method, retention } => {
            let (method, service, timeout) = match method {
                Method::Snapshot(pause) => (MethodRecord::SnapshotMs(millis(*pause)), "", None),
                Method::Live => (MethodRecord::Live(true), "", None),
                Method::Command { service, line, timeout } => {
                    (MethodRecord::Command(line.clone()), &**service, *timeout)
                }
            };
            Kind::Backup(v1::BackupWork {
                method: Some(method),
                service: service.to_owned(),
                timeout_ms: timeout.map(millis),
                retention: retention.map(|kept| kept.to_string()).unwrap_or_default(),
            })
        }
        OperationKind::Restore(restore) => Kind::Restore(v1::RestoreWork {
            source: restore.source.clone(),
            source_slot: restore.source_slot,
            snapshot: restore.snapshot.clone(),
            abandoned_node_id: optional_id_bytes(restore.abandoned.map(NodeId::to_bytes)),
        }),
        OperationKind::LocalSnapshot(snapshot) => Kind::LocalSnapshot(local_snapshot(snapshot)),
        OperationKind::SnapshotRestore(restore) => Kind::SnapshotRestore(v1::SnapshotRestoreWork {
            release_id: id_bytes(restore.release.to_bytes()),
            snapshot_id: id_bytes(restore.snapshot.to_bytes()),
        }),
        OperationKind::Move(moved) => {
            let claims = moved.claims.iter().cloned();
            let claims = claims.map(|(volume, slot)| v1::MovedClaim { volume, slot });
            Kind::Relocate(v1::MoveWork {
                source_node_id: id_bytes(moved.from.to_bytes()),
                claims: claims.collect(),
            })
        }
    }
}

fn read_work(kind: Kind, removal: Option<v1::RemovalRecord>) -> Result<OperationKind> {
    Ok(match kind {
        Kind::Check(_) => OperationKind::Check,
        Kind::List(_) => OperationKind::List,
        Kind::Remove(_) => OperationKind::Removal(Box::new(read_removal(removal)?)),
        Kind::Undelete(record) => OperationKind::Undelete(Box::new(Undelete {
            removal: id("removal_id", &record.removal_id, OperationId::from_bytes)?,
            displaced_id: id("displaced_id", &record.displaced_id, OperationId::from_bytes)?,
            displaced: read_removal(removal)?,
        })),
        Kind::CheckPart(part) => OperationKind::Verify(Verify::Repository { part }),
        Kind::VerifySnapshot(prefix) => OperationKind::Verify(Verify::Snapshot { prefix }),
        Kind::Backup(backup) => OperationKind::Backup {
            method: match backup.method.ok_or(RecordError::Unknown("method"))? {
                MethodRecord::SnapshotMs(ms) => Method::Snapshot(Duration::from_millis(ms)),
                MethodRecord::Live(_) => Method::Live,
                MethodRecord::Command(line) => Method::Command {
                    service: backup.service,
                    line,
                    timeout: backup.timeout_ms.map(Duration::from_millis),
                },
            },
            retention: match backup.retention.as_str() {
                "" => None,
                text => Some(read_retention(text)?),
            },
        },
        Kind::Restore(restore) => {
            let abandoned = &restore.abandoned_node_id;
            OperationKind::Restore(Restore {
                abandoned: optional_id("abandoned_node_id", abandoned, NodeId::from_bytes)?,
                source: restore.source,
                source_slot: restore.source_slot,
                snapshot: restore.snapshot,
            })
        }
        Kind::LocalSnapshot(record) => OperationKind::LocalSnapshot(read_local_snapshot(record)?),
        Kind::SnapshotRestore(record) => OperationKind::SnapshotRestore(SnapshotRestore {
            release: id("release_id", &record.release_id, ReleaseId::from_bytes)?,
            snapshot: id("snapshot_id", &record.snapshot_id, OperationId::from_bytes)?,
        }),
        Kind::Relocate(moved) => OperationKind::Move(Move {
            from: id("source_node_id", &moved.source_node_id, NodeId::from_bytes)?,
            claims: (moved.claims.into_iter().map(|c| (c.volume, c.slot))).collect(),
        }),
    })
}

fn local_snapshot(snapshot: &LocalSnapshot) -> v1::LocalSnapshotWork {
    let LocalSnapshot {
        release,
        images,
        volumes,
        captured_at,
        is_outside_release,
        earlier_attempts,
        is_required,
    } = snapshot.clone();
    v1::LocalSnapshotWork {
        release_id: id_bytes(release.to_bytes()),
        images: images
            .into_iter()
            .map(|(service, image)| v1::SnapshotImage { service, image })
            .collect(),
        volumes: volumes
            .into_iter()
            .map(|(volume, slot)| v1::MovedClaim { volume, slot })
            .collect(),
        captured_at_ns: captured_at.map(|time| time.0),
        outside_release: is_outside_release,
        required: is_required,
        earlier_attempts_ns: earlier_attempts.into_iter().map(|time| time.0).collect(),
    }
}

fn read_local_snapshot(record: v1::LocalSnapshotWork) -> Result<LocalSnapshot> {
    Ok(LocalSnapshot {
        release: id("release_id", &record.release_id, ReleaseId::from_bytes)?,
        images: record.images.into_iter().map(|entry| (entry.service, entry.image)).collect(),
        volumes: record.volumes.into_iter().map(|claim| (claim.volume, claim.slot)).collect(),
        captured_at: record.captured_at_ns.map(types::Timestamp),
        is_outside_release: record.outside_release,
        is_required: record.required,
        earlier_attempts: record.earlier_attempts_ns.into_iter().map(types::Timestamp).collect(),
    })
}

impl From<ServiceImage> for v1::SnapshotImage {
    fn from(ServiceImage { service, image }: ServiceImage) -> Self {
        Self { service, image }
    }
}

impl From<v1::SnapshotImage> for ServiceImage {
    fn from(v1::SnapshotImage { service, image }: v1::SnapshotImage) -> Self {
        Self { service, image }
    }
}

impl From<Phase> for OperationPhase {
    fn from(phase: Phase) -> Self {
        match phase {
            Phase::Assigned => Self::Assigned,
            Phase::Running => Self::Running,
            Phase::Stopping => Self::Stopping,
            Phase::Swapping => Self::Swapping,
            Phase::Done => Self::Done,
            Phase::Failed => Self::Failed,
        }
    }
}

impl From<OperationPhase> for Phase {
    fn from(phase: OperationPhase) -> Self {
        match phase {
            OperationPhase::Assigned => Self::Assigned,
            OperationPhase::Running => Self::Running,
            OperationPhase::Stopping => Self::Stopping,
            OperationPhase::Swapping => Self::Swapping,
            OperationPhase::Done => Self::Done,
            OperationPhase::Failed => Self::Failed,
        }
    }
}

impl From<Integrity> for RepositoryIntegrity {
    fn from(integrity: Integrity) -> Self {
        match integrity {
            Integrity::Unknown => Self::Unknown,
            Integrity::Intact => Self::Intact,
            Integrity::Repaired => Self::Repaired,
            Integrity::Damaged => Self::Damaged,
        }
    }
}

impl From<RepositoryIntegrity> for Integrity {
    fn from(integrity: RepositoryIntegrity) -> Self {
        match integrity {
            RepositoryIntegrity::Unknown => Self::Unknown,
            RepositoryIntegrity::Intact => Self::Intact,
            RepositoryIntegrity::Repaired => Self::Repaired,
            RepositoryIntegrity::Damaged => Self::Damaged,
        }
    }
}

impl From<&OperationOutcome> for v1::OperationOutcome {
    fn from(outcome: &OperationOutcome) -> Self {
        Self {
            integrity: RepositoryIntegrity::from(outcome.integrity).into(),
            message: outcome.message.clone(),
            snapshots: outcome.snapshots.iter().map(Into::into).collect(),
            history: data_history::report(&outcome.history),
            previous_volume: outcome.previous.clone(),
            in_use: outcome.is_in_use,
            repositories: outcome.repositories.clone(),
            paused_ms: outcome.paused_millis,
            copied_bytes: outcome.copied_bytes,
            total_bytes: outcome.total_bytes,
        }
    }
}

impl From<v1::OperationOutcome> for OperationOutcome {
    fn from(outcome: v1::OperationOutcome) -> Self {
        Self {
            integrity: outcome.integrity().into(),
            message: outcome.message,
            snapshots: outcome.snapshots.into_iter().map(Into::into).collect(),
            history: data_history::read_report(outcome.history.unwrap_or_default()),
            previous: outcome.previous_volume,
            is_in_use: outcome.in_use,
            repositories: outcome.repositories,
            paused_millis: outcome.paused_ms,
            copied_bytes: outcome.copied_bytes,
            total_bytes: outcome.total_bytes,
        }
    }
}
