//! The last endpoints of a service keep their traffic, with real engines.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::backups::{assert_has, ctl, exec, file};
use crate::support::cluster;

const PATIENCE: Duration = Duration::from_secs(180);

/// The check of `web` asks `db`. A task of `web` starts only while `db` serves `/open`, so that no
/// replacement can overtake a replica that recovers.
const PROJECT: &str = r#"
x-base: &base
  image: busybox:latest
  stop_signal: SIGKILL
services:
  client:
    <<: *base
    command: sleep 3600
    deploy: {placement: {constraints: [node.hostname==n1]}}
  db:
    <<: *base
    command: sh -c 'echo db >/index.html; touch /ok /open; exec httpd -f -h /'
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname==n2]}}
  web:
    <<: *base
    command: >-
      sh -c 'until wget -qO- http://db/open; do sleep 1; done;
      echo web >/index.html; exec httpd -f -h /'
    healthcheck:
      test: wget -qO- http://127.0.0.1/ && wget -qO- http://db/ok
      interval: 2s
      retries: 2
      start_period: 10m
    deploy: {replicas: 3}
volumes: {data: {}}
"#;

fn deploy() -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(None);
    };
    let compose = file(&cluster, "compose.yaml", PROJECT)?;
    ctl(&cluster, 0, &format!("compose -p app -f {compose} up --no-wait --pull never"))?.ok()?;
    cluster.wait_running(0, "app_web", 3, PATIENCE)?;
    Ok(Some(cluster))
}

fn assert_answers(cluster: &Cluster, service: &str) -> Result<()> {
    let request = format!("timeout 10 wget -qO- http://{service}/");
    assert_has(exec(cluster, 1, "app_client", &["sh", "-c", &request])?, service);
    Ok(())
}

/// Waits until this many replicas of `web` are reported as unhealthy, among `total` that are meant
/// to run. Returns the IDs of the latter.
fn wait_for_unhealthy(cluster: &Cluster, count: usize, total: usize) -> Result<Vec<String>> {
    cluster.wait("the health of the replicas", PATIENCE, |cluster| {
        let mut tasks = cluster.list_tasks(0, "app_web")?;
        tasks.retain(|task| task.desired == "running");
        let unhealthy = tasks.iter().filter(|task| task.error.contains("health check")).count();
        ensure!((unhealthy, tasks.len()) == (count, total), "{tasks:?}");

        let mut ids: Vec<_> = tasks.into_iter().map(|task| task.id).collect();
        ids.sort();
        Ok(Some(ids))
    })
}

#[test]
#[ignore = "soak: needs two engines"]
fn replicas_that_are_unhealthy_together_keep_their_traffic_and_stay() -> Result<()> {
    let Some(cluster) = deploy()? else {
        return Ok(());
    };
    let originals = wait_for_unhealthy(&cluster, 0, 3)?;

    exec(&cluster, 2, "app_db", &["rm", "/open", "/ok"])?;
    wait_for_unhealthy(&cluster, 3, 4)?;
    assert_answers(&cluster, "web")?;

    exec(&cluster, 2, "app_db", &["touch", "/ok"])?;
    ensure!(wait_for_unhealthy(&cluster, 0, 3)? == originals, "a replica was replaced");
    assert_answers(&cluster, "web")
}

#[test]
#[ignore = "soak: waits for a node with a hung engine to be down"]
fn a_pinned_task_keeps_its_name_while_its_engine_hangs() -> Result<()> {
    let Some(cluster) = deploy()? else {
        return Ok(());
    };
    let signal_engine = |signal: &str| {
        cluster.rig()?.on(2, &["sh", "-c", &format!("kill -{signal} $(cat /run/docker.pid)")])
    };

    signal_engine("STOP")?;
    let verdict = cluster
        .wait("the node to be down", PATIENCE, |cluster| {
            Ok((cluster.row(0, 1)?.status == "Down").then_some(()))
        })
        .and_then(|()| assert_answers(&cluster, "db"));
    signal_engine("CONT")?;
    verdict
}
