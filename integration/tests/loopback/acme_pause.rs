//! A host that the CA has paused, as Let's Encrypt does after weeks of failed validations.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::Cluster;

use crate::advice::ingress::PORTS;
use crate::alerts::{ChildGuard, GENERATE_KEYS};
use crate::commands::{assert_has, ctl};

/// Prints its port, creates accounts, and refuses each order with its second argument as the link.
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

#[test]
fn the_link_that_lifts_a_pause_is_shown_whole() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    let keys = cluster.dir().join("acme").display().to_string();
    let mut sh = Command::new("sh");
    let created = sh.args(["-ec", GENERATE_KEYS, "sh", &keys]).output()?;
    ensure!(created.status.success(), "{created:?}");
    let link = format!("https://ca.example/unpause?jwt={}end", "x".repeat(500));
    let mut python = Command::new("python3");
    python.args(["-c", CA, &keys, &link]).stdout(Stdio::piped());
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
