//! Images for several platforms, on an x86-64 manager and a worker whose engine reports arm64.
//! The images only claim their platforms, and have its name in the file `/arch`.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use integration::{
    Cluster, Engine, Problems, Role, expect_problems, program_or_skip, rig_with_or_skip,
};

use super::{LIMIT, up};

const ARM: usize = 1;

/// No node has s390x, and the builder cannot build it.
const PROJECT: &str = "
x-platforms: &platforms [linux/s390x, linux/arm64, linux/amd64]
services:
  base:
    build: {dockerfile: Base, platforms: *platforms}
    scale: 0
  web:
    build: {args: [VERSION], platforms: *platforms}
    network_mode: host
    stop_signal: SIGKILL
";

/// It fails for each platform that has no file in the context.
const BASE: &str = "
FROM scratch
ARG TARGETARCH
COPY busybox /bin/busybox
COPY $TARGETARCH /arch
";

const WEB: &str = r#"
FROM shop-base
ARG VERSION
ENV VERSION=$VERSION
CMD ["/bin/busybox", "sleep", "1000"]
"#;

fn ctl(cluster: &Cluster, line: &str) -> Result<String> {
    cluster.ctl_ok(0, &line.split_whitespace().collect::<Vec<_>>())
}

/// Returns two hosts without nodes.
fn hosts(manager: Engine) -> Result<Option<Cluster>> {
    let Some(rig) = rig_with_or_skip(&[manager, Engine::Docker28Containerd])? else {
        return Ok(None);
    };
    Cluster::on_rig(rig).map(Some)
}

fn join_arm_worker(cluster: &mut Cluster) -> Result<()> {
    cluster.rig()?.on(ARM + 1, &["python3", "-c", include_str!("arm_engine.py")])?;
    cluster.join(0, Role::Worker, &["--docker-host", "unix:///run/arm.sock"])?;
    Ok(())
}

/// Waits until the only task of `shop_web` prints this architecture and version.
fn await_web(cluster: &Cluster, expected: &str) -> Result<()> {
    let script = "echo $(/bin/busybox cat /arch) $VERSION";
    cluster.wait(expected, LIMIT, |cluster| {
        let printed = cluster.ctl(0, &["exec", "shop_web", "/bin/busybox", "sh", "-c", script])?;
        Ok((printed.out.trim() == expected).then_some(()))
    })
}

#[test]
#[ignore = "soak: builds images on hosts"]
fn a_build_of_the_classic_store_fails_over_to_another_architecture() -> Result<()> {
    builds_for_both_and_fails_over(Engine::Docker28)
}

#[test]
#[ignore = "soak: builds images on hosts"]
fn a_build_of_the_containerd_store_fails_over_to_another_architecture() -> Result<()> {
    builds_for_both_and_fails_over(Engine::Docker28Containerd)
}

fn builds_for_both_and_fails_over(builder: Engine) -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let Some(buildx) = program_or_skip("docker-buildx")? else { return Ok(()) };
    let Some(mut cluster) = hosts(builder)? else { return Ok(()) };
    cluster.form(1, 0)?;
    join_arm_worker(&mut cluster)?;

    let plugins = cluster.dir().join("docker/cli-plugins");
    fs::create_dir_all(&plugins)?;
    std::os::unix::fs::symlink(buildx, plugins.join("docker-buildx"))?;
    let dir = cluster.dir().join("shop");
    fs::create_dir(&dir)?;
    fs::copy("/bin/busybox", dir.join("busybox"))?;
    for (name, text) in
        [("compose.yaml", PROJECT), ("Base", BASE), ("Dockerfile", WEB), ("amd64", "amd64")]
    {
        fs::write(dir.join(name), text)?;
    }

    // The builder cannot build the platform of the only node that fits.
    ctl(&cluster, "node update --availability pause n1")?;
    let refusal = up(&cluster, "1", "one", &[]).err().context("it was deployed")?.to_string();
    assert!(
        refusal.contains("swarmctl: cannot build image shop-base for linux/arm64"),
        "{refusal}"
    );
    assert!(refusal.contains("binfmt --install"), "{refusal}");
    assert_eq!(ctl(&cluster, "service ls -q")? + &ctl(&cluster, "image ls -q")?, "");

    fs::write(dir.join("arm64"), "arm64")?;
    let output = up(&cluster, "1", "one", &[])?;
    assert!(output.contains("warning: cannot build image shop-web for linux/s390x"), "{output}");
    let stored = ctl(&cluster, "image ls --format={{.Platform}}")?;
    assert_eq!(stored, "linux/amd64,linux/arm64\n".repeat(2));
    await_web(&cluster, "arm64 one")?;

    // The main platform is now another one, which must not change the image.
    ctl(&cluster, "node update --availability active n1")?;
    let tasks = cluster.wait_running(0, "shop_web", 1, LIMIT)?;
    up(&cluster, "1", "one", &["--build"])?;
    assert_eq!(cluster.wait_running(0, "shop_web", 1, LIMIT)?, tasks);

    cluster.kill(ARM)?;
    await_web(&cluster, "amd64 one")?;

    up(&cluster, "1", "two", &["--build"])?;
    await_web(&cluster, "amd64 two")?;
    ctl(&cluster, "image prune --all")?;
    ctl(&cluster, "compose -p shop rollback")?;
    await_web(&cluster, "amd64 one")
}

#[test]
#[ignore = "soak: pulls images on hosts"]
fn a_leader_with_the_system_engine_copies_for_a_node_that_joins_later() -> Result<()> {
    copies_for_a_later_node(Engine::System)
}

#[test]
#[ignore = "soak: pulls images on hosts"]
fn a_leader_with_the_classic_store_copies_for_a_node_that_joins_later() -> Result<()> {
    copies_for_a_later_node(Engine::Docker28)
}

#[test]
#[ignore = "soak: pulls images on hosts"]
fn a_leader_with_the_containerd_store_copies_for_a_node_that_joins_later() -> Result<()> {
    copies_for_a_later_node(Engine::Docker28Containerd)
}

/// Starts a manager that keeps copies. The registry listens on its loopback, so the worker can
/// never reach it.
fn form_with_registry(cluster: &mut Cluster) -> Result<()> {
    cluster.rig()?.on(1, &["python3", "-c", include_str!("../registry.py")])?;
    let config = cluster.dir().join("config.json");
    fs::write(&config, r#"{"auths": {"localhost:5000": {"auth": "dXNlcjp3b3Jk"}}}"#)?;
    cluster.form_with(1, 0, &["--registry-config", &config.display().to_string()])?;
    ctl(cluster, "cluster update --keep-images").map(drop)
}

fn await_copies(cluster: &Cluster, expected: &str) -> Result<()> {
    cluster.wait(expected, LIMIT, |cluster| {
        let listed = cluster.ctl(0, &["image", "ls", "--format={{.Platform}}"])?;
        ensure!(listed.out == expected, "{}{}", listed.out, listed.err);
        Ok(Some(()))
    })
}

fn copies_for_a_later_node(leader: Engine) -> Result<()> {
    let Some(mut cluster) = hosts(leader)? else { return Ok(()) };
    form_with_registry(&mut cluster)?;
    let architecture = |cluster: &Cluster| ctl(cluster, "exec app /busybox cat /arch");

    ctl(
        &cluster,
        "service create --name=app --stop-signal=KILL --update-monitor=100ms \
         --mount=type=bind,src=/bin/busybox,dst=/busybox localhost:5000/multi /busybox sleep 1000",
    )?;
    await_copies(&cluster, "linux/amd64\n")?;
    let engine = cluster.rig()?.engine(1)?;
    let images =
        || engine.ok("docker image ls --digests --format={{.Repository}}@{{.Digest}}={{.ID}}");
    let before = images()?;

    join_arm_worker(&mut cluster)?;
    await_copies(&cluster, "linux/amd64\nlinux/arm64\n")?;

    // The leader's engine has kept its own image, and has no other.
    let sorted = |text: &str| text.lines().map(str::to_owned).collect::<BTreeSet<_>>();
    cluster.wait("the engine's earlier images", LIMIT, |_| {
        let now = images()?;
        ensure!(sorted(&now) == sorted(&before), "{now}");
        Ok(Some(()))
    })?;
    ctl(&cluster, "service update --force --constraint-add=node.role==manager app")?;
    assert_eq!(architecture(&cluster)?, "amd64");

    ctl(
        &cluster,
        "service update --constraint-rm=node.role==manager \
         --constraint-add=node.role==worker app",
    )?;
    assert_eq!(architecture(&cluster)?, "arm64");
    Ok(())
}

#[test]
#[ignore = "soak: pulls images on hosts"]
fn a_leader_that_lacks_its_own_platform_copies_another() -> Result<()> {
    let Some(mut cluster) = hosts(Engine::Docker28Containerd)? else { return Ok(()) };
    form_with_registry(&mut cluster)?;
    ctl(&cluster, "service create -d --name=app --replicas=0 localhost:5000/multi")?;
    await_copies(&cluster, "linux/amd64\n")?;

    let engine = cluster.rig()?.engine(1)?;
    let id = engine.ok("docker image ls -q localhost:5000/multi")?;
    engine.ok(&format!("docker image rm --force {}", id.trim()))?;
    let before = engine.ok("docker image ls -aq")?;

    join_arm_worker(&mut cluster)?;
    await_copies(&cluster, "linux/amd64\nlinux/arm64\n")?;
    cluster.wait("the engine to drop the image", LIMIT, |_| {
        Ok((engine.ok("docker image ls -aq")? == before).then_some(()))
    })
}
