//! Snapshots before upgrades and their restores, on real daemons with real files. Each simulated
//! task appends its image to the file `starts` in its volumes.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use integration::{Cluster, Output, Problems, expect_problems};

use crate::advice::advice;
use crate::commands::assert_has;
use crate::support::SOON;

/// A project whose database is on the first node, and whose application is on the last.
struct Shop(Cluster);

impl Shop {
    fn new(nodes: usize) -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form_with(nodes, 0, &["--sim-volumes"])?;

        let shop = Self(cluster);
        shop.write_file("db:1", "app:1", "")?;
        shop.up()?.ok()?;
        Ok(shop)
    }

    fn file(&self) -> PathBuf {
        self.0.dir().join("compose.yaml")
    }

    fn write_file(&self, db: &str, app: &str, app_labels: &str) -> Result<()> {
        let last = self.0.nodes().len();
        let text = format!(
            "name: shop
x-quick: &quick {{update_config: {{monitor: 1ms}}, rollback_config: {{monitor: 1ms}}}}
services:
  db:
    image: '{db}'
    volumes: ['data:/data']
    deploy: {{<<: *quick, placement: {{constraints: [node.hostname==n1]}}}}
  app:
    image: '{app}'
    labels: [{app_labels}]
    volumes: ['files:/files']
    depends_on: [db]
    deploy: {{<<: *quick, placement: {{constraints: [node.hostname==n{last}]}}}}
volumes: {{data: , files: }}\n"
        );
        Ok(fs::write(self.file(), text)?)
    }

    fn compose(&self, line: &str) -> Result<Output> {
        let line = format!("compose -f {} {line}", self.file().display());
        self.0.ctl(0, &line.split(' ').collect::<Vec<_>>())
    }

    fn up(&self) -> Result<Output> {
        self.compose("up -d --pull never")
    }

    fn restart_manager(&mut self) -> Result<()> {
        self.0.kill(0)?;
        self.0.resume(0)?;
        self.0.wait("the node", SOON, |cluster| {
            Ok((cluster.row(0, 0)?.status == "Ready").then_some(()))
        })
    }

    fn home(&self, node: usize, volume: &str) -> PathBuf {
        self.0.node(node).state_dir.join("sim-volumes").join(volume)
    }

    /// Returns the images that have started on a volume, without repetitions.
    fn starts(&self, node: usize, volume: &str) -> Result<String> {
        let text = fs::read_to_string(self.home(node, volume).join("_data/starts"))?;
        let mut images: Vec<_> = text.lines().collect();
        images.dedup();
        Ok(images.join(" "))
    }

    fn snapshot_directories(&self) -> Result<Vec<PathBuf>> {
        let paths = self.home(0, "shop_data").read_dir()?.flatten().map(|entry| entry.path());
        Ok(paths.filter(|path| path.to_string_lossy().contains("swarmd-snapshot-")).collect())
    }
}

#[test]
fn an_undo_returns_the_volumes_of_two_nodes_and_keeps_the_newer_data() -> Result<()> {
    let shop = Shop::new(2)?;
    shop.write_file("db:2", "app:2", "")?;
    assert_has(shop.up()?.err, "taking a snapshot of shop_files on node n2");

    let declined = shop.compose("rollback --with-data")?.refused(1)?;
    assert_has(&declined, "volume shop_data on node n1 loses all writes since");
    assert_has(&declined, "nothing was changed");
    assert_eq!(shop.starts(0, "shop_data")?, "db:1 db:2");

    let undone = shop.compose("rollback --with-data --yes")?;
    assert_has(&undone.err, "restored volume shop_data; its newer data is kept");
    undone.ok()?;
    assert_eq!([shop.starts(0, "shop_data")?, shop.starts(1, "shop_files")?], ["db:1", "app:1"]);
    let listed = shop.compose("snapshots --format {{.Volumes}}")?.ok()?;
    let kept = listed.lines().find(|name| name.starts_with("shop_data.")).context("newer data")?;
    assert_eq!(shop.starts(0, kept)?, "db:1 db:2");
    assert!(!shop.0.ctl(0, &["alert", "ls"])?.out.contains("earlier image"));

    assert_has(shop.compose("rollback --with-data --yes 1")?.refused(1)?, "left to restore");
    shop.compose("snapshots rm 2")?.ok()?;
    shop.0.wait("the deletion", SOON, |_| Ok(shop.snapshot_directories()?.is_empty().then_some(())))
}

#[test]
fn a_failed_release_restores_no_data_by_itself_and_its_snapshot_survives_a_restart() -> Result<()> {
    let mut shop = Shop::new(1)?;
    shop.write_file("db:2", "app:1", "sim.fail-prepare=broken")?;
    let failure = shop.up()?.refused(1)?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1 db:2");

    shop.restart_manager()?;
    advice("to return the images and the data, run `swarmctl compose rollback --with-data`")
        .printed_in(&failure)?
        .in_project(&shop.file())
        .with(&["--yes"])
        .run(&mut shop.0, 0)?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1");
    Ok(())
}

#[test]
fn an_undo_after_two_attempts_takes_the_first_unless_the_user_chooses() -> Result<()> {
    let shop = Shop::new(1)?;
    shop.write_file("db:1", "app:2", "sim.run-ms=0, sim.exit-code=1")?;
    // The exit must fall within the monitor period.
    let text = fs::read_to_string(shop.file())?;
    fs::write(shop.file(), text.replacen("monitor: 1ms", "monitor: 1m", 1))?;
    shop.compose("up -d --pull never --no-rollback --no-deps app")?.refused(1)?;

    shop.write_file("db:1", "app:3", "")?;
    shop.up()?.ok()?;
    assert_eq!(shop.starts(0, "shop_files")?, "app:1 app:2 app:3");

    assert_eq!(shop.snapshot_directories()?.len(), 2);

    let listed = shop.compose("snapshots --format {{.Snapshot}}={{.Images}}")?.ok()?;
    let second = listed.lines().find_map(|row| row.strip_suffix("=app:2, db:1"));
    let second = second.context("the snapshot of the second attempt")?;
    let declined =
        shop.compose(&format!("rollback --with-data --snapshot {second}"))?.refused(1)?;
    assert_has(&declined, "was last written by app:2, db:1, which release 1 does not run");

    shop.compose("rollback --with-data --yes")?.ok()?;
    assert_eq!(shop.starts(0, "shop_files")?, "app:1");
    Ok(())
}

#[test]
fn an_undo_names_the_attempt_that_it_passes_over_and_cannot_be_repeated() -> Result<()> {
    let mut shop = Shop::new(1)?;
    shop.write_file("db:2", "app:2", "")?;
    shop.up()?.ok()?;
    shop.compose("rollback --accept")?.ok()?;

    // The snapshot of this attempt lacks the application's volume.
    shop.write_file("db:3", "app:1", "")?;
    shop.up()?.ok()?;

    let undone = shop.compose("rollback --with-data --yes 1")?;
    assert_has(&undone.err, "is from an earlier attempt than release 4");
    undone.ok()?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1");

    shop.restart_manager()?;
    assert_has(shop.compose("rollback --with-data --yes 1")?.refused(1)?, "was already undone");
    assert_eq!(shop.starts(0, "shop_data")?, "db:1");
    Ok(())
}

#[test]
fn an_undo_after_a_plain_rollback_returns_the_data_and_ends_the_alert() -> Result<()> {
    let shop = Shop::new(1)?;
    let is_reported = || anyhow::Ok(shop.0.ctl(0, &["alert", "ls"])?.out.contains("earlier image"));
    shop.write_file("db:2", "app:1", "")?;
    shop.up()?.ok()?;
    shop.compose("rollback --accept")?.ok()?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1 db:2 db:1");
    assert!(is_reported()?);

    shop.compose("rollback --with-data --yes 1")?.ok()?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1");
    assert!(!is_reported()?);
    Ok(())
}

#[test]
fn a_snapshot_that_fails_or_is_deleted_is_reported_and_changes_no_data() -> Result<()> {
    let shop = Shop::new(1)?;
    shop.write_file("db:2", "app:1", "")?;
    shop.up()?.ok()?;
    shop.snapshot_directories()?.iter().try_for_each(fs::remove_dir_all)?;
    assert_has(shop.compose("rollback --with-data --yes")?.refused(1)?, "no longer exist");

    fs::create_dir_all(shop.home(0, "shop_data").join("_data").join("d/".repeat(300)))?;
    shop.write_file("db:3", "app:1", "")?;
    let unseen = shop.compose("up -d --pull never --accept")?.refused(1)?;
    assert_has(unseen, "its required snapshot has failed");
    let deployed = shop.compose("up -d --pull never --accept")?;
    assert_has(&deployed.err, "warning: the release continues without a snapshot of shop_data");
    deployed.ok()?;

    assert_has(shop.compose("rollback --with-data --yes")?.refused(1)?, "levels deep");
    assert_eq!(shop.starts(0, "shop_data")?, "db:1 db:2 db:3");
    Ok(())
}

#[test]
fn the_snapshot_precedes_a_one_off_command_of_the_new_image() -> Result<()> {
    let shop = Shop::new(1)?;
    shop.write_file("db:2", "app:1", "")?;

    let ran = shop.compose("run -d --rm --pull never -l sim.run-ms=0 db migrate")?;
    assert_has(&ran.err, "a snapshot of shop_data on node n1 precedes this image");
    ran.ok()?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1 db:2");

    shop.up()?.ok()?;
    shop.compose("rollback --with-data --yes")?.ok()?;
    assert_eq!(shop.starts(0, "shop_data")?, "db:1");
    Ok(())
}

#[test]
fn an_upgrade_after_down_of_its_service_can_be_undone() -> Result<()> {
    let shop = Shop::new(1)?;
    shop.compose("down app")?.ok()?;
    shop.write_file("db:1", "app:2", "")?;
    assert_has(shop.up()?.err, "taking a snapshot of shop_data, shop_files");
    assert_eq!(shop.starts(0, "shop_files")?, "app:1 app:2");

    shop.compose("rollback --with-data --yes 1")?.ok()?;
    assert_eq!(shop.starts(0, "shop_files")?, "app:1");
    Ok(())
}

#[test]
fn a_required_snapshot_that_fails_keeps_the_new_image_off_the_data() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let shop = Shop::new(1)?;
    fs::create_dir_all(shop.home(0, "shop_data").join("_data").join("d/".repeat(300)))?;
    shop.write_file("db:2", "app:1", "")?;

    assert_has(shop.up()?.refused(1)?, "its required snapshot has failed");
    assert_eq!(shop.starts(0, "shop_data")?, "db:1");
    Ok(())
}

#[test]
fn an_update_by_hand_tells_that_its_snapshot_has_failed() -> Result<()> {
    let shop = Shop::new(1)?;
    fs::create_dir_all(shop.home(0, "shop_data").join("_data").join("d/".repeat(300)))?;
    let update = |image, mode| {
        let flags = ["--no-resolve-image", "--image", image, mode];
        shop.0.ctl(0, &[&["service", "update"][..], &flags, &["shop_db"]].concat())
    };

    update("db:2", "--update-snapshot=false")?.ok()?;

    let held = update("db:3", "--update-snapshot=true")?;
    assert_has(held.refused(1)?, "its required snapshot has failed");
    assert_eq!(shop.starts(0, "shop_data")?, "db:1 db:2");
    Ok(())
}
