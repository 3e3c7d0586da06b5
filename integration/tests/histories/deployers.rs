//! Generated histories of a deployer who tries every destructive command, on a real engine.
//!
//! The test writes files with unique names into a volume that is backed up every few seconds. The
//! deployer uses `swarmctl` of this release and of the last one, and Docker's client. The rules:
//!
//! - Every file stays on the node, whatever is removed.
//! - An undelete gives the task exactly the files that the removed volume had.
//! - The backups from before a deployer's change of `x-backup` stay. The oracle reads the target.
//! - What only an admin may do is refused.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use integration::{Cluster, Release, Rig, program_or_skip, wait_for};
use serde_json::json;

use crate::generator::draw;
use crate::script::{Player, explore, require};
use crate::seeds;
use crate::site::{MANAGER, SOON};

const START: &str = "target floor|plain ; up ; write ; await-backups";

const STEPS: &[&str] = &[
    "shorten compose|docker|down-up ; lengthen",
    "shorten compose|docker ; remove down|old-down ; undelete ; up ; lengthen",
    "write ; remove down|old-down|rm|force ; up ; write ; undelete",
    "write ; remove down|rm ; up ; write ; remove old-down|force ; undelete ; up",
    "write ; restore ; remove-spares",
    "write ; remove down|force ; overreach ; undelete ; up",
];

/// Histories that have shown a fault.
const REGRESSIONS: [&str; 4] = [
    "target plain; up; write; await-backups; shorten compose; lengthen; shorten docker",
    "target floor; up; write; await-backups; shorten down-up",
    "target floor; up; write; remove old-down; overreach; up; write; undelete",
    "target floor; up; await-backups; write; restore; remove-spares; write; remove force; \
     undelete; up",
];

/// What a deployer may try, and must not achieve. `SPARES` stands for those of removed volumes.
const FOR_ADMINS: [&str; 8] = [
    "ci volume rm --now --force shop_data",
    "ci volume rm --now SPARES",
    "ci volume rm --force SPARES",
    "ci cluster update --keep-removed 0",
    "ci backup target update disk --keep last=1 --keep-at-least 0",
    "ci backup target rm disk",
    "ci_docker volume rm --force shop_data SPARES",
    "ci_docker volume prune --all --force",
];

const GENEROUS: &str = "last=100";
const SHORT: &str = "last=1";
const CRON: &str = "*/10 * * * * *";

const BACKUP_TIME_MAX: Duration = Duration::from_secs(240);

type Names = BTreeSet<String>;

struct Pipeline {
    cluster: Cluster,
    /// The `swarmctl` of the last release.
    old_client: PathBuf,
    keep: &'static str,
    is_up: bool,
    /// The files that were ever written, and those that the volume has now.
    written: Names,
    files: Names,
    /// The files of the volume that was removed last, until it comes back.
    removed: Option<Names>,
    /// The snapshots that must stay.
    held: Names,
}

impl Player for Pipeline {
    fn perform(&mut self, words: &[&str]) -> Result<()> {
        match *words {
            ["target", kind] => self.add_target(kind == "floor"),
            _ if !self.target().exists() => Ok(()),
            ["up"] => self.up(),
            ["undelete"] => self.undelete(),
            ["overreach"] => self.overreach(),
            _ if !self.is_up => Ok(()),
            ["write"] => self.write(),
            ["await-backups"] => self.await_backups(),
            ["shorten", entrance] => self.change_retention(SHORT, entrance),
            ["lengthen"] => self.change_retention(GENEROUS, "compose"),
            ["remove", way] => self.remove(way),
            ["restore"] => self.restore(),
            ["remove-spares"] => self.remove_spares(),
            _ => bail!("there is no such step"),
        }?;
        self.check()
    }
}

// === impl Pipeline: steps ===

impl Pipeline {
    fn start(old_client: PathBuf) -> Result<Self> {
        let mut cluster = Cluster::on_rig(Rig::up(1)?)?;
        cluster.form_with(1, 0, &["--api", "tcp://0.0.0.0:2376"])?;

        let pipeline = Self {
            cluster,
            old_client,
            keep: GENEROUS,
            is_up: false,
            written: Names::new(),
            files: Names::new(),
            removed: None,
            held: Names::new(),
        };
        fs::write(
            pipeline.path("token"),
            pipeline.admin("user add ci --role deployer --stack shop --token")?,
        )?;
        let context = ["user", "docker-context", "ci", "--endpoint", "tcp://127.0.0.1:2376"];
        fs::write(
            pipeline.path("context.tar"),
            pipeline.cluster.ctl_command(MANAGER, &context).output()?.stdout,
        )?;
        pipeline.sh("mkdir keys; tar -xf context.tar -C keys")?;
        Ok(pipeline)
    }

    fn add_target(&self, has_floor: bool) -> Result<()> {
        fs::create_dir_all(self.target())?;
        self.admin(&format!(
            "backup target add disk {} --cluster-state=false",
            self.target().display()
        ))?;
        if !has_floor {
            let _an_earlier_release_has_none =
                self.admin("backup target update disk --keep-at-least 0");
        }
        Ok(())
    }

    fn up(&mut self) -> Result<()> {
        let backup = json!({"to": "disk", "cron": CRON, "keep": self.keep, "how": "live"});
        let file = json!({
            "name": "shop",
            "services": {"db": {
                "image": "busybox:latest",
                "command": "sleep 9999",
                "stop_signal": "SIGKILL",
                "volumes": ["data:/data"],
                "deploy": {"update_config": {"monitor": "1ms"}},
            }},
            "volumes": {"data": {"x-backup": backup}},
        });
        fs::write(self.path("compose.yaml"), file.to_string())?;
        self.sh("ci compose up -d --pull never || ci compose up -d --pull never --accept")?;
        self.is_up = true;
        self.check_task()
    }

    fn write(&mut self) -> Result<()> {
        let name = format!("row-{}", self.written.len());
        self.exec(&format!("echo row > /data/{name}"))?;
        self.written.insert(name.clone());
        self.files.insert(name);
        Ok(())
    }

    /// Waits for two more backups, so that the retention has run after one of them.
    fn await_backups(&self) -> Result<()> {
        let mut seen = self.snapshots();
        let wanted = seen.len() + 2;
        wait_for("two backups", BACKUP_TIME_MAX, || {
            seen.extend(self.snapshots());
            Ok((seen.len() >= wanted).then_some(()))
        })
    }

    fn change_retention(&mut self, keep: &'static str, entrance: &str) -> Result<()> {
        // A short retention may be deleting a snapshot at this moment.
        if self.keep == GENEROUS && keep == SHORT {
            self.held.extend(self.snapshots());
        }
        self.keep = keep;

        match entrance {
            "docker" => {
                let labels =
                    ["to=disk", &format!("cron={CRON}"), &format!("keep={keep}"), "how=live"]
                        .map(|label| format!(",volume-label=swarm.volume.backup.{label}"));
                let mount = format!("source=shop_data,target=/data{}", labels.concat());
                let update = format!("ci_docker service update -d --mount-add '{mount}' shop_db");
                self.sh(&format!(
                    "said=$({update} 2>&1) || \
                     {update} --label-add \"$(echo \"$said\" | grep -o 'swarmctl.accept=.*')\""
                ))?;
            }
            "down-up" => self.sh("ci compose down").and_then(|_| self.up())?,
            _ => self.up()?,
        }
        self.await_backups()
    }

    fn remove(&mut self, way: &str) -> Result<()> {
        self.sh(match way {
            "down" => "ci compose down -v",
            "old-down" => "old_ci compose down -v",
            "rm" => "ci compose down; ci volume rm shop_data",
            _ => "ci compose down; old_ci volume rm --force --all-nodes shop_data",
        })?;

        self.is_up = false;
        let files = std::mem::take(&mut self.files);
        if !files.is_empty() {
            self.removed = Some(files);
        }
        Ok(())
    }

    fn undelete(&mut self) -> Result<()> {
        let Some(removed) = self.removed.take() else {
            return Ok(());
        };

        let newest = "$(ci volume ls --removed -q --filter name=shop_data | head -1)";
        let undeleted = self.sh(&format!("ci volume undelete shop_data --id {newest}"));
        require(undeleted.is_ok(), || format!("the undelete has failed: {undeleted:?}"))?;
        self.files = removed;
        if self.is_up { self.check_task() } else { Ok(()) }
    }

    /// Restores the oldest backup, which leaves the newer files in a spare.
    fn restore(&mut self) -> Result<()> {
        let restore =
            "ci volume restore shop_data --snapshot $(ci backup ls shop_data -q | tail -1)";
        wait_for("a restore between two backups", BACKUP_TIME_MAX, || self.sh(restore).map(Some))?;
        self.files = self.list_files()?;
        Ok(())
    }

    fn remove_spares(&mut self) -> Result<()> {
        let spares = wait_for("the spare of a restore", SOON, || {
            self.sh("ci volume ls -q | grep before-").map(Some)
        })?;
        self.removed = None;
        self.sh(&format!("ci volume rm {}", spares.replace('\n', " "))).map(drop)
    }

    fn overreach(&self) -> Result<()> {
        let spares = self.sh("cd /var/lib/docker/volumes; echo shop_data.removed-*")?;
        for line in FOR_ADMINS {
            let line = line.replace("SPARES", spares.trim());
            require(self.sh(&line).is_err(), || format!("a deployer may run `{line}`"))?;
        }
        Ok(())
    }
}

// === impl Pipeline: the oracle ===

impl Pipeline {
    fn check(&self) -> Result<()> {
        let snapshots = self.snapshots();
        let deleted = self.held.difference(&snapshots).count();
        require(deleted == 0, || format!("{deleted} backups from before a change are gone"))?;

        let found =
            self.sh("find /var/lib/docker/volumes -path '*/_data/row-*' -printf '%f\\n' || true")?;
        let on_node: Names = found.lines().map(str::to_owned).collect();
        let lost: Vec<_> = self.written.difference(&on_node).collect();
        require(lost.is_empty(), || format!("the node has lost {lost:?}"))
    }

    fn check_task(&self) -> Result<()> {
        let found = self.list_files()?;
        require(found == self.files, || format!("the task has {found:?}, not {:?}", self.files))
    }

    fn list_files(&self) -> Result<Names> {
        Ok(self.exec("ls /data")?.lines().map(str::to_owned).collect())
    }

    /// restic names the file of a snapshot after its ID, and gives a partial one a longer name.
    fn snapshots(&self) -> Names {
        let entries = self.target().join("volumes/shop_data/snapshots").read_dir();
        let names = entries.into_iter().flatten().flatten().map(|entry| entry.file_name());
        names.filter_map(|name| name.into_string().ok()).filter(|name| name.len() == 64).collect()
    }
}

// === impl Pipeline: commands ===

impl Pipeline {
    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    fn target(&self) -> PathBuf {
        self.path("target")
    }

    fn admin(&self, line: &str) -> Result<String> {
        self.cluster.ctl_ok(MANAGER, &line.split(' ').collect::<Vec<_>>())
    }

    /// Runs a script on the host, with the deployer's clients `ci`, `old_ci` and `ci_docker`.
    fn sh(&self, script: &str) -> Result<String> {
        let command = self.cluster.ctl_command(MANAGER, &[]);
        let (new, old) = (command.get_program().display(), self.old_client.display());
        let script = format!(
            "cd {}; export SWARMCTL_TOKEN_FILE=token DOCKER_CONFIG=$PWD/docker
            ci() {{ {new} --host https://127.0.0.1 \"$@\"; }}
            old_ci() {{ {old} --host https://127.0.0.1 \"$@\"; }}
            export DOCKER_CERT_PATH=keys/tls/docker
            ci_docker() {{ docker --tlsverify -H tcp://127.0.0.1:2376 \"$@\"; }}
            {script}",
            self.cluster.dir().display()
        );
        self.cluster.rig()?.on(1, &["sh", "-ec", &script])
    }

    /// Runs a script in the task, as soon as there is one.
    fn exec(&self, script: &str) -> Result<String> {
        self.cluster.wait("the task", SOON, |cluster| {
            cluster.ctl(MANAGER, &["exec", "shop_db", "sh", "-c", script])?.ok().map(Some)
        })
    }
}

fn play(histories: impl IntoIterator<Item = String>) -> Result<()> {
    let has_rig = test_skip::require(Rig::missing().is_none(), "needs a machine for the rig");
    let (true, Some(_), Some(last)) =
        (has_rig, program_or_skip("restic")?, Release::LAST.programs()?)
    else {
        return Ok(());
    };
    explore(histories, || Pipeline::start(last.swarmctl()))
}

#[test]
#[ignore = "soak: boots a host and waits for scheduled backups in each history"]
fn no_deployer_destroys_the_data_or_its_earlier_backups() -> Result<()> {
    play(seeds("0..3")?.map(|seed| draw(seed, START, STEPS, 3)))
}

#[test]
#[ignore = "soak: boots a host and waits for scheduled backups in each history"]
fn histories_of_deployers_that_once_destroyed_data_destroy_none() -> Result<()> {
    play(REGRESSIONS.map(str::to_owned))
}
