//! Shared functions for manager tests: small writes, status checks and state directory copies.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::ensure;
use integration::Cluster;
use types::level::NEWEST;

use crate::support::SOON;

/// Any small file will do for a config.
pub(crate) const PAYLOAD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");

/// Creates a config, retrying until the cluster accepts writes.
pub(crate) fn write(cluster: &Cluster, via: usize, name: &str) -> anyhow::Result<()> {
    cluster.wait("a write", SOON, |cluster| {
        let done = cluster.ctl(via, &["config", "create", name, PAYLOAD])?;
        ensure!(done.code == 0 || configs(cluster, via)?.contains(name), "{}", done.err);
        Ok(Some(()))
    })
}

/// Returns the names of all configs.
pub(crate) fn configs(cluster: &Cluster, via: usize) -> anyhow::Result<BTreeSet<String>> {
    cluster.wait("a read", SOON, |cluster| {
        let names = cluster.ctl(via, &["config", "ls", "--format={{.Name}}"])?.ok()?;
        Ok(Some(names.lines().map(str::to_owned).collect()))
    })
}

/// Waits until the output of `cluster status` contains `text`, and returns it.
pub(crate) fn wait_status(cluster: &Cluster, via: usize, text: &str) -> anyhow::Result<String> {
    cluster.wait(&format!("the status to say {text:?}"), SOON, |cluster| {
        let status = cluster.ctl(via, &["cluster", "status"])?.ok()?;
        ensure!(status.contains(text), "{status}");
        Ok(Some(status))
    })
}

/// Raises the feature level to the newest one, and waits until this manager has applied that.
pub(crate) fn raise_level(cluster: &Cluster, via: usize) -> anyhow::Result<()> {
    let flag = format!("--feature-level={NEWEST}");
    cluster.ctl_ok(via, &["cluster", "update", &flag])?;
    wait_newest_level(cluster, via)
}

/// Waits until this manager is at the newest feature level.
pub(crate) fn wait_newest_level(cluster: &Cluster, via: usize) -> anyhow::Result<()> {
    wait_status(cluster, via, &format!("Features:  level {NEWEST}\n")).map(drop)
}

/// Waits until a node has logged `text`, and returns the number of occurrences.
pub(crate) fn logged(cluster: &Cluster, node: usize, text: &str) -> anyhow::Result<usize> {
    cluster.wait(&format!("the log to say {text:?}"), SOON, |cluster| {
        let times = cluster.node(node).log_tail(usize::MAX).matches(text).count();
        Ok((times > 0).then_some(times))
    })
}

/// Transfers leadership to this manager.
pub(crate) fn make_leader(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    cluster.wait("the chosen leader", SOON, |cluster| {
        if cluster.leader(node)? == node {
            return Ok(Some(()));
        }
        cluster.ctl(node, &["cluster", "transfer-leadership", &cluster.node(node).name])?;
        Ok(None)
    })
}

/// Replaces `to` by a copy of `from`.
pub(crate) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    crate::disks::run("cp", &["-a", &from.display().to_string()], to)
}

/// Starts stopped nodes together, and waits until they are ready.
pub(crate) fn resume_all(cluster: &mut Cluster, nodes: &[usize]) -> anyhow::Result<()> {
    nodes.iter().try_for_each(|node| cluster.start(*node, &["run"]))?;
    nodes.iter().try_for_each(|node| cluster.ready(*node).map(drop))
}
