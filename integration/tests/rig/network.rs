//! Network partitions between managers.

use crate::support::{SOON, cluster, sleepers, wait_containers_match};

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_partitioned_leader_is_replaced_and_catches_up() -> anyhow::Result<()> {
    let Some(cluster) = cluster(3, 0)? else {
        return Ok(());
    };
    sleepers(&cluster, 0, "before", 3)?;
    let cut = cluster.leader(0)?;
    let witness = (cut + 1) % 3;
    cluster.rig()?.isolate(cut + 1)?;
    cluster.wait("another leader", SOON, |cluster| {
        Ok((cluster.leader(witness)? != cut).then_some(()))
    })?;
    // The isolated leader must not acknowledge a write that it cannot replicate.
    let alone = [
        "service",
        "create",
        "--detach",
        "--name=alone",
        "--no-resolve-image",
        "busybox",
        "sleep",
        "900",
    ];
    let stderr = cluster.ctl(cut, &alone)?.refused(1)?;
    eprintln!("{stderr}");
    let after = sleepers(&cluster, witness, "after", 2)?;
    let away = &cluster.node(cut).name;
    assert!(after.iter().all(|task| task.node != *away), "{after:?}");

    cluster.rig()?.heal()?;
    cluster.wait("the cut-off manager to follow", SOON, |cluster| {
        let row = cluster.row(witness, cut)?;
        let names: Vec<_> = cluster.list_services(cut)?.into_iter().map(|s| s.name).collect();
        let follows = row.status == "Ready" && row.manager_status == "Reachable";
        Ok((follows && names == ["after", "before"]).then_some(()))
    })?;
    cluster.wait("both to name the same leader", SOON, |cluster| {
        Ok((cluster.leader(cut)? == cluster.leader(witness)?).then_some(()))
    })?;
    for service in ["before", "after"] {
        let count = if service == "before" { 3 } else { 2 };
        let tasks = cluster.wait_running(cut, service, count, SOON)?;
        wait_containers_match(&cluster, service, &tasks)?;
    }
    Ok(())
}
