//! Volumes that must exist, and volumes that exist with other options.

use executor::{Executor, TaskRun};
use types::Driver;
use types::container::{Mount, MountKind, VolumeOptions};

use crate::support::{TestNode, TestVolume, docker, require_engine, shell};
use crate::{run_to_end, within};

const MUST_EXIST: &str = "swarm.volume.must-exist";

fn mounting(node: &TestNode, source: &str, volume: VolumeOptions) -> TaskRun {
    node.run(|spec| {
        spec.command = shell("true");
        spec.mounts = vec![Mount {
            kind: MountKind::Volume,
            source: source.into(),
            target: "/data".into(),
            volume: Some(volume),
            ..Mount::default()
        }];
    })
}

fn labeled(labels: &[&str]) -> VolumeOptions {
    VolumeOptions {
        labels: labels.iter().map(|&l| (l.into(), "true".into())).collect(),
        ..VolumeOptions::default()
    }
}

async fn why_it_waits(executor: &dyn Executor, run: &TaskRun) -> String {
    let error = within(executor.prepare(run)).await.unwrap_err();
    assert!(error.is_temporary(), "{error}");
    error.to_string()
}

#[tokio::test]
async fn a_volume_that_must_exist_is_awaited_and_never_created() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let (executor, volume) = (node.open().await, TestVolume(format!("swarmd-{}-1", node.id)));
    let (name, template) = (&volume.0, "swarmd-{{.Node.ID}}-{{.Task.Slot}}");
    let claimed = mounting(&node, template, labeled(&[MUST_EXIST, "kept"]));
    let why = why_it_waits(&*executor, &claimed).await;
    assert!(why.starts_with(&format!("volume {name:?} does not exist on this node")));
    assert!(why.contains(&format!("swarmctl volume rm {name} ")), "{why}");
    let external = mounting(&node, name, labeled(&[MUST_EXIST, "swarm.volume.external"]));
    let why = why_it_waits(&*executor, &external).await;
    assert!(why.ends_with("create it on this node"), "{why}");
    assert!(docker(&["volume", "inspect", name]).is_err());

    // The container and the volume are removed while the task waits to start.
    docker(&["volume", "create", name]).unwrap();
    within(executor.prepare(&claimed)).await.unwrap();
    let container = types::naming::task_name(&claimed.task);
    let mounts = docker(&["inspect", "-f", "{{json .HostConfig.Mounts}}", &container]).unwrap();
    assert!(mounts.contains("kept") && !mounts.contains(MUST_EXIST), "{mounts}");
    docker(&["rm", &container]).unwrap();
    docker(&["volume", "rm", name]).unwrap();
    let error = within(executor.start(&claimed)).await.unwrap_err();
    assert!(error.is_temporary() && error.to_string().contains("does not exist"));

    docker(&["volume", "create", name]).unwrap();
    within(executor.start(&claimed)).await.unwrap();
    within(executor.remove(claimed.id())).await.unwrap();
}

#[tokio::test]
async fn a_volume_with_other_driver_options_is_reported_and_not_used() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let (executor, volume) = (node.open().await, TestVolume(format!("swarmd-{}", node.id)));
    let with = |size: &str| {
        let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", size)];
        let driver = Some(Driver {
            name: String::new(),
            options: options.map(|(k, v)| (k.into(), v.into())).into(),
        });
        mounting(&node, &volume.0, VolumeOptions { driver, ..labeled(&[]) })
    };
    for run in [with("size=1m"), with("size=1m"), mounting(&node, &volume.0, labeled(&[]))] {
        assert_eq!(run_to_end(&executor, &run).await.0, 0);
    }
    let why = why_it_waits(&*executor, &with("size=2m")).await;
    assert!(why.contains("different driver options (o);") && !why.contains("size="), "{why}");
    docker(&["volume", "rm", &volume.0]).unwrap();
    assert_eq!(run_to_end(&executor, &with("size=2m")).await.0, 0);
}
