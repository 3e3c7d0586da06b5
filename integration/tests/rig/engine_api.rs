//! The Engine API in front of a real engine, compared with dockerd in swarm mode.

use anyhow::{Result, anyhow, ensure};
use integration::{Cluster, Docker, Output, missing_keys};

use crate::support::{SOON, empty_cluster};

const QUICK: &str =
    "--no-resolve-image --stop-signal KILL --update-monitor 10ms --rollback-monitor 10ms";

#[test]
fn the_docker_command_cannot_tell_swarmd_from_dockerd() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(());
    };
    let node = cluster.add(&[]);
    let (ours, reader) = (cluster.docker(node), Docker(cluster.dir().join("ro.sock")));
    let sockets =
        [format!("--api={}", ours.0.display()), format!("--api={},read-only", reader.0.display())];
    cluster.start(node, &["run", "--standby", &sockets[0], &sockets[1]])?;
    ours.eventually("docker info -f '{{.Swarm.LocalNodeState}}'", "inactive")?;
    commands_agree(&cluster, &ours)?;

    // Networks also work in a second cluster that the same process creates.
    ours.ok("docker swarm init; docker network create -d overlay back")?;
    ours.ok(&format!(
        "docker service create -q {QUICK} --name db --network back busybox sleep 900"
    ))?;
    let ping = "docker exec $(docker ps -qf name=^db) ping -c1 tasks.db >/dev/null";
    ours.eventually(ping, "")?;
    ours.prints("docker network ls -f name=back --format '{{.Name}}'", "back")?;
    ours.refuses("docker run --network back busybox true", "network back not manually attachable")?;
    reader.prints("docker network ls -qf scope=local; docker info -f '{{.Containers}}'", "0")?;
    reader.refuses("docker network inspect bridge", "not found")?;
    check_engine_passthrough(&ours)?;
    raw_and_long_urls_reach_the_engine(&ours)?;
    check_no_connection_leak(&cluster, &ours)?;

    cluster.rig()?.kill_engine(1)?;
    ours.refuses("docker ps", "does not answer")?;
    ours.prints("docker service ls --format '{{.Name}}'", "db")
}

fn commands_agree(cluster: &Cluster, ours: &Docker) -> Result<()> {
    let rig = cluster.rig()?;
    let lines = include_str!("engine_api_commands.txt").lines();
    let lines: Vec<_> = lines.filter(|l| !l.is_empty() && !l.starts_with('#')).collect();
    let run = |docker: &Docker, address: String| -> Result<Vec<Output>> {
        let one = |line| docker.sh(&format!("ADDRESS={address} QUICK='{QUICK}'; {line}"));
        lines.iter().map(one).collect()
    };
    let (stock, address) = (rig.engine(2)?, rig.address(2));
    let (ours, theirs) = std::thread::scope(|scope| {
        let theirs = scope.spawn(|| run(&stock, address));
        (run(ours, rig.address(1)), theirs.join())
    });
    let pairs = theirs.map_err(|_| anyhow!("a panic"))??.into_iter().zip(ours?);
    let differing = lines.iter().zip(pairs).filter_map(|(line, (theirs, ours))| {
        Some(format!("{line}\n{}\n", difference(&theirs, &ours)?))
    });
    let report: String = differing.collect();
    ensure!(report.is_empty(), "{report}");
    Ok(())
}

fn difference(theirs: &Output, ours: &Output) -> Option<String> {
    let json = |output: &Output| serde_json::from_str(&output.out).ok();
    if theirs.code == ours.code {
        if let Some((theirs, ours)) = json(theirs).zip(json(ours)) {
            let missing = missing_keys(&theirs, &ours);
            return (!missing.is_empty()).then(|| format!("  missing: {missing:?}"));
        }
        if without_ids(&theirs.out).eq(without_ids(&ours.out)) {
            return None;
        }
    }
    Some(format!("  dockerd: {theirs:?}\n  swarmd:  {ours:?}"))
}

/// Splits a text into words, and masks those that have the length of an ID.
fn without_ids(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|w| !w.is_empty());
    words.map(|word| if [12, 25, 64].contains(&word.len()) { "ID" } else { word })
}

fn raw_and_long_urls_reach_the_engine(docker: &Docker) -> Result<()> {
    for padding in [String::new(), "x".repeat(500_000)] {
        for (filter, expected) in [
            (r#"{"name":["db"]}"#, 1),
            (r#"{"name":["<none>"]}"#, 0),
            (r#"{"network":["back"]}"#, 1),
        ] {
            let request = format!("GET /containers/json?a={padding}&filters={filter}");
            let (status, found) = docker.http(&request, "")?;
            let count = found.as_array().map(Vec::len);
            ensure!(count == Some(expected), "{filter}: {status} {found}");
        }
    }
    Ok(())
}

fn check_engine_passthrough(docker: &Docker) -> Result<()> {
    let events = docker.spawn("docker events --since 1")?;
    docker.prints("head -c 5000000 /dev/zero | docker run -i --rm busybox wc -c", "5000000")?;
    let done =
        docker.sh("docker exec $(docker ps -qf name=^db) sh -c 'echo a; echo b >&2; exit 5'")?;
    ensure!((done.code, &*done.out, &*done.err) == (5, "a\n", "b\n"), "{done:?}");
    docker.ok("printf 'FROM busybox\nENV A=1' | DOCKER_BUILDKIT=0 docker build -t built -")?;
    docker.prints("docker save built | docker load", "Loaded image: built:latest")?;
    docker.ok("docker volume create data; echo a | docker config create late -")?;
    events.wait_for("volume create data")?;
    events.wait_for("name=late").map(drop)
}

fn check_no_connection_leak(cluster: &Cluster, docker: &Docker) -> Result<()> {
    const CLIENTS: usize = 4;
    let pid = std::fs::read_to_string(cluster.node(0).state_dir.join("lock"))?;
    let pid = pid.trim();
    let open = || -> Result<usize> {
        Ok(cluster.rig()?.on(1, &["ls", &format!("/proc/{pid}/fd")])?.lines().count())
    };
    let before = open()?;
    for _ in 0..CLIENTS {
        let silent = "docker exec $(docker ps -qf name=^db) sh -c 'echo begun; sleep 900'";
        docker.spawn(silent)?.wait_for("begun")?;
        docker.spawn("docker events --since 1")?.wait_for("volume")?;
    }
    cluster.wait("their connections to close", SOON, |_| {
        Ok((open()? < before + CLIENTS).then_some(()))
    })
}
