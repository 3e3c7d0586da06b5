//! Releases that rename or upgrade a database, on a real engine.

use std::fs;

use anyhow::{Result, ensure};
use integration::{Cluster, Output};

use crate::backups::{SLOW, import_postgres};
use crate::support::{IMAGE, POSTGRES, cluster};

/// `web` commits rows, and lists those that the database has acknowledged. Its broken version exits
/// after 20 rows, without ever being healthy.
const SHOP: &str = r#"
services:
  DATABASE:
    <<: *postgres
    healthcheck:
      test: [CMD, psql, -c, "create table if not exists orders (id uuid default gen_random_uuid())"]
      interval: 2s
      retries: 100
    volumes: ["data:/data"]
  web:
    image: postgres:test
    init: true
    environment: {PGHOST: DATABASE, PGUSER: postgres, PGCONNECT_TIMEOUT: 2}
    command:
      - sh
      - -c
      - |
        rows=0
        until IS_BROKEN && [ $$rows = 20 ]; do
          psql -qAtc 'insert into orders default values returning id' >> /log/acknowledged &&
            rows=$$((rows + 1))
          sleep 0.2
        done
        exit 3
    healthcheck: {test: "! IS_BROKEN", interval: 2s, retries: 100}
    depends_on: {DATABASE: {condition: service_healthy}}
    volumes: ["log:/log"]
volumes: {data: {}, log: {}}
"#;

/// A database that is unhealthy from its first check until it has run `CONVERSION`.
const CONVERTER: &str = r#"
services:
  db:
    image: db:VERSION
    init: true
    command: [sh, -c, "CONVERSION; touch /tmp/ready; exec sleep 900"]
    healthcheck: {test: [CMD, test, -e, /tmp/ready], interval: 2s, retries: 1}
    deploy: {update_config: {x-first-start-deadline: DEADLINE}}
    volumes: ["data:/data"]
volumes: {data: {}}
"#;

fn up(cluster: &Cluster, project: &str, text: &str) -> Result<Output> {
    let file = cluster.dir().join("compose.yaml");
    fs::write(&file, text)?;

    let flags = "-d --pull never --remove-orphans --wait-timeout 300";
    let line = format!("compose -p {project} -f {} up {flags}", file.display());
    let output = cluster.ctl_command(0, &line.split(' ').collect::<Vec<_>>()).output()?;
    Ok(Output {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8(output.stdout)?,
        err: String::from_utf8(output.stderr)?,
    })
}

/// Checks that `service` is the only database, and that it has every acknowledged row.
fn check_rows(cluster: &Cluster, service: &str) -> Result<()> {
    let services = cluster.ctl_ok(0, &["service", "ls", "--format", "{{.Name}}"])?;
    ensure!(services == format!("{service}\nshop_web\n"), "{services}");

    let acknowledged =
        cluster.ctl_ok(0, &["exec", "shop_web", "busybox", "cat", "/log/acknowledged"])?;
    let stored = cluster.ctl_ok(0, &["exec", service, "psql", "-Atc", "select id from orders"])?;
    let total = acknowledged.lines().count();
    let lost = acknowledged.lines().filter(|id| !stored.contains(id)).count();
    ensure!(total >= 20 && lost == 0, "{lost} of {total} rows are lost");
    Ok(())
}

#[test]
#[ignore = "soak: renames PostgreSQL twice under load"]
fn a_renamed_database_keeps_every_acknowledged_row() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    import_postgres(&cluster, 1)?;
    let deploy = |database, is_broken: bool| {
        let text = SHOP.replace("DATABASE", database).replace("IS_BROKEN", &is_broken.to_string());
        up(&cluster, "shop", &format!("{POSTGRES}{text}"))
    };
    deploy("db", false)?.ok()?;

    let messages = deploy("postgres", true)?.err;
    assert!(messages.contains("2 failed, and was rolled back"), "{messages}");
    check_rows(&cluster, "shop_db")?;

    deploy("postgres", false)?.ok()?;
    check_rows(&cluster, "shop_postgres")
}

#[test]
#[ignore = "soak: waits for the deadlines of four upgrades"]
fn an_unhealthy_upgrade_is_judged_by_what_it_does_to_its_data() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    for tag in ["db:1", "db:2"] {
        cluster.rig()?.docker(1, &["tag", IMAGE, tag])?.ok()?;
    }

    let keeps_writing = "for i in $$(seq 20); do date > /data/table; sleep 1; done";
    for (project, conversion, deadline, outcome, image) in [
        ("slow", keeps_writing, "10s", "deployed", "db:2"),
        ("stuck", "date > /data/table; sleep 900", "5s", "failed", "db:2"),
        ("idle", "sleep 900", "5s", "rolled back", "db:1"),
        ("exits", "date > /data/table; sleep 6; exit 1", "10m", "rolled back", "db:1"),
    ] {
        let file = |version, conversion| {
            let text = CONVERTER.replace("CONVERSION", conversion).replace("DEADLINE", deadline);
            text.replace("VERSION", version)
        };
        up(&cluster, project, &file("1", "true"))?.ok()?;
        let messages = up(&cluster, project, &file("2", conversion))?.err;

        let history = ["compose", "-p", project, "history", "--format", "{{.Outcome}}"];
        assert_eq!(cluster.ctl_ok(0, &history)?.lines().last(), Some(outcome), "{messages}");
        let service = format!("{project}_db");
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        let found = cluster.ctl_ok(0, &["service", "inspect", "--format", format, &service])?;
        assert_eq!(found.trim(), image, "{messages}");

        cluster.ctl_ok(0, &["service", "rm", &service])?;
    }
    Ok(())
}

/// `redis:test` only declares the volume `/data`. The primary listens on the address of its name.
const PEERS: &str = r#"
x-peer: &peer {image: "redis:test", init: true, restart: always}
services:
  primary:
    <<: *peer
    command: >
      sh -c 'hostname > /data/index.html;
      httpd -f -h /data -p $$(ping -c1 primary | head -1 | tr "()" "::" | cut -d: -f2):80'
  replica:
    <<: *peer
    environment: {PRIMARY: primary}
    command: httpd -f -h /etc
    ports: [{published: 8080, target: 80, host_ip: 0.0.0.0, mode: ingress}]
"#;

#[test]
#[ignore = "soak: cuts the power of hosts"]
fn peers_are_spread_and_wait_for_image_volumes_with_files() -> Result<()> {
    let Some(mut cluster) = cluster(1, 2)? else {
        return Ok(());
    };
    for host in 1..=3 {
        let commit =
            format!("docker commit -c 'VOLUME /data' $(docker create {IMAGE} sh) redis:test");
        cluster.rig()?.engine(host)?.ok(&commit)?;
    }
    cluster.ctl_ok(0, &["cluster", "update", "--dispatcher-heartbeat=6s"])?;
    cluster.ctl_ok(0, &["node", "update", "--availability=pause", "n1"])?;
    up(&cluster, "shop", PEERS)?.ok()?;
    cluster.ctl_ok(0, &["node", "update", "--availability=active", "n1"])?;

    let published = format!("http://{}:8080/hostname", cluster.rig()?.address(1));
    cluster.wait("both to answer, and both volumes", SLOW, |cluster| {
        let page =
            cluster.ctl_ok(0, &["exec", "shop_replica", "wget", "-qO-", "http://primary"])?;
        ensure!(page.trim() == "shop-primary-1", "{page}");
        let page = cluster.rig()?.client(&["curl", "-sm5", &published])?;
        ensure!(page.trim() == "shop-replica-1", "{page}");
        Ok((cluster.ctl_ok(0, &["volume", "ls", "-q"])?.lines().count() == 2).then_some(()))
    })?;
    let nodes_of = |cluster: &Cluster, service: &str| -> Result<Vec<String>> {
        Ok(cluster.list_tasks(0, service)?.into_iter().map(|task| task.node).collect())
    };
    let home = nodes_of(&cluster, "shop_primary")?;
    assert_ne!(home, nodes_of(&cluster, "shop_replica")?);
    cluster.wait("the node to report the files", SLOW, |cluster| {
        let effects = cluster.ctl_ok(0, &["cluster", "what-if", &home[0]])?;
        ensure!(effects.contains("waits"), "{effects}");
        Ok(Some(()))
    })?;

    // The volume of the replica is empty, so only the replica fails over.
    cluster.cut_power(1)?;
    cluster.cut_power(2)?;
    cluster.wait("the replica to move", SLOW, |cluster| {
        let is_lost = cluster.row(0, cluster.index_of(&home[0])?)?.status == "Down";
        let has_moved = nodes_of(cluster, "shop_replica")?.iter().any(|node| node == "n1");
        Ok((is_lost && has_moved).then_some(()))
    })?;
    assert_eq!(nodes_of(&cluster, "shop_primary")?, home);
    Ok(())
}
