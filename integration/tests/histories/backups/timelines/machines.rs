//! The hosts of a history, and what can happen to them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Faketime, Output, Rig, Role};
use serde_json::json;

use super::Rows;
use super::stores::Store;

const HOSTS: usize = 3;
const SLOW: Duration = Duration::from_secs(240);

/// How long the cluster may take to notice a setback.
const NOTICE_TIME: Duration = Duration::from_secs(90);

/// How the hosts form a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// A manager without tasks, and two workers that take over from each other.
    Workers,
    /// One machine, whose disk has the cluster state too. The others wait for its kit.
    Alone,
}

pub(super) struct Machines {
    cluster: Cluster,
    layout: Layout,
    store: &'static Store,
    manager: usize,
    /// The node that has the volume.
    holder: usize,
}

// === impl Machines: setting up ===

impl Machines {
    pub(super) fn start(layout: Layout, store: &'static Store) -> Result<Self> {
        let cluster = Cluster::on_rig(Rig::up_with_disks(HOSTS)?)?;
        let mut machines = Self { cluster, layout, store, manager: 0, holder: 0 };
        if store.is_database {
            machines.import_databases()?;
        }

        machines.add_node(&["init"])?;
        if layout == Layout::Workers {
            machines.ctl("node update --availability=drain n1")?.ok()?;
            machines.holder = machines.add_worker()?;
        }

        fs::create_dir(machines.path("target"))?;
        let target = machines.path("target").display().to_string();
        machines.ctl(&format!("backup target add disk {target} --cron=@yearly"))?.ok()?;
        machines.ctl(&format!("backup kit {}", machines.path("kit").display()))?.ok()?;
        machines.deploy("@yearly")?;
        machines.select()?;

        if layout == Layout::Workers {
            machines.add_worker()?;
        }
        machines.await_backup_status("ok")?;
        machines.ctl("cluster backup --target disk")?.ok()?;
        Ok(machines)
    }

    fn import_databases(&self) -> Result<()> {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/rig/database-images.sh");
        let built = Command::new(script).output()?;
        ensure!(built.status.success(), "{built:?}");

        let file = format!("{}/old.tar", String::from_utf8(built.stdout)?.trim());
        for host in 1..=HOSTS {
            self.cluster.rig()?.docker(host, &["import", &file, "databases:old"])?.ok()?;
            self.cluster.rig()?.flush(host)?;
        }
        Ok(())
    }

    fn add_node(&mut self, verb: &[&str]) -> Result<usize> {
        let node = self.cluster.add(&[]);
        Faketime::find().context("no faketime")?.set(&mut self.cluster, node, "+0")?;
        self.cluster.start(node, verb)?;
        self.cluster.ready(node).map(|_| node)
    }

    fn add_worker(&mut self) -> Result<usize> {
        let token = self.cluster.token(self.manager, Role::Worker)?;
        let seed = self.cluster.node(self.manager).endpoint();
        self.add_node(&["join", "--token", &token, &seed])
    }

    fn deploy(&self, cron: &str) -> Result<()> {
        let mut service = json!({
            "image": "busybox:latest",
            "command": ["sh", "-ec", self.store.server],
            "stop_signal": "SIGKILL",
            "restart": "always",
            "volumes": ["data:/data"],
            "deploy": {"update_config": {"monitor": "1ms"}},
        });
        if self.store.is_database {
            service["image"] = "databases:old".into();
            service["user"] = "postgres".into();
        }
        let backup = json!({"to": "disk", "cron": cron, "keep": {"last": 1}, "max-pause": "2m"});
        let file = json!({"services": {"db": service}, "volumes": {"data": {"x-backup": backup}}});

        let path = self.path("compose.yaml");
        fs::write(&path, file.to_string())?;
        let up = format!("compose -p shop -f {} up -d --pull never", path.display());
        self.ctl(&up)?.ok().map(drop)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }
}

// === impl Machines: commands ===

impl Machines {
    /// Runs `swarmctl` with a longer time limit than usual.
    pub(super) fn ctl(&self, line: &str) -> Result<Output> {
        let swarmctl = self.cluster.ctl_command(self.manager, &line.split(' ').collect::<Vec<_>>());
        let done = Command::new("timeout")
            .arg(SLOW.as_secs().to_string())
            .arg(swarmctl.get_program())
            .args(swarmctl.get_args())
            .output()?;

        let out = String::from_utf8(done.stdout)?;
        let err = String::from_utf8(done.stderr)?;
        print!("$ swarmctl {line}\n{out}{err}");
        Ok(Output { code: done.status.code().unwrap_or(-1), out, err })
    }

    /// Runs a script in the database's task, until it succeeds.
    fn exec(&self, script: &str) -> Result<String> {
        self.cluster.wait("the database", SLOW, |cluster| {
            cluster.ctl(self.manager, &["exec", "shop_db", "sh", "-c", script])?.ok().map(Some)
        })
    }

    pub(super) fn insert(&self, row: u32) -> Result<()> {
        self.exec(&self.store.insert.replace("ROW", &row.to_string())).map(drop)
    }

    pub(super) fn select(&self) -> Result<Rows> {
        self.exec(self.store.select)?.lines().map(|row| Ok(row.parse()?)).collect()
    }

    pub(super) fn back_up(&self) -> Result<String> {
        Ok(self.ctl("volume backup shop_data")?.ok()?.trim().to_owned())
    }

    /// Lets the schedule take a backup, and apply the retention.
    pub(super) fn await_scheduled_backup(&self) -> Result<String> {
        self.await_idle()?;
        let before = self.last_snapshot()?;
        self.deploy("* * * * *")?;
        self.cluster.wait("a scheduled backup", SLOW, |_| {
            Ok((self.last_snapshot()? != before).then_some(()))
        })?;

        self.deploy("@yearly")?;
        self.await_idle()?;
        self.last_snapshot()
    }

    fn last_snapshot(&self) -> Result<String> {
        let listed = self.cluster.ctl_ok(self.manager, &["backup", "ls", "-q", "shop_data"])?;
        Ok(listed.lines().next().context("no snapshot")?.to_owned())
    }

    fn await_idle(&self) -> Result<()> {
        self.cluster.wait("the backups to end", SLOW, |cluster| {
            let states = cluster.ctl_ok(self.manager, &["backup", "ps", "--format={{.State}}"])?;
            Ok(states.lines().all(|state| ["done", "failed"].contains(&state)).then_some(()))
        })
    }

    pub(super) fn backup_status(&self) -> Result<String> {
        let args = ["backup", "status", "--format={{.Volume}}={{.Status}}"];
        let listed = self.cluster.ctl_ok(self.manager, &args)?;
        let status = listed.lines().find_map(|row| row.strip_prefix("shop_data="));
        Ok(status.context("the volume has no backups")?.to_owned())
    }

    fn await_backup_status(&self, wanted: &str) -> Result<()> {
        self.cluster.wait(wanted, SLOW, |_| Ok((self.backup_status()? == wanted).then_some(())))
    }

    /// Waits for a problem, and returns all that `alert ls` says about it.
    pub(super) fn await_problem(&self, kind: &str) -> Result<String> {
        self.cluster.wait(kind, NOTICE_TIME, |cluster| {
            let listed = cluster.ctl_ok(self.manager, &["alert", "ls", "--format=json"])?;
            Ok(listed.lines().find(|row| row.contains(kind)).map(str::to_owned))
        })
    }
}

// === impl Machines: faults ===

impl Machines {
    pub(super) fn set_clock(&self, offset: &str) -> Result<()> {
        self.cluster.set_clock_offset(self.holder, offset)?;

        // libfaketime reads the offset once a second.
        let read_at = Instant::now() + Duration::from_secs(2);
        self.cluster.wait("the new time", SLOW, |_| Ok((Instant::now() >= read_at).then_some(())))
    }

    pub(super) fn cut_power(&mut self) -> Result<()> {
        self.await_idle()?;
        self.cluster.cut_power(self.holder)?;
        self.cluster.power_on(self.holder)
    }

    fn disk(&self) -> Result<PathBuf> {
        Ok(self.cluster.rig()?.engine_dir(self.holder + 1)?.with_file_name("own-disk.img"))
    }

    /// Takes a snapshot of the holder's disk, as a provider does.
    pub(super) fn save_disk(&self) -> Result<()> {
        self.await_idle()?;
        let disk = self.disk()?;
        let rig = self.cluster.rig()?;

        rig.on(self.holder + 1, &["fsfreeze", "--freeze", "/var/lib/docker"])?;
        let copied = Command::new("cp").arg(&disk).arg(disk.with_extension("saved")).status();
        rig.on(self.holder + 1, &["fsfreeze", "--unfreeze", "/var/lib/docker"])?;
        ensure!(copied?.success(), "cannot copy {}", disk.display());
        Ok(())
    }

    pub(super) fn revert_disk(&mut self) -> Result<()> {
        self.await_idle()?;
        let disk = self.disk()?;
        self.cluster.cut_power(self.holder)?;
        self.cluster.wait("the disk to be detached", SLOW, |_| {
            let devices = Command::new("losetup").arg("--associated").arg(&disk).output()?;
            Ok(devices.stdout.is_empty().then_some(()))
        })?;

        fs::rename(disk.with_extension("saved"), disk)?;
        self.cluster.power_on(self.holder)
    }

    /// Deletes the files under the running program, and restarts it.
    pub(super) fn wipe(&self) -> Result<()> {
        self.on_holder("rm -rf /var/lib/docker/volumes/shop_data/_data/*")?;
        self.ctl("service update --force --quiet --no-resolve-image shop_db")?.ok().map(drop)
    }

    pub(super) fn damage_record(&self) -> Result<()> {
        self.on_holder("echo 1 2 > /var/lib/docker/volumes/shop_data/swarmd-history")
    }

    fn on_holder(&self, script: &str) -> Result<()> {
        self.cluster.rig()?.on(self.holder + 1, &["sh", "-c", script]).map(drop)
    }

    /// Loses the holder. Returns the command that recovers its volume, unless no host is left.
    pub(super) fn lose(&mut self) -> Result<Option<String>> {
        let lost = self.holder;
        if self.layout == Layout::Workers {
            self.cluster.cut_power(lost)?;
            self.await_node(lost, "Down")?;
            return Ok(Some(format!("node recover --yes {}", self.cluster.node(lost).name)));
        }
        if lost + 1 == HOSTS {
            return Ok(None);
        }

        // The last backup of the cluster state may lack the latest steps.
        self.cluster.cut_power(lost)?;
        self.manager = self.add_node(&["restore", &self.path("kit").display().to_string()])?;
        Ok(Some("cluster recover --yes".to_owned()))
    }

    /// A lost worker returns, so that it can take over again.
    pub(super) fn after_recovery(&mut self) -> Result<()> {
        let lost = self.holder;
        if self.layout == Layout::Alone {
            self.holder = self.manager;
            return self.ctl("cluster backup --target disk")?.ok().map(drop);
        }

        self.holder = if lost == 1 { 2 } else { 1 };
        self.cluster.power_on(lost)?;
        self.await_node(lost, "Ready")
    }

    /// Switches the restored cluster off, and its original on.
    pub(super) fn return_to_first_machine(&mut self) -> Result<()> {
        self.await_idle()?;
        self.cluster.cut_power(self.holder)?;

        (self.manager, self.holder) = (0, 0);
        self.cluster.power_on(self.holder)
    }

    /// Loses the only machine, and restores a selected snapshot of the cluster state on the next
    /// host. Returns why the restore has failed without that selection.
    pub(super) fn restore_state_by_choice(&mut self, snapshot: &str) -> Result<String> {
        self.await_idle()?;
        self.cluster.cut_power(self.holder)?;

        let kit = self.path("kit").display().to_string();
        let node = self.cluster.add(&[]);
        let refusal = self.cluster.swarmd(node, &["restore", "--dry-run", &kit])?.refused(1)?;

        self.cluster.start(node, &["restore", "--snapshot", snapshot, &kit])?;
        self.cluster.ready(node)?;
        (self.manager, self.holder) = (node, node);
        Ok(refusal)
    }

    fn await_node(&self, node: usize, status: &str) -> Result<()> {
        self.cluster.wait(status, SLOW, |cluster| {
            Ok((cluster.row(self.manager, node)?.status == status).then_some(()))
        })
    }
}
