//! An update pulls before it stops anything, and neither logs nor images fill a disk.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Output};

use crate::overlay::{SERVER, create};
use crate::support::{SOON, cluster, empty_cluster};

const APP: &str = "localhost:5000/app";

/// An image is kept for a minute after its pull.
const COLLECTED: Duration = Duration::from_secs(150);

fn run(cluster: &Cluster, line: &str) -> Result<Output> {
    cluster.ctl(0, &line.split_whitespace().collect::<Vec<_>>())
}

fn on_host(cluster: &Cluster, script: &str) -> Result<String> {
    cluster.rig()?.on(1, &["sh", "-c", script])
}

fn start_registry(cluster: &Cluster) -> Result<String> {
    let line = ["python3", "-c", include_str!("versions.py")];
    cluster.rig()?.on(1, &line)
}

/// Formats the running container of a service.
fn inspect(cluster: &Cluster, service: &str, format: &str) -> Result<String> {
    let script = format!("docker inspect -f '{format}' $(docker ps -qf name={service}.1)");
    cluster.rig()?.engine(1)?.ok(&script)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_old_task_runs_until_the_new_image_is_on_the_node() -> Result<()> {
    let Some(mut cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    start_registry(&cluster)?;
    run(&cluster, "network create front")?.ok()?;
    let flags = "--network=front --publish=mode=host,published=80,target=80 \
                 --mount=src=data,dst=/data";
    let line = format!("service create -q --name=web --update-monitor=1s {flags} {APP}:1");
    run(&cluster, &line)?.ok()?;
    let address = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}";
    let before = (cluster.rig()?.containers(1, "web")?, inspect(&cluster, "web", address)?);

    let typo = format!("service update -q --image={APP}:typo web");
    let refusal = run(&cluster, &typo)?.refused(1)?;
    ensure!(refusal.contains("nothing was changed"), "{refusal}");
    ensure!(cluster.list_tasks(0, "web")?.len() == 1);
    // Skip image resolution, as an Engine API client does.
    let failure = run(&cluster, &format!("{typo} --no-resolve-image"))?.refused(1)?;
    // The classic and containerd image stores word the error differently.
    let causes = ["manifest unknown", "app:typo: not found"];
    ensure!(causes.iter().any(|reason| failure.contains(reason)), "{failure}");
    ensure!(cluster.rig()?.containers(1, "web")? == before.0);

    on_host(&cluster, "touch /run/hold")?;
    run(&cluster, &format!("service update -d --image={APP}:2 web"))?.ok()?;
    let is_pulling = |cluster: &Cluster| {
        let states = run(cluster, "service ps --format={{.CurrentState}} web")?.ok()?;
        Ok(states.contains("Preparing").then_some(()))
    };
    cluster.wait("the pull", SOON, is_pulling)?;
    cluster.kill(0)?;
    cluster.resume(0)?;
    cluster.wait("the pull after a restart", SOON, is_pulling)?;
    ensure!(cluster.rig()?.containers(1, "web")? == before.0);

    on_host(&cluster, "rm /run/hold")?;
    cluster.wait("the new version", SOON, |cluster| {
        let image = inspect(cluster, "web", "{{.Config.Image}}")?;
        Ok(image.contains("app:2").then_some(()))
    })?;
    ensure!(inspect(&cluster, "web", address)? == before.1);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_health_check_reaches_its_task_by_the_name_of_the_service() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    run(&cluster, "network create front")?.ok()?;
    let check = "--health-cmd=printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 2 web 80 | grep -q 200";
    let flags = ["--network=front", "--health-interval=1s", check];
    create(&cluster, "web", &flags, SERVER)?;
    let task = cluster.rig()?.containers(1, "web")?;
    // The task stays healthy once the name resolves to the virtual IP.
    cluster.wait("five passed checks", SOON, |cluster| {
        let codes = inspect(cluster, "web", "{{range .State.Health.Log}}{{.ExitCode}}{{end}}")?;
        Ok((codes.trim() == "00000").then_some(()))
    })?;
    ensure!(cluster.rig()?.containers(1, "web")? == task);
    let logs = inspect(&cluster, "web", "{{.HostConfig.LogConfig}}")?;
    ensure!(logs.contains("max-size:20m"), "logs are rotated: {logs}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_full_disk_is_reported_and_costs_only_unused_images_that_were_pulled_for_tasks() -> Result<()> {
    let Some(mut cluster) = empty_cluster(1)? else {
        return Ok(());
    };
    cluster.rig()?.kill_engine(1)?;
    let small_disk = r#"mkdir /run/small && mount -t tmpfs -o size=600m tmpfs /run/small &&
        echo '{"data-root": "/run/small", "log-driver": "local"}' >/run/small.json"#;
    on_host(&cluster, small_disk)?;
    let flags = "--config-file=/run/small.json";
    cluster.rig()?.start_engine_with(1, flags)?;
    cluster.form(1, 0)?;
    start_registry(&cluster)?;
    let engine = cluster.rig()?.engine(1)?;
    engine.ok(&format!("docker pull -q {APP}:1"))?;
    for (name, image) in [("own", 1), ("gone", 2), ("tagged", 3), ("used", 4)] {
        let line = format!("service create -q --name={name} --update-monitor=1s {APP}:{image}");
        run(&cluster, &line)?.ok()?;
    }
    let driver = inspect(&cluster, "used", "{{.HostConfig.LogConfig.Type}}")?;
    ensure!(driver.trim() == "local", "the engine keeps its log driver: {driver}");
    let id = |name| inspect(&cluster, name, "{{.Image}}").map(|id| id.trim().to_owned());
    let (gone, kept) = (id("gone")?, [id("own")?, id("tagged")?, id("used")?]);
    engine.ok(&format!("docker tag {} mine:1", kept[1]))?;
    run(&cluster, "service rm own gone tagged")?.ok()?;
    cluster.kill(0)?;
    cluster.resume(0)?;

    let all_but_5_mb = "$(($(df -k --output=avail /run/small | tail -1) - 5000))K";
    on_host(&cluster, &format!("fallocate -l {all_but_5_mb} /run/small/filler"))?;
    let warns = |expected: bool| {
        cluster.wait("the report of the disk", SOON, |cluster| {
            let stderr = run(cluster, "node ls")?.err;
            Ok((stderr.contains("is almost full") == expected).then_some(()))
        })
    };
    warns(true)?;
    let images = cluster.wait("the unused image to go", COLLECTED, |_| {
        let images = engine.ok("docker images -qa --no-trunc")?;
        Ok((!images.contains(&gone)).then_some(images))
    })?;
    ensure!(kept.iter().all(|id| images.contains(id)), "{images}");
    on_host(&cluster, "rm /run/small/filler")?;
    warns(false)
}
