//! Host paths under `compose up`, on real engines. Each host has its own `/srv`.

use anyhow::{Result, ensure};
use integration::{Cluster, Output, program_or_skip};

use crate::backups::{SLOW, assert_has, ctl, exec, file};
use crate::support::cluster;

/// `db` appends a row to a directory and to a file at every start.
const SHOP: &str = r#"
x-app: &app {image: "busybox:latest", stop_signal: SIGKILL, command: [sleep, "900"]}
services:
  db:
    <<: *app
    restart: always
    command: [sh, -c, "echo row | tee -a /data/rows >> /log; exec sleep 900"]
    volumes: ["/srv/db:/data", "/srv/db.log:/log", "sock:/sock"]
    configs: [settings]
  reader:
    <<: *app
    volumes: ["/srv/db/export:/export:ro", "/srv/db/a/b:/deep:ro"]
volumes:
  sock: {driver_opts: {type: tmpfs, device: tmpfs}}
configs:
  settings: {content: text}
"#;

const MONITORING: &str = r#"
services:
  agent:
    image: busybox:latest
    stop_signal: SIGKILL
    command: [sleep, "900"]
    volumes: ["/:/host:ro", "/var/lib/docker/containers:/logs:ro"]
"#;

fn compose(cluster: &Cluster, project: &str, line: &str) -> Result<Output> {
    // The file has a directory of its own, because the cluster's directory holds the hosts' files.
    std::fs::create_dir_all(cluster.dir().join("shop"))?;
    let path = file(cluster, "shop/compose.yaml", project)?;
    ctl(cluster, 0, &format!("compose -f {path} {line}"))
}

fn up(cluster: &Cluster, project: &str) -> Result<Output> {
    compose(cluster, project, "up -d --pull never --wait-timeout 180")
}

fn sh(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    cluster.rig()?.on(host, &["sh", "-ec", script])
}

/// Gives a host one row in both paths, as an earlier `docker compose` would have left them.
fn fill(cluster: &Cluster, host: usize) -> Result<()> {
    let script = "mkdir -p /srv/db/export; cd /srv; echo row | tee db/rows db.log \
                  > db/export/file; chown 7:8 db db.log";
    sh(cluster, host, script).map(drop)
}

/// Waits until the project runs on a host, and has this many rows in both paths.
fn wait_rows(cluster: &Cluster, host: usize, rows: usize) -> Result<()> {
    let script = format!("[ $(cat /data/rows /log | wc -l) = {} ]", 2 * rows);
    exec(cluster, host, "shop_db", &["sh", "-c", &script])?;
    exec(cluster, host, "shop_reader", &["cat", "/export/file"])?;
    let owners = sh(cluster, host, "stat -L -c %u:%g /srv/db /srv/db.log")?;
    ensure!(owners.trim() == "7:8\n7:8", "{owners}");
    Ok(())
}

/// Deploys the project while only the worker `n2` has its data.
fn deployed() -> Result<Option<Cluster>> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(None);
    };
    ctl(&cluster, 0, "cluster update --dispatcher-heartbeat 10s")?.ok()?;
    fill(&cluster, 2)?;
    let output = up(&cluster, SHOP)?;
    assert_has(&output.err, "found /srv/db on node n2");
    output.ok()?;
    wait_rows(&cluster, 2, 2)?;
    Ok(Some(cluster))
}

fn wait_output(cluster: &Cluster, line: &str, part: &str) -> Result<String> {
    cluster.wait(&format!("{line} to say {part}"), SLOW, |cluster| {
        let output = cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())?;
        let both = output.out + &output.err;
        Ok(both.contains(part).then_some(both))
    })
}

/// Runs the command that a hint names, from `swarmctl` up to the words that follow it.
fn follow(cluster: &Cluster, text: &str, (from, to): (&str, &str), more: &str) -> Result<()> {
    let command = text.split_once(&format!("swarmctl {from}"));
    let rest = command.and_then(|(_, rest)| rest.split_once(to));
    let (rest, _) = rest.ok_or_else(|| anyhow::anyhow!("no hint in: {text}"))?;
    ctl(cluster, 0, &format!("{from}{rest}{more}"))?.ok().map(drop)
}

#[test]
#[ignore = "soak: waits for several reports of volumes"]
fn a_task_stays_with_its_path_which_is_neither_deleted_nor_created_again() -> Result<()> {
    let Some(cluster) = deployed()? else {
        return Ok(());
    };
    let drained = ctl(&cluster, 0, "node drain n2")?;
    assert_has(&drained.err, "will stop and wait for node n2");
    wait_output(&cluster, "service ps --no-trunc shop_db", "is on node n2")?;
    ctl(&cluster, 0, "node update --availability active n2")?.ok()?;
    wait_rows(&cluster, 2, 3)?;

    compose(&cluster, SHOP, "down -v")?.ok()?;
    let removed = ctl(&cluster, 0, "volume rm /srv/db.log")?;
    assert_has(&removed.err, "the data stays in /srv/db.log on node n2");
    up(&cluster, SHOP)?.ok()?;
    wait_rows(&cluster, 2, 4)?;

    compose(&cluster, SHOP, "down")?.ok()?;
    sh(&cluster, 2, "mv /srv/db /srv/unmounted")?;
    compose(&cluster, SHOP, "up -d --pull never --no-wait db")?.ok()?;
    let tasks = "service ps --no-trunc shop_db";
    let waiting = wait_output(&cluster, tasks, "held data, but does not exist")?;
    sh(&cluster, 2, "test ! -e /srv/db")?;
    sh(&cluster, 1, "test ! -e /srv/db -a ! -e /srv/db.log")?;
    follow(&cluster, &waiting, ("volume rm --force", " to start"), "")?;
    let is_new = "[ $(wc -l < /data/rows) = 1 ]";
    exec(&cluster, 2, "shop_db", &["sh", "-c", is_new]).map(drop)
}

#[test]
#[ignore = "soak: moves volumes several times"]
fn paths_move_together_and_never_overwrite_what_the_destination_has() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("rsync")?, deployed()?) else {
        return Ok(());
    };
    let refused = || ctl(&cluster, 0, "volume move /srv/db n1")?.refused(1);
    sh(&cluster, 1, "mkdir -p /srv; echo theirs > /srv/db")?;
    assert_has(refused()?, "/srv/db already exists, as a file");
    let mount = "cd /srv; grep theirs db; rm db; mkdir db; mount -t tmpfs none db";
    sh(&cluster, 1, mount)?;
    assert_has(refused()?, "/srv/db is a mount point");
    sh(&cluster, 2, "head -c 3000000 /dev/zero > /srv/db/large")?;
    let small = "umount /srv/db; mount -t tmpfs -o size=1m,mode=755 none /srv";
    sh(&cluster, 1, small)?;
    assert_has(refused()?, "not enough disk space");
    wait_rows(&cluster, 2, 2)?;

    let linked = "umount /srv; cd /srv; rmdir db; mkdir real; ln -s real db";
    sh(&cluster, 1, linked)?;
    ctl(&cluster, 0, "volume move /srv/db n1")?.ok()?;
    sh(&cluster, 1, "test -f /srv/real/large")?;
    wait_rows(&cluster, 1, 3)?;

    ctl(&cluster, 0, "node drain n1")?;
    let back = ctl(&cluster, 0, "volume move /srv/db.log n2")?;
    assert_has(&back.err, "/srv/.swarmd/");
    back.ok()?;
    wait_rows(&cluster, 2, 4)?;
    let earlier = sh(&cluster, 2, "cat /srv/.swarmd/*/_data/rows")?;
    assert_eq!(earlier.lines().count(), 2);
    Ok(())
}

#[test]
#[ignore = "soak: takes and restores several backups"]
fn a_directory_and_a_file_are_restored_in_place_and_after_the_loss_of_their_node() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("restic")?, deployed()?) else {
        return Ok(());
    };
    let target = cluster.dir().join("backups");
    std::fs::create_dir(&target)?;
    let add = format!("backup target add disk {}", target.display());
    ctl(&cluster, 0, &add)?.ok()?;
    for what in ["--live /srv/db", "--live /srv/db.log", "/srv/db/export"] {
        ctl(&cluster, 0, &format!("volume backup {what}"))?.ok()?;
    }
    sh(&cluster, 2, "echo later > /srv/db.log")?;
    let restored = ctl(&cluster, 0, "volume restore /srv/db.log")?;
    assert_has(&restored.err, "/srv/.swarmd/");
    exec(&cluster, 2, "shop_db", &["sh", "-c", "[ $(wc -l < /log) = 3 ]"])?;
    sh(&cluster, 2, "grep later /srv/.swarmd/*/_data")?;

    cluster.cut_power(1)?;
    wait_output(&cluster, "volume ls", "node unavailable")?;
    ctl(&cluster, 0, "node recover --yes --allow-empty n2")?.ok()?;
    wait_rows(&cluster, 1, 3)
}

#[test]
#[ignore = "soak: waits for several reports of volumes"]
fn the_user_selects_among_copies_on_several_nodes() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    fill(&cluster, 2)?;
    sh(&cluster, 1, "mkdir -p /srv/db; echo stale > /srv/db/rows")?;
    let alone = SHOP.replace(r#", "/srv/db.log:/log""#, "");
    let alone = alone.replace("/db/export", "/db").replace("/db/a/b", "/db");
    let refused = up(&cluster, &alone)?.refused(1)?;
    assert_has(&refused, "/srv/db has data on nodes n1, n2");
    assert!(cluster.list_services(0)?.is_empty());
    follow(&cluster, &refused, ("volume pin", "NODE"), "n2")?;
    up(&cluster, &alone)?.ok()?;
    exec(&cluster, 2, "shop_db", &["cat", "/data/export/file"])?;
    sh(&cluster, 1, "grep stale /srv/db/rows").map(drop)
}

#[test]
#[ignore = "soak: needs a host"]
fn a_bind_of_the_root_or_of_the_engines_directory_starts_and_is_not_pinned() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    // The engine needs this for such binds. On a real machine, systemd does it.
    sh(&cluster, 1, "mount --make-rshared /")?;
    up(&cluster, MONITORING)?.ok()?;
    exec(&cluster, 1, "shop_agent", &["ls", "/host/etc", "/logs"])?;
    assert_eq!(ctl(&cluster, 0, "volume ls -q")?.ok()?.trim(), "");
    Ok(())
}

#[test]
#[ignore = "soak: waits for several reports of volumes"]
fn a_service_runs_where_its_files_are_and_keeps_an_anonymous_volume() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    sh(&cluster, 2, "mkdir -p /srv/media; echo film > /srv/media/film")?;
    sh(&cluster, 1, "mkdir -p /srv/media")?;

    let create = "service create --no-resolve-image --update-monitor=1ms --stop-signal=SIGKILL";
    let media = "--mount=type=bind,src=/srv/media,dst=/media,readonly";
    ctl(&cluster, 0, &format!("{create} --name=player --replicas=2 {media} busybox sleep 900"))?
        .ok()?;
    assert_eq!(cluster.rig()?.containers(2, "player")?.len(), 2);

    let own = "--constraint=node.hostname==n1 --mount=type=volume,dst=/own";
    ctl(&cluster, 0, &format!("{create} --name=db {own} busybox sleep 900"))?.ok()?;
    exec(&cluster, 1, "db", &["sh", "-c", "echo row > /own/rows"])?;
    ctl(&cluster, 0, "service update --force db")?.ok()?;
    assert_eq!(exec(&cluster, 1, "db", &["cat", "/own/rows"])?, "row");
    Ok(())
}
