//! What `swarmctl` sends to a cluster whose feature level is too low for it, or unknown.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use manager_client::previous::{OWN_VERSION, RELEASE};
use rpc::Refusal;
use tonic::Status;
use types::level::PREVIOUS;
use wire::api::*;
use wire::swarm::v1::{StatusRequest, StatusResponse};

use crate::commands::{NODES, creates, with_web};
use crate::fake_manager::{STATUS, Script, run};

const CLUSTERS: &str = "/docker.swarmkit.v1.Control/ListClusters";
const UPDATE_CLUSTER: &str = "/docker.swarmkit.v1.Control/UpdateCluster";

const CREATE_SERVICE: &[&str] = &["service", "create", "-d", "--name", "db", "nginx"];

fn status(feature_level: u32, version: &str) -> StatusResponse {
    StatusResponse { feature_level, version: version.into(), ..StatusResponse::default() }
}

/// Returns a cluster that would accept everything, with this answer for its status.
fn cluster(
    status: impl Fn() -> Result<StatusResponse, Status> + Clone + Send + Sync + 'static,
) -> Script {
    with_web(creates())
        .unary(STATUS, move |_: StatusRequest| status())
        .unary(NODES, |_: ListNodesRequest| Ok(ListNodesResponse::default()))
        .unary(UPDATE_CLUSTER, |_: UpdateClusterRequest| Ok(UpdateClusterResponse::default()))
        .unary(CLUSTERS, |_: ListClustersRequest| {
            Ok(ListClustersResponse { clusters: vec![Cluster::default()] })
        })
}

fn held_cluster() -> Script {
    cluster(|| Ok(status(PREVIOUS - 1, RELEASE)))
}

fn count_calls(script: &Script, part: &str) -> usize {
    script.calls().iter().filter(|call| call.path.contains(part)).count()
}

#[tokio::test]
async fn a_cluster_below_the_level_gets_no_change() {
    let script = held_cluster();

    for line in [
        CREATE_SERVICE,
        &["service", "inspect", "web"],
        &["service", "scale", "-d", "web=3"],
        &["network", "create", "front"],
        &["cluster", "update", "--feature-level=auto", "--task-history-limit=2"],
    ] {
        let outcome = run(script.clone(), line).await;
        assert_eq!(outcome.code, 1, "{outcome:?}");
        assert!(outcome.stderr.contains("cluster update --feature-level"), "{outcome:?}");
    }
    assert_eq!(count_calls(&script, "/Create") + count_calls(&script, "/Update"), 0);
}

#[tokio::test]
async fn the_commands_of_an_upgrade_work_at_any_level() {
    let script = held_cluster();

    for line in [
        &["version"][..],
        &["node", "ls"],
        &["cluster", "status"],
        &["cluster", "update", "--feature-level=hold"],
    ] {
        let outcome = run(script.clone(), line).await;
        assert_eq!(outcome.code, 0, "{outcome:?}");
    }
    assert_eq!(count_calls(&script, UPDATE_CLUSTER), 1);
}

#[tokio::test]
async fn nothing_is_changed_while_the_level_is_unknown() {
    let script = cluster(|| Err(Refusal::Locked.mark(Status::failed_precondition("it is locked"))));

    let outcome = run(script.clone(), CREATE_SERVICE).await;

    assert!(outcome.code == 1 && outcome.stderr.contains("it is locked"), "{outcome:?}");
    assert_eq!(count_calls(&script, "/Create"), 0);
}

#[tokio::test]
async fn a_command_waits_for_a_manager_that_loads_and_migrates_its_state() {
    let asked = Arc::new(AtomicUsize::new(0));
    let script = cluster(move || {
        let levels = [0, PREVIOUS - 1, PREVIOUS];
        Ok(status(levels[asked.fetch_add(1, Ordering::Relaxed)], OWN_VERSION))
    });

    let outcome = run(script, CREATE_SERVICE).await;

    assert_eq!(outcome.code, 0, "{outcome:?}");
}

#[tokio::test]
async fn the_level_is_checked_once_and_every_call_has_the_version() {
    let script = cluster(|| Ok(status(PREVIOUS, RELEASE)));

    let outcome = run(script.clone(), CREATE_SERVICE).await;

    assert_eq!(outcome.code, 0, "{outcome:?}");
    assert_eq!(count_calls(&script, STATUS), 1);
    for call in script.calls() {
        assert_eq!(call.client_version.unwrap(), OWN_VERSION, "{}", call.path);
    }
}
