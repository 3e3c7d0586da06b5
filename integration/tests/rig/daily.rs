//! The daily commands of `compose`: beside Docker Compose, and where a cluster differs from it.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Output, Role, program_or_skip, signal};
use nix::sys::signal::Signal;

use crate::support::{SOON, cluster, empty_cluster};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/daily-commands.sh");
const SSHD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rig/sshd.sh");

/// The host outside the cluster. It runs Docker Compose's project, and builds all images.
const COMPOSE_HOST: usize = 3;

/// Longer than the lease of a one-off command.
const CLEANED_UP: Duration = Duration::from_secs(150);

/// Runs the script on the client's host, and returns its output by step.
fn transcript(
    cluster: &Cluster,
    name: &str,
    (variable, compose): (&str, &str),
) -> Result<Vec<String>> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display().to_string());
    let engine = rig.engine(COMPOSE_HOST)?.0;
    let line = format!(
        "DOCKER_HOST=unix://{} {variable} {SCRIPT} {dir}/{name} {compose}",
        engine.display()
    );
    let printed = rig.client(&[SSHD, "client", &dir, "sh", "-c", &line])?;
    Ok(printed.split("\n$ ").map(str::to_owned).collect())
}

#[test]
#[ignore = "soak: runs a long script three times on hosts"]
fn a_script_sees_no_difference_from_docker_compose_over_ssh_and_with_a_token() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("docker-compose-5")?, empty_cluster(3)?)
    else {
        return Ok(());
    };
    let dir = cluster.dir().display().to_string();
    let audit = format!("{dir}/audit");
    cluster.rig()?.client(&[SSHD, "keys", &dir])?;
    cluster.rig()?.on(1, &[SSHD, "serve", &dir])?;
    cluster.form_with(1, 0, &["--api", "tcp://0.0.0.0:2376", "--audit-log", &audit])?;
    cluster.join(0, Role::Worker, &[])?;
    let (rig, command) = (cluster.rig()?, cluster.ctl_command(0, &[]));
    let (program, manager) = (command.get_program().display().to_string(), rig.address(1));
    rig.on(1, &["ln", "-s", &program, "/usr/bin/swarmctl"])?;
    cluster.ctl_ok(0, &["user", "add", "ci", "--role=deployer", "--stack=daily"])?;
    fs::write(format!("{dir}/token"), cluster.ctl_ok(0, &["user", "token", "ci"])?)?;
    let url = format!("ssh://root@{manager}{}", cluster.node(0).socket.display());
    rig.client(&[SSHD, "client", &dir, &program, "context", "create", "lab", &url])?;

    let reference = transcript(&cluster, "docker", ("", "docker-compose-5"))?;
    ensure!(reference[1].ends_with("\nstarted\nexit 0"), "{reference:?}");
    let token = format!("SWARMCTL_TOKEN_FILE={dir}/token");
    let mut differences = Vec::new();
    for (name, variable, compose) in [
        ("deployer", &*token, format!("{program} --host https://{manager} compose")),
        ("admin", "", format!("{program} --context lab compose")),
    ] {
        let ours = transcript(&cluster, name, (variable, &compose))?;
        if ours != reference {
            eprintln!("{}", fs::read_to_string(format!("{dir}/{name}/stderr"))?);
        }
        assert_eq!(ours.len(), reference.len());
        let different = reference.iter().zip(&ours).filter(|(a, b)| a != b);
        differences.extend(different.map(|(a, b)| format!("Docker: {a}\n{name}: {b}")));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n\n"));
    let logged = fs::read_to_string(audit)?;
    for part in [" attach", " PUT archive", "path=%2Fdata", "stopped=1000ms", "daily_web-run-"] {
        let mut lines = logged.lines();
        assert!(lines.any(|line| line.contains("user:ci") && line.contains(part)), "{part}");
    }
    Ok(())
}

/// The project `shop`, and commands of `compose` for it.
struct Shop {
    cluster: Cluster,
    file: PathBuf,
}

/// A command in the background. It is killed when this is dropped.
struct Running(Child, BufReader<ChildStdout>);

impl Shop {
    fn up(cluster: Cluster, text: &str) -> Result<Self> {
        let file = cluster.dir().join("compose.yaml");
        fs::write(&file, format!("name: shop\n{text}"))?;
        let shop = Self { cluster, file };
        shop.run("up -d --wait-timeout=240", "")?.ok()?;
        Ok(shop)
    }

    /// `script` is a command for the shell in the container, or empty.
    fn command(&self, line: &str, script: &str) -> Command {
        let mut command = self.cluster.ctl_command(0, &["compose", "-f"]);
        command.arg(&self.file).args(line.split(' '));
        command.args(["sh", "-c", script].iter().filter(|_| !script.is_empty()));
        command
    }

    fn run(&self, line: &str, script: &str) -> Result<Output> {
        let done = self.command(line, script).output()?;
        Ok(Output {
            code: done.status.code().unwrap_or(-1),
            out: String::from_utf8(done.stdout)?,
            err: String::from_utf8(done.stderr)?,
        })
    }

    fn spawn(&self, line: &str, script: &str) -> Result<Running> {
        let mut child = self.command(line, script).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("no output")?);
        Ok(Running(child, output))
    }

    /// Waits until neither the cluster nor an engine has anything of a one-off command.
    fn wait_until_clean(&self) -> Result<()> {
        self.cluster.wait("no one-off job", CLEANED_UP, |cluster| {
            let mut left = cluster.ctl_ok(0, &["service", "ls"])?;
            for host in 1..=cluster.nodes().len() {
                left += &cluster.rig()?.docker(host, &["ps", "--all"])?.ok()?;
            }
            ensure!(!left.contains("-run-"), "{left}");
            Ok(Some(()))
        })
    }
}

impl Running {
    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.1.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _has_ended = (self.0.kill(), self.0.wait());
    }
}

const BASE: &str = "x-base: &base {image: busybox, pull_policy: never, init: true}\n";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_one_off_command_gets_the_real_volumes_and_respects_exclusive_ones() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let services = "services:
  db: {<<: *base, command: sleep 900, volumes: ['db:/data']}
  cache: {<<: *base, command: sleep 900, volumes: ['cache:/data']}
  edge: {<<: *base, command: sleep 900, volumes: ['edge:/data'], scale: 2}
volumes: {db: {x-exclusive: true}, cache: {x-pin: false}, edge: {x-copies: per-node}}";
    let shop = Shop::up(cluster, &format!("{BASE}{services}"))?;
    let claims = || shop.cluster.ctl_ok(0, &["volume", "ls"]);
    for service in ["db", "cache", "edge"] {
        shop.run(&format!("exec {service}"), "echo real >/data/mark")?.ok()?;
    }
    let before = claims()?;
    let refusal = shop.run("run db true", "")?.refused(1)?;
    assert!(refusal.contains("volume shop_db is exclusive"), "{refusal}");
    // A detached command fills the node, so that the scheduler would choose the other one next.
    for line in ["-v db:/data:ro db", "cache", "edge"] {
        shop.run(&format!("run -d {line} sleep 900"), "")?.ok()?;
        assert_eq!(shop.run(&format!("run {line} cat /data/mark"), "")?.ok()?, "real\n");
    }
    let pinned = |text: &str| text.matches("pinned").count();
    assert_eq!(pinned(&claims()?), pinned(&before));
    shop.run("stop", "")?.ok()?;
    for service in ["db", "cache", "edge"] {
        shop.run(&format!("run {service}"), "echo later >>/data/mark")?.ok()?;
    }
    shop.run("start db edge", "")?.ok()?;
    for service in ["db", "edge"] {
        let mark = shop.run(&format!("exec {service} cat /data/mark"), "")?;
        assert_eq!(mark.ok()?, "real\nlater\n", "{service}");
    }
    shop.run("down -v", "")?.ok()?;
    assert_eq!(shop.cluster.ctl_ok(0, &["volume", "ls", "-q"])?, "");
    shop.wait_until_clean()
}

#[test]
#[ignore = "soak: waits for the lease of a one-off command"]
fn a_one_off_command_outlives_its_manager_but_not_its_client() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let services = "services:
  web:
    <<: *base
    command: httpd -f -p 127.0.0.1:80 -h /data
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes: {data: }";
    let mut shop = Shop::up(cluster, &format!("{BASE}{services}"))?;
    let waits = "trap 'echo stopped; exit' TERM; echo ready
        until [ -e /data/go ]; do sleep 1; done; echo finished >/data/result";
    let mut interrupted = shop.spawn("run web", waits)?;
    assert_eq!(interrupted.line()?, "ready");
    signal(interrupted.0.id().try_into()?, Signal::SIGINT);
    assert_eq!(interrupted.line()?, "stopped");
    assert_eq!(interrupted.0.wait()?.code(), Some(130));

    let mut patient = shop.spawn("run --name patient web", waits)?;
    assert_eq!(patient.line()?, "ready");
    shop.cluster.kill(0)?;
    shop.cluster.resume(0)?;
    // The client that lives keeps its command for longer than the lease of the one that vanishes.
    let mut vanishing = shop.spawn("run web", waits)?;
    assert_eq!(vanishing.line()?, "ready");
    drop(vanishing);
    shop.wait_until_clean()?;
    shop.run("exec web touch /data/go", "")?.ok()?;
    // Its output may have a gap, so a script must not see a success.
    assert_eq!(patient.0.wait()?.code(), Some(1));

    let mut forward = shop.spawn("port-forward web :80", "")?;
    let announced = forward.line()?;
    let address = announced.split(' ').nth(1).context("no address")?;
    for _ in 0..2 {
        let (mut stream, mut page) = (TcpStream::connect(address)?, String::new());
        stream.set_read_timeout(Some(SOON))?;
        stream.write_all(b"GET /result HTTP/1.0\r\n\r\n")?;
        stream.shutdown(Shutdown::Write)?;
        stream.read_to_string(&mut page)?;
        assert!(page.ends_with("\r\n\r\nfinished\n"), "{page}");
        shop.run("restart", "")?.ok()?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_deploy_after_a_pull_uses_the_new_image_and_a_stop_loses_no_data() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let publish = |cluster: &Cluster, version: u32| {
        let script = format!("echo {version} >/run/latest");
        cluster.rig()?.on(1, &["sh", "-c", &script])
    };
    publish(&cluster, 1)?;
    cluster.rig()?.on(1, &["python3", "-c", include_str!("versions.py")])?;
    let shop = Shop::up(cluster, "services: {app: {image: 'localhost:5000/app'}}")?;
    let deploy = |version: u32| -> Result<String> {
        shop.run("up -d", "")?.ok()?;
        shop.run(&format!("exec app /busybox ls /version-{version}"), "")?.ok()
    };
    publish(&shop.cluster, 2)?;
    deploy(1)?;
    assert!(shop.run("pull", "")?.err.contains("has a new version"));
    shop.run("exec app /busybox ls /version-1", "")?.ok()?;
    deploy(2)?;
    publish(&shop.cluster, 3)?;
    deploy(2)?;
    fs::write(&shop.file, "name: shop\nservices: {app: {image: 'localhost:5000/app:9'}}")?;
    shop.run("pull", "")?.refused(1)?;
    shop.run("pull --ignore-pull-failures", "")?.ok()?;

    let flags = ["--label=com.docker.stack.namespace=old", "--mount=dst=/data"];
    crate::support::service(&shop.cluster, 0, "old_db", &flags, &["sleep", "900"])?;
    for verb in ["stop", "restart"] {
        let refusal = shop.cluster.ctl(0, &["compose", "-p", "old", verb])?.refused(1)?;
        assert!(refusal.contains("would lose its data in /data"), "{refusal}");
    }
    Ok(())
}
