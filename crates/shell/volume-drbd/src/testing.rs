//! Values and file systems for tests.

use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use tempfile::TempDir;
use types::id::ReplicationGroupId;
use types::replication::{GroupPhase, GroupSpec, Member, MemberStage, Order};
use types::{NodeId, SecretBytes};

use crate::layout::CopyDirs;

pub(crate) const NODE: NodeId = NodeId::MIN;
pub(crate) const PEER: NodeId = NodeId::MAX;
pub(crate) const SIZE: u64 = 64 << 20;

/// A spec with the volume `db`, in which [`NODE`] is the primary.
pub(crate) fn spec(term: u64, phase: GroupPhase, stage: MemberStage) -> GroupSpec {
    GroupSpec {
        term,
        index: 3,
        phase,
        primary: NODE,
        standby: Some(PEER),
        size: SIZE,
        usable_size: SIZE,
        reset_term: 0,
        is_forced: false,
        is_verifying: false,
        volumes: [("db".to_owned(), Member { size: SIZE, stage, grows: false })].into(),
    }
}

pub(crate) fn order(spec: GroupSpec) -> Order {
    Order {
        id: ReplicationGroupId::MAX,
        spec,
        secret: SecretBytes::new(&b"0f"[..]),
        is_obsolete: false,
        known_sequence: 0,
        must_invalidate: false,
    }
}

pub(crate) fn dirs(root: &Path) -> CopyDirs {
    let id = ReplicationGroupId::MAX;
    CopyDirs {
        id,
        storage: root.join("copies").join(id.to_string()),
        run: root.join("run").join(id.to_string()),
    }
}

pub(crate) fn has_loop_devices() -> bool {
    let has_control = Path::new("/dev/loop-control").exists();
    test_skip::require_root() && test_skip::require(has_control, "needs loop devices")
}

/// A small file system that is unmounted when it is dropped.
pub(crate) struct Tmpfs(TempDir);

impl Tmpfs {
    pub(crate) fn new(size: &str) -> Option<Self> {
        let dir = test_skip::require_root().then(|| tempfile::tempdir().unwrap())?;
        let (kind, options) = (Some("tmpfs"), format!("size={size}"));
        mount(kind, dir.path(), kind, MsFlags::empty(), Some(&*options)).unwrap();
        Some(Self(dir))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _best_effort = umount2(self.path(), MntFlags::MNT_DETACH);
    }
}
