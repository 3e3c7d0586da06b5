//! Webhooks of a daemon that has `HTTPS_PROXY`.

use std::fs::{self, File};
use std::process::Command;

use anyhow::Result;
use integration::Cluster;

use crate::advice::ingress::sh;
use crate::alert_inbox::SLOW;
use crate::alerts::{ChildGuard, GENERATE_KEYS};
use crate::commands::{assert_has, ctl};
use crate::support::reserve_port;

/// A multicast address. It is not private, and the kernel refuses to connect to it, so no packet
/// leaves even if the daemon ignores the proxy.
const RECEIVER: &str = "233.252.0.1";

/// A proxy that answers for the receiver itself, and prints what it is asked.
const PROXY: &str = r#"
import http.server, ssl, sys
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("hook.crt", "hook.key")
class Handler(http.server.BaseHTTPRequestHandler):
    def do_CONNECT(self):
        print("CONNECT", self.path, self.headers["Proxy-Authorization"], flush=True)
        self.send_response(200)
        self.end_headers()
        inner = tls.wrap_socket(self.connection, server_side=True)
        Handler(inner, self.client_address, self.server)
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        print("POST", self.path, self.headers["Proxy-Authorization"], flush=True)
        self.send_response(204)
        self.end_headers()
server = http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
print("listening", flush=True)
server.serve_forever()
"#;

/// Starts a manager with this proxy, and the webhook `chat`.
fn cluster_behind(port: u16) -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    sh(&cluster, &format!("set -- hook\n{}", GENERATE_KEYS.replace("127.0.0.1", RECEIVER)))?;
    let roots = cluster.dir().join("hook-ca.crt").display().to_string();

    let node = cluster.add(&[]);
    cluster.node_mut(node).environment.extend([
        ("SSL_CERT_FILE".into(), roots),
        ("HTTPS_PROXY".into(), format!("http://ann:s3cret@127.0.0.1:{port}")),
        ("NO_PROXY".into(), "other.test".into()),
    ]);
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;

    ctl(&cluster, &format!("alert webhook add chat https://{RECEIVER}/t0ken"))?.ok()?;
    Ok(cluster)
}

#[test]
fn a_webhook_goes_through_the_proxy() -> Result<()> {
    let reserved = reserve_port()?;
    let port = reserved.local_addr()?.port();
    let cluster = cluster_behind(port)?;

    let log = cluster.dir().join("proxy.log");
    let mut python = Command::new("python3");
    python.args(["-c", PROXY, &port.to_string()]).current_dir(cluster.dir());
    let _proxy = ChildGuard(python.stdout(File::create(&log)?).spawn()?);
    cluster.wait("the proxy", SLOW, |_| {
        Ok(fs::read_to_string(&log)?.contains("listening").then_some(()))
    })?;

    ctl(&cluster, "alert webhook test chat")?.ok()?;
    let expected = format!("CONNECT {RECEIVER}:443 Basic YW5uOnMzY3JldA==\nPOST /t0ken None");
    assert_has(fs::read_to_string(&log)?, &expected);
    Ok(())
}

#[test]
fn a_proxy_that_is_down_is_named_without_any_secret() -> Result<()> {
    let reserved = reserve_port()?;
    let port = reserved.local_addr()?.port();
    let cluster = cluster_behind(port)?;

    let error = ctl(&cluster, "alert webhook test chat")?.refused(1)?;
    assert_has(&error, &format!("the proxy http://127.0.0.1:{port}"));
    assert!(!error.contains("s3cret") && !error.contains("t0ken"), "{error}");
    Ok(())
}
