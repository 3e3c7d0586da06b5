//! The typed volume operations, on the local engine and on a stub that fails.

use std::sync::Arc;
use std::time::Duration;

use executor::{Executor, VolumeStorage, VolumeUser, Volumes};
use executor_docker::LazyDockerExecutor;
use types::container::{Mount, MountKind};

use crate::stub::{HANGS_UP, StubEngine};
use crate::support::{TestNode, TestVolume, docker, require_engine, shell};
use crate::{skip, within};

fn test_volume() -> TestVolume {
    TestVolume(format!("swarmd-{}", executor::testing::node_id()))
}

/// Returns an executor that wraps the Docker executor, so that both are tested.
fn lazy(node: &TestNode) -> Box<dyn Executor> {
    Box::new(LazyDockerExecutor::new(node.config(), Arc::default()))
}

/// Starts a task that mounts `volume` and a writable anonymous volume.
async fn start_user(
    node: &TestNode,
    executor: &dyn Executor,
    volume: &str,
    can_write: bool,
) -> VolumeUser {
    let mount = |source: &str, target: &str, readonly| Mount {
        kind: MountKind::Volume,
        source: source.into(),
        target: target.into(),
        readonly,
        ..Mount::default()
    };
    let run = node.run(|spec| {
        spec.command = shell("exec sleep 1000");
        spec.mounts = vec![mount(volume, "/data", !can_write), mount("", "/other", false)];
    });
    within(executor.prepare(&run)).await.unwrap();
    let started = within(executor.start(&run)).await.unwrap();
    VolumeUser {
        id: started.container.container_id,
        task: Some(run.id()),
        service_name: Some("swarmd-test".into()),
        is_running: true,
        can_write,
        inner_volumes: Vec::new(),
    }
}

/// Calls every operation, and returns their error messages.
async fn errors(volumes: &dyn Volumes) -> [String; 7] {
    let container = "a".repeat(64);
    [
        volumes.list().await.unwrap_err(),
        volumes.inspect("data").await.unwrap_err(),
        volumes.create("data").await.unwrap_err(),
        volumes.remove("data").await.unwrap_err(),
        volumes.users("data").await.unwrap_err(),
        volumes.pause(&container).await.unwrap_err(),
        volumes.resume(&container).await.unwrap_err(),
    ]
    .map(|error| error.to_string())
}

#[tokio::test]
async fn creates_lists_and_removes_volumes_idempotently() {
    if !require_engine() {
        return;
    }
    let (volume, node) = (test_volume(), TestNode::new());
    let executor = lazy(&node);
    let (volumes, name) = (executor.volumes().unwrap(), volume.0.as_str());
    assert_eq!(volumes.inspect(name).await, Ok(None));
    let created = volumes.create(name).await.unwrap();
    assert!(matches!(&created.storage, VolumeStorage::Local(dir) if dir.ends_with("_data")));
    assert_eq!(volumes.create(name).await.unwrap(), created);
    assert!(volumes.list().await.unwrap().contains(&created));
    assert_eq!(volumes.inspect(name).await, Ok(Some(created)));
    for _ in 0..2 {
        volumes.remove(name).await.unwrap();
        assert_eq!(volumes.inspect(name).await, Ok(None));
    }
    docker(&["volume", "create", "-otype=tmpfs", "-odevice=tmpfs", name]).unwrap();
    let existing = volumes.create(name).await.unwrap();
    assert_eq!(existing.storage, VolumeStorage::Memory);
}

#[tokio::test]
async fn finds_pauses_and_resumes_the_users_of_a_volume() {
    if !require_engine() {
        return;
    }
    let (volume, node) = (test_volume(), TestNode::new());
    let executor = lazy(&node);
    let (volumes, name) = (executor.volumes().unwrap(), volume.0.as_str());
    let reader = start_user(&node, &*executor, name, false).await;
    let writer = start_user(&node, &*executor, name, true).await;
    let users = volumes.users(name).await.unwrap();
    assert!(users.contains(&reader) && users.contains(&writer), "{users:?}");
    assert_eq!(volumes.users(&format!("{name}-2")).await.unwrap(), []);
    assert!(volumes.remove(name).await.is_err(), "it is in use");
    executor.kill(reader.task.unwrap()).await.unwrap();
    volumes.resume(&reader.id).await.unwrap();
    executor.remove(reader.task.unwrap()).await.unwrap();
    volumes.pause(&reader.id).await.unwrap();
    volumes.resume(&reader.id).await.unwrap();

    volumes.pause(&writer.id).await.unwrap();
    assert!(volumes.pause(&writer.id).await.is_err());
    let paused = VolumeUser { is_running: false, ..writer.clone() };
    assert_eq!(volumes.users(name).await.unwrap(), [paused]);
    for _ in 0..2 {
        volumes.resume(&writer.id).await.unwrap();
    }
    assert_eq!(volumes.users(name).await.unwrap(), [writer]);
}

#[tokio::test]
async fn engine_failures_are_errors_and_never_empty_results() {
    let refused = "the Docker Engine refused: ";
    let unusable = "cannot use the Docker Engine: ";
    for (status, body, expected) in [
        (500, r#"{"message":"busy"}"#, format!("{refused}busy")),
        (503, "", format!("{refused}no reason given")),
        (HANGS_UP, "", format!("{unusable}the Docker Engine at unix:")),
    ] {
        let engine = StubEngine::open(move |_| Some((status, body.to_owned())));
        let executor = engine.executor(&TestNode::new()).await;
        for error in errors(executor.volumes().unwrap()).await {
            assert!(error.starts_with(&expected), "{error}");
        }
    }
}

#[tokio::test]
async fn a_lazy_executor_supports_volumes_before_its_engine_starts() {
    let stopped = StubEngine::open(|_| None).config(&TestNode::new());
    let executor = LazyDockerExecutor::new(stopped, Arc::default());
    for error in errors(executor.volumes().unwrap()).await {
        let expected = "cannot use the Docker Engine: waiting for Docker: ";
        assert!(error.starts_with(expected), "{error}");
    }
}

#[tokio::test]
async fn resume_fails_if_the_container_stays_paused() {
    let engine = StubEngine::open(|call| match call.rsplit('/').next() {
        Some("unpause") => Some((500, r#"{"message":"stuck"}"#.into())),
        Some("json") => Some((200, r#"{"State":{"Paused":true}}"#.into())),
        _ => None,
    });
    let executor = engine.executor(&TestNode::new()).await;
    let resumed = executor.volumes().unwrap().resume(&"a".repeat(64)).await;
    assert_eq!(resumed.unwrap_err().to_string(), "the Docker Engine refused: stuck");
}

#[tokio::test]
async fn invalid_volume_names_do_not_reach_the_engine() {
    let engine = StubEngine::open(|_| Some((204, String::new())));
    let executor = engine.executor(&TestNode::new()).await;
    for name in ["", "..", "a/b", "a?force=1"] {
        let removed = executor.volumes().unwrap().remove(name).await;
        assert!(!removed.unwrap_err().is_temporary(), "{name}");
    }
    assert!(!engine.calls().iter().any(|call| call.starts_with("DELETE")));
}

#[tokio::test]
async fn a_request_times_out_after_a_minute() {
    let engine = StubEngine::open(|_| None);
    let executor = engine.executor(&TestNode::new()).await;
    let inspect = tokio::spawn(async move { executor.volumes().unwrap().inspect("data").await });
    within(engine.until("GET /volumes/data", 1)).await;
    skip(Duration::from_secs(60)).await;
    let error = within(inspect).await.unwrap().unwrap_err().to_string();
    assert_eq!(error, "cannot use the Docker Engine: it does not answer");
}
