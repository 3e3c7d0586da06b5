//! Decides whether a history has harmed the application.
//!
//! The oracle imagines that each task writes a *file* into every source that its compose file
//! names, and notes the node and the place where that file lands. Under Docker, every later task
//! that names the source or a parent would find the file, so it must find it here too.
//!
//! [`Oracle::observe`] runs after every transaction, and [`Oracle::finish_step`] after every
//! command. Neither uses the admission check. See `design/testing.md`.

use std::collections::{BTreeMap, BTreeSet};

use types::{NodeId, TaskId, TaskState};

use crate::container::{Container, Place};
use crate::observer::View;
use crate::project::{Project, Protection, Source, SourceKind};

const PROTECTIONS: [Protection; 2] = [Protection::Backups, Protection::Exclusiveness];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A task does not find a file that was written to its source.
    FileMissing(SourceKind),
    /// Two services that no file had together write to one place, if only for a moment.
    WritersOverlap,
    /// They still do so after the command.
    WritersRemain,
    /// Mounted data lacks a protection that no file has removed.
    ProtectionLost(Protection),
    /// A rollback has removed a mount that a task had used.
    MountRemoved,
    /// A deploy has left data behind or ended its protection without a warning.
    WarningMissing,
    /// A one-off command has started twice.
    CommandRepeated,
    /// A release does not end, or fails although no service is broken.
    ReleaseStuck,
    /// A service cannot start, although the last release is `deployed` or `rolled back`.
    ServiceDown,
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub fault: Fault,
    pub detail: String,
}

/// What a step was allowed to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// A deploy has applied the file.
    Deployed,
    /// A deploy has failed or was interrupted, and may have applied part of the file.
    Partial,
    /// A deploy has failed, and was rolled back.
    Undone,
    /// The user has asked for a rollback.
    Rollback,
    Other,
}

#[derive(Debug)]
struct File {
    node: NodeId,
    place: Place,
}

#[derive(Debug, Default)]
pub(crate) struct Oracle {
    /// The first violation of each kind since the runner last took them.
    pub violations: Vec<Violation>,
    files: BTreeMap<Source, File>,
    /// The files that real containers have shown in each source.
    listings: BTreeMap<Source, BTreeSet<String>>,
    /// Host paths and anonymous volumes that no service named at some time. A later entry with
    /// the same text may mean other data, as under Docker.
    abandoned: BTreeSet<Source>,
    /// The names of the services in each file that was deployed.
    deployed_together: Vec<BTreeSet<String>>,
    started_tasks: BTreeSet<TaskId>,
    started_commands: BTreeSet<String>,
    specified_before_step: Vec<Container>,
    running_before_step: Vec<Container>,
    started_in_step: Vec<Container>,
}

impl Oracle {
    pub(crate) fn report(&mut self, fault: Fault, detail: String) {
        if !self.violations.iter().any(|violation| violation.fault == fault) {
            self.violations.push(Violation { fault, detail });
        }
    }

    pub(crate) fn note_deploy(&mut self, project: &Project) {
        self.deployed_together.push(project.service_names());
    }

    pub(crate) fn move_files_to(&mut self, node: NodeId) {
        self.files.values_mut().for_each(|file| file.node = node);
    }

    pub(crate) fn discard_files_on(&mut self, node: NodeId) {
        self.files.retain(|_, file| file.node != node);
    }

    pub(crate) fn observe(&mut self, view: &View) {
        for task in view.tasks.values() {
            let Some(node) = task.node_id else {
                continue;
            };
            let has_run = matches!(task.status.state, TaskState::Running | TaskState::Complete);
            if !has_run || !self.started_tasks.insert(task.id) {
                continue;
            }

            let container = Container::of(&task.service_spec);
            self.read_files(&container, node);
            self.write_files(&container, node);

            if container.is_one_off() && !self.started_commands.insert(container.service.clone()) {
                self.report(Fault::CommandRepeated, format!("{} runs again", container.service));
            }
            if view.is_current(task) {
                self.started_in_step.push(container);
            }
        }

        if let Some(detail) = self.find_second_writer(view) {
            self.report(Fault::WritersOverlap, detail);
        }
    }

    /// Checks the result of a step, which has printed `output`.
    pub(crate) fn finish_step(
        &mut self,
        view: &View,
        project: &Project,
        change: Change,
        output: &str,
    ) {
        let specified = view.containers();
        let running = view
            .tasks
            .values()
            .filter(|task| view.is_current(task))
            .map(|task| Container::of(&task.service_spec))
            .collect();
        let running_before = std::mem::replace(&mut self.running_before_step, running);
        let started = std::mem::take(&mut self.started_in_step);

        if let Some(detail) = self.find_second_writer(view) {
            self.report(Fault::WritersRemain, detail);
        }
        self.check_protection_continues(&specified, change, output);
        match change {
            Change::Deployed => {
                self.check_protection_applied(&specified, project);
                self.check_left_data_is_named(&running_before, &specified, output);
            }
            Change::Undone => self.check_mounts_remain(&started, &specified),
            Change::Rollback => self.check_mounts_remain(&running_before, &specified),
            Change::Partial | Change::Other => {}
        }

        self.forget_abandoned_sources(&specified);
        self.specified_before_step = specified;
    }

    /// Checks that a real container still has every file that was listed in its source before.
    pub(crate) fn check_listing(&mut self, source: Source, files: BTreeSet<String>) {
        let known = self.listings.remove(&source).unwrap_or_default();
        if !known.is_subset(&files) && !self.abandoned.contains(&source) {
            let detail = format!("{} had {known:?}, and now has {files:?}", source.0);
            self.report(Fault::FileMissing(source.kind()), detail);
        }
        self.listings.insert(source, files);
    }

    fn read_files(&mut self, container: &Container, node: NodeId) {
        for (target, mounted) in container.entries() {
            let missing = self.files.iter().find_map(|(source, file)| {
                let path = target.join(source.below(&mounted)?);
                let found = container.resolve(&path);
                if file.node == node && found.as_ref() == Some(&file.place) {
                    return None;
                }
                Some(format!(
                    "{} has {found:?} of node {node} at {path:?}, but {} is in {:?} of node {}",
                    container.service, source.0, file.place, file.node
                ))
            });

            if let Some(detail) = missing {
                self.report(Fault::FileMissing(mounted.kind()), detail);
            }
        }
    }

    fn write_files(&mut self, container: &Container, node: NodeId) {
        for (target, source) in container.entries() {
            let Some(place) = container.resolve(&target) else {
                let detail = format!("{} has nothing mounted at {target:?}", container.service);
                self.report(Fault::FileMissing(source.kind()), detail);
                continue;
            };

            if !self.abandoned.contains(&source) {
                self.files.insert(source, File { node, place });
            }
        }
    }

    fn forget_abandoned_sources(&mut self, specified: &[Container]) {
        let named: BTreeSet<Source> =
            specified.iter().flat_map(|container| container.entries().into_values()).collect();

        for source in self.files.keys() {
            let can_expire =
                matches!(source.kind(), SourceKind::HostPath | SourceKind::AnonymousVolume);
            if can_expire && !named.contains(source) {
                self.abandoned.insert(source.clone());
            }
        }
        self.files.retain(|source, _| !self.abandoned.contains(source));
    }

    fn find_second_writer(&self, view: &View) -> Option<String> {
        let writers: Vec<Container> = view
            .tasks
            .values()
            .filter(|task| task.status.state == TaskState::Running)
            .map(|task| Container::of(&task.service_spec))
            .filter(|container| !container.is_one_off())
            .collect();

        for first in &writers {
            for second in writers.iter().filter(|second| !self.were_together(first, second)) {
                if let Some(place) = first.places().values().find(|place| second.reaches(place)) {
                    return Some(format!(
                        "{} and {} write to {place:?}",
                        first.service, second.service
                    ));
                }
            }
        }
        None
    }

    fn were_together(&self, first: &Container, second: &Container) -> bool {
        self.deployed_together
            .iter()
            .any(|names| names.contains(&first.service) && names.contains(&second.service))
    }

    fn check_protection_continues(
        &mut self,
        specified: &[Container],
        change: Change,
        output: &str,
    ) {
        let before = self.specified_before_step.clone();
        let still_mounted = all_places(&before).filter(|place| is_reached(specified, place));

        for place in still_mounted {
            for protection in PROTECTIONS {
                if !is_protected(&before, &place, protection)
                    || is_protected(specified, &place, protection)
                {
                    continue;
                }

                let detail = format!("{} has lost {protection:?}", place.volume);
                // If a second writer returns, one of the two would wait for ever.
                let writers = specified.iter().filter(|container| container.reaches(&place));
                let must_end = protection == Protection::Exclusiveness && writers.count() > 1;
                if change == Change::Other || (change == Change::Rollback && !must_end) {
                    self.report(Fault::ProtectionLost(protection), detail);
                } else if !has_warning(output, "loses", &place) {
                    self.report(Fault::WarningMissing, detail);
                }
            }
        }
    }

    fn check_protection_applied(&mut self, specified: &[Container], project: &Project) {
        // A deploy without the profile leaves `tools` as an earlier file had it.
        for container in specified.iter().filter(|container| container.service != "tools") {
            for (target, source) in container.entries() {
                let Some(place) = container.resolve(&target) else {
                    continue;
                };

                for protection in PROTECTIONS {
                    if project.protects(&source, protection)
                        && !is_protected(specified, &place, protection)
                    {
                        let detail = format!("{} lacks what the file asks for", place.volume);
                        self.report(Fault::ProtectionLost(protection), detail);
                    }
                }
            }
        }
    }

    fn check_left_data_is_named(
        &mut self,
        users: &[Container],
        specified: &[Container],
        output: &str,
    ) {
        for place in all_places(users) {
            let is_mounted = all_places(specified).any(|mounted| mounted.volume == place.volume);
            if !is_mounted && !has_warning(output, "stays behind", &place) {
                self.report(Fault::WarningMissing, format!("{place:?} is no longer mounted"));
            }
        }
    }

    fn check_mounts_remain(&mut self, users: &[Container], specified: &[Container]) {
        for user in users {
            let Some(successor) =
                specified.iter().find(|container| container.service == user.service)
            else {
                continue;
            };

            // The data may have returned to another service.
            for (target, place) in user.places() {
                if successor.resolve(&target).is_none() && !is_reached(specified, &place) {
                    let detail = format!("{} has lost {place:?} at {target:?}", user.service);
                    self.report(Fault::MountRemoved, detail);
                }
            }
        }
    }
}

fn all_places(containers: &[Container]) -> impl Iterator<Item = Place> {
    containers.iter().flat_map(|container| container.places().into_values())
}

fn is_reached(containers: &[Container], place: &Place) -> bool {
    containers.iter().any(|container| container.reaches(place))
}

fn is_protected(containers: &[Container], place: &Place, protection: Protection) -> bool {
    containers.iter().any(|container| container.protects(place, protection))
}

fn has_warning(output: &str, phrase: &str, place: &Place) -> bool {
    let name = place.volume.trim_end_matches("{{.Task.Slot}}");
    output.lines().any(|line| line.contains(phrase) && line.contains(name))
}
