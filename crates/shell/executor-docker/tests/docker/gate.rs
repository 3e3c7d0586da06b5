//! Replicated volumes, with a tmpfs in place of the replication group and the test in place of the
//! driver.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use executor::{ExecError, Executor, TaskRun};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use types::container::{Mount, MountKind, VolumeOptions};
use types::image_volume;
use types::replication::REPLICATED_LABEL;
use types::seed::OWNER_LABEL;
use volume_replica::{MARKER, ReplicatedVolume};

use crate::support::{IMAGE, TestNode, TestVolume, docker, require_engine, shell};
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

/// Marks an existing volume as one whose data is in `group`.
fn guard(name: &str, group: &Path) -> ReplicatedVolume {
    let data = docker(&["volume", "inspect", "-f", "{{.Mountpoint}}", name]).unwrap();
    let home = Path::new(&data).parent().unwrap().to_owned();
    let volume = ReplicatedVolume { home, group_home: group.join(name) };
    fs::create_dir_all(volume.group_data()).unwrap();
    symlink(&volume.group_home, volume.home.join(MARKER)).unwrap();
    volume
}

fn bind(volume: &ReplicatedVolume) -> Mounted {
    Mounted::new(&volume.group_data(), &volume.data(), MsFlags::MS_BIND)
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
    let _replication = Mounted::new(Path::new("tmpfs"), dir.path(), MsFlags::empty());
    let replicated = guard(name, dir.path());
    let in_group = replicated.group_data();

    // A mount that says nothing about replication waits too, and gets its owner.
    let silent = writing(&node, name, &[(OWNER_LABEL, "70:71:700")]);
    let bound = bind(&replicated);
    within(executor.prepare(&silent)).await.unwrap();
    assert_eq!(in_group.metadata().unwrap().uid(), 70);
    drop(bound);
    assert_waits(&within(executor.start(&silent)).await.unwrap_err());

    let _bound = bind(&replicated);
    within(executor.start(&silent)).await.unwrap();
    within(executor.wait(silent.id())).await.unwrap();
    assert_eq!(fs::read_to_string(in_group.join("rows")).unwrap(), "new\n");
}

/// Builds an image that declares a volume at `/data/pg`, whose directory belongs to user 70.
fn image_with_volume(container: &str) -> &'static str {
    const NAME: &str = "swarmd-test/inner-volume:1";
    let script = "busybox mkdir -p /data/pg && busybox chown 70 /data/pg";
    docker(&["run", "--network=none", "--name", container, IMAGE, "/bin/sh", "-c", script])
        .unwrap();
    docker(&["commit", "--change=VOLUME /data/pg", container, NAME]).unwrap();
    docker(&["rm", container]).unwrap();
    NAME
}

#[tokio::test]
async fn an_image_volume_inside_a_replicated_one_is_offered_and_then_used_only_while_it_is_bound() {
    if !require_engine() || !test_skip::require_root() {
        return;
    }
    let service = format!("swarmd-{}", executor::testing::node_id());
    let image = image_with_volume(&service);
    let outer = TestVolume(service.clone());
    let inner = TestVolume(image_volume::name(&service, 1, "/data/pg"));
    let (node, dir) = (TestNode::new(), tempfile::tempdir().unwrap());
    let executor = node.open().await;
    let task = |required: &str| {
        let mounts = writing(&node, &outer.0, &[(REPLICATED_LABEL, "1G")]);
        node.run_of(|spec| {
            spec.annotations.name.clone_from(&service);
            spec.annotations.labels.insert("swarmd.required-volumes".into(), required.into());
            let container = spec.task.container_mut().unwrap();
            container.image = image.into();
            container.command = shell("echo new >/data/pg/rows");
            container.mounts.clone_from(&mounts.container().unwrap().mounts);
            container.labels.insert(image_volume::LABEL.into(), true.to_string());
        })
    };

    docker(&["volume", "create", &outer.0]).unwrap();
    let _replication = Mounted::new(Path::new("tmpfs"), dir.path(), MsFlags::empty());
    let _outer_bound = bind(&guard(&outer.0, dir.path()));

    // The leader hears of the volume, and replaces the task before it has a container.
    let first = task("");
    let volume_exists = async {
        while docker(&["volume", "inspect", &inner.0]).is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        prepared = executor.prepare(&first) => panic!("the task has not waited: {prepared:?}"),
        () = within(volume_exists) => {}
    }
    assert_eq!(docker(&["ps", "-aq", "--filter", &format!("volume={}", inner.0)]).unwrap(), "");

    let replicated = guard(&inner.0, dir.path());
    let second = task(&inner.0);
    let bound = bind(&replicated);
    within(executor.prepare(&second)).await.unwrap();
    assert_eq!(replicated.group_data().metadata().unwrap().uid(), 70);
    drop(bound);
    assert_waits(&within(executor.start(&second)).await.unwrap_err());

    let _bound = bind(&replicated);
    within(executor.start(&second)).await.unwrap();
    within(executor.wait(second.id())).await.unwrap();
    assert_eq!(fs::read_to_string(replicated.group_data().join("rows")).unwrap(), "new\n");
}
