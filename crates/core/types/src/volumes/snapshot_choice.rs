//! Chooses the snapshot to restore.
//!
//! One repository can hold snapshots of several origins: of the volume's present data, of copies
//! that it had before, and of other clusters.

use crate::Refusal;
use crate::backup::Snapshot;
use crate::generation::{is_restored, is_same_claim};

type Result<T> = std::result::Result<T, Refusal>;

/// Returns the snapshot whose ID begins with a prefix. For an empty prefix, returns the newest one
/// that has the data of the origin `own`. `all` is ordered by time.
///
/// # Errors
/// If no snapshot fits, or several may.
pub fn choose(all: Vec<Snapshot>, prefix: &str, own: &str) -> Result<Snapshot> {
    if prefix.is_empty() {
        return newest(&all, own).cloned();
    }
    let mut found = all.into_iter().filter(|one| one.id.starts_with(prefix));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(Refusal::new(format!("the repository has no snapshot {prefix}"), "")),
        _ => Err(Refusal::new(format!("several snapshots begin with {prefix}"), "")),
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
        .ok_or_else(|| Refusal::new("the repository has no snapshot", ""))?;

    match rival(snapshots, best, current_origin) {
        None => Ok(best),
        Some(rival) => Err(Refusal::new(
            format!(
                "snapshot {:.8} ({} bytes) may not have the data, because snapshot {:.8} ({} \
                 bytes) is of another copy of the volume",
                best.id, best.bytes, rival.id, rival.bytes
            ),
            "select one with --snapshot",
        )),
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
