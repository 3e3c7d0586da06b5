//! Machines whose engine is down, or whose address changes under a running node.

use integration::{Binaries, Cluster, rig_or_skip};

use crate::support::SOON;

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_node_follows_its_machines_address_and_does_not_replace_a_missing_engine() -> anyhow::Result<()>
{
    let Some(rig) = rig_or_skip(2)? else {
        return Ok(());
    };
    let swarmd = Binaries::built()?.swarmd().display().to_string();
    let mut cluster = Cluster::on_rig_with(rig, Binaries::built()?, "sim")?;
    cluster.form_with(2, 0, &["--listen-addr", "0.0.0.0:2377", "--advertise-addr", "eth0"])?;
    let rig = cluster.rig()?;
    let (old, new) = (rig.address(2), rig.address(102));
    for (verb, addr) in [("del", &old), ("add", &new)] {
        rig.on(2, &["ip", "addr", verb, &format!("{addr}/24"), "dev", "eth0"])?;
    }
    // With two managers nothing is recorded unless they reach each other again.
    cluster.wait("the new address to be recorded", 2 * SOON, |cluster| {
        let status = cluster.ctl(0, &["node", "inspect", "n2"])?.ok()?;
        Ok(status.contains(&format!("{new}:2377")).then_some(()))
    })?;

    // With an empty /run and no programs, the machine has no engine.
    let script = format!(
        "mount -t tmpfs none /run && unset DOCKER_HOST && \
         ! timeout 20 env PATH=/run {swarmd} init --state-dir /run/state 2>&1"
    );
    let output = rig.on(1, &["unshare", "--mount", "sh", "-c", &script])?;
    assert!(
        output.contains("does not answer") && output.contains("--executor process"),
        "{output}"
    );
    Ok(())
}
