//! Engines and registries that are slow, busy or unreachable.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use dataplane::LazyPlane;
use executor::{Executor, ExitCause};
use executor_docker::{DockerConfig, DockerExecutor, EngineAddress};

use crate::registry::Registry;
use crate::stub::{HANGS_UP, StubEngine};
use crate::support::{Relay, TestNode, docker, require_engine, root_file_system, shell};
use crate::{skip, within};

#[tokio::test]
async fn an_engine_whose_info_hangs_is_described_for_as_long_as_it_answers_pings() {
    let (hangs, is_dead) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
    let state = (hangs.clone(), is_dead.clone());
    let engine = StubEngine::open(move |call| match call {
        "GET /info" if !state.0.load(SeqCst) => Some((200, r#"{"Name":"n1"}"#.to_owned())),
        "GET /_ping" if state.1.load(SeqCst) => Some((HANGS_UP, String::new())),
        "GET /_ping" => Some((200, "OK".to_owned())),
        "GET /images/json" | "GET /plugins" => Some((200, "[]".to_owned())),
        _ => None,
    });
    let executor = engine.executor(&TestNode::new()).await;
    within(executor.describe()).await.unwrap();
    hangs.store(true, SeqCst);
    for _ in 0..2 {
        assert_eq!(within(executor.describe()).await.unwrap().hostname, "n1");
    }
    assert_eq!(engine.count("GET /info"), 2, "one call hangs at a time");
    is_dead.store(true, SeqCst);
    let described = tokio::time::timeout(Duration::from_secs(4), executor.describe()).await;
    assert!(described.is_err(), "{described:?}");
}

#[tokio::test]
async fn vanished_completes_only_during_an_engine_outage() {
    if !require_engine() {
        return;
    }
    let (node, dir) = (TestNode::new(), tempfile::tempdir().unwrap());
    let socket = dir.path().join("relay.sock");
    let relay = Relay::open(&socket);
    let config = DockerConfig { address: EngineAddress::Unix(socket), ..node.config() };
    let executor = DockerExecutor::connect(config, &LazyPlane::default()).await.unwrap();
    let mut relay = Some(relay);
    for expected in [(137, ExitCause::Ended), (-1, ExitCause::Interrupted)] {
        let run = node.run(|spec| spec.command = shell("sleep 900"));
        within(executor.prepare(&run)).await.unwrap();
        let id = within(executor.start(&run)).await.unwrap().container.container_id;
        if expected.1 == ExitCause::Interrupted {
            relay.take().unwrap().cut();
        }
        docker(&["kill", &id]).unwrap();
        let exit = tokio::select! {
            biased;
            exit = within(executor.vanished(run.id())) => exit,
            exit = executor.wait(run.id()) => exit.unwrap(),
        };
        assert_eq!((exit.code, exit.cause), expected);
    }
}

#[tokio::test]
async fn a_busy_registry_is_asked_again_and_a_refusal_is_final() {
    if !require_engine() {
        return;
    }
    let registry = Registry::open(root_file_system().unwrap()).await;
    let node = TestNode::new();
    let executor = node.open().await;
    let run = node.run(|spec| spec.image = registry.image.clone());
    for (status, is_temporary) in [(503, true), (500, true), (429, true), (404, false)] {
        registry.answer_with(status);
        let error = within(executor.prepare(&run)).await.unwrap_err();
        assert_eq!(error.is_temporary(), is_temporary, "{status}: {error}");
    }
}

#[tokio::test]
async fn a_pull_without_progress_is_given_up_and_retried() {
    if !require_engine() {
        return;
    }
    // No other test has this layer, so the engine must ask for it.
    let node = TestNode::new();
    let registry = Registry::open(node.id.to_string().into_bytes()).await;
    let executor = node.open().await;
    let run = node.run(|spec| spec.image = registry.image.clone());
    let time_passes = async {
        registry.stall_layers().await;
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            skip(Duration::from_secs(100)).await;
        }
    };
    let error = tokio::select! {
        biased;
        () = time_passes => unreachable!(),
        prepared = executor.prepare(&run) => prepared.unwrap_err(),
        () = tokio::time::sleep(Duration::from_secs(3600)) => panic!("it is never given up"),
    };
    assert!(error.is_temporary() && error.to_string().contains("no progress"), "{error}");
}
