//! Damaged and cloned state directories. The tests follow each error's hint as printed.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use integration::{Cluster, Role};

use crate::advice::{advice, join_again};
use crate::support::{SOON, processes, sleepers};

/// Starts a node that must exit with `code`, and returns its last log line.
fn refusal(cluster: &mut Cluster, node: usize, code: i32) -> anyhow::Result<String> {
    cluster.start(node, &["run"])?;
    let ended = cluster.ended(node, 3 * SOON)?;
    let output = cluster.node(node).log_tail(1);
    ensure!(ended.code() == Some(code), "{ended}: {output}");
    Ok(output)
}

fn create_services(cluster: &Cluster, count: usize) -> anyhow::Result<()> {
    for n in 0..count {
        let name = format!("--name=s{n}");
        cluster.ctl_ok(0, &["service", "create", "-d", &name, "--replicas=0", "busybox"])?;
    }
    Ok(())
}

/// Stops a manager and removes the last quarter of its raft log.
fn truncate_log(cluster: &mut Cluster, node: usize) -> anyhow::Result<()> {
    cluster.stop(node)?;
    let files = fs::read_dir(cluster.node(node).state_dir.join("raft/log"))?;
    let mut paths = files.flatten().map(|entry| entry.path());
    let path = paths.find(|path| path.extension().is_some_and(|e| e == "raftlog"));
    let file = fs::File::options().write(true).open(path.context("find the log")?)?;
    Ok(file.set_len(file.metadata()?.len() * 3 / 4)?)
}

#[test]
fn a_single_manager_accepts_a_truncated_log_only_on_request() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    create_services(&cluster, 20)?;
    truncate_log(&mut cluster, 0)?;
    let stderr = refusal(&mut cluster, 0, 5)?;
    assert!(stderr.contains("cut short") && !stderr.contains("join"), "{stderr}");
    assert_eq!(refusal(&mut cluster, 0, 5)?, stderr);
    let resume = advice("what is missing: `rm {}` and `swarmd run{}`");
    resume.printed_in(&stderr)?.run(&mut cluster, 0)?;
    assert!((1..20).contains(&cluster.list_services(0)?.len()));

    for (lost, give_up) in [
        ("raft/log", advice("give the cluster up: `swarmd leave --force` and `swarmd init`")),
        ("raft", advice("or give the cluster up: `swarmd leave --force` and `swarmd init`")),
    ] {
        cluster.stop(0)?;
        fs::remove_dir_all(cluster.node(0).state_dir.join(lost))?;
        let stderr = refusal(&mut cluster, 0, 5)?;
        give_up.printed_in(&stderr)?.run(&mut cluster, 0)?;
        assert_eq!(cluster.list_services(0)?, []);
    }
    Ok(())
}

#[test]
fn one_of_three_managers_gets_its_log_again() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    create_services(&cluster, 3)?;
    let id = cluster.row(0, 1)?.id;
    let again = || advice("`mv {} {}` and `swarmd run` make this one join again");
    truncate_log(&mut cluster, 1)?;
    let stderr = refusal(&mut cluster, 1, 5)?;
    again().printed_in(&stderr)?.run(&mut cluster, 1)?;
    cluster.wait_voters(0, 3)?;
    assert_eq!(cluster.row(1, 1)?.id, id);

    cluster.stop(1)?;
    fs::remove_file(cluster.node(1).state_dir.join("keys"))?;
    let stderr = refusal(&mut cluster, 1, 5)?;
    assert!(stderr.contains("keys is lost"), "{stderr}");
    again().printed_in(&stderr)?.run(&mut cluster, 1)?;
    cluster.wait_voters(0, 3)?;
    Ok(())
}

#[test]
fn a_manager_rebuilds_lost_metadata_and_init_does_not_overwrite_it() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    cluster.ctl_ok(0, &["cluster", "update", "--snapshot-interval=5"])?;
    create_services(&cluster, 7)?;
    let (ready, dir) = (cluster.ready(0)?, cluster.node(0).state_dir.clone());
    let [chain, key, root] =
        ["node.crt", "node.key", "root-ca.crt"].map(|name| format!("certificates/swarm-{name}"));
    let losses: [&[&str]; 4] = [
        &["cluster", "raft/member", "raft/end"],
        &[&key],
        &[&root],
        &["cluster", "state.json", &chain],
    ];
    for (lost, is_garbled) in losses.iter().flat_map(|lost| [(lost, false), (lost, true)]) {
        cluster.stop(0)?;
        for file in *lost {
            if is_garbled {
                fs::write(dir.join(file), "junk")?
            } else {
                fs::remove_file(dir.join(file))?
            }
        }
        let stderr = cluster.swarmd(0, &["init"])?.refused(1)?;
        let start = advice("start it with `swarmd run`,");
        start.printed_in(&stderr)?.run(&mut cluster, 0)?;
        assert_eq!(cluster.ready(0)?, ready, "{lost:?}");
        assert_eq!(cluster.list_services(0)?.len(), 7, "{lost:?}");
    }
    cluster.join(0, Role::Worker, &[])?;

    cluster.stop(0)?;
    fs::remove_file(dir.join("cluster"))?;
    fs::remove_dir_all(dir.join("certificates"))?;
    fs::remove_dir_all(dir.join("raft/log"))?;
    let stderr = cluster.swarmd(0, &["init"])?.refused(5)?;
    assert!(stderr.contains("move it away"), "{stderr}");
    fs::rename(&dir, dir.with_extension("old"))?;
    cluster.start(0, &["init"])?;
    cluster.ready(0).map(drop)
}

#[test]
fn hints_for_a_worker_with_lost_files_work() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(1, 1, &["--availability=drain"])?;
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=1m"])?;
    sleepers(&cluster, 0, "steady", 1)?;
    let (before, dir) = (processes(&cluster, "steady"), cluster.node(1).state_dir.clone());
    cluster.stop(1)?;
    fs::write(dir.join("state.json"), "junk")?;
    let no_engine = format!("--docker-host=unix://{}/none", dir.display());
    cluster.node_mut(1).flags = vec!["--executor".into(), "auto".into(), no_engine];
    let stderr = refusal(&mut cluster, 1, 2)?;
    let name = advice("name one with `swarmd run --manager HOST:PORT`").printed_in(&stderr)?;
    name.with(&[&cluster.node(0).endpoint()]).run(&mut cluster, 1)?;
    cluster.stop(1)?;
    cluster.resume(1)?;
    assert_eq!(processes(&cluster, "steady"), before);

    cluster.stop(1)?;
    cluster.node_mut(1).flags.clear();
    fs::remove_dir_all(dir.join("certificates"))?;
    let stderr = refusal(&mut cluster, 1, 1)?;
    let leave = advice("restore it, or leave with `swarmd leave`");
    leave.printed_in(&stderr)?.run(&mut cluster, 1)?;
    join_again(&mut cluster, 1)?;
    assert!(!processes(&cluster, "steady").contains(&before[0]));
    Ok(())
}

#[test]
fn a_cloned_worker_is_refused_and_the_original_keeps_its_session() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    let clone = cluster.add(&[]);
    let dirs = [1, clone].map(|node| cluster.node(node).state_dir.clone());
    cluster.stop(1)?;
    ensure!(Command::new("cp").arg("-a").args(dirs).status()?.success());
    cluster.resume(1)?;
    let stderr = refusal(&mut cluster, clone, 5)?;
    assert!(!cluster.node(1).logged().contains("session replaced"));
    assert!(cluster.node(0).logged().contains("refused a copy"));
    let leave = advice("leave here with `swarmd leave --force`");
    leave.printed_in(&stderr)?.run(&mut cluster, clone)?;
    join_again(&mut cluster, clone)?;
    let shown = cluster.ctl_ok(0, &["node", "inspect", "n2"])?;
    assert!(shown.contains("a copy of this node at 127."), "{shown}");
    assert_eq!(cluster.list_nodes(0)?.len(), 3);
    Ok(())
}
