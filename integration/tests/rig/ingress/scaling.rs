//! Canaries, autoscaling and route metrics, with containers.

use anyhow::{Context, Result, bail, ensure};
use integration::Cluster;

use super::{SERVER, SLOW, ctl, disturb, file, served, under_load};
use crate::support::{IMAGE, cluster, empty_cluster};

/// Answers with the status in `STATUS`, and with the name of its container.
const VERSIONED: &str = "mkdir -p /www/cgi-bin; echo 0 >/www/zero; cd /www/cgi-bin; \
    printf '#!/bin/sh\\necho Status: $STATUS x; echo; hostname\\n' >who; chmod +x who; \
    exec httpd -f -p 8000 -h /www";

/// A rate limit above the load, and the user `ann` with the password `secret`.
const GUARD: &str = "rate-limit=5000/s,\
    basic-auth=ann:$$2y$$04$$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

const WITHOUT_LOGIN: &str =
    "curl -sk -m20 --noproxy '*' --connect-to ::127.0.0.1: https://shop.internal/zero";

const ECHO: &str = include_str!("echo.sh");

/// The maximum number of rounds for reaching the request count.
const ROUNDS_MAX: usize = 30;

/// Deploys services, each given as its name, its script and extra Compose keys.
fn deploy(cluster: &Cluster, services: &[(&str, &str, &str)]) -> Result<String> {
    let mut compose = "services:\n".to_owned();
    for (name, script, keys) in services {
        let command = serde_json::to_string(&["sh", "-c", &script.replace('$', "$$")])?;
        compose += &format!(
            "  {name}: {{image: '{IMAGE}', command: {command}, stop_signal: SIGKILL, {keys}}}\n"
        );
    }
    let compose = file(cluster, "compose.yaml", &compose)?;
    ctl(cluster, 0, &format!("stack deploy --resolve-image=never -c {compose} shop"))
}

/// Sends requests through a host, and counts the containers that answer.
fn count_backends(cluster: &Cluster, host: usize, flags: &str) -> Result<usize> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let curl = format!(
        "cd {dir}; curl -sS -m60 --noproxy '*' --cacert ca.pem {flags} --resolve \
         shop.internal:443:{} 'https://shop.internal/cgi-bin/who?[1-60]' | sort -u",
        rig.address(host)
    );
    Ok(rig.client(&["sh", "-ec", &curl])?.lines().count())
}

fn wait_output(
    cluster: &Cluster,
    line: &str,
    part: &str,
    meanwhile: impl Fn() -> Result<()>,
) -> Result<()> {
    let words: Vec<_> = line.split(' ').collect();
    let output = cluster.wait(&format!("{line} to say {part}"), SLOW, |cluster| {
        meanwhile()?;
        let output = cluster.ctl_ok(0, &words)?;
        ensure!(output.contains(part), "{output}");
        Ok(Some(output))
    })?;
    output.lines().filter(|line| line.contains(part)).for_each(|line| println!("{line}"));
    Ok(())
}

#[test]
#[ignore = "soak: hosts with engines"]
fn a_canary_that_fails_requests_is_rolled_back_and_a_good_one_is_promoted() -> Result<()> {
    let Some(mut cluster) = empty_cluster(2)? else {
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
    assert_eq!(count_backends(cluster, 1, "")?, 3);
    assert_eq!(count_backends(cluster, 1, "-b jar -c jar")?, 1);
    assert_eq!(count_backends(cluster, 2, "-b jar")?, 1);
    ensure!(version(500)?.contains("the canary runs on 1 of 3 tasks"));
    let (inspect, load) = ("service inspect shop_web", || count_backends(cluster, 1, "").map(drop));
    wait_output(cluster, inspect, "rollback completed; update rolled back because the new", load)?;
    ensure!(version(202)?.contains("the canary runs on 1 of 3 tasks"));
    (0..5).try_for_each(|_| load())?;
    ctl(cluster, 0, "route ls")?;
    ctl(cluster, 0, "service promote shop_web")?;
    wait_output(cluster, inspect, "update completed", || Ok(()))?;
    let scrape = ["curl", "-fsS", "--noproxy", "*", "http://127.0.0.1:9323/metrics"];
    let metrics = cluster.rig()?.on(1, &scrape)?;
    let errors =
        r#"swarm_route_requests_total{route="shop.internal",service="shop_web",code="5xx"} "#;
    let errors = metrics.lines().find_map(|line| line.strip_prefix(errors));
    ensure!(errors.context(metrics.clone())?.parse::<u64>()? >= 5, "{metrics}");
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
    let web = format!(
        "x-routes: ['shop.internal:8000,{GUARD},forward-auth=http://auth:8000/zero'], \
         deploy: {{update_config: {{monitor: 1s}}}}, \
         x-scale: {{min: 2, max: 3, requests: 1, cooldown: 5s}}"
    );
    let on_manager = "deploy: {placement: {constraints: [node.role==manager]}}";
    let echo = format!("x-routes: ['shop.internal/echo:8000,{GUARD}'], {on_manager}");
    let services = [
        ("web", SERVER, web.as_str()),
        ("echo", ECHO, echo.as_str()),
        ("auth", SERVER, on_manager),
    ];
    deploy(&cluster, &services)?;
    let ca = served(&cluster)?;
    let refused = cluster.rig()?.on(1, &["sh", "-c", WITHOUT_LOGIN])?;
    assert_eq!(refused.trim(), "a login is required");
    let least = std::env::var("SWARM_SOAK_REQUESTS").map_or(Ok(100_000), |text| text.parse())?;
    let outcomes = under_load(&mut cluster, ("SOAK=1", &ca), |cluster| {
        for round in 0..ROUNDS_MAX {
            scale(cluster)?;
            disturb(cluster, round, 1)?;
            let sent: u64 = std::fs::read_to_string(cluster.dir().join("sent"))?.parse()?;
            println!("{sent} requests after round {}", round + 1);
            if sent >= least {
                return Ok(());
            }
        }
        bail!("too few requests were sent")
    })?;
    let kinds: Vec<_> = outcomes.keys().collect();
    assert_eq!(kinds, ["echo", "get", "http2", "long", "post", "upload"]);
    Ok(())
}

/// Makes the autoscaler add a task and then remove it.
fn scale(cluster: &Cluster) -> Result<()> {
    for (requests, replicas) in [(1, 3), (100, 2)] {
        let policy = format!("--autoscale min=2,max=3,requests={requests},cooldown=5s");
        ctl(cluster, 0, &format!("service update -d {policy} shop_web"))?;
        cluster.wait_running(0, "shop_web", replicas, SLOW)?;
    }
    let decided = "2 would have been enough";
    wait_output(cluster, "service autoscale shop_web", decided, || Ok(()))
}
