//! A cluster with the project `shop`, and the commands that its users run.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::{Binaries, Cluster, Output, TaskRow};
use serde_json::json;
use tempfile::TempDir;

use crate::history::{Command, Entrance};
use crate::project::Project;

pub(crate) const MANAGER: usize = 0;

/// The limit for waits that no fault of a release prolongs.
pub(crate) const SOON: Duration = Duration::from_secs(120);

pub(crate) struct Site {
    pub cluster: Cluster,
    pub project: Project,
    pub account: String,
    /// The commands so far, with their output.
    pub transcript: String,
    /// How long a release may take.
    pub patience: Duration,
    pub has_workers: bool,
    /// The images that real engines have been given.
    pub tagged_images: BTreeSet<String>,
    /// The home directories. They are not with the cluster's files, because a host path in
    /// `/dev/shm` would not count as data.
    homes: TempDir,
}

impl Site {
    pub(crate) fn start(
        mut cluster: Cluster,
        programs: &Binaries,
        patience: Duration,
    ) -> Result<Self> {
        cluster.install(programs);
        cluster.form(1, 0)?;

        // On an overloaded machine, the only node must not count as down.
        cluster.ctl_ok(MANAGER, &["cluster", "update", "--dispatcher-heartbeat=1m"])?;

        Ok(Self {
            cluster,
            project: Project::new(),
            account: "ann".to_owned(),
            transcript: String::new(),
            patience,
            has_workers: false,
            tagged_images: BTreeSet::new(),
            homes: tempfile::tempdir()?,
        })
    }

    pub(crate) fn add_workers(&mut self) -> Result<()> {
        self.has_workers = true;
        if !self.has_engines() {
            self.swarmctl("cluster update --dispatcher-heartbeat=3s")?.ok()?;
        }
        self.swarmctl("node update --availability=drain n1")?.ok()?;

        for _ in 0..2 {
            let worker = self.cluster.join(MANAGER, integration::Role::Worker, &[])?;
            self.wait_for_status(worker, "Ready")?;
        }
        Ok(())
    }

    pub(crate) fn add_managers(&mut self) -> Result<()> {
        for _ in 0..2 {
            let manager = self.cluster.join(MANAGER, integration::Role::Manager, &[])?;
            self.wait_for_status(manager, "Ready")?;
            let name = self.cluster.node(manager).name.clone();
            self.swarmctl(&format!("node update --availability=drain {name}"))?.ok()?;
        }
        self.cluster.wait_voters(MANAGER, 3)
    }

    pub(crate) fn change_leader(&mut self) -> Result<()> {
        if self.cluster.voters(MANAGER)? > 1 {
            self.swarmctl("cluster transfer-leadership")?.ok()?;
        }
        Ok(())
    }

    pub(crate) fn reboot(&mut self, node: usize) -> Result<()> {
        // The programs of earlier releases cannot reboot nodes.
        if self.cluster.ctl(MANAGER, &["node", "reboot", "--help"])?.code != 0 {
            return Ok(());
        }
        self.cluster.allow_reboots(MANAGER, node)?;

        let name = self.cluster.node(node).name.clone();
        let output = self.cluster.reboot(MANAGER, &["--allow-downtime", &name])?;
        self.transcript.extend(["$ node reboot\n", &output.out, &output.err]);
        if !output.err.contains("would move without its data") {
            output.ok()?;
        }
        Ok(())
    }

    pub(crate) fn ensure_backup_target(&self) -> Result<()> {
        let dir = self.homes.path().join("offsite");
        if !dir.exists() {
            fs::create_dir(&dir)?;
            let location = dir.display().to_string();
            let args = ["backup", "target", "add", "--cluster-state=false", "offsite", &location];
            self.cluster.ctl_ok(MANAGER, &args)?;
        }
        Ok(())
    }

    pub(crate) fn wait_for_status(&self, node: usize, status: &str) -> Result<()> {
        self.cluster.wait(status, SOON, |cluster| {
            Ok((cluster.row(MANAGER, node)?.status == status).then_some(()))
        })
    }

    /// Runs a command, which the cluster may refuse.
    pub(crate) fn execute(&mut self, command: Command) -> Result<Output> {
        let timeout = format!("--wait-timeout {}", self.patience.as_secs());
        let up = format!("up -d --pull never --remove-orphans {timeout}");
        let name_of = |role| self.project.name_of(role);

        let line = match command {
            Command::Deploy(Entrance::Stack) if self.project.has_only_named_volumes() => {
                format!("stack deploy --prune --no-resolve-image {timeout}s shop")
            }
            Command::Deploy(Entrance::Up | Entrance::Stack) => format!("compose {up}"),
            Command::Deploy(Entrance::UpWithProfile) => format!("compose --profile tools {up}"),
            Command::Deploy(Entrance::UpWithoutRollback) => format!("compose {up} --no-rollback"),
            Command::Rollback { release: None } => format!("compose rollback {timeout}"),
            Command::Rollback { release: Some(number) } => {
                format!("compose rollback {timeout} {number}")
            }
            Command::RollBackService(role) => format!("service rollback -d shop_{}", name_of(role)),
            Command::Restart(role) => {
                format!("service update -d --force --no-resolve-image shop_{}", name_of(role))
            }
            Command::Rescale(role) => {
                let service = format!("shop_{}", name_of(role));
                self.remove_replicas(&service)?;
                format!("service scale -d {service}=1")
            }
            Command::RunOnce(role) => {
                format!(
                    "compose run -d --no-deps --pull never -l sim.run-ms=1 {} true",
                    name_of(role)
                )
            }
            Command::Down => "compose --profile tools down --remove-orphans".to_owned(),
            Command::PanelUpdate(role) => return self.update_from_panel(&name_of(role)),
        };
        self.swarmctl(&line)
    }

    /// Runs `swarmctl` as a user who accepts every harm that a refusal names.
    pub(crate) fn swarmctl(&mut self, line: &str) -> Result<Output> {
        let output = self.run_in_checkout(line)?;
        if output.code == 1 && output.err.contains("add --accept") && !line.contains(" run ") {
            return self.run_in_checkout(&format!("{line} --accept"));
        }
        Ok(output)
    }

    /// Runs `swarmctl` in the current account's checkout, which gets the current file.
    fn run_in_checkout(&mut self, line: &str) -> Result<Output> {
        let home = self.homes.path().join(&self.account);
        let checkout = home.join("shop");
        fs::create_dir_all(&checkout)?;
        let file = if self.has_engines() {
            self.file_for_engines()?
        } else {
            self.project.to_compose_file()
        };
        fs::write(checkout.join("compose.yaml"), file)?;

        // Not every command has a timeout of its own.
        let args: Vec<&str> = line.split(' ').collect();
        let swarmctl = self.cluster.ctl_command(MANAGER, &args);
        let finished = std::process::Command::new("timeout")
            .arg((2 * self.patience).as_secs().to_string())
            .arg(swarmctl.get_program())
            .args(swarmctl.get_args())
            .current_dir(&checkout)
            .env("PWD", &checkout)
            .env("HOME", &home)
            .output()?;

        let code = finished.status.code().context("swarmctl was killed")?;
        let out = String::from_utf8(finished.stdout)?;
        let err = String::from_utf8(finished.stderr)?;
        anyhow::ensure!(matches!(code, 0 | 1 | 3 | 124), "`{line}` has exit code {code}: {err}");

        self.transcript += &format!("{}$ swarmctl {line}\n{out}{err}", self.account);
        Ok(Output { code, out, err })
    }

    /// Returns the number and the outcome of the newest release, or an empty string.
    pub(crate) fn newest_release(&self) -> Result<String> {
        let args = ["compose", "-p", "shop", "history", "--format", "{{.ID}} {{.Outcome}}"];
        let releases = self
            .cluster
            .wait("the releases", SOON, |cluster| cluster.ctl(MANAGER, &args)?.ok().map(Some))?;
        Ok(releases.lines().next_back().unwrap_or_default().to_owned())
    }

    /// Scales a service to zero, and waits until its current tasks are removed.
    fn remove_replicas(&mut self, service: &str) -> Result<()> {
        if self.swarmctl(&format!("service scale -d {service}=0"))?.code != 0 {
            return Ok(());
        }
        self.cluster.wait("the tasks to be removed", SOON, |cluster| {
            let tasks = cluster.list_tasks(MANAGER, service)?;
            let is_history = |task: &TaskRow| task.state == "failed" || task.desired == "shutdown";
            Ok(tasks.iter().all(is_history).then_some(()))
        })
    }

    fn update_from_panel(&mut self, service: &str) -> Result<Output> {
        let engine = self.cluster.docker(MANAGER);
        let (status, mut inspected) = engine.http(&format!("GET /services/shop_{service}"), "")?;
        if status != 200 {
            return Ok(Output { code: 1, out: String::new(), err: inspected.to_string() });
        }

        let version = inspected["Version"]["Index"].clone();
        let task = &mut inspected["Spec"]["TaskTemplate"];
        task["ForceUpdate"] = version.clone();
        for mount in task["ContainerSpec"]["Mounts"].as_array_mut().into_iter().flatten() {
            let stands_for_path = mount["VolumeOptions"]["NoCopy"] == true;
            if !stands_for_path {
                mount["VolumeOptions"]["Labels"] = json!({"com.docker.stack.namespace": "shop"});
            }
        }

        let request = format!("POST /services/shop_{service}/update?version={version}");
        let (status, answer) = engine.http(&request, &inspected["Spec"].to_string())?;
        self.transcript += &format!("{request}\n{status} {answer}\n");
        Ok(Output { code: i32::from(status != 200), out: String::new(), err: answer.to_string() })
    }
}
