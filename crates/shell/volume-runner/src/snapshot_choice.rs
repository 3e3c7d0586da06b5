//! Chooses the snapshot to restore.
//!
//! One repository can hold snapshots of several origins: of the volume's present data, of copies
//! that it had before, and of other clusters.

use types::backup::Snapshot;
use types::generation::{is_restored, is_same_claim};

use crate::error::{Error, Result};

/// Returns the snapshot whose ID begins with a prefix. For an empty prefix, returns the newest one
/// that has the data of the origin `own`. `all` is ordered by time.
pub(crate) fn choose(all: Vec<Snapshot>, prefix: &str, own: &str) -> Result<Snapshot> {
    if prefix.is_empty() {
        return newest(&all, own).cloned();
    }
    let mut found = all.into_iter().filter(|one| one.id.starts_with(prefix));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(Error::new(format!("the repository has no snapshot {prefix}"))),
        _ => Err(Error::new(format!("several snapshots begin with {prefix}"))),
    }
}

/// Returns the newest snapshot, preferring the volume's own claim, then snapshots with data, then
/// its current origin. Fails if a snapshot of another origin may be the right one instead.
fn newest<'a>(snapshots: &'a [Snapshot], current_origin: &str) -> Result<&'a Snapshot> {
    // Of equal snapshots, `max_by_key` returns the last.
    let rank = |snapshot: &&Snapshot| {
        let is_related = is_same_claim(&snapshot.origin, current_origin);
        (is_related, snapshot.bytes > 0, snapshot.origin == current_origin)
    };
    let best = snapshots
        .iter()
        .max_by_key(rank)
        .ok_or_else(|| Error::new("the repository has no snapshot"))?;

    match rival(snapshots, best, current_origin) {
        None => Ok(best),
        Some(rival) => Err(Error::new(format!(
            "snapshot {:.8} ({} bytes) may not have the data, because snapshot {:.8} ({} \
             bytes) is of another copy of the volume",
            best.id, best.bytes, rival.id, rival.bytes
        ))
        .hint("select one with --snapshot")),
    }
}

/// Returns the last snapshot of another origin that may have the data instead of `best`.
fn rival<'a>(
    snapshots: &'a [Snapshot],
    best: &Snapshot,
    current_origin: &str,
) -> Option<&'a Snapshot> {
    let began = snapshots.iter().find(|snapshot| snapshot.origin == best.origin)?.time;
    let mut origins = std::collections::BTreeSet::from([best.origin.as_str()]);
    let with_data = snapshots.iter().rev().filter(|snapshot| snapshot.bytes > 0);
    let mut last_of_each = with_data.filter(|snapshot| origins.insert(snapshot.origin.as_str()));

    last_of_each.find(|other| {
        if best.bytes == 0 {
            true
        } else if other.time < began {
            // A program fills an empty volume with its initial files, so only growth beyond the
            // earlier data shows that a new copy has data of its own.
            !is_restored(&best.origin) && other.bytes >= best.bytes
        } else if is_same_claim(&best.origin, &other.origin) {
            // A restored cluster state may not know that the claim has gone to other data since.
            other.time > best.time
        } else {
            // Two clusters have written at the same time, and neither is this one.
            !is_same_claim(&best.origin, current_origin)
        }
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use types::Timestamp;

    use super::*;

    /// Snapshots from their origins and sizes. Their IDs are their positions.
    pub(crate) fn snapshots(all: &[(&str, u64)]) -> Vec<Snapshot> {
        let one = |(&(origin, bytes), at): (&(&str, u64), u64)| Snapshot {
            id: at.to_string(),
            time: Timestamp::from_secs(at),
            bytes,
            origin: origin.to_owned(),
            is_scheduled: true,
            ..Snapshot::default()
        };
        all.iter().zip(0..).map(one).collect()
    }

    fn chosen(all: &[(&str, u64)], own: &str) -> Result<String> {
        choose(snapshots(all), "", own).map(|snapshot| snapshot.id)
    }

    fn is_refused(all: &[(&str, u64)], own: &str) -> bool {
        chosen(all, own).is_err_and(|why| why.to_string().contains("select one with --snapshot"))
    }

    #[test]
    fn the_newest_snapshot_of_the_volume_is_chosen_even_if_it_has_shrunk() {
        assert_eq!(chosen(&[("a", 9), ("a", 5)], "a").unwrap(), "1");
        assert_eq!(chosen(&[("a", 0), ("a", 0)], "a").unwrap(), "1");
        assert!(chosen(&[], "a").unwrap_err().to_string().contains("no snapshot"));
    }

    #[test]
    fn an_empty_snapshot_is_not_chosen_over_one_with_data() {
        assert_eq!(chosen(&[("a", 9), ("a", 0)], "a").unwrap(), "0");
        assert_eq!(chosen(&[("a", 9), ("a.7", 0)], "a.7").unwrap(), "0");
        assert!(is_refused(&[("old", 9), ("a", 0)], "a"));
        assert!(is_refused(&[("a", 0), ("other", 9)], "a"));
    }

    #[test]
    fn another_clusters_snapshot_is_chosen_only_if_the_volume_has_none() {
        assert_eq!(chosen(&[("a", 9), ("other", 90)], "a").unwrap(), "0");
        assert_eq!(chosen(&[("a", 9), ("other", 90)], "a.7").unwrap(), "0");
        assert_eq!(chosen(&[("other", 9), ("other", 8)], "a").unwrap(), "1");
        assert!(is_refused(&[("x", 9), ("y", 9), ("x", 9)], "a"));
    }

    #[test]
    fn a_copy_that_began_empty_is_chosen_once_it_has_outgrown_the_earlier_data() {
        assert!(is_refused(&[("a", 90), ("a.7", 40)], "a.7"));
        assert!(is_refused(&[("a", 90), ("a.7", 30), ("a.8", 40)], "a.8"));
        assert!(is_refused(&[("old", 40), ("a", 40)], "a"));
        assert_eq!(chosen(&[("a", 90), ("a.7", 91)], "a.7").unwrap(), "1");
        let restored = [("a", 90), ("a.7.restored", 80)];
        assert_eq!(chosen(&restored, "a.7.restored").unwrap(), "1");
    }

    #[test]
    fn a_later_origin_that_the_cluster_state_has_lost_is_not_ignored() {
        assert!(is_refused(&[("a", 90), ("a.7.restored", 80)], "a"));
    }

    #[test]
    fn a_prefix_selects_any_snapshot() {
        let all = || snapshots(&[("a", 9); 12]);
        assert_eq!(choose(all(), "11", "other").unwrap().id, "11");
        assert!(choose(all(), "1", "a").unwrap_err().to_string().contains("several"));
        assert!(choose(all(), "f", "a").unwrap_err().to_string().contains("no snapshot f"));
    }
}
