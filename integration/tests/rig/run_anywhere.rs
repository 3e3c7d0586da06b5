//! `docker run` and compose on a follower's cluster socket: the scheduler places their containers.

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Engine, Role, rig_with_or_skip};

use crate::support::empty_cluster;

/// Lists the node of each container. Append `docker ps` flags to filter.
const NODES: &str = r#"docker ps --format '{{.Label "com.docker.swarm.node.name"}}'"#;

/// Creates a container without starting it, to save time.
const CREATE: &str = "docker create --network none";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn containers_are_placed_by_ports_resources_and_constraints() -> Result<()> {
    on_three_hosts(|_, view| check_placement(view))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn placed_containers_behave_like_local_ones() -> Result<()> {
    on_three_hosts(|cluster, view| check_lifecycle(cluster, view))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn images_are_pulled_everywhere_and_follow_their_containers() -> Result<()> {
    on_three_hosts(|cluster, view| images(cluster, view))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn containers_follow_their_volumes() -> Result<()> {
    on_three_hosts(|cluster, view| volumes(cluster, view))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_compose_project_spans_the_nodes() -> Result<()> {
    // Version 1 of Compose reads a field of images that Docker 28 no longer has.
    let hosts = rig_with_or_skip(&[Engine::System; 3])?.map(Cluster::on_rig);
    on_hosts(hosts.transpose()?, |cluster, view| compose(cluster, view))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_placed_container_stays_while_its_node_is_down() -> Result<()> {
    on_three_hosts(check_node_outage)
}

/// Runs a scenario on the cluster socket of the follower n2. The worker n3 has the label `size`.
fn on_three_hosts(scenario: impl FnOnce(&mut Cluster, &Docker) -> Result<()>) -> Result<()> {
    on_hosts(empty_cluster(3)?, scenario)
}

fn on_hosts(
    hosts: Option<Cluster>,
    scenario: impl FnOnce(&mut Cluster, &Docker) -> Result<()>,
) -> Result<()> {
    let Some(mut cluster) = hosts else {
        return Ok(());
    };
    let view = Docker(cluster.dir().join("view"));
    cluster.form(1, 0)?;
    let socket = format!("--api={},cluster", view.0.display());
    cluster.join(0, Role::Manager, &[&socket])?;
    cluster.join(0, Role::Worker, &[])?;
    cluster.wait_voters(0, 2)?;
    view.eventually("docker node ls | grep -c Ready", "3")?;
    // Retry, because the update conflicts if the node reports a new description at the same time.
    view.eventually("docker node update --label-add size=xxl n3", "n3")?;
    scenario(&mut cluster, &view)
}

/// Checks that a container created with these flags is placed on `node`.
fn check_node(view: &Docker, flags: &str, node: &str) -> Result<()> {
    let created = format!("$({CREATE} {flags} busybox true)");
    view.prints(&format!("docker inspect -f '{{{{.Node.Name}}}}' {created}"), node)
}

fn check_placement(view: &Docker) -> Result<()> {
    view.ok(&format!("for i in 1 2 3; do {CREATE} -p 8080:80 busybox true; done"))?;
    view.prints(&format!("{NODES} -a | sort"), "n1 n2 n3")?;
    view.refuses(
        &format!("{CREATE} -p 8080:80 busybox true"),
        "on 3 nodes); the container needs port 8080/tcp",
    )?;
    view.refuses(&format!("{CREATE} -m 9999g busybox true"), "insufficient resources")?;
    view.refuses(
        &format!("{CREATE} -e constraint:size=s busybox true"),
        "needs constraint:size=s",
    )?;
    check_node(view, "--name big -l tier=db -e constraint:size=xxl", "n3")?;
    check_node(view, "-l swarm.strategy=binpack -e constraint:size==~none", "n3")?;
    check_node(view, "-e 'constraint:node==/^n[23]$/' -e 'affinity:tier!=d*'", "n2")?;
    check_node(view, "--volumes-from big", "n3")?;
    view.refuses(&format!("{CREATE} --name big busybox true"), "on node n3")?;
    view.prints("docker ps -aq | wc -l; docker node ps -q n3", "7")?;
    view.ok("docker rm $(docker ps -aq)")?;
    view.prints("docker ps -aq", "")
}

fn check_lifecycle(cluster: &Cluster, view: &Docker) -> Result<()> {
    let events = view.spawn("docker events --since 1 -f container=job")?;
    let run = "docker run --rm -i --name job -e constraint:node==n3 busybox";
    let done = view.sh(&format!("echo in | {run} sh -c 'cat; env | grep constr; exit 3'"))?;
    ensure!((done.code, &*done.out) == (3, "in\n"), "{done:?}");
    view.prints(&format!("{run} echo again"), "again")?;
    events.wait_for("exitCode=3")?;
    view.ok("docker run -d --name web -e constraint:node==n3 -p 8080:80 busybox httpd -f")?;
    let port = format!("{}:8080", cluster.rig()?.address(3));
    view.prints("docker port web 80 | head -1", &port)?;
    view.ok("docker stop -t 0 web; docker rename web site")?;
    view.prints("docker ps -a --format '{{.Names}} {{.State}}'", "site exited")?;
    view.prints("docker start site; docker exec site echo up", "site up")?;
    // Removing the container directly on its engine also frees its name and port.
    cluster.rig()?.engine(3)?.ok("docker rm -f site")?;
    check_node(view, "--name site -e constraint:node==n3 -p 8080:80", "n3")?;
    view.prints("docker rm site", "site")
}

fn images(cluster: &Cluster, view: &Docker) -> Result<()> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    for host in 1..=3 {
        rig.on(host, &["python3", "-c", include_str!("registry.py")])?;
    }
    // Equal errors are reported once, and the containerd image store has its own wording.
    let mut with_containerd = 0;
    for host in 1..=3 {
        let store = rig.engine(host)?.ok("docker info -f '{{.DriverStatus}}'")?;
        with_containerd += usize::from(store.contains("io.containerd"));
    }
    let groups: &[&str] = match with_containerd {
        0 | 3 => &["(on 3 nodes)"],
        _ => &["(on 2 nodes)", "(on n"],
    };
    for nodes in groups {
        view.refuses("docker pull localhost:5000/app", nodes)?;
    }
    view.ok(&format!(
        r#"echo '{{"auths": {{"localhost:5000": {{"auth": "dXNlcjp3b3Jk"}}}}}}' >{dir}/config.json
           docker --config {dir} pull localhost:5000/app"#
    ))?;
    let count = "docker images -q localhost:5000/app | wc -l";
    (1..=3).try_for_each(|host| rig.engine(host)?.prints(count, "1"))?;
    view.prints(count, "1")?;
    view.ok("docker rmi localhost:5000/app")?;
    rig.engine(3)?.prints(count, "0")?;

    // Affinities see a locally built image immediately, and it is copied to nodes that need it.
    for version in ["one", "two"] {
        let file = format!("FROM busybox\\nCMD echo {version}");
        view.ok(&format!("printf '{file}' | DOCKER_BUILDKIT=0 docker build -qt own -"))?;
        if version == "one" {
            check_node(view, "-e affinity:image=own", "n2")?;
            check_node(view, "-e affinity:image!=own -e constraint:node!=n1", "n3")?;
        }
        view.prints("docker run --rm -e constraint:node==n1 own", version)?;
    }
    view.ok("docker rm $(docker ps -aq)").map(drop)
}

fn volumes(cluster: &Cluster, view: &Docker) -> Result<()> {
    view.prints("docker volume create --label a=b data; docker volume ls -q", "data data")?;
    let run = "docker run --rm --network none -v data:/d";
    view.ok(&format!("{run} -e constraint:node==n3 busybox touch /d/kept"))?;
    view.prints(&format!("{run} busybox ls /d"), "kept")?;
    view.refuses(&format!("{run} -e constraint:node==n1 busybox true"), "volume data (on n3)")?;
    let rig = cluster.rig()?;
    rig.engine(3)?.prints("docker volume ls -qf label=a=b", "data")?;
    rig.engine(2)?.prints("docker volume ls -q; docker volume create data", "data")?;
    view.refuses("docker volume rm data", "2 nodes have a volume data")?;
    view.prints("docker volume rm $(docker volume ls -q) | sort", "n2/data n3/data")
}

fn compose(cluster: &Cluster, view: &Docker) -> Result<()> {
    let dir = cluster.dir().display();
    std::fs::write(format!("{dir}/shop.yml"), include_str!("run_anywhere.yml"))?;
    let compose = |word: &str| format!("env WORD={word} docker-compose -p shop -f {dir}/shop.yml");
    let (one, two) = (compose("one"), compose("two"));
    view.ok(&format!("{one} up -d --scale web=3"))?;
    view.prints(&format!("{NODES} -f name=web | sort"), "n1 n2 n3")?;
    let (db, probe) = (format!("$({one} ps -q db)"), "$(docker ps -aqf name=probe)");
    view.prints(&format!("docker wait {probe}"), "7")?;
    let names = format!("{one} exec -T db nslookup -type=a web. | grep -c '^Name'");
    view.eventually(&names, "3")?;

    let followed = view.spawn(&format!("docker logs -f {db}"))?;
    followed.wait_for("db up")?;
    let terminal =
        format!("echo 'tty; exit 3' | script -qec \"docker exec -it {db} sh\" /dev/null");
    let done = view.sh(&terminal)?;
    ensure!(done.code == 3 && done.out.contains("/dev/pts/"), "{done:?}");
    view.ok(&format!("docker cp {dir}/shop.yml {db}:/; docker cp {db}:/shop.yml {dir}/back"))?;
    view.ok(&format!("cmp {dir}/shop.yml {dir}/back"))?;
    view.prints(&format!("docker stats --no-stream --format '{{{{.PIDs}}}}' {db}"), "1")?;

    // The new db needs the old one's node for its volume, and the port that the old one still
    // holds.
    let done = view.sh(&format!("{two} up --exit-code-from probe"))?;
    ensure!(done.code == 7, "{done:?}");
    view.prints(&format!("docker logs {probe} | tail -2"), "one two")?;
    view.ok(&format!("{two} down -v"))?;
    view.prints("docker ps -aq; docker volume ls -q; docker network ls -qf name=shop", "")
}

fn check_node_outage(cluster: &mut Cluster, view: &Docker) -> Result<()> {
    view.ok("docker run -d --name stays -e constraint:size=xxl busybox sleep 900")?;
    view.eventually("docker node update --label-rm size n3", "n3")?;
    cluster.ctl_ok(0, &["node", "drain", "n3"])?;
    cluster.kill(2)?;
    view.eventually("docker ps -a --format '{{.Names}} {{.Status}}'", "stays Node down")?;
    view.refuses("docker rm -f stays", "node n3 is down")?;
    view.refuses(&format!("{CREATE} -v data:/d busybox true"), "volume data may be on a node")?;
    cluster.start(2, &["run"])?;
    view.eventually("docker exec stays echo here", "here")
}
