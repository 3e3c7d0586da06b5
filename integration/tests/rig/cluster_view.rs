//! The Docker CLI manages containers on a third host through a follower's cluster socket.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Docker, Role};

use crate::support::{SOON, empty_cluster, service};

/// Prints `up`, then echoes everything that is appended to `/say`.
const ECHO: [&str; 3] = ["sh", "-c", "echo up; touch /say; exec tail -f /say"];

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn containers_of_other_nodes_behave_like_local_ones() -> Result<()> {
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    let [view, reader] = ["view", "reader"].map(|name| Docker(cluster.dir().join(name)));
    cluster.form(1, 0)?;
    let sockets = [
        format!("--api={},cluster", view.0.display()),
        format!("--api={},read-only", reader.0.display()),
    ];
    cluster.join(0, Role::Manager, &[&sockets[0], &sockets[1]])?;
    cluster.join(0, Role::Worker, &[])?;
    cluster.wait_voters(0, 2)?;
    let events = view.spawn("docker events --since 1 -f container=far")?;
    view.ok("docker network create -d overlay front")?;
    let quick = ["--update-monitor=10ms", "--restart-delay=10ms"];
    for (name, node) in [("far", "n3"), ("near", "n2")] {
        let place = format!("--constraint=node.hostname=={node}");
        let flags = [&quick[..], &["--network=front", &place]].concat();
        service(&cluster, 0, name, &flags, &ECHO)?;
    }
    check_inspection(&view)?;
    check_streams(&view, cluster.dir().display())?;
    for refused in ["ps", "logs far.1", "exec far.1 true", "kill far.1"] {
        reader.refuses(&format!("docker {refused}"), "read-only")?;
    }
    cluster.docker(0).prints("docker ps -q", "")?;
    check_no_connection_leak(&cluster, &view)?;

    view.refuses("docker rm -f far.1", "a task of service far")?;
    view.refuses("docker rename far.1 other", "not offered")?;
    for verb in ["kill", "stop -t 0", "restart -t 0"] {
        let id = view.ok("docker ps -qf name=far")?;
        view.prints(&format!("docker {verb} {id}"), &id)?;
        view.eventually(&format!("docker ps -qf name=far | grep -vc {id}"), "1")?;
        view.eventually(&format!("docker inspect -f '{{{{.State.Status}}}}' {id}"), "exited")?;
    }
    let seen = events.wait_for("exitCode=137")?;
    ensure!(seen.contains("container start") && !seen.contains("near"), "{seen}");

    // A client must be able to tell an interrupted stream from a complete one.
    let cut = view.spawn("docker exec far.1 sh -c 'echo begun; sleep 900'")?;
    cut.wait_for("begun")?;
    cluster.kill(2)?;
    cut.wait_for("cut off")?;
    view.eventually("docker ps -f status=dead --format '{{.Status}}'", "Node down")?;
    view.prints("docker inspect -f '{{.Node.Error}}' far.1", "node n3 is down")?;
    view.refuses("docker top far.1", "node n3 is down")
}

fn check_inspection(view: &Docker) -> Result<()> {
    let rows = r#"'{{.Label "com.docker.swarm.node.name"}} {{.Networks}} {{.State}}'"#;
    let expected = "n2 front running n3 front running";
    view.prints(&format!("docker ps --format {rows} | sort"), expected)?;
    let shown = "'{{.Node.Name}} {{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}} \
                 {{len .Image}}'";
    let inspect = format!("docker inspect -f {shown} $(docker ps -qf node=n3) near.1");
    view.prints(&inspect, "n3 front 71 n2 front 71")?;
    view.prints("docker top far.1 | grep -c 'tail -f /say'", "1")?;
    view.prints("docker stats --no-stream --format '{{.PIDs}}'", "1 1")?;
    view.prints("docker info | grep -c 'Running: 2$\\|Node n.: '", "4")?;
    view.prints("docker run --rm busybox echo here", "here")?;
    view.refuses("docker top nobody", "No such container")
}

fn check_streams(view: &Docker, dir: impl std::fmt::Display) -> Result<()> {
    let followed = view.spawn("docker logs -f far.1")?;
    let attached = view.spawn("docker attach --no-stdin --sig-proxy=false far.1")?;
    followed.wait_for("up")?;
    let done = view.sh("docker exec far.1 sh -c 'echo a; echo b >&2; exit 5'")?;
    let output = (done.code, &*done.out, &*done.err);
    ensure!(output == (5, "a\n", "b\n"), "{done:?}");
    view.ok(&format!(
        "cd {dir}; head -c 3000000 /dev/urandom >sent; docker cp sent far.1:/big
         docker cp far.1:/big copied; cmp sent copied
         docker exec -i far.1 cat <sent | cmp sent -"
    ))?;
    view.refuses("docker cp far.1:/nothing -", "/nothing")?;
    let terminal = "echo 'tty; exit 3' | script -qec 'docker exec -it far.1 sh' /dev/null";
    let done = view.sh(terminal)?;
    ensure!(done.code == 3 && done.out.contains("/dev/pts/"), "{done:?}");
    let _talker = view.spawn("docker exec far.1 sh -c 'while sleep 1; do echo hi >>/say; done'")?;
    followed.wait_for("hi")?;
    attached.wait_for("hi").map(drop)
}

/// Counts the file descriptors of the third node, which holds one for each request.
fn check_no_connection_leak(cluster: &Cluster, view: &Docker) -> Result<()> {
    const CLIENTS: usize = 3;
    let pid = std::fs::read_to_string(cluster.node(2).state_dir.join("lock"))?;
    let files = format!("/proc/{}/fd", pid.trim());
    let open = || -> Result<usize> { Ok(cluster.rig()?.on(3, &["ls", &files])?.lines().count()) };
    let before = open()?;
    let (mut commands, mut stalled) = (Vec::new(), Vec::new());
    for _ in 0..CLIENTS {
        for line in ["exec far.1 sh -c 'echo up; sleep 900'", "logs -f far.1"] {
            commands.push(view.spawn(&format!("docker {line}"))?);
        }
        stalled.push(stall(view)?);
    }
    commands.iter().try_for_each(|c| c.wait_for("up").map(drop))?;
    ensure!(open()? >= before + 2 * CLIENTS, "the count sees no connections");
    view.prints("docker exec far.1 echo free", "free")?;
    // The engine keeps a container locked until an upload has ended.
    let mut upload = UnixStream::connect(&view.0)?;
    let head = "PUT /containers/far.1/archive?path=/ HTTP/1.1\r\nHost: docker\r\n";
    write!(upload, "{head}Content-Length: 9999\r\n\r\nhalf")?;
    upload.shutdown(Shutdown::Write)?;
    upload.set_read_timeout(Some(SOON))?;
    upload.read_to_end(&mut Vec::new())?;
    view.prints("docker exec far.1 echo free", "free")?;
    drop((commands, stalled));
    cluster.wait("their connections to close", SOON, |_| {
        Ok((open()? < before + CLIENTS).then_some(()))
    })
}

/// Opens an exec stream and stops reading. The command writes far more than the buffers hold.
fn stall(view: &Docker) -> Result<UnixStream> {
    let command = r#"{"AttachStdout": true, "Cmd": ["head", "-c", "50000000", "/dev/zero"]}"#;
    let (_, created) = view.http("POST /containers/far.1/exec", command)?;
    let id = created["Id"].as_str().with_context(|| created.to_string())?;
    let mut stream = UnixStream::connect(&view.0)?;
    stream.set_read_timeout(Some(SOON))?;
    write!(
        stream,
        "POST /exec/{id}/start HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\
         Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{{}}"
    )?;
    stream.read_exact(&mut [0; 4096])?;
    Ok(stream)
}
