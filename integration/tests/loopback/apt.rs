//! The steps of `swarmctl machine` that use apt, against a real apt with private directories, a
//! local repository and a mock `dpkg`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use integration::program_or_skip;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use tempfile::TempDir;

use crate::commands::assert_has;

const STEPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/client/provision/src/steps.sh");

/// Offers the packages `tool` and `restic`. The mock `dpkg` logs its calls to the file `calls`.
const PREPARE: &str = r#"
mkdir -p run repo etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial \
    var/cache/apt/archives/partial var/lib/dpkg var/log/apt
touch var/lib/dpkg/status calls
for name in tool restic; do
    echo $name >repo/$name.deb
    printf '%s\n' "Package: $name" 'Version: 1' 'Architecture: all' "Filename: ./$name.deb" \
        "Size: $(stat -c %s repo/$name.deb)" \
        "SHA256: $(sha256sum <repo/$name.deb | cut -d ' ' -f 1)" ''
done >repo/Packages
echo "deb [trusted=yes] copy:$PWD/repo ./" >etc/apt/sources.list
printf '#!/bin/sh\necho "$@" >>%s/calls\n' "$PWD" >dpkg
chmod +x dpkg
printf '%s;\n' "Dir \"$PWD/\"" "Dir::State::status \"$PWD/var/lib/dpkg/status\"" \
    "Dir::Bin::dpkg \"$PWD/dpkg\"" 'APT::Sandbox::User "root"' >apt.conf
"#;

/// An engine with the process ID 7, whose program was replaced. The mock `systemctl` restarts it by
/// running the file `restart`.
const OLD_ENGINE: &str = r#"
mkdir -p run/systemd/system proc/7 usr/local/sbin
echo 7 >run/docker.pid
ln -s '/usr/sbin/dockerd (deleted)' proc/7/exe
echo "ln -sfn /usr/sbin/dockerd $PWD/proc/7/exe; : >$PWD/proc/7/maps" >restart
printf '#!/bin/sh\n[ "$1" != restart ] || . %s/restart\n' "$PWD" >usr/local/sbin/systemctl
chmod +x usr/local/sbin/systemctl
"#;

struct Machine(TempDir);

impl Machine {
    fn new() -> Result<Option<Self>> {
        if program_or_skip("apt-get")?.is_none() {
            return Ok(None);
        }
        let dir = tempfile::tempdir()?;
        let mut sh = Command::new("sh");
        let prepared = sh.args(["-ec", PREPARE]).current_dir(&dir).output()?;
        ensure!(prepared.status.success(), "{prepared:?}");
        Ok(Some(Self(dir)))
    }

    /// Takes a lock as apt does, until the file is closed.
    fn lock(&self, path: &str) -> Result<File> {
        let file = File::create(self.0.path().join(path))?;
        let whole = libc::flock {
            l_type: libc::F_WRLCK.try_into()?,
            l_whence: 0,
            l_start: 0,
            l_len: 0,
            l_pid: 0,
        };
        fcntl(&file, FcntlArg::F_SETLK(&whole))?;
        Ok(file)
    }

    fn sh(&self, script: &str) -> Result<()> {
        let ended = Command::new("sh").args(["-ec", script]).current_dir(&self.0).output()?;
        ensure!(ended.status.success(), "{ended:?}");
        Ok(())
    }

    /// Runs a step that must succeed, and returns its results.
    fn run(&self, input: &str) -> Result<String> {
        let ended = self.start(input)?.wait_with_output()?;
        ensure!(ended.status.success(), "{ended:?}");
        Ok(String::from_utf8(ended.stdout)?)
    }

    /// Starts a step, which sees the test's directory instead of the machine's own.
    fn start(&self, input: &str) -> Result<Child> {
        let root = self.0.path().display();
        let mut script = fs::read_to_string(STEPS)?;
        for path in ["/run/", "/proc/", "/boot ", "/var/lib/swarmd", "/usr/local/sbin"] {
            script = script.replace(path, &format!("{root}{path}"));
        }
        let mut step = Command::new("bash")
            .args(["-c", &script])
            .env("APT_CONFIG", self.0.path().join("apt.conf"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut stdin = step.stdin.take().context("no input")?;
        stdin.write_all(input.as_bytes())?;
        Ok(step)
    }
}

#[test]
fn steps_wait_for_each_lock_of_apt_and_say_so() -> Result<()> {
    for (lock, input, package) in [
        ("var/lib/apt/lists/lock", "packages\ntool\n", "tool"),
        ("var/cache/apt/archives/lock", "packages\ntool\n", "tool"),
        ("var/lib/dpkg/lock-frontend", "packages\ntool\n", "tool"),
        ("var/lib/apt/lists/lock", "restic\n", "restic"),
    ] {
        let Some(machine) = Machine::new()? else {
            return Ok(());
        };
        let (held, mut step) = (machine.lock(lock)?, machine.start(input)?);
        let output = BufReader::new(step.stdout.take().context("no output")?);
        let mut lines = output.lines().map_while(Result::ok);
        let has_waited = lines.any(|line| line.starts_with("swarmd-machine:waiting="));
        drop(held);
        let ended = step.wait_with_output()?;
        ensure!(has_waited && ended.status.success(), "{lock}: {ended:?}");
        let calls = fs::read_to_string(machine.0.path().join("calls"))?;
        assert_has(calls, &format!("{package}_1_all.deb"));
    }
    Ok(())
}

#[test]
fn a_failed_installation_shows_the_error_of_the_update() -> Result<()> {
    let Some(machine) = Machine::new()? else {
        return Ok(());
    };
    fs::remove_file(machine.0.path().join("repo/Packages"))?;
    let ended = machine.start("packages\ntool\n")?.wait_with_output()?;
    let errors = String::from_utf8(ended.stderr)?;
    ensure!(!ended.status.success());
    assert_has(&errors, "Unable to locate package tool");
    assert_has(&errors, "apt-get update: E: Failed to fetch");
    let optional = machine.start("restic\n")?.wait_with_output()?;
    ensure!(optional.status.success(), "{optional:?}");
    let results = String::from_utf8(optional.stdout)?;
    assert_has(results, "error=apt-get update: E: Failed to fetch");
    Ok(())
}

#[test]
fn a_patch_leaves_no_old_engine_running() -> Result<()> {
    let Some(machine) = Machine::new()? else {
        return Ok(());
    };
    machine.sh(OLD_ENGINE)?;

    for upgrade in ["", "echo '0-1 r-xp /usr/lib/libc.so.6 (deleted)' >proc/7/maps"] {
        machine.sh(upgrade)?;
        assert_has(machine.run("download\n")?, "upgrades=yes");
        assert!(!machine.run("patch\n")?.contains("reboot="));
        assert!(!machine.run("download\n")?.contains("upgrades="));
    }
    Ok(())
}

#[test]
fn an_engine_that_a_restart_does_not_renew_needs_a_reboot_or_fails_the_patch() -> Result<()> {
    let Some(machine) = Machine::new()? else {
        return Ok(());
    };
    machine.sh(OLD_ENGINE)?;

    machine.sh("echo true >restart")?;
    assert_has(machine.run("patch\n")?, "reboot=yes");

    machine.sh("echo false >restart")?;
    let ended = machine.start("patch\n")?.wait_with_output()?;
    ensure!(!ended.status.success());
    assert_has(String::from_utf8(ended.stderr)?, "the upgraded engine does not start");
    Ok(())
}

#[test]
fn a_daemon_with_a_replaced_library_needs_a_reboot() -> Result<()> {
    let Some(machine) = Machine::new()? else {
        return Ok(());
    };
    machine.sh("mkdir -p var/lib/swarmd proc/8/fd; echo 8 >var/lib/swarmd/lock")?;
    machine.sh("ln var/lib/swarmd/lock proc/8/fd/3")?;

    machine.sh("echo '0-1 rw-s /memfd:buffer (deleted)' >proc/8/maps")?;
    assert!(!machine.run("download\n")?.contains("reboot="));

    machine.sh("echo '0-1 r-xp /usr/lib/libc.so.6 (deleted)' >proc/8/maps")?;
    assert_has(machine.run("download\n")?, "reboot=yes");
    Ok(())
}
