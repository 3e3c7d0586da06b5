//! Replication groups, as they are stored and exchanged with nodes.
//!
//! A group is a device that replicates volumes from a primary node to a standby. The leader sends
//! each node an *order* with the group's spec, and the node reports the state of its copy.

use types::id::ReplicationGroupId;
use types::replication::{
    CopyReport, Device, DiskState, GroupPhase, GroupSpec, LinkState, Member, MemberStage,
    NodeReport, Order, ReplicationGroup, Usage,
};
use types::{NodeId, SecretBytes, Timestamp};

use crate::record::field::{
    RecordError, Result, id, id_bytes, meta, optional_id, optional_id_bytes, read_meta,
};
use crate::swarm::v1;

/// Converts an enum in both directions. Reading rejects every other number.
macro_rules! conversions {
    (
        $type:ident as $stored:ident, $read:ident, $field:literal: $($variant:ident)+
        $(; $alias:ident as $target:ident)?
    ) => {
        impl From<$type> for v1::$stored {
            fn from(value: $type) -> Self {
                match value {
                    $($type::$variant => Self::$variant,)+
                    $($type::$alias => Self::$target,)?
                }
            }
        }

        fn $read(number: i32) -> Result<$type> {
            match v1::$stored::try_from(number) {
                $(Ok(v1::$stored::$variant) => Ok($type::$variant),)+
                _ => Err(RecordError::Unknown($field)),
            }
        }
    };
}

conversions!(GroupPhase as MirrorPhase, read_phase, "phase":
    Creating Paired Switching Fencing Isolating Alone Syncing Confirming Deleting);
// `Precopying` is stored as `Joining` with a flag.
conversions!(MemberStage as MemberStage, read_stage, "stage":
    Joining Importing Active Leaving Exporting Exported Removing; Precopying as Joining);
conversions!(LinkState as LinkState, read_link, "link":
    StandAlone Connecting Connected Resyncing Verifying);
conversions!(DiskState as DiskState, read_disk, "disk":
    Unknown Diskless Inconsistent Outdated Consistent UpToDate);

pub(crate) fn replication_group(group: &ReplicationGroup) -> v1::MirrorRecord {
    v1::MirrorRecord {
        id: id_bytes(group.id.to_bytes()),
        meta: meta(&group.meta),
        spec: Some(spec(&group.spec)),
        secret: group.secret.expose().to_vec().into(),
        epoch: group.epoch,
        since_ns: group.since.0,
        degraded_at_ns: group.degraded_at.0,
        destination_id: optional_id_bytes(group.destination.map(NodeId::to_bytes)),
        verified_at_ns: group.verified_at.0,
        differing_bytes: group.differing_bytes,
    }
}

pub(crate) fn read_group(record: v1::MirrorRecord) -> Result<ReplicationGroup> {
    Ok(ReplicationGroup {
        id: id("id", &record.id, ReplicationGroupId::from_bytes)?,
        meta: read_meta(record.meta)?,
        spec: read_spec(record.spec)?,
        secret: SecretBytes::new(&*record.secret),
        epoch: record.epoch,
        since: Timestamp(record.since_ns),
        degraded_at: Timestamp(record.degraded_at_ns),
        destination: optional_id("destination_id", &record.destination_id, NodeId::from_bytes)?,
        verified_at: Timestamp(record.verified_at_ns),
        differing_bytes: record.differing_bytes,
    })
}

/// Converts a spec.
pub fn spec(spec: &GroupSpec) -> v1::MirrorSpec {
    let member = |(volume, member): (&String, &Member)| v1::MirrorMember {
        volume: volume.clone(),
        size_bytes: member.size,
        stage: v1::MemberStage::from(member.stage).into(),
        grows: member.grows,
        precopies: member.stage == MemberStage::Precopying,
    };
    v1::MirrorSpec {
        term: spec.term,
        index: spec.index,
        phase: v1::MirrorPhase::from(spec.phase).into(),
        primary_id: id_bytes(spec.primary.to_bytes()),
        standby_id: optional_id_bytes(spec.standby.map(NodeId::to_bytes)),
        size_bytes: spec.size,
        usable_size_bytes: spec.usable_size,
        reset_term: spec.reset_term,
        forced: spec.is_forced,
        verifying: spec.is_verifying,
        volumes: spec.volumes.iter().map(member).collect(),
    }
}

/// Reads a spec.
///
/// # Errors
/// If it is missing, or has an invalid ID or an unknown value.
pub fn read_spec(record: Option<v1::MirrorSpec>) -> Result<GroupSpec> {
    let record = record.ok_or(RecordError::Unknown("spec"))?;
    let member = |one: v1::MirrorMember| {
        let stage = match read_stage(one.stage)? {
            MemberStage::Joining if one.precopies => MemberStage::Precopying,
            stage => stage,
        };
        Ok((one.volume, Member { size: one.size_bytes, stage, grows: one.grows }))
    };

    Ok(GroupSpec {
        term: record.term,
        index: record.index,
        phase: read_phase(record.phase)?,
        primary: id("primary_id", &record.primary_id, NodeId::from_bytes)?,
        standby: optional_id("standby_id", &record.standby_id, NodeId::from_bytes)?,
        size: record.size_bytes,
        usable_size: record.usable_size_bytes,
        reset_term: record.reset_term,
        is_forced: record.forced,
        is_verifying: record.verifying,
        volumes: (record.volumes.into_iter().map(member)).collect::<Result<_>>()?,
    })
}

/// Converts an order.
pub fn order(order: &Order) -> v1::MirrorOrder {
    v1::MirrorOrder {
        mirror_id: id_bytes(order.id.to_bytes()),
        spec: Some(spec(&order.spec)),
        secret: order.secret.expose().to_vec().into(),
        obsolete: order.is_obsolete,
        known_sequence: order.known_sequence,
        invalidate: order.must_invalidate,
    }
}

/// Reads an order.
///
/// # Errors
/// See [`read_spec`].
pub fn read_order(message: v1::MirrorOrder) -> Result<Order> {
    Ok(Order {
        id: id("mirror_id", &message.mirror_id, ReplicationGroupId::from_bytes)?,
        spec: read_spec(message.spec)?,
        secret: SecretBytes::new(&*message.secret),
        is_obsolete: message.obsolete,
        known_sequence: message.known_sequence,
        must_invalidate: message.invalidate,
    })
}

/// Converts a node's report.
pub fn report(report: &NodeReport) -> v1::MirrorReport {
    v1::MirrorReport {
        epoch: report.epoch,
        unsupported: report.unsupported.clone(),
        free_bytes: report.free_bytes,
        room_bytes: report.room_bytes,
        copies: report.copies.iter().map(copy).collect(),
    }
}

/// Reads a node's report.
///
/// # Errors
/// See [`read_spec`].
pub fn read_report(record: v1::MirrorReport) -> Result<NodeReport> {
    Ok(NodeReport {
        epoch: record.epoch,
        unsupported: record.unsupported,
        free_bytes: record.free_bytes,
        room_bytes: record.room_bytes,
        copies: (record.copies.into_iter().map(read_copy)).collect::<Result<_>>()?,
    })
}

fn copy((group, copy): (&ReplicationGroupId, &CopyReport)) -> v1::MirrorCopyReport {
    v1::MirrorCopyReport {
        mirror_id: id_bytes(group.to_bytes()),
        spec: Some(spec(&copy.spec)),
        size_bytes: copy.size,
        device: copy.device.map(|device| v1::MirrorDevice {
            primary: device.is_primary,
            link: v1::LinkState::from(device.link).into(),
            disk: v1::DiskState::from(device.disk).into(),
            peer_disk: v1::DiskState::from(device.peer_disk).into(),
            frozen: device.is_frozen,
            percent: device.percent,
        }),
        may_resync: copy.may_resync,
        refused: copy.is_refused,
        mounted: copy.is_mounted,
        finished: copy.finished.iter().cloned().collect(),
        differing_bytes: copy.differing_bytes,
        error: copy.error.clone(),
        used_bytes: copy.usage.used,
        rise_bytes: copy.usage.rise,
        needed_bytes: copy.usage.needed,
        sequence: copy.sequence,
        restored: copy.is_restored,
        damaged: copy.is_damaged,
    }
}

fn read_copy(record: v1::MirrorCopyReport) -> Result<(ReplicationGroupId, CopyReport)> {
    let group = id("mirror_id", &record.mirror_id, ReplicationGroupId::from_bytes)?;
    let copy = CopyReport {
        spec: read_spec(record.spec)?,
        size: record.size_bytes,
        device: record.device.map(read_device).transpose()?,
        may_resync: record.may_resync,
        is_refused: record.refused,
        is_mounted: record.mounted,
        finished: record.finished.into_iter().collect(),
        differing_bytes: record.differing_bytes,
        error: record.error,
        usage: Usage {
            used: record.used_bytes,
            rise: record.rise_bytes,
            needed: record.needed_bytes,
        },
        sequence: record.sequence,
        is_restored: record.restored,
        is_damaged: record.damaged,
    };
    Ok((group, copy))
}

fn read_device(record: v1::MirrorDevice) -> Result<Device> {
    Ok(Device {
        is_primary: record.primary,
        link: read_link(record.link)?,
        disk: read_disk(record.disk)?,
        peer_disk: read_disk(record.peer_disk)?,
        is_frozen: record.frozen,
        percent: record.percent,
    })
}
