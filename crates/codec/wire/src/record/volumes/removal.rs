//! The stored form of removed volumes.

use std::time::Duration;

use types::Timestamp;
use types::id::StackId;
use types::removal::{Removal, SpareState};

use super::claim::{claim, read_claim};
use crate::record::field::{RecordError, Result, optional_id, optional_id_bytes};
use crate::swarm::v1::RemovalRecord;
use crate::swarm::v1::removal_record::Spare;

pub(super) fn removal(removal: &Removal) -> RemovalRecord {
    RemovalRecord {
        user: removal.user.clone(),
        stack_id: optional_id_bytes(removal.stack.map(StackId::to_bytes)),
        removed_at_ns: removal.removed_at.0,
        period_secs: removal.period.as_secs(),
        was_protected: removal.was_protected,
        claims: removal.claims.iter().map(claim).collect(),
        spare: Spare::from(removal.spare).into(),
    }
}

pub(super) fn read_removal(record: Option<RemovalRecord>) -> Result<Removal> {
    let record = record.ok_or(RecordError::Unknown("removal"))?;
    let spare = Spare::try_from(record.spare).map_err(|_| RecordError::Unknown("spare"))?;

    Ok(Removal {
        stack: optional_id("stack_id", &record.stack_id, StackId::from_bytes)?,
        user: record.user,
        removed_at: Timestamp(record.removed_at_ns),
        period: Duration::from_secs(record.period_secs),
        was_protected: record.was_protected,
        claims: record.claims.into_iter().map(read_claim).collect::<Result<_>>()?,
        spare: spare.into(),
    })
}

impl From<SpareState> for Spare {
    fn from(state: SpareState) -> Self {
        match state {
            SpareState::Kept => Self::Kept,
            SpareState::Expired => Self::Expired,
            SpareState::Discarded => Self::Discarded,
            SpareState::Lost => Self::Lost,
        }
    }
}

impl From<Spare> for SpareState {
    fn from(state: Spare) -> Self {
        match state {
            Spare::Kept => Self::Kept,
            Spare::Expired => Self::Expired,
            Spare::Discarded => Self::Discarded,
            Spare::Lost => Self::Lost,
        }
    }
}
