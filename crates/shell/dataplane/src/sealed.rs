//! Filters the bridge through which the ingress reaches the tasks of sealed previews.
//!
//! The bridge is an internal network of the engine, so nothing is routed from it. Its tasks could
//! still connect to the node, and so to its proxy and to every published port. The filter passes
//! only the replies to connections that the node has opened. See `design/copies.md`.

use std::net::Ipv4Addr;
use std::path::Path;

use types::conditions::GatewayBridge;

use crate::host::word_after;
use crate::namespace::{CommandError, Tool, on_own_thread};

/// The name of the bridge, and of its network in the engine.
pub const BRIDGE: &str = GatewayBridge::SEALED.name;

/// Deletes the table whether or not it exists.
const REMOVAL: &str = "table inet swarmd-sealed\ndelete table inet swarmd-sealed\n";

/// The chain runs after connection tracking (-200), and before any address translation (-100). It
/// matches the bridge by name, so it can exist before the bridge does.
fn rules() -> String {
    format!(
        "{REMOVAL}table inet swarmd-sealed {{\n\
         chain replies {{\n\
         type filter hook prerouting priority -175; policy accept;\n\
         iifname \"{BRIDGE}\" ct direction reply accept\n\
         iifname \"{BRIDGE}\" drop\n\
         }}\n\
         }}\n"
    )
}

/// Installs the filter, or replaces it in one step.
///
/// # Errors
/// If `nft` fails. No task may then start on the bridge.
pub async fn install() -> Result<(), CommandError> {
    on_own_thread(|| Tool::Nft.script(&rules())).await
}

/// Installs the filter if the bridge exists and a firewall has removed the rules.
///
/// # Errors
/// If `nft` fails.
pub async fn restore() -> Result<(), CommandError> {
    if !exists() {
        return Ok(());
    }

    let listed = on_own_thread(|| Tool::Nft.run(&["list", "table", "inet", "swarmd-sealed"])).await;
    if listed.is_ok_and(|table| table.contains("drop")) { Ok(()) } else { install().await }
}

/// Removes the filter, unless the bridge still exists.
pub async fn remove() {
    if !exists() {
        let _nft_may_be_missing = on_own_thread(|| Tool::Nft.script(REMOVAL)).await;
    }
}

/// Unlike `/sys`, this directory follows the network namespace of the process.
fn exists() -> bool {
    Path::new("/proc/sys/net/ipv4/conf").join(BRIDGE).exists()
}

/// Returns the node's address on the bridge.
pub(crate) async fn node_address() -> Option<Ipv4Addr> {
    if !exists() {
        return None;
    }

    let shown = on_own_thread(|| Tool::Ip.run(&["-4", "-o", "address", "show", "dev", BRIDGE]));
    types::network::ipv4_without_prefix(word_after(&shown.await.ok()?, "inet")?)
}
