//! Sets up the backend task, the certificate, and nginx, Traefik and Caddy. None of them contacts
//! an outside host or writes an access log.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use integration::Cluster;

use super::Contender;
use super::load::{Endpoint, HOST, Running};

/// Writes the configuration of an nginx with one process, and returns the command that runs it.
fn nginx(cluster: &Cluster, name: &str, http: &str) -> anyhow::Result<String> {
    let dir = cluster.dir().display();
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = kinds.map(|kind| format!("{kind}_temp_path {dir};")).join(" ");
    let config = format!(
        "daemon off; master_process off; pid {dir}/{name}.pid;
         events {{ worker_connections 19000; }}
         http {{ access_log off; keepalive_requests 100000000; {paths} {http} }}"
    );
    fs::write(cluster.dir().join(format!("{name}.conf")), config)?;
    Ok(format!("nginx -e stderr -c {dir}/{name}.conf"))
}

/// The command of the task.
pub(super) fn task(cluster: &Cluster, port: u16) -> anyhow::Result<String> {
    let answer = "x".repeat(1_000);
    let server = format!("server {{ listen 127.0.0.1:{port} backlog=4096; return 200 {answer}; }}");
    nginx(cluster, "task", &server)
}

/// Creates `cert.pem` and `key.pem`, and returns a file that holds both.
pub(super) fn certificate(cluster: &Cluster) -> anyhow::Result<PathBuf> {
    let script = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={HOST} \
           -addext subjectAltName=DNS:{HOST} -keyout key.pem -out cert.pem
         cat cert.pem key.pem >both.pem"
    );
    let mut sh = Command::new("sh");
    let done = sh.args(["-ec", &script]).current_dir(cluster.dir()).output()?;
    ensure!(done.status.success(), "openssl failed: {done:?}");
    Ok(cluster.dir().join("both.pem"))
}

fn nginx_proxy(cluster: &Cluster, at: Endpoint, task: &str) -> anyhow::Result<String> {
    let (dir, at) = (cluster.dir().display(), at.0);
    let http = format!(
        "upstream task {{ server {task}; keepalive 256; keepalive_requests 100000000; }}
         server {{
           listen {at} ssl http2 backlog=4096; ssl_protocols TLSv1.3;
           ssl_certificate {dir}/cert.pem; ssl_certificate_key {dir}/key.pem;
           location / {{
             proxy_pass http://task; proxy_http_version 1.1; proxy_set_header Connection '';
             proxy_set_header Host $host; proxy_set_header X-Forwarded-Proto $scheme;
             proxy_set_header X-Forwarded-For $remote_addr;
           }}
         }}"
    );
    nginx(cluster, "nginx", &http)
}

fn traefik(cluster: &Cluster, at: Endpoint, task: &str) -> anyhow::Result<String> {
    let config = format!(
        "tls: {{certificates: [{{certFile: cert.pem, keyFile: key.pem}}]}}\n\
         http:\n  routers: {{task: {{rule: 'Host(`{HOST}`)', service: task, tls: {{}}}}}}\n  \
         services: {{task: {{loadBalancer: {{servers: [{{url: 'http://{task}'}}]}}}}}}\n"
    );
    fs::write(cluster.dir().join("routes.yml"), config)?;
    Ok(format!(
        "traefik --global.checknewversion=false --global.sendanonymoususage=false \
         --providers.file.filename=routes.yml --providers.file.watch=false \
         --entrypoints.https.address={}",
        at.0
    ))
}

fn caddy(cluster: &Cluster, at: Endpoint, task: &str) -> anyhow::Result<String> {
    let (ip, port) = (at.0.ip(), at.0.port());
    let config = format!(
        "{{\n admin off\n auto_https off\n persist_config off\n ocsp_stapling off\n \
           servers {{\n protocols h1 h2\n }}\n}}\n\
         https://{HOST}:{port} {{\n bind {ip}\n tls cert.pem key.pem\n \
           reverse_proxy {task} {{\n transport http {{\n keepalive_idle_conns_per_host 256\n }}\n \
         }}\n}}\n"
    );
    fs::write(cluster.dir().join("Caddyfile"), config)?;
    Ok("caddy run --config Caddyfile".to_owned())
}

/// Starts nginx, Traefik and Caddy at the address of the first node.
pub(super) fn start(
    cluster: &Cluster,
    task_port: u16,
) -> anyhow::Result<(Vec<Contender>, Vec<Running>)> {
    type Prepare = fn(&Cluster, Endpoint, &str) -> anyhow::Result<String>;
    let all: [(_, Prepare); 3] = [("nginx", nginx_proxy), ("Traefik", traefik), ("Caddy", caddy)];
    let (dir, task) = (cluster.dir(), format!("127.0.0.1:{task_port}"));
    let (mut contenders, mut running) = (Vec::new(), Vec::new());
    for ((name, prepare), port) in all.into_iter().zip(super::HTTPS_PORT + 1..) {
        let endpoint = Endpoint::new(&cluster.node(0).address, port)?;
        let line = prepare(cluster, endpoint, &task)?;
        let mut words = line.split(' ');
        let log = File::create(dir.join(format!("{name}.log")))?;
        let child = Command::new(words.next().unwrap_or_default())
            .args(words)
            .current_dir(dir)
            .envs(["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"].map(|name| (name, dir)))
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("run {name}, which .ci/tools installs"))?;
        let pids = vec![i32::try_from(child.id())?];
        running.push(Running(child));
        contenders.push(Contender { name: name.to_owned(), endpoint, pids });
    }
    Ok((contenders, running))
}
