//! Alert delivery to webhooks, and the packaged rules in a real Prometheus.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Problems, expect_problems};
use serde_json::Value;

use crate::commands::{assert_has, ctl};
use crate::support::reserve_port;

const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/monitoring");
const TIMEOUT: Duration = Duration::from_secs(90);

fn has_prometheus() -> Result<bool> {
    let found = Command::new("promtool").arg("--version").output().is_ok();
    if !found {
        test_skip::skip("needs promtool");
    }
    Ok(found)
}

#[test]
fn each_rule_fires_for_its_problem_and_not_before() -> Result<()> {
    if has_prometheus()? {
        let mut promtool = Command::new("promtool");
        let tested =
            promtool.args(["test", "rules", "alerts-test.yml"]).current_dir(MONITORING).output()?;
        ensure!(tested.status.success(), "{tested:?}");
    }
    Ok(())
}

/// Responds to one request with each status, and sends the request bodies to `bodies`.
fn receive(listener: &TcpListener, statuses: &[u16], bodies: &mpsc::Sender<Value>) -> Result<()> {
    for status in statuses {
        let (mut reader, mut length) = (BufReader::new(listener.accept()?.0), 0);
        for line in reader.by_ref().lines() {
            match line?.to_lowercase().as_str() {
                "" => break,
                line => {
                    length = line.strip_prefix("content-length: ").map_or(Ok(length), str::parse)?
                }
            }
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        write!(reader.get_mut(), "HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n")?;
        bodies.send(serde_json::from_slice(&body)?)?;
    }
    Ok(())
}

fn break_a_service(cluster: &Cluster) -> Result<String> {
    let line = "service create -d --name=web --constraint=node.labels.missing==1 busybox";
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())
}

#[test]
#[ignore = "soak: waits for several rounds of the leader"]
fn a_webhook_is_retried_until_accepted_and_not_resent_after_a_restart() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let url = format!("http://{}/canary", listener.local_addr()?);
    let (sender, bodies) = mpsc::channel();
    std::thread::spawn(move || receive(&listener, &[500, 200, 200], &sender));
    cluster.ctl_ok(0, &["alert", "webhook", "add", "--delay=0", "chat", &url])?;
    break_a_service(&cluster)?;
    let (refused, accepted) = (bodies.recv_timeout(TIMEOUT)?, bodies.recv_timeout(TIMEOUT)?);
    assert_eq!(refused, accepted);
    assert_eq!(accepted["problems"][0]["key"], "replicas-missing service web");
    cluster.wait("the delivery to be noted", TIMEOUT, |cluster| {
        let listed = cluster.ctl_ok(0, &["alert", "webhook", "ls"])?;
        assert!(!listed.contains("canary"), "{listed}");
        Ok((!listed.contains("answered")).then_some(()))
    })?;
    assert!(cluster.ctl_ok(0, &["alert", "ls"])?.contains("runs 0 of 1 tasks"));

    cluster.stop(0)?;
    cluster.resume(0)?;
    assert!(bodies.recv_timeout(Duration::from_secs(7)).is_err());
    cluster.ctl_ok(0, &["service", "rm", "web"])?;
    assert_eq!(bodies.recv_timeout(TIMEOUT)?["resolved"][0], "replicas-missing service web");
    Ok(())
}

/// Generates a CA, and a certificate for 127.0.0.1 that it signs.
pub(crate) const GENERATE_KEYS: &str =
    "k='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $k -subj /CN=ca -keyout $1-ca.key -out $1-ca.crt
    $k -subj /CN=chat -keyout $1.key -out $1.crt -CA $1-ca.crt -CAkey $1-ca.key \\
        -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";

/// Prints its port, and then the path and the body of each request.
const HTTPS_RECEIVER: &str = r#"
import http.server, ssl, sys
class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        print(self.path, body.decode(), flush=True)
        self.send_response(204)
        self.end_headers()
server = http.server.HTTPServer(("127.0.0.1", 0), Hook)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain(sys.argv[1] + ".crt", sys.argv[1] + ".key")
server.socket = tls.wrap_socket(server.socket, server_side=True)
print(server.server_port, flush=True)
server.serve_forever()
"#;

/// Starts a receiver with its own CA. Returns the process, its port and its output lines.
fn https_receiver(keys: &Path) -> Result<(ChildGuard, String, mpsc::Receiver<String>)> {
    let mut sh = Command::new("sh");
    let created = sh.args(["-ec", GENERATE_KEYS, "sh"]).arg(keys).output()?;
    ensure!(created.status.success(), "{created:?}");
    let mut python = Command::new("python3");
    python.args(["-c", HTTPS_RECEIVER]).arg(keys);
    let mut running = ChildGuard(python.stdout(Stdio::piped()).spawn()?);
    let output = BufReader::new(running.0.stdout.take().context("no output")?);
    let (sender, lines) = mpsc::channel();
    let mut printed = output.lines().map_while(Result::ok);
    std::thread::spawn(move || printed.try_for_each(|line| sender.send(line)));
    Ok((running, lines.recv_timeout(TIMEOUT)?, lines))
}

#[test]
fn a_webhook_posts_over_https_only_to_a_receiver_that_the_machine_trusts() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let mut cluster = Cluster::loopback("sim")?;
    let (_trusted, port, requests) = https_receiver(&cluster.dir().join("trusted"))?;
    let (_unknown, other_port, leaked) = https_receiver(&cluster.dir().join("unknown"))?;
    let roots = cluster.dir().join("trusted-ca.crt").display().to_string();
    let node = cluster.add(&[]);
    let environment = &mut cluster.node_mut(node).environment;
    environment.push(("SSL_CERT_FILE".into(), roots));
    cluster.start(node, &["init"])?;
    cluster.ready(node)?;
    let test = |name: &str, host: &str| {
        let add = format!("alert webhook add --delay=0 {name} https://{host}/hook?key=canary");
        ctl(&cluster, &add)?.ok()?;
        ctl(&cluster, &format!("alert webhook test {name}"))
    };
    for (name, host, reason) in [
        ("a", format!("127.0.0.1:{other_port}"), "invalid peer certificate"),
        ("b", format!("localhost:{port}"), "not valid for name"),
    ] {
        let stderr = test(name, &host)?.refused(1)?;
        assert!(stderr.contains(reason) && !stderr.contains("canary"), "{stderr}");
    }
    test("chat", &format!("127.0.0.1:{port}"))?.ok()?;
    assert_has(requests.recv_timeout(TIMEOUT)?, "/hook?key=canary {");
    break_a_service(&cluster)?;
    let report = requests.recv_timeout(TIMEOUT)?;
    assert_has(&report, "replicas-missing service web");
    assert_has(&report, "swarmctl task explain web");
    assert!(leaked.try_recv().is_err());
    Ok(())
}

pub(crate) struct ChildGuard(pub(crate) Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "soak: runs Prometheus"]
fn prometheus_scrapes_a_manager_and_raises_the_shipped_alerts() -> Result<()> {
    if !has_prometheus()? {
        return Ok(());
    }
    let (metrics, web) = (reserve_port()?, reserve_port()?);
    let (metrics, web) = (metrics.local_addr()?.to_string(), web.local_addr()?.to_string());
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form_with(1, 0, &["--metrics-addr", &metrics])?;
    let config = cluster.dir().join("prometheus.yml");
    let text = format!(
        "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
         rule_files: [{MONITORING}/alerts.yml]\n\
         scrape_configs: [{{job_name: swarmd, static_configs: [{{targets: ['{metrics}']}}]}}]\n"
    );
    std::fs::write(&config, text)?;
    let mut prometheus = Command::new("prometheus");
    prometheus.arg("--config.file").arg(config).args(["--web.listen-address", &web]);
    prometheus.arg("--storage.tsdb.path").arg(cluster.dir().join("series"));
    let _running = ChildGuard(prometheus.stderr(Stdio::null()).spawn()?);
    break_a_service(&cluster)?;
    let line = "service create -d --name=crash --restart-delay=1s \
                --container-label=sim.fail-start=no busybox";
    cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())?;
    let curl = |args: &[&str]| -> Result<String> {
        let answer = Command::new("curl").args(["-sf", "--noproxy", "*"]).args(args).output()?;
        Ok(String::from_utf8(answer.stdout)?)
    };
    cluster.wait("the alerts", TIMEOUT, |_| {
        let alerts = curl(&[&format!("http://{web}/api/v1/alerts")])?;
        let expected = ["Service web runs no task", "Tasks of service crash keep failing"];
        Ok(expected.iter().all(|text| alerts.contains(text)).then_some(()))
    })?;
    let dashboard: Value =
        serde_json::from_slice(&std::fs::read(format!("{MONITORING}/dashboard.json"))?)?;
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    for expression in panels.filter_map(|panel| panel["targets"][0]["expr"].as_str()) {
        let query = format!("query={}", expression.replace("$job", "swarmd"));
        let answer = curl(&["--data-urlencode", &query, &format!("http://{web}/api/v1/query")])?;
        assert!(answer.contains("\"success\""), "{expression}: {answer}");
    }
    Ok(())
}
