//! Nodes that leave or are removed: their exit codes, and the cleanup of their tasks.

use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use integration::{Cluster, Problems, Role, expect_problems};

use crate::advice::{advice, join_again};
use crate::support::{SOON, processes, sleepers};

/// Exit code of a node that was removed from its cluster.
const REMOVED: i32 = 4;

/// Returns the number of task processes of `steady` on a node.
fn task_count(cluster: &Cluster, node: usize) -> usize {
    let name = &cluster.node(node).name;
    let all = processes(cluster, "steady");
    all.iter().filter(|task| task.node == *name).count()
}

#[test]
fn a_removed_node_stops_its_tasks_and_exits_with_code_4() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    sleepers(&cluster, 0, "steady", 4)?;
    assert_eq!(task_count(&cluster, 1), 2);
    let worker = cluster.row(0, 1)?.id;
    cluster.ctl_ok(0, &["node", "rm", "--force", &worker])?;
    let ended = cluster.ended(1, SOON)?;
    assert_eq!(ended.code(), Some(REMOVED), "{}", cluster.node(1).log_tail(5));
    let log = cluster.node(1).log_tail(1);
    assert!(
        log.starts_with("swarmd: this node was removed from its cluster, and its tasks were")
            && log.contains("swarmd leave"),
        "{log}"
    );
    assert_eq!(task_count(&cluster, 1), 0, "tasks of a removed node run on");
    cluster.wait("the tasks to run elsewhere", SOON, |cluster| {
        Ok((task_count(cluster, 0) == 4).then_some(()))
    })?;
    // A restart fails with the same exit code.
    let again = cluster.swarmd(1, &["run"])?.refused(REMOVED)?;
    let leave = advice("`swarmd leave` makes it forget it");
    leave.printed_in(&again)?.run(&mut cluster, 1)?;
    join_again(&mut cluster, 1)?;
    let unit = include_str!("../../../packaging/swarmd.service");
    assert!(unit.contains(&format!("RestartPreventExitStatus=2 {REMOVED} ")));
    Ok(())
}

#[test]
fn a_stopped_node_that_leaves_ends_its_tasks() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    sleepers(&cluster, 0, "steady", 4)?;
    cluster.stop(1)?;
    assert_eq!(task_count(&cluster, 1), 2, "tasks outlive the daemon");
    let output = cluster.swarmd(1, &["leave"])?.ok()?;
    assert!(output.contains("2 tasks were stopped and removed"), "{output}");
    assert_eq!(task_count(&cluster, 1), 0);
    // After leaving, both `leave` and `run` fail.
    let output = cluster.swarmd(1, &["leave"])?.refused(1)?;
    assert!(output.contains("belongs to no cluster"), "{output}");
    let output = cluster.swarmd(1, &["run"])?.refused(1)?;
    assert!(output.contains("swarmd init") && output.contains("swarmd join"), "{output}");
    Ok(())
}

#[test]
fn a_node_whose_port_is_taken_is_refused_before_it_is_in_the_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let joiner = cluster.add(&[]);
    let seed = cluster.node(0).endpoint();
    let endpoint = cluster.node(joiner).endpoint();
    let taken = TcpListener::bind(&endpoint)?;
    for role in [Role::Worker, Role::Manager] {
        let token = cluster.token(0, role)?;
        let output = cluster.swarmd(joiner, &["join", "--token", &token, &seed])?;
        let output = output.refused(1)?;
        assert!(output.contains(&endpoint) && output.contains("in use"), "{output}");
        assert_eq!(cluster.list_nodes(0)?.len(), 1, "{role:?}: it was left behind");
    }
    drop(taken);
    let token = cluster.token(0, Role::Manager)?;
    cluster.start(joiner, &["join", "--token", &token, &seed])?;
    cluster.ready(joiner)?;
    assert_eq!(cluster.list_nodes(0)?.len(), 2);
    Ok(())
}

#[test]
fn a_new_manager_is_ready_only_when_it_votes() -> anyhow::Result<()> {
    expect_problems(&[Problems::Nodes]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    for voters in 2..=5 {
        let start = Instant::now();
        let joined = cluster.join(0, Role::Manager, &[])?;
        eprintln!("joined and voting after {:?}", start.elapsed());
        // Both the leader and the new manager count it as a voter immediately.
        assert_eq!(cluster.voters(0)?, voters);
        assert_eq!(cluster.voters(joined)?, voters);
    }
    Ok(())
}

#[test]
fn a_manager_that_the_others_cannot_reach_says_so_while_it_waits() -> anyhow::Result<()> {
    expect_problems(&[Problems::Nodes]);
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (token, seed) = (cluster.token(0, Role::Manager)?, cluster.node(0).endpoint());
    let joiner = cluster.add(&[]);
    let nobody = format!("{}:9", cluster.node(joiner).address);
    cluster.node_mut(joiner).flags = vec!["--advertise-addr".into(), nobody.clone()];
    cluster.start(joiner, &["join", "--token", &token, &seed])?;
    cluster.wait("it to say what it waits for", SOON, |cluster| {
        let log = cluster.node(joiner).log_tail(20);
        let output = log.contains("not ready yet") && log.contains(&nobody);
        Ok((output && log.contains("--advertise-addr")).then_some(()))
    })?;
    assert_eq!(cluster.node(joiner).stdout_text(), "", "it is not ready");
    // The reachable manager keeps serving.
    cluster.ctl_ok(0, &["node", "ls"]).map(drop)
}

fn mode(path: &Path) -> anyhow::Result<u32> {
    let meta = path.metadata().with_context(|| path.display().to_string())?;
    Ok(meta.permissions().mode() & 0o777)
}

#[test]
fn the_files_of_a_detached_node_are_private() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let node = cluster.add(&[]);
    // A detached node must not inherit the caller's file descriptors, such as a lock.
    let lock = cluster.dir().join("callers-lock");
    let flags = nix::fcntl::OFlag::O_CREAT | nix::fcntl::OFlag::O_RDWR;
    let _held = nix::fcntl::open(&lock, flags, nix::sys::stat::Mode::S_IRUSR)?;
    let output = cluster.swarmd(node, &["init", "--detach"])?.ok()?;
    assert!(output.lines().any(|line| line.starts_with("node ready")), "{output}");
    let dir = cluster.node(node).state_dir.clone();
    let pid: i32 = std::fs::read_to_string(dir.join("lock"))?.trim().parse()?;
    for open in std::fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
        assert_ne!(std::fs::read_link(open.path()).ok(), Some(lock.clone()));
    }
    assert_eq!(mode(&dir)?, 0o700);
    assert_eq!(mode(&dir.join("swarmd.log"))?, 0o600);
    // A second daemon on the same directory prints one error, with the PID of the first.
    let second = cluster.swarmd(node, &["run", "--detach"])?.refused(1)?;
    assert!(second.contains("in use by process") && second.lines().count() == 1, "{second}");
    stop_detached(&cluster, node)
}

/// Stops a detached node if it is running.
fn stop_detached(cluster: &Cluster, node: usize) -> anyhow::Result<()> {
    let lock = cluster.node(node).state_dir.join("lock");
    let pid: i32 = std::fs::read_to_string(lock)?.trim().parse()?;
    integration::signal(pid, nix::sys::signal::Signal::SIGTERM);
    cluster.wait("it to stop", Duration::from_secs(11), |_| {
        Ok((!Path::new(&format!("/proc/{pid}")).exists()).then_some(()))
    })
}

#[test]
fn managers_are_started_in_the_background_one_after_the_other() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    cluster.stop(0)?;
    cluster.stop(1)?;
    // The first manager has no quorum. The command reports that and returns, so that the caller can
    // start the next one.
    cluster.start(0, &["run", "--detach"])?;
    let first = cluster.ended(0, SOON);
    let output = cluster.node(0).stdout_text();
    let second = cluster.swarmd(1, &["run", "--detach"]);
    let formed = cluster.wait_voters(0, 2);
    stop_detached(&cluster, 1)?;
    stop_detached(&cluster, 0)?;
    assert!(first?.success());
    assert!(
        output.starts_with("not ready yet: no leader is known") && output.contains("background"),
        "{output}"
    );
    second?.ok()?;
    formed
}
