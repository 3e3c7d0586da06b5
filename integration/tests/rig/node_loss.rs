//! `node recover`, and restores of volumes that must be on one node, with real engines and restic.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Output, program_or_skip};

use crate::backups::{SLOW, assert_has, ctl, exec, file, wait_listed};
use crate::support::empty_cluster;

const SHOP: &str = r#"
services:
  app:
    image: busybox:latest
    command: [sleep, "3000"]
    stop_signal: SIGKILL
    volumes: ["db:/db", "files:/files", "cache:/cache"]
  dumper:
    image: busybox:latest
    command: [sleep, "3000"]
    stop_signal: SIGKILL
    volumes: ["dumped:/dumped"]
volumes:
  db: {}
  files: {}
  cache: {}
  dumped: {x-backup: {to: disk, command: "echo rows"}}
"#;

const COPIES: &str = "volume ls --format {{.Name}}/{{.Node}}/{{.Status}}";

const READ: &str = "echo $(cat /db/x /files/x /cache/x 2>/dev/null)";

/// Returns the arguments of the command that a message suggests. The quote must be verbatim from
/// the sources, and `output` fills in its placeholders.
pub(crate) fn advice(quote: &'static str, output: &str) -> Result<String> {
    let (_, command) = quote.split_once("`swarmctl ").context("no command")?;
    let start = command.split(['{', '`']).next().unwrap_or_default();
    let (_, rest) = (output.split_once(&format!("`swarmctl {start}")))
        .with_context(|| format!("{quote:?} is not in: {output}"))?;
    Ok(start.to_owned() + rest.split('`').next().unwrap_or_default())
}

/// Two hosts. The restic of the first one does not download while the returned file exists.
fn hosts() -> Result<Option<(Cluster, PathBuf)>> {
    let Some(restic) = program_or_skip("restic")? else {
        return Ok(None);
    };
    let Some(mut cluster) = empty_cluster(2)? else {
        return Ok(None);
    };
    let (bin, store) = (cluster.dir().join("bin"), cluster.dir().join("store"));
    std::fs::create_dir(&bin)?;
    std::fs::create_dir(&store)?;
    let hold = store.join("hold");
    let script = format!(
        "#!/bin/sh\ncase \" $* \" in *' restore '*) while [ -e '{}' ]; do sleep 0.2; done;; esac\n\
         exec '{}' \"$@\"\n",
        hold.display(),
        restic.display()
    );
    let script = file(&cluster, "bin/restic", &script)?;
    std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755))?;
    let manager = cluster.add(&[]);
    let path = format!("{}:{}", bin.display(), std::env::var("PATH")?);
    (cluster.node_mut(manager).environment).push(("PATH".to_owned(), path));
    cluster.start(manager, &["init"])?;
    cluster.ready(manager)?;
    let add = format!("backup target add disk {} --cron=@yearly", store.display());
    ctl(&cluster, 0, &format!("{add} --cluster-state=false"))?.ok()?;
    Ok(Some((cluster, hold)))
}

/// Deploys the project on a worker `n2`, and writes `old` to the volumes of `app`.
fn with_shop() -> Result<Option<(Cluster, PathBuf)>> {
    let Some((mut cluster, hold)) = hosts()? else {
        return Ok(None);
    };
    cluster.join(0, integration::Role::Worker, &[])?;
    // Under load, a shorter period could mark a node as down that the test has not switched off.
    ctl(&cluster, 0, "cluster update --dispatcher-heartbeat=4s")?.ok()?;
    ctl(&cluster, 0, "node update --availability pause n1")?.ok()?;
    let compose = file(&cluster, "compose.yaml", SHOP)?;
    let up = format!("compose -p shop -f {compose} up -d --pull never");
    ctl(&cluster, 0, &up)?.ok()?;
    ctl(&cluster, 0, "node update --availability active n1")?.ok()?;
    write(&cluster, 2, "old")?;
    Ok(Some((cluster, hold)))
}

fn write(cluster: &Cluster, host: usize, word: &str) -> Result<()> {
    let script = format!("echo {word} | tee /db/x /files/x /cache/x; sync");
    exec(cluster, host, "shop_app", &["sh", "-c", &script]).map(drop)
}

fn read(cluster: &Cluster, host: usize) -> Result<String> {
    exec(cluster, host, "shop_app", &["sh", "-c", READ])
}

/// Repeats a command until it succeeds, because a scheduled backup may be in its way.
fn eventually(cluster: &Cluster, via: usize, line: &str) -> Result<String> {
    cluster.wait(line, SLOW, |cluster| ctl(cluster, via, line)?.ok().map(Some))
}

fn lose_n2(cluster: &mut Cluster) -> Result<()> {
    cluster.cut_power(1)?;
    wait_listed(cluster, 0, "volume ls", "node unavailable")
}

/// Starts a recovery in the background, and waits until its downloads hang.
fn start_recovery(cluster: &Cluster) -> Result<std::process::Child> {
    let line = ["node", "recover", "--yes", "--allow-empty", "n2"];
    let mut command = cluster.ctl_command(0, &line);
    let child = command.stderr(Stdio::piped()).spawn()?;
    let running = "backup ps --format {{.Kind}}/{{.State}}";
    wait_listed(cluster, 0, running, "restore/running")?;
    wait_listed(cluster, 0, COPIES, "dumped/n1")?;
    Ok(child)
}

#[test]
#[ignore = "soak: cuts the power of a host twice"]
fn a_recovery_yields_to_a_returning_node_and_continues_after_an_interruption() -> Result<()> {
    let Some((mut cluster, hold)) = with_shop()? else {
        return Ok(());
    };
    for volume in ["shop_db", "shop_files", "shop_dumped"] {
        eventually(&cluster, 0, &format!("volume backup {volume}"))?;
    }
    write(&cluster, 2, "new")?;
    lose_n2(&mut cluster)?;
    let listed = ctl(&cluster, 0, "volume ls")?.err;
    let recover = advice("`swarmctl node recover {host}`", &listed)?;
    let Output { code, out, err } = ctl(&cluster, 0, &format!("{recover} --yes"))?;
    ensure!(code == 1 && out.matches("ago (disk)").count() == 2);
    assert_has(err, "volume shop_cache has no backup");

    std::fs::write(&hold, "")?;
    let first = start_recovery(&cluster)?;
    cluster.power_on(1)?;
    let first = first.wait_with_output()?;
    let messages = String::from_utf8(first.stderr)?;
    println!("{messages}");
    assert_eq!(first.status.code(), Some(1));
    assert_has(&messages, "node n2 is back");
    assert_eq!(read(&cluster, 2)?, "new new new");
    let fetch = advice(
        "`swarmctl volume restore {name} --target {target} --slot {slot} --snapshot {id:.8} --as \
         NAME`",
        &messages,
    )?;

    lose_n2(&mut cluster)?;
    let mut second = start_recovery(&cluster)?;
    second.kill()?;
    second.wait()?;
    std::fs::remove_file(&hold)?;
    ctl(&cluster, 0, &fetch.replace("NAME", "rows"))?.ok()?;
    for volume in ["db", "files"] {
        wait_listed(&cluster, 0, COPIES, &format!("shop_{volume}/n1/pinned"))?;
    }
    ensure!(cluster.rig()?.containers(1, "shop_app")?.is_empty());
    for _twice in 0..2 {
        ctl(&cluster, 0, &format!("{recover} --yes --allow-empty"))?.ok()?;
        assert_eq!(read(&cluster, 1)?, "old old");
    }
    Ok(())
}

#[test]
#[ignore = "soak: runs restic and rsync several times"]
fn a_restore_of_one_volume_on_another_node_takes_its_group_along() -> Result<()> {
    let Some((cluster, _)) = with_shop()? else {
        return Ok(());
    };
    let cluster = &cluster;
    let risk = ctl(cluster, 0, "cluster what-if n2")?.ok()?;
    let backup = advice("or run `swarmctl volume backup {volume}`", &risk)?;
    assert_eq!(backup, "volume backup shop_cache");
    eventually(cluster, 0, &backup)?;
    write(cluster, 2, "new")?;
    ctl(cluster, 0, "volume restore shop_cache --node n1")?.ok()?;
    assert_eq!(read(cluster, 1)?, "new new old");

    let refused = ctl(cluster, 0, "node recover --yes n1")?.refused(1)?;
    let drain = advice("`swarmctl node drain --move-volumes {host}`", &refused)?;
    ctl(cluster, 0, &drain)?.ok()?;
    assert_eq!(read(cluster, 2)?, "new new old");
    Ok(())
}

#[test]
#[ignore = "soak: cuts the power of a host"]
fn a_group_that_a_returning_node_finds_split_is_joined_with_its_newer_data() -> Result<()> {
    let Some((mut cluster, _)) = with_shop()? else {
        return Ok(());
    };
    eventually(&cluster, 0, "volume backup shop_db")?;
    write(&cluster, 2, "new")?;
    lose_n2(&mut cluster)?;
    ctl(&cluster, 0, "volume restore shop_db --node n1 --abandon n2")?.ok()?;
    assert_has(ctl(&cluster, 0, "volume ls")?.err, "node recover n2`");
    cluster.power_on(1)?;
    let quote = "`swarmctl volume ls` shows whether a task still waits";
    let list = advice("`swarmctl volume ls` shows whether a task still waits", quote)?;
    let join = cluster.wait("the hint", SLOW, |cluster| {
        let listed = ctl(cluster, 0, &list)?.err;
        advice("together with `swarmctl volume move {volume} {to}`", &listed).map(Some)
    })?;
    eventually(&cluster, 0, &join)?;
    let host = if join.ends_with("n1") { 1 } else { 2 };
    assert_eq!(read(&cluster, host)?, "old new new");
    Ok(())
}

const BUILT: &str = r#"
services:
  app:
    build: .
    stop_signal: SIGKILL
    volumes: ["db:/db"]
volumes: {db: {}}
"#;

/// Runs a `compose` command in the project, with a node's engine as the local one.
fn in_project(cluster: &Cluster, node: usize, line: &str) -> Result<String> {
    let engine = format!("unix://{}", cluster.rig()?.engine(node + 1)?.0.display());
    let line = format!("{line} --wait-timeout=180");
    let mut command = cluster.ctl_command(node, &line.split(' ').collect::<Vec<_>>());
    command.current_dir(cluster.dir().join("shop"));
    command.env("DOCKER_HOST", engine).env("DOCKER_BUILDKIT", "0");
    let done = command.output()?;
    let messages = String::from_utf8(done.stderr)?;
    ensure!(done.status.success(), "{messages}");
    Ok(messages)
}

#[test]
#[ignore = "soak: builds an image, and loses every machine"]
fn after_the_loss_of_every_machine_later_backups_are_found_and_images_are_rebuilt() -> Result<()> {
    let Some((mut cluster, _)) = hosts()? else {
        return Ok(());
    };
    std::fs::create_dir(cluster.dir().join("shop"))?;
    file(&cluster, "shop/compose.yaml", BUILT)?;
    let dockerfile = "FROM busybox\nCOPY compose.yaml /\nCMD [\"sleep\", \"3000\"]\n";
    file(&cluster, "shop/Dockerfile", dockerfile)?;
    in_project(&cluster, 0, "compose up -d")?;
    assert_has(ctl(&cluster, 0, "cluster what-if")?.ok()?, "is lost");
    let state = cluster.dir().join("state").display().to_string();
    ctl(&cluster, 0, &format!("cluster backup {state}"))?.ok()?;
    exec(&cluster, 1, "shop_app", &["sh", "-c", "echo kept > /db/x"])?;
    eventually(&cluster, 0, "volume backup shop_db")?;
    cluster.cut_power(0)?;

    let new = cluster.add(&[]);
    cluster.start(new, &["restore", &state])?;
    cluster.ready(new)?;
    let messages = cluster.wait("the new node to report its volumes", SLOW, |cluster| {
        let done = ctl(cluster, new, "node recover --yes n1")?;
        Ok((done.code == 0).then_some(done.err))
    })?;
    let up = advice("or run `swarmctl compose up -d` in its project", &messages)?;
    assert_has(in_project(&cluster, new, &up)?, "building image");
    assert_eq!(read(&cluster, 2)?, "kept");
    Ok(())
}

const BLOG: &str = r#"
x-backup: disk
services:
  app:
    image: busybox:latest
    command: [sleep, "3000"]
    stop_signal: SIGKILL
    volumes: ["data:/data", "files:/files"]
volumes: {data: {}, files: {}}
"#;

#[test]
#[ignore = "soak: builds an image, and loses every machine"]
fn a_kit_restores_images_and_volumes_and_those_that_the_state_lacks_are_named() -> Result<()> {
    let Some((mut cluster, _)) = hosts()? else {
        return Ok(());
    };
    let kit = cluster.dir().join("kit").display().to_string();
    ctl(&cluster, 0, "backup target update disk --cluster-state")?.ok()?;
    ctl(&cluster, 0, &format!("backup kit {kit}"))?.ok()?;

    std::fs::create_dir(cluster.dir().join("shop"))?;
    file(&cluster, "shop/compose.yaml", BUILT)?;
    let dockerfile = "FROM busybox\nCOPY compose.yaml /\nCMD [\"sleep\", \"3000\"]\n";
    file(&cluster, "shop/Dockerfile", dockerfile)?;
    in_project(&cluster, 0, "compose up -d")?;
    exec(&cluster, 1, "shop_app", &["sh", "-c", "echo kept > /db/x"])?;
    ctl(&cluster, 0, "volume backup shop_db")?.ok()?;
    ctl(&cluster, 0, "backup target update disk --cluster-state=false")?.ok()?;
    ctl(&cluster, 0, "cluster backup --target disk")?.ok()?;

    // No backup of the cluster state knows this project.
    let blog = file(&cluster, "blog.yaml", BLOG)?;
    let deploy_blog = format!("compose -p blog -f {blog} up -d --pull never");
    ctl(&cluster, 0, &deploy_blog)?.ok()?;
    exec(&cluster, 1, "blog_app", &["sh", "-c", "echo post | tee /data/x /files/x"])?;
    ctl(&cluster, 0, "volume backup blog_data blog_files")?.ok()?;
    cluster.cut_power(0)?;

    let new = cluster.add(&[]);
    cluster.start(new, &["restore", &kit])?;
    cluster.ready(new)?;
    let recovered = ctl(&cluster, new, "cluster recover --yes")?;
    ensure!(recovered.code == 0);
    assert_eq!(read(&cluster, 2)?, "kept");

    let restore_first = advice(
        "it, run `swarmctl volume restore {name} --target {target} --slot {slot} --node NODE`",
        &recovered.err,
    )?;
    ctl(&cluster, new, &restore_first.replace("NODE", "n2"))?.ok()?;

    let deployed = ctl(&cluster, new, &deploy_blog)?.err;
    ensure!(!deployed.contains("volume blog_data is created"));
    let restore_second = advice(
        "back, run `swarmctl volume restore {name} --target {target} --snapshot {id:.8}`",
        &deployed,
    )?;
    eventually(&cluster, new, &restore_second)?;
    assert_eq!(exec(&cluster, 2, "blog_app", &["cat", "/data/x", "/files/x"])?, "post\npost");
    Ok(())
}
