//! Plays a history on a new cluster, and shows the oracle what happens.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use integration::{Binaries, Cluster, Problems, Rig, expect_problems, wait_for};
use types::NodeId;

use crate::container::Container;
use crate::history::{Action, Command, History, NodeEvent};
use crate::observer::Observer;
use crate::oracle::{Change, Fault, Oracle, Violation};
use crate::project::{Edit, Protection};
use crate::site::{MANAGER, SOON, Site};

/// A violation, and the steps up to the one that caused it.
pub(crate) struct Finding {
    pub violation: Violation,
    pub history: History,
}

pub(crate) struct Report {
    pub findings: Vec<Finding>,
    pub transcript: String,
    /// The number of deploys that succeeded. Nothing is harmed if everything is refused.
    pub deploys: usize,
}

struct Runner {
    site: Site,
    observer: Observer,
    oracle: Oracle,
    /// The number and the outcome of the newest release.
    release: String,
    /// Whether the application has to work.
    must_work: bool,
    /// The warnings of a release that no command has waited for yet.
    pending_warnings: Option<String>,
    deploys: usize,
}

/// Plays a history. A release or a task that takes longer than `patience` ends it with a finding.
pub(crate) fn play(history: &History, programs: &Binaries, patience: Duration) -> Result<Report> {
    // A history may end with a failed deploy, or with data that a deploy has left behind.
    expect_problems(&[Problems::Tasks, Problems::Data, Problems::Routes]);
    let cluster = if history.0.iter().any(|step| matches!(step.action, Action::UseEngines)) {
        Cluster::on_rig(Rig::up(crate::engines::HOSTS)?)?
    } else {
        Cluster::loopback("sim")?
    };
    let site = Site::start(cluster, programs, patience)?;
    let mut runner = Runner {
        observer: Observer::start(site.cluster.node(MANAGER))?,
        site,
        oracle: Oracle::default(),
        release: String::new(),
        must_work: false,
        pending_warnings: None,
        deploys: 0,
    };

    let mut findings = Vec::new();
    for (index, step) in history.0.iter().enumerate() {
        let played = History(history.0[..=index].to_vec());
        runner.site.transcript += &format!("# {}\n", step.text);
        runner
            .perform(&step.action)
            .with_context(|| format!("{}\ncannot play '{played}'", runner.site.transcript))?;

        let mut is_stuck = false;
        for violation in runner.oracle.violations.drain(..) {
            is_stuck |= matches!(violation.fault, Fault::ReleaseStuck | Fault::ServiceDown);
            findings.push(Finding { violation, history: played.clone() });
        }
        if is_stuck {
            runner.site.swarmctl("stack ps --no-trunc shop")?;
            break;
        }
    }
    Ok(Report { findings, transcript: runner.site.transcript, deploys: runner.deploys })
}

impl Runner {
    fn perform(&mut self, action: &Action) -> Result<()> {
        match action {
            Action::Edit(edit) => {
                if matches!(edit, Edit::Protect(_, Protection::Backups)) {
                    self.site.ensure_backup_target()?;
                }
                self.site.project.apply(edit.clone());
            }
            Action::SwitchAccount(account) => self.site.account.clone_from(account),
            Action::AddWorkers => self.site.add_workers()?,
            Action::AddManagers => self.site.add_managers()?,
            Action::ChangeLeader => self.site.change_leader()?,
            Action::UseEngines => {}
            Action::StartRelease => self.start_release()?,
            Action::Command(command) => self.run_command(*command)?,
            Action::Node { name, event } => {
                if self.must_work && self.site.has_workers {
                    self.disturb_node(name, *event)?;
                    self.catch_up()?;
                    self.finish_step(Change::Other, "")?;
                }
            }
        }
        Ok(())
    }

    fn start_release(&mut self) -> Result<()> {
        self.oracle.note_deploy(&self.site.project);
        let output = self.site.swarmctl("compose up -d --pull never --remove-orphans --no-wait")?;
        self.pending_warnings.get_or_insert_default().push_str(&output.err);
        self.release = self.site.newest_release()?;
        self.must_work = false;

        self.catch_up()?;
        self.finish_step(Change::Partial, &output.err)
    }

    fn run_command(&mut self, command: Command) -> Result<()> {
        let is_deploy = matches!(command, Command::Deploy(_));
        if is_deploy {
            self.oracle.note_deploy(&self.site.project);
        }

        let output = self.site.execute(command)?;
        let has_timed_out = output.code == 3;
        let release =
            self.wait_for_release(if has_timed_out { Duration::ZERO } else { self.site.patience });
        self.catch_up()?;
        let Ok(release) = release else {
            self.oracle.report(Fault::ReleaseStuck, "the release does not end".to_owned());
            return Ok(());
        };

        let is_new = release != self.release;
        let is_deployed = release.ends_with("deployed");
        let is_undone = release.ends_with("rolled back");

        // After a refused deploy, the newest release may be an earlier one that has just failed.
        let has_new_number = release.split(' ').next() != self.release.split(' ').next();
        if is_deploy && has_new_number && !is_deployed && !self.site.project.is_broken() {
            self.oracle
                .report(Fault::ReleaseStuck, format!("a good file ends as release {release}"));
        }
        self.release = release;

        // `service rollback` makes no release, and may return to a broken spec.
        let has_broken_service = self.observer.view.containers().iter().any(Container::is_broken);
        self.must_work = (is_deployed || is_undone) && (is_new || !has_broken_service);

        if let Some(warnings) = self.pending_warnings.take() {
            return self.finish_step(Change::Partial, &(warnings + &output.err));
        }

        let change = match command {
            Command::Deploy(_) if output.code == 0 => Change::Deployed,
            Command::Deploy(_) if is_new && is_undone => Change::Undone,
            Command::Deploy(_) => Change::Partial,
            Command::Rollback { .. } | Command::RollBackService(_) => Change::Rollback,
            _ => Change::Other,
        };
        self.deploys += usize::from(change == Change::Deployed);
        self.finish_step(change, &output.err)
    }

    fn disturb_node(&mut self, name: &str, event: NodeEvent) -> Result<()> {
        let site = &mut self.site;
        let node = site.cluster.index_of(name)?;
        let node_id: NodeId = site.cluster.row(MANAGER, node)?.id.parse()?;

        match event {
            NodeEvent::Drain => {
                site.swarmctl(&format!("node update --availability=drain {name}"))?.ok()?;
            }
            NodeEvent::Reboot => site.reboot(node)?,
            NodeEvent::Move => {
                for volume in site.swarmctl("volume ls -q")?.ok()?.lines() {
                    if site.has_engines() {
                        // The volume may already be there. If it stays behind, the oracle notices.
                        site.swarmctl(&format!("volume move {volume} {name}"))?;
                    } else {
                        site.swarmctl(&format!("volume pin --allow-empty {volume} {name}"))?
                            .ok()?;
                    }
                }
                self.oracle.move_files_to(node_id);
            }
            NodeEvent::Outage | NodeEvent::Recovery => {
                site.cluster.kill(node)?;
                site.wait_for_status(node, "Down")?;
                if event == NodeEvent::Recovery {
                    site.swarmctl(&format!("node recover --yes --allow-empty {name}"))?.ok()?;
                    self.oracle.discard_files_on(node_id);
                }
                site.cluster.resume(node)?;
                site.wait_for_status(node, "Ready")?;
            }
        }

        site.swarmctl(&format!("node update --availability=active {name}"))?.ok()?;
        Ok(())
    }

    fn wait_for_release(&self, limit: Duration) -> Result<String> {
        wait_for("the release to end", limit, || {
            let release = self.site.newest_release()?;
            let is_under_way = release.ends_with("deploying") || release.ends_with("rolling back");
            Ok((!is_under_way).then_some(release))
        })
    }

    /// Shows the oracle all transactions so far, by writing a marker and reading up to it.
    fn catch_up(&mut self) -> Result<()> {
        let marker = self.observer.view.marker + 1;
        let label = format!("--label-add=marker={marker}");
        self.site.cluster.wait("the marker to be written", SOON, |cluster| {
            cluster.ctl(MANAGER, &["node", "update", &label, "n1"])?.ok().map(Some)
        })?;

        let deadline = Instant::now() + SOON;
        while self.observer.view.marker < marker {
            ensure!(self.observer.advance(deadline)?, "the watch does not deliver the marker");
            self.oracle.observe(&self.observer.view);
        }
        Ok(())
    }

    fn finish_step(&mut self, change: Change, output: &str) -> Result<()> {
        if self.must_work {
            self.wait_until_settled()?;
        }
        self.oracle.finish_step(&self.observer.view, &self.site.project, change, output);

        if self.must_work && self.site.has_engines() && self.oracle.violations.is_empty() {
            self.check_real_files()?;
        }
        Ok(())
    }

    fn check_real_files(&mut self) -> Result<()> {
        for container in self.observer.view.containers() {
            for (target, source) in container.entries() {
                let files = self.site.written_files(&container.service, &target)?;
                self.site.transcript += &format!("{} has {} files\n", source.0, files.len());
                self.oracle.check_listing(source, files);
            }
        }
        Ok(())
    }

    fn wait_until_settled(&mut self) -> Result<()> {
        let deadline = Instant::now() + self.site.patience;
        while let Some(detail) = self.observer.view.unsettled() {
            if !self.observer.advance(deadline)? {
                self.oracle.report(Fault::ServiceDown, detail);
                break;
            }
            self.oracle.observe(&self.observer.view);
        }
        Ok(())
    }
}
