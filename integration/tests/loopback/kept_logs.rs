//! Logs and history outlive their tasks, their nodes and the quorum.

use std::time::Duration;

use anyhow::{Result, ensure};
use integration::{Cluster, Docker, Problems, expect_problems, program_or_skip};

use crate::advice::advice;
use crate::advice::ingress::{PORTS, sh};
use crate::commands::{assert_has, ctl};
use crate::disks::Disk;
use crate::users::Site;

const SLOW: Duration = Duration::from_secs(150);

/// Waits until a command succeeds and prints some text, and returns its output.
fn shows(cluster: &Cluster, via: usize, line: &str, text: &str) -> Result<String> {
    cluster.wait(line, SLOW, |cluster| {
        let output = cluster.ctl_ok(via, &line.split(' ').collect::<Vec<_>>())?;
        ensure!(output.contains(text), "{text:?} is not in: {output}");
        Ok(Some(output))
    })
}

/// Writes a project whose service `web` greets, says farewell, and repeats the file `input`.
fn write_project(cluster: &Cluster, version: &str) -> Result<String> {
    let dir = cluster.dir().display();
    let text = format!(
        r#"
name: shop
services:
  web:
    image: none
    network_mode: host
    deploy: {{update_config: {{monitor: 1ms, order: stop-first}}}}
    command: [sh, -c, "trap 'echo bye {version}; exit' TERM; echo hello {version};
      tail -F {dir}/input 2>&- & wait"]
  private:
    image: none
    network_mode: host
    deploy: {{update_config: {{monitor: 1ms, order: stop-first}}}}
    x-keep-logs: false
    command: [sh, -c, "echo personal; exec sleep 600"]
"#
    );
    std::fs::write(cluster.dir().join("compose.yaml"), text)?;
    Ok(format!("compose -f {dir}/compose.yaml"))
}

#[test]
fn the_logs_of_a_project_outlive_its_tasks_and_its_services() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 0)?;
    ctl(&cluster, "cluster update --task-history-limit 1")?.ok()?;
    let compose = write_project(&cluster, "one")?;
    let logs = format!("{compose} logs --no-log-prefix");
    ctl(&cluster, &format!("{compose} up -d"))?.ok()?;
    shows(&cluster, 0, &format!("{logs} --release 1"), "hello one")?;
    write_project(&cluster, "two")?;
    ctl(&cluster, &format!("{compose} up -d"))?.ok()?;

    let so_far = "hello one\nbye one\nhello two";
    assert_eq!(shows(&cluster, 0, "logs --raw shop_web", so_far)?.trim(), so_far);
    assert_has(ctl(&cluster, "logs --grep pers shop_private")?.ok()?, "personal");
    if Docker::is_installed()? {
        assert_has(cluster.docker(0).sh("docker service logs shop_web")?.ok()?, "bye one");
    }

    ctl(&cluster, &format!("{compose} down"))?.ok()?;
    assert_has(shows(&cluster, 0, "logs shop_web", "bye two")?, "shop_web.1.");
    for (flags, expected) in [
        ("--release 1", "hello one\nbye one"),
        ("--since 3d --grep ^hello|personal", "hello one\nhello two"),
        ("--grep hello --tail 1 web", "hello two"),
        ("--grep hello.one -A 1", "hello one\nbye one"),
        ("--grep bye -B 1 --tail 2", "hello two\nbye two"),
        ("--since 2020-01-02 --grep hello.one", "hello one"),
        ("--until 1h", ""),
    ] {
        assert_eq!(ctl(&cluster, &format!("{logs} {flags}"))?.ok()?.trim(), expected, "{flags}");
    }
    assert_has(ctl(&cluster, "logs shop_private")?.refused(1)?, "shop_private");
    assert_has(ctl(&cluster, "logs --grep ( shop_web")?.refused(2)?, "unclosed group");
    assert_has(ctl(&cluster, "logs --since 2d --until 3d shop_web")?.refused(2)?, "before --since");

    ctl(&cluster, "cluster update --keep-logs 0")?.ok()?;
    let files = cluster.node(0).state_dir.join("history");
    cluster.wait("the files to be deleted", SLOW, |_| Ok((!files.exists()).then_some(())))?;
    let refusal = ctl(&cluster, "alert history")?.refused(1)?;
    advice("run `swarmctl cluster update --keep-logs 14d`")
        .printed_in(&refusal)?
        .run(&mut cluster, 0)?;

    ctl(&cluster, "cluster update --keep-logs 0")?.ok()?;
    let note = ctl(&cluster, "cluster logs")?.err;
    advice("turn that on with `swarmctl cluster update --keep-logs 14d`")
        .printed_in(&note)?
        .run(&mut cluster, 0)?;
    shows(&cluster, 0, "cluster logs", "14d").map(drop)
}

#[test]
#[ignore = "soak: kills daemons, and waits for their return"]
fn lines_arrive_once_through_kills_and_are_read_without_their_node_or_a_quorum() -> Result<()> {
    expect_problems(&[Problems::Kind("logs-damaged")]);
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(2, 1)?;
    shows(&cluster, 0, "cluster logs", "n2")?;
    let input = cluster.dir().join("input").display().to_string();
    sh(&cluster, "touch input")?;
    ctl(
        &cluster,
        &format!(
            "service create --name web --constraint node.role==worker none tail -n+1 -f {input}"
        ),
    )?
    .ok()?;

    let mut last = 0;
    let mut write = |cluster: &Cluster| {
        last += 2_000;
        sh(cluster, &format!("seq {} {last} >> input", last - 1_999))
    };
    for victim in [2, 0, 2, 1] {
        write(&cluster)?;
        cluster.kill(victim)?;
        write(&cluster)?;
        cluster.resume(victim)?;
    }

    cluster.kill(0)?;
    write(&cluster)?;
    shows(&cluster, 1, "logs --raw --grep ^18000$ web", "18000")?;
    cluster.kill(2)?;
    let expected = sh(&cluster, "cat input")?;
    ensure!(shows(&cluster, 1, "logs --raw web", "18000")?.trim() == expected.trim());
    shows(&cluster, 1, "alert history", "quorum")?;

    // The first keeper lacks the end, and its first file is damaged.
    let files = cluster.node(0).state_dir.join("history/logs");
    sh(&cluster, &format!("cd {}; rm -f *-wal; seq 9999 > $(ls *.db | head -1)", files.display()))?;
    cluster.resume(0)?;
    shows(&cluster, 1, "alert ls", "logs-damaged")?;
    ensure!(shows(&cluster, 0, "logs --raw web", "18000")?.trim() == expected.trim());
    Ok(())
}

#[test]
#[ignore = "soak: waits for several passes of a keeper"]
fn a_deployer_reads_only_their_stack_and_only_since_it_was_granted() -> Result<()> {
    let site = Site::with_executor("process")?;
    write_project(&site.cluster, "early")?;
    site.ok(
        "root compose -p blog up -d web; root service create -d --name secret none echo classified",
    )?;
    site.eventually(
        "root logs --release 1 blog_web | grep early && root logs secret | grep classified",
    )?;

    site.ok("root user add ann --role deployer --stack blog; root stack grant blog --adopt
        for u in ann ci eye; do root user token $u > $u.token; done")?;
    site.eventually("as eye user whoami")?;
    site.ok("echo granted > input")?;
    site.eventually("as ann logs --release 1 blog_web | grep granted")?;
    site.refuses("as ci logs --grep . blog_web", "does not belong")?;

    site.ok("root service update -d --constraint-add node.labels.missing==1 blog_web")?;
    shows(&site.cluster, 1, "alert history", "blog_web")?;
    shows(&site.cluster, 1, "alert history", "other")?;
    site.ok("root service rm blog_web secret")?;

    let seen = site.ok("as ann logs blog_web; as ann alert history")?;
    assert!(seen.contains("granted") && seen.contains("service blog_web"), "{seen}");
    assert!(!seen.contains("hello early") && !seen.contains("service other"), "{seen}");
    assert_eq!(site.ok("as ci alert history -q")?.trim(), "");
    for flags in ["--since 1d", "--release 1"] {
        site.refuses(&format!("as ci compose -p blog logs {flags}"), "not one of your stacks")?;
    }
    site.refuses("as ann logs secret", "secret")?;
    site.refuses("as eye alert history", "a viewer may not do this; it needs the role deployer")
}

#[test]
#[ignore = "soak: waits for the end of a minute"]
fn the_requests_of_all_entry_nodes_are_counted_and_logged() -> Result<()> {
    if program_or_skip("busybox")?.is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::loopback("process")?;
    cluster.form(1, 1)?;
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    sh(&cluster, "mkdir www; echo hello > www/index.html")?;
    ctl(&cluster, &format!("ingress enable {PORTS}"))?.ok()?;
    let note = ctl(&cluster, "route logs")?.err;
    advice("run `swarmctl ingress enable --access-log`").printed_in(&note)?.run(&mut cluster, 0)?;
    let server = format!("busybox httpd -f -p 127.0.0.1:{port} -h {}/www", cluster.dir().display());
    ctl(
        &cluster,
        &format!("service create --name web --route web.localhost:{port} none {server}"),
    )?
    .ok()?;

    for node in cluster.nodes() {
        let get = format!(
            "curl -sk -m20 --noproxy '*' --connect-to ::{}: https://web.localhost:18443",
            node.address
        );
        cluster.wait("the route", SLOW, |cluster| sh(cluster, &format!("{get} -f")).map(Some))?;
        sh(&cluster, &format!("{get}/missing"))?;
        shows(&cluster, 0, "route logs --status 4xx web", &node.name)?;
    }
    assert_eq!(ctl(&cluster, "route logs --grep /missing --format json")?.ok()?.lines().count(), 2);

    let logged = ctl(&cluster, "route logs web")?.ok()?.lines().count();
    cluster.wait("the counts", SLOW, |cluster| {
        let counts = ctl(cluster, "route history --format {{.Requests}} web")?.ok()?;
        Ok((counts.lines().flat_map(str::parse::<usize>).sum::<usize>() == logged).then_some(()))
    })
}

#[test]
#[ignore = "soak: fills a disk, and waits for several passes of a keeper"]
fn a_keeper_with_a_full_disk_delays_nothing_and_catches_up() -> Result<()> {
    let mut cluster = Cluster::loopback("process")?;
    let Some(disk) = Disk::mount(&cluster.dir().join("n1/history"), 300)? else { return Ok(()) };
    cluster.form(1, 0)?;
    sh(&cluster, "echo before > input")?;
    for name in ["stays", "goes"] {
        let command = format!("tail -f {}/input", cluster.dir().display());
        ctl(&cluster, &format!("service create --name {name} none {command}"))?.ok()?;
        shows(&cluster, 0, &format!("logs --grep . {name}"), "before")?;
    }

    disk.fill()?;
    shows(&cluster, 0, "alert ls", "logs-not-kept")?;
    sh(&cluster, "echo during >> input")?;
    shows(&cluster, 0, "logs goes", "during")?;
    let task = ctl(&cluster, "service ps -q --no-trunc goes")?.ok()?;
    ctl(&cluster, "service rm goes")?.ok()?;
    let files = format!("find n1/worker -name '*{}*'", task.trim());
    cluster
        .wait("the removal", SLOW, |cluster| Ok(sh(cluster, &files)?.is_empty().then_some(())))?;

    disk.empty()?;
    assert_eq!(shows(&cluster, 0, "logs --raw --grep . stays", "during")?.trim(), "before\nduring");
    cluster.wait("the marker", SLOW, |cluster| {
        Ok(ctl(cluster, "logs goes")?.err.contains("lines are missing").then_some(()))
    })
}
