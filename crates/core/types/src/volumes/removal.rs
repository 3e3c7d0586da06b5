//! Removed volumes, whose data stays on their nodes for a while.
//!
//! A *removal* is an [operation](crate::operation) that moves the data of a volume into a *spare*,
//! an engine volume that no listing shows and no service can mount. Its record stays for as long as
//! the spare does. An *undelete* brings the data back. See `design/undelete.md`.

use std::time::Duration;

use crate::claim::Claim;
use crate::id::{OperationId, StackId};
use crate::meta::Meta;
use crate::operation::{Operation, OperationKind, OperationOutcome, Phase};
use crate::time::Timestamp;

/// How long a removed volume is kept, unless an admin has set another period.
pub const PERIOD_DEFAULT: Duration = Duration::from_secs(72 * 3_600);

/// The longest period that an admin can set.
pub const PERIOD_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);

/// Maximum number of removed volumes that one stack keeps.
pub const REMOVED_MAX: usize = 500;

/// The query with which an admin's request to delete a volume skips the period. Engines ignore it.
pub const NOW_QUERY: &str = "swarmd-now=1";

/// The header of the answer to such a request that has the end of the period, in nanoseconds. It is
/// absent if nothing was kept.
pub const KEPT_UNTIL_HEADER: &str = "swarmd-kept-until";

/// The hint for a user who has to find a removed volume.
pub const LIST_HINT: &str = "`swarmctl volume ls --removed` lists the removed volumes";

const SPARE_INFIX: &str = ".removed-";

/// The parameters of a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Removal {
    /// The name of the user; empty for a caller without one, such as the control socket.
    pub user: String,
    /// The stack that owned the volume. Only its deployers may bring the data back.
    pub stack: Option<StackId>,
    /// When the volume was removed.
    pub removed_at: Timestamp,
    /// How long the data is kept.
    pub period: Duration,
    /// Whether the volume had backups or replication, so that its removal is worth a warning.
    pub was_protected: bool,
    /// The claims that named this copy.
    pub claims: Vec<Claim>,
    /// What has become of the spare.
    pub spare: SpareState,
}

/// What has become of the spare of a removal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SpareState {
    /// Its period has not ended.
    #[default]
    Kept,
    /// Its period has ended for the leader. The node deletes it once its own record agrees.
    Expired,
    /// An admin has given it up. The node deletes it at once.
    Discarded,
    /// It has gone before the end of its period. The message of the outcome says why.
    Lost,
}

/// The parameters of an undelete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undelete {
    /// The removal whose data comes back.
    pub removal: OperationId,
    /// The ID for the record of the data that the node has under the volume's name now, if any.
    pub displaced_id: OperationId,
    /// The parameters of that record.
    pub displaced: Removal,
}

impl Removal {
    /// Returns the end of the period.
    pub fn kept_until(&self) -> Timestamp {
        self.removed_at.plus(self.period)
    }

    /// Whether the data can still come back. A clock that jumps does not change that.
    pub fn can_be_undone(&self) -> bool {
        matches!(self.spare, SpareState::Kept | SpareState::Expired)
    }
}

impl Operation {
    /// Returns the parameters of the removal, or `None` for another kind of operation.
    pub fn as_removal(&self) -> Option<&Removal> {
        match &self.work {
            OperationKind::Removal(removal) => Some(removal),
            _ => None,
        }
    }

    /// Returns the parameters of the undelete, or `None` for another kind of operation.
    pub fn as_undelete(&self) -> Option<&Undelete> {
        match &self.work {
            OperationKind::Undelete(undelete) => Some(undelete),
            _ => None,
        }
    }

    /// Returns the parameters of a removal that has put data into its spare.
    pub fn as_removed_volume(&self) -> Option<&Removal> {
        let has_spare = self.phase == Phase::Done && !self.outcome.previous.is_empty();
        if has_spare { self.as_removal() } else { None }
    }

    /// Returns the record that stands for the data which this operation puts aside, once it has.
    pub fn record_of_spare(&self) -> Option<Self> {
        let (id, removal) = match &self.work {
            OperationKind::Removal(removal) => (self.id, &**removal),
            OperationKind::Undelete(undelete) => (undelete.displaced_id, &undelete.displaced),
            _ => return None,
        };

        let previous = spare_name(&self.volume, id);
        Some(Self {
            id,
            meta: Meta::default(),
            work: OperationKind::Removal(Box::new(removal.clone())),
            phase: Phase::Done,
            outcome: OperationOutcome { previous, ..OperationOutcome::default() },
            ..self.clone()
        })
    }
}

/// Returns the name of the spare of a removal. It has the whole ID, so that no volume of a user is
/// taken for one.
pub fn spare_name(volume: &str, removal: OperationId) -> String {
    format!("{volume:.200}{SPARE_INFIX}{removal}")
}

/// Returns the removal whose spare has this name, if it is that of a spare.
pub fn removal_of_spare(name: &str) -> Option<OperationId> {
    name.rsplit_once(SPARE_INFIX)?.1.parse().ok()
}

/// Whether a name is that of a spare.
pub fn is_spare(name: &str) -> bool {
    removal_of_spare(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_with_a_whole_id_is_a_spare() {
        let id = OperationId::random(&mut crate::entropy::SeededEntropy::new(1));
        let longest = "x".repeat(crate::claim::VOLUME_NAME_BYTES_MAX);
        for volume in ["db", "db.removed-1", longest.as_str()] {
            assert_eq!(removal_of_spare(&spare_name(volume, id)), Some(id));
            assert!(crate::claim::is_volume_name(&spare_name(volume, id)));
            assert!(!is_spare(volume));
        }
    }
}
