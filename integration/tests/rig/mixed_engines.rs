//! Docker 28 with both image stores, in a cluster with the machine's older engine.

use anyhow::Result;
use integration::Engine::{Docker28, Docker28Containerd, System};
use integration::{Cluster, Docker, Engine, Role, rig_with_or_skip};

use crate::support::service;

const HTTPD: [&str; 4] = ["httpd", "-f", "-h", "/"];
const SYSCTL: &str = "com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.log_martians=1";
const MARTIANS: &str = "cat /proc/sys/net/ipv4/conf/eth0/log_martians";

/// Forms a cluster of workers and one manager, which has the sockets `view` and `reader`.
fn formed(engines: &[Engine]) -> Result<Option<Cluster>> {
    let Some(rig) = rig_with_or_skip(engines)? else {
        return Ok(None);
    };
    let mut cluster = Cluster::on_rig(rig)?;
    let dir = cluster.dir().display().to_string();
    let view = format!("--api={dir}/view,cluster");
    cluster.form_with(1, 0, &[&view, &format!("--api={dir}/reader,read-only")])?;
    for _ in 1..engines.len() {
        cluster.join(0, Role::Worker, &[])?;
    }
    Ok(Some(cluster))
}

/// Runs a web server on the first worker, and returns the `docker exec` prefix for its container.
fn on_worker(cluster: &Cluster, name: &str, flags: &[&str]) -> Result<String> {
    let place = ["--update-monitor=10ms", "--constraint=node.hostname==n2"];
    service(cluster, 0, name, &[&place, flags].concat(), &HTTPD)?;
    Ok(format!("docker exec $(docker ps -qf name={name}.1)"))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn containers_on_docker_28_know_their_names_and_networks() -> Result<()> {
    let Some(cluster) = formed(&[System, Docker28Containerd])? else {
        return Ok(());
    };
    let (view, worker) = (Docker(cluster.dir().join("view")), cluster.docker(1));
    let id = view.ok("docker network create -d overlay --subnet 10.9.0.0/24 front")?;
    view.ok("docker network create -d overlay --attachable --subnet 10.8.0.0/24 open")?;
    let web = on_worker(&cluster, "web", &["--network=front", "--publish=8083:80"])?;

    // Portainer's agent and caddy-docker-proxy send these queries on a worker.
    let networks = "{{range $n, $e := .NetworkSettings.Networks}}{{$n}} {{.NetworkID}}{{end}}";
    let inspect = format!("docker inspect -f '{networks}' $(docker ps -qf network=front)");
    worker.prints(&inspect, &format!("front {id}"))?;
    worker.prints("docker ps --format '{{.Networks}}'", "front")?;
    for name in [&id, "front"] {
        let fields = "{{.Name}} {{.Scope}} {{.Driver}} {{len .Containers}}";
        let inspect = format!("docker network inspect -f '{fields}' {name}");
        worker.prints(&inspect, "front swarm overlay 1")?;
    }
    worker.prints("docker network ls -f name=front --format '{{.Name}}'", "front")?;
    for name in ["front", "open"] {
        worker.refuses(&format!("docker network create {name}"), "already exists")?;
    }

    worker.prints(&format!("{web} grep -c ^10.9.0 /etc/hosts"), "1")?;
    let run = "docker run --rm --network open";
    worker.prints(&format!("{run} busybox grep -c ^10.8.0 /etc/hosts"), "1")?;
    let get = |url: &str| format!("timeout 10 wget -qO- {url}/etc/group");
    worker.eventually(&format!("{web} {}", get("198.18.0.2:8083")), "root:x:0:")?;

    let network = format!("--network=name=front,driver-opt={SYSCTL}");
    let flags = [&*network, "--network=open", "--dns-option=ndots:2"];
    let other = on_worker(&cluster, "other", &flags)?;
    worker.eventually(&format!("{other} {}", get("web")), "root:x:0:")?;
    let all = "sh -c 'cat /proc/sys/net/ipv4/conf/eth*/log_martians | grep -c 1'";
    worker.prints(&format!("{other} {all}"), "1")?;
    let ndots = format!("{run} --dns-option ndots:1 busybox {}", get("other"));
    worker.eventually(&ndots, "root:x:0:")?;
    let sysctl = "--sysctl net.ipv4.conf.eth0.log_martians=1";
    let moved = format!("DOCKER_API_VERSION=1.47 {run} {sysctl} busybox {MARTIANS}");
    worker.prints(&moved, "1")?;
    worker.ok("DOCKER_API_VERSION=1.51 docker network ls").map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_cluster_view_spans_image_stores_and_versions() -> Result<()> {
    let Some(cluster) = formed(&[Docker28Containerd, Docker28, System])? else {
        return Ok(());
    };
    let [view, reader] = ["view", "reader"].map(|name| Docker(cluster.dir().join(name)));
    view.prints("docker images -q busybox | wc -l", "1")?;
    view.ok("docker run --rm -e constraint:node==n2 busybox true")?;
    let loads = "docker events --since 1 --until 0s -f event=load | wc -l";
    // The only load event comes from the rig's setup.
    cluster.docker(1).prints(loads, "1")?;

    view.ok("for n in one two; do docker network create -d overlay --attachable $n; done")?;
    let run = "docker run --rm -e constraint:node==n3 --network one --network two busybox";
    view.prints(&format!("{run} sh -c 'ip -o addr | grep -c inet.10'"), "2")?;

    // Require API version 1.44, as Docker 29.0 does.
    let rig = cluster.rig()?;
    rig.kill_engine(2)?;
    rig.start_engine_with_min_api(2, "1.44")?;
    let old = "DOCKER_API_VERSION=1.41 docker run --rm -e constraint:node==n2 busybox echo up";
    view.eventually(old, "up")?;

    view.ok("docker service create -d --name sick --no-resolve-image --restart-condition none \
         --stop-signal KILL --health-cmd 'echo $((41+1))x; exit 1' --health-interval 100ms \
         busybox sleep 99")?;
    let error = "docker inspect --type task -f '{{.Status.Err}}' $(docker service ps -q sick)";
    view.eventually(error, "its health check failed: 42x (dockerexec: unhealthy container)")?;
    reader.prints(error, "its health check failed")?;
    assert!(!reader.http("GET /tasks", "")?.1.to_string().contains("42x"));
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_classic_image_store_replaces_a_pinned_image_of_another_architecture() -> Result<()> {
    const IMAGE: &str = "127.0.0.1:5000/app:multi";
    for engine in [System, Docker28] {
        let Some(cluster) = formed(&[engine])? else {
            return Ok(());
        };
        let (rig, docker) = (cluster.rig()?, cluster.rig()?.engine(1)?);
        rig.on(1, &["python3", "-c", include_str!("versions.py")])?;
        docker.ok(&format!("docker pull -q --platform linux/s390x {IMAGE}"))?;
        let create = ["service", "create", "-q", "--timeout=60s", "--name=web"];
        cluster.ctl_ok(0, &[&create[..], &["--replicas=2", IMAGE]].concat())?;
        let architecture = "docker image inspect -f '{{.Architecture}}'";
        let of_tasks = "$(docker inspect -f '{{.Image}}' $(docker ps -qf name=web))";
        let used = docker.ok(&format!("{architecture} {of_tasks}"))?;
        assert!(!used.contains("s390x"), "{engine:?}: {used}");
        docker.prints(&format!("{architecture} {IMAGE}"), "s390x")?;
    }
    Ok(())
}
