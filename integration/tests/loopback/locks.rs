//! Encryption at rest and autolock on managers.

use std::fs::{self, File};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster, Release, Role};

use crate::advice::advice;
use crate::managers::{configs, logged, write};
use crate::secrecy::contains_text;
use crate::support::{SOON, processes, sleepers};

const LOCKED: &str = "this manager is locked";
const RESEALED: &str = "log and snapshots are encrypted with a new key";

/// Extracts the unlock key from `text`, saves it, and returns the path of the file.
fn save_key(cluster: &Cluster, name: &str, text: &str) -> Result<String> {
    let key = text.split_whitespace().find(|w| w.starts_with("SWMKEY-1-"));
    let file = cluster.dir().join(name).display().to_string();
    fs::write(&file, key.with_context(|| format!("no key in {text}"))?)?;
    Ok(file)
}

/// Starts a node and waits until it reports that it is locked.
fn start_locked(cluster: &mut Cluster, node: usize, verb: &[&str]) -> Result<()> {
    cluster.start(node, verb)?;
    cluster.wait("it to be locked", SOON, |cluster| {
        Ok(cluster.node(node).stdout_text().contains(LOCKED).then_some(()))
    })
}

/// Runs `cluster unlock` and returns its standard error, which is empty on success.
fn unlock(cluster: &Cluster, node: usize, file: &str) -> Result<String> {
    let done = Command::new(Binaries::built()?.swarmctl())
        .args(["cluster", "unlock", "--socket"])
        .arg(&cluster.node(node).socket)
        .stdin(File::open(file)?)
        .output()?;
    ensure!(done.status.success() == done.stderr.is_empty(), "{done:?}");
    Ok(String::from_utf8(done.stderr)?)
}

fn restart_with(cluster: &mut Cluster, node: usize, verb: &[&str], file: &str) -> Result<()> {
    start_locked(cluster, node, verb)?;
    assert_eq!(unlock(cluster, node, file)?, "");
    cluster.ready(node).map(drop)
}

fn wait_resealed(cluster: &Cluster, node: usize, times: usize) -> Result<()> {
    cluster.wait("a change of keys", SOON, |cluster| {
        Ok((logged(cluster, node, RESEALED)? >= times).then_some(()))
    })
}

/// Returns whether a node's disk has a private key or a config name in plaintext.
fn is_readable(cluster: &Cluster, node: usize) -> Result<bool> {
    let dir = &cluster.node(node).state_dir;
    cluster.wait("files that hold still", SOON, |_| {
        Ok(Some(contains_text(dir, "PRIVATE KEY")? || contains_text(dir, "canary")?))
    })
}

#[test]
fn a_locked_manager_waits_for_its_key_and_so_do_its_backup_and_its_recovery() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let first = cluster.add(&[]);
    cluster.start(first, &["init", "--autolock"])?;
    cluster.ready(first)?;
    let init_output = cluster.node(first).stdout_text();
    let key = save_key(&cluster, "key", &init_output)?;
    let wrong = save_key(&cluster, "wrong", &format!("SWMKEY-1-{}", "A".repeat(43)))?;
    write(&cluster, first, "canary")?;
    sleepers(&cluster, first, "web", 1)?;
    let before = processes(&cluster, "web");
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.ctl_ok(first, &["cluster", "backup", &backup])?;
    ensure!(unlock(&cluster, first, &key)?.contains("is not locked"));
    cluster.kill(first)?;
    ensure!(!is_readable(&cluster, first)? && !contains_text(&backup, "canary")?);

    start_locked(&mut cluster, first, &["run"])?;
    ensure!(cluster.ctl(first, &["node", "ls"])?.refused(1)?.contains(LOCKED));
    ensure!(cluster.swarmd(first, &["status"])?.out.contains(LOCKED));
    ensure!(unlock(&cluster, first, &wrong)?.contains("not the unlock key"));
    ensure!(unlock(&cluster, first, &backup)?.contains("not an unlock key"));
    let give = advice("give it the unlock key with `swarmctl cluster unlock`");
    let (give, input) = (give.printed_in(&cluster.node(first).stdout_text())?, format!("<{key}"));
    give.with(&[&input]).run(&mut cluster, first)?;
    ensure!(configs(&cluster, first)?.contains("canary"));
    cluster.ready(first)?;
    advice("does not answer yet; see `swarmd status`").run(&mut cluster, first)?;
    cluster.stop(first)?;

    let dir = cluster.node(first).state_dir.clone();
    let mut recover = Command::new(Binaries::built()?.swarmd());
    recover.args(["recover", "--state-dir"]).arg(&dir);
    ensure!(String::from_utf8(recover.output()?.stderr)?.contains(LOCKED));
    let shown = recover.args(["--unlock-key-file", &key]).output()?.stdout;
    ensure!(String::from_utf8(shown)?.contains("1 configs"));
    fs::remove_file(dir.join("certificates/swarm-node.key"))?;
    fs::remove_file(dir.join("raft/member"))?;
    restart_with(&mut cluster, first, &["run", "--force-new-cluster"], &key)?;
    ensure!(processes(&cluster, "web") == before && !is_readable(&cluster, first)?);

    cluster.stop(first)?;
    fs::write(dir.join("keys"), "junk")?;
    let output = cluster.swarmd(first, &["run"])?.refused(5)?;
    let leave = advice("back, or `swarmd leave --force`");
    leave.printed_in(&output)?.run(&mut cluster, first)?;
    let from_backup = advice("a backup with `swarmd restore FILE`").printed_in(&output)?;
    let restore = ["restore", &backup, "--unlock-key-file"];
    let output = cluster.swarmd(first, &restore[..2])?.refused(1)?;
    ensure!(output.contains("it is encrypted"), "{output}");
    let output = cluster.swarmd(first, &[&restore[..], &[&wrong]].concat())?;
    ensure!(output.refused(1)?.contains("not the unlock key"));
    from_backup.with(&restore[1..]).with(&[&key]).run(&mut cluster, first)?;
    ensure!(configs(&cluster, first)?.contains("canary"));
    cluster.kill(first)?;
    ensure!(!is_readable(&cluster, first)?);
    start_locked(&mut cluster, first, &["run"])?;
    let give = advice("after a restart, `swarmctl cluster unlock`").printed_in(&init_output)?;
    give.with(&[&input]).run(&mut cluster, first)?;
    cluster.ready(first).map(drop)
}

#[test]
fn managers_follow_the_key_through_absence_promotion_and_demotion() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 1)?;
    write(&cluster, 0, "canary")?;
    let stderr = cluster.ctl(0, &["cluster", "unlock-key"])?.refused(1)?;
    let lock = advice("`swarmctl cluster update --autolock` makes one").printed_in(&stderr)?;
    let locked = lock.with(&["--snapshot-interval=2"]).run(&mut cluster, 0)?;
    let old = save_key(&cluster, "old", &locked)?;
    (0..3).try_for_each(|node| wait_resealed(&cluster, node, 1))?;
    cluster.kill(2)?;
    let rotated = cluster.ctl_ok(1, &["cluster", "unlock-key", "--rotate"])?;
    let new = save_key(&cluster, "new", &rotated)?;

    start_locked(&mut cluster, 2, &["run"])?;
    ensure!(unlock(&cluster, 2, &new)?.contains("needs the key from before"));
    let give = advice("locked until `swarmctl cluster unlock`").printed_in(&locked)?;
    give.with(&[&format!("<{old}")]).run(&mut cluster, 2)?;
    wait_resealed(&cluster, 2, 2)?;
    cluster.kill(2)?;
    ensure!(!is_readable(&cluster, 2)?);
    cluster.swarmd(2, &["run", "--unlock-key-file", &old])?.refused(2)?;
    cluster.start(2, &["run", "--unlock-key-file", &new])?;
    cluster.ready(2)?;

    cluster.ctl_ok(0, &["node", "promote", "n4"])?;
    cluster.wait_voters(0, 4)?;
    cluster.stop(3)?;
    ensure!(!is_readable(&cluster, 3)? && !cluster.node(3).logged().contains(RESEALED));
    restart_with(&mut cluster, 3, &["run"], &new)?;
    cluster.ctl_ok(0, &["node", "demote", "n4"])?;
    cluster.wait("its keys to go", SOON, |cluster| {
        Ok((!cluster.node(3).state_dir.join("keys").exists()).then_some(()))
    })?;
    cluster.kill(3)?;
    cluster.resume(3)?;

    (1..3).try_for_each(|node| cluster.kill(node))?;
    let shown = cluster.ctl_ok(0, &["cluster", "unlock-key", "-q"])?;
    assert_eq!(shown.trim(), fs::read_to_string(&new)?);
    restart_with(&mut cluster, 2, &["run"], &new)?;
    write(&cluster, 0, "again")?;
    cluster.ctl_ok(0, &["cluster", "update", "--autolock=false"])?;
    logged(&cluster, 2, "needs no unlock key any more")?;
    cluster.kill(2)?;
    cluster.resume(2)
}

/// Stored by 0.1.0, the log and the snapshots are not encrypted.
#[test]
fn an_upgrade_encrypts_a_state_in_plain_text() -> Result<()> {
    let Some(old) = Release::V0_1_0.programs()? else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    cluster.ctl_ok(0, &["cluster", "update", "--snapshot-interval=3"])?;
    (0..5).try_for_each(|n| write(&cluster, 0, &format!("canary{n}")))?;
    let dir = cluster.node(0).state_dir.clone();
    let retired = dir.join("raft.retired-1");
    std::fs::create_dir_all(retired.join("log"))?;

    cluster.upgrade_at_once()?;
    wait_resealed(&cluster, 0, 1)?;
    cluster.kill(0)?;
    let log = dir.join("raft");
    ensure!(!contains_text(&log, "canary")? && !contains_text(&log, "PRIVATE KEY")?);
    cluster.resume(0)?;
    let second = cluster.join(0, Role::Manager, &[])?;
    ensure!(configs(&cluster, second)?.len() == 5);
    ensure!(retired.exists(), "an upgrade removed what was set aside");
    cluster.ctl_ok(0, &["cluster", "update", "--autolock"])?;

    // The backup from before the migration is in plain text too.
    cluster.wait("the lock to remove both", SOON, |_| {
        Ok((!retired.exists() && !contains_text(&dir, "canary")?).then_some(()))
    })
}
