//! Moves of volumes, with real engines, rsync and PostgreSQL. Host 1 is the manager.

use anyhow::{Context, Result};
use integration::{Cluster, program_or_skip};

use crate::backups::{
    SLOW, assert_has, ctl, exec, file, import_postgres, transactions, wait_listed,
};
use crate::support::{IMAGE, POSTGRES, empty_cluster};

const DATABASE: &str = r#"
services:
  db:
    <<: *postgres
    ports: [{target: 5432, published: 5432, mode: host, host_ip: 0.0.0.0}]
    volumes: ["data:/data"]
volumes:
  data: {x-exclusive: true}
"#;

/// As it stops, the task waits while `/tmp/hold` exists. Then it changes files in ways that keep
/// their sizes and modification times.
const FILES: &str = r#"
services:
  app:
    image: busybox:latest
    command:
      - sh
      - -c
      - |
        stop() {
          while [ -e /tmp/hold ]; do sleep 0.1; done
          cd /files; mv a t; mv b a; mv t b; tr 01 10 < ./-c > /tmp/c; cat /tmp/c > ./-c
          touch -d 2020-01-01 ./-c; cat a/f b/f ./-c > /logs/last; exit
        }
        trap stop TERM; while :; do sleep 0.1; done
    stop_grace_period: 5m
    volumes: ["files:/files", "logs:/logs"]
volumes: {files: {}, logs: {}}
"#;

const FILL: &str = r#"cd /files; mkdir a b; echo a > a/f; echo b > b/f; echo 0 > ./-c
    touch -d 2020-01-01 a/f b/f ./-c; cat a/f b/f ./-c > /logs/last
    echo odd > "$(printf '#a "b"\n\377')"; ln ./#a* hard; ln -s /etc outside; mkfifo pipe
    truncate -s 50M holes; chown 7:8 hard .; chmod 4711 hard"#;

const LISTING: &str = "cd /files; stat -c '%n %a %u:%g %h %F %s' hard outside pipe holes
    stat -c '%a %u:%g' .; cat ./#a*; test $(stat -c %b holes) -lt 999";

/// The receiver waits before entering its chroot while `/run/hold` exists.
const GATED_CHROOT: &str = r#"#!/bin/sh
while [ "$3" = --server ] && [ -e /run/hold ]; do sleep 0.1; done
exec /run/real/chroot "$@""#;

const REAL_RSYNC: &str = "#!/bin/sh\nexec /run/real/rsync \"$@\"";

const STATE: &str = "backup ps --format={{.State}}";

/// A manager that takes no tasks, and two workers. The stack starts on `n2`.
fn deployed(compose: &str) -> Result<Option<Cluster>> {
    let Some(mut cluster) = empty_cluster(3)? else {
        return Ok(None);
    };
    let mut compose = compose.to_owned();
    if compose == DATABASE {
        compose.insert_str(0, POSTGRES);
        import_postgres(&cluster, 3)?;
    }
    cluster.form(1, 2)?;
    let compose = file(&cluster, "compose.yaml", &compose)?;
    for line in [
        "cluster update --dispatcher-heartbeat 10s",
        "node drain n1 n3",
        &format!("stack deploy -q --resolve-image=never -c {compose} shop"),
        "node update --availability active n3",
    ] {
        ctl(&cluster, 0, line)?.ok()?;
    }
    for host in [2, 3] {
        let wrap = "mkdir /run/real; for name in rsync chroot; do
            path=$(command -v $name); cp $path /run/real; install /dev/null /run/$name
            mount --bind /run/$name $path; done";
        sh(&cluster, host, wrap)?;
        set_program(&cluster, host, "chroot", GATED_CHROOT)?;
        set_program(&cluster, host, "rsync", REAL_RSYNC)?;
    }
    Ok(Some(cluster))
}

fn sh(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    cluster.rig()?.on(host, &["sh", "-ec", script])
}

fn set_program(cluster: &Cluster, host: usize, name: &str, script: &str) -> Result<()> {
    let line = ["sh", "-c", r#"printf '%s\n' "$0" > /run/$1"#, script, name];
    cluster.rig()?.on(host, &line).map(drop)
}

fn app(cluster: &Cluster, host: usize, script: &str) -> Result<String> {
    exec(cluster, host, "shop_app", &["sh", "-ec", script])
}

/// Waits for the task on a host, and checks that it sees its predecessor's last writes.
fn check_data(cluster: &Cluster, host: usize, listing: &str) -> Result<()> {
    let last = app(cluster, host, "cat /logs/last")?;
    assert_eq!(app(cluster, host, "cd /files; cat a/f b/f ./-c")?, last);
    assert_eq!(app(cluster, host, LISTING)?, listing);
    assert!(cluster.rig()?.containers(5 - host, "shop_app")?.is_empty());
    Ok(())
}

/// Waits until the newest operation is in one of `states`, and returns that state.
fn wait_state(cluster: &Cluster, states: &[&str]) -> Result<String> {
    cluster.wait(&format!("the move to be {states:?}"), SLOW, |cluster| {
        let all = cluster.ctl_ok(0, &STATE.split(' ').collect::<Vec<_>>())?;
        let newest = all.lines().next().filter(|state| states.contains(state));
        Ok(newest.map(str::to_owned))
    })
}

/// Starts a move from one host to the other, and holds it in a phase. Returns its ID.
fn hold_in(cluster: &Cluster, from: usize, phase: &str) -> Result<String> {
    let hold = || sh(cluster, 5 - from, "touch /run/hold");
    match phase {
        "running" => hold()?,
        _ => app(cluster, from, "touch /tmp/hold")?,
    };
    let id = ctl(cluster, 0, "volume move -d shop_files")?.ok()?;
    if phase == "swapping" {
        wait_state(cluster, &["stopping"])?;
        hold()?;
        release_task(cluster, from)?;
    }
    wait_state(cluster, &[phase])?;
    Ok(id.trim().to_owned())
}

fn release_task(cluster: &Cluster, host: usize) -> Result<()> {
    let rig = cluster.rig()?;
    for container in rig.containers(host, "shop_app")? {
        // The container may exit before the command returns.
        rig.docker(host, &["exec", &container, "rm", "-f", "/tmp/hold"])?;
    }
    Ok(())
}

fn release(cluster: &Cluster, from: usize) -> Result<()> {
    sh(cluster, 5 - from, "rm -f /run/hold")?;
    release_task(cluster, from)
}

/// Waits until no task is stopping or waiting.
fn settle(cluster: &Cluster) -> Result<()> {
    let line = "service ps --format={{.DesiredState}}={{.CurrentState}} shop_app";
    cluster.wait("the task to run", SLOW, |cluster| {
        let rows = cluster.ctl_ok(0, &line.split(' ').collect::<Vec<_>>())?;
        Ok(rows.contains("Running=Running").then_some(()))
    })
}

fn with_files() -> Result<Option<(Cluster, String)>> {
    let Some(cluster) = deployed(FILES)? else {
        return Ok(None);
    };
    app(&cluster, 2, FILL)?;
    let listing = app(&cluster, 2, LISTING)?;
    Ok(Some((cluster, listing)))
}

#[test]
#[ignore = "soak: runs PostgreSQL on three hosts"]
fn a_database_under_load_moves_without_losing_an_acknowledged_commit() -> Result<()> {
    if program_or_skip("pgbench")?.is_none() {
        return Ok(());
    }
    let Some(cluster) = deployed(DATABASE)? else {
        return Ok(());
    };
    let (cluster, mut acknowledged) = (&cluster, 0);
    exec(cluster, 2, "shop_db", &["pgbench", "-iq"])?;
    for (from, line) in [(2, "volume move shop_data n3"), (3, "node drain --move-volumes n3")] {
        let log = cluster.dir().join(format!("pgbench-{from}"));
        let load = format!(
            "pgbench -n -c2 -R50 -T300 -Upostgres -h{} postgres >{} 2>&1 </dev/null &",
            cluster.rig()?.address(from),
            log.display()
        );
        cluster.rig()?.client(&["sh", "-c", &load])?;
        cluster.wait("transactions", SLOW, |cluster| {
            Ok((transactions(cluster, from)? > acknowledged + 50).then_some(()))
        })?;
        ctl(cluster, 0, line)?.ok()?;
        acknowledged += cluster.wait("pgbench to end", SLOW, |_| {
            let log = std::fs::read_to_string(&log)?;
            let (_, rest) = log.split_once("actually processed: ").context("it runs")?;
            Ok(rest.lines().next().and_then(|n| n.parse::<u64>().ok()))
        })?;
        let stored = transactions(cluster, 5 - from)?;
        println!("{acknowledged} commits were acknowledged, and {stored} are stored");
        assert!(stored >= acknowledged);
        acknowledged = stored;
    }
    cluster.wait("the node to report its earlier copy", SLOW, |cluster| {
        let listed = ctl(cluster, 0, "volume ls")?.ok()?;
        Ok(listed.contains("shop_data.before-").then_some(()))
    })
}

#[test]
#[ignore = "soak: restarts the manager three times"]
fn a_move_continues_under_a_new_leader_in_each_phase() -> Result<()> {
    let Some((mut cluster, listing)) = with_files()? else {
        return Ok(());
    };
    for (from, phase) in [(2, "running"), (3, "stopping"), (2, "swapping")] {
        hold_in(&cluster, from, phase)?;
        cluster.kill(0)?;
        release(&cluster, from)?;
        cluster.resume(0)?;
        assert_eq!(wait_state(&cluster, &["done", "failed"])?, "done", "{phase}");
        check_data(&cluster, 5 - from, &listing)?;
        settle(&cluster)?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: kills daemons in each phase"]
fn a_move_that_fails_in_any_phase_leaves_the_task_where_it_was() -> Result<()> {
    let Some((mut cluster, listing)) = with_files()? else {
        return Ok(());
    };
    // The node whose daemon is killed; without one, the move is canceled.
    for (phase, victim) in
        [("running", Some(2)), ("stopping", Some(1)), ("swapping", None), ("swapping", Some(2))]
    {
        let id = hold_in(&cluster, 2, phase)?;
        match victim {
            Some(node) => cluster.kill(node)?,
            None => drop(ctl(&cluster, 0, &format!("backup cancel {id}"))?.ok()?),
        }
        release(&cluster, 2)?;
        victim.map(|node| cluster.resume(node)).transpose()?;
        assert_eq!(wait_state(&cluster, &["done", "failed"])?, "failed", "{phase}");
        settle(&cluster)?;
        check_data(&cluster, 2, &listing)?;
        cluster.wait("the partial copy to be removed", SLOW, |cluster| {
            let left = cluster.rig()?.docker(3, &["volume", "ls", "-q"])?.ok()?;
            Ok(left.is_empty().then_some(()))
        })?;
    }
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_rejected_move_names_the_cause_and_stops_no_task() -> Result<()> {
    let Some((cluster, listing)) = with_files()? else {
        return Ok(());
    };
    let (cluster, rig) = (&cluster, cluster.rig()?);
    let running = rig.containers(2, "shop_app")?;
    let refused = |line: &str, cause: &str| {
        assert_has(ctl(cluster, 0, line)?.refused(1)?, cause);
        anyhow::Ok(())
    };
    let line = "volume move shop_files n3";
    refused("volume move shop_files n2", "already on node n2")?;
    refused("volume move shop_files n1", "is drain")?;
    refused("volume move -- -rf n3", "invalid volume name")?;
    refused("node drain --move-volumes n2 n3", "no node can take it")?;
    set_program(cluster, 2, "rsync", "#!/nowhere")?;
    refused(line, "node n2: rsync is not installed")?;
    set_program(cluster, 2, "rsync", REAL_RSYNC)?;
    set_program(cluster, 3, "rsync", "#!/bin/sh\necho rsync version 3.1.2")?;
    refused(line, "node n3: rsync has version")?;
    set_program(cluster, 3, "rsync", REAL_RSYNC)?;

    let other = ["run", "-d", "--name=other", "--network=none", "-vshop_logs:/v", IMAGE];
    rig.docker(2, &[&other[..], &["sleep", "900"]].concat())?.ok()?;
    refused(line, "writes to volume \"shop_logs\"")?;
    rig.docker(2, &["rm", "-f", "other"])?.ok()?;

    app(cluster, 2, "dd if=/dev/urandom of=/files/big bs=1M count=8")?;
    sh(cluster, 3, "mount -t tmpfs -o size=4m none /var/lib/docker/volumes")?;
    refused(line, "not enough disk space")?;
    assert_eq!(rig.containers(2, "shop_app")?, running);
    check_data(cluster, 2, &listing)?;

    ctl(cluster, 0, "service scale -q shop_app=0")?.ok()?;
    cluster.wait("the volume to be pruned", SLOW, |_| {
        rig.docker(2, &["container", "prune", "-f"])?.ok()?;
        rig.docker(2, &["volume", "rm", "shop_logs"])?.ok().map(Some)
    })?;
    refused(line, "volume \"shop_logs\" does not exist")?;
    wait_listed(cluster, 0, "volume ls", "missing")
}
