//! PostgreSQL and MariaDB are backed up while a client commits rows, and go through a drill and
//! the loss of every machine.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip, rig_with_disks_or_skip};

use super::{Database, MARIADB, POSTGRESQL, SLOW, Shop, up};
use crate::backups::{assert_has, ctl, wait_listed};

/// The drill's command fails unless the copy has every row in the file `expected` of its backup.
const PROTECTION: &str = r#"
x-backup: disk
x-drill:
  service: client
  command: >-
    test -s /log/expected && SELECT > /tmp/stored &&
    ! busybox grep -vFxf /tmp/stored /log/expected
"#;

/// Like the official image, this creates the files in a run of its own. InnoDB cannot recover from
/// a crash, or start from a snapshot, before its first checkpoint.
const INITIALIZED_MARIADB: &str = "mkdir -p /data/shop; \
    set -- mariadbd --datadir=/data --innodb-use-native-aio=0; \
    [ -e /data/ibdata1 ] || $$@ --bootstrap < /dev/null; \
    exec $$@ --skip-grant-tables --skip-name-resolve";

const SELECT: &str = "select version, id from orders";

impl Shop {
    fn deploy_with_backups(&self) -> Result<()> {
        let target = self.cluster.dir().join("target");
        fs::create_dir(&target)?;
        let add = format!("backup target add disk {} --cron=@yearly", target.display());
        ctl(&self.cluster, 0, &add)?.ok()?;

        let protection = PROTECTION.replace("SELECT", &self.sql("db", SELECT));
        up(&self.cluster, &(self.project("old", self.database.server) + &protection))?.ok()?;
        for volume in ["shop_data=ok", "shop_log=ok"] {
            wait_listed(
                &self.cluster,
                0,
                "backup status --format={{.Volume}}={{.Status}}",
                volume,
            )?;
        }
        Ok(())
    }

    /// Backs up the list of the rows that have been acknowledged so far, and returns them.
    fn back_up_expected_rows(&self) -> Result<BTreeSet<String>> {
        let version = self.database.old_version;
        self.await_commits_of(version)?;
        let rows =
            self.rows("cat /log/acknowledged > /log/expected; cat /log/expected", version)?;
        ctl(&self.cluster, 0, "volume backup shop_log")?.ok()?;
        Ok(rows)
    }

    /// Loses the only machine, and returns the node on which the cluster is restored.
    fn live_through_the_worst_day(&mut self) -> Result<usize> {
        let kit = self.cluster.dir().join("kit").display().to_string();
        ctl(&self.cluster, 0, &format!("backup kit {kit}"))?.ok()?;
        self.cluster.cut_power(0)?;

        let node = self.cluster.add(&[]);
        self.cluster.start(node, &["restore", &kit])?;
        self.cluster.wait("the state to be fetched", SLOW, |cluster| {
            Ok(cluster.node(node).stdout_text().contains("node ready").then_some(()))
        })?;

        let recovery = ctl(&self.cluster, node, "cluster recover --yes")?;
        ensure!(recovery.code == 0, "{}", recovery.err);
        assert_has(recovery.err, "every service runs");
        Ok(node)
    }
}

fn drill_and_recover(database: Database) -> Result<()> {
    // A drill needs 15% of its disk to be free, which the machine's own disk may not have.
    let (Some(_), Some(rig)) = (program_or_skip("restic")?, rig_with_disks_or_skip(2)?) else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(1, 0)?;
    let mut shop = Shop { cluster, database };
    (1..=2).try_for_each(|host| shop.import_images_on(host, &["old"]))?;
    shop.deploy_with_backups()?;

    // The first backup of the database is older than these rows.
    let expected = shop.back_up_expected_rows()?;
    assert_has(ctl(&shop.cluster, 0, "backup drill shop")?.refused(1)?, "the command has exited");
    ctl(&shop.cluster, 0, "volume backup shop_data")?.ok()?;
    ctl(&shop.cluster, 0, "backup drill shop")?.ok()?;

    let node = shop.live_through_the_worst_day()?;
    let select = ["exec", "shop_client", "sh", "-c", &shop.sql("db", SELECT)];
    let stored = shop.cluster.ctl_ok(node, &select)?;
    let lost = expected.iter().filter(|row| !stored.contains(*row)).count();
    eprintln!("{} rows were acknowledged before the backup, and {lost} are lost", expected.len());
    ensure!(!expected.is_empty() && lost == 0);
    Ok(())
}

#[test]
#[ignore = "soak: runs PostgreSQL and restic, and restores their cluster"]
fn postgresql_keeps_its_acknowledged_rows_through_a_drill_and_the_worst_day() -> Result<()> {
    drill_and_recover(POSTGRESQL)
}

#[test]
#[ignore = "soak: runs MariaDB and restic, and restores their cluster"]
fn mariadb_keeps_its_acknowledged_rows_through_a_drill_and_the_worst_day() -> Result<()> {
    drill_and_recover(Database { server: INITIALIZED_MARIADB, ..MARIADB })
}
