//! The ingress on real hosts: no request fails, and certificates come from a real ACME server.

mod certificates;
mod differential;
mod scaling;
mod traefik;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster};

use crate::support::{IMAGE, cluster};

const SLOW: Duration = Duration::from_secs(180);

/// The backend server. Tests stop it with `SIGKILL`.
const SERVER: &str = include_str!("ingress/server.sh");

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/rig/ingress");

fn ctl(cluster: &Cluster, via: usize, line: &str) -> Result<String> {
    let words: Vec<_> = line.split_whitespace().collect();
    let done = cluster.ctl_command(via, &words).output()?;
    let stderr = String::from_utf8(done.stdout)? + &String::from_utf8(done.stderr)?;
    println!("$ swarmctl {line}\n{stderr}");
    ensure!(done.status.success(), "{line}: {stderr}");
    Ok(stderr)
}

fn file(cluster: &Cluster, name: &str, content: &str) -> Result<String> {
    let path = cluster.dir().join(name);
    std::fs::write(&path, content)?;
    Ok(path.display().to_string())
}

/// Deploys two replicas without placement constraints.
fn deploy(cluster: &Cluster, routes: &str) -> Result<()> {
    let command = serde_json::to_string(&["sh", "-c", &SERVER.replace('$', "$$")])?;
    let compose = format!(
        "services:\n  web:\n    image: {IMAGE}\n    command: {command}\n    \
         stop_signal: SIGKILL\n    \
         deploy: {{replicas: 2, update_config: {{monitor: 1s}}}}\n    x-routes: {routes}\n"
    );
    let compose = file(cluster, "compose.yaml", &compose)?;
    ctl(cluster, 0, &format!("stack deploy -q --resolve-image=never -c {compose} shop"))?;
    cluster.wait_running(0, "shop_web", 2, SLOW).map(drop)
}

fn wait_listed(cluster: &Cluster, via: usize, part: &str) -> Result<()> {
    cluster.wait(&format!("route ls to say {part}"), SLOW, |cluster| {
        let output = cluster.ctl_ok(via, &["route", "ls"])?;
        ensure!(output.contains(part), "{output}");
        println!("{output}");
        Ok(Some(()))
    })
}

/// Returns a host's proxy processes, each as `PID UID`.
fn proxies(cluster: &Cluster, host: usize) -> Result<Vec<String>> {
    let listed = cluster.rig()?.on(host, &["ps", "-eo", "pid=,uid=,comm="])?;
    let lines = listed.lines().filter_map(|line| line.trim().strip_suffix("swarmd-proxy"));
    Ok(lines.map(|line| line.trim().to_owned()).collect())
}

/// Copies the binaries, so that they count as a different build.
fn copy_of_programs(cluster: &Cluster, round: usize) -> Result<Binaries> {
    let dir = cluster.dir().join(format!("build{round}"));
    let built = Binaries::built()?;
    std::fs::create_dir(&dir)?;
    std::fs::copy(built.swarmd(), dir.join("swarmd"))?;
    std::os::unix::fs::symlink(built.swarmctl(), dir.join("swarmctl"))?;
    Binaries::in_dir(dir)
}

fn restart(cluster: &mut Cluster, nodes: [usize; 2]) -> Result<()> {
    for node in nodes {
        cluster.stop(node)?;
        cluster.resume(node)?;
    }
    Ok(())
}

/// Updates, restarts, upgrades and drains. Each host retains `kept` old proxies for WebSockets.
fn disturb(cluster: &mut Cluster, round: usize, kept: usize) -> Result<()> {
    let update = "service update --quiet --force shop_web --update-order";
    ctl(cluster, 0, &format!("{update}=start-first"))?;
    let before = [proxies(cluster, 1)?, proxies(cluster, 2)?];
    let mut all = before.iter().flatten();
    ensure!(all.all(|proxy| proxy.ends_with(" 65534")), "{before:?}");
    restart(cluster, [1, 0])?;
    assert_eq!([proxies(cluster, 1)?, proxies(cluster, 2)?], before);
    let next = copy_of_programs(cluster, round)?;
    cluster.install(&next);
    restart(cluster, [0, 1])?;
    // The old proxies still have long requests, for which this update must wait too.
    ctl(cluster, 0, &format!("{update}=stop-first"))?;
    for host in [1, 2] {
        cluster.wait("the old proxy to end", SLOW, |cluster| {
            let now = proxies(cluster, host)?;
            ensure!(now.len() == 1 + kept && now != before[host - 1], "{now:?}");
            Ok(Some(()))
        })?;
    }
    ctl(cluster, 0, "node update --availability drain n2")?;
    cluster.wait("the drained node to be empty", SLOW, |cluster| {
        let left = cluster.rig()?.containers(2, "shop_web")?;
        Ok(left.is_empty().then_some(()))
    })?;
    cluster.wait_running(0, "shop_web", 2, SLOW)?;
    ctl(cluster, 0, "node update --availability active n2").map(drop)
}

/// Runs `act` while clients send requests to both hosts. Returns the count of each outcome.
fn under_load(
    cluster: &mut Cluster,
    (variables, ca): (&str, &str),
    act: impl FnOnce(&mut Cluster) -> Result<()>,
) -> Result<BTreeMap<String, u64>> {
    let (dir, rig) = (cluster.dir().display().to_string(), cluster.rig()?);
    let (one, other) = (rig.address(1), rig.address(2));
    let load = format!(
        "{variables} {SCRIPTS}/load.py shop.internal {ca} {dir} {one} {other} >{dir}/load 2>&1 &"
    );
    rig.client(&["sh", "-c", &load])?;
    let acted = act(cluster);
    file(cluster, "stop", "")?;
    let outcomes = cluster.wait("the load to end", SLOW, |_| {
        let output = std::fs::read_to_string(format!("{dir}/load"))?;
        serde_json::from_str(&output).context(output).map(Some)
    })?;
    println!("{outcomes:?}");
    acted.map(|()| outcomes)
}

#[test]
#[ignore = "soak: hosts with engines"]
fn no_request_fails_through_updates_restarts_upgrades_and_a_drain() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, 0, "ingress enable")?;
    deploy(&cluster, "[shop.internal:8000]")?;
    let ca = served(&cluster)?;
    let outcomes = under_load(&mut cluster, ("", &ca), |cluster| disturb(cluster, 0, 0))?;
    let kinds: Vec<_> = outcomes.keys().collect();
    assert_eq!(kinds, ["get", "http2", "long", "post", "upload"]);
    Ok(())
}

/// Waits until both hosts serve `shop.internal`. Returns the file with the CA.
fn served(cluster: &Cluster) -> Result<String> {
    wait_listed(cluster, 0, "local CA")?;
    let ca = file(cluster, "ca.pem", &ctl(cluster, 0, "ingress ca")?)?;
    for host in [1, 2] {
        cluster.wait("an answer", SLOW, |c| fetch(c, "shop.internal", host, &ca).map(Some))?;
    }
    Ok(ca)
}

/// Fetches a page over HTTP/2 through a host, and returns the certificate that it was served with.
fn fetch(cluster: &Cluster, name: &str, host: usize, ca: &str) -> Result<String> {
    let (rig, url) = (cluster.rig()?, format!("https://{name}/zero"));
    let resolve = format!("{name}:443:{}", rig.address(host));
    let curl = [
        "curl",
        "-fsS",
        "-m20",
        "-uann:secret",
        "--noproxy",
        "*",
        "-w",
        "%{http_version} %{certs}",
    ];
    let output =
        rig.client(&[&curl[..], &["--cacert", ca, "--resolve", &resolve, &url]].concat())?;
    let certificates = output.strip_prefix("0\n2 ").context(output.clone())?;
    let serial = certificates.lines().find(|line| line.starts_with("Serial Number"));
    Ok(serial.context("no serial number")?.to_owned())
}
