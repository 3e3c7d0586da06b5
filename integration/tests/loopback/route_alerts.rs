//! A route that keeps failing is a problem on every manager, although its tasks run.

use std::time::Duration;

use anyhow::{Context, Result};
use integration::{Cluster, program_or_skip};

use crate::advice::advice;
use crate::advice::ingress::{PORTS, sh};
use crate::commands::{assert_has, ctl};

const SLOW: Duration = Duration::from_secs(150);

/// Answers with status 500 until the file `mended` exists.
const APPLICATION: &str = r#"#!/bin/sh
[ -e ../../mended ] && status='200 OK' || status='500 Internal Server Error'
printf 'HTTP/1.0 %s\r\nContent-Length: 0\r\n\r\n' "$status"
"#;

#[test]
#[ignore = "soak: a route must fail for half a minute, and recover for as long"]
fn a_route_that_keeps_failing_is_a_problem_until_it_recovers() -> Result<()> {
    if program_or_skip("busybox")?.is_none() {
        return Ok(());
    }
    let mut own = Cluster::loopback("process")?;
    own.form(2, 0)?;
    let inbox = crate::alert_inbox::Inbox::of(&own)?;
    let (cluster, dir) = (&own, own.dir().display().to_string());
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    std::fs::create_dir_all(cluster.dir().join("www/cgi-bin"))?;
    std::fs::write(cluster.dir().join("www/cgi-bin/app"), APPLICATION)?;
    sh(cluster, "chmod +x www/cgi-bin/app")?;
    ctl(cluster, &format!("ingress enable {PORTS}"))?.ok()?;
    let create = format!(
        "service create --name web --route web.localhost:{port} \
         none busybox httpd -f -vv -p 127.0.0.1:{port} -h {dir}/www"
    );
    ctl(cluster, &create)?.ok()?;
    let request = format!(
        "curl -sk -m20 --noproxy '*' --connect-to ::{}: https://web.localhost:18443/cgi-bin/app",
        cluster.node(0).address
    );
    // Sends a request, and returns the route's problem as each manager lists it.
    let problems = |cluster: &Cluster| -> Result<Vec<String>> {
        sh(cluster, &request)?;
        let line = ["alert", "ls", "--filter=kind=route-failing", "--format=json"];
        (0..2).map(|via| cluster.ctl_ok(via, &line)).collect()
    };
    let listed = cluster.wait("the problem", SLOW, |cluster| {
        Ok(Some(problems(cluster)?).filter(|all| all.iter().all(|one| !one.is_empty())))
    })?;
    let problem = listed.first().context("no manager")?;
    assert_has(problem, "route web.localhost keeps failing");
    assert_has(problem, "it answers with server errors");
    let logs =
        advice("`swarmctl service logs --tail 20 {service}` shows the output of the service");
    logs.printed_in(problem)?.run(&mut own, 0)?;
    inbox.wait_open(&own, "route-failing route web.localhost")?;
    sh(&own, "touch mended")?;
    own.wait("the recovery", SLOW, |cluster| {
        Ok(problems(cluster)?.concat().is_empty().then_some(()))
    })
}
