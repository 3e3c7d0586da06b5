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
mkdir -p repo etc/apt/apt.conf.d etc/apt/preferences.d var/lib/apt/lists/partial \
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

    /// Starts a step, whose lock file is in the test's directory too.
    fn start(&self, input: &str) -> Result<Child> {
        let own = format!("{}/swarmd-machine.lock", self.0.path().display());
        let script = fs::read_to_string(STEPS)?.replace("/run/swarmd-machine.lock", &own);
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
