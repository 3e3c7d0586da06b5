//! Real Traefik and Ansible as clients of the Engine API.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, ensure};
use integration::{Cluster, Role};

use crate::support::{SOON, empty_cluster};

const CREATE: &str = "docker service create -q --no-resolve-image --stop-signal KILL \
                      --update-monitor 1s --network front";

/// The labels in the manual.
const LABELS: &str = "-l traefik.enable=true -l 'traefik.http.routers.app.rule=Host(`app.test`)' \
                      -l traefik.http.services.app.loadbalancer.server.port=80 \
                      -l traefik.swarm.lbswarm=true";

const TRAEFIK_FLAGS: &str = "--global.checknewversion=false --global.sendanonymoususage=false \
                             --providers.swarm.endpoint=unix:///discovery/docker.sock \
                             --providers.swarm.exposedbydefault=false \
                             --providers.swarm.refreshseconds=1 --entrypoints.web.address=:80";

const SERVE: &str = "sh -c 'echo $RELEASE >/tmp/index.html; exec httpd -f -h /tmp'";

/// Returns the path of Traefik, or reports the test as skipped.
fn traefik() -> Result<Option<PathBuf>> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found =
        std::env::split_paths(&path).find_map(|dir| dir.join("traefik").canonicalize().ok());
    if found.is_none() {
        test_skip::skip("needs traefik; run .ci/tools");
    }
    Ok(found)
}

/// Returns flags that mount the host's dynamic loader, which Traefik needs and busybox lacks.
fn library_mounts() -> String {
    let dirs = ["/lib", "/lib64"].into_iter();
    dirs.filter(|dir| Path::new(dir).exists())
        .map(|dir| format!("--mount type=bind,src={dir},dst={dir},ro"))
        .collect::<Vec<_>>()
        .join(" ")
}

/// Sends a request to the worker's published port, and returns the response body and status.
fn get(cluster: &Cluster) -> Result<String> {
    let rig = cluster.rig()?;
    let url = format!("http://{}:8080/", rig.address(2));
    let curl = ["curl", "-sS", "-m10", "--noproxy", "*", "-w%{http_code}"];
    let answer = rig.client(&[&curl[..], &["-HHost: app.test", &url]].concat())?;
    Ok(answer.replace('\n', " "))
}

fn wait_for_answer(cluster: &Cluster, expected: &str) -> Result<()> {
    cluster.wait(expected, SOON, |cluster| {
        let answer = get(cluster)?;
        ensure!(answer.ends_with(expected), "{answer}");
        Ok(Some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn traefik_finds_a_service_and_routes_to_it_through_an_update() -> Result<()> {
    let (Some(traefik), Some(mut cluster)) = (traefik()?, empty_cluster(2)?) else {
        return Ok(());
    };
    let (docker, discovery) = (cluster.dir().join("api"), cluster.dir().join("discovery"));
    std::fs::create_dir(&discovery)?;
    let (traefik, discovery) = (traefik.display(), discovery.display());
    let reader = format!("--api={discovery}/docker.sock,read-only");
    cluster.form_with(1, 0, &[&format!("--api={}", docker.display()), &reader])?;
    cluster.join(0, Role::Worker, &[])?;
    let docker = integration::Docker(docker);
    docker.ok("docker network create -d overlay front")?;
    docker.ok(&format!(
        "{CREATE} --name traefik -p 8080:80 --constraint node.role==manager {} \
         --mount type=bind,src={traefik},dst=/traefik,ro \
         --mount type=bind,src={discovery},dst=/discovery,ro busybox /traefik {TRAEFIK_FLAGS}",
        library_mounts()
    ))?;
    wait_for_answer(&cluster, "404")?;
    docker.ok(&format!(
        "{CREATE} --name app --replicas 2 -e RELEASE=one {LABELS} --update-order start-first \
         --health-cmd 'wget -qO- 127.0.0.1' --health-interval 1s busybox {SERVE}"
    ))?;
    wait_for_answer(&cluster, "one 200")?;

    std::thread::scope(|scope| {
        let update = "docker service update -q --no-resolve-image --env-add RELEASE=two app";
        let update = scope.spawn(|| docker.ok(update));
        while !update.is_finished() {
            let answer = get(&cluster)?;
            ensure!(["one 200", "two 200"].contains(&&*answer), "{answer}");
        }
        update.join().map_err(|_| anyhow!("a panic"))?
    })?;
    wait_for_answer(&cluster, "two 200")?;
    docker.ok("docker service rm app")?;
    wait_for_answer(&cluster, "404")
}

fn output(command: &mut Command) -> Result<String> {
    let done = command.stdin(Stdio::null()).output()?;
    let (out, err) = (String::from_utf8(done.stdout)?, done.stderr);
    let err = String::from_utf8_lossy(&err);
    ensure!(done.status.success(), "{out}\n{err}");
    Ok(out)
}

/// Runs `clients.yml`, and checks how many of its tasks report a change.
fn play(cluster: &Cluster, flags: &[&str], changes: usize) -> Result<()> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let programs = output(&mut Command::new(package.join("rig/ansible.sh")));
    let programs = PathBuf::from(programs.context("install Ansible")?.trim());
    let variables = serde_json::json!({
        "ansible_python_interpreter": programs.join("python"),
        "manager": cluster.docker(0).0,
        "worker": cluster.docker(1).0,
        "address": cluster.rig()?.address(1),
    });
    let mut ansible = Command::new(programs.join("ansible-playbook"));
    ansible.args(["-ilocalhost,", "-clocal", &format!("-e{variables}")]);
    ansible.arg(package.join("tests/rig/clients.yml")).args(flags);
    ansible.env("HOME", cluster.dir()).env("LC_ALL", "C.UTF-8");
    ansible.env("ANSIBLE_REMOTE_TMP", cluster.dir());
    let text = output(ansible.env("ANSIBLE_PIPELINING", "1"))?;
    ensure!(text.contains(&format!(" changed={changes} ")), "{text}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines, and installs Ansible"]
fn ansible_sets_up_a_cluster_and_its_second_run_changes_nothing() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    for _ in 0..2 {
        let node = cluster.add(&[]);
        cluster.start(node, &["run", "--standby"])?;
        let state = "docker info -f '{{.Swarm.LocalNodeState}}'";
        cluster.docker(node).eventually(state, "inactive")?;
    }
    let (manager, worker) = (cluster.docker(0), cluster.docker(1));
    let services = "docker service ls --format '{{.Name}} {{.Replicas}}'";
    let seen = "for id in $(docker ps -qf name=web); do \
                docker exec $id sh -c 'echo $RELEASE $(cat /greeting /run/secrets/password)'; done";

    play(&cluster, &["-erelease=one"], 8)?;
    manager.eventually(services, "shop_cart 1/1 web 2/2")?;
    worker.eventually(seen, &"one hellohidden ".repeat(2))?;
    play(&cluster, &["-erelease=one"], 0)?;

    play(&cluster, &["-erelease=two"], 1)?;
    worker.eventually(seen, &"two hellohidden ".repeat(2))?;

    play(&cluster, &["--tags=remove"], 6)?;
    manager.prints(services, "")
}
