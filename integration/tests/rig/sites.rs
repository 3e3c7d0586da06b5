//! Machines in several places: behind NAT, on a VPN, and with addresses that are wrong.

pub(crate) mod world;

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Release, wait_for};

use self::world::{EVENTUALLY, World, site};
use crate::provision::advice;

const MANAGER: &str = "198.18.0.1:2377";
const UNREACHABLE: &str = "cannot reach node";

/// Makes a host drop the packets that match a rule, and no others.
fn drop_input(world: &World, host: usize, rule: &str) -> Result<()> {
    let chain = format!("chain input {{ type filter hook input priority 0; {rule} drop; }}");
    let script =
        format!("nft 'table inet wall; delete table inet wall; table inet wall {{ {chain}; }}'");
    world.sh(host, &script).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_worker_at_home_fails_a_deploy_until_the_ingress_can_use_wireguard() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.rig.move_home(2, 86, "198.18.86.2")?;
    world.init("")?;
    world.ctl("ingress enable")?;
    world.join(2, "worker", MANAGER)?;

    let refusal = world.deploy_sites(&[2]).err().context("the deploy has succeeded")?.to_string();
    let remedy =
        advice("use WireGuard with `swarmctl cluster update --encrypt-traffic`", &refusal)[0];
    for part in ["no entry node reaches", "node n2 at port 2378/tcp"] {
        ensure!(refusal.contains(part), "{refusal}");
    }
    world.wait_for_output("alert ls", &["node n2 at port 2378/tcp"])?;
    world.wait_for_output("ingress status", &["unreachable"])?;
    let findings = world.wait_for_output("doctor", &["n2 is behind NAT"])?;
    ensure!(!findings.contains("allow 2378/tcp"), "{findings}");

    // Without the report, the second service would go to the empty node.
    world.deploy(&[site("a", ""), site("b", "")].concat())?;
    ensure!(world.rig.containers(1, "s_a")?.len() + world.rig.containers(1, "s_b")?.len() == 2);

    world.sh(1, remedy)?;
    world.wait_for_no_alert(UNREACHABLE)?;
    world.deploy_sites(&[2])?;
    world.visit(1, "w2")?;

    // The hop needs no daemon, and finds the node again after a boot.
    world.stop(2)?;
    world.stop(1)?;
    world.visit(1, "w2")?;
    world.resume(1)?;
    world.rig.cut_power(2)?;
    world.rig.boot(2)?;
    world.resume(2)?;
    world.wait_for_site(1, "w2")
}

/// Returns the names of the processes of the user `nobody` that have a thread inside WireGuard.
fn unprivileged_in_wireguard(world: &World, host: usize) -> Result<String> {
    let script = "inside=$(ip netns exec swarmd-wg readlink /proc/self/ns/net)
        for pid in $(ps -o pid= -u nobody); do
          if readlink /proc/$pid/task/*/ns/net | grep -qxF $inside; then cat /proc/$pid/comm; fi
        done";
    Ok(world.sh(host, script)?.trim().to_owned())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn only_a_helper_of_the_proxy_is_inside_wireguard_and_it_needs_no_daemon() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.rig.move_home(2, 86, "198.18.86.2")?;
    world.init("--encrypt-traffic")?;
    world.join(2, "worker", MANAGER)?;
    world.ctl("ingress enable")?;
    world.deploy_sites(&[2])?;
    world.wait_for_site(1, "w2")?;

    let wait_for_helpers = |expected: &str| {
        wait_for(&format!("{expected:?} inside WireGuard"), EVENTUALLY, || {
            let found = unprivileged_in_wireguard(&world, 1)?;
            ensure!(found == expected, "{found}");
            Ok(Some(()))
        })
    };
    wait_for_helpers("swarmd-tunnel")?;

    // A proxy cannot start another helper, so it is replaced with it.
    world.sh(1, "kill -9 $(ps -o pid= -C swarmd-tunnel)")?;
    wait_for_helpers("swarmd-tunnel")?;
    world.wait_for_site(1, "w2")?;

    // The worker resets all connections for a while, so the next request needs a new socket.
    world.stop(1)?;
    world.sh(
        2,
        "ip netns exec swarmd-wg nft 'table ip wall { chain input {
                   type filter hook input priority 0; tcp dport 2378 reject with tcp reset; }; }'",
    )?;
    ensure!(world.visit(1, "w2").is_err());
    world.sh(2, "ip netns exec swarmd-wg nft delete table ip wall")?;
    world.wait_for_site(1, "w2")?;

    world.resume(1)?;
    world.wait_for_output("ingress disable; swarmctl ingress status", &["disabled"])?;
    wait_for_helpers("")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_worker_behind_one_to_one_nat_takes_deploys_for_its_visitors_without_a_label() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.rig.move_to_cloud(2, 85)?;
    drop_input(&world, 2, "tcp dport 2378")?;
    world.init("")?;
    world.ctl("ingress enable")?;
    world.join(2, "worker", MANAGER)?;

    // No visitor has come yet, but the port for visitors is open to the manager too.
    world.deploy_sites(&[2])?;
    world.wait_for_site(1, "w2")?;
    ensure!(!world.ctl("alert ls")?.contains(UNREACHABLE));

    // Now only visitors get in. The node remembers them across a boot.
    world.visit(2, "w2")?;
    world.wait_for_output("node inspect n2", &["swarm.has-visitors"])?;
    world.rig.flush(2)?;
    world.rig.cut_power(2)?;
    world.rig.boot(2)?;
    drop_input(&world, 2, "ip saddr 198.18.0.1 tcp dport { 443, 2378 }")?;
    world.resume(2)?;
    world.wait_for_output("alert ls", &["n1 cannot reach node n2"])?;

    world.deploy(&site("next", "constraints: [node.hostname==n2]"))?;
    world.visit(2, "next")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn two_workers_behind_one_router_reach_each_other_through_an_upgrade() -> Result<()> {
    let Some(released) = Release::LAST.programs()? else {
        return Ok(());
    };
    let Some(mut world) = World::with_engines(3)? else {
        return Ok(());
    };
    world.rig.move_home(2, 86, "198.18.86.2")?;
    world.rig.move_home(3, 86, "198.18.86.3")?;
    world.init("--encrypt-traffic")?;
    world.ctl("ingress enable")?;
    world.join(2, "worker", MANAGER)?;
    world.binaries = released;
    world.join(3, "worker", MANAGER)?;
    world.binaries = Binaries::built()?;

    world.deploy_sites(&[1, 2, 3])?;
    world.wait_for_neighbor(2, "w3")?;
    world.wait_for_neighbor(3, "w2")?;
    for (entry, name) in [(1, "w2"), (1, "w3"), (2, "w1"), (2, "w3"), (3, "w1")] {
        world.wait_for_site(entry, name)?;
    }

    world.stop(3)?;
    world.resume(3)?;
    world.wait_for_site(1, "w3")?;
    world.wait_for_no_alert(UNREACHABLE)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn no_request_goes_astray_if_sites_share_a_range_and_a_node_advertises_another() -> Result<()> {
    let Some(world) = World::with_engines(3)? else {
        return Ok(());
    };
    world.rig.move_home(2, 86, "198.18.86.2")?;
    world.rig.move_home(3, 87, "198.18.86.2")?;
    // Without this, both routers would keep the port, and the tunnel would pass through them.
    drop_input(&world, 3, "ip saddr 198.18.0.86")?;
    world.init("--encrypt-traffic")?;
    world.ctl("ingress enable")?;
    world.join(2, "worker", &format!("--advertise-addr 198.18.0.1 {MANAGER}"))?;
    world.join(3, "worker", MANAGER)?;

    world.deploy_sites(&[2, 3])?;
    world.wait_for_site(1, "w2")?;
    world.wait_for_site(1, "w3")?;

    let parts = ["n3 cannot reach node n2 at port 2378/tcp", "different NAT routers", "4790/udp"];
    let alerts = world.wait_for_output("alert ls", &parts)?;
    ensure!(!alerts.contains("of n1"), "{alerts}");
    ensure!(world.visit(3, "w2").is_err());
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_manager_behind_one_to_one_nat_keeps_a_worker_at_home() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.rig.move_to_cloud(1, 84)?;
    world.rig.move_home(2, 86, "198.18.86.2")?;
    world.init("--encrypt-traffic")?;
    world.ctl("ingress enable")?;
    let joined = world.join(2, "worker", MANAGER)?;
    ensure!(joined.contains("198.18.84.1:2377") && joined.contains("--advertise-addr"), "{joined}");

    // Each side restarts in turn, and the worker also loses its memory.
    world.stop(1)?;
    world.resume(1)?;
    world.wait_for_output("node ls --format '{{.Hostname}} {{.Status}}'", &["n2 Ready"])?;
    world.rig.cut_power(2)?;
    world.rig.boot(2)?;
    world.resume(2)?;

    // The tunnel needs the address that the session has found.
    world.deploy_sites(&[1, 2])?;
    world.wait_for_neighbor(2, "w1")?;
    world.wait_for_site(1, "w2")?;
    world.wait_for_site(2, "w1")
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_host_name_may_resolve_to_loopback_and_to_other_machines() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.sh(1, "echo '127.0.1.1 first' >>/etc/hosts")?;
    // The name also leads to the manager of another cluster, which answers first.
    world.sh(2, "printf '%s first\\n' 127.0.0.9 198.18.0.1 >>/etc/hosts")?;
    let stranger = "swarmd init --detach --executor process --listen-addr 127.0.0.9:2377 \
                    --state-dir /srv/other --control-socket /srv/other.sock";

    let refusal = world.init("--advertise-addr nowhere.invalid").err().context("it has started")?;
    ensure!(refusal.to_string().contains("nowhere.invalid"), "{refusal}");
    world.init("--advertise-addr first")?;
    world.join(2, "worker", MANAGER)?;
    world.ctl("ingress enable")?;
    world.deploy_sites(&[1])?;
    world.wait_for_site(2, "w1")?;
    assert_eq!(world.ctl("node inspect n1 --format '{{.Status.Addr}}'")?.trim(), "198.18.0.1");

    // Only the name is left to find the manager.
    world.stop(2)?;
    world.sh(2, stranger)?;
    world.sh(2, "ip route add unreachable 198.18.0.1/32")?;
    world.sh(1, "ip addr add 198.18.0.101/24 dev eth0")?;
    world.sh(2, "echo '198.18.0.101 first' >>/etc/hosts")?;
    world.resume(2)?;
    world.wait_for_output("node ls --format '{{.Hostname}} {{.Status}}'", &["n2 Ready"]).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn requests_are_served_while_an_address_flaps() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.rig.add_private_interface(1, "vpn0")?;
    world.rig.add_private_interface(2, "vpn0")?;
    world.init("")?;
    world.join(2, "worker", MANAGER)?;
    world.ctl("ingress enable")?;
    world.deploy_sites(&[2])?;
    world.wait_for_site(1, "w2")?;
    let container = world.rig.containers(2, "s_w2")?;

    for interface in ["eth0", "vpn0", "eth0"] {
        drop_input(&world, 2, &format!("iifname {interface} tcp dport 2378"))?;
        world.wait_for_site(1, "w2")?;
    }
    ensure!(!world.ctl("alert ls")?.contains(UNREACHABLE));

    drop_input(&world, 2, "tcp dport 2378")?;
    world.wait_for_output("alert ls", &["n1 cannot reach node n2", "allow 2378/tcp"])?;
    assert_eq!(world.rig.containers(2, "s_w2")?, container);
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts"]
fn managers_that_start_before_their_vpn_regain_their_quorum() -> Result<()> {
    let Some(world) = World::bare(3)? else {
        return Ok(());
    };
    for host in 1..=3 {
        world.rig.add_private_interface(host, "vpn0")?;
        drop_input(&world, host, "iifname eth0 tcp dport 2377")?;
    }
    world.init("--advertise-addr 198.18.89.1")?;
    world.join(2, "manager", "198.18.89.1:2377")?;
    world.join(3, "manager", "198.18.89.1:2377")?;
    world.wait_for_output("cluster status", &["can lose 1 manager"])?;

    for late_hosts in [&[3][..], &[2, 3]] {
        for host in late_hosts {
            world.stop(*host)?;
            world.sh(*host, "ip link set vpn0 down")?;
            world.resume(*host)?;
        }
        for host in late_hosts {
            world.sh(*host, "ip link set vpn0 up")?;
        }

        wait_for("all managers to be back on the VPN", EVENTUALLY, || {
            let status = world.ctl("cluster status")?;
            ensure!(status.contains("can lose 1 manager"), "{status}");

            let format = "'{{.Status.State}} {{.Status.Addr}} {{.ManagerStatus.Addr}}'";
            for host in late_hosts {
                let shown = world.ctl(&format!("node inspect --format {format} n{host}"))?;
                ensure!(
                    shown.trim() == format!("ready 198.18.89.{host} 198.18.89.{host}:2377"),
                    "{shown}"
                );
            }
            Ok(Some(()))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_join_over_a_narrow_path_names_the_mtu_and_a_lower_one_helps() -> Result<()> {
    let Some(world) = World::with_engines(2)? else {
        return Ok(());
    };
    world.rig.move_to_cloud(2, 85)?;
    world.rig.narrow_path(85, 1400)?;
    world.init("--encrypt-traffic")?;
    world.ctl("ingress enable")?;

    let refusal = world.join(2, "worker", MANAGER).err().context("the node has joined")?;
    ensure!(refusal.to_string().contains("lower the MTU"), "{refusal}");

    world.sh(2, "ip link set eth0 mtu 1280")?;
    world.stop(2)?;
    world.resume(2)?;
    world.deploy_sites(&[1, 2])?;
    world.wait_for_site(1, "w2")?;
    world.wait_for_site(2, "w1")?;
    world.wait_for_neighbor(1, "w2")?;
    world.ctl("doctor").map(drop)
}
