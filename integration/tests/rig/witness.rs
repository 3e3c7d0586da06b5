//! Two machines, and a witness behind a slow link.

use std::time::Duration;

use anyhow::Result;
use integration::{Cluster, Role};

use crate::support::empty_cluster;

const LIMIT: Duration = Duration::from_secs(180);

/// The index of the witness. The full managers are 0 and 1.
const WITNESS: usize = 2;

/// Makes a round trip to the witness take 80 ms.
fn slow_down(cluster: &Cluster) -> Result<()> {
    cluster.rig()?.delay(WITNESS + 1, 40, 0)
}

/// Writes to the cluster state and pushes a new image through `via`. Returns the push's messages.
fn write_and_push(cluster: &Cluster, via: usize, name: &str) -> Result<String> {
    cluster.wait("a full manager to lead", LIMIT, |cluster| {
        let leader = cluster.leader(via)?;
        let is_up = cluster.ctl(leader, &["node", "ls"])?.code == 0;
        Ok((leader != WITNESS && is_up).then_some(()))
    })?;
    cluster.ctl_ok(via, &["node", "update", &format!("--label-add={name}=1"), "n1"])?;

    let rig = cluster.rig()?;
    let image = format!("{name}:1");
    let file = cluster.dir().join(format!("{name}.tar")).display().to_string();
    rig.docker(via + 1, &["run", "--name", name, "busybox", "touch", &format!("/{name}")])?.ok()?;
    rig.docker(via + 1, &["commit", name, &image])?.ok()?;
    rig.docker(via + 1, &["save", "-o", &file, &image])?.ok()?;

    let pushed = cluster.ctl(via, &["image", "push", "--file", &file])?;
    assert_eq!(pushed.code, 0, "{pushed:?}");
    Ok(pushed.err)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn writes_and_pushes_work_after_a_power_cut_of_each_machine() -> Result<()> {
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(());
    };
    cluster.form(2, 0)?;
    cluster.rig()?.kill_engine(WITNESS + 1)?;
    slow_down(&cluster)?;

    let (token, seed) = (cluster.token(0, Role::Manager)?, cluster.node(0).endpoint());
    let witness = cluster.add(&[]);
    cluster.start(witness, &["join", "--witness", "--token", &token, &seed])?;
    cluster.ready(witness)?;
    cluster.wait_voters(0, 3)?;

    for lost in [0, 1, WITNESS] {
        let survivor = usize::from(lost == 0);
        cluster.cut_power(lost)?;
        let messages = write_and_push(&cluster, survivor, &format!("without{lost}"))?;
        assert_eq!(messages.contains("only one manager has a copy"), lost != WITNESS, "{messages}");

        cluster.power_on(lost)?;
        slow_down(&cluster)?;
        cluster.wait("two copies of each image", LIMIT, |cluster| {
            let copies = cluster.ctl(lost, &["image", "ls", "--format", "{{.Copies}}"])?.ok()?;
            let complete = copies.lines().filter(|line| *line == "2/2").count();
            Ok((complete == lost + 1).then_some(()))
        })?;
    }

    let images = cluster.node(WITNESS).state_dir.join("images");
    assert_eq!(std::fs::read_dir(images).map_or(0, Iterator::count), 0);
    Ok(())
}
