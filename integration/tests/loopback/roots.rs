//! Root CA rotation to a generated root, a supplied root or an external CA.

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Role};

use crate::advice::advice;
use crate::engine_api::standby;
use crate::managers::write;
use crate::support::{SOON, processes, reserve_port, sleepers};

const ROTATE: [&str; 3] = ["ca", "--rotate", "--timeout=120s"];

fn root(cluster: &Cluster, via: usize) -> Result<String> {
    Ok(cluster.ctl_ok(via, &["ca"])?.trim().to_owned())
}

fn file(cluster: &Cluster, node: usize, name: &str) -> Result<String> {
    let path = cluster.node(node).state_dir.join("certificates").join(name);
    Ok(fs::read_to_string(path)?.trim().to_owned())
}

/// Waits until `swarmctl ca` reports a rotation with all `words`, or no rotation if that is empty.
fn wait_rotation(cluster: &Cluster, via: usize, words: &[&str]) -> Result<()> {
    cluster.wait("the rotation to get there", SOON * 6, |cluster| {
        let result = cluster.ctl_command(via, &["ca"]).output()?;
        let stderr = String::from_utf8(result.stderr)?;
        let is_there =
            stderr.is_empty() == words.is_empty() && words.iter().all(|w| stderr.contains(w));
        ensure!(result.status.success() && is_there, "{stderr}");
        Ok(Some(()))
    })
}

fn check_trusted_root(cluster: &Cluster, root: &str) -> Result<()> {
    for node in 0..cluster.nodes().len() {
        ensure!(file(cluster, node, "swarm-root-ca.crt")? == root, "node {node}");
    }
    Ok(())
}

#[test]
#[ignore = "soak: rotates the root of six nodes several times"]
fn a_rotation_waits_for_an_absent_node_and_outlasts_a_second_one_and_its_leader() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(3, 1)?;
    sleepers(&cluster, 0, "web", 4)?;
    let (first, token) = (root(&cluster, 0)?, cluster.token(0, Role::Worker)?);
    let away = cluster.join(0, Role::Worker, &["--availability", "drain"])?;
    let before = processes(&cluster, "web");
    cluster.stop(away)?;

    cluster.ctl_ok(1, &["ca", "--rotate", "--detach"])?;
    wait_rotation(&cluster, 1, &["4 of 5 nodes have a certificate", "n5 (", "is down"])?;
    cluster.ctl_ok(1, &["ca", "--abort", "--timeout=120s"])?;
    ensure!(root(&cluster, 0)? == first);
    cluster.ctl(1, &["ca", "--abort"])?.refused(1)?;

    cluster.ctl_ok(1, &["ca", "--rotate", "--detach"])?;
    let stderr = cluster.ctl(2, &["ca", "--rotate", "--timeout=1s"])?.refused(3)?;
    ensure!(stderr.contains("n5 ("), "{stderr}");
    cluster.join(0, Role::Worker, &[])?;
    let leader = cluster.leader(0)?;
    cluster.stop(leader)?;
    cluster.resume(leader)?;
    cluster.resume(away)?;
    wait_rotation(&cluster, 0, &[])?;

    let second = root(&cluster, 0)?;
    ensure!(second != first && processes(&cluster, "web") == before);
    check_trusted_root(&cluster, &second)?;
    let (late, seed) = (cluster.add(&[]), cluster.node(0).endpoint());
    cluster.swarmd(late, &["join", "--token", &token, &seed])?.refused(1)?;
    cluster.join(0, Role::Worker, &[])?;
    if Docker::is_installed()? {
        for _ in 0..2 {
            let old = root(&cluster, 0)?;
            cluster.docker(1).ok("docker swarm ca --rotate --quiet")?;
            ensure!(root(&cluster, 0)? != old);
        }
    }
    write(&cluster, 2, "after")
}

/// Generates roots as operators do (`NAME.pem` and `NAME-key.pem`), and the files for CFSSL.
const GENERATE_ROOTS: &str = r#"
make() { name=$1; shift
  openssl req -x509 -nodes -subj "/O=Example/CN=$name" -keyout $name-key.pem -out $name.pem "$@"; }
ec='-newkey ec -pkeyopt ec_paramgen_curve:P-256'
make rsa -newkey rsa:2048 -days 800
openssl rsa -traditional -in rsa-key.pem -out rsa-key.pem
make brief $ec -days 100
make child $ec -days 800 -CA rsa.pem -CAkey rsa-key.pem
make outer $ec -days 800
openssl ec -in outer-key.pem -out outer-key.pem
make server $ec -days 800 -CA outer.pem -CAkey outer-key.pem \
  -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
echo '{"signing": {
  "default": {"expiry": "720h", "usages": ["signing", "server auth", "client auth"]},
  "profiles": {"CA": {"expiry": "8760h", "usages": ["cert sign", "crl sign"],
                      "is_ca": true, "ca_constraint": {"is_ca": true}}}}}' > config.json
"#;

/// Forms a cluster whose directory has the generated roots. Returns `None` if the test is skipped.
fn with_roots() -> Result<Option<Cluster>> {
    let Some(mut cluster) = empty_cluster_with_roots()? else {
        return Ok(None);
    };
    cluster.form(1, 1)?;
    Ok(Some(cluster))
}

/// Like [`with_roots`], without any nodes.
fn empty_cluster_with_roots() -> Result<Option<Cluster>> {
    let is_there = |tool: &str| Command::new(tool).arg("version").output().is_ok();
    if !is_there("cfssl") || !is_there("openssl") {
        test_skip::skip("needs the Debian packages golang-cfssl and openssl");
        return Ok(None);
    }
    let cluster = Cluster::loopback("sim")?;
    let created =
        Command::new("sh").args(["-ec", GENERATE_ROOTS]).current_dir(cluster.dir()).output()?;
    ensure!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    Ok(Some(cluster))
}

/// Runs `ca --rotate`. In `flags`, `@` expands to the cluster's directory.
fn rotate(cluster: &Cluster, flags: &str) -> Result<integration::Output> {
    let flags = flags.replace('@', &format!("{}/", cluster.dir().display()));
    let line: Vec<_> = ROTATE.into_iter().chain(flags.split_whitespace()).collect();
    cluster.ctl(0, &line)
}

#[test]
fn a_supplied_root_is_validated_before_rotation() -> Result<()> {
    let Some(cluster) = with_roots()? else {
        return Ok(());
    };
    let before = cluster.ctl_ok(0, &["cluster", "inspect"])?;
    for (flags, reason) in [
        ("--ca-cert=@rsa.pem", "needs its key"),
        ("--ca-cert=@rsa.pem --ca-key=@outer-key.pem", "do not belong together"),
        ("--ca-cert=@rsa.pem --ca-key=@rsa.pem", "unencrypted key in PEM"),
        ("--ca-cert=@config.json", "holds no certificate"),
        ("--ca-cert=@brief.pem --ca-key=@brief-key.pem", "less than a year"),
        ("--ca-cert=@child.pem --ca-key=@child-key.pem", "does not sign itself"),
        ("--ca-cert=@server.pem --ca-key=@server-key.pem", "not a certificate authority's"),
        ("--cert-expiry=1s", "one hour"),
    ] {
        let stderr = rotate(&cluster, flags)?.refused(1)?;
        ensure!(stderr.contains(reason) && stderr.trim().lines().count() == 1, "{flags}: {stderr}");
    }
    ensure!(cluster.ctl_ok(0, &["cluster", "inspect"])? == before);
    for name in ["rsa", "outer"] {
        rotate(&cluster, &format!("--ca-cert=@{name}.pem --ca-key=@{name}-key.pem"))?.ok()?;
        let given = fs::read_to_string(cluster.dir().join(format!("{name}.pem")))?;
        check_trusted_root(&cluster, given.trim())?;
    }
    Ok(())
}

struct Cfssl(Child);

impl Cfssl {
    fn serve(cluster: &Cluster, port: u16) -> Result<Self> {
        let serve = format!(
            "serve -address 127.0.0.1 -port {port} -ca outer.pem -ca-key outer-key.pem \
             -config config.json -tls-cert server.pem -tls-key server-key.pem"
        );
        let mut command = Command::new("cfssl");
        command.args(serve.split_whitespace()).current_dir(cluster.dir());
        Ok(Self(command.stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Cfssl {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[test]
fn cfssl_signs_for_the_cluster_and_hands_the_root_back() -> Result<()> {
    let Some(mut cluster) = with_roots()? else {
        return Ok(());
    };
    let reserved = reserve_port()?;
    let port = reserved.local_addr()?.port();
    let url = format!("https://127.0.0.1:{port}/api/v1/cfssl/sign");
    let flags = format!("--ca-cert=@outer.pem --external-ca=protocol=cfssl,url={url}");
    let stderr = rotate(&cluster, &flags)?.refused(1)?;
    ensure!(stderr.contains(&format!("{url} did not sign")), "{stderr}");
    wait_rotation(&cluster, 0, &[])?;

    let _serving = Cfssl::serve(&cluster, port)?;
    let outer = cluster.wait("CFSSL to sign", SOON, |c| rotate(c, &flags)?.ok().map(Some))?;
    cluster.join(0, Role::Worker, &[])?;
    check_trusted_root(&cluster, outer.trim())?;

    // A manager recovers a lost certificate even without the signing key.
    cluster.stop(0)?;
    fs::remove_file(cluster.node(0).state_dir.join("certificates/swarm-node.crt"))?;
    cluster.resume(0)?;
    let own = rotate(&cluster, "")?.ok()?;
    ensure!(own != outer && !cluster.ctl_ok(0, &["cluster", "inspect"])?.contains(&url));
    check_trusted_root(&cluster, own.trim())
}

#[test]
fn docker_swarm_init_and_update_take_an_external_ca() -> Result<()> {
    let (Some(mut cluster), true) = (empty_cluster_with_roots()?, Docker::is_installed()?) else {
        return Ok(());
    };
    let docker = standby(&mut cluster)?;
    let (reserved, outer) = (reserve_port()?, cluster.dir().join("outer.pem"));
    let port = reserved.local_addr()?.port();
    let url = format!("https://127.0.0.1:{port}/api/v1/cfssl/sign");
    let flag = format!("--external-ca protocol=cfssl,url={url}");
    docker.refuses(&format!("docker swarm init {flag}"), "cacert=FILE")?;
    let init = format!("docker swarm init {flag},cacert={}", outer.display());
    docker.refuses(&init, &format!("{url} did not sign"))?;
    docker.prints("docker info -f '{{.Swarm.LocalNodeState}}'", "inactive")?;

    let _serving = Cfssl::serve(&cluster, port)?;
    cluster.wait("CFSSL to listen", SOON, |_| Ok(TcpStream::connect(("127.0.0.1", port)).ok()))?;
    let output = docker.ok(&init)?;
    ensure!(output.contains(&cluster.token(0, Role::Worker)?), "{output}");
    cluster.join(0, Role::Worker, &[])?;
    let outer = fs::read_to_string(outer)?;
    check_trusted_root(&cluster, outer.trim())?;
    let shown = advice("continues in the background; `swarmctl ca`").run(&mut cluster, 0)?;
    ensure!(shown.contains(outer.trim()), "{shown}");

    let urls = "docker info -f '{{range .Swarm.Cluster.Spec.CAConfig.ExternalCAs}}{{.URL}}{{end}}'";
    docker.eventually("docker swarm update --task-history-limit 3 >&2", "")?;
    docker.eventually(urls, &url)?;
    docker.ok(&format!("docker swarm update {flag}?moved"))?;
    docker.eventually(urls, &format!("{url}?moved"))?;
    cluster.join(0, Role::Worker, &[]).map(drop)
}
