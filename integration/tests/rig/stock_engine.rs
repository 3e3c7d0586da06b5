//! An unmodified Docker Engine as a worker, joined with `docker swarm join`.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use integration::{Cluster, Problems, Role, expect_problems};
use pki::csr::CheckedCsr;
use pki::{CertificateOrder, Csr, NodeChain, PrivateKeyPem, RootCa, Serial};
use types::{NodeRole, Timestamp};

use crate::support::{IMAGE, SOON, count_on, empty_cluster, sleepers};

/// A stock engine that has joined the cluster.
struct Engine {
    host: usize,
    id: String,
    name: String,
}

/// Runs `docker swarm join` on a host.
fn join(cluster: &Cluster, via: usize, host: usize, role: Role) -> anyhow::Result<String> {
    let token = cluster.token(via, role)?;
    let (seed, own) = (cluster.node(via).endpoint(), cluster.rig()?.address(host));
    let line = ["swarm", "join", "--token", &token, "--advertise-addr", &own, &seed];
    cluster.rig()?.docker(host, &line)?.ok()
}

/// Joins the engine of a host as a worker and waits until it is ready.
fn worker(cluster: &Cluster, via: usize, host: usize) -> anyhow::Result<Engine> {
    join(cluster, via, host, Role::Worker)?;
    let ours: Vec<_> = cluster.nodes().iter().map(|n| n.name.clone()).collect();
    cluster.wait("the engine to be ready", SOON, |cluster| {
        let nodes = cluster.list_nodes(via)?;
        let engine = nodes.into_iter().find(|n| !ours.contains(&n.hostname) && n.status == "Ready");
        Ok(engine.map(|n| Engine { host, id: n.id, name: n.hostname }))
    })
}

/// Creates a service whose tasks can only run on the engine.
fn create(
    cluster: &Cluster,
    engine: &Engine,
    name: &str,
    flags: &[&str],
    script: &str,
) -> anyhow::Result<()> {
    let constraint = format!("node.hostname=={}", engine.name);
    let mut line = vec!["service", "create", "--detach", "--quiet", "--name", name];
    line.extend([
        "--constraint",
        &constraint,
        "--stop-signal=KILL",
        "--restart-delay=1s",
        "--no-resolve-image",
    ]);
    line.extend(flags);
    line.extend([IMAGE, "sh", "-c", script]);
    cluster.ctl_ok(0, &line).map(drop)
}

/// Waits until a task of a service has failed with this reason and has been replaced.
fn wait_replaced(cluster: &Cluster, service: &str, reason: &str) -> anyhow::Result<()> {
    let what = format!("a task of {service} to be replaced because of {reason:?}");
    cluster.wait(&what, SOON, |cluster| {
        let tasks = cluster.list_tasks(0, service)?;
        let ended = tasks.iter().any(|t| t.error.contains(reason));
        ensure!(ended && tasks.len() > 1, "{tasks:?}");
        Ok(Some(()))
    })
}

/// Returns the network mode and log configuration of a service's only container.
fn network_and_log(cluster: &Cluster, host: usize, service: &str) -> anyhow::Result<String> {
    let names = cluster.rig()?.containers(host, service)?;
    let name = names.first().context("it has no container")?;
    let shown = concat!(
        "--format={{.HostConfig.NetworkMode}} {{.HostConfig.LogConfig.Type}} ",
        r#"{{index .HostConfig.LogConfig.Config "max-size"}}"#,
    );
    let output = cluster.rig()?.docker(host, &["inspect", shown, name])?;
    Ok(output.ok()?.trim().to_owned())
}

fn now() -> anyhow::Result<Timestamp> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(Timestamp::from_secs(since.as_secs()))
}

/// Creates a cluster and rotates to a root CA whose key the test knows.
fn init_with_root_key(cluster: &mut Cluster) -> anyhow::Result<(usize, PrivateKeyPem)> {
    cluster.form(1, 0)?;
    let root = RootCa::generate(now()?, Serial::new(*b"a root of a test"))?;
    let (certificate, key) = (cluster.dir().join("root.pem"), cluster.dir().join("key.pem"));
    std::fs::write(&certificate, root.certificate_pem())?;
    std::fs::write(&key, root.key_pem().expose())?;
    let certificate = format!("--ca-cert={}", certificate.display());
    let key = format!("--ca-key={}", key.display());
    cluster.ctl_ok(0, &["ca", "--rotate", "--timeout=120s", &certificate, &key])?;
    Ok((0, root.key_pem().clone()))
}

/// Installs and returns an engine certificate that is at 90% of its lifetime.
fn age_certificate(dir: &Path, root_key: &PrivateKeyPem) -> anyhow::Result<String> {
    let file = |name: &str| dir.join("swarm/certificates").join(name);
    let old = std::fs::read_to_string(file("swarm-node.crt"))?;
    let identity = NodeChain::parse(&old)?.claimed_identity()?;
    let root = RootCa::from_pem(&std::fs::read(file("swarm-root-ca.crt"))?, root_key)?;
    let (csr, key) = Csr::generate()?;
    let order = CertificateOrder {
        csr: &CheckedCsr::parse(csr.pem().as_bytes())?,
        node_id: identity.node_id,
        role: NodeRole::Worker,
        cluster_id: identity.cluster_id,
        // Certificates are backdated by an hour, so 108 of 120 minutes have passed.
        now: now()?.minus(Duration::from_secs(48 * 60)),
        validity: Duration::from_secs(60 * 60),
        serial: Serial::new(*b"an old engine's "),
    };
    let aged = pki::issue(&root, &order)?;
    std::fs::write(file("swarm-node.crt"), &aged)?;
    std::fs::write(file("swarm-node.key"), key.expose())?;
    Ok(aged)
}

#[test]
fn an_engine_joins_with_its_own_command_and_works() -> anyhow::Result<()> {
    expect_problems(&[Problems::Tasks]);
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    // Hosts 1 and 2 run swarmd; host 3 is the engine alone.
    cluster.form(1, 1)?;
    let engine = worker(&cluster, 0, 3)?;

    let tasks = sleepers(&cluster, 0, "web", 6)?;
    assert_eq!(count_on(&tasks, &engine.name), 2, "{tasks:?}");
    assert_eq!(cluster.rig()?.containers(engine.host, "web")?.len(), 2);

    create(&cluster, &engine, "talker", &[], "echo hello; exec sleep 900")?;
    cluster.wait("the engine's logs", SOON, |cluster| {
        let output = cluster.ctl(0, &["service", "logs", "talker"])?.ok()?;
        Ok(output.contains("hello").then_some(()))
    })?;

    let drain = ["node", "update", "--availability", "drain", &engine.id];
    cluster.ctl_ok(0, &drain)?;
    cluster.wait("the engine to be empty", SOON, |cluster| {
        let tasks = cluster.wait_running(0, "web", 6, Duration::ZERO)?;
        let left = cluster.rig()?.containers(engine.host, "web")?;
        Ok((count_on(&tasks, &engine.name) == 0 && left.is_empty()).then_some(()))
    })?;

    let leave = ["swarm", "leave", "--force"];
    cluster.rig()?.docker(engine.host, &leave)?.ok()?;
    cluster.wait("the engine to be down", SOON, |cluster| {
        let nodes = cluster.list_nodes(0)?;
        let is_down = nodes.iter().any(|n| n.id == engine.id && n.status == "Down");
        Ok(is_down.then_some(()))
    })?;
    cluster.ctl_ok(0, &["node", "rm", &engine.id])?;
    assert_eq!(cluster.list_nodes(0)?.len(), 2);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_engine_receives_task_dependencies_and_reports_task_status() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let engine = worker(&cluster, 0, 2)?;

    for (kind, content) in [("secret", "a secret"), ("config", "a config")] {
        let path = cluster.dir().join(kind);
        std::fs::write(&path, format!("{content}\n"))?;
        let path = path.display().to_string();
        cluster.ctl_ok(0, &[kind, "create", "its", &path])?;
    }
    let flags = [
        "--secret=source=its,target=s",
        "--config=source=its,target=/c",
        "--publish=target=80,mode=host",
    ];
    let script = "cat /run/secrets/s /c; exec sleep 900";
    create(&cluster, &engine, "needy", &flags, script)?;
    let log = ["--log-driver=json-file", "--log-opt=max-size=1m"];
    for network in ["host", "none"] {
        let flags = [&["--network", network], &log[..]].concat();
        create(&cluster, &engine, network, &flags, "exec sleep 900")?;
    }
    create(&cluster, &engine, "fails", &[], "exit 3")?;
    let ill = ["--health-cmd=false", "--health-interval=1s"];
    let at_once = ["--health-retries=1", "--health-timeout=1s"];
    create(&cluster, &engine, "ill", &[ill, at_once].concat(), "sleep 900")?;

    cluster.wait("the task to have read its files", SOON, |cluster| {
        let output = cluster.ctl(0, &["service", "logs", "needy"])?.ok()?;
        Ok((output.contains("a secret") && output.contains("a config")).then_some(()))
    })?;
    cluster.wait_running(0, "needy", 1, SOON)?;
    // The engine publishes it for two address families.
    let shown = ["service", "ps", "--format", "{{.Ports}}", "needy"];
    let ports = cluster.ctl_ok(0, &shown)?;
    assert_eq!(ports.matches("->80/tcp").count(), 1, "{ports}");
    for network in ["host", "none"] {
        cluster.wait_running(0, network, 1, SOON)?;
        let created = network_and_log(&cluster, engine.host, network)?;
        assert_eq!(created, format!("{network} json-file 1m"));
    }
    wait_replaced(&cluster, "fails", "non-zero exit (3)")?;
    wait_replaced(&cluster, "ill", "unhealthy")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_engine_that_returns_keeps_a_replica_that_is_starting_or_running() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    cluster.form(1, 1)?;
    worker(&cluster, 0, 3)?;

    crate::absences::start_original(&cluster, &[])?;
    crate::absences::outlive_absence(&cluster)?;
    crate::absences::make_original_healthy(&cluster)?;
    crate::absences::outlive_absence(&cluster).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_engine_is_never_a_manager() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let output =
        join(&cluster, 0, 2, Role::Manager).expect_err("an engine became a manager").to_string();
    eprintln!("{output}");
    assert!(output.contains("join-token worker"), "{output}");
    assert_eq!(cluster.list_nodes(0)?.len(), 1, "it left something behind");

    let engine = worker(&cluster, 0, 2)?;
    let promote = ["node", "promote", &engine.id];
    let output = cluster.ctl(0, &promote)?.refused(1)?;
    eprintln!("{output}");
    assert!(output.contains("stock Docker Engine"), "{output}");
    let row = cluster.list_nodes(0)?.into_iter().find(|n| n.id == engine.id);
    let row = row.context("it is gone")?;
    assert_eq!((row.status.as_str(), row.manager_status.as_str()), ("Ready", ""));
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_engine_survives_a_leader_change_a_restart_and_an_aging_certificate() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(4)? else {
        return Ok(());
    };
    let (first, root_key) = init_with_root_key(&mut cluster)?;
    cluster.join(first, Role::Manager, &[])?;
    cluster.join(first, Role::Manager, &[])?;
    cluster.wait_voters(first, 3)?;
    let engine = worker(&cluster, first, 4)?;
    create(&cluster, &engine, "web", &["--replicas=2"], "sleep 900")?;
    cluster.wait_running(first, "web", 2, SOON)?;
    let before = cluster.rig()?.containers(engine.host, "web")?;

    // Kill the manager that the engine joined through and has its session with.
    cluster.kill(first)?;
    let via = 1;
    cluster.wait("the engine to go to another manager", SOON, |cluster| {
        cluster.leader(via)?;
        let nodes = cluster.list_nodes(via)?;
        let ready = |n: &integration::NodeRow| n.id == engine.id && n.status == "Ready";
        Ok(nodes.iter().any(ready).then_some(()))
    })?;
    assert_eq!(cluster.rig()?.containers(engine.host, "web")?, before);
    cluster.ctl_ok(via, &["service", "scale", "--detach", "web=3"])?;
    cluster.wait_running(via, "web", 3, SOON)?;

    let data = cluster.rig()?.engine_dir(engine.host)?;
    cluster.rig()?.kill_engine(engine.host)?;
    let aged = age_certificate(&data, &root_key)?;
    cluster.rig()?.start_engine(engine.host)?;
    let certificate = data.join("swarm/certificates/swarm-node.crt");
    cluster.wait("the engine to renew its certificate", SOON, |_| {
        let now = std::fs::read_to_string(&certificate)?;
        Ok((!now.is_empty() && now != aged).then_some(()))
    })?;
    let renewed = NodeChain::parse(&std::fs::read_to_string(&certificate)?)?.claimed_identity()?;
    assert_eq!(renewed.node_id.to_string(), engine.id);
    // The containers stopped with their engine. Their replacements run on the same node.
    let tasks = cluster.wait("the tasks to run again", SOON, |cluster| {
        let tasks = cluster.wait_running(via, "web", 3, Duration::ZERO)?;
        let real = cluster.rig()?.containers(engine.host, "web")?;
        Ok((real.len() == 3).then_some(tasks))
    })?;
    assert_eq!(count_on(&tasks, &engine.name), 3, "{tasks:?}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn an_engine_rotates_its_certificate_without_restarting_containers() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let engine = worker(&cluster, 0, 2)?;
    create(&cluster, &engine, "steady", &["--replicas=2"], "sleep 900")?;
    let tasks = cluster.wait_running(0, "steady", 2, SOON)?;
    let running = cluster.rig()?.containers(engine.host, "steady")?;

    let dir = cluster.rig()?.engine_dir(engine.host)?;
    let file = dir.join("swarm/certificates/swarm-node.crt");
    let old = std::fs::read(&file).with_context(|| file.display().to_string())?;
    let start = Instant::now();
    cluster.ctl_ok(0, &["node", "rotate-certificate", &engine.name])?;
    cluster.wait("the engine to use a new certificate", SOON, |_| {
        Ok((std::fs::read(&file)? != old).then_some(()))
    })?;
    eprintln!("the engine has its new certificate after {:.2} s", start.elapsed().as_secs_f64());
    // The engine also follows two consecutive root rotations.
    for _ in 0..2 {
        let root = cluster.ctl_ok(0, &["ca", "--rotate", "--timeout=120s"])?;
        // An engine reports a new root before it has stored it.
        cluster.wait("the engine to store the new root", SOON, |_| {
            let trusted = std::fs::read_to_string(file.with_file_name("swarm-root-ca.crt"))?;
            Ok((trusted.trim() == root.trim()).then_some(()))
        })?;
    }
    cluster.ctl_ok(0, &["service", "scale", "--quiet", "--timeout=60s", "steady=3"])?;
    let after = cluster.wait_running(0, "steady", 3, SOON)?;
    let kept = |task: &&integration::TaskRow| after.iter().any(|t| t.id == task.id);
    assert_eq!(tasks.iter().filter(kept).count(), 2, "{after:?}");
    let still = cluster.rig()?.containers(engine.host, "steady")?;
    assert!(running.iter().all(|name| still.contains(name)), "{still:?}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn data_that_an_engine_cannot_keep_is_reported_and_not_replaced_unasked() -> anyhow::Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let engine = worker(&cluster, 0, 2)?;
    create(&cluster, &engine, "db", &["--mount=type=volume,dst=/rows"], "sleep 900")?;
    let before = cluster.wait_running(0, "db", 1, SOON)?;

    let alerts = cluster.ctl(0, &["alert", "ls"])?;
    ensure!(alerts.out.contains("volume-not-kept"), "{}", alerts.out);
    let refusal = cluster.ctl(0, &["service", "update", "--force", "db"])?.refused(1)?;
    ensure!(refusal.contains("the next task starts without /rows"), "{refusal}");
    assert_eq!(cluster.wait_running(0, "db", 1, SOON)?[0].id, before[0].id);

    // After a crash, no task starts without the files, and they can still be copied out.
    let rig = cluster.rig()?;
    let container = rig.containers(engine.host, "db")?.pop().context("it has no container")?;
    rig.docker(engine.host, &["exec", &container, "sh", "-c", "echo order > /rows/1"])?.ok()?;
    rig.docker(engine.host, &["kill", &container])?.ok()?;
    wait_replaced(&cluster, "db", "/rows is in the last task's container")?;
    ensure!(cluster.ctl(0, &["alert", "ls"])?.out.contains("volume-not-kept"));
    cluster.ctl(0, &["service", "update", "--force", "db"])?.refused(1)?;
    cluster.ctl(0, &["service", "scale", "db=0"])?.refused(1)?;
    cluster.ctl(0, &["service", "scale", "db=2"])?.refused(1)?;
    let archive = rig.docker(engine.host, &["cp", &format!("{container}:/rows/1"), "-"])?.ok()?;
    ensure!(archive.contains("order"), "{archive}");

    let decline = "--container-label-add=swarm.volume.image=false";
    cluster.ctl_ok(0, &["service", "update", "--update-monitor=1ms", decline, "db"])?;
    cluster.wait_running(0, "db", 1, SOON).map(drop)
}
