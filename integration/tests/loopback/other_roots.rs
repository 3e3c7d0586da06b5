//! Backups and nodes that missed a root CA rotation.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::advice::{advice, join_again};
use crate::managers::logged;
use crate::restores::{backup, refusal};
use crate::support::{SOON, processes, sleepers};

const OTHER_ROOT: &str = "uses a different root CA";

/// Rotates the root CA, and returns the command's standard error.
fn rotate(cluster: &Cluster) -> Result<String> {
    let done = cluster.ctl(0, &["ca", "--rotate", "--timeout=60s"])?;
    ensure!(done.code == 0, "{done:?}");
    Ok(done.err)
}

/// Starts a node, and returns its status once that reports the root CA mismatch.
fn start_outdated(cluster: &mut Cluster, node: usize) -> Result<String> {
    cluster.start(node, &["run"])?;
    cluster.wait("the cause to be named", SOON, |cluster| {
        let output = cluster.swarmd(node, &["status"])?.out;
        ensure!(output.contains(OTHER_ROOT), "{output}");
        Ok(Some(output))
    })
}

#[test]
fn a_backup_from_before_a_rotation_is_not_restored_beside_its_cluster() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (old, spare) = (backup(&cluster)?, cluster.add(&[]));
    let new = format!("{old}.new");
    // After one rotation, the manager rejects the backup's root. After two, the restoring node
    // rejects the manager's.
    for _ in 0..2 {
        let again = advice("run `swarmctl cluster backup FILE`").printed_in(&rotate(&cluster)?)?;
        again.with(&[&new]).run(&mut cluster, 0)?;
        let stderr = refusal(&mut cluster, spare, &["restore", &old], 1)?;
        ensure!(stderr.contains(OTHER_ROOT), "{stderr}");
    }
    cluster.start(spare, &["restore", "--allow-second-cluster", &old])?;
    cluster.ready(spare).map(drop)
}

#[test]
fn a_manager_that_missed_a_rotation_says_so_and_is_not_forced() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    // n3 persists its voter status with the next entry. The Engine API reads n3's local state.
    cluster.ctl_ok(0, &["network", "create", "front"])?;
    cluster.wait("n3 to apply an entry", SOON, |cluster| {
        let (status, _) = cluster.docker(2).http("GET /services", "")?;
        Ok((status == 200).then_some(()))
    })?;
    cluster.kill(2)?;
    cluster.ctl_ok(0, &["node", "demote", "--detach", "n3"])?;
    cluster.wait_voters(0, 2)?;
    cluster.ctl_ok(0, &["node", "rm", "--force", "n3"])?;
    rotate(&cluster)?;
    let output = refusal(&mut cluster, 2, &["run", "--force-new-cluster"], 1)?;
    ensure!(output.contains(OTHER_ROOT), "{output}");
    let output = start_outdated(&mut cluster, 2)?;
    cluster.stop(2)?;
    let leave = advice("stop this node, run `swarmd leave --force`");
    leave.printed_in(&output)?.run(&mut cluster, 2)?;
    join_again(&mut cluster, 2)
}

#[test]
fn a_worker_that_missed_a_rotation_says_so_and_so_does_the_manager() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(1, 1, &["--availability=drain"])?;
    sleepers(&cluster, 0, "web", 1)?;
    let before = processes(&cluster, "web");
    cluster.kill(1)?;
    cluster.ctl_ok(0, &["node", "rm", "--force", "n2"])?;
    // After two rotations, the worker cannot verify the manager, and so believes nothing.
    rotate(&cluster)?;
    rotate(&cluster)?;
    let output = start_outdated(&mut cluster, 1)?;
    ensure!(!output.contains("new addresses"), "{output}");
    logged(&cluster, 0, OTHER_ROOT)?;
    assert_eq!(processes(&cluster, "web"), before);
    cluster.stop(1)?;
    let leave = advice("stop this node, run `swarmd leave --force`");
    leave.printed_in(&output)?.run(&mut cluster, 1)?;
    assert_eq!(processes(&cluster, "web"), []);
    join_again(&mut cluster, 1)
}
