//! A preview without data reaches the outside, but neither a node nor a link-local address.

use anyhow::{Result, ensure};
use integration::{Cluster, Rig};

use super::{SLOW, assert_has, ctl, exec, file};
use crate::support::{IMAGE, cluster};

/// Stands in for a cloud's metadata service. It is an address of the rig's client.
const LINK_LOCAL: &str = "169.254.7.7";

/// The first thing that `web` does is to call every address, many times.
const SHOP: &str = r#"
name: shop
x-common: &common {image: IMAGE, pull_policy: never, stop_signal: SIGKILL}
services:
  web:
    <<: *common
    command:
      - sh
      - -c
      - |
        for round in 1 2 3; do for to in ADDRESSES; do
          (nc -w 3 $$to 8025 </dev/null && echo $$to >> /tmp/reached) 2>/dev/null &
        done; done
        wait; echo served > /tmp/index.html; exec httpd -f -p 8000 -h /tmp
    healthcheck: {test: test -e /tmp/index.html, interval: 1s, retries: 30}
    x-routes: ["shop.internal:8000"]
  db: {<<: *common, command: [httpd, -f, -p, "5432"], ports: ["0.0.0.0:8026:5432"]}
"#;

/// Accepts connections on all addresses for five minutes.
const SERVER: &str = "timeout 300 python3 -m http.server 8025 -d /var/empty >/dev/null 2>&1 &";

fn start_servers(rig: &Rig) -> Result<()> {
    let device = format!("ip -o address show to {} | cut -d' ' -f2", rig.client_address());
    let add = format!("ip address add {LINK_LOCAL}/32 dev $({device}); {SERVER}");
    rig.client(&["sh", "-c", &add])?;

    for host in [1, 2] {
        rig.on(host, &["sh", "-c", &format!("ip route add {LINK_LOCAL} dev eth0; {SERVER}")])?;
    }
    Ok(())
}

fn reaches(cluster: &Cluster, service: &str, address_and_port: &str) -> Result<bool> {
    let script = format!("nc -w 2 {address_and_port} </dev/null 2>/dev/null && echo yes; true");
    Ok(exec(cluster, 1, service, &["sh", "-c", &script])? == "yes")
}

#[test]
#[ignore = "soak: starts a preview on a host, and kills its daemon"]
fn a_preview_is_cut_off_from_nodes_and_link_local_addresses_from_its_first_packet() -> Result<()> {
    let Some(mut cluster) = cluster(1, 1)? else { return Ok(()) };
    let rig = cluster.rig()?;
    start_servers(rig)?;

    let (own, outside) = (rig.address(1), rig.client_address());
    let mut all =
        [own.as_str(), &rig.address(2), "172.31.240.1", LINK_LOCAL, &outside].map(str::to_owned);
    all.sort();
    let text = SHOP.replace("IMAGE", IMAGE).replace("ADDRESSES", &all.join(" "));
    let compose = format!("compose -f {}", file(&cluster, "compose.yaml", &text)?);
    for line in [
        "node update --availability pause n2",
        "ingress enable",
        &format!("{compose} up -d"),
        "stack grant shop --preview-domain pr.internal",
        &format!("{compose} --preview 7 up -d"),
    ] {
        ctl(&cluster, 0, line)?.ok()?;
    }

    // Production shows that each of the addresses answers.
    let first_calls = |service| exec(&cluster, 1, service, &["sort", "-u", "/tmp/reached"]);
    assert_eq!(first_calls("shop_web")?, all.join("\n"));
    assert_eq!(first_calls("7-shop_web")?, outside);

    let published = format!("{own} 8026");
    ensure!(reaches(&cluster, "shop_web", &published)?);
    ensure!(!reaches(&cluster, "7-shop_web", &published)?);
    ensure!(reaches(&cluster, "7-shop_web", "db 5432")?);

    let resolve = format!("7-shop.pr.internal:443:{own}");
    let get = ["curl", "-sk", "-m5", "--resolve", &resolve, "https://7-shop.pr.internal/"];
    let page = cluster.wait("the preview to answer", SLOW, |_| {
        Ok(rig.client(&get).ok().filter(|page| page.contains("served")))
    })?;
    assert_has(page, "served");

    // The filter follows the nodes' addresses, and needs neither its daemon nor its firewall.
    for host in [1, 2] {
        let second = rig.address(100 + host);
        rig.on(host, &["ip", "address", "add", &format!("{second}/32"), "dev", "eth0"])?;

        let server = format!("{second} 8025");
        ensure!(reaches(&cluster, "shop_web", &server)?);
        cluster.wait("the new address to be closed", SLOW, |cluster| {
            Ok((!reaches(cluster, "7-shop_web", &server)?).then_some(()))
        })?;
    }

    cluster.kill(0)?;
    cluster.rig()?.on(1, &["nft", "flush", "ruleset"])?;
    ensure!(reaches(&cluster, "shop_web", &format!("{own} 8025"))?);
    ensure!(!reaches(&cluster, "7-shop_web", &format!("{own} 8025"))?);
    Ok(())
}
