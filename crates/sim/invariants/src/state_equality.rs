//! Compares the cluster states of two managers (R7, R8).

use std::fmt::{self, Write};

use cluster_state::{Object, SnapshotItem, State};

/// FNV-1a over what is written to it; no allocation.
struct Hasher(u64);

impl Write for Hasher {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
        Ok(())
    }
}

/// Hashes the cluster state in canonical order. The hash is stable across processes of one build.
/// It omits secret data, which `Debug` does not print.
pub fn state_hash(state: &State) -> u64 {
    let mut hasher = Hasher(0xcbf2_9ce4_8422_2325);
    let written = state.snapshot_items().try_for_each(|item| write!(hasher, "{item:?}"));
    debug_assert!(written.is_ok(), "hashing cannot fail");
    hasher.0
}

/// Describes the first difference between two states, if any.
pub fn first_difference(a: &State, b: &State) -> Option<String> {
    if a.version() != b.version() {
        return Some(format!("version {} and {}", a.version(), b.version()));
    }
    let (mut left, mut right) = (a.snapshot_items(), b.snapshot_items());
    loop {
        match (left.next(), right.next()) {
            (None, None) => return None,
            (Some(x), Some(y)) if same(&x, &y) => {}
            (x, y) => return Some(format!("{x:?}\n  and {y:?}")),
        }
    }
}

fn same(a: &SnapshotItem, b: &SnapshotItem) -> bool {
    match (a, b) {
        (SnapshotItem::Object(a), SnapshotItem::Object(b)) => same_object(a, b),
        (
            SnapshotItem::Revision { service: s, version: v, spec: x },
            SnapshotItem::Revision { service, version, spec },
        ) => s == service && v == version && x == spec,
        _ => false,
    }
}

fn same_object(a: &Object, b: &Object) -> bool {
    a == b
}
