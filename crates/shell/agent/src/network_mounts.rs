//! Finds the network file systems of this machine. No task is pinned to a host path on one.

use types::host_path;

/// The types of file systems whose files other machines reach too.
const NETWORK_FILE_SYSTEMS: &str = "beegfs ceph cifs gfs2 gpfs lustre nfs nfs4 ocfs2 smb3 \
    fuse.ceph fuse.ceph-fuse fuse.glusterfs fuse.juicefs fuse.mfs fuse.rclone fuse.s3fs \
    fuse.seaweedfs fuse.sshfs";

/// Returns their sorted mount points. The kernel's table never waits for a file server.
pub(crate) fn list() -> Vec<String> {
    let table = std::fs::read("/proc/self/mounts").unwrap_or_default();
    parse(&String::from_utf8_lossy(&table))
}

/// System paths are left out. They include the engine's own mounts of volumes, and a root file
/// system that only this machine uses.
fn parse(table: &str) -> Vec<String> {
    let network_mount = |line: &str| {
        let mut fields = line.split(' ').skip(1);
        let path = fields.next()?.replace("\\040", " ");
        let kind = fields.next()?;
        let is_network = NETWORK_FILE_SYSTEMS.split_whitespace().any(|known| known == kind);
        (is_network && !host_path::is_system(&path)).then_some(path)
    };

    let mut paths: Vec<_> = table.lines().filter_map(network_mount).collect();
    paths.sort_unstable();
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_network_file_systems_outside_the_system_count() {
        let table = "\
nas:/root / nfs4 rw 0 0
/dev/sdb /srv ext4 rw 0 0
nas:/media /mnt/my\\040media nfs4 rw 0 0
pool /mnt/pool fuse.mergerfs rw 0 0
:/data /var/lib/docker/volumes/data/_data nfs rw 0 0
one:/files /mnt/gluster fuse.glusterfs rw 0 0
";
        assert_eq!(parse(table), ["/mnt/gluster", "/mnt/my media"]);
    }
}
