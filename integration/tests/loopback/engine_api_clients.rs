//! The Engine API with clients other than the Docker CLI.

use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};

use anyhow::{Context, Result, ensure};
use bollard::query_parameters::UpdateServiceOptionsBuilder;
use integration::{Cluster, Docker, missing_keys};
use serde_json::{Value, json};

use crate::support::SOON;

/// Requests of docker 28.2.2 and the answers of dockerd 20.10.24, shortened and with names
/// in place of ids, so that they can be replayed on one node.
const RECORDED: &str = include_str!("engine_api_recorded.jsonl");

/// Columns: expected status, part of the expected message, request, body.
const BAD_REQUESTS: &str = r#"
400 | not valid JSON | POST /services/create | {"Name":
400 | the body: expected an object | POST /services/create | []
400 | Spec.Image: expected | POST /services/create | {"TaskTemplate":{"ContainerSpec":{"Image":1}}}
400 | image | POST /services/create | {"Name":"a"}
400 | nowhere | POST /services/create | {"Networks":[{"Target":"nowhere"}],TASK}
501 | Runtime | POST /services/create | {"TaskTemplate":{"Runtime":"plugin"}}
409 | conflicts | POST /services/create | {"Name":"web",TASK}
400 | invalid version | POST /services/web/update | {TASK}
500 | update out of sequence" | POST /services/web/update?version=1 | {TASK}
404 | service none not found | DELETE /services/none |
400 | invalid filter 'x' | GET /tasks?filters=%7B%22x%22:[]%7D |
400 | invalid filters | GET /nodes?filters=x |
400 | one stream | GET /services/web/logs |
400 | invalid since | GET /events?since=yesterday |
400 | version is 1.55 | GET /v1.99/services |
404 | page not found | PUT /services/web |
400 | Data: expected base64 | POST /secrets/create | {"Name":"a","Data":"%"}
413 | 4 MiB | POST /configs/create | {"Name":"a","Data":"HUGE"}
501 | ConfigOnly | POST /networks/create | {"Name":"a","Driver":"overlay","ConfigOnly":true}
501 | no Docker Engine | POST /volumes/create | {}
501 | no Docker Engine | POST /volumes/create | {"Name":"v","ClusterVolumeSpec":null}
501 | cluster volumes (CSI) | POST /volumes/create | {"Name":"v","ClusterVolumeSpec":{}}
501 | cluster volumes (CSI) | PUT /volumes/v?version=1 | {}
400 | secret drivers are not | POST /secrets/create | {"Name":"a","Driver":{"Name":"vault"}}
"#;

const TASK: &str = r#""TaskTemplate":{"ContainerSpec":{"Image":"nginx"}}"#;

fn cluster(managers: usize) -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(managers, 0)?;
    Ok(cluster)
}

fn create(docker: &Docker, kind: &str, name: &str) -> Result<()> {
    let body = format!(r#"{{"Name":"{name}","Data":"YQ==",{TASK}}}"#);
    let (status, answer) = docker.http(&format!("POST /{kind}/create"), &body)?;
    ensure!(status == 201, "{answer}");
    Ok(())
}

#[test]
fn answers_have_the_keys_of_dockerds_and_bollard_reads_them() -> Result<()> {
    let cluster = cluster(1)?;
    let docker = cluster.docker(0);
    for line in RECORDED.lines() {
        let recorded: Value = serde_json::from_str(line)?;
        let request = recorded["request"].as_str().context("no request")?;
        let body = recorded.get("body").map(Value::to_string).unwrap_or_default();
        cluster.wait(request, SOON, |_| {
            let (status, answer) = docker.http(request, &body)?;
            let missing = missing_keys(&recorded["answer"], &answer);
            ensure!(
                recorded["status"] == status && missing.is_empty(),
                "{status} {missing:?}: {answer}"
            );
            Ok(Some(()))
        })?;
    }
    tokio::runtime::Runtime::new()?.block_on(Box::pin(read_and_scale(&docker)))
}

async fn read_and_scale(docker: &Docker) -> Result<()> {
    let path = docker.0.to_string_lossy();
    let client = bollard::Docker::connect_with_unix(&path, 60, bollard::API_DEFAULT_VERSION)?;
    let client = client.negotiate_version().await?;
    ensure!(client.info().await?.swarm.and_then(|swarm| swarm.nodes) == Some(1));
    ensure!(client.inspect_swarm().await?.join_tokens.is_some());
    ensure!(client.list_nodes(None).await?.len() == 1);
    ensure!(client.list_networks(None).await?.iter().any(|n| n.ingress == Some(false)));
    ensure!(client.list_secrets(None).await?.len() == 1);
    ensure!(!client.list_tasks(None).await?.is_empty());
    let service = client.inspect_service("full", None).await?;
    let version = service.version.and_then(|v| v.index).context("no version")?;
    let mut spec = service.spec.context("no spec")?;
    spec.mode = serde_json::from_value(json!({"Replicated": {"Replicas": 0}}))?;
    let options = UpdateServiceOptionsBuilder::new().version(version.try_into()?);
    client.update_service("full", spec.clone(), options.build(), None).await?;
    ensure!(client.inspect_service("full", None).await?.spec == Some(spec));
    Ok(client.delete_service("full").await?)
}

#[test]
fn bad_input_is_refused_with_dockers_status_and_changes_nothing() -> Result<()> {
    let cluster = cluster(1)?;
    let docker = cluster.docker(0);
    create(&docker, "services", "web")?;
    cluster.wait_running(0, "web", 1, SOON)?;
    let lists = || {
        ["services", "secrets", "configs", "networks"]
            .map(|kind| docker.http(&format!("GET /v1.24/{kind}"), "").ok())
    };
    let (before, huge) = (lists(), "A".repeat(5 << 20));
    for line in BAD_REQUESTS.trim().lines() {
        let case: Vec<_> = line.split('|').map(str::trim).collect();
        let (status, answer) =
            docker.http(case[2], &case[3].replace("TASK", TASK).replace("HUGE", &huge))?;
        ensure!(
            status.to_string() == case[0] && answer["message"].to_string().contains(case[1]),
            "{line}: {status} {answer}"
        );
    }
    ensure!(lists() == before);
    Ok(())
}

#[test]
#[ignore = "soak: repeats its reads many times"]
fn a_follower_that_is_behind_shows_every_acknowledged_write() -> Result<()> {
    let cluster = cluster(3)?;
    for round in 0..10 {
        let leader = cluster.wait("a leader", SOON, |c| c.leader(0).map(Some))?;
        let (follower, name) = ((leader + 1) % 3, format!("c{round}"));
        cluster.freeze(follower, true)?;
        create(&cluster.docker(leader), "configs", &name)?;
        cluster.freeze(follower, false)?;
        let (status, answer) =
            cluster.docker(follower).http(&format!("GET /configs/{name}"), "")?;
        ensure!(status == 200, "{answer}");
    }
    Ok(())
}

#[test]
fn a_read_only_socket_gives_no_secret_and_no_token() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let [full, reader] = ["full.sock", "ro/api.sock"].map(|name| Docker(cluster.dir().join(name)));
    let group = cluster.dir().metadata()?.gid();
    let flags = [
        format!("--api={}", full.0.display()),
        format!("--api=unix://{},read-only,group={group}", reader.0.display()),
    ];
    cluster.form_with(1, 0, &[&flags[0], &flags[1]])?;
    ensure!(full.0.metadata()?.mode() & 0o777 == 0o600);
    ensure!(reader.0.metadata()?.mode() & 0o777 == 0o660);
    for (kind, name) in [("secrets", "payroll"), ("configs", "payroll"), ("services", "web")] {
        create(&full, kind, name)?;
    }
    let events = format!("events?until={}", std::time::UNIX_EPOCH.elapsed()?.as_secs() + 2);
    ensure!(full.http(&format!("GET /{events}"), "")?.1.to_string().contains("payroll"));
    for path in ["_ping", "version", "info", "nodes", "services/web", "tasks", "networks", &events]
    {
        let (status, answer) = reader.http(&format!("GET /{path}"), "")?;
        let leaks =
            ["payroll", "SWMTKN", "PRIVATE"].iter().any(|word| answer.to_string().contains(word));
        ensure!(status == 200 && !leaks, "{path}: {status} {answer}");
    }
    for request in [
        "GET /swarm",
        "GET /swarm/unlockkey",
        "GET /secrets",
        "GET /configs/payroll",
        "GET /services/web/logs?stdout=1",
        "GET /containers/json",
        "DELETE /services/web",
        "POST /networks/prune",
        "POST /swarm/leave",
    ] {
        ensure!(reader.http(request, "")?.0 == 403, "{request}");
    }
    let mut idle = Vec::new();
    cluster.wait("readers to be turned away", SOON, |_| {
        idle.extend((0..32).map(|_| UnixStream::connect(&reader.0)));
        Ok(reader.http("GET /_ping", "").err())
    })?;
    ensure!(idle.len() <= 256 && full.http("GET /nodes", "")?.0 == 200);
    Ok(())
}

#[test]
fn a_read_only_socket_shows_labels_and_no_password() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let reader = Docker(cluster.dir().join("reader.sock"));
    cluster.form_with(1, 0, &[&format!("--api=unix://{},read-only", reader.0.display())])?;
    let label = "traefik.http.middlewares.key.headers.customrequestheaders.X-Key=for-the-proxy";
    for line in [
        format!("service create --name db --label {label} -e PASSWORD=horse-1 db serve horse-2"),
        "service update -d --env-add PASSWORD=horse-3 --health-cmd horse-4 db".to_owned(),
    ] {
        cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())?;
    }

    for path in ["services", "services/db", "tasks"] {
        let answer = reader.http(&format!("GET /{path}"), "")?.1.to_string();
        ensure!(answer.contains("PASSWORD=<hidden>") && !answer.contains("horse"), "{answer}");
        ensure!(path == "tasks" || answer.contains("for-the-proxy"), "{answer}");
    }
    Ok(())
}

#[test]
fn only_an_explicit_api_socket_can_fail_startup() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let path = cluster.docker(node).0;
    let _taken = UnixListener::bind(&path)?;
    let asked = format!("--api={}", path.display());
    ensure!(cluster.swarmd(node, &["init", &asked])?.refused(1)?.contains("--api"));
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;

    let other = cluster.add(&["--executor", "docker"]);
    let itself = format!("--docker-host={}", cluster.docker(other).0.display());
    ensure!(cluster.swarmd(other, &["init", &itself])?.refused(1)?.contains("own socket"));
    Ok(())
}

#[test]
fn the_packaged_docker_socket_unit_starts_in_standby() -> Result<()> {
    let unit = include_str!("../../../packaging/docker-socket/swarmd.service.d/docker-socket.conf");
    let mut cluster = Cluster::loopback("sim")?;
    let unit = unit.replace("///run/", &format!("//{}/", cluster.dir().display()));
    let flags = unit.split_whitespace().filter(|w| w.starts_with("--"));
    let line: Vec<_> = ["run"].into_iter().chain(flags).collect();
    let node = cluster.add(&[]);
    let docker = Docker(cluster.dir().join("docker.sock"));
    cluster.start_with_input(node, &line, OwnedFd::from(UnixListener::bind(&docker.0)?).into())?;
    integration::wait_for("it to be in no cluster", SOON, || {
        let (_, info) = docker.http("GET /info", "")?;
        Ok((info["Swarm"]["LocalNodeState"] == "inactive").then_some(()))
    })?;
    ensure!(cluster.dir().join("swarmd/cluster.sock").exists());
    Ok(())
}

#[test]
fn a_socket_that_is_handed_over_outlives_the_daemon() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&["--api=stdin"]);
    let docker = cluster.docker(node);
    let held = OwnedFd::from(UnixListener::bind(&docker.0)?);
    for verb in ["init", "run"] {
        cluster.start_with_input(node, &[verb], held.try_clone()?.into())?;
        ensure!(docker.http("GET /_ping", "")?.0 == 200);
        cluster.ready(node)?;
        cluster.stop(node)?;
    }
    Ok(())
}
