//! Promotion, demotion and loss of the raft log, on leaders and followers.

use std::path::Path;

use node::NodeError;
use tonic::Code;
use types::NodeRole;
use wire::api;
use wire::swarm::v1 as pb;

use crate::support::{
    Cluster, Machine, assert_refused, create, eventually, node, run, running, service, set_role,
    spec, with_timeout,
};

async fn no_log_is_left(worker: &Machine) {
    eventually("no log is left on the worker", async || {
        let entries = std::fs::read_dir(worker.state_dir()).ok()?;
        let mut names = entries.flatten().map(|entry| entry.file_name());
        let set_aside = names.any(|name| name.to_string_lossy().starts_with("raft."));
        let raft = worker.state_dir().join("raft");
        let has_log = raft.join("member").exists() || raft.join("log").exists();
        (!set_aside && !has_log).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_become_managers_and_the_leader_becomes_a_worker_and_nothing_is_lost() {
    let mut cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let web = create(&mut control, spec("web", 6)).await.unwrap();
    let (mut second, two) = cluster.join("w2", NodeRole::Worker).await;
    let (mut third, three) = cluster.join("w3", NodeRole::Worker).await;
    // A worker creates its socket only after its first session has begun.
    eventually("the worker has its socket", async || {
        transport::connect_local(&second.socket()).await.ok()
    })
    .await;
    let refusal = second.control().await.list_nodes(api::ListNodesRequest::default()).await;
    assert_refused(refusal, Code::FailedPrecondition, "this node is not a manager");
    for ready in [&two, &three] {
        let id = ready.node_id.to_string();
        set_role(&mut control, &id, NodeRole::Manager).await.unwrap();
    }
    cluster.voters(&cluster.first, 3).await;
    let first_id = cluster.ready.node_id.to_string();
    let before = running(&mut control, &web.id, 6).await;
    set_role(&mut control, &first_id, NodeRole::Worker).await.unwrap();
    cluster.voters(&second, 2).await;
    let mut control = second.control().await;
    eventually("the former leader is a worker", async || {
        let role = node(&mut control, &first_id).await.role();
        (role == api::NodeRole::Worker).then_some(())
    })
    .await;
    eventually("it says that it is none", async || {
        let mut client = match transport::connect_local(&cluster.first.socket()).await {
            Ok(channel) => rpc::api::control_client::ControlClient::new(channel),
            Err(_) => return None,
        };
        let refusal = client.list_nodes(api::ListNodesRequest::default()).await;
        let refusal = refusal.err()?;
        refusal.message().contains("this node is not a manager").then_some(())
    })
    .await;
    no_log_is_left(&cluster.first).await;
    let after = running(&mut control, &web.id, 6).await;
    let ids = |tasks: &[api::Task]| tasks.iter().map(|t| t.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&before), ids(&after), "no task moved");
    set_role(&mut control, &first_id, NodeRole::Manager).await.unwrap();
    cluster.voters(&second, 3).await;
    for machine in [&mut cluster.first, &mut second, &mut third] {
        machine.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_that_was_killed_while_it_was_demoted_removes_the_log_when_it_is_back() {
    let cluster = Cluster::init().await;
    let (mut worker, _) = cluster.join("w1", NodeRole::Worker).await;
    worker.stop().await;
    for name in ["raft/log", "raft.retired-1/log"] {
        let log = worker.state_dir().join(name);
        std::fs::create_dir_all(&log).unwrap();
        std::fs::write(log.join("x"), "secrets").unwrap();
    }
    std::fs::write(worker.state_dir().join("raft/member"), "member").unwrap();
    worker.resume().await;
    no_log_is_left(&worker).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfer_preserves_services_tasks_and_tokens() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (second, two) = cluster.join("m2", NodeRole::Manager).await;
    let (_third, _) = cluster.join("m3", NodeRole::Manager).await;
    cluster.voters(&cluster.first, 3).await;
    let web = create(&mut control, spec("web", 6)).await.unwrap();
    let before = running(&mut control, &web.id, 6).await;
    let to = two.node_id.to_string();
    let mut client = cluster.first.cluster().await;
    let request = pb::TransferLeadershipRequest { node_id: to.clone() };
    let moved = client.transfer_leadership(request).await.unwrap().into_inner();
    assert_eq!(moved.leader_node_id, to);
    // Read through the former leader, which forwards, and through the new one.
    for machine in [&cluster.first, &second] {
        let mut control = machine.control().await;
        assert_eq!(service(&mut control, &web.id).await.spec, web.spec);
        let after = running(&mut control, &web.id, 6).await;
        assert_eq!(before.len(), after.len());
        for (old, new) in before.iter().zip(&after) {
            assert_eq!((&old.id, &old.node_id), (&new.id, &new.node_id));
        }
        let list = control.list_clusters(api::ListClustersRequest::default());
        let found = list.await.unwrap().into_inner().clusters.remove(0);
        let tokens = found.root_ca.unwrap().join_tokens.unwrap();
        assert_eq!(tokens.worker, cluster.worker_token);
    }
    let unknown = pb::TransferLeadershipRequest { node_id: types::NodeId::MIN.to_string() };
    let unknown = client.transfer_leadership(unknown).await;
    assert_refused(unknown, Code::NotFound, "not a voting manager");
}

/// Demotes a stopped manager, and checks that it restarts as a worker.
async fn demoted_while_down(keeps_its_log: bool) {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (_second, _) = cluster.join("m2", NodeRole::Manager).await;
    let (mut third, three) = cluster.join("m3", NodeRole::Manager).await;
    let id = three.node_id.to_string();
    cluster.voters(&cluster.first, 3).await;
    third.stop().await;
    let demoted = set_role(&mut control, &id, NodeRole::Worker).await;
    demoted.expect("the cluster takes the role");
    cluster.voters(&cluster.first, 2).await;
    if !keeps_its_log {
        let removed = std::fs::remove_dir_all(third.state_dir().join("raft"));
        removed.expect("its log is removed");
    }
    assert_eq!(third.resume().await.role, NodeRole::Worker);
    eventually("it is a worker", async || {
        let mut client = match transport::connect_local(&third.socket()).await {
            Ok(channel) => rpc::api::control_client::ControlClient::new(channel),
            Err(_) => return None,
        };
        let refusal = client.list_nodes(api::ListNodesRequest::default()).await;
        let text = refusal.err()?.message().to_owned();
        let role = node(&mut control, &id).await.role();
        let is_worker = role == api::NodeRole::Worker && text.contains("not a manager");
        is_worker.then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_was_demoted_and_lost_its_log_comes_back_as_a_worker() {
    // This is the state after a crash between leaving the raft group and renewing the certificate.
    demoted_while_down(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_was_demoted_while_it_was_down_is_ready_as_a_worker() {
    demoted_while_down(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_lost_its_log_comes_back_as_a_new_member() {
    let cluster = Cluster::init().await;
    let (_second, _) = cluster.join("m2", NodeRole::Manager).await;
    let (mut third, three) = cluster.join("m3", NodeRole::Manager).await;
    let id = three.node_id.to_string();
    let member = |members: &[pb::Member]| {
        let found = members.iter().find(|m| m.node_id == id);
        found.map(|m| m.raft_id)
    };
    let before = member(&cluster.voters(&cluster.first, 3).await);
    third.stop().await;
    std::fs::remove_dir_all(third.state_dir().join("raft")).unwrap();
    third.resume().await;
    let after = eventually("it votes again", async || {
        let now = member(&cluster.voters(&cluster.first, 3).await);
        (now.is_some() && now != before).then_some(now)
    })
    .await;
    assert_ne!(before, after);
}

/// Copies a directory recursively. It does not spawn `cp`, because between fork and exec the child
/// would hold the other tests' ports and locks.
fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to)?;
        } else {
            std::fs::copy(&from, &to)?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_with_an_old_copy_of_its_log_stops_for_good_and_asks_to_join_again() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (mut second, _) = cluster.join("m2", NodeRole::Manager).await;
    let (mut third, _) = cluster.join("m3", NodeRole::Manager).await;
    cluster.voters(&cluster.first, 3).await;
    third.stop().await;
    let (log, old) = (third.state_dir().join("raft"), third.dir.path().join("old"));
    copy(&log, &old).unwrap();
    third.resume().await;
    // With the second manager down, every commit needs the third.
    second.stop().await;
    create(&mut control, spec("web", 1)).await.unwrap();
    second.resume().await;
    third.stop().await;
    std::fs::remove_dir_all(&log).unwrap();
    copy(&old, &log).unwrap();
    let error = match third.try_start(run(false)).await {
        Err(error) => error,
        Ok(_) => {
            let ended = third.node.as_mut().unwrap().ended();
            with_timeout("its end", ended).await.unwrap_err()
        }
    };
    assert!(matches!(error, NodeError::OldCopy(_)), "{error:?}");
    assert!(error.to_string().ends_with("let it join again"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_a_demotion_that_would_lose_the_quorum() {
    let cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (mut second, _) = cluster.join("m2", NodeRole::Manager).await;
    let (mut third, three) = cluster.join("m3", NodeRole::Manager).await;
    cluster.voters(&cluster.first, 3).await;
    second.stop().await;
    let mut client = cluster.first.cluster().await;
    eventually("the leader misses it", async || {
        let status = client.status(pb::StatusRequest {}).await.ok()?.into_inner();
        let gone = |m: &&pb::Member| m.reachability() == pb::member::Reachability::Unreachable;
        (status.members.iter().filter(gone).count() == 1).then_some(())
    })
    .await;
    let id = three.node_id.to_string();
    let demoted = set_role(&mut control, &id, NodeRole::Worker).await;
    assert_refused(demoted, Code::FailedPrecondition, "loss of quorum");
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_cluster_restart_preserves_tasks() {
    let mut cluster = Cluster::init().await;
    let mut control = cluster.control().await;
    let (mut second, _) = cluster.join("m2", NodeRole::Manager).await;
    let (mut third, _) = cluster.join("m3", NodeRole::Manager).await;
    let (mut worker, _) = cluster.join("w1", NodeRole::Worker).await;
    cluster.voters(&cluster.first, 3).await;
    let web = create(&mut control, spec("web", 8)).await.unwrap();
    let before = running(&mut control, &web.id, 8).await;
    for machine in [&mut worker, &mut third, &mut second, &mut cluster.first] {
        machine.stop().await;
    }
    tokio::join!(worker.resume(), cluster.first.resume(), second.resume(), third.resume());
    let mut control = cluster.control().await;
    let after = running(&mut control, &web.id, 8).await;
    let ids = |tasks: &[api::Task]| tasks.iter().map(|t| t.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&before), ids(&after));
}
