//! Canaries, autoscaling and the figures of routes, with containers.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use integration::Cluster;

use super::{SERVER, SLOW, ctl, disturb, fetch, file, proxies, wait_listed};
use crate::support::{IMAGE, cluster, prepared};

/// Answers with the status in `STATUS`, and with the name of its container.
const VERSIONED: &str = "mkdir -p /www/cgi-bin; echo 0 >/www/zero; cd /www/cgi-bin; \
    printf '#!/bin/sh\\necho Status: $STATUS x; echo; hostname\\n' >who; chmod +x who; \
    exec httpd -f -p 8000 -h /www";

/// Accepts the upgrade to a WebSocket, and echoes all bytes.
const ECHO: &str = r#"echo 'while read line && [ ${#line} -gt 1 ]; do :; done
    printf "HTTP/1.1 101 x\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n"
    exec cat' >/echo; exec nc -ll -p 8000 -e sh /echo"#;

/// Deploys services, each with its name, its script and more keys.
fn deploy(cluster: &Cluster, services: &[(&str, &str, &str)]) -> Result<String> {
    let mut compose = "services:\n".to_owned();
    for (name, script, keys) in services {
        let command = serde_json::to_string(&["sh", "-c", &script.replace('$', "$$")])?;
        compose += &format!(
            "  {name}: {{image: '{IMAGE}', command: {command}, stop_signal: SIGKILL, {keys}}}\n"
        );
    }
    let compose = file(cluster, "compose.yaml", &compose)?;
    ctl(
        cluster,
        0,
        &format!("stack deploy --resolve-image=never -c {compose} shop"),
    )
}

/// Waits until both hosts serve `shop.internal`. Returns the file with the CA.
fn served(cluster: &Cluster) -> Result<String> {
    wait_listed(cluster, 0, "local CA")?;
    let ca = file(cluster, "ca.pem", &ctl(cluster, 0, "ingress ca")?)?;
    for host in [1, 2] {
        cluster.wait("an answer", SLOW, |c| {
            fetch(c, "shop.internal", host, &ca).map(Some)
        })?;
    }
    Ok(ca)
}

/// Sends requests through a host, and counts the containers that answer.
fn ask(cluster: &Cluster, host: usize, flags: &str) -> Result<usize> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let curl = format!(
        "cd {dir}; curl -sS -m60 --noproxy '*' --cacert ca.pem {flags} --resolve \
         shop.internal:443:{} 'https://shop.internal/cgi-bin/who?[1-60]' | sort -u",
        rig.address(host)
    );
    Ok(rig.client(&["sh", "-ec", &curl])?.lines().count())
}

fn wait_said(
    cluster: &Cluster,
    line: &str,
    part: &str,
    meanwhile: impl Fn() -> Result<()>,
) -> Result<()> {
    let words: Vec<_> = line.split(' ').collect();
    let said = cluster.wait(&format!("{line} to say {part}"), SLOW, |cluster| {
        meanwhile()?;
        let said = cluster.ctl_ok(0, &words)?;
        ensure!(said.contains(part), "{said}");
        Ok(Some(said))
    })?;
    said.lines()
        .filter(|line| line.contains(part))
        .for_each(|line| println!("{line}"));
    Ok(())
}

#[test]
#[ignore = "soak: hosts with engines"]
fn a_canary_that_fails_requests_is_rolled_back_and_a_good_one_is_promoted() -> Result<()> {
    let Some(mut cluster) = prepared(2)? else {
        return Ok(());
    };
    cluster.form_with(1, 1, &["--metrics-addr", "127.0.0.1:9323"])?;
    let cluster = &cluster;
    ctl(cluster, 0, "ingress enable")?;
    let version = |status: u16| {
        let keys = format!(
            "environment: {{STATUS: {status}}}, x-routes: ['shop.internal:8000,sticky'], deploy: \
             {{replicas: 3, update_config: {{monitor: 1s, x-canary: 1, x-rollback-on-errors: 5%}}}}"
        );
        deploy(cluster, &[("web", VERSIONED, &keys)])
    };
    version(200)?;
    served(cluster)?;
    assert_eq!(ask(cluster, 1, "")?, 3);
    assert_eq!(ask(cluster, 1, "-b jar -c jar")?, 1);
    assert_eq!(ask(cluster, 2, "-b jar")?, 1);
    ensure!(version(500)?.contains("the canary runs on 1 of 3 tasks"));
    let (inspect, load) = ("service inspect shop_web", || ask(cluster, 1, "").map(drop));
    wait_said(
        cluster,
        inspect,
        "rollback completed; update rolled back because the new",
        load,
    )?;
    ensure!(version(202)?.contains("the canary runs on 1 of 3 tasks"));
    (0..5).try_for_each(|_| load())?;
    ctl(cluster, 0, "route ls")?;
    ctl(cluster, 0, "service promote shop_web")?;
    wait_said(cluster, inspect, "update completed", || Ok(()))?;
    let scrape = [
        "curl",
        "-fsS",
        "--noproxy",
        "*",
        "http://127.0.0.1:9323/metrics",
    ];
    let metrics = cluster.rig()?.on(1, &scrape)?;
    let errors =
        r#"swarm_route_requests_total{route="shop.internal",service="shop_web",code="5xx"} "#;
    let errors = metrics.lines().find_map(|line| line.strip_prefix(errors));
    ensure!(
        errors.context(metrics.clone())?.parse::<u64>()? >= 5,
        "{metrics}"
    );
    println!("{metrics}");
    Ok(())
}

#[test]
#[ignore = "soak: hosts with engines, and 100,000 requests"]
fn none_of_100_000_requests_fails_through_scaling_updates_upgrades_and_a_drain() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    ctl(&cluster, 0, "ingress enable")?;
    let web = "x-routes: ['shop.internal:8000'], deploy: {update_config: {monitor: 1s}}, \
               x-scale: {min: 2, max: 3, requests: 1, cooldown: 5s}";
    let echo = "x-routes: ['shop.internal/echo:8000'], \
                deploy: {placement: {constraints: [node.role==manager]}}";
    let services = [("web", SERVER, web), ("echo", ECHO, echo)];
    deploy(&cluster, &services)?;
    let ca = served(&cluster)?;
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rig/ingress_load.py");
    let (dir, rig) = (cluster.dir().display().to_string(), cluster.rig()?);
    let (script, one, other) = (script.display(), rig.address(1), rig.address(2));
    let least = std::env::var("SWARM_SOAK_REQUESTS").unwrap_or_else(|_| "100000".to_owned());
    let load = format!(
        "REQUESTS={least} {script} shop.internal {ca} {dir}/stop {one} {other} >{dir}/load 2>&1 &"
    );
    rig.client(&["sh", "-c", &load])?;
    let disturbed = scale_and_disturb(&mut cluster, &services);
    file(&cluster, "stop", "")?;
    let outcomes: BTreeMap<String, u64> = cluster.wait("the load to end", 8 * SLOW, |_| {
        Ok(Some(serde_json::from_slice(&std::fs::read(format!(
            "{dir}/load"
        ))?)?))
    })?;
    println!("{outcomes:?}; proxies: {:?}", proxies(&cluster, 1)?);
    disturbed?;
    let kinds: Vec<_> = outcomes.keys().collect();
    assert_eq!(
        kinds,
        ["echo", "get", "long", "post", "upload"],
        "{outcomes:?}"
    );
    ensure!(outcomes.values().sum::<u64>() - outcomes["echo"] >= least.parse()?);
    Ok(())
}

fn scale_and_disturb(cluster: &mut Cluster, services: &[(&str, &str, &str)]) -> Result<()> {
    cluster.wait_running(0, "shop_web", 3, SLOW)?;
    ensure!(deploy(cluster, services)?.contains("unchanged service shop_web"));
    let relaxed = "--autoscale min=2,max=3,requests=100,cooldown=5s";
    ctl(cluster, 0, &format!("service update -d {relaxed} shop_web"))?;
    wait_said(
        cluster,
        "service autoscale shop_web",
        "2 would have been enough",
        || Ok(()),
    )?;
    ctl(cluster, 0, "service autoscale shop_web")?;
    disturb(cluster, true)
}
