//! The ingress on real hosts: no request fails, and certificates come from a real ACME server.

mod scaling;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster, program_or_skip};

use crate::support::{IMAGE, cluster};

const SLOW: Duration = Duration::from_secs(180);

/// Listens late, and has one answer that takes ten seconds. It is killed without grace.
const SERVER: &str = "mkdir -p /www/cgi-bin; echo 0 >/www/zero; cd /www/cgi-bin; \
    printf '#!/bin/sh\\nn=$(head -c $CONTENT_LENGTH | wc -c); echo; echo $n\\n' >count; \
    sed 's/; echo;/; sleep 10; echo;/' count >slow; chmod +x count slow; \
    sleep 2; exec httpd -f -p 8000 -h /www";

fn ctl(cluster: &Cluster, via: usize, line: &str) -> Result<String> {
    let words: Vec<_> = line.split_whitespace().collect();
    let done = cluster.ctl_command(via, &words).output()?;
    let said = String::from_utf8(done.stdout)? + &String::from_utf8(done.stderr)?;
    println!("$ swarmctl {line}\n{said}");
    ensure!(done.status.success(), "{line}: {said}");
    Ok(said)
}

fn file(cluster: &Cluster, name: &str, content: &str) -> Result<String> {
    let path = cluster.dir().join(name);
    std::fs::write(&path, content)?;
    Ok(path.display().to_string())
}

/// Deploys two replicas on the worker and the manager, or wherever there is room.
fn deploy(cluster: &Cluster, routes: &str) -> Result<()> {
    let command = serde_json::to_string(&["sh", "-c", &SERVER.replace('$', "$$")])?;
    let compose = format!(
        "services:\n  web:\n    image: {IMAGE}\n    command: {command}\n    \
         stop_signal: SIGKILL\n    \
         deploy: {{replicas: 2, update_config: {{monitor: 1s}}}}\n    x-routes: {routes}\n"
    );
    let compose = file(cluster, "compose.yaml", &compose)?;
    ctl(
        cluster,
        0,
        &format!("stack deploy -q --resolve-image=never -c {compose} shop"),
    )?;
    cluster.wait_running(0, "shop_web", 2, SLOW).map(drop)
}

fn wait_listed(cluster: &Cluster, via: usize, part: &str) -> Result<()> {
    cluster.wait(&format!("route ls to say {part}"), SLOW, |cluster| {
        let said = cluster.ctl_ok(via, &["route", "ls"])?;
        ensure!(said.contains(part), "{said}");
        println!("{said}");
        Ok(Some(()))
    })
}

/// The processes of a host's proxies, each as `PID UID`.
fn proxies(cluster: &Cluster, host: usize) -> Result<Vec<String>> {
    let listed = cluster.rig()?.on(host, &["ps", "-eo", "pid=,uid=,comm="])?;
    let lines = listed
        .lines()
        .filter_map(|line| line.trim().strip_suffix("swarmd-proxy"));
    Ok(lines.map(|line| line.trim().to_owned()).collect())
}

/// The same programs as another build.
fn copy_of_programs(cluster: &Cluster) -> Result<Binaries> {
    let (built, dir) = (Binaries::built()?, cluster.dir().join("next"));
    std::fs::create_dir(&dir)?;
    std::fs::copy(built.swarmd(), dir.join("swarmd"))?;
    std::os::unix::fs::symlink(built.swarmctl(), dir.join("swarmctl"))?;
    Binaries::in_dir(dir)
}

/// A proxy that was replaced stays for as long as it has a WebSocket.
fn disturb(cluster: &mut Cluster, has_websockets: bool) -> Result<()> {
    ctl(cluster, 0, "service update --quiet --force shop_web")?;
    let before = [proxies(cluster, 1)?, proxies(cluster, 2)?];
    ensure!(
        before
            .iter()
            .all(|all| all.len() == 1 && all[0].ends_with(" 65534")),
        "{before:?}"
    );
    for node in [1, 0] {
        cluster.stop(node)?;
        cluster.resume(node)?;
    }
    assert_eq!([proxies(cluster, 1)?, proxies(cluster, 2)?], before);
    let next = copy_of_programs(cluster)?;
    cluster.install(&next);
    for node in [0, 1] {
        cluster.stop(node)?;
        cluster.resume(node)?;
    }
    // The old proxies still have long requests, for which this update must wait too.
    ctl(
        cluster,
        0,
        "service update --quiet --force --update-order=stop-first shop_web",
    )?;
    for host in [1, 2] {
        cluster.wait("the old proxy to end", SLOW, |cluster| {
            let now = proxies(cluster, host)?;
            Ok(((has_websockets || now.len() == 1) && now != before[host - 1]).then_some(()))
        })?;
    }
    ctl(cluster, 0, "node update --availability drain n2")?;
    cluster.wait("the drained node to be empty", SLOW, |cluster| {
        Ok(cluster
            .rig()?
            .containers(2, "shop_web")?
            .is_empty()
            .then_some(()))
    })
}

#[test]
#[ignore = "soak: hosts with engines"]
fn no_request_fails_through_updates_restarts_upgrades_and_a_drain() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, 0, "ingress enable")?;
    deploy(&cluster, "[shop.internal:8000]")?;
    wait_listed(&cluster, 0, "local CA")?;
    let ca = file(&cluster, "ca.pem", &ctl(&cluster, 0, "ingress ca")?)?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rig/ingress_load.py");
    let (dir, rig) = (cluster.dir().display().to_string(), cluster.rig()?);
    for host in [1, 2] {
        cluster.wait("an answer", SLOW, |_| {
            fetch(&cluster, "shop.internal", host, &ca).map(Some)
        })?;
    }
    let (script, one, other) = (script.display(), rig.address(1), rig.address(2));
    let load = format!("{script} shop.internal {ca} {dir}/stop {one} {other} >{dir}/load 2>&1 &");
    rig.client(&["sh", "-c", &load])?;
    let disturbed = disturb(&mut cluster, false);
    file(&cluster, "stop", "")?;
    let outcomes: BTreeMap<String, u64> = cluster.wait("the load to end", SLOW, |_| {
        Ok(Some(serde_json::from_slice(&std::fs::read(format!(
            "{dir}/load"
        ))?)?))
    })?;
    println!("{outcomes:?}");
    disturbed?;
    let kinds: Vec<_> = outcomes.keys().collect();
    assert_eq!(kinds, ["get", "long", "post", "upload"], "{outcomes:?}");
    Ok(())
}

/// Fetches a page over HTTP/2 through a host, and returns the certificate that it was served with.
fn fetch(cluster: &Cluster, name: &str, host: usize, ca: &str) -> Result<String> {
    let (rig, url) = (cluster.rig()?, format!("https://{name}/zero"));
    let resolve = format!("{name}:443:{}", rig.address(host));
    let curl = [
        "curl",
        "-fsS",
        "-m20",
        "--noproxy",
        "*",
        "-w",
        "%{http_version} %{certs}",
    ];
    let said = rig.client(&[&curl[..], &["--cacert", ca, "--resolve", &resolve, &url]].concat())?;
    let certificates = said.strip_prefix("0\n2 ").context(said.clone())?;
    let serial = certificates
        .lines()
        .find(|line| line.starts_with("Serial Number"));
    Ok(serial.context("no serial number")?.to_owned())
}

/// Starts Pebble and its DNS server on host 1, where they end with the rig. Every name leads to
/// host 2, except `closed.example.com`. Returns the files with the roots of its API and of its CA.
fn pebble(cluster: &Cluster) -> Result<(String, String)> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let (own, entry, closed) = (rig.address(1), rig.address(2), rig.client_address());
    let config = serde_json::json!({"pebble": {
        "listenAddress": format!("{own}:14000"), "managementListenAddress": format!("{own}:15000"),
        "certificate": "api.pem", "privateKey": "api.key", "httpPort": 80, "tlsPort": 443,
        "certificateValidityPeriod": 90,
    }});
    file(cluster, "pebble.json", &config.to_string())?;
    let start = format!(
        "cd {dir}; exec >pebble.log 2>&1 </dev/null
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
           -addext subjectAltName=IP:{own} -addext basicConstraints=CA:FALSE \
           -keyout api.key -out api.pem
         pebble-challtestsrv -dns01 {own}:8053 -management {own}:8055 -defaultIPv4 {entry} \
           -defaultIPv6 '' -http01 '' -https01 '' -tlsalpn01 '' &
         PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 \
           pebble -config pebble.json -dnsserver {own}:8053 &"
    );
    rig.on(1, &["sh", "-ec", &start])?;
    let prepare = format!(
        "cd {dir}
         curl -fsS --noproxy '*' --cacert api.pem -o root.pem https://{own}:15000/roots/0
         curl -fsS --noproxy '*' http://{own}:8055/add-a \
           -d '{{\"host\": \"closed.example.com\", \"addresses\": [\"{closed}\"]}}'"
    );
    cluster.wait("Pebble", SLOW, |_| {
        rig.client(&["sh", "-ec", &prepare]).map(Some)
    })?;
    Ok((format!("{dir}/api.pem"), format!("{dir}/root.pem")))
}

#[test]
#[ignore = "soak: hosts with engines, and waits for a renewal"]
fn a_leader_that_dies_during_an_order_leaves_one_certificate_that_is_renewed() -> Result<()> {
    if program_or_skip("pebble")?.is_none() {
        return Ok(());
    }
    let Some(mut cluster) = cluster(3, 0)? else {
        return Ok(());
    };
    let (api, root) = pebble(&cluster)?;
    ctl(&cluster, 0, "ingress enable")?;
    deploy(&cluster, "[shop.example.com:8000]")?;
    wait_listed(&cluster, 0, "ACME is off")?;
    let (leader, own) = (cluster.leader(0)?, cluster.rig()?.address(1));
    let acme = format!("--acme-directory=https://{own}:14000/dir --acme-ca={api}");
    let enable = format!("ingress enable --acme-email=ops@example.com {acme}");
    let words: Vec<_> = enable.split(' ').collect();
    let mut enabling = cluster.ctl_command(leader, &words).spawn()?;
    cluster.wait("an order", SLOW, |cluster| {
        Ok(cluster
            .node(leader)
            .logged()
            .contains("ordered a certificate")
            .then_some(()))
    })?;
    cluster.kill(leader)?;
    enabling.wait()?;
    let via = (leader + 1) % 3;
    wait_listed(&cluster, via, "ACME, until")?;
    cluster.resume(leader)?;
    let served = |host| {
        cluster.wait("a page", SLOW, |c| {
            fetch(c, "shop.example.com", host, &root).map(Some)
        })
    };
    let first = served(1)?;
    assert_eq!([served(2)?, served(3)?], [first.clone(), first.clone()]);
    let log = std::fs::read_to_string(cluster.dir().join("pebble.log"))?;
    let counts = ["Added order", "Issued certificate"].map(|event| log.matches(event).count());
    assert_eq!(counts, [1, 1], "{log}");
    ctl(
        &cluster,
        via,
        "service update -d --route-add closed.example.com:8000 shop_web",
    )?;
    wait_listed(&cluster, via, "no certificate: the CA cannot reach port 80")?;
    cluster.wait("a renewal", SLOW, |cluster| {
        Ok((fetch(cluster, "shop.example.com", 3, &root)? != first).then_some(()))
    })
}
