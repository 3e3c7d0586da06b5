//! What waiting commands make of a cluster that loses its quorum, or cannot reach a new manager.

use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::Result;
use integration::{Cluster, Role};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

const PATIENCE: Duration = Duration::from_secs(120);

/// Its task starts slowly, so that the commands still wait when the outage begins.
const PROJECT: &str = r#"
name: shop
services:
  web: {image: example.invalid/web:1, pull_policy: never, labels: {sim.start-delay-ms: "20000"}}
"#;

fn start(cluster: &Cluster, line: &str) -> Result<Child> {
    let mut command = cluster.ctl_command(0, &line.split_whitespace().collect::<Vec<_>>());
    Ok(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
}

/// Returns the exit code and the messages of a command.
fn finish(command: Child) -> Result<(Option<i32>, String)> {
    let output = command.wait_with_output()?;
    Ok((output.status.code(), String::from_utf8(output.stderr)?))
}

#[test]
#[ignore = "soak: the quorum is lost for over a minute"]
fn commands_whose_work_outlasts_an_outage_exit_with_3_or_wait_for_their_timeout() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(3, 0)?;
    ctl(&cluster, "cluster update --dispatcher-heartbeat=1m")?.ok()?;
    let path = cluster.dir().join("compose.yaml");
    std::fs::write(&path, PROJECT)?;

    let file = path.display();
    let create = "service create --no-resolve-image --container-label sim.start-delay-ms=20000";
    let impatient = [
        start(&cluster, &format!("compose -p shop -f {file} up -d"))?,
        start(&cluster, &format!("stack deploy --resolve-image never -c {file} blog"))?,
        start(&cluster, &format!("{create} --name api example.invalid/api:1"))?,
    ];
    let patient = start(&cluster, &format!("compose -p wiki -f {file} up -d --wait-timeout 10m"))?;
    cluster.wait("all four services", PATIENCE, |cluster| {
        Ok((cluster.list_services(0)?.len() == 4).then_some(()))
    })?;

    cluster.freeze(1, true)?;
    cluster.freeze(2, true)?;
    let ended: Result<Vec<_>> = impatient.into_iter().map(finish).collect();
    cluster.freeze(1, false)?;
    cluster.freeze(2, false)?;

    for (code, messages) in ended? {
        assert_eq!(code, Some(3), "{messages}");
        assert_has(messages, " continues");
    }
    let (code, messages) = finish(patient)?;
    assert_eq!(code, Some(0), "{messages}");
    cluster.wait("the abandoned release", PATIENCE, |cluster| {
        let history = ctl(cluster, "compose -p shop history")?.out;
        Ok(history.to_lowercase().contains("deployed").then_some(()))
    })?;

    // A test cannot choose the moment at which an answer is lost, so it only runs these hints.
    let of_deploy =
        advice("`swarmctl compose -p {stack} history` shows whether the release has begun");
    of_deploy.with(&["shop"]).run(&mut cluster, 0)?;
    let of_rollback = advice("`swarmctl compose history` shows whether the rollback has begun");
    of_rollback.in_project(&path).run(&mut cluster, 0).map(drop)
}

#[test]
#[ignore = "soak: waits twice for a promotion that does not end"]
fn a_node_that_the_managers_cannot_reach_is_not_called_a_manager() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    // Nothing listens at this port of the first node's address.
    let unreachable = format!("{}:9", cluster.node(0).address);
    cluster.join(0, Role::Worker, &["--advertise-addr", &unreachable])?;

    // The second command finds a node that already has the role.
    for _ in 0..2 {
        let message = ctl(&cluster, "node promote --timeout 10s n2")?.refused(3)?;
        assert_has(&message, "it has no vote");
        assert_has(&message, &unreachable);
        let hint =
            advice("`swarmctl cluster status` shows whether they do").printed_in(&message)?;
        assert_has(hint.run(&mut cluster, 0)?, "learner   no");
    }
    assert_eq!(cluster.voters(0)?, 1);
    Ok(())
}
