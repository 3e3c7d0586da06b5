//! Managed records and DNS-01, with Knot as the name server and Pebble as the CA.
//!
//! The primary runs at the client's address, which is also the hosts' resolver.

use anyhow::{Result, ensure};
use integration::{Cluster, program_or_skip};

use super::site::{SCRIPTS, SLOW, bare_hosts, ctl, refused, shows};

/// The start of the secret of all TSIG keys in `knot.sh`.
const SECRET: &str = "dGhlIHNlY3JldC";

/// The HMAC key of the external account.
const BINDING: &str = "c2VjcmV0IG9mIHRoZSBleHRlcm5hbCBhY2NvdW50IGtleQ";

/// The host with the secondary name server, which is not a node.
const SECONDARY: usize = 4;

/// Forms three managers with the ingress, starts the name servers, and stores the keys as secrets.
fn with_name_servers() -> Result<Option<Cluster>> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("knotd")?, bare_hosts(SECONDARY)?) else {
        return Ok(None);
    };
    cluster.form(3, 0)?;
    let (rig, dir) = (cluster.rig()?, cluster.dir().display().to_string());
    let (script, primary) = (format!("{SCRIPTS}/knot.sh"), rig.client_address());
    let secondary = rig.address(SECONDARY);
    rig.client(&[&script, &dir, "primary", &primary, &secondary])?;
    resolves(&cluster, "mail.example.org A", &["192.0.2.25"])?;
    rig.on(SECONDARY, &[&script, &dir, "secondary", &secondary, &primary])?;
    // The command does not wait for the proxies of nodes that simulate their tasks.
    cluster.ctl(0, &["ingress", "enable"])?;
    let states = "ingress status --format {{.State}}";
    shows(&cluster, 0, states, "ready\nready\nready")?;
    for name in ["key", "acme-key", "host-key", "wrong-key"] {
        ctl(&cluster, 0, &format!("secret create {name} {dir}/{name}"))?;
    }
    Ok(Some(cluster))
}

fn add_zone(cluster: &Cluster, zone: &str, flags: &str) -> Result<String> {
    let server = cluster.rig()?.client_address();
    Ok(format!("ingress dns add {zone} --provider rfc2136 --server {server} {flags}"))
}

/// Creates a service whose hosts the proxies answer themselves, with a redirect.
fn route(cluster: &Cluster, name: &str, routes: &[&str]) -> Result<String> {
    let flag = |route: &&str| format!("--route {route},redirect=elsewhere.example");
    let routes = Vec::from_iter(routes.iter().map(flag)).join(" ");
    let create = "service create --detach --no-resolve-image --replicas 0";
    ctl(cluster, 0, &format!("{create} --name {name} {routes} none"))
}

/// Waits until the primary gives exactly these answers to a question such as `NAME TYPE`.
fn resolves(cluster: &Cluster, question: &str, expected: &[impl AsRef<str>]) -> Result<()> {
    let rig = cluster.rig()?;
    let mut expected: Vec<_> = expected.iter().map(AsRef::as_ref).collect();
    expected.sort_unstable();
    let dig = format!("set -f; kdig +short @{} {question}", rig.client_address());
    cluster.wait(question, SLOW, |_| {
        let answer = rig.client(&["sh", "-c", &dig])?;
        let mut found: Vec<_> = answer.lines().filter(|line| !line.is_empty()).collect();
        found.sort_unstable();
        ensure!(found == expected, "{found:?} instead of {expected:?}");
        Ok(Some(()))
    })
}

fn points_at(cluster: &Cluster, name: &str, nodes: &[usize]) -> Result<()> {
    let addresses = nodes.iter().map(|node| &cluster.node(*node).address);
    resolves(cluster, &format!("{name} A"), &Vec::from_iter(addresses))
}

fn assert_no_key(cluster: &Cluster) {
    for node in cluster.nodes() {
        let log = node.logged();
        assert!(!log.contains(SECRET) && !log.contains(BINDING), "{log}");
    }
}

#[test]
#[ignore = "soak: hosts, and waits for a quiet minute"]
fn records_at_knot_leave_a_dead_leader_and_a_drained_node() -> Result<()> {
    let Some(mut cluster) = with_name_servers()? else {
        return Ok(());
    };
    for (zone, secret, cause) in [
        ("example.org", "wrong-key", "rejects the TSIG key"),
        ("example.org", "acme-key", "key"),
        ("example.net", "key", "key"),
        ("example.com", "key", "has no zone example.com"),
    ] {
        let flags = format!("--credentials {secret} --manage-records");
        let text = refused(&cluster, 1, &add_zone(&cluster, zone, &flags)?, cause)?;
        ensure!(!text.contains(SECRET));
    }
    // A wildcard answers for the last two, but they have no records of their own.
    let own = ["example.org", "*.apps.example.org", "a.apps.example.org", "a.parked.example.org"];
    route(&cluster, "web", &own)?;
    route(&cluster, "foreign", &["mail.example.org", "old.example.org"])?;
    let flags = "--credentials key --manage-records";
    ctl(&cluster, 1, &add_zone(&cluster, "example.org", flags)?)?;
    for name in own {
        points_at(&cluster, name, &[0, 1, 2])?;
    }
    shows(&cluster, 1, "ingress dns ls", "record A 192.0.2.80")?;
    ctl(&cluster, 1, "ingress dns adopt old.example.org")?;
    resolves(&cluster, "old.example.org AAAA", &[""; 0])?;

    let dead = cluster.leader(0)?;
    let (drained, last) = ((dead + 1) % 3, (dead + 2) % 3);
    cluster.cut_power(dead)?;
    for name in own.into_iter().chain(["old.example.org"]) {
        points_at(&cluster, name, &[drained, last])?;
    }
    shows(&cluster, last, "ingress status", "is down")?;
    cluster.power_on(dead)?;
    let drain = |node: usize| format!("node update --availability drain n{}", node + 1);
    ctl(&cluster, last, &drain(drained))?;
    points_at(&cluster, "example.org", &[last])?;
    points_at(&cluster, "example.org", &[dead, last])?;
    for node in [dead, last] {
        ctl(&cluster, last, &drain(node))?;
    }
    shows(&cluster, last, "cluster status", "the records stay")?;
    points_at(&cluster, "example.org", &[dead, last])?;
    resolves(&cluster, "mail.example.org A", &["192.0.2.25"])?;
    resolves(&cluster, "old.example.org TXT", &["\"kept\""])?;
    resolves(&cluster, "example.org MX", &["10 mail.example.org."])?;
    assert_no_key(&cluster);
    Ok(())
}

/// Starts a Pebble that requires external account binding, and that asks the lagging secondary.
/// Returns the command that enables the ingress with it.
fn start_pebble(cluster: &Cluster, program: &str, lifetime_secs: u32) -> Result<String> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let (own, resolver) = (rig.client_address(), rig.address(SECONDARY));
    let config = serde_json::json!({"pebble": {
        "listenAddress": format!("{own}:14000"), "managementListenAddress": format!("{own}:15000"),
        "certificate": "api.pem", "privateKey": "api.key", "httpPort": 80, "tlsPort": 443,
        "certificateValidityPeriod": lifetime_secs,
        "externalAccountBindingRequired": true, "externalAccountMACKeys": {"ops": BINDING},
    }});
    std::fs::write(cluster.dir().join("pebble.json"), config.to_string())?;
    let start = format!(
        "cd {dir}; exec >pebble.log 2>&1 </dev/null
         echo {BINDING}== >binding; echo AAAA >wrong-binding
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
           -addext subjectAltName=IP:{own} -addext basicConstraints=CA:FALSE \
           -keyout api.key -out api.pem
         PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 \
           {program} -config pebble.json -dnsserver {resolver}:53 &"
    );
    rig.client(&["sh", "-ec", &start])?;
    let root = format!(
        "cd {dir}; curl -fsS --noproxy '*' --cacert api.pem -o root.pem https://{own}:15000/roots/0"
    );
    cluster.wait("Pebble", SLOW, |_| rig.client(&["sh", "-c", &root]).map(Some))?;
    for name in ["binding", "wrong-binding"] {
        ctl(cluster, 0, &format!("secret create {name} {dir}/{name}"))?;
    }
    Ok(format!(
        "ingress enable --acme-email ops@example.org --acme-ca {dir}/api.pem \
         --acme-directory https://{own}:14000/dir"
    ))
}

/// Waits until a node serves a host with a certificate from Pebble.
fn is_served(cluster: &Cluster, node: usize, host: &str) -> Result<()> {
    let (dir, address) = (cluster.dir().display(), &cluster.node(node).address);
    let curl = format!(
        "curl -fsS -m10 --noproxy '*' --cacert {dir}/root.pem --resolve {host}:443:{address} \
         https://{host}/"
    );
    let fetch = |cluster: &Cluster| cluster.rig()?.client(&["sh", "-c", &curl]).map(Some);
    cluster.wait(host, 2 * SLOW, fetch).map(drop)
}

fn pebble_log(cluster: &Cluster) -> Result<String> {
    Ok(std::fs::read_to_string(cluster.dir().join("pebble.log"))?)
}

#[test]
#[ignore = "soak: hosts, and waits for a secondary name server"]
fn dns_01_gives_wildcards_although_the_leader_dies_and_a_secondary_lags() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("pebble")?, with_name_servers()?) else {
        return Ok(());
    };
    let enable = start_pebble(&cluster, "pebble", 86_400)?;
    route(&cluster, "web", &["*.example.org", "example.org,challenge=dns"])?;
    ctl(&cluster, 0, &enable)?;
    shows(&cluster, 0, "route ls", "challenge=dns needs a DNS zone")?;
    ctl(&cluster, 0, &add_zone(&cluster, "example.org", "--credentials acme-key")?)?;
    shows(&cluster, 0, "route ls", "--acme-eab-kid")?;
    let bind = "ingress enable --acme-eab-kid ops --acme-eab-key";
    ctl(&cluster, 0, &format!("{bind} wrong-binding"))?;
    shows(&cluster, 0, "route ls", "rejects the external account")?;
    ctl(&cluster, 0, &format!("{bind} binding"))?;

    // The leader dies while both values are in the zone, beside a foreign one.
    let (rig, dead) = (cluster.rig()?, cluster.leader(0)?);
    let server = format!("@{}", rig.client_address());
    let dig = ["kdig", "+short", &server, "_acme-challenge.example.org", "TXT"];
    cluster.wait("three values", SLOW, |_| {
        Ok((rig.client(&dig)?.matches('"').count() == 6).then_some(()))
    })?;
    cluster.kill(dead)?;
    cluster.resume(dead)?;
    for host in ["example.org", "any.example.org"] {
        is_served(&cluster, dead, host)?;
    }
    let foreign = ["\"of somebody else\""];
    resolves(&cluster, "_acme-challenge.example.org TXT", &foreign)?;
    let log = pebble_log(&cluster)?;
    let counts = ["Added order", "Issued certificate"].map(|event| log.matches(event).count());
    assert_eq!(counts, [2, 2], "{log}");
    challenges_follow_a_cname(&cluster)?;
    resolves(&cluster, "example.org A", &[""; 0])?;
    assert_no_key(&cluster);
    Ok(())
}

/// `inner` has a CNAME within the zone, `lab` has one from another zone, and the others have none.
fn challenges_follow_a_cname(cluster: &Cluster) -> Result<()> {
    ctl(cluster, 0, "ingress dns add example.org --credentials key")?;
    let routes = [
        "*.inner.example.org",
        "*.lab.example.net",
        "*.example.net",
        "cdn.example.net,certificate=local",
    ];
    route(cluster, "lab", &routes)?;
    let (rig, name) = (cluster.rig()?, "lab.acme.example.org");
    let server = format!("@{}", rig.client_address());
    cluster.wait("a value behind the CNAME", SLOW, |_| {
        let answer = rig.client(&["kdig", "+short", &server, name, "TXT"])?;
        Ok(answer.contains('"').then_some(()))
    })?;
    is_served(cluster, 0, "a.inner.example.org")?;
    // Pebble asks Knot, which does not follow a CNAME into another zone as a resolver would.
    shows(cluster, 0, "route ls", "the CA does not find the TXT record")?;
    for name in [name, "inner.acme.example.org"] {
        resolves(cluster, &format!("{name} TXT"), &[""; 0])?;
    }
    shows(cluster, 0, "route ls", "in none of the cluster's DNS zones")?;
    shows(cluster, 0, "route ls", "local CA")?;
    for host in ["*.example.net", "cdn.example.net"] {
        let ordered = format!("ordered a certificate host={host:?}");
        ensure!(cluster.nodes().iter().all(|n| !n.logged().contains(&ordered)));
    }
    Ok(())
}

#[test]
#[ignore = "soak: hosts, and waits for a renewal"]
fn a_certificate_is_renewed_on_the_advice_of_the_ca() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("pebble-ari")?, with_name_servers()?) else {
        return Ok(());
    };
    let enable = start_pebble(&cluster, "pebble-ari", 150)?;
    let binding = "--acme-eab-kid ops --acme-eab-key binding";
    ctl(&cluster, 0, &format!("{enable} {binding}"))?;
    let flags = "--credentials key --manage-records --challenge dns";
    ctl(&cluster, 0, &add_zone(&cluster, "example.org", flags)?)?;
    route(&cluster, "web", &["shop.example.org"])?;
    is_served(&cluster, 0, "shop.example.org")?;
    cluster.wait("a replacement", 2 * SLOW, |cluster| {
        let log = pebble_log(cluster)?;
        let is_renewed = log.matches("Issued certificate").count() > 1;
        ensure!(is_renewed && log.contains("is a replacement of"), "{log}");
        ensure!(!log.contains("validate w/ HTTP"), "{log}");
        Ok(Some(()))
    })
}

/// Starts Unbound in front of the primary. It caches nothing, so that it shows each change of the
/// zone. Returns the command to ask it.
fn start_resolver(cluster: &Cluster) -> Result<String> {
    let dir = cluster.dir().display();
    let address = cluster.rig()?.client_address();
    let config = format!(
        "server:
           interface: {address}@5353
           access-control: {address}/32 allow
           module-config: iterator
           username: ''
           chroot: ''
           pidfile: ''
           cache-max-ttl: 0
         stub-zone:
           name: .
           stub-addr: {address}
         stub-zone:
           name: example.org
           stub-addr: {address}\n"
    );
    std::fs::write(cluster.dir().join("unbound.conf"), config)?;

    let start = format!("unbound -d -c {dir}/unbound.conf >{dir}/unbound.log 2>&1 </dev/null &");
    cluster.rig()?.client(&["sh", "-c", &start])?;
    Ok(format!("kdig +short -p 5353 @{address}"))
}

#[test]
#[ignore = "soak: hosts, and waits for a secondary name server"]
fn a_resolver_keeps_the_addresses_of_a_wildcard_beside_challenges_and_records() -> Result<()> {
    const COVERED: [&str; 4] = ["shop", "www.shop", "eu", "other.eu"];
    let programs = program_or_skip("pebble")?.zip(program_or_skip("unbound")?);
    let (Some(_), Some(cluster)) = (programs, with_name_servers()?) else {
        return Ok(());
    };

    let names = COVERED.map(|name| format!("{name}.home.example.org")).join(" ");
    let dig = format!("{} {names}", start_resolver(&cluster)?);
    let count_addresses = || -> Result<usize> {
        Ok(cluster.rig()?.client(&["sh", "-c", &dig])?.matches("192.0.2.44").count())
    };
    cluster
        .wait("the resolver", SLOW, |_| Ok((count_addresses()? == COVERED.len()).then_some(())))?;

    route(&cluster, "web", &["shop.home.example.org"])?;
    for key in ["host-key", "key"] {
        let flags = format!("--credentials {key} --challenge dns");
        ctl(&cluster, 0, &add_zone(&cluster, "example.org", &flags)?)?;
    }
    let enable = start_pebble(&cluster, "pebble", 86_400)?;
    ctl(&cluster, 0, &format!("{enable} --acme-eab-kid ops --acme-eab-key binding"))?;
    cluster.wait("the certificate", 2 * SLOW, |cluster| {
        assert_eq!(count_addresses()?, COVERED.len());
        Ok(pebble_log(cluster)?.contains("Issued certificate").then_some(()))
    })?;

    ctl(&cluster, 0, "service rm web")?;
    route(&cluster, "api", &["api.eu.home.example.org", "a.dev.example.org"])?;
    ctl(&cluster, 0, "ingress dns add example.org --manage-records")?;
    points_at(&cluster, "api.eu.home.example.org", &[0, 1, 2])?;
    assert_eq!(count_addresses()?, COVERED.len());
    shows(&cluster, 0, "ingress dns ls --no-trunc", "dev.example.org is delegated").map(drop)
}
