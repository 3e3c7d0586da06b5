//! The stored form of volume claims and inventories.

use types::claim::{AbandonedCopy, FormerWriter, VolumePolicy};
use types::generation::{Generation, ReportedGenerations};
use types::writer::Writer;
use types::{Claim, ClaimId, Inventory, NodeId, Timestamp};

use super::generation::{read_records, records};
use super::{data_history, replication};
use crate::record::field::{Result, column, id, id_bytes, ids, meta, read_meta};
use crate::swarm::v1;

pub(crate) fn claim(claim: &Claim) -> v1::ClaimRecord {
    v1::ClaimRecord {
        id: id_bytes(claim.id.to_bytes()),
        meta: meta(&claim.meta),
        volume: claim.volume.clone(),
        slot: claim.slot,
        node_id: id_bytes(claim.node.to_bytes()),
        pinned: claim.pinned,
        created: claim.created,
        left_on_ids: column(claim.left_on.iter().map(|node| node.to_bytes())),
        left_by: claim.left_by.clone().unwrap_or_default(),
        former_writers: claim.former_writers.iter().cloned().map(Into::into).collect(),
        generation: claim.generation.number,
        origin: claim.generation.origin.clone(),
        epoch: claim.generation.epoch,
        writers: claim.writers.iter().cloned().map(Into::into).collect(),
        abandoned: claim.abandoned.iter().map(write_abandoned).collect(),
        history: data_history::history(&claim.history),
    }
}

pub(crate) fn read_claim(record: v1::ClaimRecord) -> Result<Claim> {
    Ok(Claim {
        id: id("id", &record.id, ClaimId::from_bytes)?,
        meta: read_meta(record.meta)?,
        volume: record.volume,
        slot: record.slot,
        node: id("node_id", &record.node_id, NodeId::from_bytes)?,
        pinned: record.pinned,
        created: record.created,
        left_on: ids("left_on_ids", &record.left_on_ids, NodeId::from_bytes)?,
        left_by: Some(record.left_by).filter(|service| !service.is_empty()),
        former_writers: record.former_writers.into_iter().map(Into::into).collect(),
        generation: Generation {
            number: record.generation,
            origin: record.origin,
            epoch: record.epoch,
        },
        writers: record.writers.into_iter().map(Into::into).collect(),
        abandoned: record.abandoned.iter().map(read_abandoned).collect::<Result<_>>()?,
        history: data_history::read_history(record.history.unwrap_or_default()),
    })
}

fn write_abandoned(copy: &AbandonedCopy) -> v1::AbandonedCopyRecord {
    v1::AbandonedCopyRecord {
        node_id: id_bytes(copy.node.to_bytes()),
        backup_time_ns: copy.backup_time.0,
    }
}

fn read_abandoned(record: &v1::AbandonedCopyRecord) -> Result<AbandonedCopy> {
    Ok(AbandonedCopy {
        node: id("abandoned.node_id", &record.node_id, NodeId::from_bytes)?,
        backup_time: Timestamp(record.backup_time_ns),
    })
}

impl From<Writer> for v1::WriterRecord {
    fn from(writer: Writer) -> Self {
        Self {
            service: writer.service,
            image: writer.image,
            started_at_ns: writer.started_at.0,
            task_created_at_ns: writer.task_created_at.0,
            has_run: writer.has_run,
        }
    }
}

impl From<v1::WriterRecord> for Writer {
    fn from(record: v1::WriterRecord) -> Self {
        Self {
            service: record.service,
            image: record.image,
            started_at: Timestamp(record.started_at_ns),
            task_created_at: Timestamp(record.task_created_at_ns),
            has_run: record.has_run,
        }
    }
}

impl From<FormerWriter> for v1::FormerWriter {
    fn from(writer: FormerWriter) -> Self {
        let FormerWriter { stack, service, image, source, host_path } = writer;
        Self { stack, service, image, source, host_path }
    }
}

impl From<v1::FormerWriter> for FormerWriter {
    fn from(writer: v1::FormerWriter) -> Self {
        let v1::FormerWriter { stack, service, image, source, host_path } = writer;
        Self { stack, service, image, source, host_path }
    }
}

pub(crate) fn inventory(inventory: &Inventory) -> v1::InventoryRecord {
    let paths = |is_found: bool| {
        let matching = inventory.paths.iter().filter(|(_, has_files)| **has_files == is_found);
        matching.map(|(path, _)| path.clone()).collect()
    };

    v1::InventoryRecord {
        node_id: id_bytes(inventory.id.to_bytes()),
        meta: meta(&inventory.meta),
        local: inventory.local.iter().cloned().collect(),
        shared: inventory.shared.iter().cloned().collect(),
        empty: inventory.empty.iter().cloned().collect(),
        unnamed: inventory.unnamed.iter().cloned().collect(),
        network_mounts: inventory.network_mounts.iter().cloned().collect(),
        found_paths: paths(true),
        missing_paths: paths(false),
        disk_full: inventory.is_disk_full,
        copies: records(&inventory.generations.records),
        epoch: inventory.generations.epoch,
        in_use: inventory.generations.in_use.iter().cloned().collect(),
        last_writes: inventory
            .generations
            .last_writes
            .iter()
            .map(|(volume, time)| v1::LastWrite { volume: volume.clone(), time_ns: time.0 })
            .collect(),
        mirrors: (inventory.replication != <_>::default())
            .then(|| replication::report(&inventory.replication)),
    }
}

pub(crate) fn read_inventory(record: v1::InventoryRecord) -> Result<Inventory> {
    let found = record.found_paths.into_iter().map(|path| (path, true));
    let missing = record.missing_paths.into_iter().map(|path| (path, false));

    Ok(Inventory {
        id: id("node_id", &record.node_id, NodeId::from_bytes)?,
        meta: read_meta(record.meta)?,
        local: record.local.into_iter().collect(),
        shared: record.shared.into_iter().collect(),
        empty: record.empty.into_iter().collect(),
        unnamed: record.unnamed.into_iter().collect(),
        network_mounts: record.network_mounts.into_iter().collect(),
        paths: found.chain(missing).collect(),
        is_disk_full: record.disk_full,
        generations: ReportedGenerations {
            epoch: record.epoch,
            records: read_records(record.copies)?,
            in_use: record.in_use.into_iter().collect(),
            last_writes: record
                .last_writes
                .into_iter()
                .map(|write| (write.volume, Timestamp(write.time_ns)))
                .collect(),
        },
        replication: replication::read_report(record.mirrors.unwrap_or_default())?,
    })
}

impl From<VolumePolicy> for v1::VolumePolicy {
    fn from(policy: VolumePolicy) -> Self {
        match policy {
            VolumePolicy::Warn => Self::Warn,
            VolumePolicy::Pin => Self::Pin,
        }
    }
}

impl From<v1::VolumePolicy> for VolumePolicy {
    fn from(policy: v1::VolumePolicy) -> Self {
        match policy {
            v1::VolumePolicy::Warn => Self::Warn,
            v1::VolumePolicy::Pin => Self::Pin,
        }
    }
}
