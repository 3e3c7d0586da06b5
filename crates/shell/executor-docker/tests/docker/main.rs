//! Tests the Docker executor against the local engine. Without an engine, the tests are skipped, or
//! fail if `CI` is set.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod gate;
mod registry;
mod rootless;
mod slow;
mod stub;
mod support;
mod volume_operations;
mod volumes;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use bollard::models::{Plugin, PluginConfig, PluginConfigInterface};
use dataplane::LazyPlane;
use executor::conformance::{self, Script, Subject};
use executor::{
    BoxFuture, ExecError, Executor, ExitCause, FileKind, FoundState, LABEL_TASK_ID, TaskFile,
    TaskRun, testing,
};
use executor_docker::{ConnectError, DockerConfig, DockerExecutor, EngineAddress, PullPolicy};
use futures_util::future::{FutureExt, join_all};
use registry::Registry;
use stub::{HANGS_UP, StubEngine, refusal};
use support::{Relay, TestNode, docker, output, require_engine, shell};
use types::container::{
    FileTarget, Healthcheck, Mount, MountKind, PullOptions, TmpfsOptions, Ulimit, VolumeOptions,
};
use types::service::{EndpointSpec, PortConfig, PublishMode};
use types::{NodeId, Resources, SecretBytes, TaskId};

const DEADLINE: Duration = Duration::from_secs(60);

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(DEADLINE, future).await.expect("in time")
}

async fn run_to_end(executor: &DockerExecutor, run: &TaskRun) -> (i32, String) {
    within(executor.prepare(run)).await.unwrap();
    within(executor.start(run)).await.unwrap();
    let exit = within(executor.wait(run.id())).await.unwrap();
    let text = within(output(executor, run)).await;
    within(executor.remove(run.id())).await.unwrap();
    (exit.code, text)
}

struct Docker(TestNode);

impl Subject for Docker {
    fn open(&self) -> BoxFuture<'_, Arc<dyn Executor>> {
        Box::pin(async { self.0.open().await as Arc<dyn Executor> })
    }

    fn node(&self) -> NodeId {
        self.0.id
    }

    fn run(&self, script: Script) -> TaskRun {
        self.0.run(|spec| match script {
            Script::Run => spec.command = shell("trap 'exit 0' TERM; while :; do sleep 0.1; done"),
            Script::IgnoreStop => {
                spec.command = shell("trap '' TERM; echo deaf; while :; do sleep 1; done");
            }
            Script::Exit(code) => {
                spec.command = shell(&format!("echo out 1; echo out 2; exit {code}"));
            }
            Script::Impossible => spec.stop_signal = "SIGNOPE".into(),
        })
    }
}

#[tokio::test]
async fn passes_the_conformance_suite() {
    if require_engine() {
        conformance::check(&Docker(TestNode::new())).await;
    }
}

#[tokio::test]
async fn the_container_sees_what_the_spec_says() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let script = "echo $A $PWD; hostname; id -u; id -G; cat /etc/hosts | grep extra; \
                  ulimit -n; touch /ro 2>&1 | wc -l; ls -d /scratch; cat /proc/sys/kernel/msgmax";
    let run = node.run_of(|service| {
        service.task.resources.limits =
            Some(Resources { nano_cpus: 500_000_000, memory_bytes: 32 << 20, generic: vec![] });
        let spec = service.task.container_mut().unwrap();
        spec.command = shell(script);
        spec.env = vec!["A={{.Node.Hostname}}".into()];
        spec.dir = "/tmp".into();
        spec.hostname = "h-{{.Task.Slot}}".into();
        spec.user = "7:8".into();
        spec.groups = vec!["9".into()];
        spec.hosts = vec!["10.1.2.3 extra".into()];
        spec.read_only = true;
        spec.init = Some(true);
        spec.capability_drop = vec!["ALL".into()];
        spec.sysctls.insert("kernel.msgmax".into(), "4096".into());
        spec.ulimits = vec![Ulimit { name: "nofile".into(), soft: 64, hard: 64 }];
        spec.mounts = vec![Mount {
            kind: MountKind::Tmpfs,
            target: "/scratch".into(),
            tmpfs: Some(TmpfsOptions { size_bytes: 65536, mode: 0o1777, options: "noexec".into() }),
            ..Mount::default()
        }];
    });
    let (code, text) = run_to_end(&executor, &run).await;
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines[..4], ["n1 /tmp", "h-1", "7", "8 9"], "{text}");
    assert!(lines[4].starts_with("10.1.2.3"), "{text}");
    assert_eq!(lines[5..], ["64", "1", "/scratch", "4096"], "{text}");
    assert_eq!(code, 0);
}

fn check(test: &str) -> Healthcheck {
    Healthcheck {
        test: vec!["CMD-SHELL".into(), test.into()],
        interval: Some(Duration::from_millis(200)),
        timeout: Some(Duration::from_secs(10)),
        retries: 2,
        ..Healthcheck::default()
    }
}

#[tokio::test]
async fn a_task_with_a_health_check_starts_when_it_is_healthy_and_ends_when_it_is_not() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let ready = node.run(|spec| {
        spec.command = shell("sleep 0.5; echo > /tmp/ready; exec sleep 1000");
        spec.healthcheck = Some(Healthcheck {
            // On a busy machine the first checks may come before the file.
            start_period: Some(DEADLINE),
            ..check("cat /tmp/ready")
        });
        spec.stop_signal = "SIGKILL".into();
    });
    within(executor.prepare(&ready)).await.unwrap();
    let started = within(executor.start(&ready)).await.unwrap();
    let files = docker(&["exec", &started.container.container_id, "ls", "/tmp"]).unwrap();
    assert_eq!(files, "ready", "start returned when the check said yes");
    docker(&["exec", &started.container.container_id, "busybox", "rm", "/tmp/ready"]).unwrap();
    let exit = within(executor.wait(ready.id())).await.unwrap();
    assert_eq!(exit.cause, ExitCause::Unhealthy, "{exit}");

    let never = node.run(|spec| {
        spec.command = shell("exec sleep 1000");
        spec.healthcheck = Some(check("false"));
        spec.stop_signal = "SIGKILL".into();
    });
    within(executor.prepare(&never)).await.unwrap();
    match within(executor.start(&never)).await {
        Err(ExecError::Exited(exit)) => assert_eq!(exit.cause, ExitCause::Unhealthy),
        other => panic!("a task that never gets healthy does not start: {other:?}"),
    }
}

#[tokio::test]
async fn a_paused_or_finished_task_is_not_unhealthy() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let job = node.run(|spec| {
        spec.command = shell("trap 'exit 0' TERM; echo > /tmp/ready; while :; do sleep 0.1; done");
        spec.healthcheck = Some(Healthcheck {
            // On a busy machine the first checks may come before the file.
            start_period: Some(DEADLINE),
            ..check("cat /tmp/ready")
        });
    });
    within(executor.prepare(&job)).await.unwrap();
    let started = within(executor.start(&job)).await.unwrap();
    // It ends by itself, but not before it was seen to be healthy.
    let container = &started.container.container_id;
    docker(&["kill", "--signal", "TERM", container]).unwrap();
    let exit = within(executor.wait(job.id())).await.unwrap();
    assert!(exit.is_success(), "{exit:?}");

    let service = node.run(|spec| {
        spec.command = shell("exec sleep 1000");
        spec.healthcheck = Some(check("true"));
        spec.stop_signal = "SIGKILL".into();
    });
    within(executor.prepare(&service)).await.unwrap();
    let started = within(executor.start(&service)).await.unwrap();
    let mut wait = tokio::spawn({
        let (executor, id) = (Arc::clone(&executor), service.id());
        async move { executor.wait(id).await }
    });
    docker(&["pause", &started.container.container_id]).unwrap();
    let early = tokio::time::timeout(Duration::from_millis(500), &mut wait).await;
    assert!(early.is_err(), "a pause is no end: {early:?}");
    docker(&["unpause", &started.container.container_id]).unwrap();
    within(executor.stop(service.id())).await.unwrap();
    let exit = within(wait).await.unwrap().unwrap();
    assert_eq!((exit.code, exit.cause), (137, ExitCause::Ended));
}

#[tokio::test]
async fn secrets_arrive_in_memory_also_with_a_read_only_root() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let mut run = node.run(|spec| {
        spec.command = shell(
            "cat /run/secrets/password /conf; stat -c %u:%g:%a /run/secrets/password; \
             (echo x >> /run/secrets/password) 2>/dev/null || echo refused",
        );
        spec.read_only = true;
    });
    let file = |kind, name: &str, content: &str, uid: &str| TaskFile {
        kind,
        name: name.into(),
        target: FileTarget { name: name.into(), uid: uid.into(), gid: "0".into(), mode: 0o400 },
        content: SecretBytes::new(content.as_bytes().to_vec()),
    };
    run.files = vec![
        file(FileKind::Secret, "password", "hunter2\n", "5"),
        file(FileKind::Config, "conf", "setting\n", "0"),
    ];
    let files = |run: &TaskRun| node.files_dir.join(run.id().to_string());
    // Describe first, as the agent does. That determines whether the files need SELinux labels.
    within(executor.describe()).await.unwrap();
    within(executor.prepare(&run)).await.unwrap();
    assert!(files(&run).exists());
    within(executor.start(&run)).await.unwrap();
    let exit = within(executor.wait(run.id())).await.unwrap();
    assert!(!files(&run).exists(), "files go when the task has ended");
    let text = within(output(&*executor, &run)).await;
    assert_eq!(text, "hunter2\nsetting\n5:0:400\nrefused\n");
    assert_eq!(exit.code, 0);

    let mut stopped = node.run(|spec| spec.command = shell("exec sleep 1000"));
    stopped.files = run.files.clone();
    within(executor.prepare(&stopped)).await.unwrap();
    within(executor.stop(stopped.id())).await.unwrap();
    assert!(!files(&stopped).exists(), "it never started");
    within(executor.start(&stopped)).await.unwrap();
    assert!(files(&stopped).exists(), "a start brings them back");
    within(executor.stop(stopped.id())).await.unwrap();
    assert!(!files(&stopped).exists(), "files go when the task is stopped");
}

#[tokio::test]
async fn a_port_left_to_the_engine_is_reported_with_its_number() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let run = node.run_of(|service| {
        service.task.container_mut().unwrap().command = shell("exec sleep 1000");
        service.endpoint = Some(EndpointSpec {
            ports: vec![PortConfig {
                target_port: 80,
                publish_mode: PublishMode::Host,
                ..PortConfig::default()
            }],
            ..EndpointSpec::default()
        });
    });
    within(executor.prepare(&run)).await.unwrap();
    let started = within(executor.start(&run)).await.unwrap();

    // Docker 20.10 chooses a number for each IP version. They differ if another program has one.
    let numbers: Vec<_> = started.ports.iter().map(|port| port.published_port).collect();
    assert!(
        matches!(numbers[..], [_]) || matches!(numbers[..], [v4, v6] if v4 != v6),
        "{numbers:?}"
    );
    assert!(started.ports.iter().all(|port| port.target_port == 80 && port.published_port > 0));
    within(executor.remove(run.id())).await.unwrap();
}

#[tokio::test]
async fn errors_name_their_cause() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let missing = node.run(|spec| spec.image = "127.0.0.1:1/missing:1".into());
    let error = within(executor.prepare(&missing)).await.unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, ExecError::Rejected(_)));
    assert!(text.starts_with("image \"127.0.0.1:1/missing:1\" is not on this node"), "{text}");

    let source = node.run(|spec| {
        spec.mounts = vec![Mount {
            source: "/no/such/source".into(),
            target: "/a".into(),
            ..Mount::default()
        }];
    });
    let error = within(executor.prepare(&source)).await.unwrap_err();
    assert!(error.to_string().contains("/no/such/source"), "{error}");

    let command = node.run(|spec| spec.command = vec!["/no/such/command".into()]);
    within(executor.prepare(&command)).await.unwrap();
    let error = within(executor.start(&command)).await.unwrap_err();
    assert!(matches!(&error, ExecError::Rejected(why) if why.contains("/no/such/command")));
}

#[tokio::test]
async fn an_unreachable_registry_does_not_stop_an_image_that_is_on_the_node() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let config = DockerConfig { pull: PullPolicy::Always, ..node.config() };
    let executor = DockerExecutor::connect(config, &LazyPlane::default()).await.unwrap();
    // Nothing listens on that registry's port.
    let image = "127.0.0.1:1/swarmd-test/busybox:1";
    docker(&["tag", support::IMAGE, image]).unwrap();
    let run = node.run(|spec| {
        spec.image = image.into();
        spec.command = shell("exit 4");
    });
    let (code, _) = run_to_end(&executor, &run).await;
    docker(&["rmi", image]).unwrap();
    assert_eq!(code, 4);
}

#[tokio::test]
async fn a_name_conflict_is_rejected_and_keeps_the_other_container() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let run = node.run(|spec| spec.command = shell("exec sleep 1000"));
    let name = types::naming::task_name(&run.task);
    let stranger = docker(&["create", "--name", &name, support::IMAGE, "/bin/true"]).unwrap();
    let error = within(executor.prepare(&run)).await.unwrap_err();
    within(executor.remove(run.id())).await.unwrap();
    let still_there = docker(&["rm", "-f", &stranger]);
    assert!(error.to_string().contains(&name), "{error}");
    assert!(still_there.is_ok(), "{still_there:?}");
}

#[tokio::test]
async fn an_externally_removed_container_is_lost() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let run = node.run(|spec| spec.command = shell("exec sleep 1000"));
    within(executor.prepare(&run)).await.unwrap();
    let started = within(executor.start(&run)).await.unwrap();
    let wait = tokio::spawn({
        let (executor, id) = (Arc::clone(&executor), run.id());
        async move { executor.wait(id).await }
    });
    let found = within(executor.adopt(node.id)).await.unwrap();
    assert!(matches!(found[0].state, FoundState::Running(_)));
    docker(&["rm", "-f", &started.container.container_id]).unwrap();
    let exit = within(wait).await.unwrap().unwrap();
    // The engine kills the container first, so an inspection before the removal sees the kill.
    assert!(exit.cause == ExitCause::Lost || exit.code == 137, "{exit}");
}

#[tokio::test]
async fn many_starts_at_once_all_succeed() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let executor = node.open().await;
    let runs: Vec<_> =
        (0..12).map(|_| node.run(|spec| spec.command = shell("exec sleep 1000"))).collect();
    let mut group = tokio::task::JoinSet::new();
    for run in &runs {
        let (executor, run) = (Arc::clone(&executor), run.clone());
        group.spawn(async move {
            executor.prepare(&run).await?;
            executor.start(&run).await
        });
    }
    while let Some(result) = within(group.join_next()).await {
        result.unwrap().unwrap();
    }
    assert_eq!(within(executor.adopt(node.id)).await.unwrap().len(), runs.len());
}

#[tokio::test]
async fn detects_an_exit_during_an_engine_outage() {
    if !require_engine() {
        return;
    }
    let node = TestNode::new();
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("engine.sock");
    let relay = Relay::open(&socket);
    let config = DockerConfig { address: EngineAddress::Unix(socket.clone()), ..node.config() };
    let executor = Arc::new(DockerExecutor::connect(config, &LazyPlane::default()).await.unwrap());
    let run = node.run(|spec| spec.command = shell("exec sleep 1000"));
    within(executor.prepare(&run)).await.unwrap();
    let started = within(executor.start(&run)).await.unwrap();
    let mut wait = tokio::spawn({
        let (executor, id) = (Arc::clone(&executor), run.id());
        async move { executor.wait(id).await }
    });
    relay.cut();
    let error = within(executor.describe()).await.unwrap_err();
    assert!(error.is_temporary() && error.to_string().contains("does not answer"), "{error}");
    docker(&["kill", &started.container.container_id]).unwrap();
    let early = tokio::time::timeout(Duration::from_millis(200), &mut wait).await;
    assert!(early.is_err(), "nobody can know yet");
    let _relay = Relay::open(&socket);
    let exit = within(wait).await.unwrap().unwrap();
    assert_eq!((exit.code, exit.cause), (137, ExitCause::Ended));
}

const INSPECT: &str = "GET /containers/c1/json";
const PULL: &str = "POST /images/create";

/// Returns an engine that lost the layer of a container in a power cut.
fn broken(state: &str, status: &str, task: TaskId) -> StubEngine {
    let list = format!(
        r#"[{{"Id":"c1","State":"{state}","Status":"{status}",
             "Labels":{{"{LABEL_TASK_ID}":"{task}"}}}}]"#
    );
    StubEngine::open(move |call| match call {
        "GET /containers/json" => Some((200, list.clone())),
        INSPECT => {
            let why = r#"{"message":"RWLayer of container c1 is unexpectedly nil"}"#;
            Some((500, why.to_owned()))
        }
        "POST /containers/c1/stop" => Some((304, String::new())),
        "DELETE /containers/c1" => Some((204, String::new())),
        _ => None,
    })
}

#[tokio::test]
async fn adopts_and_removes_a_container_that_cannot_be_inspected() {
    let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
    let engine = broken("exited", "Exited (255) 2 hours ago", task);
    let executor = engine.executor(&node).await;
    let found = within(executor.adopt(node.id)).await.unwrap();
    assert_eq!((found.len(), found[0].task_id), (1, task));
    let exit = within(executor.wait(task)).await.unwrap();
    assert_eq!((exit.code, exit.cause), (255, ExitCause::Ended));
    within(executor.stop(task)).await.unwrap();
    within(executor.remove(task)).await.unwrap();
    assert_eq!(engine.count("DELETE /containers/c1"), 1);
}

#[tokio::test]
async fn an_error_of_the_engine_does_not_end_a_task_that_runs() {
    let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
    let engine = broken("running", "Up 2 hours", task);
    let executor = engine.executor(&node).await;
    let found = within(executor.adopt(node.id)).await.unwrap();
    assert!(matches!(found[0].state, FoundState::Running(_)));
    let asked = engine.count(INSPECT);
    tokio::select! {
        exit = executor.wait(task) => panic!("nobody said that it ended: {exit:?}"),
        () = within(engine.until(INSPECT, asked + 3)) => {}
    }
}

#[tokio::test]
async fn the_kill_of_an_ended_tasks_container_is_repeated_soon_if_it_fails() {
    let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
    let state = Arc::new(std::sync::Mutex::new("exited"));
    let shared = state.clone();
    let engine = StubEngine::open(move |call| {
        let state = shared.lock().unwrap();
        let row = format!(
            r#"[{{"Id":"c1","State":"{state}","Status":"Exited (0) 2 hours ago",
                 "Labels":{{"{LABEL_TASK_ID}":"{task}"}}}}]"#
        );
        match call {
            "GET /containers/json" => Some((200, row)),
            INSPECT | KILL => Some((500, r#"{"message":"not now"}"#.to_owned())),
            _ => None,
        }
    });
    let executor = engine.executor(&node).await;
    within(executor.adopt(node.id)).await.unwrap();
    within(executor.wait(task)).await.unwrap();
    *state.lock().unwrap() = "running";
    // This engine sends no events, so the periodic check has to find the container.
    let began = std::time::Instant::now();
    while engine.count(KILL) == 0 {
        assert!(began.elapsed() < DEADLINE, "{:?}", engine.calls());
        skip(Duration::from_secs(60)).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    within(engine.until(KILL, engine.count(KILL) + 3)).await;
}

#[tokio::test]
async fn an_engine_that_is_slow_to_list_its_images_can_be_described() {
    let node = TestNode::new();
    let engine = StubEngine::open(|call| match call {
        "GET /info" => Some((200, r#"{"Name":"n1"}"#.to_owned())),
        "GET /plugins" => Some((500, r#"{"message":"no plugins here"}"#.to_owned())),
        _ => None,
    });
    let executor = engine.executor(&node).await;
    for _ in 0..2 {
        let described = within(executor.describe()).await.unwrap();
        assert_eq!(described.hostname, "n1");
    }
    assert_eq!(engine.count("GET /images/json"), 1, "it is left alone for a while");
}

#[tokio::test]
async fn drivers_of_enabled_plugins_are_offered() {
    let plugin = |name: &str, interface: &str, enabled| Plugin {
        name: name.into(),
        enabled,
        config: PluginConfig {
            interface: PluginConfigInterface {
                types: vec![interface.into()],
                ..PluginConfigInterface::default()
            },
            ..PluginConfig::default()
        },
        ..Plugin::default()
    };
    let plugins = [
        plugin("loki:latest", "docker.logdriver/1.0", true),
        plugin("vieux/sshfs:latest", "docker.volumedriver/1.0", false),
    ];
    let mut plugins = serde_json::to_value(&plugins).unwrap();
    // The engine lists a variable without a value like this, and bollard rejects it.
    let variable = r#"{"Name":"DEBUG","Description":"","Settable":null,"Value":null}"#;
    let variable: serde_json::Value = serde_json::from_str(variable).unwrap();
    plugins[1]["Config"]["Env"] = vec![variable].into();
    let plugins = plugins.to_string();
    let node = TestNode::new();
    let engine = StubEngine::open(move |call| match call {
        "GET /info" => Some((200, r#"{"Name":"n1"}"#.to_owned())),
        "GET /images/json" => Some((200, "[]".to_owned())),
        "GET /plugins" => Some((200, plugins.clone())),
        _ => None,
    });
    let executor = engine.executor(&node).await;
    let described = within(executor.describe()).await.unwrap();
    // The network plugins depend on the machine, not on the engine.
    let offered: Vec<_> = (described.engine.plugins.iter())
        .filter(|plugin| !plugin.name().starts_with("swarmd"))
        .map(|plugin| format!("{} {}", plugin.kind(), plugin.name()))
        .collect();
    assert_eq!(
        offered,
        [
            "Log loki:latest",
            "Feature run-options",
            "Feature shared-networks",
            "Runtime standalone",
            "Feature volume-seed",
            "Feature volume-content",
            "Feature local-snapshots",
            "Feature undelete",
            "Feature path-reports",
            "Image cluster-store",
            "Feature host-path",
            "Feature host-ports-on-localhost",
            "Runtime one-off"
        ]
    );
}

/// Returns the response to a successful creation.
fn created(id: &str) -> Option<(u16, String)> {
    Some((201, format!(r#"{{"Id":"{id}","Warnings":[]}}"#)))
}

/// Returns the inspection of a running container.
fn running(id: &str) -> Option<(u16, String)> {
    let body = format!(r#"{{"Id":"{id}","State":{{"Status":"running"}}}}"#);
    Some((200, body))
}

/// Advances the runtime's clock.
async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn renegotiates_after_an_engine_upgrade() {
    let node = TestNode::new();
    let engine = StubEngine::open(|call| match call {
        "GET /info" => Some((200, r#"{"Name":"n1"}"#.to_owned())),
        "GET /images/json" | "GET /plugins" | "GET /containers/json" => {
            Some((200, "[]".to_owned()))
        }
        "GET /volumes/data" => Some((404, r#"{"message":"no such volume"}"#.to_owned())),
        // Ends at once, as when the engine restarts.
        "GET /events" => Some((200, String::new())),
        "POST /containers/create" => created("c1"),
        _ => None,
    });
    let executor = engine.executor(&node).await;
    let run = node.run(|spec| {
        spec.mounts = vec![Mount {
            kind: MountKind::Volume,
            source: "data".into(),
            target: "/data".into(),
            volume: Some(VolumeOptions { subpath: "a".into(), ..VolumeOptions::default() }),
            ..Mount::default()
        }];
    });
    let error = within(executor.prepare(&run)).await.unwrap_err();
    assert!(error.to_string().contains("needs Docker 26"), "{error}");
    engine.upgrade(45);
    // The next stream may have negotiated its version before the upgrade.
    let follows = engine.count("GET /events") + 2;
    within(engine.until("GET /events", follows)).await;
    within(executor.describe()).await.unwrap();
    within(executor.prepare(&run)).await.unwrap();
}

#[tokio::test]
async fn an_api_version_mismatch_is_temporary() {
    let node = TestNode::new();
    let engine = StubEngine::open(|call| match call {
        "POST /containers/create" => Some(refusal("1.41")),
        _ => None,
    });
    let executor = engine.executor(&node).await;
    let error = within(executor.prepare(&node.run(|_| {}))).await;
    let error = error.unwrap_err();
    assert!(error.is_temporary(), "{error}");
}

#[tokio::test]
async fn starts_that_hang_do_not_hold_up_others() {
    const HANGING: usize = 8;
    let (node, count) = (TestNode::new(), AtomicUsize::new(0));
    let engine = StubEngine::open(move |call| match call {
        "POST /containers/create" => {
            created(&format!("c{}", count.fetch_add(1, Ordering::Relaxed)))
        }
        "POST /containers/c8/start" => Some((204, String::new())),
        "GET /containers/c8/json" => running("c8"),
        _ => None,
    });
    let executor = Arc::new(engine.executor(&node).await);
    let runs: Vec<_> = (0..=HANGING).map(|_| node.run(|_| {})).collect();
    for run in &runs {
        within(executor.prepare(run)).await.unwrap();
    }
    let mut hanging = tokio::task::JoinSet::new();
    for (number, run) in runs[..HANGING].iter().enumerate() {
        let (executor, run) = (Arc::clone(&executor), run.clone());
        hanging.spawn(async move { executor.start(&run).await });
        within(engine.until(&format!("POST /containers/c{number}/start"), 1)).await;
    }
    skip(Duration::from_secs(6)).await;
    let started = within(executor.start(&runs[HANGING])).await.unwrap();
    assert_eq!(started.container.container_id, "c8");
    assert!(hanging.try_join_next().is_none(), "they are waited for");
}

#[tokio::test]
async fn distinguishes_volume_conflicts_from_name_conflicts() {
    let node = TestNode::new();
    let conflict = |why: &'static str| {
        StubEngine::open(move |call| match call {
            "POST /containers/create" => Some((409, format!(r#"{{"message":"{why}"}}"#))),
            "GET /containers/json" => Some((200, "[]".to_owned())),
            _ if call.ends_with("/json") => Some((404, r#"{"message":"nothing"}"#.to_owned())),
            _ => None,
        })
    };
    let volume = conflict("create data: conflict: volume name must be unique");
    let executor = volume.executor(&node).await;
    let error = within(executor.prepare(&node.run(|_| {}))).await;
    let error = error.unwrap_err();
    let is_reported = error.to_string().contains("volume name must be unique");
    assert!(is_reported && !error.is_temporary(), "{error}");

    let name = conflict("Conflict. The container name is already in use by container c1");
    let executor = name.executor(&node).await;
    let error = within(executor.prepare(&node.run(|_| {}))).await;
    let error = error.unwrap_err();
    let is_reported = error.to_string().contains("is being removed");
    assert!(is_reported && error.is_temporary(), "{error}");
}

const START: &str = "POST /containers/c1/start";
const STOP: &str = "POST /containers/c1/stop";
const KILL: &str = "POST /containers/c1/kill";
const RUNNING: &str = r#"{"Id":"c1","State":{"Status":"running"}}"#;

/// Returns an engine with a container whose state never changes.
fn unkillable(task: TaskId, inspect: &str, kill: Option<(u16, String)>) -> StubEngine {
    let inspect = inspect.to_owned();
    let list =
        format!(r#"[{{"Id":"c1","State":"running","Labels":{{"{LABEL_TASK_ID}":"{task}"}}}}]"#);
    StubEngine::open(move |call| match call {
        "GET /containers/json" => Some((200, list.clone())),
        INSPECT => Some((200, inspect.clone())),
        KILL => kill.clone(),
        _ => None,
    })
}

#[tokio::test]
async fn a_stop_comes_after_a_start_that_was_abandoned_at_once() {
    let node = TestNode::new();
    let engine = StubEngine::open(|call| match call {
        "POST /containers/create" => created("c1"),
        START | STOP => Some((204, String::new())),
        INSPECT => {
            let ended = r#"{"Id":"c1","State":{"Status":"exited","ExitCode":0}}"#;
            Some((200, ended.to_owned()))
        }
        _ => None,
    });
    let executor = engine.executor(&node).await;
    let run = node.run(|_| {});
    within(executor.prepare(&run)).await.unwrap();
    assert!(executor.start(&run).now_or_never().is_none());
    within(executor.stop(run.id())).await.unwrap();
    within(engine.until(START, 1)).await;
    let calls = engine.calls();
    let place = |call: &str| calls.iter().position(|c| c == call);
    assert!(place(START) < place(STOP), "{calls:?}");
}

#[tokio::test]
async fn recreates_a_container_that_is_pruned_as_it_starts() {
    let (node, count) = (TestNode::new(), AtomicUsize::new(1));
    let engine = StubEngine::open(move |call| match call {
        "POST /containers/create" => {
            created(&format!("c{}", count.fetch_add(1, Ordering::Relaxed)))
        }
        START => {
            let why = r#"{"message":"container is marked for removal and cannot be started"}"#;
            Some((409, why.to_owned()))
        }
        INSPECT => Some((404, r#"{"message":"nothing"}"#.to_owned())),
        "GET /containers/json" => Some((200, "[]".to_owned())),
        "POST /containers/c2/start" => Some((204, String::new())),
        "GET /containers/c2/json" => running("c2"),
        _ => None,
    });
    let executor = engine.executor(&node).await;
    let run = node.run(|_| {});
    within(executor.prepare(&run)).await.unwrap();
    let error = within(executor.start(&run)).await.unwrap_err();
    assert!(error.is_temporary(), "{error}");
    let started = within(executor.start(&run)).await.unwrap();
    assert_eq!(started.container.container_id, "c2");
}

#[tokio::test]
async fn a_stop_is_not_given_up_within_a_long_grace_period() {
    let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
    let engine = unkillable(task, RUNNING, None);
    let executor = engine.executor(&node).await;
    let stop = tokio::spawn(async move { executor.stop(task).await });
    within(engine.until(STOP, 1)).await;
    skip(Duration::from_secs(3600)).await;
    let canceled = tokio::time::timeout(Duration::from_millis(300), engine.until_canceled(STOP));
    assert!(canceled.await.is_err(), "the engine would kill it");
    // Verify that the stub does detect a canceled call.
    stop.abort();
    within(engine.until_canceled(STOP)).await;
}

#[tokio::test]
async fn reports_an_unkillable_container() {
    // Docker 20.10 does not answer then, newer ones do.
    for answer in [None, Some((204, String::new()))] {
        let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
        let engine = unkillable(task, RUNNING, answer);
        let executor = engine.executor(&node).await;
        let kill = tokio::spawn(async move { executor.kill(task).await });
        within(engine.until(KILL, 1)).await;
        skip(Duration::from_secs(11)).await;
        let error = within(kill).await.unwrap().unwrap_err();
        let is_reported = error.to_string().contains("c1 does not die of SIGKILL");
        assert!(is_reported && error.is_temporary(), "{error}");
    }
}

#[tokio::test]
async fn an_unkillable_unhealthy_container_fails_its_task() {
    let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
    let unhealthy = r#"{"Id":"c1","Config":{"StopTimeout":2},"State":{"Status":"running",
                        "Health":{"Status":"unhealthy","FailingStreak":3}}}"#;
    let engine = unkillable(task, unhealthy, None);
    let executor = engine.executor(&node).await;
    let wait = tokio::spawn(async move { executor.wait(task).await });
    within(engine.until(STOP, 1)).await;
    skip(Duration::from_secs(33)).await;
    within(engine.until(KILL, 1)).await;
    skip(Duration::from_secs(11)).await;
    let error = within(wait).await.unwrap().unwrap_err();
    let is_reported = error.to_string().contains("its health check failed");
    assert!(is_reported && !error.is_temporary(), "{error}");
}

#[tokio::test]
async fn a_started_container_that_the_engine_lists_as_created_is_lost() {
    let (node, task) = (TestNode::new(), TaskId::random(&mut testing::entropy()));
    let created = r#"{"Id":"c1","State":{"Status":"created"}}"#;
    let engine = unkillable(task, created, None);
    let executor = engine.executor(&node).await;
    let exit = within(executor.wait(task)).await.unwrap();
    assert_eq!(exit.cause, ExitCause::Lost, "{exit}");
    assert_eq!(exit.container.container_id, "c1");
}

#[tokio::test]
async fn a_container_that_ends_before_it_is_healthy_has_not_started() {
    let node = TestNode::new();
    let with_health = |health: &str| {
        let state = format!(r#"{{"Status":"exited","ExitCode":3{health}}}"#);
        let inspect = format!(r#"{{"Id":"c1","State":{state}}}"#);
        StubEngine::open(move |call| match call {
            "POST /containers/create" => created("c1"),
            START => Some((204, String::new())),
            INSPECT => Some((200, inspect.clone())),
            _ => None,
        })
    };
    let run = node.run(|_| {});
    // The engine reports this state once it has stopped checking.
    let checked = with_health(r#","Health":{"Status":"unhealthy","FailingStreak":1}"#);
    let executor = checked.executor(&node).await;
    within(executor.prepare(&run)).await.unwrap();
    match within(executor.start(&run)).await {
        Err(ExecError::Exited(exit)) => assert_eq!((exit.code, exit.cause), (3, ExitCause::Ended)),
        other => panic!("its health check never said yes: {other:?}"),
    }

    let unchecked = with_health("");
    let executor = unchecked.executor(&node).await;
    within(executor.prepare(&run)).await.unwrap();
    within(executor.start(&run)).await.unwrap();
}

#[tokio::test]
async fn a_tag_is_resolved_to_the_digest_and_the_platforms_that_the_registry_names() {
    let engine = StubEngine::open(|call| match call {
        "GET /distribution/host:5000/app/json"
        | "GET /distribution/host:5000/app:latest@sha256:00/json" => Some((
            200,
            r#"{"Descriptor": {"digest": "sha256:00"}, "Platforms": [
                {"os": "linux", "architecture": "amd64"},
                {"os": "linux", "architecture": "arm", "variant": "v7"},
                {"os": "unknown", "architecture": "unknown"}]}"#
                .to_owned(),
        )),
        _ => Some((401, r#"{"message": "not logged in"}"#.to_owned())),
    });
    let executor = engine.executor(&TestNode::new()).await;
    let nobody = PullOptions::default();
    let found = within(executor.resolve("host:5000/app", &nobody)).await;
    let found = found.unwrap().unwrap();
    assert_eq!(found.image, "host:5000/app:latest@sha256:00");
    let platforms = found.platforms.iter();
    let platforms: Vec<_> = platforms.map(|p| (&*p.os, &*p.architecture)).collect();
    assert_eq!(platforms, [("linux", "amd64"), ("linux", "")]);

    let pinned = within(executor.resolve(&found.image, &nobody)).await;
    assert_eq!(pinned, Ok(Some(found)));
    let refused = within(executor.resolve("private", &nobody)).await;
    assert_eq!(refused.unwrap_err().to_string(), "not logged in");

    // These characters become `+` and `/` in standard base64, which engines do not accept.
    let json = r#"{"username":"u","password":"~~~???>>>"}"#;
    let login = PullOptions { registry_auth: URL_SAFE.encode(json) };
    assert!(within(executor.resolve("private", &login)).await.is_err());
    let sent = engine.logins().pop().unwrap();
    let read = String::from_utf8(URL_SAFE.decode(sent).unwrap()).unwrap();
    assert!(read.contains("~~~???>>>"), "{read}");
}

#[tokio::test]
async fn a_tag_is_resolved_with_the_login_of_the_node_before_that_of_the_service() {
    let engine = StubEngine::open(|call| match call {
        "GET /distribution/host:5000/app/json" => {
            Some((200, r#"{"Descriptor": {"digest": "sha256:00"}, "Platforms": []}"#.to_owned()))
        }
        _ => Some((401, r#"{"message": "not logged in"}"#.to_owned())),
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    // The login is `node:token`.
    std::fs::write(&file, r#"{"auths": {"host:5000": {"auth": "bm9kZTp0b2tlbg=="}}}"#).unwrap();
    let node = TestNode::new();
    let mut config = engine.config(&node);
    config.registry_config = Some(file.path().into());
    let executor = DockerExecutor::connect(config, &LazyPlane::default()).await.unwrap();

    let json = r#"{"username":"service","password":"expired"}"#;
    let login = PullOptions { registry_auth: URL_SAFE.encode(json) };
    assert!(within(executor.resolve("host:5000/app", &login)).await.is_ok());
    assert!(within(executor.resolve("host:5000/denied", &login)).await.is_err());

    let user = |sent: String| {
        let login: serde_json::Value =
            serde_json::from_slice(&URL_SAFE.decode(sent).unwrap()).unwrap();
        login["username"].as_str().unwrap().to_owned()
    };
    let users: Vec<_> = engine.logins().into_iter().map(user).collect();
    assert_eq!(users, ["node", "node", "service"]);
}

#[tokio::test]
async fn an_interrupted_pull_is_temporary() {
    let engine = StubEngine::open(|call| match call {
        "POST /images/create" => Some((HANGS_UP, String::new())),
        _ => Some((404, r#"{"message": "no such image"}"#.to_owned())),
    });
    let node = TestNode::new();
    let executor = engine.executor(&node).await;
    let error = within(executor.prepare(&node.run(|_| {}))).await;
    let error = error.unwrap_err();
    assert!(error.is_temporary(), "{error}");
}

#[tokio::test]
async fn a_pinned_image_is_pulled_and_run_when_its_tag_is_gone() {
    if !require_engine() {
        return;
    }
    let registry = Registry::open(support::root_file_system().unwrap()).await;
    let node = TestNode::new();
    let executor = node.open().await;
    let found = within(executor.resolve(&registry.image, &PullOptions::default())).await;
    let image = found.unwrap().unwrap().image;
    assert!(image.starts_with(&format!("{}@sha256:", registry.image)));
    registry.forget_tag();
    let run = node.run(|spec| {
        spec.image = image.clone();
        spec.command = shell("exit 4");
    });
    let (code, _) = run_to_end(&executor, &run).await;
    docker(&["rmi", &image]).unwrap();
    assert_eq!(code, 4);
    let gone = within(executor.resolve(&registry.image, &PullOptions::default())).await;
    assert!(gone.is_err(), "{gone:?}");
}

#[tokio::test]
async fn tasks_that_want_an_image_at_once_share_one_pull() {
    let node = TestNode::new();
    let engine = StubEngine::open(|call| match call {
        PULL => Some((500, r#"{"message":"the registry is away"}"#.to_owned())),
        "POST /containers/create" => created("c1"),
        _ => None,
    });
    let config = DockerConfig { pull: PullPolicy::Always, ..engine.config(&node) };
    let executor = DockerExecutor::connect(config, &LazyPlane::default()).await.unwrap();
    let runs: Vec<_> = (0..10).map(|_| node.run(|_| {})).collect();
    let prepared = join_all(runs.iter().map(|run| executor.prepare(run)));
    for result in within(prepared).await {
        result.unwrap();
    }
    assert_eq!(engine.count(PULL), 1);
    within(executor.prepare(&runs[0])).await.unwrap();
    assert_eq!(engine.count(PULL), 2, "who comes later asks anew");
}

#[tokio::test]
async fn uses_an_image_of_another_architecture_only_if_the_pull_fails() {
    for (architecture, pulls) in [("amd64", 0), ("386", 0), ("arm64", 1)] {
        let node = TestNode::new();
        let engine = StubEngine::open(move |call| match call {
            "GET /info" => Some((200, r#"{"Architecture":"x86_64"}"#.into())),
            "GET /events" => None,
            PULL => Some((500, r#"{"message":"the registry is away"}"#.to_owned())),
            "POST /containers/create" => created("c1"),
            "GET /images/json" | "GET /plugins" | "GET /networks" => Some((200, "[]".into())),
            _ => Some((200, format!(r#"{{"Architecture":"{architecture}"}}"#))),
        });
        let executor = engine.executor(&node).await;
        executor.describe().await.unwrap();
        within(executor.prepare(&node.run(|_| {}))).await.unwrap();
        assert_eq!(engine.count(PULL), pulls, "{architecture}");
    }
}

#[tokio::test]
async fn reports_an_unreachable_engine() {
    for address in ["unix:///no/such/docker.sock", "tcp://127.0.0.1:1"] {
        let config = DockerConfig {
            address: address.parse::<EngineAddress>().unwrap(),
            ..DockerConfig::default()
        };
        let error =
            within(DockerExecutor::connect(config, &LazyPlane::default())).await.unwrap_err();
        assert!(matches!(error, ConnectError::Unreachable { .. }));
        let text = error.to_string();
        assert!(text.contains(address) && text.contains("--executor process"), "{text}");
    }
}
