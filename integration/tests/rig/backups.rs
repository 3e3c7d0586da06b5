//! Backups and restores of volumes, with real engines, restic, SeaweedFS and PostgreSQL.

mod assurance;
mod copies;
mod defaults;
mod earlier_releases;
mod full_disk;
mod outbound;
mod parked;
mod previews;
mod setbacks;
mod yielding;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Output, S3Server, program_or_skip, wait_for};
use nix::sys::signal::Signal;

use crate::support::{IMAGE, cluster, empty_cluster};

pub(crate) const SLOW: Duration = Duration::from_secs(180);

const DATABASE: &str = r#"
services:
  db:
    image: postgres:test
    user: postgres
    environment: {PGDATA: /data}
    command: [sh, -c, "[ -e /data/PG_VERSION ] || initdb --no-sync; exec postgres"]
    stop_signal: SIGINT
    volumes: ["data:/data"]
volumes:
  data: {x-exclusive: true, x-backup: {to: offsite, max-pause: 1m}}
"#;

/// Prints the number of transactions if all balances agree.
const AUDIT: &str = "select count(*) from pgbench_history having
    sum(delta) = (select sum(abalance) from pgbench_accounts) and
    sum(delta) = (select sum(tbalance) from pgbench_tellers) and
    sum(delta) = (select sum(bbalance) from pgbench_branches)";

/// Frequent checkpoints make any copy inconsistent unless it is a point-in-time snapshot.
const LOAD: &str = "while psql -qc checkpoint; do sleep 0.2; done & pgbench -n -c 2 -R 100 -T 900";

const FILES: &str = r#"
services:
  app:
    image: busybox:latest
    command: [sleep, "900"]
    stop_signal: SIGKILL
    volumes: ["files:/files", "dumped:/dumped"]
    deploy: {restart_policy: {delay: 100ms}}
volumes:
  files: {x-backup: disk}
  dumped: {x-backup: {to: disk, command: "cat '/dumped/a b'"}}
"#;

pub(crate) fn ctl(cluster: &Cluster, via: usize, line: &str) -> Result<Output> {
    let words: Vec<_> = line.split(' ').collect();
    let done = cluster.ctl_command(via, &words).output()?;
    let output = Output {
        code: done.status.code().unwrap_or(-1),
        out: String::from_utf8(done.stdout)?,
        err: String::from_utf8(done.stderr)?,
    };
    println!("$ swarmctl {line}\n{}{}", output.err, output.out);
    Ok(output)
}

#[track_caller]
pub(crate) fn assert_has(output: impl AsRef<str>, part: &str) {
    let output = output.as_ref();
    assert!(output.contains(part), "no {part:?} in: {output}");
}

pub(crate) fn file(cluster: &Cluster, name: &str, content: &str) -> Result<String> {
    let path = cluster.dir().join(name);
    std::fs::write(&path, content)?;
    Ok(path.display().to_string())
}

/// Deploys a stack while only the worker `n2` takes tasks.
fn deploy_on_worker(cluster: &Cluster, compose: &str) -> Result<()> {
    ctl(cluster, 0, "node update --availability pause n1")?.ok()?;
    let compose = file(cluster, "compose.yaml", compose)?;
    let deploy = format!("stack deploy -q --resolve-image=never -c {compose} shop");
    ctl(cluster, 0, &deploy)?.ok()?;
    ctl(cluster, 0, "node update --availability active n1")?.ok()?;
    Ok(())
}

/// Runs a command in the container of a service on a host, until it succeeds.
pub(crate) fn exec(
    cluster: &Cluster,
    host: usize,
    service: &str,
    words: &[&str],
) -> Result<String> {
    cluster.wait(&format!("{words:?} on host {host}"), SLOW, |cluster| {
        let rig = cluster.rig()?;
        let container = rig.containers(host, service)?.pop();
        let line = ["exec", &container.context("no container")?];
        let printed = rig.docker(host, &[&line[..], words].concat())?.ok()?;
        Ok(Some(printed.trim().to_owned()))
    })
}

pub(crate) fn transactions(cluster: &Cluster, host: usize) -> Result<u64> {
    let counted = exec(cluster, host, "shop_db", &["psql", "-Atc", AUDIT])?;
    counted.parse().context("the balances do not agree")
}

pub(crate) fn wait_listed(cluster: &Cluster, via: usize, line: &str, part: &str) -> Result<()> {
    cluster.wait(&format!("{line} to say {part}"), SLOW, |cluster| {
        let output = cluster.ctl_ok(via, &line.split(' ').collect::<Vec<_>>())?;
        Ok(output.contains(part).then_some(()))
    })
}

pub(crate) fn import_postgres(cluster: &Cluster, hosts: usize) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rig/postgres-image.sh");
    let image = cluster.dir().join("postgres.tar").display().to_string();
    ensure!(Command::new(script).arg(&image).status()?.success());
    for host in 1..=hosts {
        let import = ["import", &image, "postgres:test"];
        cluster.rig()?.docker(host, &import)?.ok()?;
    }
    Ok(())
}

/// Backs up the database under load. Returns the minimum number of transactions in the backup.
fn back_up_under_load(cluster: &Cluster, host: usize) -> Result<u64> {
    let count = ["psql", "-Atc", "select count(*) from pgbench_history"];
    let count = || anyhow::Ok(exec(cluster, host, "shop_db", &count)?.parse::<u64>()?);
    let (idle, load) = (count()?, format!("({LOAD}) >/dev/null 2>&1 &"));
    exec(cluster, host, "shop_db", &["sh", "-c", &load])?;
    let grown = |from: u64| {
        let more = |_: &Cluster| Ok(Some(count()?).filter(|now| *now > from + 100));
        cluster.wait("transactions", SLOW, more)
    };
    let before = grown(idle)?;
    let done = ctl(cluster, 0, "volume backup shop_data")?;
    assert_has(&done.err, "containers were paused for");
    done.ok()?;
    grown(count()?)?;
    Ok(before)
}

#[test]
#[ignore = "soak: runs PostgreSQL and SeaweedFS, and loses every machine"]
fn a_database_under_load_comes_back_from_a_lost_node_and_from_a_lost_cluster() -> Result<()> {
    for program in ["restic", "weed", "pgbench"] {
        if program_or_skip(program)?.is_none() {
            return Ok(());
        }
    }
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    let s3 = S3Server::start(cluster.rig()?, &cluster.dir().join("s3"))?;
    import_postgres(&cluster, 3)?;
    cluster.form(1, 1)?;
    let keys = S3Server::CREDENTIALS.join("\n");
    let add = format!("backup target add offsite {} --credentials-file", s3.location);
    let wrong = file(&cluster, "wrong", &format!("{keys}x"))?;
    let refused = ctl(&cluster, 0, &format!("{add} {wrong}"))?.refused(1)?;
    assert_has(refused, "cannot open the repository");
    let keys = file(&cluster, "keys", &keys)?;
    let password = ctl(&cluster, 0, &format!("{add} {keys} --cron=@yearly"))?.ok()?;
    deploy_on_worker(&cluster, DATABASE)?;
    exec(&cluster, 2, "shop_db", &["pgbench", "-iq"])?;

    let before = back_up_under_load(&cluster, 2)?;
    cluster.cut_power(1)?;
    wait_listed(&cluster, 0, "volume ls", "node unavailable")?;
    let hint = "`swarmctl node recover n2`";
    assert_has(ctl(&cluster, 0, "cluster status")?.err, hint);
    let restore = "volume restore shop_data --node n1";
    assert_has(ctl(&cluster, 0, restore)?.refused(1)?, "add --abandon n2");
    ctl(&cluster, 0, &format!("{restore} --abandon n2"))?.ok()?;
    assert!(transactions(&cluster, 1)? >= before);
    assert_eq!(exec(&cluster, 1, "shop_db", &["stat", "-c%u:%a", "/data"])?, "999:700");

    let before = back_up_under_load(&cluster, 1)?;
    ctl(&cluster, 0, "cluster backup --target offsite")?.ok()?;
    ctl(&cluster, 0, "backup ls shop_data")?.ok()?;
    let on_target = ctl(&cluster, 0, "backup volumes --format={{.Volume}}={{.Status}}")?.ok()?;
    assert_eq!(on_target, "shop_data=in the cluster\n");
    let stderr = ctl(&cluster, 0, "backup ls shop_date")?.refused(1)?;
    assert_has(stderr, "no backup of volume \"shop_date\"");
    ctl(&cluster, 0, "volume ls")?.ok()?;
    cluster.cut_power(0)?;
    let state = cluster.dir().join("state").display().to_string();
    let fetch = format!(
        "env {} RESTIC_PASSWORD={} restic --no-cache -r {}/cluster dump latest \
         /_data/cluster.backup > {state}",
        S3Server::CREDENTIALS.join(" "),
        password.trim(),
        s3.location,
    );
    cluster.rig()?.on(3, &["sh", "-c", &fetch])?;
    let new = cluster.add(&[]);
    cluster.start(new, &["restore", &state])?;
    cluster.ready(new)?;
    cluster
        .wait("the new node to report its volumes", SLOW, |cluster| {
            let done = ctl(cluster, new, "volume restore shop_data --node n3 --abandon n1")?;
            if done.err.contains("does not report") { Ok(None) } else { Ok(Some(done)) }
        })?
        .ok()?;
    assert!(transactions(&cluster, 3)? >= before);
    Ok(())
}

/// Deploys `shop_app` on the worker, with a directory as backup target. Also returns its password.
fn with_files() -> Result<Option<(Cluster, String)>> {
    if program_or_skip("restic")?.is_none() {
        return Ok(None);
    }
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(None);
    };
    let store = cluster.dir().join("store");
    std::fs::create_dir(&store)?;
    let add = format!("backup target add disk {} --cron=@yearly", store.display());
    let password = ctl(&cluster, 0, &add)?.ok()?;
    deploy_on_worker(&cluster, FILES)?;
    let status = "backup status --format={{.Volume}}={{.Status}}";
    wait_listed(&cluster, 0, status, "shop_files=ok")?;
    Ok(Some((cluster, password.trim().to_owned())))
}

fn app(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    exec(cluster, host, "shop_app", &["sh", "-c", script])
}

/// Runs a script in a new container on the worker, with the volume mounted at `/v`.
fn in_volume(cluster: &Cluster, volume: &str, script: &str) -> Result<String> {
    let mount = format!("--volume={volume}:/v");
    let run = ["run", "--rm", "--network=none", &mount, IMAGE, "sh", "-c", script];
    Ok(cluster.rig()?.docker(2, &run)?.ok()?.trim().to_owned())
}

fn volumes(cluster: &Cluster) -> Result<Vec<String>> {
    let listed = cluster.rig()?.docker(2, &["volume", "ls", "-q"])?.ok()?;
    Ok(listed.lines().map(str::to_owned).collect())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn a_restore_replaces_all_of_the_data_or_none_and_keeps_what_it_replaces() -> Result<()> {
    let Some((cluster, password)) = with_files()? else {
        return Ok(());
    };
    let (cluster, read) = (&cluster, "cat '/files/-a \"b\"'");
    app(cluster, 2, "echo one > '/files/-a \"b\"'")?;
    let first = ctl(cluster, 0, "volume backup shop_files")?.ok()?;
    app(cluster, 2, "echo two > '/files/-a \"b\"'")?;
    ctl(cluster, 0, "volume backup --live shop_files")?.ok()?;
    app(cluster, 2, "echo three > '/files/-a \"b\"'")?;
    let running = cluster.rig()?.containers(2, "shop_app")?;

    ctl(cluster, 0, "volume restore shop_files --as drill")?.ok()?;
    assert_eq!(in_volume(cluster, "drill", "cat /v/*")?, "two");
    // Open the repository without the cluster, as the guide describes.
    let by_hand = format!(
        "export RESTIC_PASSWORD=$(printf %s volumes/shop_files | openssl dgst -sha256 -hmac \
         {password} -r | cut -c1-64); restic --no-cache -r {}/store/volumes/shop_files ls latest",
        cluster.dir().display()
    );
    assert_has(cluster.rig()?.on(1, &["sh", "-c", &by_hand])?, "/_data/-a \"b\"");

    // A download that fails stops no task, and leaves nothing behind.
    let packs = cluster.dir().join("store/volumes/shop_files/data");
    std::fs::rename(&packs, packs.with_extension("away"))?;
    let restore = format!("volume restore shop_files --snapshot {}", first.trim());
    assert_has(ctl(cluster, 0, &restore)?.refused(1)?, "cannot download");
    std::fs::rename(packs.with_extension("away"), &packs)?;
    assert_eq!(cluster.rig()?.containers(2, "shop_app")?, running);

    // A restore does not replace data that an unmanaged container uses.
    let run = ["run", "-d", "--name=other", "--network=none", "-vshop_files:/v", IMAGE];
    cluster.rig()?.docker(2, &[&run[..], &["sleep", "900"]].concat())?.ok()?;
    assert_has(ctl(cluster, 0, &restore)?.refused(1)?, "uses the volume");
    cluster.rig()?.docker(2, &["rm", "-f", "other"])?.ok()?;
    assert_eq!(app(cluster, 2, read)?, "three");
    assert_eq!(volumes(cluster)?, ["drill", "shop_dumped", "shop_files"]);

    ctl(cluster, 0, &restore)?.ok()?;
    assert_eq!(app(cluster, 2, read)?, "one");
    let previous = volumes(cluster)?.pop().context("no volume")?;
    assert_has(ctl(cluster, 0, "backup ps")?.ok()?, &format!("previous data in {previous}"));
    assert_eq!(in_volume(cluster, &previous, "cat /v/*")?, "three");

    // A pruned volume is not backed up as empty, and its task waits for the restore.
    ctl(cluster, 0, "service scale -q shop_app=0")?.ok()?;
    cluster.wait("the volume to be pruned", SLOW, |cluster| {
        let rig = cluster.rig()?;
        rig.docker(2, &["container", "prune", "-f"])?.ok()?;
        rig.docker(2, &["volume", "rm", "shop_files"])?.ok().map(Some)
    })?;
    ctl(cluster, 0, "service scale -d shop_app=1")?.ok()?;
    assert_has(ctl(cluster, 0, "volume backup shop_files")?.refused(1)?, "does not exist");

    // The volume last had the data of the earlier restore, and not that of the latest backup.
    ctl(cluster, 0, "volume restore shop_files")?.ok()?;
    assert_eq!(app(cluster, 2, read)?, "one");
    Ok(())
}

#[test]
#[ignore = "soak: waits for scheduled backups"]
fn a_failing_dump_is_reported_until_a_scheduled_one_succeeds() -> Result<()> {
    let Some((cluster, _)) = with_files()? else {
        return Ok(());
    };
    let cluster = &cluster;
    let update = ["backup", "target", "update", "disk", "--cluster-state=false"];
    cluster.ctl_ok(0, &[&update[..], &["--cron=*/15 * * * * *"]].concat())?;
    wait_listed(cluster, 0, "volume ls", "never (failed)")?;
    let warning = "the dump command in service shop_app exited with code 1: cat: can't open";
    assert_has(ctl(cluster, 0, "cluster status")?.err, warning);
    ctl(cluster, 0, "backup status")?.ok()?;
    assert_eq!(ctl(cluster, 0, "backup ls -q shop_dumped")?.ok()?, "");

    app(cluster, 2, "echo rows > '/dumped/a b'")?;
    let status = "backup status --format={{.Volume}}={{.Status}}";
    wait_listed(cluster, 0, status, "shop_dumped=ok\nshop_files=ok")?;
    cluster.ctl_ok(0, &[&update[..], &["--cron=@yearly"]].concat())?;
    cluster.wait("the last backup to end", SLOW, |cluster| {
        let states = cluster.ctl_ok(0, &["backup", "ps", "--format={{.State}}"])?;
        Ok(states.lines().all(|s| s == "done" || s == "failed").then_some(()))
    })?;
    let refused = ctl(cluster, 0, "volume restore shop_dumped")?.refused(1)?;
    assert_has(refused, "holds the output of a command");
    ctl(cluster, 0, "volume restore shop_dumped --as sql")?.ok()?;
    assert_eq!(in_volume(cluster, "sql", "cat /v/dump")?, "rows");
    assert_has(ctl(cluster, 0, "backup target rm disk")?.refused(1)?, "service shop_app");
    Ok(())
}

#[test]
#[ignore = "soak: runs restic many times"]
fn operations_continue_after_their_daemon_was_killed() -> Result<()> {
    let Some((mut cluster, _)) = with_files()? else {
        return Ok(());
    };
    app(&cluster, 2, "echo one > /files/f")?;
    let container = cluster.rig()?.containers(2, "shop_app")?.pop();
    let inspect = ["inspect", "--format={{.Id}}", &container.context("no container")?];
    let id = cluster.rig()?.docker(2, &inspect)?.ok()?.trim().to_owned();

    // Recreate the state that a daemon leaves if it dies while containers are paused.
    let operation = ctl(&cluster, 0, "volume backup -d shop_files")?.ok()?;
    cluster.kill(1)?;
    let journals = cluster.node(1).state_dir.join("worker/operations");
    std::fs::create_dir_all(&journals)?;
    let journal = journals.join(operation.trim());
    std::fs::write(journal.with_extension("lock"), "")?;
    std::fs::write(journal.with_extension("json"), format!(r#"{{"paused": ["{id}"]}}"#))?;
    let _or_it_was_paused = cluster.rig()?.docker(2, &["pause", &id])?;
    cluster.resume(1)?;
    app(&cluster, 2, "true")?;
    let states = "backup ps --format={{.Kind}}={{.State}}";
    let ids = "backup ps --no-trunc --format={{.ID}}={{.State}}";
    cluster.wait("a backup", SLOW, |cluster| {
        // The backup fails if the node was marked down before it accepted the operation.
        let all = ctl(cluster, 0, ids)?.ok()?;
        let is = |state| all.contains(&format!("{}={state}", operation.trim()));
        if is("failed") {
            ctl(cluster, 0, "volume backup shop_files")?.ok()?;
        }
        Ok((is("failed") || is("done")).then_some(()))
    })?;

    // An unmanaged container blocks the last phase of the restore until both daemons are killed.
    app(&cluster, 2, "echo two > /files/f")?;
    let run = ["run", "-d", "--name=other", "--network=none", "-vshop_files:/v", IMAGE];
    cluster.rig()?.docker(2, &[&run[..], &["sleep", "900"]].concat())?.ok()?;
    ctl(&cluster, 0, "volume restore -d shop_files")?.ok()?;
    wait_listed(&cluster, 0, states, "restore=swapping")?;
    cluster.kill(1)?;
    wait_listed(&cluster, 0, "service ps --no-trunc shop_app", "is being restored")?;
    cluster.kill(0)?;
    cluster.rig()?.docker(2, &["rm", "-f", "other"])?.ok()?;
    cluster.resume(0)?;
    cluster.resume(1)?;
    assert_eq!(app(&cluster, 2, "cat /files/f")?, "one");
    cluster.wait("the journals to be removed", SLOW, |_| {
        Ok(journals.read_dir()?.next().is_none().then_some(()))
    })?;
    let previous = volumes(&cluster)?.pop().context("no volume")?;
    assert_eq!(in_volume(&cluster, &previous, "cat /v/f")?, "two");
    Ok(())
}

/// Starts backups until one pauses the task, and returns the path of its freezer state file.
fn catch_a_pause(cluster: &Cluster) -> Result<String> {
    let (rig, daemon) = (cluster.rig()?, cluster.pid(1)?);
    let id = rig.docker(2, &["ps", "-q", "--no-trunc"])?.ok()?;
    let group = format!("/sys/fs/cgroup/freezer/docker/{}/freezer.state", id.trim());
    let seen_from_here = format!("/proc/{daemon}/root{group}");
    cluster.wait("a pause", SLOW, |cluster| {
        ctl(cluster, 0, "volume backup -d shop_files")?;
        let is_frozen = || {
            let state = std::fs::read_to_string(&seen_from_here)?;
            Ok((state.trim() == "FROZEN").then(|| group.clone()))
        };
        wait_for("the freezer", Duration::from_secs(20), is_frozen).map(Some)
    })
}

/// Sends a signal to the worker's daemon during a pause, and waits for its task to continue.
fn a_pause_ends_after(signal: Signal) -> Result<()> {
    let Some((cluster, _)) = with_files()? else {
        return Ok(());
    };
    // The pause includes a directory walk, so many files lengthen it.
    app(&cluster, 2, "cd /files; seq 20000 | xargs touch")?;
    let daemon = cluster.pid(1)?;
    let group = catch_a_pause(&cluster)?;
    integration::signal(daemon, signal);
    let resumed = cluster.wait("the task to continue", SLOW, |cluster| {
        let state = cluster.rig()?.on(2, &["cat", &group])?;
        Ok((state.trim() == "THAWED").then_some(()))
    });
    integration::signal(daemon, Signal::SIGCONT);
    resumed
}

#[test]
#[ignore = "soak: copies many files"]
fn a_daemon_that_dies_during_a_snapshot_leaves_no_task_paused() -> Result<()> {
    a_pause_ends_after(Signal::SIGKILL)
}

#[test]
#[ignore = "soak: waits for the limit of a pause"]
fn a_daemon_that_hangs_during_a_snapshot_leaves_no_task_paused() -> Result<()> {
    a_pause_ends_after(Signal::SIGSTOP)
}
