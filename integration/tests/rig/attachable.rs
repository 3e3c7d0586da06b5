//! Containers of `docker run` on attachable networks, on a manager and a worker.

use anyhow::Result;
use integration::{Cluster, Docker};

use crate::support::{cluster, service};

/// A container that serves its host name on port 80.
const SERVER: &str = "--stop-signal KILL busybox nc -ll -p 80 -e hostname";

/// Prints the networks of a container with their addresses.
const NETWORKS: &str = "docker inspect -f '{{range $n, $e := .NetworkSettings.Networks}}\
                        {{$n}} {{.IPAddress}} {{end}}'";

/// Returns a command that resolves `name` inside a container.
fn lookup(container: &str, name: &str) -> String {
    let ask = format!("docker exec {container} nslookup -type=a {name}. 127.0.0.11");
    format!("{ask} | sed -n 's/^Address: *\\(10\\.9\\.\\)/\\1/p' | sort")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn containers_of_docker_run_are_on_attachable_networks() -> Result<()> {
    on_two_hosts(|cluster| check_listing_and_errors(&cluster.docker(0), &cluster.docker(1)))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn attached_containers_change_their_names_and_networks() -> Result<()> {
    on_two_hosts(|cluster| change_names_and_networks(&cluster.docker(0), &cluster.docker(1)))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn attached_containers_outlive_the_daemon() -> Result<()> {
    on_two_hosts(outlive_the_daemon)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn attached_containers_outlive_the_engine() -> Result<()> {
    on_two_hosts(|cluster| outlive_the_engine(cluster))
}

/// Runs a scenario beside the service `web` and the containers `near` on the manager and `far` on
/// the worker, and checks that nothing is left after their removal.
fn on_two_hosts(scenario: impl FnOnce(&mut Cluster) -> Result<()>) -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let (manager, worker) = (cluster.docker(0), cluster.docker(1));
    manager.ok("docker network create -d overlay --attachable --subnet 10.9.0.0/24 front
         docker network create -d overlay closed")?;
    cluster.ctl_ok(0, &["network", "create", "--attachable", "back"])?;
    let flags = [
        "--update-monitor=10ms",
        "--network=front",
        "--hostname=task",
        "--constraint=node.hostname==n1",
    ];
    let command = ["nc", "-ll", "-p", "80", "-e", "hostname"];
    service(&cluster, 0, "web", &flags, &command)?;
    check_connectivity(&manager, &worker)?;
    scenario(&mut cluster)?;
    check_cleanup(&cluster)
}

fn check_connectivity(manager: &Docker, worker: &Docker) -> Result<()> {
    let first = "docker run --rm --network front busybox nc -w 20 web 80";
    worker.prints(first, "task")?;
    let run = "docker run -d --network front --network-alias db";
    let far = worker.ok(&format!(
        "{run} --name far -h a --ip 10.9.0.50 -p 8080:80 --restart always {SERVER}"
    ))?;
    manager.ok(&format!("{run} --name near -h b --ip 10.9.0.51 {SERVER}"))?;
    manager.eventually("docker exec near nc -w 5 far 80", "a")?;
    let task = "$(docker ps -qf name=web)";
    manager.eventually(&format!("docker exec {task} nc -w 5 {far:.12} 80"), "a")?;
    worker.eventually("docker exec far nc -w 20 near 80", "b")?;
    worker.prints(&lookup("far", "db"), "10.9.0.50 10.9.0.51")?;
    manager.prints(&lookup(task, "db"), "10.9.0.50 10.9.0.51")
}

fn check_listing_and_errors(manager: &Docker, worker: &Docker) -> Result<()> {
    worker.prints(&format!("{NETWORKS} far"), "front 10.9.0.50")?;
    let rows = "docker ps -f network=front --format '{{.Names}} {{.Networks}}'";
    worker.prints(rows, "far front")?;
    let listed = "docker network inspect front -f '{{.Attachable}} \
                  {{range .Containers}}{{.Name}} {{end}}' | grep -ow 'true\\|far\\|near'";
    worker.prints(listed, "true far")?;
    manager.prints(listed, "true near")?;
    let run = |flags| format!("docker run --rm {flags} busybox true");
    for (flags, reason) in [
        ("--network closed", "network closed not manually attachable"),
        ("--network front --ip 10.9.0.51", "already in use"),
        ("--network nowhere", "network nowhere not found"),
    ] {
        worker.refuses(&run(flags), reason)?;
    }
    manager.refuses("docker network disconnect back near", "back")
}

fn change_names_and_networks(manager: &Docker, worker: &Docker) -> Result<()> {
    worker.ok("docker stop far")?;
    manager.eventually(&lookup("near", "db"), "10.9.0.51")?;
    worker.ok("docker start far; docker restart far; docker rename far other")?;
    manager.eventually("docker exec near nc -w 5 other 80", "a")?;

    // Follow the sequence that Compose uses. The second container starts on the default bridge.
    worker.ok(&format!(
        "docker create --name moved -h c --network front {SERVER}
         docker network disconnect front moved
         docker network connect --alias one back moved
         docker start moved"
    ))?;
    manager.ok(&format!(
        "docker run -d --name late -h d {SERVER}
         docker network connect --alias two $(docker network ls -qf name=back) late"
    ))?;
    manager.eventually("docker exec late nc -w 5 one 80", "c")?;
    worker.eventually("docker exec moved nc -w 5 two 80", "d")?;
    manager.ok("docker network disconnect back late")?;
    let refusal = "docker network rm back 2>&1 | grep -o 'in use by container .* on node n.'";
    manager.eventually(refusal, "in use by container moved on node n2")?;
    worker.ok("docker rm -f moved")?;
    manager.ok("docker network rm back; docker rm -f late")?;
    Ok(())
}

fn outlive_the_daemon(cluster: &mut Cluster) -> Result<()> {
    let (manager, worker) = (cluster.docker(0), cluster.docker(1));
    let engine = cluster.rig()?.engine(2)?;
    manager.eventually("docker node update --availability drain n2", "n2")?;
    worker.ok(&format!("docker run -d --name gone --network front --network-alias db {SERVER}"))?;
    cluster.kill(1)?;
    // Run this in the background, because the engine waits a long time for the network driver.
    let _removal = engine.spawn("docker rm -f gone")?;
    cluster.resume(1)?;
    engine.eventually("docker ps -aqf name=gone", "")?;
    manager.eventually(&lookup("near", "db"), "10.9.0.50 10.9.0.51")?;
    worker.eventually("docker exec far nc -w 5 web 80", "task")?;
    let published = ["curl", "-s", "telnet://127.0.0.1:8080"];
    anyhow::ensure!(cluster.rig()?.on(2, &published)?.trim() == "a");

    // The restart policy restarts the container without any request to swarmd's socket.
    let pid = engine.ok("docker inspect -f '{{.State.Pid}}' far")?;
    cluster.rig()?.on(2, &["kill", "-9", &pid])?;
    let restarts = "docker inspect -f '{{.RestartCount}} {{.State.Status}}' far";
    engine.eventually(restarts, "1 running")?;
    manager.eventually("docker exec near nc -w 5 far 80", "a")?;
    engine.ok("docker rm -f far").map(drop)
}

/// A restarted engine starts its containers before a client can subscribe to its events.
fn outlive_the_engine(cluster: &Cluster) -> Result<()> {
    let worker = cluster.docker(1);
    worker.ok(&format!(
        "docker run -d --name late --restart always {SERVER}
         docker network connect front late"
    ))?;
    let ask = "docker exec late nc -w 5 near 80";
    worker.eventually(ask, "b")?;
    cluster.rig()?.kill_engine(2)?;
    cluster.rig()?.start_engine(2)?;
    worker.eventually(ask, "b")
}

fn check_cleanup(cluster: &Cluster) -> Result<()> {
    let (manager, engine) = (cluster.docker(0), cluster.rig()?.engine(2)?);
    engine.ok("docker ps -aq | xargs -r docker rm -f")?;
    manager.ok("docker rm -f near; docker service rm web; docker network rm front")?;
    engine.eventually("docker network ls -qf driver=swarmd", "")?;
    cluster.wait("the namespace to go", crate::support::SOON, |cluster| {
        let all = cluster.rig()?.on(2, &["ip", "netns"])?;
        let mut names = all.lines().filter_map(|line| line.split(' ').next());
        Ok((!names.any(|n| n.starts_with("swarmd-") && n != "swarmd-0")).then_some(()))
    })
}
