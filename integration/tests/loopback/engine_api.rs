//! The Docker CLI against the sockets of the leader, followers and workers.

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Role};

use crate::advice::advice;
use crate::support::SOON;

/// Skips the five seconds for which the Docker CLI monitors new tasks.
const CREATE: &str =
    "docker service create --no-resolve-image --update-monitor 10ms --rollback-monitor 10ms";

const STATE: &str = "docker info -f '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'";

const STACK: &str = "
services:
  web:
    image: nginx
    ports: ['8080:80']
    networks: [front]
    secrets: [password]
    configs: [site]
    deploy:
      replicas: 2
      labels: [swarm.cronjob.enable=true, swarm.priority=5]
      update_config: {monitor: 10ms}
networks:
  front: {attachable: true}
secrets:
  password: {file: stack.yml}
configs:
  site: {file: stack.yml}
";

fn cluster(executor: &str, managers: usize, workers: usize) -> Result<Option<Cluster>> {
    if !Docker::is_installed()? {
        return Ok(None);
    }
    let mut cluster = Cluster::loopback(executor)?;
    if managers > 0 {
        cluster.form(managers, workers)?;
    }
    Ok(Some(cluster))
}

#[test]
#[ignore = "soak: waits for updates across a change of leader"]
fn waiting_commands_and_logs_go_through_a_follower_and_outlast_the_leader() -> Result<()> {
    let Some(mut cluster) = cluster("process", 3, 0)? else {
        return Ok(());
    };
    let leader = cluster.leader(0)?;
    let follower = (leader + 1) % 3;
    let (docker, host) = (cluster.docker(follower), &cluster.node(follower).name);
    docker.eventually(
        "docker node ls --format '{{.ManagerStatus}} {{.TLSStatus}}' | sort",
        "Leader Ready Reachable Ready Reachable Ready",
    )?;
    let task = "busybox sh -c 'echo out$N; echo err$N >&2; exec sleep 900'";
    docker.ok(&format!("{CREATE} --name web -e N=1 --constraint node.hostname=={host} {task}"))?;
    docker.eventually("docker service logs --raw web 2>&1 >/dev/null", "err1")?;
    docker.prints(
        "docker service logs --no-task-ids $(docker service ps -q web)",
        &format!("web.1@{host} | out1"),
    )?;
    docker.prints(
        "docker service logs --tail 0 web; docker service logs --since 2999-01-01 web",
        "",
    )?;
    let create = "docker service create -d --no-resolve-image --name short";
    let last = "busybox sh -c 'sleep 3; echo last; sleep $T'";
    let follow = "timeout 60 docker service logs -f --raw short";
    docker.ok(&format!("{create} --mode replicated-job -e T=0 {last}"))?;
    docker.prints(&format!("{follow} && docker service rm short"), "last short")?;
    docker.ok(&format!("{create} -e T=900 {last}"))?;
    let followed = docker.spawn(&format!("sh -c '{follow} && echo over'"))?;
    followed.wait_for("last")?;
    docker.ok("docker service rm short")?;
    followed.wait_for("over")?;
    let logs = docker.spawn("docker service logs -ft web")?;
    logs.wait_for("out1")?;
    let events = docker.spawn("docker events --since 0 -f service=web")?;
    events.wait_for("service create")?;
    let waiting =
        docker.spawn(&format!("{CREATE} --name late --constraint node.labels.a==b {task}"))?;
    waiting.wait_for("no suitable node")?;

    cluster.kill(leader)?;
    docker
        .eventually("docker node update --label-add a=b $(docker info -f '{{.Name}}') >&2", "")?;
    waiting.wait_for("converged")?;
    docker.ok("docker service update --env-add N=2 web")?;
    let output = logs.wait_for("out2")?;
    ensure!(output.matches("out1").count() == 1, "{output}");
    events.wait_for("updatestate.new=completed, updatestate.old=updating")?;
    docker.ok("docker service rollback web")?;
    docker.prints("docker inspect -f '{{.Spec.TaskTemplate.ContainerSpec.Env}}' web", "[N=1]")?;
    docker.ok("docker service create --mode replicated-job --replicas 3 busybox true")?;
    docker.prints(
        "docker service ls -f mode=replicated-job --format '{{.Replicas}}'",
        "0/3 (3/3 completed)",
    )
}

#[test]
fn a_stack_that_is_deployed_again_or_written_back_keeps_its_tasks() -> Result<()> {
    let Some(cluster) = cluster("sim", 1, 0)? else {
        return Ok(());
    };
    let (docker, file) = (cluster.docker(0), cluster.dir().join("stack.yml"));
    std::fs::write(&file, STACK)?;
    let deploy = format!("docker stack deploy --detach=false -c {} shop", file.display());
    docker.ok(&deploy)?;
    let tasks = docker.ok("docker stack ps -q shop")?;
    docker.ok(&format!("{deploy}; docker service update --label-add a=b shop_web; {deploy}"))?;
    docker.prints("docker stack ps -q shop", &tasks)?;
    docker.prints(
        "docker service ls -f label=swarm.cronjob.enable --format '{{.Replicas}} {{.Ports}}'",
        "2/2 *:8080->80/tcp",
    )?;
    docker
        .prints("docker service inspect --pretty shop_web | grep priority", "swarm.priority=5")?;
    docker.refuses("docker secret rm shop_password", "in use")?;
    docker.refuses("docker network rm shop_front", "in use by service shop_web")?;
    docker.ok("docker stack rm --detach=false shop")?;
    docker.prints(
        "for kind in service secret config network; do docker $kind ls -qf name=shop; done",
        "",
    )
}

#[test]
fn a_socket_controls_the_cluster_only_on_a_manager() -> Result<()> {
    let Some(cluster) = cluster("sim", 1, 1)? else {
        return Ok(());
    };
    let (manager, worker, name) = (cluster.docker(0), cluster.docker(1), &cluster.node(1).name);
    let has_no_rights = || {
        worker.eventually(STATE, "active false")?;
        [
            "node ls",
            "secret ls",
            "swarm join-token manager",
            "network create -d overlay a",
            "service create -d a",
        ]
        .iter()
        .try_for_each(|line| worker.refuses(&format!("docker {line}"), &cluster.node(0).endpoint()))
    };
    has_no_rights()?;
    manager.refuses(&format!("docker node rm {name}"), "is not down")?;
    worker.refuses("docker swarm leave", "--standby")?;
    manager.eventually(&format!("docker node promote {name} >&2"), "")?;
    worker.eventually("docker swarm join-token -q worker", &cluster.token(0, Role::Worker)?)?;
    cluster.wait_voters(0, 2)?;
    manager.eventually(&format!("docker node demote {name} >&2"), "")?;
    has_no_rights()
}

pub(crate) fn standby(cluster: &mut Cluster) -> Result<Docker> {
    let node = cluster.add(&[]);
    let metrics = format!("--metrics-addr={}:9323", cluster.node(node).address);
    cluster.start(node, &["run", "--standby", &metrics])?;
    cluster.docker(node).eventually(STATE, "inactive false")?;
    Ok(cluster.docker(node))
}

#[test]
fn a_locked_daemon_says_so_and_is_unlocked_or_leaves() -> Result<()> {
    let Some(mut cluster) = cluster("sim", 0, 0)? else {
        return Ok(());
    };
    let docker = standby(&mut cluster)?;
    let output = docker.ok("docker swarm init --autolock")?;
    let old = docker.ok("docker swarm unlock-key -q")?;
    let new = docker.ok("docker swarm unlock-key -q --rotate")?;
    ensure!(output.contains(old.trim()) && old.starts_with("SWMKEY-1-") && old != new);
    let unlock = |key: &str| format!("echo {} | docker swarm unlock", key.trim());
    let restart = |cluster: &mut Cluster| {
        cluster.kill(0)?;
        cluster.start(0, &["run", "--standby"])?;
        docker.eventually(STATE, "locked false")
    };
    restart(&mut cluster)?;
    let locked = docker.sh("docker node ls")?.refused(1)?;
    docker.refuses(&unlock(&old), "not the unlock key")?;
    let key = cluster.dir().join("key");
    std::fs::write(&key, &new)?;
    let give = advice("the key with `docker swarm unlock`").printed_in(&locked)?;
    give.with(&[&format!("<{}", key.display())]).run(&mut cluster, 0)?;
    docker.ok("docker node ls")?;
    docker.ok("docker swarm init --force-new-cluster")?;
    restart(&mut cluster)?;
    docker.refuses("docker swarm leave", "needs to be unlocked")?;
    docker.ok("docker swarm leave --force && docker swarm init")?;
    ensure!(docker.ok("docker swarm update --autolock=true")?.contains("SWMKEY-1-"));
    Ok(())
}

#[test]
#[ignore = "soak: creates ten clusters"]
fn a_standby_daemon_inits_and_leaves_repeatedly_and_rejects_bad_flags() -> Result<()> {
    let Some(mut cluster) = cluster("process", 0, 0)? else {
        return Ok(());
    };
    let docker = standby(&mut cluster)?;
    for (line, reason) in [
        ("init --data-path-port 50000", "DataPathPort"),
        ("init --cert-expiry 1s", "expiry"),
        ("init --default-addr-pool 10.9.0.0/28", "no room"),
        ("leave", "not part of a swarm"),
    ] {
        docker.refuses(&format!("docker swarm {line}"), reason)?;
    }
    for _ in 0..10 {
        docker
            .ok("docker swarm init; echo a | docker secret create same -; docker swarm leave -f")?;
    }
    docker.ok("docker swarm init --default-addr-pool 10.9.0.0/16 --task-history-limit 2 \
         --availability drain --data-path-port 5000")?;
    docker.prints("docker info | grep -o 'Path Port.*'", "Path Port: 5000")?;
    docker.refuses("docker swarm init", "already part of a swarm")?;
    docker.refuses("docker swarm leave", "--force")?;
    docker.ok("docker network create -d overlay a; docker swarm init --force-new-cluster")?;
    docker.prints("docker network inspect a | grep -c '\"10.9.*/24'", "1")?;
    docker.prints("docker info | grep -o 'Retention Limit.*'", "Retention Limit: 2")?;
    docker.prints("docker node ls --format '{{.Availability}}'", "Drain")?;
    ensure!(!cluster.node(0).stdout_text().contains("SWMTKN"), "a token is in the daemon's output");
    ensure!(cluster.stop(0)?.success());
    Ok(())
}

#[test]
fn a_daemon_on_standby_listens_on_an_interface() -> Result<()> {
    let Some(mut cluster) = cluster("sim", 0, 0)? else {
        return Ok(());
    };
    let (docker, reserved) = (standby(&mut cluster)?, crate::support::reserve_port()?);
    let port = reserved.local_addr()?.port();
    let init = format!("docker swarm init --advertise-addr 127.0.0.1:{port} --listen-addr");
    docker.refuses(&format!("{init} absent0"), "names no network interface")?;
    docker.ok(&format!("{init} lo:{port}"))?;
    std::net::TcpStream::connect(("127.0.0.1", port))?;
    Ok(())
}

#[test]
fn a_join_waits_for_a_manager_that_restarts() -> Result<()> {
    let Some(mut cluster) = cluster("sim", 1, 0)? else {
        return Ok(());
    };
    let (manager, docker) = (cluster.docker(0), standby(&mut cluster)?);
    let join = manager.ok("docker swarm join-token worker | grep SWMTKN")?;
    cluster.stop(0)?;
    let joining = docker.spawn(&join)?;
    cluster.wait("the first attempt to fail", SOON, |cluster| {
        let log = cluster.node(1).log_tail(20);
        Ok(log.contains("trying again").then_some(()))
    })?;
    cluster.resume(0)?;
    joining.wait_for("This node joined a swarm").map(drop)
}

#[test]
fn a_daemon_on_standby_joins_and_outlives_its_removal() -> Result<()> {
    let Some(mut cluster) = cluster("sim", 1, 0)? else {
        return Ok(());
    };
    let (manager, docker) = (cluster.docker(0), standby(&mut cluster)?);
    let join = |role: &str| manager.ok(&format!("docker swarm join-token {role} | grep SWMTKN"));
    let outdated = join("worker")?;
    let current = join("--rotate worker")?;
    docker.refuses(&outdated, "token")?;
    docker.prints(&current, "This node joined a swarm as a worker.")?;
    cluster.stop(1)?;
    cluster.start(1, &["run", "--standby"])?;
    cluster.ready(1)?;
    manager.ok(&format!("docker node rm -f {}", cluster.node(1).name))?;
    docker.eventually(STATE, "error false")?;
    docker.ok("docker swarm leave")?;
    docker.prints(&join("manager")?, "This node joined a swarm as a manager.")?;
    cluster.wait("two nodes", SOON, |c| Ok((c.list_nodes(1)?.len() == 2).then_some(())))
}
