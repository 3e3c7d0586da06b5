//! The top-level `x-replicated`, with real engines, PostgreSQL and the rig's imitation of DRBD.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Output};
use serde_json::Value;

use crate::backups::{SLOW, assert_has, ctl, exec, import_postgres};
use crate::support::cluster_with_drbd;

const THE_LINE: &str = "x-replicated: true";

/// `web` stores and lists files. `notes` keeps the starts of its tasks in a volume of its image.
const SHOP: &str = r#"
services:
  db:
    image: postgres:test
    pull_policy: never
    user: postgres
    environment: {PGDATA: /data/pg}
    command:
      - sh
      - -ec
      - |
        if [ ! -e /data/ready ]; then
          initdb --wal-segsize 1
          echo 'host all all all trust' >> /data/pg/pg_hba.conf
          echo 'create table orders (id int)' | postgres --single postgres
          : > /data/ready
        fi
        exec postgres -h '*' -c max_wal_size=8MB
    stop_signal: SIGINT
    ports: [{published: 5432, target: 5432, host_ip: 0.0.0.0, mode: ingress}]
    volumes: ["data:/data"]
  web:
    image: busybox:latest
    pull_policy: never
    command:
      - sh
      - -ec
      - |
        mkdir -p /www/cgi-bin; cd /www/cgi-bin
        echo '#!/bin/sh -e
        echo $$QUERY_STRING > /uploads/$$QUERY_STRING; sync -f /uploads; echo; echo stored' > put
        chmod +x put; exec httpd -f -p 8000 -h /www
    stop_signal: SIGKILL
    ports: [{published: 8000, target: 8000, mode: ingress}]
    volumes: ["./uploads:/uploads"]
  notes:
    image: notes:test
    pull_policy: never
    command: [sh, -c, "echo start >> /notes/starts; sync -f /notes; exec sleep 3600"]
    stop_signal: SIGKILL
volumes:
  data:
"#;

/// Writes rows and files through the addresses `$@` in turn, and lists those that are acknowledged.
const WRITER: &str = r#"cd "$0"; number=0
while [ ! -e stop ] && [ $number -lt 3000 ]; do
    number=$((number + 1)); address=$1
    if timeout 5 psql -Xq -h $address -U postgres -c "insert into orders values ($number)"
    then echo $number >> rows; else shift; set -- "$@" $address; fi
    if curl -sm 5 "http://$1:8000/cgi-bin/put?$number" | grep -q stored
    then echo $number >> files; fi
    sleep 0.3
done"#;

struct Shop {
    cluster: Cluster,
    dir: PathBuf,
}

impl Shop {
    fn new() -> Result<Option<Self>> {
        let Some(cluster) = cluster_with_drbd(3, 0)? else {
            return Ok(None);
        };
        import_postgres(&cluster, 3)?;
        let rig = cluster.rig()?;
        for host in 1..=3 {
            rig.docker(host, &["create", "--name=base", "busybox:latest", "true"])?.ok()?;
            rig.docker(host, &["commit", "-c", "VOLUME /notes", "base", "notes:test"])?.ok()?;
            rig.flush(host)?;
        }

        let dir = cluster.dir().join("shop");
        fs::create_dir_all(dir.join("uploads"))?;
        fs::write(dir.join("uploads/logo"), "first")?;
        Ok(Some(Self { cluster, dir }))
    }

    /// Runs a command of `compose` through `n3`, with `line` at the top of the file.
    fn compose(&self, line: &str, command: &str) -> Result<Output> {
        let file = self.dir.join("compose.yaml");
        fs::write(&file, format!("{line}{SHOP}"))?;
        ctl(&self.cluster, 2, &format!("compose -f {} {command}", file.display()))
    }

    /// Deploys the project without replication, and with all its data on `n1`.
    fn deploy_on_first_node(&self) -> Result<()> {
        let set = |availability: &str| {
            ["n2", "n3"].iter().try_for_each(|node| {
                let update = format!("node update --availability {availability} {node}");
                ctl(&self.cluster, 2, &update)?.ok().map(drop)
            })
        };
        set("pause")?;
        self.compose("", "up -d")?.ok()?;
        set("active")
    }

    fn start_writer(&self) -> Result<()> {
        let rig = self.cluster.rig()?;
        let detached = format!("({WRITER}) </dev/null >/dev/null 2>&1 &");
        let (dir, addresses) = (self.dir.display().to_string(), [2, 3].map(|n| rig.address(n)));
        rig.client(&["sh", "-c", &detached, &dir, &addresses[0], &addresses[1]])?;
        self.await_writes()
    }

    fn acknowledged(&self, list: &str) -> BTreeSet<String> {
        let text = fs::read_to_string(self.dir.join(list)).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn await_writes(&self) -> Result<()> {
        let counts = || ["rows", "files"].map(|list| self.acknowledged(list).len());
        let [rows, files] = counts();
        self.cluster.wait("new rows and files", SLOW, |_| {
            let [new_rows, new_files] = counts();
            Ok((new_rows > rows + 2 && new_files > files + 2).then_some(()))
        })
    }

    fn replicated_volumes(&self) -> Result<Vec<Value>> {
        let listed = self.cluster.ctl_ok(2, &["volume", "replication", "ls", "--format=json"])?;
        Ok(listed.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    /// Waits until the three volumes could fail over.
    fn await_pairs(&self) -> Result<()> {
        self.cluster.wait("two copies of all volumes", SLOW, |_| {
            let rows = self.replicated_volumes()?;
            let is_ready =
                |row: &Value| row["Status"] == "replicated" && row["Failover"] == "ready";
            ensure!(rows.len() == 3 && rows.iter().all(is_ready), "{rows:?}");
            Ok(Some(()))
        })
    }

    /// Runs a script in the container of a service, wherever it runs now.
    fn run_in(&self, service: &str, script: &str) -> Result<String> {
        let service = format!("shop_{service}");
        let task = self.cluster.wait_running(2, &service, 1, SLOW)?.remove(0);
        let host = self.cluster.index_of(&task.node)? + 1;
        exec(&self.cluster, host, &service, &["sh", "-c", script])
    }

    fn containers_on_first_node(&self) -> Result<Vec<String>> {
        let rig = self.cluster.rig()?;
        let of_service = |name| rig.containers(1, name)?.pop().context("it has no container");
        ["shop_db", "shop_web", "shop_notes"].into_iter().map(of_service).collect()
    }

    fn assert_nothing_is_lost(&self) -> Result<()> {
        let (rows, files) = (self.acknowledged("rows"), self.acknowledged("files"));
        let stored_rows = self.run_in("db", "psql -Atc 'select id from orders'")?;
        let stored_files = self.run_in("web", "cat /uploads/[0-9]*")?;

        for (acknowledged, stored) in [(rows, stored_rows), (files, stored_files)] {
            let stored: BTreeSet<_> = stored.lines().map(str::to_owned).collect();
            let lost: Vec<_> = acknowledged.difference(&stored).collect();
            ensure!(lost.is_empty(), "of {} writes, these are lost: {lost:?}", acknowledged.len());
            println!("all {} acknowledged writes are there", acknowledged.len());
        }
        Ok(())
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        let _ends_with_the_rig = fs::write(self.dir.join("stop"), "");
    }
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_running_project_is_converted_grows_and_survives_its_machine() -> Result<()> {
    let Some(mut shop) = Shop::new()? else {
        return Ok(());
    };
    shop.deploy_on_first_node()?;
    let photo =
        shop.run_in("web", "head -c 20000000 /dev/urandom | tee /uploads/photo | md5sum")?;
    shop.start_writer()?;

    // The plan names each conversion, and the deploy copies most of the data beside the tasks.
    let plan = shop.compose(THE_LINE, "up -d --dry-run")?;
    for volume in ["shop_data", "shop_uploads", "shop_notes.1.image.notes"] {
        let mut named = plan.err.lines().filter(|line| line.contains("becomes replicated"));
        ensure!(named.any(|line| line.contains(volume)), "the plan does not name {volume}");
    }
    shop.compose(THE_LINE, "up -d")?.ok()?;
    shop.await_pairs()?;
    shop.await_writes()?;
    let log = shop.cluster.node(0).logged();
    assert_has(&log, r#"Precopy("shop_data")"#);
    ensure!(!log.contains("discarding what was copied"), "an import has copied everything");
    assert_has(shop.compose(THE_LINE, "up -d")?.err, "up to date");

    // An import that is larger than the volume meets no full disk, and the growth replaces no task.
    let containers = shop.containers_on_first_node()?;
    let kibibytes = shop.run_in("web", "df -kP /uploads | awk 'END {print $2}'")?;
    ensure!(kibibytes.parse::<u64>()? <= 1 << 20, "the volume has {kibibytes} KiB already");
    shop.run_in("web", "dd if=/dev/zero of=/uploads/video bs=1M count=1200 && rm /uploads/video")?;
    shop.await_writes()?;
    assert_eq!(shop.containers_on_first_node()?, containers);

    // Neither `compose sync` nor the loss of the key ends the replication.
    fs::write(shop.dir.join("uploads/logo"), "second")?;
    shop.compose(THE_LINE, &format!("sync {}", shop.dir.join("uploads").display()))?.ok()?;
    assert_has(shop.compose("x-replicated: false", "up -d")?.err, "stays replicated");
    shop.await_pairs()?;
    assert_eq!(shop.containers_on_first_node()?, containers);

    shop.cluster.cut_power(0)?;
    shop.await_writes()?;
    shop.assert_nothing_is_lost()?;
    assert_eq!(shop.run_in("web", "md5sum < /uploads/photo")?, photo);
    assert_eq!(shop.run_in("web", "cat /uploads/logo")?, "second");
    shop.cluster.wait("the third start of notes", SLOW, |_| {
        Ok((shop.run_in("notes", "wc -l < /notes/starts")? == "3").then_some(()))
    })?;

    shop.cluster.power_on(0)?;
    shop.await_pairs()
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_conversion_that_does_not_fit_stops_no_task_and_a_new_project_needs_none() -> Result<()> {
    let Some(shop) = Shop::new()? else {
        return Ok(());
    };
    let rig = shop.cluster.rig()?;
    shop.deploy_on_first_node()?;

    // The disks have 40 GiB, so no copy of this file leaves a fifth of the first one free.
    shop.run_in("web", "fallocate -l 20G /uploads/video")?;
    let web = rig.containers(1, "shop_web")?;
    let refused = shop.compose(THE_LINE, "up -d")?.refused(1)?;
    assert_has(refused, "less than a fifth of the disk of node n1");
    assert_eq!(rig.containers(1, "shop_web")?, web);

    shop.run_in("web", "rm /uploads/video")?;
    shop.compose("", "-p shop down")?.ok()?;
    let deployed = shop.compose(THE_LINE, "-p new up -d")?;
    ensure!(!deployed.err.contains("becomes replicated"), "a new project has no data");
    deployed.ok()?;

    // The initial content has arrived, and the image's volume was replicated before its first
    // start.
    let run = |command| shop.compose(THE_LINE, &format!("-p new exec -T {command}"))?.ok();
    assert_eq!(run("web cat /uploads/logo")?.trim(), "first");
    assert_eq!(run("notes cat /notes/starts")?.trim(), "start");
    let rows = shop.replicated_volumes()?;
    let of_new =
        rows.iter().filter(|row| row["Name"].as_str().is_some_and(|n| n.starts_with("new")));
    assert_eq!(of_new.filter(|row| row["Failover"] == "ready").count(), 3, "{rows:?}");
    Ok(())
}

#[test]
#[ignore = "soak: boots hosts with their own engines"]
fn a_replicated_volume_is_removed_together_with_a_namesake_outside_its_pair() -> Result<()> {
    let Some(shop) = Shop::new()? else {
        return Ok(());
    };
    shop.compose(THE_LINE, "up -d")?.ok()?;
    shop.await_pairs()?;
    shop.compose(THE_LINE, "down")?.ok()?;

    let holders = || {
        let listed = ctl(&shop.cluster, 2, "volume ls --filter name=shop_data --format={{.Node}}");
        anyhow::Ok(listed?.ok()?.lines().map(str::to_owned).collect::<BTreeSet<_>>())
    };
    let pair = holders()?;
    let outsider = (1..=3).find(|host| !pair.contains(&format!("n{host}")));
    let outsider = outsider.context("all nodes have the volume")?;
    shop.cluster.rig()?.docker(outsider, &["volume", "create", "shop_data"])?.ok()?;
    shop.cluster.wait("the namesake", SLOW, |_| Ok((holders()?.len() == 3).then_some(())))?;

    ctl(&shop.cluster, 2, "volume rm --all-nodes shop_data")?.ok()?;

    shop.cluster.wait("the removal", SLOW, |_| Ok(holders()?.is_empty().then_some(())))
}
