//! The settings of the ingress and its protocols, with real clients in front of host processes.

use std::fs::File;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use crate::advice::ingress::{PORTS, sh};
use crate::commands::{assert_has, ctl};
use crate::support::reserve_port;

const SLOW: Duration = Duration::from_secs(60);
pub(crate) const PAGE: &str = "https://web.localhost:18443/cgi-bin/client";

/// Repeats a script until its output contains `part`.
pub(crate) fn wait_printed(cluster: &Cluster, script: &str, part: &str) -> Result<()> {
    cluster.wait(&format!("{script} to print {part}"), SLOW, |cluster| {
        let output = sh(cluster, script)?;
        ensure!(output.contains(part), "{output}");
        Ok(Some(()))
    })
}

pub(crate) fn wait_output(cluster: &Cluster, line: &str, part: &str) -> Result<()> {
    cluster.wait(&format!("{line} to say {part}"), SLOW, |cluster| {
        let output = ctl(cluster, line)?.ok()?;
        ensure!(output.contains(part), "{output}");
        Ok(Some(()))
    })
}

pub(crate) fn enable(cluster: &Cluster, flags: &str) -> Result<()> {
    ctl(cluster, format!("ingress enable {PORTS} {flags}").trim())?.ok()?;
    let ca = ctl(cluster, "ingress ca")?.ok()?;
    Ok(std::fs::write(cluster.dir().join("ca.pem"), ca)?)
}

/// Creates a service that echoes the `X-Forwarded-For` header.
pub(crate) fn create_web(cluster: &Cluster, port: u16, flags: &str) -> Result<()> {
    let page = "#!/bin/sh\necho; echo \"for=$HTTP_X_FORWARDED_FOR;\"\n";
    sh(cluster, "mkdir -p www/cgi-bin")?;
    std::fs::write(cluster.dir().join("www/cgi-bin/client"), page)?;
    sh(cluster, "chmod +x www/cgi-bin/client")?;
    let create = format!(
        "service create -d --name web {flags} --route web.localhost:{port} \
         none busybox httpd -f -p 127.0.0.1:{port} -h {}/www",
        cluster.dir().display()
    );
    ctl(cluster, &create)?.ok().map(drop)
}

pub(crate) fn curl(cluster: &Cluster, node: usize, words: &str) -> String {
    let address = &cluster.node(node).address;
    format!("curl -sS -m20 --noproxy '*' --cacert ca.pem --connect-to ::{address}: {words}")
}

#[test]
fn only_entry_nodes_accept_clients_and_only_a_trusted_proxy_may_name_one() -> Result<()> {
    if program_or_skip("busybox")?.is_none() {
        return Ok(());
    }
    let mut own = Cluster::loopback("process")?;
    own.form(1, 1)?;
    let (cluster, port) = (&own, reserve_port()?);
    ctl(cluster, "node update --label-add edge=true n2")?.ok()?;
    let flags = "--constraint node.labels.edge==true --trusted-proxy 127.0.0.8/31 --access-log";
    enable(cluster, flags)?;
    create_web(cluster, port.local_addr()?.port(), "--constraint node.role==manager")?;
    let claim = |from: &str| {
        let words = format!("--interface {from} -H 'X-Forwarded-For: 198.18.0.9' {PAGE}");
        curl(cluster, 1, &words)
    };
    wait_printed(cluster, &claim("127.0.0.9"), "for=198.18.0.9, 127.0.0.9;")?;
    assert_has(sh(cluster, &claim("127.0.0.7"))?, "for=127.0.0.7;");
    let is_open = |node| TcpStream::connect((cluster.node(node).address.as_str(), 18_443)).is_ok();
    ensure!(!is_open(0));
    the_access_log_is_rotated(cluster, &claim("127.0.0.7"))?;

    let taken = TcpListener::bind((cluster.node(0).address.as_str(), 18_443))?;
    ctl(cluster, "node update --label-add edge=true n1")?.ok()?;
    let occupant = format!("(PID {}) listens on it", std::process::id());
    wait_output(cluster, "ingress status", &occupant)?;
    drop(taken);
    wait_printed(cluster, &curl(cluster, 0, PAGE), "for=127.")?;
    ctl(cluster, "node update --label-rm edge n2")?.ok()?;
    cluster.wait("the port to close", SLOW, |_| Ok((!is_open(1)).then_some(())))?;

    enable(cluster, "--proxy-protocol")?;
    let balancer = |flag| curl(cluster, 0, &format!("--interface 127.0.0.9 {flag} {PAGE}"));
    wait_printed(cluster, &balancer("--haproxy-protocol"), "for=127.0.0.9;")?;
    ensure!(sh(cluster, &balancer("")).is_err());
    Ok(())
}

fn the_access_log_is_rotated(cluster: &Cluster, request: &str) -> Result<()> {
    let log = cluster.node(1).state_dir.join("worker/proxy/access.log");
    let read = format!("head -c 100000 {}", log.display());
    wait_printed(cluster, &read, r#""forwarded_for":"198.18.0.9""#)?;
    File::options().write(true).open(&log)?.set_len(64 << 20)?;
    sh(cluster, &format!("{request} --user-agent later"))?;
    wait_printed(cluster, &read, r#""user_agent":"later""#)?;
    ensure!(log.metadata()?.len() < 1 << 20);
    ensure!(log.with_extension("log.1").metadata()?.len() >= 64 << 20);
    Ok(())
}

/// The task is a relay to the control socket, behind which a real gRPC server answers.
#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_client_gets_answers_errors_and_streams_through_the_hop() -> Result<()> {
    if program_or_skip("grpcurl")?.is_none() {
        return Ok(());
    }
    let mut own = Cluster::loopback("process")?;
    own.form(1, 1)?;
    let (cluster, listener) = (&own, reserve_port()?.listen(16)?);
    let (port, socket) = (listener.local_addr()?.port(), own.node(0).socket.clone());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = tokio::net::UnixStream::connect(&socket).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    enable(cluster, "")?;
    let create = format!(
        "service create -d --name api --constraint node.role==manager \
         --route api.localhost:{port},protocol=h2c none sleep 600"
    );
    ctl(cluster, &create)?.ok()?;
    let call = |file: &str, request: &str, method: &str| {
        format!(
            "grpcurl -max-time 60 -cacert ca.pem -authority api.localhost -import-path {}/../proto \
             -proto {file}.proto -d '{request}' {}:18443 {method} 2>&1",
            env!("CARGO_MANIFEST_DIR"),
            cluster.node(1).address
        )
    };
    let routes = call("swarm/v1/ingress", "{}", "swarm.v1.Ingress/ListRoutes");
    wait_printed(cluster, &routes, "api.localhost")?;
    let (file, method) = ("docker/swarmkit/v1/control", "docker.swarmkit.v1.Control");
    let nodes = call(file, "{}", &format!("{method}/ListNodes"));
    assert_has(sh(cluster, &nodes)?, r#""hostname": "n2""#);
    let unknown = r#"{"node_id": "0000000000000000000000000"}"#;
    let unknown = call(file, unknown, &format!("{method}/GetNode"));
    assert_has(sh(cluster, &format!("{unknown} || true"))?, "Code: NotFound");

    // Each message must arrive while the stream is open.
    let watch = call("swarm/v1/events", r#"{"follow": true}"#, "swarm.v1.Events/Watch");
    let mut command = std::process::Command::new("sh");
    let command = command.args(["-c", &format!("exec >events; exec {watch}")]);
    let mut watcher = command.current_dir(cluster.dir()).spawn()?;
    let followed = wait_printed(cluster, "cat events", "{").and_then(|()| {
        ctl(cluster, "service create -d --name newcomer --replicas 0 none true")?.ok()?;
        wait_printed(cluster, "cat events", "newcomer")
    });
    let is_open = watcher.try_wait()?.is_none();
    watcher.kill()?;
    watcher.wait()?;
    ensure!(is_open, "{}", sh(cluster, "cat events")?);
    followed
}
