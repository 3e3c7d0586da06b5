//! Serves 0.7.0: tells it from older releases, and lists the plugins that its leaders look for.

use crate::capabilities::Plugin;
use crate::node::PluginDescription;

/// The last release, which is the oldest that may run in a cluster beside this one.
pub const RELEASE: &str = "0.7.0";

/// Returns whether a program of this version may run beside this one. Only a version that is known
/// to be older than [`RELEASE`] may not; any other text says nothing about a release.
pub fn is_supported(version: &str) -> bool {
    let numbers = major_and_minor(version);
    numbers.is_none() || numbers >= major_and_minor(RELEASE)
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Returns the entry that a node lists together with [`crate::Capability::Routes`]. Without it, a
/// leader of 0.7.0 assumes that the node's proxy knows no middleware.
pub fn extended_routes() -> Plugin {
    entry("Ingress", "middleware")
}

/// Returns the entry that a node lists together with [`crate::Capability::RunOptions`]. Without it,
/// a leader of 0.7.0 gives the node no task that shares a network namespace.
pub fn shared_networks() -> Plugin {
    entry("Feature", "shared-networks")
}

fn entry(kind: &str, name: &str) -> Plugin {
    Plugin::Other(PluginDescription { kind: kind.to_owned(), name: name.to_owned() })
}
