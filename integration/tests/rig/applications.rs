//! The projects in `integration/apps` give the same answers under `docker compose` on one engine as
//! under `swarmctl compose` on three nodes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Engine, rig_with_or_skip, wait_for};

const IMAGE: &str = "localhost:1/debian";
const PORT: &str = "8080";

enum Step {
    /// Runs a compose command.
    Compose(&'static str),
    /// Requests a path, and expects this body.
    Get(&'static str, &'static str),
    /// The same for a service with data, whose port is open only on its node.
    GetAtData(&'static str, &'static str),
}

use Step::{Compose, Get, GetAtData};

const UP: Step = Compose("up --wait --wait-timeout 300");

#[test]
#[ignore = "soak: deploys a project six times"]
fn a_shop_with_a_database_and_a_migration() -> Result<()> {
    let order = |answer| Get("/cgi-bin/order", answer);
    compare(
        "shop",
        &[
            UP,
            order("The $5 shop: order 1, visit 1"),
            order("The $5 shop: order 2, visit 2"),
            Compose("down"),
            UP,
            order("The $5 shop: order 3, visit 1"),
            Compose("down -v"),
            UP,
            order("The $5 shop: order 1, visit 1"),
        ],
    )
}

#[test]
#[ignore = "soak: deploys a project twice"]
fn a_site_behind_a_reverse_proxy() -> Result<()> {
    let (blog, docs) = (Get("/blog/", "blog\n"), Get("/docs/", "docs\n"));
    compare("site", &[UP, blog, docs])
}

#[test]
#[ignore = "soak: deploys a project four times"]
fn a_wiki_with_a_queue_and_a_writable_directory() -> Result<()> {
    compare(
        "wiki",
        &[
            UP,
            GetAtData("/pages/home", "welcome\n"),
            GetAtData("/cgi-bin/edit?edited", "saved"),
            GetAtData("/pages/home", "welcome\nedited\n"),
            Compose("down -v"),
            UP,
            GetAtData("/pages/home", "welcome\nedited\n"),
        ],
    )
}

fn compare(project: &str, steps: &[Step]) -> Result<()> {
    let Some(rig) = rig_with_or_skip(&[Engine::Docker28Containerd; 3])? else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig(rig)?;
    let image = cluster.dir().join("image.tar").display().to_string();
    succeed(Command::new(apps().join("image.sh")).arg(&image))?;
    for host in 1..=3 {
        cluster.rig()?.docker(host, &["import", &image, IMAGE])?.ok()?;
    }
    let docker = |args: &[&str]| {
        let mut command = Command::new("docker-compose-5");
        command.args(args);
        command
    };
    run(&cluster, ("docker", project), steps, &docker, 1).context("with docker compose")?;
    cluster.form(1, 2)?;
    let ours = |args: &[&str]| cluster.ctl_command(0, &[&["compose"], args].concat());
    run(&cluster, ("cluster", project), steps, &ours, 3).context("with swarmctl compose")
}

/// Runs the steps on a fresh copy of the project. Requests go to the first `hosts` hosts in turn.
fn run(
    cluster: &Cluster,
    (copy, project): (&str, &str),
    steps: &[Step],
    tool: &dyn Fn(&[&str]) -> Command,
    hosts: usize,
) -> Result<()> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().join(copy));
    succeed(Command::new("cp").arg("-r").arg(apps()).arg(&dir))?;
    let engine = format!("unix://{}", rig.engine(1)?.0.display());
    let compose = |line: &str| {
        let mut command = tool(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(dir.join(project));
        command.envs([("DOCKER_HOST", engine.as_str()), ("DOCKER_BUILDKIT", "0")]);
        succeed(&mut command).with_context(|| line.to_owned())
    };
    let is_open = |host: &usize| {
        let connect = format!(": < /dev/tcp/{}/{PORT}", rig.address(*host));
        rig.client(&["timeout", "2", "bash", "-c", &connect]).is_ok()
    };
    let get = |candidates: &[usize], path: &str, expected: &str| {
        // Other nodes open the port shortly after the task becomes healthy.
        let host = wait_for("the port on one host", Duration::from_secs(60), || {
            let open: Vec<_> = candidates.iter().copied().filter(is_open).collect();
            ensure!(open.len() == 1, "it is open on {open:?}");
            Ok(Some(open[0]))
        })?;

        let url = format!("http://{}:{PORT}{path}", rig.address(host));
        let body = rig.client(&["curl", "-sS", "-m", "90", &url])?;
        ensure!(body == expected, "{url}: {body:?}, not {expected:?}");
        Ok(())
    };

    for (step, host) in steps.iter().zip((1..=hosts).cycle()) {
        match step {
            Compose(line) => compose(line)?,
            Get(path, expected) => get(&[host], path, expected)?,
            GetAtData(path, expected) => get(&Vec::from_iter(1..=hosts), path, expected)?,
        }
    }
    compose("down -v")
}

fn apps() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("apps")
}

fn succeed(command: &mut Command) -> Result<()> {
    let done = command.output().with_context(|| format!("{command:?}"))?;
    let stderr = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{command:?}: {stderr}");
    Ok(())
}
