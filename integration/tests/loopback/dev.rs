//! `swarmd dev`: the first thing that a new user runs.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use integration::{Binaries, signal, wait_for};
use nix::sys::signal::Signal;

#[test]
fn the_throw_away_cluster_converges_and_ends_with_its_result() -> anyhow::Result<()> {
    let mut dev = Command::new(Binaries::built()?.swarmd())
        .args(["dev", "--managers=1", "--workers=1", "--exit", "--timeout=60"])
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
    let status = wait_for("swarmd dev to end", Duration::from_secs(60), || Ok(dev.try_wait()?))?;
    assert!(status.success() && !dir.exists(), "{status}");
    Ok(())
}

#[test]
#[ignore = "soak: waits for the loss of a quorum"]
fn the_throw_away_cluster_converges_across_an_election() -> anyhow::Result<()> {
    let binaries = Binaries::built()?;
    let mut dev = Command::new(binaries.swarmd())
        .args(["dev", "--workers=0", "--exit", "--timeout=120"])
        .stdout(Stdio::piped())
        .spawn()?;
    let dir = std::env::temp_dir().join(format!("swarmd-dev-{}", dev.id()));
    let output = BufReader::new(dev.stdout.take().context("no output")?);
    let mut lines = output.lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("deploying")));
    let pid = |name| {
        let lock = std::fs::read_to_string(dir.join(name).join("state/lock"))?;
        anyhow::Ok(lock.trim().parse()?)
    };
    let followers = [pid("manager-2")?, pid("manager-3")?];
    let send = |what| followers.iter().for_each(|pid| signal(*pid, what));
    send(Signal::SIGSTOP);
    let is_leaderless = wait_for("the leader to step down", Duration::from_secs(60), || {
        let mut list = Command::new(binaries.swarmctl());
        list.env("SWARM_SOCKET", dir.join("manager-1/control.sock"));
        Ok((!list.args(["node", "ls"]).output()?.status.success()).then_some(()))
    });
    send(Signal::SIGCONT);
    let rest: Vec<_> = lines.collect();
    assert!(dev.wait()?.success(), "{rest:?}");
    assert!(!rest.iter().any(|line| line.contains("may still run")));
    is_leaderless
}

/// Waits until a URL on this machine answers with a text.
fn serves(url: &str, text: &str) -> anyhow::Result<()> {
    wait_for(url, Duration::from_secs(60), || {
        let mut curl = Command::new("curl");
        let answer = curl.args(["-s", "-m5", "--noproxy", "*", url]).output()?;
        Ok(String::from_utf8(answer.stdout)?.contains(text).then_some(()))
    })
}

/// Deploys an image without a command, and a command that listens on a different port from the one
/// that is published. Returns their URLs.
fn deploy_with_ports(dir: &Path) -> anyhow::Result<[String; 2]> {
    let free = || anyhow::Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port());
    let (image, published, target) = (free()?, free()?, free()?);
    let (binaries, file) = (Binaries::built()?, dir.join("compose.yaml"));
    let program = binaries.swarmd();
    let compose = format!(
        "services:
          web: {{image: nginx, ports: ['{image}:80'], deploy: {{replicas: 3}}}}
          own:
            image: none
            command: [{}, placeholder, --image=own, --serve={target}]
            ports: ['{published}:{target}']",
        program.display()
    );
    std::fs::write(&file, compose)?;
    let mut deploy = Command::new(binaries.swarmctl());
    deploy.env("SWARM_SOCKET", dir.join("manager-1/control.sock"));
    deploy.args(["stack", "deploy", "--timeout=60s", "site", "-c"]);
    ensure!(deploy.arg(file).status()?.success());
    Ok([image, published].map(|port| format!("http://127.0.0.1:{port}")))
}

#[test]
#[ignore = "soak: waits for two deploys"]
fn the_throw_away_cluster_serves_its_site_and_published_ports_until_it_ends() -> anyhow::Result<()>
{
    let mut dev = Command::new(Binaries::built()?.swarmd())
        .args(["dev", "--managers=1", "--workers=1"])
        .stdout(Stdio::piped())
        .spawn()?;
    let dir = std::env::temp_dir().join(format!("swarmd-dev-{}", dev.id()));
    let output = BufReader::new(dev.stdout.take().context("no output")?);
    let visit = || {
        let mut lines = output.lines().map_while(Result::ok);
        let result = |line: &String| line.contains("serving") || line.contains("cannot");
        let line = lines.find(result).context("no site")?;
        let site = line.strip_prefix("demo: serving ").context(line.clone())?;
        serves(site, "Hello from task demo_web.")?;
        let [image, own] = deploy_with_ports(&dir)?;
        serves(&image, "a placeholder runs for nginx")?;
        serves(&own, "a placeholder runs for own")?;
        anyhow::Ok([site.to_owned(), image, own])
    };
    let urls = visit();
    signal(dev.id().try_into()?, Signal::SIGTERM);
    dev.wait()?;
    for url in urls? {
        let port = url.rsplit(':').next().unwrap_or_default();
        wait_for("the port to close", Duration::from_secs(60), || {
            Ok(std::net::TcpStream::connect(format!("127.0.0.1:{port}")).err())
        })?;
    }
    Ok(())
}
