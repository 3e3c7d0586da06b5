//! The commands that end a setback. `histories/backups/timelines.rs` has older disks and losses.

use anyhow::Result;

use super::{IMAGE, app, assert_has, ctl, deploy_on_worker, exec, wait_listed, with_files};
use crate::node_loss::advice;

const STATUS: &str = "backup status --format={{.Volume}}={{.Status}}";

#[test]
#[ignore = "soak: runs restic many times"]
fn emptied_volumes_are_reported_until_they_are_restored_or_accepted() -> Result<()> {
    let Some((cluster, _)) = with_files()? else {
        return Ok(());
    };
    let restart =
        || ctl(&cluster, 0, "service update -q --force --no-resolve-image shop_app")?.ok();
    let problems = |volume: &str| ctl(&cluster, 0, &format!("volume inspect {volume}"))?.ok();
    let back_up = || {
        ctl(&cluster, 0, "volume backup shop_files")?.ok()?;
        ctl(&cluster, 0, "volume backup shop_dumped")?.ok()
    };

    // Files that are replaced or cut off raise no problem.
    app(&cluster, 2, "seq 999 > /files/log; echo rows > '/dumped/a b'")?;
    back_up()?;
    app(&cluster, 2, "rm /files/log; echo order > /files/new")?;
    restart()?;
    back_up()?;
    assert!(!ctl(&cluster, 0, STATUS)?.ok()?.contains("backwards"));

    app(&cluster, 2, "rm -f /files/* /dumped/*")?;
    restart()?;
    wait_listed(&cluster, 0, STATUS, "shop_files=backwards")?;
    assert_has(ctl(&cluster, 0, "backup drill shop")?.refused(1)?, "has gone backwards");

    let of_files = problems("shop_files")?;
    let restore =
        advice("restore it with `swarmctl volume restore {source} --snapshot {id}`", &of_files)?;
    ctl(&cluster, 0, &restore)?.ok()?;
    assert_eq!(app(&cluster, 2, "cat /files/new")?, "order");

    let of_dump = problems("shop_dumped")?;
    let fetch =
        advice("dump with `swarmctl volume restore {source} --snapshot {id} --as NAME`", &of_dump)?;
    ctl(&cluster, 0, &fetch.replace("NAME", "fetched"))?.ok()?;
    assert_has(ctl(&cluster, 0, STATUS)?.ok()?, "shop_dumped=backwards");

    let accept = advice("data with `swarmctl volume pin {volume} {node}{slot}`", &of_dump)?;
    ctl(&cluster, 0, &accept)?.ok()?;
    restart()?;
    assert!(!ctl(&cluster, 0, "alert ls")?.ok()?.contains("backwards"));
    Ok(())
}

/// Its command never reaches the server, but names it.
const DATABASE: &str = "
services:
  db:
    image: redis:test
    command: [sh, -c, 'touch /data/initialized; sleep 900; redis-server']
    stop_signal: SIGKILL
    volumes: [rows:/data]
volumes: {rows: {}}
";

#[test]
#[ignore = "soak: runs restic many times"]
fn a_database_does_not_start_on_an_emptied_volume_before_the_user_has_chosen() -> Result<()> {
    let Some((cluster, _)) = with_files()? else {
        return Ok(());
    };
    cluster.rig()?.docker(2, &["tag", IMAGE, "redis:test"])?.ok()?;
    deploy_on_worker(&cluster, DATABASE)?;
    let db = |script| exec(&cluster, 2, "shop_db", &["sh", "-c", script]);
    let empty_and_restart = || {
        ctl(&cluster, 0, "volume backup shop_rows")?.ok()?;
        db("rm /data/*")?;
        ctl(&cluster, 0, "service update -d --force --no-resolve-image shop_db")?.ok()?;

        wait_listed(&cluster, 0, "service ps --no-trunc shop_db", "has gone backwards")?;
        assert_eq!(cluster.rig()?.containers(2, "shop_db")?, Vec::<String>::new());
        ctl(&cluster, 0, "volume inspect shop_rows")?.ok()
    };

    db("echo order > /data/rows")?;
    let problems = empty_and_restart()?;
    let restore =
        advice("restore it with `swarmctl volume restore {source} --snapshot {id}`", &problems)?;
    ctl(&cluster, 0, &restore)?.ok()?;
    assert_eq!(db("cat /data/rows")?, "order");

    let problems = empty_and_restart()?;
    let accept = advice("data with `swarmctl volume pin {volume} {node}{slot}`", &problems)?;
    ctl(&cluster, 0, &accept)?.ok()?;
    assert_eq!(db("ls /data/*")?, "/data/initialized");
    Ok(())
}

/// The rig has one architecture, so no move here prints this hint.
#[test]
#[ignore = "soak: runs restic"]
fn the_command_in_the_warning_about_an_architecture_stops_a_move() -> Result<()> {
    let Some((cluster, _)) = with_files()? else {
        return Ok(());
    };
    ctl(&cluster, 0, "cluster update --dispatcher-heartbeat=1m")?.ok()?;

    cluster.freeze(1, true)?;
    let id = ctl(&cluster, 0, "volume move --detach shop_files n1")?.ok()?;
    let hint = format!("`swarmctl backup cancel {:.12}`", id.trim());
    let cancel = advice("to stop now, run `swarmctl backup cancel {id:.12}`", &hint)?;
    ctl(&cluster, 0, &cancel)?.ok()?;
    cluster.freeze(1, false)?;

    wait_listed(&cluster, 0, "backup ps --format={{.Kind}}={{.State}}", "move=failed")
}
