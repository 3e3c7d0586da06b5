//! Service progress and scheduling explanations.

use std::time::Duration;

use rpc::v1::cluster_client::ClusterClient;
use tonic::transport::Channel;
use wire::api;
use wire::swarm::v1 as pb;

use crate::support::{Cluster, create, eventually, service, spec, update, with_timeout};

fn constrained_spec(name: &str, replicas: u64, constraint: &str) -> api::ServiceSpec {
    let mut spec = spec(name, replicas);
    let placement = api::Placement { constraints: vec![constraint.into()], ..Default::default() };
    spec.task.as_mut().expect("the spec has a task").placement = Some(placement);
    spec
}

/// Returns the last message of a progress stream.
async fn last_of(mut stream: tonic::Streaming<pb::ServiceProgress>) -> pb::ServiceProgress {
    let settled = async {
        let mut last = pb::ServiceProgress::default();
        while let Some(progress) = stream.message().await.expect("the stream goes on") {
            last = progress;
        }
        last
    };
    with_timeout("the end of the stream", settled).await
}

/// Waits until a service settles, and returns its progress.
async fn settled(watcher: &mut ClusterClient<Channel>, id: &str) -> pb::ServiceProgress {
    let request = pb::WatchServiceRequest {
        service_id: id.to_owned(),
        until_settled: true,
        ..Default::default()
    };
    let stream = watcher.watch_service(request).await.expect("a stream");
    last_of(stream.into_inner()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_why_a_task_is_unschedulable_until_it_is_scheduled() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let mut watcher = cluster.first.cluster().await;
    let nowhere = constrained_spec("web", 2, "node.hostname == nowhere");
    let web = create(&mut control, nowhere).await.unwrap();
    let request = pb::WatchServiceRequest {
        service_id: web.id.clone(),
        until_settled: true,
        ..Default::default()
    };
    let mut stream = watcher.watch_service(request).await.unwrap().into_inner();
    let blocked = async {
        loop {
            let progress = stream.message().await.unwrap().expect("not settled");
            if !progress.blocked_by.is_empty() {
                return progress;
            }
        }
    };
    let blocked = with_timeout("a reason", blocked).await;
    assert!(blocked.blocked_by.contains("constraint"), "{}", blocked.blocked_by);
    assert_eq!((blocked.tasks_desired, blocked.tasks_running), (2, 0));
    let explain = pb::ExplainRequest { task_id: blocked.tasks[0].task_id.clone(), examples_max: 0 };
    let explained = watcher.explain(explain).await.unwrap().into_inner();
    assert_eq!((explained.nodes_total, explained.nodes_fit), (1, 0));
    assert!(explained.summary.starts_with("pending: "), "{}", explained.summary);
    assert_eq!(explained.waiting_for(), pb::Stage::Scheduler);
    assert_eq!(explained.filters[0].examples[0].hostname, "m1");
    let web = service(&mut control, &web.id).await;
    let mut here = constrained_spec("web", 2, "node.hostname == m1");
    here.update = Some(api::UpdateConfig {
        monitor: Some(wire::convert::duration(Duration::from_millis(1))),
        ..Default::default()
    });
    update(&mut control, &web, here).await.unwrap();
    let last = last_of(stream).await;
    assert!(last.converged, "{last:?}");
    assert_eq!(last.tasks_up_to_date, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn placement_change_converges_without_replacing_matching_tasks() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let mut watcher = cluster.first.cluster().await;
    let web = create(&mut control, spec("web", 1)).await.unwrap();
    let tasks = crate::support::running(&mut control, &web.id, 1).await;
    let web = service(&mut control, &web.id).await;
    let here = constrained_spec("web", 1, "node.hostname == m1");
    update(&mut control, &web, here).await.unwrap();
    let last = settled(&mut watcher, &web.id).await;
    assert!(last.converged, "{last:?}");
    assert_eq!(last.tasks[0].task_id, tasks[0].id);
}

#[tokio::test(flavor = "multi_thread")]
async fn global_service_converges_only_when_it_runs() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let mut watcher = cluster.first.cluster().await;
    let mut everywhere = spec("agent", 0);
    everywhere.mode = Some(api::service_spec::Mode::Global(api::GlobalService {}));
    let made = create(&mut control, everywhere).await.unwrap();
    let last = settled(&mut watcher, &made.id).await;
    assert_eq!((last.converged, last.tasks_running), (true, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn service_fails_only_after_its_last_restart_attempt() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let mut watcher = cluster.first.cluster().await;
    let mut failing = spec("job", 1);
    let labels = &mut failing.annotations.as_mut().unwrap().labels;
    labels.insert("sim.run-ms".into(), "1".into());
    labels.insert("sim.exit-code".into(), "7".into());
    failing.task.as_mut().unwrap().restart = Some(api::RestartPolicy {
        condition: api::restart_policy::RestartCondition::OnFailure.into(),
        delay: Some(wire::convert::duration(Duration::from_millis(1))),
        max_attempts: 2,
        ..Default::default()
    });
    let made = create(&mut control, failing).await.unwrap();
    // The service briefly counts as converged while an attempt is running.
    let not_converged = async {
        loop {
            let last = settled(&mut watcher, &made.id).await;
            if !last.converged {
                return last;
            }
        }
    };
    let last = with_timeout("the last attempt to end", not_converged).await;
    assert_eq!(last.phase(), pb::service_progress::Phase::Failed, "{last:?}");
    assert_eq!(last.tasks_failed, 3, "the first attempt and two more");
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_are_read_in_pages_without_gaps() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let web = create(&mut control, spec("web", 25)).await.unwrap();
    let tasks = crate::support::running(&mut control, &web.id, 25).await;
    let mut client = cluster.first.cluster().await;
    let request = pb::StreamTasksRequest { page_size: 10, ..Default::default() };
    let mut stream = client.stream_tasks(request).await.unwrap().into_inner();
    let (mut ids, mut pages) = (Vec::new(), 0);
    while let Some(page) = stream.message().await.unwrap() {
        pages += 1;
        ids.extend(page.tasks.into_iter().map(|t| t.id));
    }
    let mut all: Vec<_> = tasks.into_iter().map(|t| t.id).collect();
    all.sort();
    assert_eq!((ids, pages), (all, 3));
    let request = pb::StreamTasksRequest { brief: true, ..Default::default() };
    let mut stream = client.stream_tasks(request).await.unwrap().into_inner();
    let brief = stream.message().await.unwrap().unwrap().tasks.remove(0);
    assert_eq!(brief.service_annotations, None);
    let Some(wire::api::task_spec::Runtime::Container(shown)) = brief.spec.unwrap().runtime else {
        panic!("a table shows the image");
    };
    assert!(!shown.image.is_empty());
    eventually("the status counts them", async || {
        let status = client.status(pb::StatusRequest {}).await.ok()?.into_inner();
        (status.counts?.tasks == 25).then_some(())
    })
    .await;
}
