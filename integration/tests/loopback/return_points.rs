//! `swarmctl restore`: each command that it prints brings back the data that its row describes.
//! A simulated task appends its image to the file `starts` in its volume.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use integration::{Binaries, Cluster, Role, program_or_skip};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::support::SOON;

struct Shop(Cluster);

impl Shop {
    /// Deploys `db:1` on the last of the nodes. Only the first is a manager.
    fn new(nodes: usize) -> Result<Self> {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form_with(1, 0, &["--sim-volumes"])?;
        for _ in 1..nodes {
            cluster.join(0, Role::Worker, &["--sim-volumes"])?;
        }
        let store = cluster.dir().join("store");
        fs::create_dir(&store)?;
        ctl(&cluster, &format!("backup target add disk {} --cron=@yearly", store.display()))?
            .ok()?;

        let shop = Self(cluster);
        if nodes > 1 {
            shop.ok("node update --availability pause n1")?;
        }
        shop.deploy("db:1")?;
        shop.ok("node update --availability active n1")?;
        Ok(shop)
    }

    fn ok(&self, line: &str) -> Result<String> {
        ctl(&self.0, line)?.ok()
    }

    fn file(&self) -> PathBuf {
        self.0.dir().join("compose.yaml")
    }

    fn write(&self, image: &str, volume: &str) -> Result<()> {
        let text = format!(
            "name: shop
services:
  db:
    image: '{image}'
    pull_policy: never
    volumes: ['data:/data']
    deploy:
      update_config: {{monitor: 1ms, x-snapshot: true}}
      rollback_config: {{monitor: 1ms}}
volumes: {{data: {{{volume}}}}}"
        );
        Ok(fs::write(self.file(), text)?)
    }

    fn deploy(&self, image: &str) -> Result<()> {
        self.write(image, "")?;
        self.ok(&format!("compose -f {} up -d", self.file().display())).map(drop)
    }

    fn path(&self, node: usize, volume: &str, file: &str) -> PathBuf {
        self.0.node(node).state_dir.join("sim-volumes").join(volume).join("_data").join(file)
    }

    fn set_rows(&self, node: usize, rows: &str) -> Result<()> {
        Ok(fs::write(self.path(node, "shop_data", "rows"), rows)?)
    }

    fn rows(&self, node: usize) -> Result<String> {
        Ok(fs::read_to_string(self.path(node, "shop_data", "rows"))?)
    }

    /// Returns the lines of one kind, once there is one.
    fn points(&self, kind: &str) -> Result<Vec<String>> {
        self.0.wait(kind, SOON * 3, |_| {
            let listed = self.ok("restore shop")?;
            let lines = listed.lines().filter(|line| line.contains(&format!("  {kind}  ")));
            Ok(Some(lines.map(str::to_owned).collect()).filter(|all: &Vec<_>| !all.is_empty()))
        })
    }
}

#[test]
#[ignore = "soak: runs restic many times"]
fn each_point_on_one_node_comes_back_with_its_command() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }
    let mut shop = Shop::new(1)?;
    assert_has(ctl(&shop.0, "restore shop")?.err, "volume shop_data has no point");
    assert_has(ctl(&shop.0, "restore sho")?.refused(1)?, "no such project: sho");

    for rows in ["monday", "tuesday"] {
        shop.set_rows(0, rows)?;
        shop.ok("volume backup shop_data")?;
    }
    shop.set_rows(0, "before the upgrade")?;
    shop.deploy("db:2")?;
    shop.set_rows(0, "after the upgrade")?;

    advice("swarmctl compose -p {stack} rollback --with-data --snapshot {id} {number}")
        .printed_in(&shop.points("snapshot")?[0])?
        .with(&["--yes"])
        .run(&mut shop.0, 0)?;
    assert_eq!(shop.rows(0)?, "before the upgrade");
    let replaced = shop.points("replaced data")?.remove(0);

    let oldest = shop.points("backup")?.pop().unwrap_or_default();
    let restore = advice("swarmctl volume restore {volume} --target {target}");
    restore.printed_in(&oldest)?.run(&mut shop.0, 0)?;
    assert_eq!(shop.rows(0)?, "monday");

    let kept = replaced.split(' ').find(|word| word.contains(".before-")).unwrap_or_default();
    shop.write("db:2", &format!("name: {kept}"))?;
    let up = advice("swarmctl compose up -d").printed_in(&replaced)?.with(&["--accept"]);
    up.in_project(&shop.file()).run(&mut shop.0, 0)?;
    assert_has(shop.ok("service inspect shop_db")?, kept);
    assert_eq!(fs::read_to_string(shop.path(0, kept, "rows"))?, "after the upgrade");

    // A target that cannot be read must not look like one without backups.
    fs::rename(shop.0.dir().join("store"), shop.0.dir().join("unmounted"))?;
    let incomplete = ctl(&shop.0, "restore shop")?;
    assert_has(&incomplete.out, "the repository was not read");
    incomplete.refused(1).map(drop)
}

#[test]
#[ignore = "soak: runs restic, and waits for a node to be down"]
fn a_superseded_copy_and_a_lost_node_come_back_with_their_commands() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }
    let mut shop = Shop::new(2)?;
    shop.set_rows(1, "backed up")?;
    let backup = advice("has not succeeded yet; run `swarmctl volume backup {volume}`");
    shop.ok(&backup.with(&["shop_data"]).lines()?[0][1..].join(" "))?;
    shop.set_rows(1, "only on n2")?;
    shop.ok("volume restore shop_data --node n1")?;

    let pin = advice("swarmctl volume pin {name} {node}");
    pin.printed_in(&shop.points("other copy")?[0])?.run(&mut shop.0, 0)?;
    shop.0.wait("the task to return", SOON, |cluster| {
        let tasks = cluster.list_tasks(0, "shop_db")?;
        Ok(tasks.iter().any(|task| task.is_running() && task.node == "n2").then_some(()))
    })?;
    assert_eq!(shop.rows(1)?, "only on n2");

    shop.0.kill(1)?;
    shop.points("lost node")?;
    let listed = shop.ok("restore")?;
    let first = listed.lines().nth(1).unwrap_or_default();
    let recover = advice("swarmctl node recover {name}").printed_in(first)?;
    recover.with(&["--yes"]).run(&mut shop.0, 0)?;
    assert_eq!(shop.rows(0)?, "backed up");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_project_that_was_removed_with_its_volumes_still_has_its_points() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }
    let mut shop = Shop::new(1)?;
    shop.set_rows(0, "backed up")?;
    let backup = advice("has no backup\nhint: run `swarmctl volume backup {volume}`");
    shop.ok(&backup.with(&["shop_data"]).lines()?[0][1..].join(" "))?;
    shop.set_rows(0, "the latest")?;
    shop.ok(&format!("compose -f {} down --volumes", shop.file().display()))?;

    assert_has(&shop.points("backup")?[0], "--node NODE");
    let undelete = advice("swarmctl volume undelete {name} --id {id}");
    undelete.printed_in(&shop.points("removed volume")?[0])?.run(&mut shop.0, 0)?;
    assert_eq!(shop.rows(0)?, "the latest");
    Ok(())
}

#[test]
#[ignore = "soak: loses the quorum"]
fn a_lost_quorum_comes_first() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    cluster.kill(1)?;
    let listed = cluster.wait("the quorum to be lost", SOON * 3, |cluster| {
        Ok(Some(ctl(cluster, "restore")?).filter(|listed| listed.out.contains("lost quorum")))
    })?;
    assert_eq!(listed.code, 1);

    cluster.stop(0)?;
    assert!(listed.out.trim_end().ends_with("  swarmd recover"), "{}", listed.out);
    let mut compare = Command::new(Binaries::built()?.swarmd());
    compare.args(["recover", "--state-dir"]).arg(&cluster.node(0).state_dir);
    assert!(compare.output()?.status.success());

    advice("start the most recent one with `swarmd run --force-new-cluster`")
        .printed_in(&listed.out)?
        .run(&mut cluster, 0)?;
    ctl(&cluster, "restore")?.ok().map(drop)
}

#[test]
#[ignore = "soak: runs restic many times"]
fn after_the_loss_of_every_machine_it_leads_from_the_kit_to_the_data() -> Result<()> {
    if program_or_skip("restic")?.is_none() {
        return Ok(());
    }
    let mut shop = Shop::new(1)?;
    let kit = shop.0.dir().join("kit").display().to_string();
    shop.set_rows(0, "backed up")?;
    for line in
        ["volume backup shop_data", "cluster backup --target disk", &format!("backup kit {kit}")]
    {
        shop.ok(line)?;
    }

    shop.0.kill(0)?;
    let new = shop.0.add(&["--sim-volumes"]);
    advice("lost, run `swarmd restore KIT` on a new machine")
        .printed_in(&ctl(&shop.0, "restore shop")?.refused(1)?)?
        .with(&[&kit])
        .run(&mut shop.0, new)?;

    let listed = shop.0.wait("the lost node", SOON * 3, |cluster| {
        Ok(Some(cluster.ctl(new, &["restore", "shop"])?.out)
            .filter(|out| out.contains("lost node")))
    })?;
    let recover = advice("swarmctl cluster recover").printed_in(&listed)?;
    recover.with(&["--yes"]).run(&mut shop.0, new)?;
    assert_eq!(shop.rows(new)?, "backed up");
    Ok(())
}
