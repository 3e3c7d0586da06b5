//! Validates cluster, node, secret and config specs.

use std::time::Duration;

use types::cluster::CLUSTER_NAME;
use types::defaults::{HEARTBEAT_PERIOD_MIN, NODE_CERT_EXPIRY_MIN};
use types::{ClusterSpec, ConfigSpec, NodeSpec, SecretSpec};

use crate::names::{check_file_name, check_labels};
use crate::problem::{Check, Invalid};

/// SwarmKit's exclusive limit for the size of a secret.
const SECRET_LEN_MAX: usize = 500 * 1024;

/// SwarmKit's exclusive limit for the size of a config.
const CONFIG_LEN_MAX: usize = 1000 * 1024;

/// The only template driver for secrets and configs.
const TEMPLATING: &str = "golang";

/// The maximum heartbeat period. It is limited because a dead node keeps its tasks for three
/// periods.
const HEARTBEAT_PERIOD_MAX: Duration = Duration::from_secs(600);

/// The maximum number of old snapshots. Each is a copy of the cluster state on every manager's
/// disk.
const OLD_SNAPSHOTS_MAX: u64 = 100;

/// The maximum number of log entries kept after a snapshot. Every manager holds them in memory.
const KEPT_ENTRIES_MAX: u64 = 1_000_000;

/// Checks increased settings against their upper limits. A stored value that already exceeds its
/// limit does not block other changes.
///
/// # Errors
/// If a setting is raised beyond its limit.
pub fn cluster_limits(old: &ClusterSpec, new: &ClusterSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    let minutes = HEARTBEAT_PERIOD_MAX.as_secs() / 60;
    check.require(
        new.heartbeat_period <= old.heartbeat_period.max(Some(HEARTBEAT_PERIOD_MAX)),
        "heartbeat_period",
        format_args!("{minutes} minutes at most: a dead node keeps its tasks for three periods"),
    );

    check.require(
        new.raft.keep_old_snapshots <= old.raft.keep_old_snapshots.max(OLD_SNAPSHOTS_MAX),
        "raft.keep_old_snapshots",
        format_args!("{OLD_SNAPSHOTS_MAX} at most: each takes room on the disk of every manager"),
    );
    check.require(
        new.raft.log_entries_for_slow_followers
            <= old.raft.log_entries_for_slow_followers.max(KEPT_ENTRIES_MAX),
        "raft.log_entries_for_slow_followers",
        format_args!("{KEPT_ENTRIES_MAX} at most: they are in the memory of every manager"),
    );
    check.finish()
}

/// Checks the settings of a cluster.
///
/// # Errors
/// If a field is wrong.
pub fn cluster(spec: &ClusterSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    let name = &spec.annotations.name;
    check.require(
        name == CLUSTER_NAME,
        "annotations.name",
        format_args!("the cluster is called {CLUSTER_NAME:?}, not {name:?}"),
    );
    check_labels(&mut check, &spec.annotations);

    check.require(
        spec.heartbeat_period.is_none_or(|period| period >= HEARTBEAT_PERIOD_MIN),
        "heartbeat_period",
        "nodes are called down after three missed heartbeats, half a second apart at least",
    );

    check.require(
        spec.ca.node_cert_expiry.is_none_or(|expiry| expiry >= NODE_CERT_EXPIRY_MIN),
        "ca.node_cert_expiry",
        "certificates live one hour at least",
    );
    for (index, ca) in spec.ca.external_cas.iter().enumerate() {
        let host = ca.url.strip_prefix("https://").unwrap_or_default();
        check.require(
            !host.is_empty() && !host.starts_with('/') && !host.contains(char::is_whitespace),
            format_args!("ca.external_cas[{index}].url"),
            format_args!("{:?} is not an https:// address", ca.url),
        );
    }

    let raft = spec.raft;
    check.require(
        raft.election_tick == 0 || raft.election_tick > raft.heartbeat_tick,
        "raft.election_tick",
        "an election takes more ticks than a heartbeat",
    );
    check.finish()
}

/// Checks a node spec.
///
/// # Errors
/// If a field is wrong.
pub fn node(spec: &NodeSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_labels(&mut check, &spec.annotations);
    check.finish()
}

/// Why a secret with a driver is refused.
const SECRET_DRIVERS_UNSUPPORTED: &str = "secret drivers are not supported, so tasks would get an \
                                          empty file; create the secret from its value";

/// Checks a secret.
///
/// # Errors
/// If a field is wrong.
pub fn secret(spec: &SecretSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_file_name(&mut check, &spec.annotations);
    match &spec.driver {
        None => check_data(&mut check, spec.data.len(), SECRET_LEN_MAX),
        Some(_) => check.fail("driver", SECRET_DRIVERS_UNSUPPORTED),
    }
    check_templating(&mut check, spec.templating.as_ref());
    check.finish()
}

/// Checks a config.
///
/// # Errors
/// If a field is wrong.
pub fn config(spec: &ConfigSpec) -> Result<(), Invalid> {
    let mut check = Check::default();
    check_file_name(&mut check, &spec.annotations);
    check_data(&mut check, spec.data.len(), CONFIG_LEN_MAX);
    check_templating(&mut check, spec.templating.as_ref());
    check.finish()
}

fn check_data(check: &mut Check, len: usize, len_max: usize) {
    check.require(
        len > 0 && len < len_max,
        "data",
        format_args!("{len} bytes: content has 1 to {} bytes", len_max - 1),
    );
}

fn check_templating(check: &mut Check, driver: Option<&types::Driver>) {
    if let Some(driver) = driver {
        check.require(
            driver.name.is_empty() || driver.name == TEMPLATING,
            "templating.name",
            format_args!("{:?} is not known, {TEMPLATING:?} is", driver.name),
        );
    }
}
