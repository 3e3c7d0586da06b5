//! Runs the commands of `docs/guides/several-places.md`, and adds managers behind 1:1 NAT.

use anyhow::{Context, Result, ensure};
use integration::wait_for;

use super::{CREATE, Lab};
use crate::support::SOON;

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/several-places.md");

/// Runs the `sh` blocks under a heading, with the rig's addresses and the name of the home host.
fn follow(lab: &Lab, heading: &str) -> Result<()> {
    let guide = std::fs::read_to_string(GUIDE)?;
    let section = guide.split("\n## ").find(|section| section.starts_with(heading));
    let blocks = section.context("no such heading")?.split("```sh\n").skip(1);
    let lines: Vec<_> =
        blocks.flat_map(|block| block.lines().take_while(|line| *line != "```")).collect();
    ensure!(!lines.is_empty(), "{heading} has no commands");

    for line in lines {
        let arguments = line.strip_prefix("swarmctl ").context("not a command of swarmctl")?;
        let on_rig = arguments
            .replace("203.0.113.", "198.18.0.")
            .replace("192.168.1.", "198.18.86.")
            .replace("homebox", &lab.name(3)?);
        lab.ok(&on_rig)?;
    }
    Ok(())
}

/// Runs a site on one host, and fetches it through the ingress of the first.
fn serves_from(lab: &Lab, host: usize) -> Result<()> {
    let flags = format!(
        "--constraint node.hostname=={} --route w{host}.test:80,scheme=http",
        lab.name(host)?
    );
    lab.ok(&format!("{CREATE} --name w{host} {flags} busybox:latest httpd -f -h /etc"))?;

    let header = format!("Host: w{host}.test");
    let curl = ["curl", "-fsm5", "--noproxy", "*", "-H", &header, "http://198.18.0.1/passwd"];
    wait_for("the site", SOON, || lab.rig.client(&curl).map(Some)).map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_guide_joins_two_clouds_and_a_box_at_home() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    lab.rig.move_to_cloud(1, 84)?;
    lab.rig.move_to_cloud(2, 85)?;
    lab.rig.move_home(3, 86, "198.18.86.3")?;

    follow(&lab, "Two clouds")?;
    follow(&lab, "A box at home")?;
    serves_from(&lab, 2)?;
    serves_from(&lab, 3)?;
    follow(&lab, "Check the connections")?;
    ensure!(!lab.ok("alert ls")?.contains("cannot reach"));
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_guide_uses_an_existing_vpn() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    for host in 1..=3 {
        lab.rig.add_private_interface(host, "wg0")?;
        let rule =
            "iifname eth0 meta l4proto { tcp, udp } th dport { 2377, 2378, 4789, 4790 } drop";
        let chain = format!("chain c {{ type filter hook input priority 0; {rule}; }}");
        lab.sh(host, &format!("nft 'table inet wall {{ {chain}; }}'"))?;
    }

    follow(&lab, "An existing VPN")?;
    ensure!(lab.ok("cluster status")?.contains("can lose 1 manager"));
    lab.ok("ingress enable")?;
    serves_from(&lab, 3)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn machines_behind_one_to_one_nat_are_added_or_told_which_address_to_advertise() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    lab.rig.move_to_cloud(1, 84)?;
    lab.rig.move_to_cloud(2, 85)?;
    lab.rig.move_to_cloud(3, 86)?;

    // A worker can use the address of the login, but managers need the advertised one.
    lab.ok(super::INIT)?;
    ensure!(lab.ok(super::ADD)?.contains("joins at 198.18.0.1"));
    lab.refused("machine add --witness root@198.18.0.3", "--advertise-addr")?;

    lab.sh(1, "swarmd stop && swarmd run --detach --advertise-addr 198.18.0.1")?;
    wait_for("the new address", SOON, || {
        Ok(lab.ok("cluster status")?.contains("198.18.0.1:2377").then_some(()))
    })?;
    lab.refused("machine add --witness root@198.18.0.3", "public address with --advertise-addr")?;
    lab.ok("machine add --witness --advertise-addr 198.18.0.3 root@198.18.0.3").map(drop)
}
