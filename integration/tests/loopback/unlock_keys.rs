//! An unlock key takes effect only after the user has received it.

use std::fs::{self, File};
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster, Release};

use crate::advice::advice;
use crate::support::SOON;

const LOCK: [&str; 3] = ["cluster", "update", "--autolock"];
const ROTATE: [&str; 3] = ["cluster", "unlock-key", "--rotate"];

/// Extracts the only unlock key in `text`.
fn key_in(text: &str) -> Result<&str> {
    let mut keys = text.split_whitespace().filter(|w| w.starts_with("SWMKEY-1-"));
    let key = keys.next().with_context(|| format!("no key in {text:?}"))?;
    ensure!(keys.next().is_none(), "two keys in {text:?}");
    Ok(key)
}

/// Starts the stopped manager with the unlock key in `text`.
fn unlock_with(cluster: &mut Cluster, text: &str) -> Result<()> {
    let file = cluster.dir().join("key").display().to_string();
    fs::write(&file, key_in(text)?)?;
    cluster.start(0, &["run", "--unlock-key-file", &file])?;
    cluster.ready(0).map(drop)
}

#[test]
fn a_manager_that_dies_as_it_stores_a_new_key_opens_with_the_one_that_was_shown() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let keys = cluster.node(0).state_dir.join("keys");
    // The file's header has a locked flag, and the version of the cluster settings that locked it.
    let version = || fs::read(&keys).map(|file| (file[6] == 1).then(|| file[8..16].to_vec()));
    for change in [LOCK, ROTATE, ROTATE] {
        let before = version()?;
        let mut command = cluster.ctl_command(0, &change);
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let deadline = Instant::now() + SOON;
        while version()? == before {
            ensure!(Instant::now() < deadline, "the key is not stored");
            std::thread::yield_now();
        }
        cluster.kill(0)?;
        let done = child.wait_with_output()?;
        let shown = String::from_utf8(done.stdout)?;
        unlock_with(&mut cluster, &shown)?;
        let mut read = advice("run `swarmctl cluster unlock-key` before any manager restarts");
        if !done.status.success() {
            read = read.printed_in(&String::from_utf8(done.stderr)?)?;
        }
        assert_eq!(key_in(&read.run(&mut cluster, 0)?)?, key_in(&shown)?);
    }
    Ok(())
}

#[test]
fn a_key_that_cannot_be_shown_or_whose_update_is_refused_changes_nothing() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    // Send the commands through the follower, which forwards the key.
    let current = || cluster.ctl(1, &["cluster", "unlock-key", "-q"]);
    let bad = [&LOCK[..], &["--dispatcher-heartbeat=8760h"]].concat();
    ensure!(cluster.ctl(1, &bad)?.refused(1)?.contains("is not in use"));
    for change in [LOCK, ROTATE] {
        let before = current()?;
        let closed = Stdio::from(std::io::pipe()?.1);
        for output in [File::create("/dev/full")?.into(), closed] {
            let done = cluster.ctl_command(1, &change).stdout(output).output()?;
            ensure!(done.status.code() == Some(1), "{done:?}");
            assert_eq!(current()?, before);
        }
        let shown = cluster.ctl_ok(1, &change)?;
        assert_eq!(key_in(&shown)?, current()?.out.trim());
        assert_ne!(current()?, before);
    }
    let key = current()?.out;
    assert_eq!(key_in(&cluster.ctl_ok(1, &LOCK)?)?, key.trim());
    let quiet = cluster.ctl_ok(1, &[&ROTATE[..], &["-q"]].concat())?;
    ensure!(quiet != key && quiet == current()?.out);
    Ok(())
}

#[test]
fn clients_and_managers_of_the_last_release_still_change_keys() -> Result<()> {
    let (Some(old), new) = (Release::LAST.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    for (manager, client) in [(&old, &new), (&new, &old)] {
        let mut cluster = Cluster::loopback_with(manager.clone(), "sim")?;
        cluster.form(1, 0)?;
        for change in [LOCK, ROTATE] {
            cluster.install(client);
            let shown = cluster.ctl_ok(0, &change)?;
            cluster.kill(0)?;
            cluster.install(manager);
            unlock_with(&mut cluster, &shown)?;
        }
    }
    Ok(())
}
