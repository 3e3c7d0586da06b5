//! Generated histories of a database whose image changes its `VOLUME`, on a real engine.
//!
//! The test writes files with unique names where the current image keeps its data. The rules:
//!
//! - The task has every file, unless the user has returned to an earlier moment.
//! - After a restore or an undo, it has the files of that moment, and no later ones beside them.
//! - Backups that `backup status` calls `ok` have every file. The oracle asks restic itself.
//!
//! [`timelines`] has the histories of wrong clocks, older disks and lost machines.

mod timelines;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use integration::{Cluster, Output, Rig, program_or_skip, wait_for};
use serde_json::json;

use crate::generator::draw;
use crate::script::{Harm, Player, explore, require};
use crate::seeds;
use crate::site::{MANAGER, SOON};

/// The path of the volume that the compose file names.
const MOUNT: &str = "/srv/db";
const INNER: &str = "/srv/db/data";
const APART: &str = "/var/db";

const START: &str = "deploy inner|inner|outer|apart";

const STEPS: &[&str] = &[
    "deploy inner|outer|apart|plain",
    "deploy inner|outer|apart|plain ; undo",
    "deploy inner|outer|plain ; backup ; undo",
    "down db ; deploy inner|outer|plain ; undo",
    "down db ; up",
    "backup ; write ; restore",
    "backup ; deploy inner|outer|plain ; restore",
    "write ; backup",
    "restore|undo",
];

/// Histories that have shown a fault.
const REGRESSIONS: [&str; 2] = [
    "deploy inner; backup; deploy outer; backup; write; restore",
    "deploy inner; down db; deploy inner; undo",
];

/// Where an image keeps its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layout {
    /// The image's `VOLUME`.
    declared: Option<&'static str>,
    directory: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Image {
    tag: String,
    layout: Layout,
}

/// The paths of files in the container.
type Files = BTreeSet<String>;

/// A state to which the user can return.
#[derive(Debug, Clone)]
struct Moment {
    image: Image,
    files: Files,
}

#[derive(Debug, Clone)]
struct Backup {
    snapshot: String,
    moment: Moment,
}

struct Database {
    cluster: Cluster,
    /// The image in the compose file.
    image: Option<Image>,
    is_up: bool,
    files: Files,
    last_backup: Option<Backup>,
    /// The moment before the last upgrade, while an undo must return to it.
    before_upgrade: Option<Moment>,
    /// Makes the names of files and images unique.
    counter: u32,
}

impl Layout {
    fn parse(word: &str) -> Result<Self> {
        Ok(match word {
            // The first two are those of PostgreSQL 17 and 18.
            "inner" => Self { declared: Some(INNER), directory: INNER },
            "outer" => Self { declared: Some(MOUNT), directory: "/srv/db/18" },
            "apart" => Self { declared: Some(APART), directory: APART },
            "plain" => Self { declared: None, directory: "/srv/db/plain" },
            _ => bail!("there is no layout {word}"),
        })
    }
}

/// Returns the path of the volume that stores a file.
fn volume_of(file: &str) -> &'static str {
    [INNER, APART].into_iter().find(|path| file.starts_with(path)).unwrap_or(MOUNT)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

impl Moment {
    /// Returns whether a return to this moment replaces the volume of a file. It leaves alone a
    /// volume that did not exist yet, and need not include one outside the mount.
    fn replaces(&self, file: &str) -> bool {
        match volume_of(file) {
            MOUNT => true,
            INNER => self.files.iter().any(|earlier| volume_of(earlier) == INNER),
            _ => false,
        }
    }
}

impl Player for Database {
    fn perform(&mut self, words: &[&str]) -> Result<()> {
        match *words {
            ["deploy", layout] => self.upgrade(Layout::parse(layout)?),
            ["up"] if self.image.is_some() && !self.is_up => self.up(),
            ["up"] => Ok(()),
            _ if !self.is_up => Ok(()),
            ["down", "db"] => self.remove_service(),
            ["write"] => self.write(),
            ["backup"] => self.back_up(),
            ["restore"] => self.restore(),
            ["undo"] => self.undo(),
            _ => bail!("there is no such step"),
        }
    }
}

// === impl Database: steps ===

impl Database {
    fn start() -> Result<Self> {
        let mut cluster = Cluster::on_rig(Rig::up(1)?)?;
        cluster.form(1, 0)?;
        let create = ["create", "--name=base", "--network=none", "busybox:latest"];
        cluster.rig()?.docker(1, &create)?.ok()?;

        let database = Self {
            cluster,
            image: None,
            is_up: false,
            files: Files::new(),
            last_backup: None,
            before_upgrade: None,
            counter: 0,
        };
        fs::create_dir(database.target())?;
        let flags = "--cron=@yearly --cluster-state=false";
        database
            .ctl(&format!("backup target add disk {} {flags}", database.target().display()))?
            .ok()?;
        Ok(database)
    }

    fn upgrade(&mut self, layout: Layout) -> Result<()> {
        self.counter += 1;
        let tag = format!("db:{}", self.counter);
        let variable = format!("--change=ENV TAG={tag}");
        let volume = layout.declared.map(|path| format!("--change=VOLUME {path}"));
        let mut commit = vec!["commit", variable.as_str()];
        commit.extend(volume.as_deref());
        commit.extend(["base", tag.as_str()]);
        self.cluster.rig()?.docker(1, &commit)?.ok()?;

        let earlier = self.image.replace(Image { tag, layout });
        self.before_upgrade = earlier.map(|image| Moment { image, files: self.files.clone() });
        self.up()?;
        self.write()
    }

    fn up(&mut self) -> Result<()> {
        self.compose("up -d --pull never")?.ok()?;
        self.is_up = true;
        self.check_unchanged()
    }

    fn remove_service(&mut self) -> Result<()> {
        self.compose("down db")?.ok()?;
        self.is_up = false;
        self.before_upgrade = None;
        Ok(())
    }

    fn write(&mut self) -> Result<()> {
        self.counter += 1;
        let directory = self.now()?.image.layout.directory;
        let file = format!("{directory}/row-{}", self.counter);
        self.exec(&format!("mkdir -p {directory} && echo row > {file}"))?;
        self.files.insert(file);
        Ok(())
    }

    /// A node reports the files of an image's volume with a delay, so the check is repeated.
    fn back_up(&mut self) -> Result<()> {
        let complete = wait_for("backups with every file", SOON, || self.try_backup().map(Some));
        let snapshot = complete.map_err(|error| Harm(format!("{error:#}")))?;
        self.last_backup = Some(Backup { snapshot, moment: self.now()? });
        self.check_unchanged()
    }

    fn restore(&mut self) -> Result<()> {
        let Some(Backup { snapshot, moment }) = self.last_backup.clone() else {
            return Ok(());
        };

        let output = self.ctl(&format!("volume restore --snapshot {snapshot} shop_data"))?;
        if output.code == 1 && self.image.as_ref() != Some(&moment.image) {
            // The cluster may refuse data that another image has written.
            return self.check_unchanged();
        }
        require(output.code == 0, || format!("the restore has failed: {}", output.err))?;

        self.before_upgrade = None;
        let left_alone = self.files.iter().filter(|file| !moment.replaces(file)).cloned().collect();
        self.check_return_to(&moment, left_alone)
    }

    fn undo(&mut self) -> Result<()> {
        let Some(moment) = self.before_upgrade.take() else {
            return Ok(());
        };

        let output = self.compose("rollback --with-data --yes")?;
        require(output.code == 0, || format!("the undo has failed: {}", output.err))?;
        let running = self.exec("echo $TAG")?;
        require(running.trim() == moment.image.tag, || format!("the undo has started {running}"))?;

        self.image = Some(moment.image.clone());
        self.check_return_to(&moment, moment.files.clone())
    }
}

// === impl Database: the oracle ===

impl Database {
    fn check_unchanged(&self) -> Result<()> {
        let found = self.list_files()?;
        require(found == self.files, || format!("the task has {found:?}, not {:?}", self.files))
    }

    /// Checks that the replaced volumes are as at a moment, and that the files `kept` exist too.
    fn check_return_to(&mut self, moment: &Moment, kept: Files) -> Result<()> {
        let found = self.list_files()?;
        let replaced = |files: &Files| -> Files {
            files.iter().filter(|file| moment.replaces(file)).cloned().collect()
        };

        let is_right = replaced(&found) == replaced(&moment.files);
        require(is_right, || format!("the task has {found:?}, not {:?}", moment.files))?;
        let lost: Vec<String> = kept.into_iter().filter(|file| !found.contains(file)).collect();
        require(lost.is_empty(), || format!("the task has lost {lost:?}"))?;

        self.files = found;
        Ok(())
    }

    /// Backs up all that `backup status` lists, and returns the snapshot of the named volume.
    fn try_backup(&self) -> Result<String> {
        let volumes = self.volumes_that_are_ok()?;
        let apart = types::image_volume::name("shop_db", 1, APART);
        if volumes.contains(&apart) {
            self.ctl(&format!("volume backup {apart}"))?.ok()?;
        }
        let snapshot = self.ctl("volume backup shop_data")?.ok()?;

        let mut stored = String::new();
        for volume in self.volumes_that_are_ok()? {
            stored += &self.list_newest_snapshot(&volume)?;
        }
        let names: BTreeSet<&str> = stored.lines().map(file_name).collect();
        let missing: Vec<&String> =
            self.files.iter().filter(|file| !names.contains(file_name(file))).collect();
        ensure!(missing.is_empty(), "the backups are ok, but lack {missing:?}");
        Ok(snapshot.trim().to_owned())
    }

    /// Returns the volumes in `backup status`, and fails if one of them is not `ok`.
    fn volumes_that_are_ok(&self) -> Result<Vec<String>> {
        let args = ["backup", "status", "--format={{.Volume}}={{.Status}}"];
        let status = self.cluster.ctl(MANAGER, &args)?.ok()?;
        let rows = status.lines().filter(|row| row.starts_with("shop_"));
        let volumes: Option<Vec<String>> =
            rows.map(|row| row.strip_suffix("=ok").map(str::to_owned)).collect();
        volumes.with_context(|| format!("not all backups are ok: {status}"))
    }

    fn list_newest_snapshot(&self, volume: &str) -> Result<String> {
        let args = ["backup", "target", "password", "disk", "--volume", volume];
        let password = self.cluster.ctl_ok(MANAGER, &args)?;
        let listed = Command::new("timeout")
            .args(["60", "restic", "--no-cache", "--no-lock", "ls", "latest"])
            .env("RESTIC_REPOSITORY", self.target().join("volumes").join(volume))
            .env("RESTIC_PASSWORD", password.trim())
            .output()?;
        ensure!(listed.status.success(), "{listed:?}");
        Ok(String::from_utf8(listed.stdout)?)
    }

    fn list_files(&self) -> Result<Files> {
        let listed =
            self.exec(&format!("mkdir -p {APART}; find {MOUNT} {APART} -type f -size +0"))?;
        Ok(listed.lines().map(str::to_owned).collect())
    }

    fn now(&self) -> Result<Moment> {
        let image = self.image.clone().context("nothing is deployed")?;
        Ok(Moment { image, files: self.files.clone() })
    }
}

// === impl Database: commands ===

impl Database {
    fn target(&self) -> PathBuf {
        self.cluster.dir().join("target")
    }

    fn ctl(&self, line: &str) -> Result<Output> {
        let output = self.cluster.ctl(MANAGER, &line.split(' ').collect::<Vec<_>>())?;
        print!("$ swarmctl {line}\n{}", output.err);
        Ok(output)
    }

    /// The second service keeps the project and its releases through `down db`.
    fn compose(&self, line: &str) -> Result<Output> {
        let service = |image: &str| {
            json!({
                "image": image,
                "command": "sleep 9999",
                "stop_signal": "SIGKILL",
                "deploy": {
                    "update_config": {"monitor": "1ms"},
                    "rollback_config": {"monitor": "1ms"},
                },
            })
        };
        let mut file = json!({
            "x-backup": "disk",
            "services": {"db": service(&self.now()?.image.tag), "web": service("busybox:latest")},
            "volumes": {"data": {}},
        });
        file["services"]["db"]["volumes"] = json!([format!("data:{MOUNT}")]);

        let path = self.cluster.dir().join("compose.yaml");
        fs::write(&path, file.to_string())?;
        self.ctl(&format!("compose -p shop -f {} {line}", path.display()))
    }

    /// Runs a script in the database's task, as soon as there is one.
    fn exec(&self, script: &str) -> Result<String> {
        self.cluster.wait("the database", SOON, |cluster| {
            cluster.ctl(MANAGER, &["exec", "shop_db", "sh", "-c", script])?.ok().map(Some)
        })
    }
}

fn can_run() -> Result<bool> {
    Ok(program_or_skip("restic")?.is_some()
        && test_skip::require(Rig::missing().is_none(), "needs a machine for the rig"))
}

#[test]
#[ignore = "soak: boots a host and runs restic for each history"]
fn backups_that_are_ok_have_every_file_and_restores_and_undos_return_to_them() -> Result<()> {
    if !can_run()? {
        return Ok(());
    }
    explore(seeds("0..3")?.map(|seed| draw(seed, START, STEPS, 3)), Database::start)
}

#[test]
#[ignore = "soak: boots a host and runs restic for each history"]
fn histories_of_image_volumes_that_once_failed_lose_no_file() -> Result<()> {
    if !can_run()? {
        return Ok(());
    }
    explore(REGRESSIONS.map(str::to_owned), Database::start)
}
