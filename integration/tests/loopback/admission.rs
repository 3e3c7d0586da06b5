//! Node admission and its error messages. A rejected join leaves no state behind.

use std::io::Write;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use integration::{Cluster, Role};

use crate::support::SOON;

/// A join that mistakes a rejection for a transient error retries for at least this long.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);

/// Attempts a join that must fail, and returns the last line of the error.
fn refused(cluster: &Cluster, node: usize, token: &str, addr: &str) -> anyhow::Result<String> {
    let start = Instant::now();
    let stderr = cluster.swarmd(node, &["join", "--token", token, addr])?.refused(1)?;
    anyhow::ensure!(start.elapsed() < ANSWER_TIME_MAX, "after {:?}: {stderr}", start.elapsed());
    let last = stderr.lines().last().unwrap_or_default().to_owned();
    eprintln!("{last}");
    Ok(last)
}

#[test]
fn wrong_tokens_are_refused_and_the_right_one_works_afterwards() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let mut other = Cluster::loopback("sim")?;
    other.form(1, 0)?;
    let joiner = cluster.add(&[]);
    let seed = cluster.node(0).endpoint();
    let token = cluster.token(0, Role::Worker)?;

    let foreign = other.token(0, Role::Worker)?;
    let stderr = refused(&cluster, joiner, &foreign, &seed)?;
    assert!(stderr.contains("token"), "{stderr}");

    for damaged in [&token[..token.len() - 3], "SWMTKN-1-x-y", "secret", ""] {
        let stderr = refused(&cluster, joiner, damaged, &seed)?;
        assert!(stderr.contains("token"), "{damaged:?}: {stderr}");
    }

    cluster.ctl_ok(0, &["join-token", "--rotate", "-q", "worker"])?;
    let stderr = refused(&cluster, joiner, &token, &seed)?;
    assert!(stderr.contains("token"), "{stderr}");
    assert_eq!(cluster.list_nodes(0)?.len(), 1, "a refused node was left behind");

    let token = cluster.token(0, Role::Worker)?;
    cluster.start(joiner, &["join", "--token", &token, &seed])?;
    cluster.ready(joiner)?;
    assert_eq!(cluster.list_nodes(0)?.len(), 2);
    Ok(())
}

#[test]
fn addresses_without_a_manager_are_named_in_the_refusal() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    let joiner = cluster.add(&[]);
    let token = cluster.token(0, Role::Worker)?;

    let nobody = format!("{}:9", cluster.node(0).address);
    let stderr = refused(&cluster, joiner, &token, &nobody)?;
    assert!(stderr.contains(&nobody), "{stderr}");

    let worker = cluster.node(1).endpoint();
    let stderr = refused(&cluster, joiner, &token, &worker)?;
    assert!(stderr.contains(&worker), "{stderr}");

    // This server speaks a different protocol.
    let listener = TcpListener::bind((cluster.node(0).address.as_str(), 0))?;
    let web = listener.local_addr()?.to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = stream;
            drop(stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
        }
    });
    let stderr = refused(&cluster, joiner, &token, &web)?;
    assert!(stderr.contains(&web), "{stderr}");

    let stderr = refused(&cluster, joiner, &token, "no.such.host.invalid:2377")?;
    assert!(stderr.contains("no.such.host.invalid"), "{stderr}");
    Ok(())
}

#[test]
fn init_reports_a_port_in_use() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let endpoint = cluster.node(node).endpoint();
    let _taken = TcpListener::bind(&endpoint)?;
    let stderr = cluster.swarmd(node, &["init"])?.refused(1)?;
    assert!(stderr.contains(&endpoint) && stderr.contains("in use"), "{stderr}");
    Ok(())
}

#[test]
fn a_state_directory_serves_one_process_of_one_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    let holder = cluster.pid(0)?.to_string();
    let stderr = cluster.swarmd(0, &["run"])?.refused(1)?;
    assert!(stderr.contains("in use") && stderr.contains(&holder), "{stderr}");

    cluster.stop(1)?;
    let stderr = cluster.swarmd(1, &["init"])?.refused(1)?;
    assert!(stderr.contains("already belongs to cluster"), "{stderr}");
    let (token, seed) = (cluster.token(0, Role::Manager)?, cluster.node(0).endpoint());
    let stderr = cluster.swarmd(1, &["join", "--token", &token, &seed])?.refused(1)?;
    assert!(stderr.contains("already belongs to cluster"), "{stderr}");
    // The rejected commands have not damaged the node.
    cluster.resume(1)?;
    cluster.wait("the worker to be ready", SOON, |cluster| {
        Ok((cluster.row(0, 1)?.status == "Ready").then_some(()))
    })
}

#[test]
fn a_directory_of_no_cluster_or_of_a_newer_release_is_not_started() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let empty = cluster.add(&[]);
    let stderr = cluster.swarmd(empty, &["run"])?.refused(1)?;
    assert!(stderr.contains("belongs to no cluster"), "{stderr}");

    cluster.start(empty, &["init"])?;
    cluster.ready(empty)?;
    cluster.stop(empty)?;
    let version = cluster.node(empty).state_dir.join("VERSION");
    let kept = std::fs::read(&version)?;
    std::fs::write(&version, "99\n")?;
    let stderr = cluster.swarmd(empty, &["run"])?.refused(1)?;
    assert!(stderr.contains("99") && stderr.contains("newer"), "{stderr}");
    std::fs::write(&version, kept)?;
    cluster.resume(empty)
}

#[test]
fn invalid_flags_are_usage_errors() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let lines: [&[&str]; 5] = [
        &["init", "--availability", "sometimes"],
        &["init", "--label", "novalue"],
        &["init", "--no-such-flag"],
        &["join", "--token", "x", "host:0"],
        &["join"],
    ];
    for line in lines {
        let stderr = cluster.swarmd(node, line)?.refused(2)?;
        assert!(stderr.starts_with("error:"), "{line:?}: {stderr}");
    }
    Ok(())
}
