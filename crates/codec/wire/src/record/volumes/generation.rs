//! Copy records, as managers and nodes store and exchange them.
//!
//! A copy record says which generation of a volume's data a node knows of, and which node holds it.

use types::NodeId;
use types::generation::{CopyRecord, CopyRecords};

use crate::record::field::{Result, id, id_bytes};
use crate::swarm::v1;

/// Writes copy records.
pub fn records(all: &CopyRecords) -> Vec<v1::CopyRecord> {
    let convert = |((volume, slot), record): (&(String, u64), &CopyRecord)| v1::CopyRecord {
        volume: volume.clone(),
        slot: *slot,
        generation: record.generation,
        holder_id: id_bytes(record.holder.to_bytes()),
        current: record.is_current,
        origin: record.origin.clone(),
        resumed_in: record.resumed_in,
    };
    all.iter().map(convert).collect()
}

/// Reads copy records.
///
/// # Errors
/// If a node ID is invalid.
pub fn read_records(all: impl IntoIterator<Item = v1::CopyRecord>) -> Result<CopyRecords> {
    let convert = |stored: v1::CopyRecord| {
        let record = CopyRecord {
            generation: stored.generation,
            holder: id("holder_id", &stored.holder_id, NodeId::from_bytes)?,
            is_current: stored.current,
            origin: stored.origin,
            resumed_in: stored.resumed_in,
        };
        Ok(((stored.volume, stored.slot), record))
    };
    all.into_iter().map(convert).collect()
}
