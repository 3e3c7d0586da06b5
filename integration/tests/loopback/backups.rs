//! Cluster state backups: restore drills, and restores on another node.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::ensure;
use integration::{Binaries, Cluster, Role};

use crate::advice::advice;
use crate::managers::{configs, logged, write};
use crate::support::{SOON, allow_slow_restarts, processes, sleepers};

fn backup(cluster: &mut Cluster, via: usize) -> anyhow::Result<String> {
    let file = cluster.dir().join("a backup").display().to_string();
    write(cluster, via, "kept")?;
    let take = advice("not a file of `swarmctl cluster backup`");
    take.with(&[&file]).run(cluster, via)?;
    ensure!(fs::metadata(&file)?.permissions().mode() & 0o777 == 0o600);
    Ok(file)
}

fn refused(cluster: &mut Cluster, node: usize, file: &str, reason: &str) -> anyhow::Result<()> {
    cluster.start(node, &["restore", file])?;
    ensure!(cluster.ended(node, SOON)?.code() == Some(1));
    let output = cluster.node(node).log_tail(1);
    ensure!(output.contains(reason), "{output}");
    Ok(())
}

#[test]
fn workers_keep_their_tasks_after_a_restore_on_another_node() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form_with(2, 1, &["--availability", "drain"])?;
    allow_slow_restarts(&cluster)?;
    sleepers(&cluster, 0, "web", 2)?;
    let (before, file) = (processes(&cluster, "web"), backup(&mut cluster, 1)?);
    write(&cluster, 0, "later")?;
    let later = cluster.join(0, Role::Worker, &[])?;
    let later_id = cluster.row(0, later)?.id;
    let last = cluster.join(0, Role::Worker, &[])?;
    let new = cluster.add(&["--availability", "drain"]);
    refused(&mut cluster, new, &file, "leads this cluster")?;

    (0..5).try_for_each(|node| cluster.kill(node))?;
    cluster.start(2, &["run", "--manager", &cluster.node(new).endpoint()])?;
    cluster.start(new, &["restore", &file])?;
    cluster.ready(new)?;
    cluster.ready(2)?;
    ensure!(configs(&cluster, new)? == ["kept".to_owned()].into());
    cluster.start(later, &["run", "--manager", &cluster.node(new).endpoint()])?;
    cluster.wait("the later node to be admitted", SOON, |cluster| {
        let admitted = cluster.ctl_ok(new, &["node", "admit", "--all"])?;
        Ok((admitted.trim() == later_id).then_some(()))
    })?;
    cluster.ready(later)?;
    cluster.start(last, &["run", "--manager", &cluster.node(new).endpoint()])?;
    logged(&cluster, last, "node admit")?;
    let admit = advice("let it in with `swarmctl node admit {node_id}`");
    admit.printed_in(&cluster.node(last).logged())?.run(&mut cluster, new)?;
    cluster.ready(last)?;
    sleepers(&cluster, new, "more", 1)?;
    cluster.stop(new)?;
    cluster.resume(new)?;
    let second = cluster.join(new, Role::Manager, &[])?;
    write(&cluster, second, "after")?;
    ensure!(processes(&cluster, "web") == before);
    Ok(())
}

#[test]
fn a_drill_creates_a_separate_cluster_and_rejects_bad_files() -> anyhow::Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let (file, drill) = (backup(&mut cluster, 0)?, cluster.add(&[]));
    let shown = cluster.swarmd(drill, &["restore", "--dry-run", &file])?.ok()?;
    ensure!(shown.contains("0 secrets, 1 configs"), "{shown}");
    ensure!(!cluster.node(drill).state_dir.exists());

    let (whole, bad) = (fs::read(&file)?, format!("{file}.bad"));
    refused(&mut cluster, drill, &bad, "No such file")?;
    for (bytes, reason) in [(&whole[..whole.len() / 2], "cut short"), (&[], "is not a file of")] {
        fs::write(&bad, bytes)?;
        refused(&mut cluster, drill, &bad, reason)?;
    }

    cluster.start(drill, &["restore", "--drill", &file])?;
    cluster.ready(drill)?;
    write(&cluster, drill, "tried")?;
    ensure!((configs(&cluster, 0)?.len(), configs(&cluster, drill)?.len()) == (1, 2));
    ensure!(cluster.token(0, Role::Worker)? != cluster.token(drill, Role::Worker)?);
    ensure!(cluster.row(drill, drill)?.availability == "Drain");

    cluster.stop(drill)?;
    refused(&mut cluster, drill, &file, "already belongs to cluster")?;
    let mut recover = Command::new(Binaries::built()?.swarmd());
    recover.args(["recover", "--state-dir"]).arg(&cluster.node(drill).state_dir);
    let shown = String::from_utf8(recover.output()?.stdout)?;
    ensure!(shown.contains("2 configs\nManagers:  n2 ("), "{shown}");
    cluster.resume(drill)
}
