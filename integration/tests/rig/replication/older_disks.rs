//! A provider restores the machine of a copy from a snapshot of its disk.
//!
//! Both copies are on workers, because a manager from an older disk has rules of its own.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, rig_with_drbd_or_skip};

use super::shop::{MANAGERS, Pair, SLOW};
use crate::backups::{assert_has, ctl};

const WORKERS: [usize; 2] = [MANAGERS, MANAGERS + 1];

const PROJECT: &str = "\
services:
  db:
    image: busybox
    pull_policy: never
    command: sleep 9000
    stop_signal: SIGKILL
    volumes: [data:/data]
    deploy: {placement: {constraints: [node.role==worker]}}
volumes: {data: {x-replicated: 128M}}
";

/// Longer than a node takes to report a higher sequence number after a write.
const REPORT_TIME: Duration = Duration::from_secs(8);

struct Store {
    cluster: Cluster,
}

impl Store {
    fn ask(&self, words: &[&str]) -> Result<String> {
        self.cluster.ctl(0, words)?.ok()
    }

    fn set_availability(&self, node: usize, availability: &str) -> Result<()> {
        let name = &self.cluster.node(node).name;
        self.ask(&["node", "update", "--availability", availability, name]).map(drop)
    }

    fn field(&self, name: &str) -> Result<String> {
        let format = format!("{{{{.{name}}}}}");
        Ok(self.ask(&["volume", "replication", "ls", "--format", &format])?.trim().to_owned())
    }

    fn await_two_copies(&self) -> Result<Pair> {
        self.cluster.wait("two copies", SLOW, |_| {
            Ok((self.field("Status")? == "replicated").then_some(()))
        })?;

        let node = |role| self.cluster.index_of(&self.field(role)?);
        Ok(Pair { primary: node("PrimaryNode")?, standby: node("StandbyNode")? })
    }

    fn in_task(&self, script: &str) -> Result<String> {
        self.cluster.wait("the task", SLOW, |_| {
            self.ask(&["exec", "store_db", "sh", "-c", script]).map(Some)
        })
    }

    fn checksums(&self) -> Result<String> {
        self.in_task("md5sum /data/file*")
    }

    /// Gives 20 files new contents, flushes them, and returns their checksums.
    fn write(&self) -> Result<String> {
        let write = "for i in $(seq 20); do head -c 500000 /dev/urandom >/data/file$i; done";
        self.in_task(&format!("{write} && sync -f /data"))?;
        self.checksums()
    }

    fn disk(&self, node: usize) -> Result<PathBuf> {
        Ok(self.cluster.rig()?.engine_dir(node + 1)?.with_file_name("own-disk.img"))
    }

    fn take_snapshot(&self, node: usize) -> Result<()> {
        let disk = self.disk(node)?;
        let rig = self.cluster.rig()?;

        rig.on(node + 1, &["fsfreeze", "--freeze", "/var/lib/docker"])?;
        let copied = Command::new("cp").arg(&disk).arg(disk.with_extension("saved")).status();
        rig.on(node + 1, &["fsfreeze", "--unfreeze", "/var/lib/docker"])?;
        ensure!(copied?.success(), "cannot copy {}", disk.display());
        Ok(())
    }

    fn cut_power(&mut self, nodes: &[usize]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.cluster.cut_power(*node))?;
        self.cluster.wait("the loss to be noticed", SLOW, |_| {
            Ok((self.field("Status")? != "replicated").then_some(()))
        })
    }

    /// Turns machines off, and boots them with the disks of their snapshots.
    fn restore(&mut self, nodes: &[usize]) -> Result<()> {
        self.cut_power(nodes)?;

        for &node in nodes {
            let disk = self.disk(node)?;
            self.cluster.wait("the disk to be detached", SLOW, |_| {
                let devices = Command::new("losetup").arg("--associated").arg(&disk).output()?;
                Ok(devices.stdout.is_empty().then_some(()))
            })?;
            fs::rename(disk.with_extension("saved"), disk)?;
            self.cluster.power_on(node)?;
        }
        Ok(())
    }

    /// Returns how many chunks of 1 MiB a node has sent in its last resync.
    fn sent_chunks(&self, node: usize) -> Result<u32> {
        let log = self.cluster.rig()?.drbd_log(node + 1)?;
        let last = log.lines().rev().find_map(|line| line.split_once("chunks has sent "));
        Ok(last.context("there was no resync")?.1.parse()?)
    }
}

fn restore_the_standby_and_fail_over(store: &mut Store) -> Result<()> {
    let Pair { primary, standby } = store.await_two_copies()?;
    store.take_snapshot(standby)?;
    let written = store.write()?;

    store.restore(&[standby])?;
    store.await_two_copies()?;
    store.cut_power(&[primary])?;

    ensure!(store.checksums()? == written, "the restored standby lacks flushed files");
    store.cluster.power_on(primary)?;

    // The former primary has only rebooted, and has the 10 MB of the files already.
    store.await_two_copies()?;
    let sent = store.sent_chunks(standby)?;
    ensure!(sent < 8, "a reboot has sent {sent} MiB");
    Ok(())
}

fn restore_a_primary_that_cannot_fail_over(store: &mut Store) -> Result<()> {
    let pair = store.await_two_copies()?;
    store.set_availability(pair.standby, "pause")?;
    store.take_snapshot(pair.primary)?;
    let written = store.write()?;

    store.restore(&[pair.primary])?;

    ensure!(store.await_two_copies()? == pair, "the roles have changed");
    ensure!(store.checksums()? == written, "the restored primary lacks flushed files");
    store.set_availability(pair.standby, "active")
}

fn cut_the_power_of_both(store: &mut Store) -> Result<()> {
    let written = store.write()?;

    store.cut_power(&WORKERS)?;
    WORKERS.iter().try_for_each(|node| store.cluster.power_on(*node))?;

    store.await_two_copies()?;
    ensure!(store.checksums()? == written, "a power cut has lost flushed files");
    Ok(())
}

fn restore_both(store: &mut Store) -> Result<()> {
    let saved = store.checksums()?;
    WORKERS.iter().try_for_each(|node| store.take_snapshot(*node))?;
    store.write()?;
    sleep(REPORT_TIME);

    store.restore(&WORKERS)?;

    let alerts = store.cluster.wait("a problem that names both nodes", SLOW, |_| {
        let alerts = store.ask(&["alert", "ls", "--format", "{{.Message}}: {{.Hint}}"])?;
        Ok(alerts.contains("and so has node").then_some(alerts))
    })?;
    assert_has(&alerts, "has returned with an older disk");
    ensure!(store.field("Status")? == "unavailable");

    let (_, advice) = alerts.split_once("`swarmctl volume promote ").context("no command")?;
    let (arguments, _) = advice.split_once('`').context("the command does not end")?;
    ctl(&store.cluster, 0, &format!("volume promote {arguments} --yes"))?.ok()?;

    store.await_two_copies()?;
    ensure!(store.checksums()? == saved, "the volume lacks the files of the snapshot");
    Ok(())
}

#[test]
#[ignore = "soak: restores two of five hosts from snapshots of their disks"]
fn an_older_disk_is_never_a_current_copy() -> Result<()> {
    let Some(rig) = rig_with_drbd_or_skip(MANAGERS + WORKERS.len())? else {
        return Ok(());
    };
    rig.keep_ext4()?;
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(MANAGERS, WORKERS.len())?;
    WORKERS.iter().try_for_each(|node| cluster.rig()?.flush(node + 1))?;

    let file = cluster.dir().join("store.yaml");
    fs::write(&file, PROJECT)?;
    ctl(&cluster, 0, &format!("compose -p store -f {} up -d", file.display()))?.ok()?;
    let mut store = Store { cluster };
    store.write()?;

    restore_the_standby_and_fail_over(&mut store)?;
    restore_a_primary_that_cannot_fail_over(&mut store)?;
    cut_the_power_of_both(&mut store)?;
    restore_both(&mut store)
}
