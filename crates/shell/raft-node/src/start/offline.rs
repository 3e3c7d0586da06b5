//! Reads the raft directory of a stopped member, and classifies startup errors.

use std::path::Path;

use consensus::{EntryKind, ForceError, Membership};
use disk_storage::{EngineLog, EngineLogConfig, Keys, OpenLogError, SnapshotError, SnapshotStore};

use super::{Recovered, StartError, Storage};
use crate::api::{Applied, StateMachine};
use crate::apply_thread;

impl Storage {
    /// Applies all entries in a raft directory to `machine`, committed or not, and returns the
    /// final membership. It appends nothing, and does not need the member's ID.
    pub fn replay(
        dir: &Path,
        keys: &Keys,
        machine: &mut impl StateMachine,
    ) -> Result<Membership, StartError> {
        let (log, loaded) = EngineLog::open(EngineLogConfig::of_member(dir, keys))?;
        let snapshots = SnapshotStore::open(&dir.join("snapshots"))?.with_keys(keys.clone());
        let mut storage = Self::from_parts(Box::new(log), loaded, snapshots);
        let Recovered { restored, newest } = storage.recover()?;
        let (_, membership) = restored.end()?;

        let index = newest.as_ref().map_or(0, |info| info.id.index);
        if let Some(info) = &newest {
            apply_thread::restore(machine, &storage.snapshots, info)
                .map_err(|source| StartError::Restore { index, source })?;
        }

        let later = restored
            .entries
            .into_iter()
            .filter(|entry| {
                entry.index > index && entry.kind == EntryKind::Normal && !entry.data.is_empty()
            })
            .map(|entry| Applied { index: entry.index, term: entry.term, data: entry.data });
        machine.apply(&later.collect::<Vec<_>>());
        Ok(membership)
    }
}

impl StartError {
    /// Returns whether data is encrypted with a key that is not available.
    pub fn lacks_key(&self) -> bool {
        matches!(
            self,
            Self::Log(OpenLogError::NoKey { .. }) | Self::Snapshots(SnapshotError::NoKey { .. })
        )
    }

    /// Returns whether stored data is lost, so that restarting cannot help.
    pub fn is_data_loss(&self) -> bool {
        matches!(
            self,
            Self::Log(OpenLogError::Damaged { .. } | OpenLogError::CutShort { .. })
                | Self::State(_)
                | Self::Force(ForceError::Start(_))
                | Self::SnapshotMissing { .. }
                | Self::LogMissing(_)
        )
    }
}
