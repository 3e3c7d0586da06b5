//! Canaries and autoscaling with host processes. Tasks that share a port are in `rig/ingress.rs`.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use super::advice;
use super::ingress::{expect, sh};
use crate::commands::{assert_has, ctl};

const SLOW: Duration = Duration::from_secs(120);

fn wait_output(cluster: &Cluster, via: usize, line: &str, part: &str) -> Result<()> {
    let words: Vec<_> = line.split(' ').collect();
    cluster.wait(&format!("{line} to say {part}"), SLOW, |cluster| {
        let output = cluster.ctl_ok(via, &words)?;
        ensure!(output.contains(part), "{output}");
        println!("{output}");
        Ok(Some(()))
    })
}

#[test]
fn a_canary_waits_through_a_restart_to_be_promoted_or_rolled_back() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let create = "service create -q --name web --replicas 2 --update-monitor 100ms none sleep 600";
    ctl(&cluster, create)?.ok()?;
    assert_has(ctl(&cluster, "service promote web")?.refused(1)?, "no canary");
    let update = ctl(&cluster, "service update --canary 1 --env-add V=2 web")?;
    assert_has(update.err.clone() + &update.ok()?, "the canary runs on 1 of 2 tasks");
    cluster.stop(0)?;
    cluster.resume(0)?;
    let inspect = "service inspect web";
    wait_output(&cluster, 0, inspect, "waits to be promoted")?;
    advice("`swarmctl service promote {name}` continues").with(&["web"]).run(&mut cluster, 0)?;
    assert_has(ctl(&cluster, inspect)?.ok()?, "update completed");
    ctl(&cluster, "service update -q --env-add V=3 web")?.ok()?;
    advice("continues, `swarmctl service rollback {name}` goes back")
        .with(&["web"])
        .run(&mut cluster, 0)?;
    assert_has(ctl(&cluster, inspect)?.ok()?, "rollback completed");
    ctl(&cluster, "service update -d --autoscale max=3,cpu=1 web")?.ok()?;
    let refused = ctl(&cluster, "service scale web=3")?.refused(1)?;
    advice("run `swarmctl service update --autoscale none {name}` ")
        .printed_in(&refused)?
        .run(&mut cluster, 0)?;
    ctl(&cluster, "service scale -d web=3")?.ok()?;
    check_invalid_specs_are_rejected(&cluster)
}

#[test]
#[ignore = "soak: keeps a processor busy, and waits for a cooldown"]
fn replicas_follow_the_cpu_use_of_tasks() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    let dir = cluster.dir().display().to_string();
    let work = format!("while [ ! -e {dir}/calm ]; do :; done; exec sleep 600");
    std::fs::write(cluster.dir().join("work"), work)?;
    let policy = "--autoscale max=2,cpu=0.02,cooldown=5s";
    ctl(&cluster, &format!("service create -d --name worker {policy} none sh {dir}/work"))?.ok()?;
    wait_output(&cluster, 0, "service autoscale", "at the maximum")?;
    cluster.wait_running(0, "worker", 2, SLOW)?;
    std::fs::write(cluster.dir().join("calm"), "")?;
    wait_output(&cluster, 0, "service autoscale worker", "1 would have been enough")
}

fn check_invalid_specs_are_rejected(cluster: &Cluster) -> Result<()> {
    let volume = "--mount type=volume,src=data,dst=/d";
    let path = "--mount type=bind,src=/srv/data,dst=/d";
    let exclusive = format!("{volume},volume-label={}=true", types::claim::EXCLUSIVE_LABEL);
    for (flags, cause) in [
        ("--autoscale min=0,max=1", "needs a route"),
        ("--rollback-on-errors 5%", "needs a route"),
        ("--mode global --canary 1", "only a replicated service"),
        ("--mode global --autoscale max=2,cpu=1", "only a replicated service"),
        ("--limit-cpu 1 --autoscale max=2,cpu=1", "lower the target"),
        (&format!("{volume} --replicas-max-per-node 1 --autoscale max=2,cpu=1"), "different data"),
        (&format!("{path} --replicas-max-per-node 1 --autoscale max=2,cpu=1"), "in host path"),
        (&format!("{exclusive} --autoscale max=2,cpu=1"), "is exclusive"),
        (&format!("{exclusive} --canary 1"), "is exclusive"),
    ] {
        let create = format!("service create -d --name other {flags} none true");
        assert_has(ctl(cluster, &create)?.refused(1)?, cause);
    }
    Ok(())
}

#[test]
#[ignore = "soak: waits for a service to become idle"]
fn a_service_sleeps_and_its_first_request_is_answered_also_by_a_new_leader() -> Result<()> {
    if program_or_skip("busybox")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 0)?;
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let dir = cluster.dir().display().to_string();
    let file = format!(
        "networks: {{host: {{external: true}}}}\n\
         services:\n  web:\n    image: none\n    networks: [host]\n    \
         command: busybox httpd -f -p 127.0.0.1:{port} -h {dir}\n    \
         x-routes: ['web.localhost:{port}']\n    x-scale: {{min: 0, max: 1, idle: 10s}}\n"
    );
    std::fs::write(cluster.dir().join("compose.yaml"), file)?;
    std::fs::write(cluster.dir().join("page"), "hello")?;
    let enable = "ingress enable --http-port=18080 --https-port=18443 --access-log \
                  --constraint node.hostname==n1";
    assert_has(ctl(&cluster, enable)?.ok()?, "of 1 node");
    std::fs::write(cluster.dir().join("ca.pem"), ctl(&cluster, "ingress ca")?.ok()?)?;
    let deploy = format!("stack deploy -d --resolve-image=never -c {dir}/compose.yaml shop");
    ctl(&cluster, &deploy)?.ok()?;
    let page = "https://web.localhost:18443/page";
    expect(&cluster, "ca.pem", page, "hello200")?;
    let once = format!(
        "curl -sS -m70 --noproxy '*' --cacert ca.pem --connect-to ::{}: \
         -w ' %{{time_total}}' {page}",
        cluster.node(0).address
    );
    for _ in 0..2 {
        wait_output(&cluster, 0, "service autoscale", "asleep")?;
        assert_has(ctl(&cluster, &deploy)?.ok()?, "unchanged service shop_web");
        let leader = cluster.leader(0)?;
        cluster.stop(leader)?;
        cluster.resume(leader)?;
        let answer = sh(&cluster, &once)?;
        println!("{answer}");
        assert_has(answer, "hello ");
        wait_output(&cluster, 0, "service autoscale shop_web", "a request is waiting")?;
    }
    wait_output(&cluster, 0, "route ls --format {{.Errors}}", "0")?;
    let log = sh(&cluster, "cat $(find . -name access.log)")?;
    println!("{log}");
    assert_has(log, r#""service":"shop_web""#);
    Ok(())
}
