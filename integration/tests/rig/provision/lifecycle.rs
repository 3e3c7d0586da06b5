//! Machines from their creation through patches to their destruction.

use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use integration::wait_for;

use super::{CREATE, Lab, SSHD};
use crate::support::SOON;

/// A driver that hands out the hosts of the rig, whose addresses begin with the option `net`. It
/// only keeps their states in files.
const DRIVER: &str = r#"#!/bin/sh
file=${0%/*}/$MACHINE_TAG
case $1 in
create | start) echo state=running >"$file" ;;
stop) echo state=stopped >"$file" ;;
destroy) rm "$file" ;;
inspect) cat "$file" || echo state=absent
    echo "id=$MACHINE_NAME"; echo "login=root@${2#net=}${MACHINE_NAME#m}:22" ;;
esac
"#;

/// Lets a host "reboot" by changing its simulated boot ID. The daemon runs no other `systemctl`.
const SIMULATE_REBOOTS: &str = r#"set -e
# A new kernel of the machine that runs the tests would ask for a reboot.
[ ! -d /boot ] || mount -t tmpfs none /boot
mkdir -p /run/machine/bin /run/machine/proc/sys/kernel/random
id=/run/machine/proc/sys/kernel/random/boot_id
echo first >$id
cat >/run/machine/bin/systemctl <<END
#!/bin/sh
docker ps -q >/run/at-reboot; rm /run/reboot-required; echo second >$id
END
chmod +x /run/machine/bin/systemctl
echo 'SWARMD_FLAGS="--simulated-root=/run/machine --allow=reboot"' >/etc/default/swarmd"#;

fn create_machines(lab: &Lab, names: &str) -> Result<String> {
    let driver = lab.path("bin/swarmctl-driver-rig");
    std::fs::write(&driver, DRIVER)?;
    std::fs::set_permissions(&driver, PermissionsExt::from_mode(0o755))?;

    let first = lab.rig.address(1);
    lab.ok(&format!("machine create --driver rig -o net={} {names}", first.trim_end_matches('1')))
}

fn create_database_on(lab: &Lab, node: &str) -> Result<String> {
    lab.ok("cluster update --dispatcher-heartbeat 20s")?;
    let flags = format!("--constraint node.hostname=={node} --mount source=data,target=/data");
    lab.ok(&format!("{CREATE} --name db {flags} busybox:latest sleep 9999"))
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn created_machines_form_a_cluster_and_are_destroyed_only_without_data() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    assert!(create_machines(&lab, "m1")?.contains("The current context is now m1"));
    assert!(!create_machines(&lab, "m1 m2")?.contains("m1: create"));
    assert_eq!(lab.ok("machine ls --format '{{.Status}}'")?, "Ready\nReady\n");
    let worker = lab.name(2)?;
    assert_eq!(lab.ok(&format!("machine ip {worker}"))?.trim(), lab.rig.address(2));

    lab.ok(&format!("machine scp {} 'm1:/run/a b+%40@c'", lab.path("key.pub")))?;
    lab.ok(&format!("machine scp 'm1:/run/a b+%40@c' {worker}:/run/"))?;
    assert!(lab.sh(2, "cat '/run/a b+%40@c'")?.starts_with("ssh-ed25519"));

    create_database_on(&lab, &worker)?;
    lab.refused("machine stop m1", "lose its quorum")?;
    lab.ok("machine stop m2")?;
    assert_eq!(lab.sh(2, "docker ps -q")?, "");
    lab.ok("machine start m2")?;
    assert!(!lab.ok("node ls")?.contains("Drain"));

    lab.refused("machine rm --destroy --force --yes m2", "only copy of volumes: data")?;
    lab.refused("machine rm --destroy --yes m1 m2", "only copy of volumes: data")?;
    lab.refused("--context default machine rm --destroy --force --yes m2", "belongs to cluster")?;

    lab.ok("service rm db")?;
    wait_for("the volume to be free", SOON, || Ok(lab.ok("volume rm data").ok()))?;
    wait_for("the node to report that", SOON, || Ok(lab.ok("machine rm --destroy --yes m2").ok()))?;
    assert_eq!(lab.ok("machine ls -q")?.lines().count(), 1);
    assert!(lab.ok("machine rm --destroy --yes m1")?.contains("whole cluster"));
    assert_eq!(lab.ok("context ls -q")?, "default\n");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_follower_tells_whether_the_quorum_can_spare_a_machine() -> Result<()> {
    let Some(lab) = Lab::up(3)? else {
        return Ok(());
    };
    create_machines(&lab, "--manager m1 m2 m3")?;
    lab.ok(&format!("cluster transfer-leadership {}", lab.name(3)?))?;

    wait_for("the stop to be accepted", SOON, || lab.ok("machine stop m1").map(Some))?;
    lab.ok("machine start m1")?;

    lab.rig.cut_power(2)?;
    wait_for("m1 to miss m2", SOON, || {
        Ok(lab.ok("cluster status")?.contains("can lose no manager").then_some(()))
    })?;
    lab.refused("machine stop m1", "lose its quorum")?;
    Ok(())
}

/// The hosts have their own `/usr` and package database, and apt knows only the mock package.
#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn machines_are_patched_in_turn_and_rebooted_only_if_needed() -> Result<()> {
    let Some(lab) = Lab::up(2)? else {
        return Ok(());
    };
    lab.each(2, SIMULATE_REBOOTS)?;
    create_machines(&lab, "m1 m2")?;
    create_database_on(&lab, &lab.name(2)?)?;

    let offer = |version| format!("{SSHD} offer {} mock {version} /run/mock", lab.path(""));
    lab.each(2, &format!("echo old >/run/mock && {} && dpkg -i /run/repo/mock.deb", offer(1)))?;
    lab.each(2, &format!("echo new >/run/mock && {}", offer(2)))?;
    lab.sh(2, "touch /run/reboot-required")?;

    let output = lab.ok("machine patch --all")?;
    assert!(output.contains("service db is down until the node is back"));
    assert_eq!(lab.each(2, "cat /usr/bin/mock")?, ["new", "new"]);
    assert_eq!(
        lab.each(2, "cat /run/machine/proc/sys/kernel/random/boot_id")?,
        ["first", "second"]
    );
    assert_eq!(lab.sh(2, "cat /run/at-reboot")?, "");
    assert_ne!(lab.sh(2, "docker ps -q")?, "");

    assert_eq!(lab.ok("machine patch --all")?.matches("is up to date").count(), 2);
    Ok(())
}
