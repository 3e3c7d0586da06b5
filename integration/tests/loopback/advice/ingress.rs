//! The ingress in front of host processes. Containers and ACME are in `rig/ingress.rs`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Problems, expect_problems, program_or_skip};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::advice;
use crate::commands::{assert_has, ctl};

const SLOW: Duration = Duration::from_secs(60);
pub(crate) const PORTS: &str = "--http-port=18080 --https-port=18443";

pub(crate) fn sh(cluster: &Cluster, script: &str) -> Result<String> {
    let mut command = Command::new("sh");
    let done = command.args(["-ec", script]).current_dir(cluster.dir()).output()?;
    ensure!(done.status.success(), "{done:?}");
    Ok(String::from_utf8(done.stdout)?)
}

/// Waits until a request through the first node gets the expected response.
pub(super) fn expect(cluster: &Cluster, ca: &str, url: &str, expected: &str) -> Result<()> {
    let curl = format!(
        "curl -sS -m20 --noproxy '*' --cacert {ca} --connect-to ::{}: \
         -w '%{{http_code}} %{{redirect_url}}' {url}",
        cluster.node(0).address
    );
    cluster.wait(url, SLOW, |cluster| {
        let output = sh(cluster, &curl)?;
        ensure!(output.contains(expected), "{output}");
        Ok(Some(()))
    })
}

#[test]
fn routes_are_served_once_the_ingress_is_enabled_and_their_tasks_are_ready() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    if program_or_skip("busybox")?.is_none() {
        return Ok(());
    }
    let mut own = Cluster::loopback("process")?;
    own.form(1, 1)?;
    let (cluster, dir) = (&own, own.dir().display().to_string());
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    sh(cluster, "mkdir www; echo hello >www/page")?;
    let create = format!(
        "service create -d --name web --constraint node.role==worker \
         --route web.localhost/app:{port},strip,check=/up \
         --route www.localhost,redirect=web.localhost \
         none busybox httpd -f -p 127.0.0.1:{port} -h {dir}/www"
    );
    assert_has(ctl(cluster, &create)?.err, "the ingress is off");
    assert_has(ctl(cluster, "route ls")?.ok()?, "the ingress is disabled");
    assert_has(ctl(cluster, "ingress ca")?.refused(1)?, "no local CA");
    assert_has(ctl(cluster, &format!("ingress enable {PORTS}"))?.ok()?, "of 2 nodes");
    ctl(cluster, "ingress disable")?.ok()?;
    advice("routes have no effect until you run `swarmctl ingress enable`").run(&mut own, 0)?;
    advice("swarmctl ingress enable").run(&mut own, 0)?;
    advice("to serve routes, run `swarmctl ingress enable`").run(&mut own, 0)?;
    advice("hint: run `swarmctl ingress enable` first").run(&mut own, 0)?;
    advice("hint: see `swarmctl ingress status`").run(&mut own, 0)?;
    advice("`swarmctl ingress enable` turns it on").run(&mut own, 0)?;
    advice("`swarmctl ingress status` shows what keeps the address").run(&mut own, 0)?;
    advice("`swarmctl ingress status` shows every proxy").run(&mut own, 0)?;
    advice("`swarmctl ingress status` lists the proxies").run(&mut own, 0)?;
    advice("`swarmctl route ls` shows the certificate of every route").run(&mut own, 0)?;
    let cluster = &own;
    std::fs::write(cluster.dir().join("ca.pem"), ctl(cluster, "ingress ca")?.ok()?)?;
    assert_eq!(ctl(cluster, "route ls --format {{.Tasks}}")?.ok()?.trim(), "0");
    sh(cluster, "touch www/up")?;
    let page = "https://web.localhost:18443/app/page";
    expect(cluster, "ca.pem", page, "hello\n200")?;
    expect(cluster, "ca.pem", "http://web.localhost:18080/app/page", &format!("308 {page}"))?;
    expect(cluster, "ca.pem", "https://www.localhost:18443/app/page", &format!("308 {page}"))?;
    expect(cluster, "ca.pem", "https://web.localhost:18443/apple", "404")?;
    assert_has(ctl(cluster, "service inspect web")?.ok()?, "start-first");
    a_certificate_comes_from_a_secret(cluster, port)?;
    conflicts_are_refused(cluster)?;
    let pid = sh(cluster, "cat $(find . -path '*n1*/proxy/*.pid')")?;
    // Only root can list the file descriptors of a proxy.
    let files = sh(cluster, &format!("ls -l /proc/{}/fd || true", pid.trim()))?;
    ensure!(!files.contains("raft"), "{files}");
    sh(cluster, &format!("kill -9 {pid}"))?;
    expect(cluster, "ca.pem", page, "hello\n200")?;
    ctl(cluster, "ingress disable")?.ok()?;
    cluster.wait("the port to close", SLOW, |cluster| {
        let address = (cluster.node(0).address.as_str(), 18_443);
        Ok(std::net::TcpStream::connect(address).is_err().then_some(()))
    })
}

fn a_certificate_comes_from_a_secret(cluster: &Cluster, port: u16) -> Result<()> {
    sh(
        cluster,
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=own \
         -addext 'subjectAltName=DNS:*.example.com' -keyout own.key -out own.crt
         cat own.crt own.key >own.pem",
    )?;
    ctl(cluster, &format!("secret create own {}/own.pem", cluster.dir().display()))?.ok()?;
    let add = |host| {
        ctl(cluster, &format!("service update -d --route-add {host}:{port},certificate=own web"))
    };
    assert_has(add("example.org")?.refused(1)?, "certificate for example.org");
    add("*.example.com")?.ok()?;
    expect(cluster, "own.crt", "https://any.example.com:18443/page", "hello\n200")?;
    assert_has(ctl(cluster, "route ls")?.ok()?, "secret own, until");
    assert_has(ctl(cluster, "secret rm own")?.refused(1)?, "web");
    ctl(cluster, "service update -d --route-rm *.example.com web")?.ok()?;
    ctl(cluster, "secret rm own")?.ok().map(drop)
}

fn conflicts_are_refused(cluster: &Cluster) -> Result<()> {
    let create = |flag| ctl(cluster, &format!("service create -d --name other {flag} none true"));
    assert_has(create("--route WEB.localhost/app/:80")?.refused(1)?, "belongs to service \"web\"");
    assert_has(create("--publish 18443:80")?.refused(1)?, "belongs to the ingress");
    assert_has(
        create("--route web.localhost/app:80,weight=1")?.refused(1)?,
        "give both routes a weight",
    );
    ctl(cluster, "network create -d overlay --internal back")?.ok()?;
    assert_has(
        create("--route other.localhost:80 --network back")?.refused(1)?,
        "a network that is not internal",
    );
    let enable = |flag| ctl(cluster, &format!("ingress enable {flag}"))?.refused(1);
    assert_has(enable("--trusted-proxy 10.0.0.0/40")?, "not an address");
    assert_has(enable("--http-port 18443")?, "two different ports");
    Ok(())
}

#[test]
#[ignore = "soak: opens 16,385 connections"]
fn a_connection_beyond_the_limit_waits_and_the_others_are_served() -> Result<()> {
    const CONNECTIONS_MAX: usize = 16_384;
    let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard_limit, hard_limit)?;
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    ctl(&cluster, &format!("ingress enable {PORTS}"))?.ok()?;
    let ask = |mut stream: &TcpStream| stream.write_all(b"HEAD / HTTP/1.1\r\nHost: a\r\n\r\n");
    let open = || -> Result<TcpStream> {
        let stream = TcpStream::connect((cluster.node(0).address.as_str(), 18_080))?;
        ask(&stream)?;
        Ok(stream)
    };
    let is_answered = |mut stream: &TcpStream, timeout| {
        stream.set_read_timeout(Some(timeout)).is_ok()
            && stream.read(&mut [0; 1_024]).is_ok_and(|bytes| bytes > 0)
    };
    let mut all = Vec::new();
    while all.len() < CONNECTIONS_MAX {
        let batch: Vec<_> = (0..128).map(|_| open()).collect::<Result<_>>()?;
        ensure!(batch.iter().all(|stream| is_answered(stream, SLOW)));
        all.extend(batch);
    }
    let last = open()?;
    ensure!(!is_answered(&last, Duration::from_secs(1)));
    ask(&all[0])?;
    ensure!(is_answered(&all[0], SLOW));
    all.pop();
    ensure!(is_answered(&last, SLOW));
    Ok(())
}
