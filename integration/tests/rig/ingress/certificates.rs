//! Certificates from a real ACME server, including leader failures during an order.

use anyhow::Result;
use integration::{Cluster, program_or_skip};

use super::{SCRIPTS, SLOW, ctl, deploy, fetch, file, wait_listed};
use crate::support::{cluster, cluster_with_disks};

const RELAY_PORT: u16 = 14_001;

/// The requests of an order as Pebble names them: for the account, the order, its status, its
/// authorization, the challenge, the signing request, and the certificate.
const STEPS: [&str; 7] =
    ["sign-me-up", "order-plz", "my-order", "authZ", "chalZ", "finalize-order", "certZ"];

/// Starts Pebble and its DNS server on host 1, for the lifetime of the rig. All names resolve to
/// host 2, except `closed.example.com` and `unknown.example.com`. Returns the paths of the root
/// certificates of its API and its CA.
fn pebble(cluster: &Cluster) -> Result<(String, String)> {
    let rig = cluster.rig()?;
    pebble_at(cluster, &rig.address(1), &rig.address(2))
}

/// Like [`pebble`], on host 1 or on the client, and with names that resolve to `entry`.
fn pebble_at(cluster: &Cluster, own: &str, entry: &str) -> Result<(String, String)> {
    let (rig, dir) = (cluster.rig()?, cluster.dir().display());
    let closed = rig.client_address();
    let config = serde_json::json!({"pebble": {
        "listenAddress": format!("{own}:14000"), "managementListenAddress": format!("{own}:15000"),
        "certificate": "api.pem", "privateKey": "api.key", "httpPort": 80, "tlsPort": 443,
        "certificateValidityPeriod": 90,
    }});
    file(cluster, "pebble.json", &config.to_string())?;
    let start = format!(
        "cd {dir}; exec >pebble.log 2>&1 </dev/null
         openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble \
           -addext subjectAltName=IP:{own} -addext basicConstraints=CA:FALSE \
           -keyout api.key -out api.pem
         pebble-challtestsrv -dns01 {own}:8053 -management {own}:8055 -defaultIPv4 {entry} \
           -defaultIPv6 '' -http01 '' -https01 '' -tlsalpn01 '' &
         PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 \
           pebble -config pebble.json -dnsserver {own}:8053 &
         {SCRIPTS}/acme_relay.py {own} {RELAY_PORT} 14000 2>relay.log &"
    );
    if own == closed {
        rig.client(&["sh", "-ec", &start])?;
    } else {
        rig.on(1, &["sh", "-ec", &start])?;
    }
    let prepare = format!(
        "cd {dir}
         curl -fsS --noproxy '*' --cacert api.pem -o root.pem https://{own}:15000/roots/0
         curl -fsS --noproxy '*' --cacert api.pem https://{own}:{RELAY_PORT}/dir
         curl -fsS --noproxy '*' http://{own}:8055/set-servfail \
           -d '{{\"host\": \"unknown.example.com\"}}'
         curl -fsS --noproxy '*' http://{own}:8055/add-a \
           -d '{{\"host\": \"closed.example.com\", \"addresses\": [\"{closed}\"]}}'"
    );
    cluster.wait("Pebble", SLOW, |_| rig.client(&["sh", "-ec", &prepare]).map(Some))?;
    Ok((format!("{dir}/api.pem"), format!("{dir}/root.pem")))
}

/// Kills the leader when the CA has acted on a request, and before the answer arrives.
fn kill_leader_at(cluster: &mut Cluster, step: &str) -> Result<()> {
    let lost = cluster.dir().join("lost").join(step);
    cluster.wait(step, SLOW, |_| Ok(lost.exists().then_some(())))?;
    let leader = cluster.wait("a leader", SLOW, |c| c.leader(0).map(Some))?;
    cluster.kill(leader)?;
    println!("killed {} at {step}", cluster.node(leader).name);
    cluster.resume(leader)
}

#[test]
#[ignore = "soak: hosts with engines, and waits for a renewal"]
fn leaders_that_die_at_each_step_of_an_order_leave_one_certificate_that_is_renewed() -> Result<()> {
    if program_or_skip("pebble")?.is_none() {
        return Ok(());
    }
    let Some(mut cluster) = cluster(3, 0)? else {
        return Ok(());
    };
    let (api, root) = pebble(&cluster)?;
    ctl(&cluster, 0, "ingress enable")?;
    deploy(&cluster, "[shop.example.com:8000]")?;
    wait_listed(&cluster, 0, "ACME is off")?;
    let own = cluster.rig()?.address(1);
    let enable = format!(
        "ingress enable --acme-email=ops@example.com --acme-ca={api} \
         --acme-directory=https://{own}:{RELAY_PORT}/dir"
    );
    let words: Vec<_> = enable.split(' ').collect();
    let mut enabling = cluster.ctl_command(0, &words).spawn()?;
    for step in STEPS {
        kill_leader_at(&mut cluster, step)?;
    }
    enabling.wait()?;
    wait_listed(&cluster, 0, "ACME, until")?;
    let served = |host| {
        cluster.wait("a page", SLOW, |c| fetch(c, "shop.example.com", host, &root).map(Some))
    };
    let first = served(1)?;
    assert_eq!([served(2)?, served(3)?], [first.clone(), first.clone()]);
    let log = std::fs::read_to_string(cluster.dir().join("pebble.log"))?;
    let counts = ["Added order", "Issued certificate"].map(|event| log.matches(event).count());
    // The response to the first order reached no leader, so there are two orders.
    assert_eq!(counts, [2, 1], "{log}");
    missing_certificates_are_explained(&cluster)?;
    cluster.wait("a renewal", SLOW, |cluster| {
        Ok((fetch(cluster, "shop.example.com", 3, &root)? != first).then_some(()))
    })
}

#[test]
#[ignore = "soak: boots a host twice, and waits for a renewal"]
fn a_renewal_continues_after_a_power_cut() -> Result<()> {
    let (Some(_), Some(mut cluster)) = (program_or_skip("pebble")?, cluster_with_disks(1, 0)?)
    else {
        return Ok(());
    };
    let (own, entry) = (cluster.rig()?.client_address(), cluster.rig()?.address(1));
    let (api, root) = pebble_at(&cluster, &own, &entry)?;
    // The relay loses no answer to a step that has a file.
    for step in STEPS {
        file(&cluster, &format!("lost/{step}"), "")?;
    }
    let enable = format!(
        "ingress enable --acme-email=ops@example.com --acme-ca={api} \
         --acme-directory=https://{own}:{RELAY_PORT}/dir"
    );
    ctl(&cluster, 0, &enable)?;
    deploy(&cluster, "[shop.example.com:8000]")?;
    let served = |cluster: &Cluster| fetch(cluster, "shop.example.com", 1, &root);
    let first = cluster.wait("a page", SLOW, |cluster| served(cluster).map(Some))?;

    // The power fails when the CA has signed the next certificate, and the node does not know yet.
    let signed = cluster.dir().join("lost/finalize-order");
    std::fs::remove_file(&signed)?;
    cluster.wait("a renewal", SLOW, |_| Ok(signed.exists().then_some(())))?;
    cluster.cut_power(0)?;
    cluster.power_on(0)?;

    cluster
        .wait("the new certificate", SLOW, |cluster| Ok((served(cluster)? != first).then_some(())))
}

fn missing_certificates_are_explained(cluster: &Cluster) -> Result<()> {
    for (name, cause) in [
        ("closed", "no certificate: the CA cannot reach port 80"),
        // Pebble reports a name that it cannot resolve as a failed connection.
        ("unknown", "could not resolve"),
        ("limited", "no certificate: the CA's rate limit is reached"),
    ] {
        let add = format!("service update -d --route-add {name}.example.com:8000 shop_web");
        ctl(cluster, 0, &add)?;
        wait_listed(cluster, 0, cause)?;
    }
    Ok(())
}

/// Logs in with a link through a host, trusting only `ca`, and returns the overview.
fn overview(cluster: &Cluster, name: &str, host: usize, ca: &str) -> Result<String> {
    let link = cluster.ctl_ok(0, &["user", "link", "eye"])?;
    let form = link.trim().split_once('?').map_or("", |(_, form)| form);
    let (rig, jar) = (cluster.rig()?, cluster.dir().join(name));
    let curl = format!(
        "curl -fsSL -m20 --noproxy '*' --cacert {ca} --resolve {name}:443:{} -c {} \
         -H 'Origin: https://{name}' -d '{form}' https://{name}/login",
        rig.address(host),
        jar.display()
    );
    rig.client(&["sh", "-ec", &curl])
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_published_console_has_a_certificate_from_acme_or_from_a_secret() -> Result<()> {
    let (Some(_), Some(cluster)) = (program_or_skip("pebble")?, cluster(1, 1)?) else {
        return Ok(());
    };
    let (api, root) = pebble(&cluster)?;
    let (own, dir) = (cluster.rig()?.address(1), cluster.dir().display());
    let create = format!(
        "cd {dir}; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
           -subj /CN=own -addext subjectAltName=DNS:own.example.com \
           -addext basicConstraints=CA:FALSE -keyout own.key -out own.crt
         cat own.crt own.key >own.pem"
    );
    cluster.rig()?.client(&["sh", "-ec", &create])?;
    let enable = format!(
        "ingress enable --acme-email=ops@example.com --acme-ca={api} \
         --acme-directory=https://{own}:14000/dir"
    );
    ctl(&cluster, 0, &enable)?;
    ctl(&cluster, 0, &format!("secret create own {dir}/own.pem"))?;
    ctl(&cluster, 0, "user add eye --role viewer")?;
    for (name, flags, listed, ca) in [
        ("console.example.com", "", "ACME, until", root),
        ("own.example.com", "--cert own", "secret own", format!("{dir}/own.crt")),
    ] {
        ctl(&cluster, 0, &format!("console publish {name} {flags}"))?;
        wait_listed(&cluster, 0, listed)?;
        for host in [1, 2] {
            // Wait without logging in, because a user may have only a few login links.
            let url = format!("https://{name}/");
            let resolve = format!("{name}:443:{}", cluster.rig()?.address(host));
            let curl = ["curl", "-sm20", "--noproxy", "*", "--cacert", &ca];
            cluster.wait("the console", SLOW, |cluster| {
                let line = [&curl[..], &["--resolve", &resolve, &url]].concat();
                let page = cluster.rig()?.client(&line)?;
                Ok(page.contains("not logged in").then_some(()))
            })?;
            assert!(overview(&cluster, name, host, &ca)?.contains("Cluster map"));
        }
    }
    Ok(())
}
