//! Replicated volumes, with a tmpfs in place of the replication group and the test in place of the
//! driver.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use executor::{ExecError, Executor, TaskRun};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use replicated_volume::{MARKER, ReplicatedVolume};
use types::container::{Mount, MountKind, VolumeOptions};
use types::replication::REPLICATED_LABEL;
use types::seed::OWNER_LABEL;

use crate::support::{TestNode, TestVolume, docker, require_engine, shell};
use crate::within;

/// A mount, which is removed when it is dropped.
struct Mounted(PathBuf);

impl Mounted {
    fn new(source: &Path, target: &Path, flags: MsFlags) -> Self {
        mount(Some(source), target, Some("tmpfs"), flags, None::<&str>).unwrap();
        Self(target.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _best_effort = umount2(&self.0, MntFlags::MNT_DETACH);
    }
}

fn writing(node: &TestNode, volume: &str, labels: &[(&str, &str)]) -> TaskRun {
    let labels = labels.iter().map(|&(k, v)| (k.into(), v.into())).collect();
    node.run(|spec| {
        spec.command = shell("echo new >/data/rows");
        spec.mounts = vec![Mount {
            kind: MountKind::Volume,
            source: volume.into(),
            target: "/data".into(),
            volume: Some(VolumeOptions { labels, ..VolumeOptions::default() }),
            ..Mount::default()
        }];
    })
}

#[track_caller]
fn assert_waits(error: &ExecError) {
    let is_gate = error.to_string().starts_with("waiting for replicated volume");
    assert!(error.is_temporary() && is_gate, "{error}");
}

#[tokio::test]
async fn a_task_uses_a_replicated_volume_only_while_it_is_bound() {
    if !require_engine() || !test_skip::require_root() {
        return;
    }
    let volume = TestVolume(format!("swarmd-{}", executor::testing::node_id()));
    let (node, dir, name) = (TestNode::new(), tempfile::tempdir().unwrap(), &volume.0);
    let executor = node.open().await;
    let asking = writing(&node, name, &[(REPLICATED_LABEL, "1G")]);
    assert_waits(&within(executor.prepare(&asking)).await.unwrap_err());
    assert!(docker(&["volume", "inspect", name]).is_err());

    docker(&["volume", "create", name]).unwrap();
    let data = docker(&["volume", "inspect", "-f", "{{.Mountpoint}}", name]).unwrap();
    let replicated = ReplicatedVolume {
        home: Path::new(&data).parent().unwrap().to_owned(),
        group_home: dir.path().join("db"),
    };
    let _replication = Mounted::new(Path::new("tmpfs"), dir.path(), MsFlags::empty());
    let in_group = replicated.group_data();
    fs::create_dir_all(&in_group).unwrap();
    symlink(&replicated.group_home, replicated.home.join(MARKER)).unwrap();
    let bind = || Mounted::new(&in_group, &replicated.data(), MsFlags::MS_BIND);

    // A mount that says nothing about replication waits too, and gets its owner.
    let silent = writing(&node, name, &[(OWNER_LABEL, "70:71:700")]);
    let bound = bind();
    within(executor.prepare(&silent)).await.unwrap();
    assert_eq!(in_group.metadata().unwrap().uid(), 70);
    drop(bound);
    assert_waits(&within(executor.start(&silent)).await.unwrap_err());

    let _bound = bind();
    within(executor.start(&silent)).await.unwrap();
    within(executor.wait(silent.id())).await.unwrap();
    assert_eq!(fs::read_to_string(in_group.join("rows")).unwrap(), "new\n");
}
