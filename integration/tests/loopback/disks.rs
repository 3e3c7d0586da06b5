//! State directories that are full, read-only or damaged.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use integration::{Cluster, Role};

use crate::managers::configs;
use crate::support::{SOON, allow_slow_restarts, processes, sleepers};

/// Just enough space for a manager's raft log, with its files of 64 MiB.
pub(crate) const DISK_MIB: u32 = 160;

/// A tmpfs mount that is unmounted on drop.
pub(crate) struct Disk {
    path: PathBuf,
}

impl Disk {
    /// Mounts a tmpfs of this size. Without root, reports the test as skipped and returns `None`.
    pub(crate) fn mount(path: &Path, mib: u32) -> anyhow::Result<Option<Self>> {
        if !nix::unistd::geteuid().is_root() {
            test_skip::skip("needs root");
            return Ok(None);
        }
        fs::create_dir_all(path)?;
        let size = format!("size={mib}m,mode=0700");
        run("mount", &["-t", "tmpfs", "-o", &size, "none"], path)?;
        let path = path.to_owned();
        Ok(Some(Self { path }))
    }

    fn make_read_only(&self, is_read_only: bool) -> anyhow::Result<()> {
        let mode = if is_read_only { "remount,ro" } else { "remount,rw" };
        run("mount", &["-o", mode], &self.path)
    }

    /// Uses up all free space.
    pub(crate) fn fill(&self) -> anyhow::Result<()> {
        let mut file = fs::File::create(self.filling())?;
        let chunk = vec![0; 1 << 20];
        loop {
            match std::io::Write::write_all(&mut file, &chunk) {
                Ok(()) => {}
                Err(e) if e.kind() == std::io::ErrorKind::StorageFull => return Ok(()),
                Err(e) => return Err(e.into()),
            }
        }
    }

    /// Frees the space that `fill` used.
    pub(crate) fn empty(&self) -> anyhow::Result<()> {
        Ok(fs::remove_file(self.filling())?)
    }

    fn filling(&self) -> PathBuf {
        self.path.join("filling")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Unmount lazily, because the node that uses the disk is killed only afterwards.
        if let Err(error) = run("umount", &["-l"], &self.path) {
            eprintln!("{error:#}");
        }
    }
}

pub(crate) fn run(program: &str, args: &[&str], path: &Path) -> anyhow::Result<()> {
    let done = Command::new(program).args(args).arg(path).output();
    let done = done.with_context(|| format!("run {program}"))?;
    let stderr = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "{program} {args:?}: {stderr}");
    Ok(())
}

/// Tries to create a config that is large enough to need new disk space.
fn write(cluster: &Cluster, via: usize, name: &str) -> anyhow::Result<integration::Output> {
    let file = cluster.dir().join("payload");
    if !file.exists() {
        fs::write(&file, vec![b'x'; 400_000])?;
    }
    let file = file.display().to_string();
    cluster.ctl(via, &["config", "create", name, &file])
}

/// Retries a write until it is applied. An attempt with an unknown outcome may have succeeded.
fn wait_written(cluster: &Cluster, via: usize, name: &str) -> anyhow::Result<()> {
    cluster.wait("writes to be accepted", SOON, |cluster| {
        let done = write(cluster, via, name)?;
        let is_done = done.code == 0 || configs(cluster, via)?.contains(name);
        ensure!(is_done, "{}", done.err);
        Ok(Some(()))
    })
}

#[test]
fn a_manager_with_a_full_disk_is_read_only_and_recovers() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let node = cluster.add(&[]);
    let state_dir = cluster.node(node).state_dir.clone();
    let Some(disk) = Disk::mount(&state_dir, DISK_MIB)? else {
        return Ok(());
    };
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    sleepers(&cluster, node, "steady", 2)?;
    let running = processes(&cluster, "steady");
    disk.fill()?;
    // Writes in flight may have an unknown outcome. Later ones are rejected with the reason.
    let mut refused = 0;
    let mut number = 0;
    let output = cluster.wait("writes to be refused", SOON, |cluster| {
        number += 1;
        let done = write(cluster, node, &format!("c{number}"))?;
        refused += i32::from(done.code != 0);
        Ok((refused >= 3).then_some(done.err))
    })?;
    ensure!(output.contains("is full") && output.contains("free some space"), "{output}");
    let status = cluster.ctl_ok(node, &["cluster", "status"])?;
    ensure!(status.contains("Disk:      full: writes are refused"), "{status}");
    // Reads still work, and tasks are unaffected.
    ensure!(cluster.list_services(node)?[0].replicas == "2/2");
    ensure!(cluster.list_nodes(node)?.len() == 1);
    ensure!(processes(&cluster, "steady") == running);

    disk.empty()?;
    wait_written(&cluster, node, "late")?;
    let status = cluster.ctl_ok(node, &["cluster", "status"])?;
    ensure!(status.contains("Disk:      ok"), "{status}");
    cluster.kill(node)?;
    cluster.resume(node)?;
    let configs = cluster.ctl_ok(node, &["config", "ls"])?;
    ensure!(configs.contains("late"), "{configs}");
    ensure!(processes(&cluster, "steady") == running);
    Ok(())
}

#[test]
fn a_node_keeps_running_when_its_output_is_unwritable() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let node = cluster.add(&[]);
    // Simulate a log on a full disk, and a caller that has exited.
    cluster.node_mut(node).log = "/dev/full".into();
    cluster.node_mut(node).stdout = "/dev/full".into();
    cluster.start(node, &["init"])?;
    cluster.wait("the node to serve", SOON, |cluster| {
        Ok((cluster.list_nodes(node)?.len() == 1).then_some(()))
    })?;
    sleepers(&cluster, node, "steady", 2)?;
    cluster.ctl_ok(node, &["service", "scale", "--quiet", "--timeout=20s", "steady=3"])?;
    let ended = cluster.stop(node)?;
    ensure!(ended.success(), "{ended}");
    Ok(())
}

#[test]
fn a_leader_with_a_full_disk_transfers_leadership() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let state_dir = cluster.node(node).state_dir.clone();
    let Some(disk) = Disk::mount(&state_dir, DISK_MIB)? else {
        return Ok(());
    };
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    let (second, _) =
        (cluster.join(node, Role::Manager, &[])?, cluster.join(node, Role::Manager, &[])?);
    disk.fill()?;
    let mut number = 0;
    cluster.wait("another leader", SOON, |cluster| {
        number += 1;
        // The writes that fill the last bytes may fail.
        drop(write(cluster, second, &format!("c{number}"))?);
        Ok((cluster.leader(second)? != node).then_some(()))
    })?;
    wait_written(&cluster, second, "late")?;
    disk.empty()?;
    cluster.wait("the first one to catch up", SOON, |cluster| {
        let status = cluster.ctl_ok(node, &["cluster", "status"])?;
        Ok(status.contains("Disk:      ok").then_some(()))
    })?;
    let configs = cluster.ctl_ok(node, &["config", "ls"])?;
    ensure!(configs.contains("late"), "{configs}");
    Ok(())
}

#[test]
fn a_worker_with_a_full_disk_keeps_its_tasks_and_recovers() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    cluster.ctl_ok(0, &["node", "update", "--availability", "drain", "n1"])?;
    let worker = cluster.add(&[]);
    let state_dir = cluster.node(worker).state_dir.clone();
    let Some(disk) = Disk::mount(&state_dir, 16)? else {
        return Ok(());
    };
    let (token, seed) = (cluster.token(0, Role::Worker)?, cluster.node(0).endpoint());
    cluster.start(worker, &["join", "--token", &token, &seed])?;
    cluster.ready(worker)?;
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, "steady", 2)?;
    let before = processes(&cluster, "steady");
    disk.fill()?;
    cluster.ctl_ok(0, &["service", "scale", "--detach", "steady=4"])?;
    cluster.wait("the new tasks to say what is wrong", SOON, |cluster| {
        let tasks = cluster.list_tasks(0, "steady")?;
        let has_error = tasks.iter().any(|t| t.error.contains("No space left"));
        Ok(has_error.then_some(()))
    })?;
    let now = processes(&cluster, "steady");
    ensure!(before.iter().all(|task| now.contains(task)), "{now:?}");

    disk.empty()?;
    cluster.wait_running(0, "steady", 4, SOON)?;
    // After a restart, each task runs exactly once, even if the task database missed writes.
    cluster.kill(worker)?;
    let running = processes(&cluster, "steady");
    ensure!(running.len() == 4, "{running:?}");
    cluster.resume(worker)?;
    cluster.ctl_ok(0, &["service", "scale", "--quiet", "--timeout=30s", "steady=5"])?;
    let after = processes(&cluster, "steady");
    ensure!(running.iter().all(|task| after.contains(task)), "{after:?}");
    ensure!(after.len() == 5, "{after:?}");
    Ok(())
}

#[test]
fn reports_a_read_only_state_directory() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    let state_dir = cluster.node(node).state_dir.clone();
    let Some(disk) = Disk::mount(&state_dir, DISK_MIB)? else {
        return Ok(());
    };
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    cluster.stop(node)?;
    disk.make_read_only(true)?;
    let stderr = cluster.swarmd(node, &["run"])?.refused(1)?;
    let last = stderr.lines().last().unwrap_or_default();
    eprintln!("{last}");
    ensure!(last.contains(&state_dir.display().to_string()), "{stderr}");
    ensure!(last.contains("Read-only") && last.contains("make it writable"), "{stderr}");
    ensure!(last.matches("Read-only").count() == 1, "said twice: {stderr}");
    let stderr = cluster.swarmd(node, &["run", "--detach"])?.refused(1)?;
    ensure!(stderr.contains("Read-only") && stderr.contains("make the"), "{stderr}");
    disk.make_read_only(false)?;
    cluster.resume(node)
}

#[test]
fn reports_damaged_state_files_and_starts_once_they_are_restored() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    cluster.stop(0)?;
    let dir = cluster.node(0).state_dir.clone();
    let version = fs::read(dir.join("VERSION"))?;
    fs::write(dir.join("VERSION"), "junk")?;
    let stderr = cluster.swarmd(0, &["run"])?.refused(1)?;
    ensure!(stderr.contains("VERSION file: restore it"), "{stderr}");
    fs::write(dir.join("VERSION"), version)?;
    // The node can rebuild this file.
    fs::write(dir.join("state.json"), "junk")?;
    cluster.resume(0)?;
    cluster.stop(0)?;
    fs::rename(dir.join("raft"), dir.join("elsewhere"))?;
    let stderr = cluster.swarmd(0, &["run"])?.refused(5)?;
    let last = stderr.lines().last().unwrap_or_default();
    ensure!(last.contains("no replicated log") && last.contains("backup"), "{stderr}");
    fs::remove_dir_all(dir.join("raft"))?;
    fs::rename(dir.join("elsewhere"), dir.join("raft"))?;
    cluster.resume(0)
}

#[test]
fn a_mistyped_state_directory_is_not_created() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let node = cluster.add(&[]);
    for verb in ["run", "leave"] {
        let stderr = cluster.swarmd(node, &[verb])?.refused(1)?;
        ensure!(stderr.contains("belongs to no cluster"), "{verb}: {stderr}");
        ensure!(!cluster.node(node).state_dir.exists(), "{verb} made it");
    }
    Ok(())
}
