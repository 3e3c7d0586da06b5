//! The daemon's interface to administrators and to systemd.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

use anyhow::Context;
use integration::{Binaries, Cluster, signal};
use nix::sys::signal::Signal;

use crate::advice::advice;
use crate::support::{SOON, reserve_port};

/// Stops a detached node on drop, even if the test fails.
struct Detached(Cluster, usize);

impl Drop for Detached {
    fn drop(&mut self) {
        drop(self.0.swarmd(self.1, &["stop"]));
    }
}

#[test]
fn stop_and_status_point_out_a_state_directory_that_does_not_exist() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let dir = cluster.dir().join("mistyped");
    cluster.node_mut(node).state_dir.clone_from(&dir);
    for is_missing in [true, false] {
        for (verb, code) in [("stop", 0), ("status", 3)] {
            let output = cluster.swarmd(node, &[verb])?;
            assert_eq!(output.code, code, "{output:?}");
            assert!(output.out.contains("not running in"), "{output:?}");
            assert_eq!(output.err.contains("does not exist"), is_missing, "{output:?}");
        }
        fs::create_dir_all(&dir)?;
    }
    Ok(())
}

#[test]
fn commands_succeed_if_nobody_reads_their_output() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let detached = Detached(cluster, node);
    let node = detached.0.node(node);
    let (state, socket, address) = (node.state_dir.display(), &node.socket, node.endpoint());
    let init = format!(
        "init --detach --executor sim --state-dir {state} --control-socket {} \
         --listen-addr {address} --advertise-addr {address}",
        socket.display()
    );
    let verbs = ["status", "stop", "recover", "leave --force"];
    let verbs = verbs.map(|verb| format!("{verb} --state-dir {state}"));
    for line in ["completion bash".to_owned(), init].iter().chain(&verbs) {
        let (_, closed) = std::io::pipe()?;
        let mut command = Command::new(Binaries::built()?.swarmd());
        let output = command.args(line.split(' ')).stdout(closed).output()?;
        assert!(output.status.success(), "{line}: {output:?}");
    }
    Ok(())
}

#[test]
fn a_detached_daemon_supports_status_sighup_and_stop() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let node = cluster.add(&[]);
    let (init_output, mut detached) = (cluster.node(0).stdout_text(), Detached(cluster, node));
    let cluster = &mut detached.0;
    let token_output = cluster.ctl_ok(0, &["join-token", "worker"])?;
    let join = advice("    swarmd join --token {token} --detach {address}");
    join.printed_in(&token_output)?.run(cluster, node)?;
    cluster.swarmd(node, &["stop"])?.ok()?;
    cluster.swarmd(node, &["leave"])?.ok()?;
    cluster.ctl_ok(0, &["node", "rm", "--force", "n2"])?;
    let join = advice("to add a worker:  swarmd join --token {worker} --detach {addr}");
    join.printed_in(&init_output)?.run(cluster, node)?;
    let page = cluster.swarmd(node, &["status"])?.ok()?;
    assert!(page.contains(&cluster.row(0, node)?.id) && page.contains("worker"), "{page}");

    let pid = page.split_whitespace().last().context("find the process")?.parse()?;
    let log = cluster.node(node).state_dir.join("swarmd.log");
    fs::rename(&log, log.with_extension("1"))?;
    signal(pid, Signal::SIGHUP);
    cluster.wait("a new log", SOON, |_| {
        Ok(fs::read_to_string(&log)?.contains("SIGHUP").then_some(()))
    })?;

    cluster.swarmd(0, &["stop"])?.ok()?;
    let missed = cluster.wait("the worker to miss its manager", SOON, |cluster| {
        let status = cluster.swarmd(node, &["status"])?;
        Ok((status.code == 3 && status.out.contains("cannot connect")).then_some(status.out))
    })?;
    cluster.swarmd(node, &["stop"])?.ok()?;
    // The PID of an exited daemon may be reused by any other process.
    fs::write(log.with_file_name("lock"), std::process::id().to_string())?;
    let status = cluster.swarmd(node, &["status"])?;
    assert!(status.code == 3 && status.out.contains("not running"), "{status:?}");

    cluster.ended(0, SOON)?;
    cluster.resume(0)?;
    let name = advice("name them with `swarmd run --manager`").printed_in(&missed)?;
    name.with(&[&cluster.node(0).endpoint()]).run(cluster, node)?;
    cluster.stop(node)?;
    cluster.swarmd(node, &["leave"])?.ok()?;
    assert_eq!(init_output.matches("SWMTKN").count(), 1, "{init_output}");
    let print = advice("`swarmctl join-token` prints the current ones").printed_in(&init_output)?;
    let token_output = print.with(&["manager"]).run(cluster, 0)?;
    let join = advice("    swarmd join --token {token} --detach {address}");
    join.printed_in(&token_output)?.run(cluster, node)?;
    cluster.wait_voters(0, 2)
}

#[test]
fn reads_settings_from_the_environment_and_notifies_systemd() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let path = cluster.dir().join("notify").display().to_string();
    let socket = UnixDatagram::bind(&path)?;
    socket.set_read_timeout(Some(SOON))?;
    let settings = [
        ("NOTIFY_SOCKET", &*path),
        ("SWARMD_AVAILABILITY", "drain"),
        ("SWARMD_LABELS", "zone=north,disk=nvme"),
    ];
    cluster.node_mut(node).environment = settings.map(|(k, v)| (k.into(), v.into())).into();
    cluster.start(node, &["init"])?;
    let mut message = [0; 512];
    while !message.starts_with(b"READY=1") {
        socket.recv(&mut message)?;
    }
    let shown = cluster.ctl_ok(node, &["node", "inspect", "n1"])?;
    for value in ["drain", "north", "nvme"] {
        assert!(shown.contains(&format!("{value:?}")), "{shown}");
    }
    Ok(())
}

#[test]
fn advertise_addr_resolves_interfaces_and_rejects_invalid_values() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    for wrong in ["127.0.0.4/24", "no such host"] {
        let node = cluster.add(&["--advertise-addr", wrong]);
        let stderr = cluster.swarmd(node, &["init"])?.refused(1)?;
        assert!(stderr.contains("--advertise-addr") && stderr.contains(wrong), "{stderr}");
    }
    let reserved = reserve_port()?;
    let free = reserved.local_addr()?.to_string();
    let node = cluster.add(&["--listen-addr", &free, "--advertise-addr", "lo"]);
    cluster.start(node, &["init"])?;
    assert!(cluster.ready(node)?.ends_with(&free));
    Ok(())
}
