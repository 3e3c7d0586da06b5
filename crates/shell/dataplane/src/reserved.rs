//! The interface names and connection marks that several parts of the data plane share.

/// The prefix of the host's end of an IPv6 uplink.
pub(crate) const UPLINK_PREFIX: &str = "swarmd6";

/// The name of the WireGuard interface and of its namespace.
pub(crate) const WIREGUARD: &str = "swarmd-wg";

/// The VXLAN device of the routing mesh.
pub(crate) const TUNNEL: &str = "vxmesh";

/// The VXLAN device that carries the replication of volumes.
pub(crate) const REPLICATION_LINK: &str = "swarmd-mirror";

/// The upper 16 bits of the mesh's connection marks, an arbitrary value. The lower 16 bits identify
/// the tunnel.
pub(crate) const MARK: u32 = 0x5377_0000;

/// The mask of [`MARK`].
pub(crate) const MARK_MASK: u32 = 0xffff_0000;

/// The marks of the mesh as `VALUE/MASK`.
pub(crate) fn connection_mark() -> String {
    format!("{MARK:#x}/{MARK_MASK:#x}")
}
