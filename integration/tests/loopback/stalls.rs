//! Stalled and full manager disks: leadership changes and problem reports.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use integration::{Cluster, Problems, Role, expect_problems};

use crate::disks::{DISK_MIB, Disk, run};
use crate::managers::{PAYLOAD, configs, logged, make_leader, wait_status, write};

/// A file system that can be frozen to simulate a stalled disk.
struct FreezableDisk(PathBuf);

impl FreezableDisk {
    fn mount(path: &Path) -> anyhow::Result<Option<Self>> {
        if !nix::unistd::geteuid().is_root() {
            test_skip::skip("needs root");
            return Ok(None);
        }
        let image = path.with_extension("img");
        std::fs::File::create(&image)?.set_len(400 << 20)?;
        std::fs::create_dir(path)?;
        run("mkfs.ext4", &["-q"], &image)?;
        run("mount", &["-o", "loop", &image.display().to_string()], path)?;
        Ok(Some(Self(path.to_owned())))
    }

    fn freeze(&self, frozen: bool) -> anyhow::Result<()> {
        run("fsfreeze", &[if frozen { "-f" } else { "-u" }], &self.0)
    }
}

impl Drop for FreezableDisk {
    fn drop(&mut self) {
        // A process that waits for a frozen file system cannot be killed.
        let _was_thawed = self.freeze(false);
        if let Err(error) = run("umount", &["-l"], &self.0) {
            eprintln!("{error:#}");
        }
    }
}

#[test]
fn a_leader_reports_a_stalled_disk_and_steps_down_if_possible() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    let Some(volume) = FreezableDisk::mount(&cluster.dir().join("volume"))? else {
        return Ok(());
    };
    cluster.add(&[]);
    cluster.node_mut(0).state_dir = volume.0.join("state");
    // As with --detach, the node's own log hangs too.
    cluster.node_mut(0).log = volume.0.join("swarmd.log");
    cluster.start(0, &["init"])?;
    cluster.ready(0)?;

    volume.freeze(true)?;
    let stderr = cluster.ctl(0, &["config", "create", "late", PAYLOAD])?.refused(1)?;
    ensure!(stderr.contains("disk of this manager hangs"), "{stderr}");
    let status = wait_status(&cluster, 0, "Disk:      stalled")?;
    ensure!(status.contains("Leader:    n1"), "{status}");
    volume.freeze(false)?;
    logged(&cluster, 0, "disk of this manager hangs")?;

    cluster.join(0, Role::Manager, &[])?;
    cluster.join(0, Role::Manager, &[])?;
    make_leader(&cluster, 0)?;
    volume.freeze(true)?;
    write(&cluster, 1, "meanwhile")?;
    ensure!(cluster.leader(1)? != 0);
    wait_status(&cluster, 2, "n1: a write to the disk of this manager hangs")?;
    volume.freeze(false)?;
    make_leader(&cluster, 0)?;
    ensure!(configs(&cluster, 0)?.contains("meanwhile"));
    Ok(())
}

#[test]
fn the_leader_reports_the_full_disk_of_a_follower() -> anyhow::Result<()> {
    expect_problems(&[Problems::Kind("disk-full")]);
    let mut cluster = Cluster::loopback("sim")?;
    let Some(disk) = Disk::mount(&cluster.dir().join("n2"), DISK_MIB)? else {
        return Ok(());
    };
    cluster.form(1, 0)?;
    let metrics = format!("{}:9323", cluster.node(0).address);
    cluster.join(0, Role::Manager, &["--metrics-addr", &metrics])?;
    make_leader(&cluster, 0)?;
    disk.fill()?;
    let problem = "n2: the disk of this manager is full";
    ensure!(wait_status(&cluster, 0, problem)?.contains("disk-full"));
    ensure!(cluster.ctl(0, &["node", "ls"])?.err.contains(problem));
    let mut scrape = std::net::TcpStream::connect(metrics)?;
    std::io::Write::write_all(&mut scrape, b"GET /metrics HTTP/1.0\r\n\r\n")?;
    ensure!(
        std::io::read_to_string(scrape)?.contains("swarm_manager_problem{kind=\"disk-full\"} 1")
    );
    let stderr = cluster.ctl(0, &["config", "create", "late", PAYLOAD])?.refused(1)?;
    ensure!(stderr.contains(problem), "{stderr}");
    ensure!(logged(&cluster, 1, "free some space on it")? == 1);
    disk.empty()?;
    write(&cluster, 0, "room")?;
    logged(&cluster, 1, "a problem of this manager is over").map(drop)
}
