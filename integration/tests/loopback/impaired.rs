//! An impaired node is named, stays ready, and gets no new task.

use anyhow::{Result, ensure};
use integration::{Cluster, Role};

use crate::support::{SOON, sleepers};

const NAMED: &str = "node n2 is impaired: it is short of memory";

#[test]
fn an_impaired_node_is_named_and_avoided_and_stays_ready() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    cluster.join(0, Role::Worker, &["--label=swarm.impaired.machine=it is short of memory"])?;

    let format = "{{.Hostname}} {{.Status}} {{.Impaired}}";
    cluster.wait("the node to be listed as impaired", SOON, |cluster| {
        let listed = cluster.ctl_ok(0, &["node", "ls", "--format", format])?;
        Ok(listed.contains("n2 Ready it is short of memory").then_some(()))
    })?;

    sleepers(&cluster, 0, "web", 3)?;
    let tasks = cluster.wait_running(0, "web", 3, SOON)?;
    ensure!(tasks.iter().all(|task| task.node == "n1"), "{tasks:?}");

    let commands: [&[&str]; 4] = [
        &["node", "ls"],
        &["node", "inspect", "n2"],
        &["task", "explain", &tasks[0].id],
        &["alert", "ls"],
    ];
    for command in commands {
        let said = cluster.ctl(0, command)?;
        ensure!(said.out.contains(NAMED) || said.err.contains(NAMED), "{command:?}: {said:?}");
    }

    let report = cluster.ctl(0, &["doctor"])?.out;
    ensure!(report.contains("the node is impaired"), "{report}");
    Ok(())
}
