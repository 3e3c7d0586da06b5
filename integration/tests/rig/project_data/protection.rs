//! Protection covers the data that a container really has.

use std::fs;

use anyhow::Result;
use integration::{Output, program_or_skip};

use super::{Shop, has};
use crate::backups::import_postgres;
use crate::support::{IMAGE, cluster};

const STATUS: &str = "backup status --format={{.Volume}}={{.Status}}";
const ROWS: &str = "cat /var/db/rows";

/// Returns a project on the worker `n2` of a cluster with the backup target `disk`.
fn shop_with_target(services: &str) -> Result<Option<Shop>> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster(1, 1)?) else {
        return Ok(None);
    };
    let store = cluster.dir().join("store");
    fs::create_dir(&store)?;

    let shop = Shop::new(cluster, services)?;
    shop.ctl(&format!("backup target add disk {} --cron=@yearly", store.display()))?.ok()?;
    shop.ctl("node update --availability pause n1")?.ok()?;
    shop.up("")?;
    shop.ctl("node update --availability active n1")?.ok()?;
    Ok(Some(shop))
}

fn image_volume() -> String {
    types::image_volume::name("shop_db", 1, "/var/db")
}

fn run(shop: &Shop, script: &str) -> Result<()> {
    shop.sees("shop_db", script, "")
}

/// Backs up the mount. The command waits for a scheduled backup that its image volume has caused.
fn back_up(shop: &Shop) -> Result<Output> {
    shop.ctl("volume backup shop_data")
}

#[test]
#[ignore = "soak: runs restic several times, and loses a node"]
fn the_backup_of_a_mount_covers_the_image_volume_inside_it() -> Result<()> {
    let services = "services:
  db: {<<: *base, command: sleep 900, volumes: ['data:/var']}
volumes: {data: {x-backup: disk}}";
    let Some(mut shop) = shop_with_target(services)? else {
        return Ok(());
    };
    let inner = image_volume();
    run(&shop, "echo first > /var/db/rows")?;
    shop.says(STATUS, &format!("{inner}=ok"))?;
    shop.says(STATUS, "shop_data=ok")?;

    run(&shop, "echo second > /var/db/rows")?;
    let backup = back_up(&shop)?;
    has(&backup.err, &format!("volume {inner} has backup"));
    assert_eq!(backup.ok()?.lines().count(), 1);

    run(&shop, "echo third > /var/db/rows")?;
    let restore = shop.ctl("volume restore shop_data")?;
    has(&restore.err, &format!("volume {inner} lies inside it, and is restored too"));
    assert_eq!(restore.ok()?.trim(), "shop_data");
    shop.sees("shop_db", ROWS, "second\n")?;

    // With a slot, the backup has only the outer volume.
    run(&shop, "echo fourth > /var/db/rows")?;
    shop.ctl("volume backup --slot 1 shop_data")?.ok()?;
    let restore = shop.ctl("volume restore shop_data")?;
    has(&restore.err, &format!("lacks /var/db, whose files are in volume {inner}"));
    restore.ok()?;
    shop.sees("shop_db", ROWS, "fourth\n")?;

    shop.cluster.cut_power(1)?;
    shop.says("node ls", "Down")?;
    shop.ctl("node recover --yes n2")?.ok()?;
    shop.sees("shop_db", ROWS, "second\n")
}

#[test]
#[ignore = "soak: runs restic, and deploys a project twice"]
fn files_outside_every_mount_wait_for_the_schedule_until_the_project_has_a_backup() -> Result<()> {
    let services = "services:
  db: {<<: *base, command: sleep 900, volumes: ['logs:/logs']}
volumes: {logs: {x-backup: disk}}";
    let Some(shop) = shop_with_target(services)? else {
        return Ok(());
    };
    let inner = image_volume();
    run(&shop, "echo first > /var/db/rows")?;
    shop.says(STATUS, &format!("{inner}=pending"))?;

    let containers = || shop.cluster.rig()?.containers(2, "shop_db");
    let before = containers()?;
    shop.write("compose.yaml", format!("{}x-backup: disk\n{services}", super::BASE))?;
    shop.up("")?;
    shop.says(STATUS, &format!("{inner}=ok"))?;
    assert_eq!(containers()?, before);
    Ok(())
}

#[test]
#[ignore = "soak: deploys a project twice"]
fn an_image_volume_with_files_stays_mounted_when_the_next_image_drops_it() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let services = |image: &str| {
        format!(
            "services:
  db: {{<<: *base, image: '{image}', command: sleep 900, volumes: ['data:/var']}}
volumes: {{data: }}"
        )
    };
    let shop = Shop::new(cluster, &services("withvolume"))?;
    shop.up("")?;
    run(&shop, "echo first > /var/db/rows")?;

    shop.write("compose.yaml", format!("{}{}", super::BASE, services(IMAGE)))?;
    shop.up("")?;
    shop.sees("shop_db", ROWS, "first\n")
}

#[test]
#[ignore = "soak: deploys a project twice"]
fn an_absolute_path_keeps_its_data_when_the_deploy_comes_from_elsewhere() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let services = format!(
        "services:\n  db: {{<<: *base, command: sleep 900, volumes: ['{}:/var/db']}}",
        cluster.dir().join("shop/pgdata").display()
    );
    let mut shop = Shop::new(cluster, &services)?;
    shop.up("")?;
    run(&shop, "echo first > /var/db/rows")?;

    shop.dir = shop.cluster.dir().join("laptop/shop");
    shop.write("compose.yaml", format!("{}{services}", super::BASE))?;
    shop.up("--force-recreate")?;
    shop.sees("shop_db", ROWS, "first\n")
}

#[test]
#[ignore = "soak: runs restic several times"]
fn a_deleted_image_volume_is_awaited_until_it_is_restored() -> Result<()> {
    let services = "services:
  db: {<<: *base, command: sleep 900, volumes: ['data:/var']}
volumes: {data: {x-backup: disk}}";
    let Some(shop) = shop_with_target(services)? else {
        return Ok(());
    };
    let inner = image_volume();
    run(&shop, "echo first > /var/db/rows")?;
    shop.says(STATUS, &format!("{inner}=ok"))?;
    shop.says(STATUS, "shop_data=ok")?;
    back_up(&shop)?.ok()?;

    shop.ctl("service scale shop_db=0")?.ok()?;
    for container in shop.docker(2, &format!("ps -aq --filter volume={inner}"))?.lines() {
        shop.docker(2, &format!("rm -f {container}"))?;
    }
    shop.docker(2, &format!("volume rm {inner}"))?;
    shop.ctl("service scale --detach shop_db=1")?.ok()?;
    shop.says("service ps --no-trunc shop_db", "does not exist on this node")?;

    shop.ctl("volume restore shop_data")?.ok()?;
    shop.sees("shop_db", ROWS, "first\n")
}

#[test]
#[ignore = "soak: runs restic several times"]
fn a_restore_after_down_brings_back_the_image_volume() -> Result<()> {
    let services = "services:
  db: {<<: *base, command: sleep 900, volumes: ['data:/var']}
volumes: {data: {x-backup: disk}}";
    let Some(shop) = shop_with_target(services)? else {
        return Ok(());
    };
    let inner = image_volume();
    run(&shop, "echo first > /var/db/rows")?;
    shop.says(STATUS, &format!("{inner}=ok"))?;
    shop.says(STATUS, "shop_data=ok")?;
    let snapshot = back_up(&shop)?.ok()?;

    for down in ["down", "down -v"] {
        run(&shop, "echo later > /var/db/rows")?;
        shop.compose(down)?.ok()?;
        let line = format!("volume restore --node n2 --snapshot {} shop_data", snapshot.trim());
        let restore = shop.ctl(&line)?;
        has(&restore.err, &format!("volume {inner} lies inside it, and is restored too"));
        restore.ok()?;

        shop.up("")?;
        shop.sees("shop_db", ROWS, "first\n")?;
    }
    Ok(())
}

/// The mount that the page of the official image advises, with the layout of its version 17.
const POSTGRES_17: &str = "services:
  db:
    image: postgres:17-layout
    user: postgres
    command: [sh, -c, '[ -e $$PGDATA/PG_VERSION ] || initdb --no-sync; exec postgres']
    stop_signal: SIGINT
    volumes: ['data:/var/lib/postgresql']
volumes: {data: {x-backup: disk}}";

const PGDATA: &str = "/var/lib/postgresql/data";

/// Builds that image on the only host.
fn build_postgres_17(shop: &Shop) -> Result<()> {
    import_postgres(&shop.cluster, 1)?;
    let docker = |line: &[&str]| shop.cluster.rig()?.docker(1, line)?.ok();
    let script = format!("busybox mkdir -p {PGDATA} && busybox chown 999:999 {PGDATA}");
    docker(&["run", "--name=layout", "--network=none", "postgres:test", "sh", "-c", &script])?;

    let volume = format!("--change=VOLUME {PGDATA}");
    let variable = format!("--change=ENV PGDATA={PGDATA}");
    docker(&["commit", &volume, &variable, "layout", "postgres:17-layout"]).map(drop)
}

#[test]
#[ignore = "soak: runs PostgreSQL and restic"]
fn a_restore_of_the_mount_brings_back_the_rows_of_postgresql_17() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("restic")?, cluster(1, 0)?) else {
        return Ok(());
    };
    let store = cluster.dir().join("store");
    fs::create_dir(&store)?;
    let shop = Shop::new(cluster, POSTGRES_17)?;
    build_postgres_17(&shop)?;
    shop.ctl(&format!("backup target add disk {} --cron=@yearly", store.display()))?.ok()?;
    shop.up("")?;

    let sql = |statement: &str, rows: &str| {
        shop.sees("shop_db", &format!("psql -qAtc '{statement}'"), rows)
    };
    sql("create table orders as select generate_series(1, 3) as id", "")?;
    shop.says(STATUS, &format!("{}=ok", types::image_volume::name("shop_db", 1, PGDATA)))?;
    shop.says(STATUS, "shop_data=ok")?;
    sql("insert into orders values (4)", "")?;
    back_up(&shop)?.ok()?;
    sql("insert into orders values (5)", "")?;

    shop.ctl("volume restore shop_data")?.ok()?;
    sql("select id from orders order by id", "1\n2\n3\n4\n")
}
