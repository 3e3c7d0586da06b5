//! Let's Encrypt's own behavior: it pauses a host after weeks of failed validations, and keeps a
//! challenge pending while it validates.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Problems, expect_problems};

use crate::advice::ingress::PORTS;
use crate::alerts::{ChildGuard, GENERATE_KEYS};
use crate::commands::{assert_has, ctl};

/// Prints its port, creates accounts, and refuses each order with its second argument as the link.
/// Without a link, an order stays pending, and its challenge is already being validated. The paths
/// of all requests go to a file.
const CA: &str = r#"
import http.server, json, ssl, sys
class Ca(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        url = f"https://127.0.0.1:{server.server_port}/"
        status, body = {
            "/newAccount": (201, {"status": "valid"}),
            "/newOrder": (429, {"type": "urn:ietf:params:acme:error:rateLimited",
                                "detail": "This account may not order for now: " + sys.argv[2]}),
        }.get(self.path, (200, {key: url + key for key in ["newNonce", "newAccount", "newOrder"]}))
        if not sys.argv[2]:
            order = {"status": "pending", "authorizations": [url + "authz"], "finalize": url}
            challenge = {"type": "http-01", "url": url + "challenge", "token": "t", "status": "pending"}
            status, body = {
                "/newOrder": (201, order),
                "/1": (200, order),
                "/authz": (200, {"status": "pending", "challenges": [challenge],
                                 "identifier": {"type": "dns", "value": "shop.example.com"}}),
                "/challenge": (409, {"type": "urn:ietf:params:acme:error:conflict"}),
            }.get(self.path, (status, body))
        with open(sys.argv[1] + ".requests", "a") as requests:
            print(self.path, file=requests)
        body = json.dumps(body).encode()
        self.send_response_only(status)
        for header in ("Replay-Nonce", "a"), ("Location", url + "1"), ("Content-Length", len(body)):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)
    do_HEAD = do_POST = do_GET
server = http.server.HTTPServer(("127.0.0.1", 0), Ca)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[1] + ".crt", sys.argv[1] + ".key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
"#;

/// Starts the CA, and a cluster that orders a certificate from it.
fn order_from_ca(link: &str) -> Result<(Cluster, ChildGuard)> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let keys = cluster.dir().join("acme").display().to_string();
    let mut sh = Command::new("sh");
    let created = sh.args(["-ec", GENERATE_KEYS, "sh", &keys]).output()?;
    ensure!(created.status.success(), "{created:?}");

    let mut python = Command::new("python3");
    python.args(["-c", CA, &keys, link]).stdout(Stdio::piped());
    let (mut ca, mut port) = (ChildGuard(python.spawn()?), String::new());
    BufReader::new(ca.0.stdout.take().context("no output")?).read_line(&mut port)?;
    let enable = format!(
        "ingress enable {PORTS} --acme-email=ops@example.com --acme-ca={keys}-ca.crt \
         --acme-directory=https://127.0.0.1:{}/directory",
        port.trim()
    );
    ctl(&cluster, &enable)?.ok()?;
    let create = "service create -d --name web --route shop.example.com:8000 none sleep 600";
    ctl(&cluster, create)?.ok()?;
    Ok((cluster, ca))
}

#[test]
fn the_link_that_lifts_a_pause_is_shown_whole() -> Result<()> {
    expect_problems(&[Problems::Routes]);
    let link = format!("https://ca.example/unpause?jwt={}end", "x".repeat(500));
    let (cluster, _ca) = order_from_ca(&link)?;
    cluster.wait("the pause", Duration::from_secs(90), |cluster| {
        let routes = ctl(cluster, "route ls --no-trunc")?.ok()?;
        ensure!(routes.contains(&link), "{routes}");
        Ok(Some(()))
    })?;
    let problems = ctl(&cluster, "alert ls")?.ok()?;
    assert_has(&problems, "the CA has paused this host");
    assert_has(&problems, &link);
    Ok(())
}

#[test]
#[ignore = "soak: waits for several polls of two leaders"]
fn a_validation_is_requested_once_although_the_leader_changes() -> Result<()> {
    let (mut cluster, _ca) = order_from_ca("")?;
    let file = cluster.dir().join("acme.requests");
    let count =
        |path: &str| std::fs::read_to_string(&file).unwrap_or_default().matches(path).count();
    let wait_for_polls =
        |cluster: &Cluster| {
            let goal = count("/1\n") + 3;
            cluster.wait("polls", Duration::from_secs(90), |_| {
                Ok((count("/1\n") >= goal).then_some(()))
            })
        };

    wait_for_polls(&cluster)?;
    cluster.kill(0)?;
    cluster.resume(0)?;
    wait_for_polls(&cluster)?;

    assert_eq!([count("/newOrder"), count("/challenge")], [1, 1]);
    Ok(())
}
