//! Floating addresses that a provider routes. The providers are mocks.

use anyhow::{Context, Result, ensure};
use integration::Cluster;
use serde_json::Value;

use super::site::{SCRIPTS, SLOW, Visitor, ctl, holder, redirecting, refused, shows, successor};

/// An address outside the hosts' subnet.
const ADDRESS: &str = "198.19.255.7";

/// Starts the mock with servers for some hosts, and creates the secrets. Returns the mock's URL.
fn start_mock(cluster: &Cluster, hosts: &[usize]) -> Result<String> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let servers: Vec<_> = hosts.iter().map(|host| rig.address(*host)).collect();
    let (own, servers) = (rig.client_address(), servers.join(" "));
    let mock = format!("{SCRIPTS}/provider.py {own} {ADDRESS} {dir} {servers} >{dir}/mock 2>&1 &");
    rig.client(&["sh", "-c", &mock])?;
    for name in ["writing", "reading", "revoked"] {
        std::fs::write(cluster.dir().join(name), format!("{name}-t0ken\n"))?;
        ctl(cluster, 0, &format!("secret create {name} {dir}/{name}"))?;
    }
    cluster.wait("the mock", SLOW, |cluster| calls(cluster).map(Some))?;
    Ok(format!("http://{own}:8080"))
}

fn calls(cluster: &Cluster) -> Result<String> {
    Ok(std::fs::read_to_string(cluster.dir().join("calls"))?)
}

fn assert_no_token(cluster: &Cluster, shown: &str) {
    assert!(!shown.contains("t0ken"), "{shown}");
    for node in cluster.nodes() {
        assert!(!node.logged().contains("t0ken"), "{}", node.name);
    }
}

#[test]
#[ignore = "soak: hosts"]
fn hetzner_cloud_follows_the_holder_despite_pages_and_a_rate_limit() -> Result<()> {
    let Some(mut cluster) = redirecting(3, 4)? else {
        return Ok(());
    };
    // Server 1 is not a node, and the node on host 3 is not a server.
    let url = start_mock(&cluster, &[9, 1, 2])?;
    let add = |address: &str, secret: &str| {
        let flags = format!("--provider hetzner-cloud --credentials {secret} --url {url}/v1");
        format!("ingress address add {address} {flags}")
    };
    let (assigned, limited) = (cluster.dir().join("assigned"), cluster.dir().join("limited"));
    std::fs::write(&assigned, "1")?;
    for (line, cause) in [
        (add(ADDRESS, "revoked"), "invalid or was revoked"),
        (add(ADDRESS, "reading"), "Read & Write"),
        (add("198.19.255.8", "writing"), "has no Floating IP"),
        (add(ADDRESS, "writing"), "assigned to server \"server-1\""),
    ] {
        assert_no_token(&cluster, &refused(&cluster, 1, &line, cause)?);
    }
    ensure!(!calls(&cluster)?.contains("POST"));
    std::fs::remove_file(&assigned)?;
    ctl(&cluster, 1, &add(ADDRESS, "writing"))?;
    refused(&cluster, 0, "secret rm writing", "floating address")?;
    let first = holder(&cluster, 0, ADDRESS)?;
    assert_eq!(std::fs::read_to_string(&assigned)?, (first + 2).to_string());
    let mut visitor = Visitor::start(&cluster, ADDRESS)?;

    // A restored copy beside the original leaves the assignment alone.
    let file = cluster.dir().join("backup").display().to_string();
    ctl(&cluster, 0, &format!("cluster backup {file}"))?;
    let copy = cluster.add(&[]);
    cluster.start(copy, &["restore", "--drill", &file])?;
    cluster.ready(copy)?;
    shows(&cluster, copy, "ingress address ls", "paused")?;
    refused(&cluster, copy, &add(ADDRESS, "writing"), "not a connected node")?;
    cluster.stop(copy)?;
    visitor.noticed_nothing(&cluster, "a restored copy")?;

    std::fs::write(&limited, "")?;
    cluster.cut_power(first)?;
    let second = 1 - first;
    let status = shows(&cluster, second, "cluster status", "429 Too Many Requests")?;
    std::fs::remove_file(&limited)?;
    assert_eq!(successor(&cluster, second, ADDRESS, first)?, second);
    visitor.recovered(&cluster, "a power cut during a rate limit")?;
    assert_no_token(&cluster, &status);

    // Somebody else's call is corrected when the leader reads the assignment back.
    std::fs::write(&assigned, "1")?;
    cluster.wait("the correction", SLOW, |_| {
        Ok((std::fs::read_to_string(&assigned)? == (second + 2).to_string()).then_some(()))
    })
}

#[test]
#[ignore = "soak: hosts"]
fn a_webhook_is_called_until_it_confirms_the_new_holder() -> Result<()> {
    let Some(mut cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    let url = start_mock(&cluster, &[])?;
    let add = format!("ingress address add {ADDRESS} --provider webhook --url {url}/hook");
    let error = refused(&cluster, 0, &format!("{add} --credentials revoked"), "401")?;
    assert_eq!(ctl(&cluster, 0, "ingress address ls -q")?, "");
    ctl(&cluster, 0, &format!("{add} --credentials writing"))?;
    let first = holder(&cluster, 0, ADDRESS)?;
    let mut visitor = Visitor::start(&cluster, ADDRESS)?;

    // While the webhook fails, the drained node keeps serving.
    let limited = cluster.dir().join("limited");
    std::fs::write(&limited, "")?;
    ctl(&cluster, 0, &format!("node update --availability drain n{}", first + 1))?;
    let status = shows(&cluster, 0, "ingress status", "429 Too Many Requests")?;
    std::fs::remove_file(&limited)?;
    let second = successor(&cluster, 0, ADDRESS, first)?;
    visitor.kept_connecting(&cluster, "a drain")?;
    cluster.cut_power(second)?;
    visitor.recovered(&cluster, "a power cut")?;
    assert_no_token(&cluster, &(error + &status));

    let calls = calls(&cluster)?;
    let accepted = calls.lines().filter_map(|l| l.strip_prefix("200 POST /hook "));
    let mut events: Vec<Value> = accepted.map(serde_json::from_str).collect::<Result<_, _>>()?;
    events.dedup();
    let field = |event: &Value| Some((event["counter"].as_u64()?, event["node"].to_string()));
    let seen: Vec<_> = events.iter().map(field).collect::<Option<_>>().context(calls.clone())?;
    ensure!(seen.len() == 3 && seen.is_sorted_by(|a, b| a.0 < b.0), "{calls}");
    assert_eq!(seen[1].1, format!("\"n{}\"", second + 1));
    assert_eq!(events[0]["address"], ADDRESS);
    Ok(())
}
