//! PostgreSQL and MariaDB go to their next major versions and back, while a client commits rows.

mod lost_nodes;
mod storage;
mod undelete;
mod worst_day;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Output};

use crate::node_loss::advice;
use crate::support::cluster;

const SLOW: Duration = Duration::from_secs(180);

/// The client lists the rows that the database has acknowledged, each with the server's version.
const PROJECT: &str = r#"
services:
  db:
    image: databases:TAG
    user: postgres
    working_dir: /tmp
    command: [sh, -ec, "SERVER"]
    healthcheck: {test: "HEALTH", interval: 2s, timeout: 20s, start_period: 3m}
    stop_signal: SIGNAL
    stop_grace_period: 2m
    volumes: ["data:/data"]
  client:
    image: databases:old
    init: true
    command: [sh, -c, "while sleep 0.2; do COMMIT >> /log/acknowledged; done"]
    depends_on: {db: {condition: service_healthy}}
    volumes: ["log:/log"]
volumes: {data: {}, log: {}}
"#;

/// The shell commands of a database.
struct Database {
    /// Converts the data if necessary, and runs the server.
    server: &'static str,
    /// Converts the data, and then fails.
    failing_server: &'static str,
    stop_signal: &'static str,
    /// Runs the statement that follows it, on the host `HOST`.
    client: &'static str,
    create_table: &'static str,
    old_version: &'static str,
    new_version: &'static str,
}

/// Stands for `CONVERT` in the commands of PostgreSQL. With `--link`, the old files change.
const PG_UPGRADE: &str = "new=/usr/lib/postgresql/17/bin; \
    if [ -d $$new -a $$(cat /data/pg/PG_VERSION) = 15 ]; then initdb -N /data/new; \
    $$new/pg_upgrade -N --link -b /usr/lib/postgresql/15/bin -d /data/pg -D /data/new; \
    rm -r /data/pg; mv /data/new /data/pg; fi";

const POSTGRESQL: Database = Database {
    server: "[ -d /data/pg ] || initdb -N /data/pg; CONVERT; \
             echo host all all all trust >> /data/pg/pg_hba.conf; \
             exec postgres -D /data/pg -h 0.0.0.0",
    failing_server: "CONVERT; exec postgres -D /data/pg -c removed_setting=on",
    stop_signal: "SIGINT",
    client: "PGCONNECT_TIMEOUT=2 psql -h HOST -U postgres -qAtc",
    create_table: "create table if not exists orders \
                   (version text, id uuid default gen_random_uuid())",
    old_version: "PostgreSQL 15.",
    new_version: "PostgreSQL 17.",
};

const MARIADB: Database = Database {
    server: "mkdir -p /data/shop; exec mariadbd --datadir=/data --skip-grant-tables \
             --skip-name-resolve --innodb-use-native-aio=0",
    failing_server: "echo 'alter table shop.orders drop column id;' | \
                     mariadbd --datadir=/data --innodb-use-native-aio=0 --bootstrap; exit 1",
    stop_signal: "SIGTERM",
    client: "mariadb --connect-timeout=2 --skip-ssl -h HOST shop -Ne",
    create_table: "create table if not exists orders (version text, id char(36) default uuid())",
    old_version: "10.11.",
    new_version: "11.8.",
};

struct Shop {
    cluster: Cluster,
    database: Database,
}

/// Runs `swarmctl` without the usual time limit.
fn ctl(cluster: &Cluster, line: &str) -> Result<Output> {
    let output = cluster.ctl_command(0, &line.split(' ').collect::<Vec<_>>()).output()?;
    let err = String::from_utf8(output.stderr)?;
    eprintln!("$ swarmctl {line}\n{err}");
    Ok(Output {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout)?,
        err,
    })
}

fn up(cluster: &Cluster, text: &str) -> Result<Output> {
    let file = cluster.dir().join("compose.yaml");
    fs::write(&file, text)?;
    ctl(
        cluster,
        &format!("compose -p shop -f {} up -d --pull never --wait-timeout 400", file.display()),
    )
}

fn undo(cluster: &Cluster) -> Result<Output> {
    ctl(cluster, "compose -p shop rollback --with-data --yes --wait-timeout 400")
}

impl Shop {
    fn import_images(&self) -> Result<()> {
        self.import_images_on(1, &["old", "new"])
    }

    fn import_images_on(&self, host: usize, tags: &[&str]) -> Result<()> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rig/database-images.sh");
        let built = Command::new(script).output()?;
        ensure!(built.status.success(), "{built:?}");

        let directory = String::from_utf8(built.stdout)?;
        for tag in tags {
            let file = format!("{}/{tag}.tar", directory.trim());
            self.cluster
                .rig()?
                .docker(host, &["import", &file, &format!("databases:{tag}")])?
                .ok()?;
        }
        Ok(())
    }

    fn sql(&self, host: &str, statement: &str) -> String {
        format!("{} '{statement}'", self.database.client.replace("HOST", host))
    }

    fn deploy(&self, tag: &str, server: &str) -> Result<Output> {
        up(&self.cluster, &self.project(tag, server))
    }

    fn project(&self, tag: &str, server: &str) -> String {
        let insert = "insert into orders (version) values (version()) returning version, id";
        PROJECT
            .replace("TAG", tag)
            .replace("SERVER", &server.replace("CONVERT", PG_UPGRADE))
            .replace("SIGNAL", self.database.stop_signal)
            .replace("HEALTH", &self.sql("127.0.0.1", self.database.create_table))
            .replace("COMMIT", &self.sql("db", insert))
    }

    fn rows(&self, command: &str, version: &str) -> Result<BTreeSet<String>> {
        let text = self.cluster.ctl(0, &["exec", "shop_client", "sh", "-c", command])?.ok()?;
        Ok(text.lines().filter(|row| row.starts_with(version)).map(str::to_owned).collect())
    }

    fn acknowledged_by(&self, version: &str) -> Result<BTreeSet<String>> {
        self.rows("cat /log/acknowledged", version)
    }

    fn stored_by(&self, version: &str) -> Result<BTreeSet<String>> {
        self.rows(&self.sql("db", "select version, id from orders"), version)
    }

    fn await_commits_of(&self, version: &str) -> Result<()> {
        let wanted = self.acknowledged_by(version)?.len() + 10;
        self.cluster.wait("commits", SLOW, |_| {
            Ok((self.acknowledged_by(version)?.len() >= wanted).then_some(()))
        })
    }

    /// Checks that the database has every row that this version has ever acknowledged.
    fn check_rows_of(&self, version: &str) -> Result<()> {
        let acknowledged = self.acknowledged_by(version)?;
        let lost = acknowledged.difference(&self.stored_by(version)?).count();
        eprintln!("{version}x has acknowledged {} rows, and {lost} are lost", acknowledged.len());
        ensure!(!acknowledged.is_empty() && lost == 0);
        Ok(())
    }

    /// Starts the new version on the data that an undo has set aside, and returns its rows.
    fn rows_in(&self, volume: &str) -> Result<String> {
        let rig = self.cluster.rig()?;
        let server = self.database.server.replace("CONVERT", "true");
        let run = format!(
            "run -d --name kept --network none -u postgres -v {volume}:/data \
            databases:new sh -ec"
        );
        rig.docker(1, &run.split(' ').chain([server.as_str()]).collect::<Vec<_>>())?.ok()?;

        let select = self.sql("127.0.0.1", "select version, id from orders");
        let rows = self.cluster.wait("the newer data", SLOW, |_| {
            rig.docker(1, &["exec", "kept", "sh", "-c", &select])?.ok().map(Some)
        });
        rig.docker(1, &["rm", "-f", "kept"])?.ok()?;
        rows
    }
}

fn upgrade_fail_and_undo(database: Database) -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let Database { server, failing_server, old_version, new_version, .. } = database;
    let shop = Shop { cluster, database };
    shop.import_images()?;
    shop.deploy("old", server)?.ok()?;
    shop.await_commits_of(old_version)?;

    // A failed upgrade leaves data that the old version cannot use.
    shop.deploy("new", failing_server)?.refused(1)?;
    ensure!(shop.stored_by(old_version).is_err(), "the data was not converted");
    undo(&shop.cluster)?.ok()?;
    shop.await_commits_of(old_version)?;
    shop.check_rows_of(old_version)?;

    // A good upgrade keeps every row.
    shop.deploy("new", server)?.ok()?;
    shop.await_commits_of(new_version)?;
    shop.check_rows_of(old_version)?;
    shop.check_rows_of(new_version)?;

    // Its undo discards exactly the rows of the new version.
    let messages = undo(&shop.cluster)?.err;
    assert!(messages.contains("keep their current data: shop_log"), "{messages}");
    shop.await_commits_of(old_version)?;
    shop.check_rows_of(old_version)?;
    assert!(shop.stored_by(new_version)?.is_empty());

    // Those rows are in the volume that is kept.
    let remove = advice("kept until you run `swarmctl volume rm {kept_volume}`", &messages)?;
    let kept_rows = shop.rows_in(remove.trim_start_matches("volume rm "))?;
    assert!(shop.acknowledged_by(new_version)?.iter().all(|row| kept_rows.contains(row)));
    ctl(&shop.cluster, &remove)?.ok().map(drop)
}

#[test]
#[ignore = "soak: upgrades PostgreSQL twice under load"]
fn postgresql_keeps_its_rows_through_a_failed_upgrade_a_good_one_and_their_undos() -> Result<()> {
    upgrade_fail_and_undo(POSTGRESQL)
}

#[test]
#[ignore = "soak: upgrades MariaDB twice under load"]
fn mariadb_keeps_its_rows_through_a_failed_upgrade_a_good_one_and_their_undos() -> Result<()> {
    upgrade_fail_and_undo(MARIADB)
}
