//! Under every client, a volume or host path is one copy, and its services share a node.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use integration::{Cluster, Output, Release};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};
use crate::support::SOON;

const UP: &str = "compose -f FILE up -d --pull never --wait-timeout 90";
const DEPLOY: &str = "stack deploy -c FILE --resolve-image never --timeout 90s shop";

/// One manager and two workers with the simulated executor.
fn three_nodes() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 2)?;
    Ok(cluster)
}

/// Runs a command on project `shop`. In the file, `QUICK` lets a service count as stable at once.
fn deploy(cluster: &Cluster, line: &str, file: &str) -> Result<Output> {
    let path = cluster.dir().join("shop/compose.yaml");
    std::fs::create_dir_all(cluster.dir().join("shop"))?;
    std::fs::write(&path, file.replace("QUICK", "update_config: {monitor: 1ms}"))?;
    ctl(cluster, &line.replace("FILE", &path.display().to_string()))
}

/// Waits for the running tasks of services, given with their replicas. Returns their IDs and nodes.
fn running(cluster: &Cluster, services: &[(&str, usize)]) -> Result<BTreeSet<(String, String)>> {
    let mut all = BTreeSet::new();
    for (name, replicas) in services {
        let tasks = cluster.wait_running(0, &format!("shop_{name}"), *replicas, SOON)?;
        all.extend(tasks.into_iter().map(|task| (task.id, task.node)));
    }
    Ok(all)
}

fn nodes(cluster: &Cluster, services: &[(&str, usize)]) -> Result<Vec<String>> {
    let nodes = running(cluster, services)?.into_iter().map(|task| task.1);
    Ok(Vec::from_iter(BTreeSet::from_iter(nodes)))
}

fn wait_alerts(cluster: &Cluster, holds: impl Fn(&str) -> bool) -> Result<String> {
    cluster.wait("the alerts", SOON, |cluster| {
        let output = ctl(cluster, "alert ls")?;
        let output = output.out + &output.err;
        ensure!(holds(&output), "{output}");
        Ok(Some(output))
    })
}

const JOINED: &str = "
services:
  db:
    image: a
    volumes: ['db:/data']
    deploy: {QUICK, placement: {constraints: [node.hostname!=n1]}}
  web: {image: a, volumes: ['/srv/files:/data'], deploy: {QUICK, replicas: 2}}
  backup:
    image: a
    volumes: ['db:/db:ro', '/srv:/srv:ro']
    deploy: {QUICK, placement: {constraints: [node.hostname!=n2]}}
volumes: {db: }";

#[test]
fn connected_services_meet_on_the_node_that_suits_all_in_any_order() -> Result<()> {
    let cluster = &three_nodes()?;
    let impossible = JOINED.replace("!=n2", "==n1");
    for line in [format!("{UP} --dry-run"), UP.to_owned()] {
        let refusal = deploy(cluster, &line, &impossible)?.refused(1)?;
        assert_has(&refusal, "shop_backup, shop_db, shop_web must run on one");
        assert_has(&refusal, "node n1 cannot run service shop_db (constraints)");
    }
    assert_eq!(ctl(cluster, "service ls -q")?.ok()?, "");

    for service in ["web", "db", "backup"] {
        deploy(cluster, &format!("{UP} {service}"), JOINED)?.ok()?;
    }
    let all = [("db", 1), ("web", 2), ("backup", 1)];
    assert_eq!(nodes(cluster, &all)?, ["n3"]);
    let before = running(cluster, &all)?;
    let again = deploy(cluster, UP, JOINED)?.ok()?;
    assert_eq!(again.matches("unchanged service").count(), 3, "{again}");
    assert_eq!(running(cluster, &all)?, before);
    ctl(cluster, "service scale -d shop_web=5")?.ok()?;
    assert_eq!(nodes(cluster, &[("web", 5)])?, ["n3"]);
    Ok(())
}

#[test]
fn services_that_are_created_together_meet_too() -> Result<()> {
    let cluster = &three_nodes()?;
    deploy(cluster, UP, JOINED)?.ok()?;
    let all = [("db", 1), ("web", 2), ("backup", 1)];
    assert_eq!(nodes(cluster, &all)?, ["n3"]);
    Ok(())
}

const UPLOADS: &str = "
services:
  web: {image: a, volumes: ['uploads:/data'], deploy: {QUICK, replicas: 3}}
  db: {image: a, volumes: ['/srv/db:/data'], deploy: {QUICK}}
volumes: {uploads: }";

const BOTH: [(&str, usize); 2] = [("web", 3), ("db", 1)];

/// Deploys [`UPLOADS`] again where its replicas have separate copies, and then chooses one copy.
fn keeps_its_placement_until_the_user_chooses(cluster: &mut Cluster) -> Result<()> {
    let (before, home) = (running(cluster, &BOTH)?, nodes(cluster, &[("db", 1)])?);
    let again = deploy(cluster, UP, UPLOADS)?;
    assert_eq!(again.ok()?.matches("unchanged service").count(), 2);
    assert_eq!(running(cluster, &BOTH)?, before);
    let split = "has separate copies on nodes n1, n2, n3";
    wait_alerts(cluster, |all| all.contains(split))?;

    let chosen = format!("x-copies: one{UPLOADS}");
    let refusal = deploy(cluster, UP, &chosen)?.refused(1)?;
    assert_has(&refusal, split);
    assert_eq!(running(cluster, &BOTH)?, before);
    advice("`swarmctl volume pin --all-slots {volume} NODE`; to keep")
        .printed_in(&refusal)?
        .with(&["n2"])
        .run(cluster, 0)?;
    deploy(cluster, UP, &chosen)?.ok()?;
    assert_eq!(nodes(cluster, &[("web", 3)])?, ["n2"]);
    assert_eq!(nodes(cluster, &[("db", 1)])?, home);
    wait_alerts(cluster, |all| !all.contains("volume-"))?;
    // Only one claim is left, so no command asks for a slot.
    cluster.wait("one claim", SOON, |cluster| {
        ctl(cluster, "volume pin shop_uploads n2")?.ok().map(Some)
    })?;
    Ok(())
}

#[test]
fn replicas_share_one_copy_under_each_client_without_a_key() -> Result<()> {
    let cluster = &three_nodes()?;
    let file = UPLOADS.replace("image: a", "image: a, restart: always");
    deploy(cluster, DEPLOY, &file)?.ok()?;
    let home = nodes(cluster, &[("web", 3)])?;
    assert_eq!(home.len(), 1);

    let mount = "--mount=src=shop_uploads,dst=/data,readonly";
    ctl(
        cluster,
        &format!("service create -d --no-resolve-image --name=shop_cdn --replicas=2 {mount} a"),
    )?
    .ok()?;
    assert_eq!(nodes(cluster, &[("cdn", 2)])?, home);
    Ok(())
}

#[test]
fn stack_deploy_continues_a_project_of_compose_up_without_consent() -> Result<()> {
    let cluster = &three_nodes()?;
    let file = UPLOADS.replace("image: a", "image: a, restart: always");
    deploy(cluster, UP, &file)?.ok()?;
    let homes = nodes(cluster, &BOTH)?;

    deploy(cluster, DEPLOY, &file)?.ok()?;
    assert_eq!(nodes(cluster, &BOTH)?, homes);
    Ok(())
}

#[test]
fn replicas_keep_their_separate_copies_until_the_user_chooses() -> Result<()> {
    let cluster = &mut three_nodes()?;
    let limited =
        UPLOADS.replace("replicas: 3", "replicas: 3, placement: {max_replicas_per_node: 1}");
    deploy(cluster, DEPLOY, &limited.replace("image: a", "image: a, restart: always"))?.ok()?;

    deploy(cluster, UP, UPLOADS)?.ok()?;
    assert_eq!(nodes(cluster, &[("web", 3)])?, ["n1", "n2", "n3"]);
    keeps_its_placement_until_the_user_chooses(cluster)
}

/// Stored by 0.3.0, each replica has the copy of a volume that is on its node.
#[test]
#[ignore = "soak: needs the programs of a release"]
fn an_upgrade_chooses_no_copy() -> Result<()> {
    let Some(old) = Release::V0_3_0.programs()? else {
        return Ok(());
    };
    let cluster = &mut Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 2)?;
    deploy(cluster, UP, UPLOADS)?.ok()?;

    cluster.upgrade_at_once()?;
    keeps_its_placement_until_the_user_chooses(cluster)
}
