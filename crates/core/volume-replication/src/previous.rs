//! Serves 0.7.0: its nodes have no sequence numbers, and its managers cannot store them.

use types::replication::CopyReport;

/// Whether a copy has no sequence number, so that its node may not know how to invalidate it.
///
/// Such a report also ends the number that the cluster has, because a node that was downgraded
/// drops the one in its record.
pub(crate) fn is_unnumbered(copy: &CopyReport) -> bool {
    copy.sequence == 0
}
