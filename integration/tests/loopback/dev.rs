//! `swarmd dev`: the first thing that a new user runs.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use integration::{Binaries, signal, wait_for};
use nix::sys::signal::Signal;

#[test]
fn the_throw_away_cluster_converges_and_ends_with_its_result() -> anyhow::Result<()> {
    let mut dev = Command::new(Binaries::built()?.swarmd())
        .args([
            "dev",
            "--managers=1",
            "--workers=1",
            "--exit",
            "--timeout=60",
        ])
        .stdin(Stdio::null())
        .spawn()?;
    let limit = Duration::from_secs(90);
    let status = wait_for("swarmd dev --exit to end", limit, || Ok(dev.try_wait()?));
    if status.is_err() {
        dev.kill()?;
    }
    assert!(status?.success());
    Ok(())
}

#[test]
fn a_closed_terminal_takes_the_throw_away_cluster_down() -> anyhow::Result<()> {
    let (output, terminal) = std::io::pipe()?;
    let mut dev = Command::new(Binaries::built()?.swarmd())
        .args(["dev", "--managers=1", "--workers=0", "--executor=sim"])
        .stdout(terminal)
        .spawn()?;
    let mut lines = BufReader::new(output).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("deploying")));
    drop(lines);
    let dir = std::env::temp_dir().join(format!("swarmd-dev-{}", dev.id()));
    assert!(dir.exists());
    signal(dev.id().try_into()?, Signal::SIGHUP);
    let status = wait_for("swarmd dev to end", Duration::from_secs(60), || {
        Ok(dev.try_wait()?)
    })?;
    assert!(status.success() && !dir.exists(), "{status}");
    Ok(())
}
