//! What the compose files of popular products rely on.

use std::fs;

use anyhow::{Result, ensure};
use integration::{Cluster, Output};

use crate::support::{SOON, cluster};

const UP: &str = "up -d --pull never --wait-timeout 240";

/// Two servers listen on their host name, one on loopback, and one on the wrong port.
const LISTENERS: &str = r#"
x-web: &web {image: busybox, stop_signal: SIGKILL}
services:
  web:
    <<: *web
    command: sh -c 'echo web > /tmp/index.html; exec httpd -f -h /tmp -p $$(hostname -i):3000'
    ports: ["3020:3000", {target: 3000, published: 3021, mode: host}]
  routed:
    <<: *web
    command: sh -c 'sleep 5; exec httpd -f -h /tmp -p $$(hostname -i):3000'
    x-routes: ["shop.example.com:3000"]
  local: {<<: *web, command: "httpd -f -p 127.0.0.1:80", ports: ["3022:80"]}
  deaf: {<<: *web, command: "httpd -f -p 80", ports: ["3023:8080"]}
"#;

const SUBNET: &str = "
services: {web: {image: busybox, stop_signal: SIGKILL, command: sleep 9999}}
networks: {default: {ipam: {config: [{subnet: 172.18.0.0/16}]}}}
";

const SEALED: &str = r#"
services:
  web:
    image: busybox
    stop_signal: SIGKILL
    command: sh -c 'exec httpd -f -h /tmp -p $$(hostname -i | cut -d" " -f1):3000'
    x-routes: ["copy.example.com:3000"]
networks: {default: {internal: true, labels: {swarmctl.sealed: "true"}}}
"#;

const WRITABLE: &str = "
services:
  app:
    {image: busybox, stop_signal: SIGKILL, command: sleep 9999, volumes: ['./dags:/dags'],
     configs: [settings]}
configs: {settings: {content: text}}
";

fn compose(cluster: &Cluster, project: &str, text: &str, command: &str) -> Result<Output> {
    let file = cluster.dir().join("compose.yaml");
    fs::write(&file, text)?;
    let line = format!("compose -p {project} -f {} {command}", file.display());
    cluster.ctl(0, &line.split(' ').collect::<Vec<_>>())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_server_on_its_host_name_answers_and_a_silent_port_is_named() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };

    // The deploy succeeds only if the node reaches the routed port.
    let deploy = compose(&cluster, "shop", LISTENERS, UP)?;
    let log = deploy.err.clone();
    deploy.ok()?;

    assert!(log.contains("local publishes its port 80, but listens only on localhost"), "{log}");
    assert!(log.contains("deaf publishes its port 8080, but nothing listens"), "{log}");
    assert!(!log.contains("web publishes"), "{log}");
    for url in ["http://198.18.0.1:3020/", "http://198.18.0.1:3021/"] {
        cluster.wait("the port to answer", SOON, |cluster| {
            let page = cluster.rig()?.client(&["timeout", "3", "busybox", "wget", "-qO-", url])?;
            ensure!(page == "web\n", "{page}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn the_first_subnet_of_docker_runs_and_that_of_the_gateway_is_refused() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    compose(&cluster, "tube", SUBNET, UP)?.ok()?;

    let overlapping = SUBNET.replace("172.18.0.0/16", "172.31.240.0/24");
    cluster.wait("the node to report its gateway", 2 * SOON, |cluster| {
        let preview = compose(cluster, "other", &overlapping, "--dry-run up --pull never")?;
        Ok(preview.err.contains("docker_gwbridge").then_some(()))
    })?;
    compose(&cluster, "other", &overlapping, UP)?.refused(1)?;

    assert!(!cluster.ctl_ok(0, &["network", "ls"])?.contains("other_"));
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_sealed_server_on_its_host_name_answers_but_cannot_reach_its_node() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };

    // The deploy succeeds only if the node reaches the routed port.
    compose(&cluster, "copy", SEALED, UP)?.ok()?;

    let script = "ip route | grep -o '172[.0-9]*/20' | sed 's,0/20,1,' > /tmp/node; cat /tmp/node
                  nc -w 2 $(cat /tmp/node) 2377 -e true 2>&1 || true";
    let seen = cluster.ctl_ok(0, &["exec", "copy_web", "sh", "-c", script])?;
    let (node, verdict) = seen.split_once('\n').unwrap_or_default();
    // Without the filter, the node would accept or refuse the connection.
    assert!(node.starts_with("172.31.") && verdict.contains("timed out"), "{seen}");

    let overlapping = SUBNET.replace("172.18.0.0/16", &node.replace(".1", ".0/24"));
    cluster.wait("the node to report the bridge", 2 * SOON, |cluster| {
        let preview = compose(cluster, "other", &overlapping, "--dry-run up --pull never")?;
        Ok(preview.err.contains("docker_sealed").then_some(()))
    })
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_file_that_is_added_to_an_empty_directory_fails_the_deploy_once() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let dags = cluster.dir().join("dags");
    fs::create_dir(&dags)?;
    compose(&cluster, "flow", WRITABLE, UP)?.ok()?;

    fs::write(dags.join("a"), "1")?;
    let refusal = compose(&cluster, "flow", WRITABLE, UP)?.refused(1)?;
    assert!(refusal.contains("your edits of ./dags are left out"), "{refusal}");

    compose(&cluster, "flow", WRITABLE, &format!("{UP} --accept"))?.ok()?;
    compose(&cluster, "flow", WRITABLE, UP)?.ok().map(drop)
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn edits_reach_a_writable_directory_and_spare_the_changes_of_the_application() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let dags = cluster.dir().join("dags");
    let edit = |name: &str, text: &str| fs::write(dags.join(name), text);
    let inside = |script: &str| cluster.ctl_ok(0, &["exec", "flow_app", "sh", "-c", script]);
    let sync = |flags: &str| {
        compose(&cluster, "flow", WRITABLE, &format!("sync {flags}{}", dags.display()))
    };

    fs::create_dir_all(dags.join("new"))?;
    for name in ["a", "b", "c"] {
        edit(name, "1")?;
    }
    compose(&cluster, "flow", WRITABLE, UP)?.ok()?;
    inside("cd /dags; chown 33 a; printf app > b; printf app > c; printf app > own; rmdir new")?;

    // Only the user has changed `a`, only the application `b`, and both have changed `c`.
    edit("a", "2")?;
    edit("c", "2")?;
    edit("new/d", "2")?;
    assert!(sync("")?.refused(1)?.contains("--overwrite also replaces other files"));
    assert_eq!(inside("cd /dags; cat a b c")?, "1appapp");

    let sent = sync("--keep ")?.ok()?;
    assert_eq!(sent, "added ./dags/new/d\nkept ./dags/b\nkept ./dags/c\nupdated ./dags/a\n");
    assert_eq!(inside("cd /dags; cat a b c new/d; stat -c ' %u' a")?, "2appapp2 33\n");
    let again = compose(&cluster, "flow", WRITABLE, UP)?;
    assert!(!again.err.contains("not deployed"), "{}", again.err);

    sync("--overwrite ")?.ok()?;
    assert_eq!(inside("cd /dags; cat a b c own")?, "212app");

    // A log that does not belong to the application's database would damage it.
    edit("db", "SQLite format 3\0 local")?;
    edit("db-wal", "local")?;
    assert!(sync("--overwrite ")?.err.contains("databases are not sent"));
    assert_eq!(inside("ls /dags")?, "a\nb\nc\nnew\nown\n");

    // The project has only a placeholder for the application's database.
    edit("site.db", "")?;
    inside(r"printf 'SQLite format 3\0rows' > /dags/site.db")?;
    assert_eq!(sync("--overwrite ")?.ok()?, "kept ./dags/site.db\n");
    assert_eq!(inside("tail -c 4 /dags/site.db")?, "rows");
    fs::remove_file(dags.join("site.db"))?;

    // Without its config, the stopped container shows no files. They must not count as removed.
    compose(&cluster, "flow", WRITABLE, "stop")?.ok()?;
    edit("a", "3")?;
    cluster.wait("the node to remove the config", SOON, |_| {
        let refused = sync("--keep --dry-run ")?.err.contains("the stopped container of app");
        Ok(refused.then_some(()))
    })?;
    compose(&cluster, "flow", WRITABLE, "run -d --no-deps --entrypoint sleep app 600")?.ok()?;
    cluster.wait("the one-off command to run", SOON, |_| {
        Ok((sync("")?.out == "updated ./dags/a\n").then_some(()))
    })?;
    Ok(())
}
