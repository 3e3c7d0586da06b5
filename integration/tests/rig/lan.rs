//! Services on `macvlan` and `bridge` networks. The rig's switch stands for the LAN.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster, service};

/// `LAN` stands for the first three bytes of the rig's addresses.
const PROJECT: &str = "
x-server: &server
  image: busybox:latest
  pull_policy: never
  stop_signal: SIGKILL
  command: httpd -f -h /etc
services:
  fixed:
    <<: *server
    networks:
      default:
      lan: {ipv4_address: LAN.150}
  pool:
    <<: *server
    deploy: {replicas: 2}
    networks: [default, lan]
networks:
  lan:
    driver: macvlan
    driver_opts: {parent: eth0}
    ipam:
      config: [{subnet: LAN.0/24, gateway: LAN.254, ip_range: LAN.160/28}]
";

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn services_have_their_own_addresses_on_the_lan() -> Result<()> {
    let Some(cluster) = cluster(1, 1)? else {
        return Ok(());
    };
    let address = cluster.rig()?.address(1);
    let lan = address.rsplit_once('.').map_or("", |(lan, _)| lan);

    check_addresses_from_the_cluster(&cluster, lan)?;
    check_config_only_networks(&cluster, lan)
}

/// Waits until a client on the LAN reaches an address, and returns the container's host name.
fn fetch_host_name(cluster: &Cluster, address: &str) -> Result<String> {
    let url = format!("http://{address}/hostname");
    cluster.wait(&url, SOON, |cluster| {
        cluster.rig()?.client(&["timeout", "2", "busybox", "wget", "-qO-", &url]).map(Some)
    })
}

fn check_addresses_from_the_cluster(cluster: &Cluster, lan: &str) -> Result<()> {
    let file = cluster.dir().join("compose.yaml");
    std::fs::write(&file, PROJECT.replace("LAN", lan))?;
    let file = file.display().to_string();
    cluster.ctl_ok(0, &["compose", "-p", "home", "-f", &file, "up", "-d"])?;

    let fetch = |host: u8| fetch_host_name(cluster, &format!("{lan}.{host}"));
    let first = fetch(150)?;
    assert_ne!(fetch(160)?, fetch(161)?);

    // Names and SRV records come from the overlay network.
    let lookup = "wget -qO- http://pool/hostname && nslookup -type=SRV _80._tcp.pool";
    let records = cluster.ctl_ok(0, &["exec", "home_fixed", "sh", "-c", lookup])?;
    assert_eq!(records.matches(" 80 home_pool.").count(), 2, "{records}");

    // The address survives a client that cannot express it, and a move to the other node.
    let node = cluster.wait_running(0, "home_fixed", 1, SOON)?.remove(0).node;
    cluster.docker(0).ok(&format!(
        "docker service update -d --network-rm home_default \
         --constraint-add node.hostname!={node} home_fixed"
    ))?;
    cluster.wait("the address to move", SOON, |_| Ok((fetch(150)? != first).then_some(())))?;

    cluster.ctl_ok(0, &["compose", "-p", "home", "-f", &file, "down"]).map(drop)
}

/// Returns the command in a message fragment, which must be quoted verbatim from the sources.
fn advice(quote: &'static str) -> &'static str {
    quote.split('`').nth(1).unwrap_or_default()
}

fn check_config_only_networks(cluster: &Cluster, lan: &str) -> Result<()> {
    let create = advice("create it there with `docker network create --config-only`");
    let configure = |node: usize, parent: &str, first_host: u8| {
        cluster.docker(node).ok(&format!(
            "{create} --subnet {lan}.0/24 --gateway {lan}.254 \
             --ip-range {lan}.{first_host}/29 -o parent={parent} settings"
        ))
    };
    let manager = cluster.docker(0);
    configure(0, "eth0", 176)?;
    configure(1, "eth9", 184)?;
    manager.ok("docker network create -d macvlan --scope swarm --config-from settings lan")?;
    manager.prints("docker network ls -f driver=macvlan --format '{{.Name}}'", "lan")?;

    // The node that lacks the parent says so, and gets its task once that is corrected.
    let flags = ["--detach", "--mode=global", "--network=lan"];
    service(cluster, 0, "web", &flags, &["httpd", "-f", "-h", "/etc"])?;
    let first = fetch_host_name(cluster, &format!("{lan}.176"))?;
    let pending = manager.ok("docker service ps --no-trunc web | grep Pending")?;
    ensure!(pending.contains("missing parent interface"), "{pending}");
    cluster.docker(1).ok("docker network rm settings")?;
    configure(1, "eth0", 184)?;
    fetch_host_name(cluster, &format!("{lan}.184"))?;

    // An update that would leave the service no node changes nothing.
    cluster.ctl_ok(0, &["network", "create", "-d", "macvlan", "-o", "parent=eth9.7", "typo"])?;
    manager.refuses("docker service update -d --network-add typo web", "parent interface eth9")?;
    assert_eq!(fetch_host_name(cluster, &format!("{lan}.176"))?, first);

    let outside = [
        "service",
        "create",
        "-d",
        "--no-resolve-image",
        "--network=name=lan,ip=10.1.1.1",
        "busybox",
    ];
    let refusal = cluster.ctl(0, &outside)?;
    ensure!(refusal.code != 0 && refusal.err.contains("is in no subnet"), "{refusal:?}");

    // A bridge network supports ports in host mode.
    manager.ok("docker network create -d bridge --scope swarm inner")?;
    let flags =
        ["--network=inner", "--mode=global", "--publish=mode=host,published=8086,target=80"];
    service(cluster, 0, "bridged", &flags, &["httpd", "-f", "-h", "/etc"])?;
    manager.refuses("docker service update -d --publish-add 8087:80 bridged", "mode=host")?;
    fetch_host_name(cluster, &format!("{lan}.1:8086"))?;
    fetch_host_name(cluster, &format!("{lan}.2:8086")).map(drop)
}
