//! Which backup a recovery takes, on real daemons with real files and restic.
//! `histories/backups/timelines.rs` has the generated histories.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Output, Role, program_or_skip};

use crate::commands::assert_has;

const SLOW: Duration = Duration::from_secs(240);

const PROJECT: &str = "
name: shop
services:
  db:
    image: IMAGE
    pull_policy: never
    volumes: ['data:/data']
    deploy:
      update_config: {monitor: 1ms, x-snapshot: true}
      rollback_config: {monitor: 1ms}
volumes: {data: {}}
";

/// Stands in front of restic. Files in the cluster's directory turn its faults on.
/// `next-listing-fails` is in the target, the only place where the sandbox can remove it.
const RESTIC: &str = r#"#!/bin/sh
case "$RESTIC_REPOSITORY" in */spare/*) [ ! -e DIR/spare-is-dead ] || exec sleep 200 ;; esac
case " $* " in *" snapshots "*) [ ! -e DIR/listings-fail ] || exit 1 ;; esac
case " $* " in *" snapshots "*) ! rm DIR/disk/next-listing-fails 2>/dev/null || exit 1 ;; esac
exec PROGRAM "$@"
"#;

struct Shop {
    cluster: Cluster,
    manager: usize,
}

impl Shop {
    /// Starts a manager with the target `disk`, unless restic is missing.
    fn new() -> Result<Option<Self>> {
        let Some(restic) = program_or_skip("restic")? else {
            return Ok(None);
        };
        let mut shop = Self { cluster: Cluster::loopback("sim")?, manager: 0 };

        let script = RESTIC
            .replace("DIR", &shop.cluster.dir().display().to_string())
            .replace("PROGRAM", &restic.display().to_string());
        fs::create_dir(shop.path("bin"))?;
        fs::write(shop.path("bin/restic"), script)?;
        fs::set_permissions(shop.path("bin/restic"), fs::Permissions::from_mode(0o755))?;

        shop.start_node(&["init"])?;
        shop.add_target("disk")?;
        Ok(Some(shop))
    }

    fn start_node(&mut self, verb: &[&str]) -> Result<usize> {
        let node = self.cluster.add(&["--sim-volumes"]);
        let path = format!("{}:{}", self.path("bin").display(), std::env::var("PATH")?);
        self.cluster.node_mut(node).environment.push(("PATH".to_owned(), path));
        self.cluster.start(node, verb)?;
        self.cluster.wait("the node", SLOW, |cluster| {
            Ok(cluster.node(node).stdout_text().contains("node ready").then_some(()))
        })?;
        self.cluster.ready(node).map(|_| node)
    }

    fn add_target(&self, name: &str) -> Result<()> {
        fs::create_dir(self.path(name))?;
        let location = self.path(name).display().to_string();
        self.ok(&format!("backup target add {name} {location} --cron=@yearly")).map(drop)
    }

    /// Adds the worker `n2`, and keeps tasks off the manager until [`Self::lose_worker`].
    fn add_worker(&mut self) -> Result<()> {
        self.cluster.join(0, Role::Worker, &["--sim-volumes"])?;
        self.ok("node update --availability pause n1").map(drop)
    }

    fn lose_worker(&mut self) -> Result<()> {
        self.cluster.kill(1)?;
        self.ok("node update --availability active n1")?;
        self.wait_until("node ls --format={{.Status}}", |listed| listed.contains("Down")).map(drop)
    }

    /// Loses the only machine, and restores its cluster state on a new one.
    fn restore_from_kit(&mut self) -> Result<()> {
        let kit = self.path("kit").display().to_string();
        self.ok(&format!("backup kit {kit}"))?;
        self.cluster.kill(self.manager)?;
        self.manager = self.start_node(&["restore", &kit])?;
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    /// Runs `swarmctl` without the usual time limit.
    fn ctl(&self, line: &str) -> Result<Output> {
        let words: Vec<_> = line.split_whitespace().collect();
        let done = self.cluster.ctl_command(self.manager, &words).output()?;
        let out = String::from_utf8(done.stdout)?;
        let err = String::from_utf8(done.stderr)?;
        print!("$ swarmctl {line}\n{out}{err}");
        Ok(Output { code: done.status.code().unwrap_or(-1), out, err })
    }

    fn ok(&self, line: &str) -> Result<String> {
        Ok(self.ctl(line)?.ok()?.trim().to_owned())
    }

    fn wait_until(&self, line: &str, holds: impl Fn(&str) -> bool) -> Result<String> {
        self.cluster.wait(line, SLOW, |cluster| {
            let words: Vec<_> = line.split_whitespace().collect();
            let listed = cluster.ctl_ok(self.manager, &words)?;
            ensure!(holds(&listed), "{listed}");
            Ok(Some(listed))
        })
    }

    fn await_idle(&self) -> Result<()> {
        let is_idle =
            |states: &str| states.lines().all(|state| ["done", "failed"].contains(&state));
        self.wait_until("backup ps --format={{.State}}", is_idle).map(drop)
    }

    fn deploy(&self, image: &str) -> Result<()> {
        fs::write(self.path("compose.yaml"), PROJECT.replace("IMAGE", image))?;
        self.ok(&format!("compose -f {} up -d", self.path("compose.yaml").display())).map(drop)
    }

    fn file_of_rows(&self, node: usize) -> PathBuf {
        self.cluster.node(node).state_dir.join("sim-volumes/shop_data/_data/rows")
    }

    fn rows(&self, node: usize) -> Result<String> {
        fs::read_to_string(self.file_of_rows(node)).context("the volume has no rows")
    }

    /// Replaces the rows, and returns the short ID of their backup.
    fn back_up(&self, node: usize, rows: &str) -> Result<String> {
        fs::write(self.file_of_rows(node), rows)?;
        Ok(format!("{:.8}", self.ok("volume backup shop_data --target disk")?))
    }
}

#[test]
#[ignore = "soak: runs restic many times, and restores the cluster state"]
fn the_backup_of_an_older_disk_is_doubted_although_its_listings_have_failed() -> Result<()> {
    let Some(mut shop) = Shop::new()? else {
        return Ok(());
    };
    let state_dir = shop.cluster.node(0).state_dir.clone();
    shop.deploy("db:1")?;
    shop.back_up(0, "monday")?;

    shop.await_idle()?;
    shop.cluster.stop(0)?;
    ensure!(
        Command::new("cp").arg("-a").arg(&state_dir).arg(shop.path("saved")).status()?.success()
    );
    shop.cluster.resume(0)?;
    let good = shop.back_up(0, "tuesday")?;

    shop.await_idle()?;
    shop.cluster.stop(0)?;
    ensure!(Command::new("rm").arg("-r").arg(&state_dir).status()?.success());
    fs::rename(shop.path("saved"), &state_dir)?;
    fs::write(shop.path("listings-fail"), "")?;
    shop.cluster.resume(0)?;
    let of_older_disk = shop.back_up(0, "monday")?;

    shop.await_idle()?;
    fs::remove_file(shop.path("listings-fail"))?;
    shop.ok("cluster backup --target disk")?;
    shop.restore_from_kit()?;

    let refusal = shop.ctl("cluster recover --yes")?.refused(1)?;
    for part in [&good, &of_older_disk, "--snapshot"] {
        assert_has(&refusal, part);
    }
    shop.ok(&format!("cluster recover --yes --snapshot {good}"))?;
    assert_eq!(shop.rows(shop.manager)?, "tuesday");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic, and waits for a node to be down"]
fn a_recovery_after_a_rollback_with_data_does_not_return_the_discarded_data() -> Result<()> {
    let Some(mut shop) = Shop::new()? else {
        return Ok(());
    };
    shop.add_worker()?;
    shop.deploy("db:1")?;
    shop.back_up(1, "before the upgrade")?;
    shop.deploy("db:2")?;
    shop.back_up(1, "migrated")?;

    shop.ok("compose -p shop rollback --with-data --yes")?;
    shop.lose_worker()?;
    shop.ok("node recover --yes n2")?;
    assert_eq!(shop.rows(0)?, "before the upgrade");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn only_a_restore_that_has_not_failed_warns_that_it_may_be_incomplete() -> Result<()> {
    const DOUBT: &str = "cannot tell whether the backup includes";
    let Some(shop) = Shop::new()? else {
        return Ok(());
    };
    shop.deploy("db:1")?;
    shop.back_up(0, "monday")?;
    shop.ok("compose -p shop down")?;
    shop.await_idle()?;

    let unknown = shop.ctl("volume restore shop_data --snapshot deadbeef")?.refused(1)?;
    assert_has(&unknown, "the repository has no backup deadbeef");
    assert!(!unknown.contains(DOUBT), "{unknown}");

    fs::write(shop.path("listings-fail"), "")?;
    let unreadable = shop.ctl("volume restore shop_data")?.refused(1)?;
    assert!(!unreadable.contains(DOUBT), "{unreadable}");
    fs::remove_file(shop.path("listings-fail"))?;

    for line in ["volume restore shop_data", "volume restore shop_data --detach"] {
        shop.await_idle()?;
        fs::write(shop.path("disk/next-listing-fails"), "")?;
        let restored = shop.ctl(line)?;
        assert_has(&restored.err, DOUBT);
        restored.ok()?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times, and waits for a node to be down"]
fn a_volume_filled_from_another_does_not_take_its_predecessors_restore() -> Result<()> {
    let Some(mut shop) = Shop::new()? else {
        return Ok(());
    };
    shop.add_worker()?;
    shop.deploy("db:1")?;
    let first = shop.back_up(1, "first")?;
    let second = shop.back_up(1, "second")?;
    shop.ok(&format!("volume restore shop_data --snapshot {second} --as other --node n2"))?;
    shop.ok("volume backup other")?;
    shop.ok(&format!("volume restore shop_data --snapshot {first}"))?;

    shop.ok("compose -p shop down")?;
    shop.ok("volume rm shop_data")?;
    shop.wait_until("volume ls -q", |names| !names.lines().any(|name| name == "shop_data"))?;
    shop.ok("volume restore other --as shop_data --node n2")?;
    shop.deploy("db:1")?;
    assert_eq!(shop.rows(1)?, "second");

    shop.lose_worker()?;
    assert_has(shop.ctl("node recover --yes n2")?.refused(1)?, "--allow-empty");
    assert!(shop.rows(0).is_err());
    Ok(())
}

#[test]
#[ignore = "soak: waits twice for a target that does not answer"]
fn a_dead_target_holds_back_neither_the_worst_day_nor_its_own_removal() -> Result<()> {
    let Some(mut shop) = Shop::new()? else {
        return Ok(());
    };
    shop.add_target("spare")?;
    shop.deploy("db:1")?;
    shop.back_up(0, "orders")?;
    shop.await_idle()?;
    shop.ok("cluster backup --target disk")?;

    fs::write(shop.path("spare-is-dead"), "")?;
    shop.restore_from_kit()?;
    let given_up = "spare: it has not answered within";
    let manager = shop.cluster.node(shop.manager);
    assert_has(manager.stdout_text() + &manager.logged(), given_up);

    let recovery = shop.ctl("cluster recover --yes")?;
    assert_eq!(recovery.err.matches(given_up).count(), 1);
    recovery.ok()?;
    assert_eq!(shop.rows(shop.manager)?, "orders");

    // The listing that the recovery has given up is still running.
    shop.ok("backup target rm spare").map(drop)
}

#[test]
fn a_cluster_without_data_has_no_point_to_return_to() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;

    let listed = cluster.ctl(0, &["restore"])?;
    assert_has(&listed.err, "There is no backup");
    assert_eq!(listed.ok()?, "");
    Ok(())
}
