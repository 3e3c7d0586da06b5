//! Fallbacks for the settings and files of older releases.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;

use crate::logging::filter::level_of;

/// The crates that log and were renamed after release 0.3.0, as pairs of old and new name. A crate
/// that was renamed twice has its older pair first.
const RENAMED: [(&str, &str); 8] = [
    ("backup_runner", "volume_runner"),
    ("manager_store", "replicated_store"),
    ("proxy", "ingress_proxy"),
    ("replica", "raft_node"),
    ("storage", "disk_storage"),
    ("drbd", "volume_drbd"),
    ("replicated_store", "raft_store"),
    ("replicated_volume", "volume_replica"),
];

/// Returns the directives that apply what a log filter says about old names to the current ones.
pub(crate) fn directives_for_renamed_crates(filter: &str) -> Vec<String> {
    let mut all = Vec::new();
    for (old, new) in RENAMED {
        // The old name may itself be the new name of an earlier pair.
        let so_far = format!("{},{filter}", all.join(","));
        all.push(format!("{new}={}", level_of(old, &so_far)));

        let rests = so_far.split(',').filter_map(|one| one.trim().strip_prefix(old));
        let narrower = rests.filter(|rest| rest.starts_with([':', '[']));
        all.extend(narrower.map(|rest| format!("{new}{rest}")));
    }
    all
}

/// Sets the mode of a log, which an earlier release may have created with a wider one.
pub(crate) fn restrict_existing_log(log: &File, mode: u32) -> io::Result<()> {
    // A device such as /dev/null must keep its mode.
    if log.metadata()?.is_file() {
        log.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}
