//! Follows `docs/guides/migrate-from-swarm.md`: migration from Docker swarm mode, and rollback.

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Output, Role};

use crate::support::{SOON, empty_cluster};

/// Populates the source swarm. `web` serves its secret and its config. It also has a host-mode
/// port, because dockerd's routing mesh needs IPVS, which the kernel may lack.
const SWARM: &str = r#"
create="docker service create -d --no-resolve-image --stop-signal KILL"
docker network create -d overlay --attachable front
docker network create -d overlay --opt com.example.unknown=1 safe
printf 'open ' | docker secret create word -
printf 'a\000\377\n' | docker secret create unused -
printf sesame | docker config create site -
one=$(docker node ls -qf role=manager) two=$(docker node ls -qf role=worker)
docker node update --label-add disk=ssd $one
docker node update --label-add rack=7 $two
$create --name web --mode global --network front --config site \
    -p 80 -p mode=host,published=8080,target=80 \
    --secret source=word,target=/word,uid=7,mode=0400 \
    busybox sh -c 'mkdir /www; cat /word /site >/www/index.html; exec httpd -f -h /www'
$create --name db --network host --constraint node.labels.disk==ssd \
    --mount src=data,dst=/data busybox sh -c 'echo start >>/data/log; exec sleep 900'
$create --name vault --replicas 0 --network safe --constraint node.id==$one busybox true
$create --name once --mode replicated-job --replicas 0 busybox true
"#;

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_swarm_migrates_machine_by_machine_and_one_rolls_back() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    // Node 0 is on host 1, the swarm's worker. The swarm's manager migrates last.
    let (worker, manager) = (cluster.rig()?.engine(1)?, cluster.rig()?.engine(2)?);
    manager.ok("docker swarm init --advertise-addr 198.18.0.2")?;
    let join = manager.ok("docker swarm join-token worker | grep 'swarm join'")?;
    worker.ok(&join)?;
    let [first, last] = [&worker, &manager].map(|d| d.ok("docker info -f '{{.Name}}'"));
    let (first, last) = (first?, last?);
    manager.ok(SWARM)?;
    wait_served(&cluster, 1, 8080)?;
    // The import reads the secret from the task on this host.
    wait_served(&cluster, 2, 8080)?;

    manager.ok(&format!("docker node update --availability drain {first}"))?;
    worker.eventually("docker ps -q", "")?;
    worker.ok("docker swarm leave")?;
    let node = cluster.add(&["--hostname", &first]);
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    let ours = cluster.docker(node);
    check_import(&cluster, &manager, &ours)?;
    for (host, port) in [(1, 8080), (1, 30000), (2, 8080)] {
        wait_served(&cluster, host, port)?;
    }

    // Roll back while the swarm still has its manager.
    cluster.stop(node)?;
    cluster.swarmd(node, &["leave", "--force"])?.ok()?;
    worker.ok(&join)?;
    wait_served(&cluster, 1, 8080)?;
    worker.ok("docker swarm leave")?;
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    import(&cluster, &manager, &["--secrets", "web", "db"])?.ok()?;
    wait_served(&cluster, 1, 8080)?;

    manager.ok("docker swarm leave --force")?;
    cluster.join(node, Role::Worker, &["--hostname", &last])?;
    let log = "docker exec $(docker ps -qf name=^db) cat /data/log";
    manager.eventually(log, "start start")?;
    wait_served(&cluster, 2, 8080)?;

    // The import leaves no label behind. Every new cluster has this one.
    ours.prints("docker info -f '{{.Swarm.Cluster.Spec.Labels}}'", "map[swarmd.prune-images:on]")
}

fn check_import(cluster: &Cluster, swarm: &Docker, ours: &Docker) -> Result<()> {
    let expect = |flags: &[&str], code: i32, lines: &[&str]| {
        let done = import(cluster, swarm, flags)?;
        let is_all = lines.iter().all(|line| done.out.contains(line));
        ensure!(done.code == code && is_all, "{flags:?}: {done:?}");
        ensure!(!done.out.contains("unknown to"), "{done:?}");
        Ok(done.out)
    };
    let lacking = "cannot import service web: it needs secret word";
    expect(&["--dry-run"], 1, &[lacking, "would create service db"])?;
    let all = "for of in service secret config; do docker $of ls -q; done";
    ours.prints(all, "")?;
    let first = [
        "created service web",
        "cannot import secret unused: no task",
        "cannot import network safe: ",
        "cannot import service vault: it needs network safe",
        "skipped service once",
    ];
    expect(&["--secrets"], 1, &first)?;
    ours.ok("docker network create -d overlay safe")?;
    let rest = ["created secret unused", "is node.hostname=="];
    expect(&["--secrets-image", "busybox"], 0, &rest)?;
    swarm.prints("docker service ls -qf name=swarmctl", "")?;
    let again = expect(&[], 0, &["kept service web\n", "kept network front\n"])?;
    let is_idle = |line: &str| line.starts_with("kept ") || line.starts_with("skipped ");
    ensure!(again.lines().all(is_idle), "{again}");
    ensure!(again.matches("differs").count() == 1, "{again}");

    ours.prints("docker node inspect self -f '{{.Spec.Labels.rack}}'", "7")?;
    ours.ok("docker service create -d --no-resolve-image --name reader --secret unused \
        --restart-condition none busybox od -An -tx1 /run/secrets/unused")?;
    ours.eventually("docker service logs --raw reader", "61 00 ff 0a")?;
    let own = import(cluster, ours, &[])?.refused(1)?;
    ensure!(own.contains("belongs to this cluster"), "{own}");
    Ok(())
}

fn import(cluster: &Cluster, from: &Docker, flags: &[&str]) -> Result<Output> {
    let from = format!("--from=unix://{}", from.0.display());
    cluster.ctl(0, &[&["import", &from], flags].concat())
}

/// Waits until `web` responds to an external client on a host's port.
fn wait_served(cluster: &Cluster, host: usize, port: u16) -> Result<()> {
    let url = format!("http://{}:{port}/", cluster.rig()?.address(host));
    cluster.wait(&url, SOON, |cluster| {
        let line = ["timeout", "2", "busybox", "wget", "-qO-", &url];
        Ok((cluster.rig()?.client(&line)? == "open sesame").then_some(()))
    })
}
