//! Tests the output, messages and exit codes of whole commands.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rpc::Refusal;
use tonic::Status;
use wire::api::service_spec::Mode;
use wire::api::task_spec::Runtime;
use wire::api::*;
use wire::swarm::v1::service_progress::Phase;
use wire::swarm::v1::{
    ResolveImageRequest, ResolveImageResponse, ServiceProgress, StatusRequest, StatusResponse,
    StreamTasksRequest, StreamTasksResponse, TaskOrder, WatchServiceRequest,
};

use crate::fake_manager::{
    CommandOutput, RESOLVE, STATUS, Script, ended, open, run, run_at, run_unread, whole,
};

const CREATE: &str = "/docker.swarmkit.v1.Control/CreateService";
const UPDATE: &str = "/docker.swarmkit.v1.Control/UpdateService";
const GET: &str = "/docker.swarmkit.v1.Control/GetService";
pub(crate) const LIST: &str = "/docker.swarmkit.v1.Control/ListServices";
const LIST_TASKS: &str = "/docker.swarmkit.v1.Control/ListTasks";
pub(crate) const WATCH: &str = "/swarm.v1.Cluster/WatchService";
pub(crate) const SERVICES: &str = "/swarm.v1.Cluster/StreamServices";
const WATCH_REMOVAL: &str = "/swarm.v1.Cluster/WatchRemoval";
const TASKS: &str = "/swarm.v1.Cluster/StreamTasks";
pub(crate) const NODES: &str = "/docker.swarmkit.v1.Control/ListNodes";
const REMOVE: &str = "/docker.swarmkit.v1.Control/RemoveService";
pub(crate) const LOGS: &str = "/docker.swarmkit.v1.Logs/SubscribeLogs";
const ID: &str = "0123456789abcdefghijklmno";

fn version(index: u64) -> Option<Version> {
    Some(Version { index })
}

fn service(spec: Option<ServiceSpec>) -> Service {
    let meta = Some(Meta { version: version(10), ..Meta::default() });
    Service { id: ID.into(), meta, spec, ..Service::default() }
}

fn web() -> Service {
    let container = ContainerSpec { image: "nginx:1".into(), ..ContainerSpec::default() };
    service(Some(ServiceSpec {
        annotations: Some(Annotations { name: "web".into(), ..Annotations::default() }),
        task: Some(TaskSpec {
            runtime: Some(Runtime::Container(container)),
            ..TaskSpec::default()
        }),
        mode: Some(Mode::Replicated(ReplicatedService { replicas: 2 })),
        ..ServiceSpec::default()
    }))
}

pub(crate) fn creates() -> Script {
    Script::default().unary(CREATE, |request: CreateServiceRequest| {
        Ok(CreateServiceResponse { service: Some(service(request.spec)) })
    })
}

pub(crate) fn with_web(script: Script) -> Script {
    let script =
        script.unary(GET, |_: GetServiceRequest| Ok(GetServiceResponse { service: Some(web()) }));
    let find = |request: ListServicesRequest| {
        (request.filters.unwrap_or_default().names == ["web"]).then(web)
    };
    script
        .unary(LIST, move |request| {
            Ok(ListServicesResponse { services: Vec::from_iter(find(request)) })
        })
        .stream(SERVICES, move |request, _| whole(Vec::from_iter(find(request))))
}

pub(crate) fn progress(phase: Phase, running: u64) -> ServiceProgress {
    ServiceProgress {
        service_id: ID.into(),
        service_name: "web".into(),
        phase: phase.into(),
        tasks_desired: 2,
        tasks_running: running,
        version: version(11),
        monitor_ns: 50_000_000,
        ..ServiceProgress::default()
    }
}

#[tokio::test]
async fn create_waits_until_the_service_is_stable() {
    let script = creates().stream(WATCH, |request: WatchServiceRequest, _| {
        assert_eq!(request.service_id, ID);
        open(vec![progress(Phase::Converging, 1), progress(Phase::Converged, 2)])
    });
    let CommandOutput { code, stdout, stderr } =
        run(script, &["service", "create", "--name", "web", "--replicas", "2", "nginx"]).await;
    assert_eq!((code, stdout.trim()), (0, ID), "{stderr}");
    assert_eq!(stderr, "web: 1/2 running\nweb: verify: 2/2 running\nweb: converged, 2/2 running\n");
}

/// Adds a registry that has only the tag `1`.
fn with_registry(script: Script) -> Script {
    script.unary(RESOLVE, |request: ResolveImageRequest| {
        let name = request.image.strip_suffix(":1");
        let name = name.ok_or_else(|| Status::failed_precondition("manifest unknown"))?;
        Ok(ResolveImageResponse {
            image: format!("{name}:1@sha256:00"),
            platforms: vec![Platform::default()],
        })
    })
}

/// Describes a spec's image and its number of platforms.
fn sent(spec: &ServiceSpec) -> String {
    let task = spec.task.clone().unwrap_or_default();
    let Some(Runtime::Container(container)) = &task.runtime else {
        panic!("no container");
    };
    let placed = task.placement.as_ref();
    let platforms = placed.map_or(0, |p| p.platforms.len());
    format!("{} for {platforms}", container.image)
}

#[tokio::test]
async fn pins_an_image_to_its_current_digest() {
    let create = ["service", "create", "-d", "--name", "web"];
    let update = ["service", "update", "-d", "--image"];
    let script = || {
        let creates = Script::default().unary(CREATE, |request: CreateServiceRequest| {
            Err::<CreateServiceResponse, _>(Status::aborted(sent(&request.spec.unwrap())))
        });
        let updates = with_web(creates).unary(UPDATE, |request: UpdateServiceRequest| {
            Err::<UpdateServiceResponse, _>(Status::aborted(sent(&request.spec.unwrap())))
        });
        with_registry(updates)
    };
    for (line, message) in [
        ([&create[..], &["app:1"]].concat(), "app:1@sha256:00 for 1"),
        ([&create[..], &["app"]].concat(), "app for 0"),
        ([&create[..], &["--no-resolve-image", "app:1"]].concat(), "app:1 for 0"),
        ([&update[..], &["app:1", "web"]].concat(), "app:1@sha256:00 for 1"),
    ] {
        let outcome = run(script(), &line).await;
        assert!(outcome.stderr.ends_with(&format!("{message}\n")), "{outcome:?}");
        let warned = outcome.stderr.contains("warning: cannot look up image app: manifest unknown");
        assert_eq!(warned, message == "app for 0", "{outcome:?}");
    }
}

#[tokio::test]
async fn changes_nothing_when_the_lookup_of_a_running_tag_fails() {
    let script = Script::default().unary(LIST, |_: ListServicesRequest| {
        let mut web = web();
        let task = web.spec.as_mut().unwrap().task.as_mut().unwrap();
        task.runtime = Some(Runtime::Container(ContainerSpec {
            image: "app:latest@sha256:aa".into(),
            ..ContainerSpec::default()
        }));
        Ok(ListServicesResponse { services: vec![web] })
    });
    let script = with_registry(script).unary(UPDATE, |request: UpdateServiceRequest| {
        Err::<UpdateServiceResponse, _>(Status::aborted(sent(&request.spec.unwrap())))
    });
    let outcome = run(script, &["service", "update", "--image", "app", "web"]).await;
    assert!(outcome.stderr.contains("; nothing was changed\nhint: "), "{outcome:?}");
    assert!(!outcome.stderr.contains("sha256:aa"), "no update is sent: {outcome:?}");
}

#[tokio::test]
async fn retries_an_update_after_a_version_conflict() {
    let calls = Arc::new(AtomicUsize::new(0));
    let script = with_web(Script::default()).unary(UPDATE, move |request: UpdateServiceRequest| {
        if calls.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) {
            return Err(Refusal::Outdated.mark(Status::failed_precondition("it changed")));
        }
        Ok(UpdateServiceResponse { service: Some(service(request.spec)) })
    });
    for line in [
        &["service", "scale", "-d", "web=3"][..],
        &["service", "update", "-d", "--env-add", "A=1", "web"],
    ] {
        let outcome = run(script.clone(), line).await;
        assert_eq!((outcome.code, outcome.stderr.as_str()), (0, ""), "{outcome:?}");
    }
}

#[tokio::test]
async fn create_survives_a_manager_that_goes_away() {
    let script = creates().stream(WATCH, |_: WatchServiceRequest, call| match call {
        0 => ended(vec![progress(Phase::Converging, 1)], Status::unavailable("shutting down")),
        _ => open(vec![progress(Phase::Converged, 2)]),
    });
    let outcome = run(script, &["service", "create", "--name", "web", "nginx"]).await;
    assert_eq!(outcome.code, 0, "{outcome:?}");
}

#[tokio::test]
async fn create_that_runs_out_of_time_says_what_it_waits_for() {
    let script = creates().stream(WATCH, |_: WatchServiceRequest, _| {
        let blocked_by = "no suitable node (insufficient memory on 2 nodes)".into();
        open(vec![ServiceProgress { blocked_by, ..progress(Phase::Converging, 0) }])
    });
    let line = ["service", "create", "--name", "web", "--timeout", "3s", "nginx"];
    let outcome = run(script, &line).await;
    assert_eq!(outcome.code, 3, "{outcome:?}");
    assert!(
        outcome.stderr.ends_with(
            "not converged within 3s: service web (0/2 running, no suitable \
             node (insufficient memory on 2 nodes)); the operation continues in \
             the background (`swarmctl service ps web` shows it)\n"
        ),
        "{outcome:?}"
    );
}

#[tokio::test]
async fn detach_does_not_wait() {
    let line = ["service", "create", "--detach", "--name", "web", "nginx"];
    let outcome = run(creates(), &line).await;
    assert_eq!((outcome.code, outcome.stdout.trim()), (0, ID), "{outcome:?}");
}

#[tokio::test]
async fn missing_leader_error_suggests_cluster_status() {
    let script = Script::default().unary(CREATE, |_: CreateServiceRequest| {
        Err::<CreateServiceResponse, _>(Status::unavailable("no manager leads the cluster"))
    });
    let outcome = run(script, &["service", "create", "--name", "web", "nginx"]).await;
    assert_eq!(outcome.code, 1);
    assert_eq!(
        outcome.stderr,
        "swarmctl: cannot create service web: no manager leads the cluster (`swarmctl cluster \
         status` shows the managers)\n"
    );
}

#[tokio::test]
async fn a_name_that_is_taken_is_refused_in_one_sentence() {
    let script = Script::default().unary(CREATE, |_: CreateServiceRequest| {
        let text = "name conflicts with an existing object: service web exists";
        Err::<CreateServiceResponse, _>(Status::already_exists(text))
    });
    let outcome = run(script, &["service", "create", "--name", "web", "nginx"]).await;
    assert_eq!(outcome.code, 1);
    assert_eq!(
        outcome.stderr,
        "swarmctl: cannot create service web: name conflicts with an existing object: service \
         web exists\n"
    );
}

#[tokio::test]
async fn an_update_that_is_paused_fails_with_its_reason() {
    let script = with_web(Script::default())
        .unary(UPDATE, |request: UpdateServiceRequest| {
            let spec = request.spec.clone().unwrap();
            let Some(Runtime::Container(container)) = spec.task.unwrap().runtime else {
                return Err(Status::invalid_argument("no container"));
            };
            if container.image != "nginx:2" || request.service_version != version(10) {
                return Err(Status::invalid_argument("another update was expected"));
            }
            Ok(UpdateServiceResponse { service: Some(service(request.spec)) })
        })
        .stream(WATCH, |_: WatchServiceRequest, _| {
            let failure = "task x failed: exit code 1".into();
            let paused = ServiceProgress { failure, ..progress(Phase::Paused, 1) };
            open(vec![progress(Phase::Updating, 2), paused])
        });
    let outcome = run(script, &["service", "update", "-q", "--image", "nginx:2", "web"]).await;
    assert_eq!(outcome.code, 1);
    assert_eq!(
        outcome.stderr,
        "swarmctl: service web: the update is paused: task x failed: exit code 1; after you fix \
         that, `swarmctl service update web` resumes it; \
         `swarmctl service rollback web` goes back\n"
    );
}

#[tokio::test]
async fn bad_values_are_refused_before_a_manager_is_contacted() {
    let nowhere = std::path::PathBuf::from("/nonexistent/control.sock");
    for (flag, value) in [
        ("--mount", "type=disk,target=/a"),
        ("--publish", "80:x"),
        ("--env", "=1"),
        ("--limit-memory", "1q"),
        ("--replicas", "-1"),
        ("--update-delay", "5"),
        ("--secret", "target=/x"),
        ("--log-opt", "max-size=5m"),
    ] {
        let line = ["service", "create", &format!("{flag}={value}"), "nginx"];
        let outcome = run_at(&nowhere, &line).await;
        assert_eq!(outcome.code, 2, "{outcome:?}");
        assert!(outcome.stderr.contains(flag), "{outcome:?}");
    }
    let outcome = run_at(&nowhere, &["service", "ls"]).await;
    assert_eq!(outcome.code, 1);
    assert_eq!(
        outcome.stderr,
        "swarmctl: cannot reach swarmd at /nonexistent/control.sock: no such file: is swarmd \
         running on this machine? (set --socket or SWARM_SOCKET)\n"
    );
}

#[tokio::test]
async fn logs_are_joined_to_lines_and_missing_ones_are_a_warning() {
    let message = |stream: LogStream, data: &str| LogMessage {
        context: Some(LogContext { task_id: "t1".into(), ..LogContext::default() }),
        stream: stream.into(),
        data: data.as_bytes().to_vec().into(),
        ..LogMessage::default()
    };
    let script =
        with_web(Script::default()).stream(LOGS, move |request: SubscribeLogsRequest, _| {
            assert_eq!(request.options.unwrap().tail, -3);
            let messages = vec![
                message(LogStream::Stdout, "hel"),
                message(LogStream::Stderr, "oops\n"),
                message(LogStream::Stdout, "lo\n"),
            ];
            let text = "warning: incomplete log stream. some logs could not be retrieved for the \
                    following reasons: node b is not available";
            let warning = Refusal::IncompleteLogs.mark(Status::unavailable(text));
            ended(vec![SubscribeLogsMessage { messages }], warning)
        });
    let outcome = run(script, &["service", "logs", "--raw", "--tail", "2", "web"]).await;
    assert_eq!((outcome.code, outcome.stdout.as_str()), (0, "hello\n"), "{outcome:?}");
    assert!(outcome.stderr.starts_with("oops\nwarning: incomplete log stream"), "{outcome:?}");
}

pub(crate) fn line(task: &str, secs: i64, data: &str) -> LogMessage {
    LogMessage {
        context: Some(LogContext { task_id: task.into(), ..LogContext::default() }),
        timestamp: Some(prost_types::Timestamp { seconds: 2_000_000_000 + secs, nanos: 0 }),
        stream: LogStream::Stdout.into(),
        data: data.as_bytes().to_vec().into(),
        ..LogMessage::default()
    }
}

#[tokio::test]
async fn follow_resumes_a_broken_stream_without_duplicates() {
    let script =
        with_web(Script::default()).stream(LOGS, move |request: SubscribeLogsRequest, call| {
            let options = request.options.unwrap();
            assert!(options.follow);
            let (messages, end) = match call {
                0 => {
                    assert_eq!((options.tail, options.since), (-3, None));
                    let messages = vec![line("a", 1, "1\n"), line("a", 2, "2\n")];
                    (messages, Status::aborted("another manager leads now"))
                }
                1 => {
                    assert_eq!(options.tail, 0);
                    assert_eq!(options.since.unwrap().seconds, 2_000_000_002);
                    (Vec::new(), Status::unavailable("the connection broke"))
                }
                _ => {
                    let messages = vec![line("a", 2, "2\n"), line("a", 2, "3\n")];
                    (messages, Status::not_found("the service was removed"))
                }
            };
            ended(vec![SubscribeLogsMessage { messages }], end)
        });
    let command = ["service", "logs", "-f", "--raw", "--tail", "2", "web"];
    let outcome = run(script, &command).await;
    assert_eq!(outcome.stdout, "1\n2\n3\n", "{outcome:?}");
    assert_eq!(outcome.code, 1);
    assert!(outcome.stderr.contains("the service was removed"), "{outcome:?}");
}

#[tokio::test]
async fn exits_silently_on_a_closed_pipe() {
    let logs = with_web(Script::default()).stream(LOGS, move |_: SubscribeLogsRequest, _| {
        let messages = vec![line("a", 1, "1\n"), line("a", 2, "2\n")];
        open(vec![SubscribeLogsMessage { messages }; 3])
    });
    for (script, command) in [
        (logs, &["service", "logs", "-f", "--raw", "web"][..]),
        (with_web(Script::default()), &["service", "inspect", "web"]),
        (Script::default(), &["completion", "bash"]),
        (Script::default(), &["service", "create", "--help"]),
    ] {
        let outcome = run_unread(script, command).await;
        assert_eq!((outcome.code, outcome.stderr.as_str()), (0, ""), "{command:?}");
    }
}

#[tokio::test]
async fn scaling_a_service_that_does_not_exist_leaves_the_others_scaled() {
    let script = with_web(Script::default())
        .unary(UPDATE, |request: UpdateServiceRequest| {
            Ok(UpdateServiceResponse { service: Some(service(request.spec)) })
        })
        .stream(WATCH, |_: WatchServiceRequest, _| open(vec![progress(Phase::Converged, 2)]));
    let outcome = run(script, &["service", "scale", "-q", "web=5", "nope=1"]).await;
    assert_eq!(outcome.code, 1);
    assert_eq!(outcome.stdout, "web scaled to 5\n");
    assert_eq!(outcome.stderr, "swarmctl: no such service: nope\n");
}

#[tokio::test]
async fn a_wait_that_ends_early_gives_the_cause_of_a_paused_update() {
    let watches = Arc::new(AtomicUsize::new(0));
    let script = with_web(Script::default())
        .unary(UPDATE, |request: UpdateServiceRequest| {
            Ok(UpdateServiceResponse { service: Some(service(request.spec)) })
        })
        .stream(WATCH, move |_: WatchServiceRequest, _| {
            let paused =
                ServiceProgress { failure: "task x failed".into(), ..progress(Phase::Paused, 1) };
            match watches.fetch_add(1, Ordering::SeqCst) {
                0 => open(vec![paused]),
                _ => open(vec![progress(Phase::Converging, 1)]),
            }
        });
    let line = "service scale --timeout 3s web=5 web=6";
    let outcome = run(script, &line.split(' ').collect::<Vec<_>>()).await;
    let stderr = &outcome.stderr;
    assert_eq!(stderr.matches("task x failed").count(), 1, "{stderr}");
    assert!(stderr.contains("not converged within 3s"), "{stderr}");
}

#[tokio::test]
async fn the_version_of_the_manager_is_shown() {
    let script = Script::default().unary(STATUS, |_: StatusRequest| {
        Ok(StatusResponse { version: "9.8.7".into(), ..StatusResponse::default() })
    });
    let outcome = run(script, &["version", "--format", "{{.Server.Version}}"]).await;
    assert_eq!((outcome.code, outcome.stdout.as_str()), (0, "9.8.7\n"), "{outcome:?}");
}

#[tokio::test]
async fn host_network_is_sent_by_name_without_a_lookup() {
    let script = Script::default().unary(CREATE, |request: CreateServiceRequest| {
        let task = request.spec.clone().unwrap().task.unwrap();
        assert_eq!(task.networks[0].target, "host");
        Ok(CreateServiceResponse { service: Some(service(request.spec)) })
    });
    let line = "service create --detach --name web --network host nginx";
    let line: Vec<_> = line.split(' ').collect();
    let outcome = run(script, &line).await;
    assert_eq!(outcome.code, 0, "{outcome:?}");
}

#[tokio::test]
async fn rollback_conflicts_with_other_flags() {
    for flag in ["--replicas=10", "--env-add=A=1", "--update-delay=1s", "--force"] {
        let line = ["service", "update", "--rollback", flag, "web"];
        let outcome = run(Script::default(), &line).await;
        assert_eq!(outcome.code, 2, "{flag}: {outcome:?}");
    }
}

/// A task of the service, on a node.
pub(crate) fn task(id: &str, slot: u64) -> Task {
    let mut status = TaskStatus::default();
    status.set_state(TaskState::Running);
    Task {
        id: id.into(),
        service_id: ID.into(),
        slot,
        node_id: "w1id".into(),
        status: Some(status),
        ..Task::default()
    }
}

pub(crate) fn with_tasks(script: Script, tasks: Vec<Task>) -> Script {
    script.stream(TASKS, move |_: StreamTasksRequest, _| {
        let tasks = tasks.clone();
        Box::pin(futures_util::stream::iter([Ok(StreamTasksResponse { tasks, ..<_>::default() })]))
    })
}

/// Responds with pages of tasks in these slots, oldest first. With `breaks`, the stream then fails.
fn with_pages(pages: &'static [&[u64]], breaks: bool) -> Script {
    with_web(Script::default()).stream(TASKS, move |_: StreamTasksRequest, _| {
        let mut seconds = 0;
        let mut next = |slot: &u64| {
            seconds += 1;
            let mut task = task(&format!("{slot}-{seconds}"), *slot);
            let created_at = Some(prost_types::Timestamp { seconds, nanos: 0 });
            task.meta.get_or_insert_default().created_at = created_at;
            task
        };
        let page = |slots: &&[u64]| StreamTasksResponse {
            tasks: slots.iter().map(&mut next).collect(),
            order: TaskOrder::ServiceId.into(),
            version: None,
        };
        let pages: Vec<_> = pages.iter().map(page).collect();
        if breaks {
            ended(pages, Status::unavailable("no manager leads the cluster"))
        } else {
            Box::pin(futures_util::stream::iter(pages.into_iter().map(Ok)))
        }
    })
}

#[tokio::test]
async fn prints_each_slot_as_soon_as_it_is_whole() {
    let line = ["service", "ps", "-q", "web"];
    let in_order = |breaks| with_pages(&[&[1, 2], &[2, 3], &[4]], breaks);
    let whole = run(in_order(false), &line).await;
    assert_eq!(whole.stdout, "1-1\n2-3\n2-2\n3-4\n4-5\n", "{whole:?}");
    let broken = run(in_order(true), &line).await;
    assert_eq!(broken.stdout, "1-1\n2-3\n2-2\n", "{broken:?}");
    assert_ne!(broken.code, 0);
}

#[tokio::test]
async fn looks_up_a_removed_node_only_once() {
    let asked = Arc::new(AtomicUsize::new(0));
    let count = asked.clone();
    let script = with_pages(&[&[1, 2], &[3], &[4]], false);
    let script = script.unary(NODES, move |_: ListNodesRequest| {
        count.fetch_add(1, Ordering::Relaxed);
        Ok(ListNodesResponse::default())
    });
    let listed = run(script, &["service", "ps", "--format", "{{.Node}}", "web"]).await;
    assert_eq!(listed.stdout, "w1id\n".repeat(4), "{listed:?}");
    assert_eq!(asked.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn quiet_prints_full_ids_and_applies_the_name_filter() {
    let tasks = vec![task("first", 1), task("second-longer-than-12", 2)];
    let line = ["service", "ps", "-q", "-f", "name=web.2", "web"];
    let script = with_tasks(Script::default(), tasks);
    let script = script
        .unary(LIST, |_: ListServicesRequest| Ok(ListServicesResponse { services: vec![web()] }))
        .stream(SERVICES, |_: ListServicesRequest, _| whole(vec![web()]));
    let outcome = run(script, &line).await;
    assert_eq!((outcome.code, outcome.stdout.trim()), (0, "second-longer-than-12"), "{outcome:?}");
}

#[tokio::test]
async fn requests_only_the_tasks_of_the_named_slot() {
    for (slot, prefix) in [("2", "web.2."), ("w1id", "web.w1id")] {
        let name = format!("web.{slot}");
        let script = with_web(Script::default());
        let script = script.unary(LIST_TASKS, move |request: ListTasksRequest| {
            let filters = request.filters.unwrap();
            assert_eq!(filters.service_ids, [ID]);
            assert_eq!(filters.name_prefixes, [prefix]);
            Ok(ListTasksResponse { tasks: vec![task("newest", 0)] })
        });
        let line = ["task", "inspect", "-f", "{{.ID}}", &name];
        let outcome = run(script, &line).await;
        assert_eq!(outcome.stdout, "newest\n", "{outcome:?}");
    }
}

#[tokio::test]
async fn rm_follows_progress_across_a_leader_change() {
    use wire::swarm::v1::{RemovalProgress, WatchRemovalRequest};
    let left = |tasks_running, tasks_unknown| RemovalProgress {
        tasks_running,
        tasks_unknown,
        down_hostnames: vec!["w1".into()],
        ..<_>::default()
    };
    let script = with_web(Script::default())
        .unary(REMOVE, |_: RemoveServiceRequest| Ok(RemoveServiceResponse {}));
    let updates = move |request: WatchRemovalRequest, call| {
        assert_eq!(request.service_ids, [ID]);
        match call {
            0 => ended(Vec::new(), Status::unavailable("no manager leads")),
            _ => open(vec![left(3, 0), left(3, 0), left(1, 2), left(0, 2)]),
        }
    };
    let script = script.stream(WATCH_REMOVAL, updates);
    let outcome = run(script, &["service", "rm", "web"]).await;
    assert_eq!(outcome.code, 0, "{outcome:?}");
    let message: Vec<_> = outcome.stderr.lines().collect();
    assert!(message[0].contains("no manager leads"), "{outcome:?}");
    let counted = [
        "stopping: 3 tasks still run",
        "stopping: 1 task still runs; 2 tasks may still run on w1, which is down or disconnected",
        "stopping: 2 tasks may still run on w1, which is down or disconnected",
    ];
    assert_eq!(message[1..], counted);
}

#[tokio::test]
async fn drain_follows_progress() {
    use wire::swarm::v1::{
        ListMirrorsRequest, ListMirrorsResponse, RemovalProgress, WaitingReplacement,
        WatchRemovalRequest,
    };
    let kept = "node w1id: 2 tasks still run, its replacement web.3 waits: no room\n\
                node w1id: all tasks have stopped\n";
    let nodes = |_: ListNodesRequest| {
        let node = Node { id: "w1id".into(), ..<_>::default() };
        Ok(ListNodesResponse { nodes: vec![node] })
    };
    let updates = move |request: WatchRemovalRequest, _| {
        assert_eq!(request.node_ids, ["w1id"]);
        let left = |tasks_running| RemovalProgress {
            tasks_running,
            replacement: Some(WaitingReplacement {
                service_name: "web".into(),
                slot: 3,
                reason: "no room".into(),
            }),
            ..<_>::default()
        };
        open(vec![left(2), left(0)])
    };
    let script = with_tasks(Script::default(), Vec::new())
        .unary(NODES, nodes)
        .unary("/docker.swarmkit.v1.Control/UpdateNode", |_: UpdateNodeRequest| {
            Ok(UpdateNodeResponse::default())
        })
        .unary("/swarm.v1.Mirrors/List", |_: ListMirrorsRequest| Ok(ListMirrorsResponse::default()))
        .stream(WATCH_REMOVAL, updates);
    let outcome = run(script, &["node", "drain", "w1id"]).await;
    assert_eq!((outcome.code, outcome.stderr.as_str()), (0, kept));
}

#[tokio::test]
async fn broken_connection_reports_an_unknown_result() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("control.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            stream.readable().await.unwrap();
        }
    });
    let stderr = run_at(&socket, &["network", "create", "a"]).await.stderr;
    assert!(stderr.contains("may or may not have been done"), "{stderr}");
}

const CREATE_SECRET: &str = "/docker.swarmkit.v1.Control/CreateSecret";

#[tokio::test]
async fn a_secret_with_a_driver_is_refused_even_if_the_manager_would_accept_it() {
    use wire::api::{CreateSecretRequest, CreateSecretResponse};
    let script = Script::default()
        .unary(CREATE_SECRET, |_: CreateSecretRequest| Ok(CreateSecretResponse::default()));
    let outcome = run(script, &["secret", "create", "--driver=vault", "pw"]).await;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    assert!(outcome.stderr.contains("an empty file"), "{outcome:?}");
}

#[tokio::test]
async fn creating_a_secret_again_says_how_to_rotate_it() {
    use wire::api::{CreateSecretRequest, CreateSecretResponse};
    let script = Script::default().unary(CREATE_SECRET, |_: CreateSecretRequest| {
        Err::<CreateSecretResponse, _>(Status::already_exists("taken"))
    });
    let outcome = run(script, &["secret", "create", "pw", "-"]).await;
    assert_eq!(outcome.code, 1, "{outcome:?}");
    let hint = "taken\nhint: a secret cannot change";
    assert!(outcome.stderr.contains(hint), "{outcome:?}");
}

#[tokio::test]
async fn the_table_of_problems_is_followed_by_each_hint_once() {
    use wire::swarm::v1::{ListProblemsRequest, ListProblemsResponse, Problem};
    let problems = |_: ListProblemsRequest| {
        let with = |hint: &str| Problem { hint: hint.into(), ..<_>::default() };
        Ok(ListProblemsResponse {
            muted_secs: <_>::default(),
            problems: vec![with("start it"), with(""), with("start it")],
            ..<_>::default()
        })
    };
    let script = Script::default().unary("/swarm.v1.Alerts/ListProblems", problems);
    let table = run(script.clone(), &["alert", "ls"]).await;
    assert_eq!(table.stderr, "hint: start it\n");
    let json = run(script, &["alert", "ls", "--format=json"]).await;
    assert_eq!((json.code, json.stderr.as_str()), (0, ""));
}

#[tokio::test]
async fn a_manager_that_cannot_be_reached_comes_with_a_hint() {
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = closed.local_addr().unwrap();
    drop(closed);
    let token = format!("SWMUSR-1-{}-{}", "0".repeat(64), "0".repeat(64));
    for (scheme, hint) in [("https", "--user-port"), ("ssh", "with --host")] {
        let output = tokio::process::Command::new(env!("CARGO_BIN_EXE_swarmctl"))
            .args([&format!("--host={scheme}://{address}"), "node", "ls"])
            .env("SWARMCTL_TOKEN", &token)
            .env_remove("SWARMCTL_TOKEN_FILE")
            .output();
        let stderr = String::from_utf8(output.await.unwrap().stderr).unwrap();
        let last = stderr.lines().last().unwrap();
        assert!(last.starts_with("hint: ") && last.contains(hint), "{stderr}");
    }
}
