//! Floating addresses that their holder announces on its link.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, ensure};
use integration::Cluster;

use super::site::{
    KeptConnection, SLOW, Visitor, ctl, has, holder, redirecting, refused, shows, successor,
    wait_released,
};
use crate::node_loss::advice;
use crate::support::{cluster, service};

/// The rig's hosts have no IPv6 subnet of their own.
const SUBNET_V6: &str = "2001:2::";
const ADDRESS_V6: &str = "2001:2::50";

/// Adds an IPv4 address in the hosts' subnet. Returns it with its holder.
fn add(cluster: &Cluster) -> Result<(String, usize)> {
    let address = cluster.rig()?.address(50);
    ctl(cluster, 0, &format!("ingress address add {address}"))?;
    let holder = holder(cluster, 0, &address)?;
    Ok((address, holder))
}

fn add_ipv6_subnet(cluster: &Cluster, hosts: usize) -> Result<()> {
    let add = |last: usize, device| format!("ip addr add {SUBNET_V6}{last}/64 dev {device} nodad");
    for host in 1..=hosts {
        cluster.rig()?.on(host, &["sh", "-c", &add(host, "eth0")])?;
    }
    let added = cluster.rig()?.client(&["sh", "-c", &add(254, "br0")]);
    added.map(drop)
}

/// Waits until two nodes stand by.
fn wait_all_eligible(cluster: &Cluster, via: usize) -> Result<()> {
    let list = ["ingress", "address", "ls", "--format", "{{.Standby}}"];
    cluster.wait("two nodes to stand by", SLOW, |cluster| {
        Ok(cluster.ctl(via, &list)?.out.contains(',').then_some(()))
    })
}

/// Another of three nodes.
fn other(node: usize) -> usize {
    (node + 1) % 3
}

fn name(cluster: &Cluster, node: usize) -> String {
    cluster.node(node).name.clone()
}

#[test]
#[ignore = "soak: hosts with engines"]
fn the_ingress_and_a_published_port_answer_again_after_a_power_cut() -> Result<()> {
    let Some(mut cluster) = cluster(3, 0)? else {
        return Ok(());
    };
    ctl(&cluster, 0, "ingress enable")?;
    let flags = ["--mode=global", "-p", "8080:80", "--route=shop.internal:80"];
    let server = "mkdir /www; echo hello >/www/index.html; exec httpd -f -h /www";
    service(&cluster, 0, "web", &flags, &["sh", "-c", server])?;
    let warning = "shop.internal depends on the one machine";
    let mut shown = String::new();
    for line in ["cluster status", "ingress status", "doctor"] {
        shown = shows(&cluster, 0, line, warning)?;
    }
    let address = cluster.rig()?.address(50);
    let hinted = advice("run `swarmctl ingress address add ADDRESS`", &shown)?;
    ctl(&cluster, 0, &hinted.replace("ADDRESS", &address))?;
    let first = holder(&cluster, 0, &address)?;
    for line in ["cluster status", "ingress status", "doctor"] {
        let place = format!("Floating address {address}: on {}", name(&cluster, first));
        ensure!(!shows(&cluster, 0, line, &place)?.contains(warning));
    }
    let what_if = format!("cluster what-if {}", name(&cluster, first));
    let predicted = ctl(&cluster, 0, &what_if)?;
    let mut visitor = Visitor::start(&cluster, &address)?;

    cluster.cut_power(first)?;
    visitor.recovered(&cluster, "a power cut")?;
    let second = successor(&cluster, other(first), &address, first)?;
    let moves = format!("moves to {}", name(&cluster, second));
    ensure!((predicted.lines()).any(|line| line.contains(&address) && line.ends_with(&moves)));
    let url = format!("http://{address}:8080/");
    cluster.wait("the published port", SLOW, |cluster| {
        let curl = ["curl", "-fsS", "-m5", "--noproxy", "*", &url];
        Ok(cluster.rig()?.client(&curl)?.contains("hello").then_some(()))
    })?;

    let event = format!("{address} to {}: ", name(&cluster, second));
    shows(&cluster, second, "events --filter type=address", &event)?;

    cluster.power_on(first)?;
    shows(&cluster, second, "ingress address ls", &format!("{} is down", name(&cluster, first)))?;
    wait_all_eligible(&cluster, second)?;
    assert_eq!(holder(&cluster, second, &address)?, second);
    ensure!(!has(&cluster, first, &address)?);
    Ok(())
}

#[test]
#[ignore = "soak: hosts"]
fn an_ipv6_address_survives_a_drain_and_a_power_cut_of_the_leader() -> Result<()> {
    let Some(mut cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    add_ipv6_subnet(&cluster, 3)?;
    let taken = format!("ingress address add {SUBNET_V6}254");
    refused(&cluster, 0, &taken, "another machine (02:52:49:47:00:fe) has it")?;
    ctl(&cluster, 0, "ingress address add [2001:2:0::50]")?;
    let first = holder(&cluster, 0, ADDRESS_V6)?;
    let route = ["ip", "route", "get", &format!("{SUBNET_V6}254")];
    let source = cluster.rig()?.on(first + 1, &route)?;
    ensure!(!source.contains(ADDRESS_V6), "{source}");
    let mut visitor = Visitor::start(&cluster, ADDRESS_V6)?;

    let update = format!("node update {} --availability", name(&cluster, first));
    ctl(&cluster, 0, &format!("{update} drain"))?;
    let second = successor(&cluster, 0, ADDRESS_V6, first)?;
    wait_released(&cluster, first, ADDRESS_V6)?;
    visitor.kept_connecting(&cluster, "a drain")?;
    ctl(&cluster, 0, &format!("{update} active"))?;

    if cluster.leader(0)? != second {
        let transfer = format!("cluster transfer-leadership {}", name(&cluster, second));
        ctl(&cluster, 0, &transfer)?;
    }
    visitor.noticed_nothing(&cluster, "a new leader")?;
    cluster.cut_power(second)?;
    visitor.recovered(&cluster, "a power cut of the leader")
}

#[test]
#[ignore = "soak: hosts with engines"]
fn a_reboot_of_all_machines_fails_no_request() -> Result<()> {
    let Some(mut cluster) = cluster(3, 0)? else {
        return Ok(());
    };
    ctl(&cluster, 0, "cluster update --dispatcher-heartbeat=10s")?;
    (0..3).try_for_each(|node| cluster.allow_reboots(0, node))?;
    ctl(&cluster, 0, "ingress enable")?;
    let server = r"mkdir -p /www/cgi-bin; cd /www; echo hello >index.html
        printf '#!/bin/sh\nsleep 3; echo Content-Type: text/plain; echo\n' >cgi-bin/slow
        chmod +x cgi-bin/slow; exec httpd -f";
    service(&cluster, 0, "web", &["--route=shop.internal:80"], &["sh", "-c", server])?;
    let writer = ["sh", "-c", "echo start >>/data/log; exec sleep 9999"];
    service(&cluster, 0, "db", &["--mount=source=data,target=/data"], &writer)?;
    let (address, _) = add(&cluster)?;
    wait_all_eligible(&cluster, 0)?;
    let mut visitor = Visitor::start(&cluster, &address)?;
    let quick = KeptConnection::start(&cluster, &address, "/index.html")?;
    let slow = KeptConnection::start(&cluster, &address, "/cgi-bin/slow")?;

    eprintln!("{}", cluster.reboot_all(0)?);

    visitor.noticed_nothing(&cluster, "a reboot of all machines")?;
    quick.noticed_nothing(&cluster)?;
    slow.noticed_nothing(&cluster)?;
    assert_eq!(ctl(&cluster, 0, "exec db cat /data/log")?, "start\nstart\n");
    Ok(())
}

/// Restarts a daemon with a `systemctl` that says that the machine shuts down.
fn prepare_shutdown(cluster: &mut Cluster, node: usize) -> Result<()> {
    let program = cluster.dir().join("systemctl");
    std::fs::write(&program, "#!/bin/sh\necho stopping\n")?;
    std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755))?;
    let path = format!("{}:{}", cluster.dir().display(), std::env::var("PATH")?);
    cluster.stop(node)?;
    cluster.node_mut(node).environment =
        vec![("INVOCATION_ID".into(), "1".into()), ("PATH".into(), path)];
    cluster.resume(node)
}

#[test]
#[ignore = "soak: hosts"]
fn a_restart_a_shutdown_and_a_drain_fail_no_new_connection() -> Result<()> {
    let Some(mut cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    // No node is marked as down for its silence, so only an announced shutdown moves the address.
    ctl(&cluster, 0, "cluster update --dispatcher-heartbeat=5m")?;
    let (address, first) = add(&cluster)?;
    let mut visitor = Visitor::start(&cluster, &address)?;
    prepare_shutdown(&mut cluster, first)?;
    visitor.noticed_nothing(&cluster, "a restart of the daemon")?;
    assert_eq!(holder(&cluster, 0, &address)?, first);

    cluster.stop(first)?;
    ensure!(!has(&cluster, first, &address)?);
    cluster.rig()?.cut_power(first + 1)?;
    let second = successor(&cluster, other(first), &address, first)?;
    visitor.kept_connecting(&cluster, "a shutdown")?;

    let drain = format!("node update --availability drain {}", name(&cluster, second));
    ctl(&cluster, second, &drain)?;
    let third = successor(&cluster, second, &address, second)?;
    wait_released(&cluster, second, &address)?;
    visitor.kept_connecting(&cluster, "a drain")?;

    ctl(&cluster, third, &format!("ingress address rm {address}"))?;
    wait_released(&cluster, third, &address)
}

#[test]
#[ignore = "soak: hosts"]
fn the_visitor_is_served_during_and_after_partitions() -> Result<()> {
    let Some(cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    let (rig, (address, first)) = (cluster.rig()?, add(&cluster)?);
    let mut visitor = Visitor::start(&cluster, &address)?;

    let block = "add table inet test; \
                 add chain inet test in { type filter hook input priority 0; }; \
                 add rule inet test in tcp dport 2377 drop; \
                 add rule inet test in tcp sport 2377 drop";
    rig.on(first + 1, &["nft", block])?;
    let second = successor(&cluster, other(first), &address, first)?;
    wait_released(&cluster, first, &address)?;
    visitor.kept_connecting(&cluster, "a cut from the managers")?;
    rig.on(first + 1, &["nft", "delete table inet test"])?;
    wait_all_eligible(&cluster, second)?;

    // The holder and its successor will both have the address, and only the visitor reaches both.
    let second = holder(&cluster, second, &address)?;
    for peer in [other(second), other(other(second))] {
        rig.cut(second + 1, peer + 1)?;
    }
    let third = successor(&cluster, other(second), &address, second)?;
    visitor.recovered(&cluster, "a cut from all nodes")?;
    ensure!(has(&cluster, second, &address)? && has(&cluster, third, &address)?);

    // Both answer each new look-up. The holder then announces twice within a second.
    let holder_mac = rig.on(third + 1, &["cat", "/sys/class/net/eth0/address"])?;
    let look_up = format!(
        "ip neigh flush to {address} dev br0; curl -s -m1 --noproxy '*' http://{address}/; \
         sleep 2; ip neigh show to {address} dev br0"
    );
    for _ in 0..6 {
        ensure!(rig.client(&["sh", "-c", &look_up])?.contains(holder_mac.trim()));
    }

    // The visitor's cache names the old holder when the partition heals, and that node lets go.
    let mac = rig.on(second + 1, &["cat", "/sys/class/net/eth0/address"])?;
    let stale = format!("ip neigh replace {address} lladdr {} dev br0 nud reachable", mac.trim());
    rig.heal()?;
    wait_released(&cluster, second, &address)?;
    rig.client(&["sh", "-c", &stale])?;
    visitor.recovered(&cluster, "a healed partition")?;
    assert_eq!(holder(&cluster, third, &address)?, third);
    Ok(())
}

#[test]
#[ignore = "soak: hosts"]
fn the_loss_of_the_quorum_changes_nothing() -> Result<()> {
    let Some(mut cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    let (address, first) = add(&cluster)?;
    let mut visitor = Visitor::start(&cluster, &address)?;
    let others = [other(first), other(other(first))];
    cluster.cut_power(others[0])?;
    let what_if = format!("cluster what-if {}", name(&cluster, first));
    shows(&cluster, first, &what_if, "stops answering: the cluster has no quorum")?;
    cluster.cut_power(others[1])?;
    // Each period takes two seconds or more, so these outlast every timer of the holder.
    for _ in 0..8 {
        visitor.noticed_nothing(&cluster, "the loss of the quorum")?;
    }
    cluster.kill(first)?;
    cluster.start(first, &["run"])?;
    for _ in 0..8 {
        visitor.noticed_nothing(&cluster, "a restart without a quorum")?;
    }

    let remove = format!("ip addr del {address}/32 dev eth0");
    cluster.rig()?.on(first + 1, &["sh", "-c", &remove])?;
    cluster.wait(
        "the address",
        SLOW,
        |cluster| Ok(has(cluster, first, &address)?.then_some(())),
    )?;
    visitor.recovered(&cluster, "a restart of the network")?;

    cluster.power_on(others[0])?;
    cluster.ready(first)?;
    holder(&cluster, first, &address)?;
    visitor.kept_connecting(&cluster, "the return of the quorum")
}

#[test]
#[ignore = "soak: hosts"]
fn the_address_leaves_a_crashing_proxy_and_a_node_that_leaves() -> Result<()> {
    let Some(mut cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    let (address, first) = add(&cluster)?;
    let mut visitor = Visitor::start(&cluster, &address)?;
    let pid_files = cluster.node(first).state_dir.join("worker/proxy/*.pid");
    let crash = format!("kill -9 $(cat {})", pid_files.display());
    cluster.wait("the proxy to be reported", SLOW, |cluster| {
        let _between_two_proxies = cluster.rig()?.on(first + 1, &["sh", "-c", &crash]);
        let status = cluster.ctl_ok(0, &["ingress", "status"])?;
        Ok(status.contains("crashes repeatedly").then_some(()))
    })?;
    let second = successor(&cluster, 0, &address, first)?;
    visitor.recovered(&cluster, "crashes of the proxy")?;

    // A stopped daemon cannot remove the address, so its successor reports it.
    cluster.kill(second)?;
    let third = successor(&cluster, first, &address, second)?;
    shows(&cluster, third, "cluster status", "also answers for it")?;
    cluster.swarmd(second, &["leave", "--force"])?.ok()?;
    ensure!(!has(&cluster, second, &address)?);
    visitor.recovered(&cluster, "a node has left")
}

#[test]
#[ignore = "soak: hosts"]
fn an_address_that_cannot_work_is_refused_and_the_holder_stays() -> Result<()> {
    let Some(cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    let (rig, (address, first)) = (cluster.rig()?, add(&cluster)?);
    let (second_own, dropped) = (rig.address(102), rig.address(60));
    rig.on(2, &["ip", "addr", "add", &format!("{second_own}/24"), "dev", "eth0"])?;
    let filter = format!("add rule bridge rig lossy ip saddr {dropped} drop");
    rig.client(&["nft", &filter])?;
    for (bad, cause) in [
        (rig.client_address(), "another machine (02:52:49:47:00:fe) has it"),
        (rig.address(3), "is an address of node n3"),
        (second_own, "is an address of node n2"),
        ("198.19.255.7".to_owned(), "has no connected interface in its subnet"),
        (rig.address(255), "has no connected interface in its subnet"),
        (dropped.clone(), "use --provider"),
    ] {
        refused(&cluster, 1, &format!("ingress address add {bad}"), cause)?;
        assert_eq!(ctl(&cluster, 0, "ingress address ls -q")?.trim(), address);
    }
    (0..3).try_for_each(|node| wait_released(&cluster, node, &dropped))?;
    assert_eq!(holder(&cluster, 0, &address)?, first);

    ctl(&cluster, 0, "ingress disable")?;
    wait_released(&cluster, first, &address)
}

#[test]
#[ignore = "soak: hosts"]
fn a_restored_copy_takes_the_address_only_when_the_original_is_gone() -> Result<()> {
    let Some(mut cluster) = redirecting(1, 2)? else {
        return Ok(());
    };
    let (address, original) = add(&cluster)?;
    let mut visitor = Visitor::start(&cluster, &address)?;
    let file = cluster.dir().join("backup").display().to_string();
    ctl(&cluster, original, &format!("cluster backup {file}"))?;
    let copy = cluster.add(&[]);
    cluster.start(copy, &["restore", "--drill", &file])?;
    cluster.ready(copy)?;
    ctl(&cluster, copy, "node update --availability active n2")?;
    shows(&cluster, copy, "node ls", "Down")?;
    shows(&cluster, copy, "cluster status", "the cluster was restored")?;
    let again = format!("ingress address add {address}");
    refused(&cluster, copy, &again, "another machine")?;
    ensure!(!has(&cluster, copy, &address)?);
    visitor.noticed_nothing(&cluster, "a restored copy")?;

    cluster.cut_power(original)?;
    let report = cluster.ctl(copy, &["cluster", "recover", "--yes"])?.err;
    let resume = advice("resume it with `swarmctl ingress address add {address}`", &report)?;
    ctl(&cluster, copy, &resume)?;
    visitor.recovered(&cluster, "the copy took over")
}

#[test]
#[ignore = "soak: hosts"]
fn the_address_leaves_a_hung_proxy() -> Result<()> {
    let Some(cluster) = redirecting(3, 3)? else {
        return Ok(());
    };
    let (address, first) = add(&cluster)?;
    let mut visitor = Visitor::start(&cluster, &address)?;

    let pid_files = cluster.node(first).state_dir.join("worker/proxy/*.pid");
    let freeze = format!("kill -STOP $(cat {})", pid_files.display());
    cluster.rig()?.on(first + 1, &["sh", "-c", &freeze])?;

    successor(&cluster, 0, &address, first)?;
    visitor.recovered(&cluster, "a hung proxy")?;
    wait_all_eligible(&cluster, 0)
}
