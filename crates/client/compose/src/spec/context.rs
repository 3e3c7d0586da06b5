//! The state that is shared while the services of a project are converted.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::files::{File, FileKind};
use super::network_mode::Modes;
use super::volumes::owners;
use super::volumes::remembered::{self, Meanings};
use super::{BoundFile, Seed, binds, health, networks};
use crate::error::{Problem, Result};
use crate::field::Field;
use crate::host::Host;
use crate::load::{Dialect, Project};

/// The warnings, errors and files that the conversion collects.
#[derive(Default)]
pub(super) struct Notes {
    pub ignored: Vec<String>,
    pub warnings: Vec<String>,
    /// The keys or paths that each warning of [`Context::warn_together`] is about.
    pub subjects: BTreeMap<&'static str, Vec<String>>,
    pub unsupported: Vec<Problem>,
    /// The project files that are sent to the cluster, by name and kind.
    pub files: BTreeMap<(String, FileKind), File>,
    /// Where the services get those files.
    pub bound_files: Vec<BoundFile>,
    /// The mounts that must say whether they decrypt before the stack is deployed.
    pub undecided: Vec<Problem>,
    /// The sources that volumes begin with, by volume name.
    pub seeds: BTreeMap<String, Seed>,
    /// The node path or config that each bind source resolved to. See [`remembered`].
    pub meanings: Meanings,
}

impl Notes {
    /// Takes all warnings, with one line for those that differ only in their subject.
    pub(super) fn take_warnings(&mut self) -> Vec<String> {
        let joined = std::mem::take(&mut self.subjects)
            .into_iter()
            .map(|(what, subjects)| format!("{}: {what}", subjects.join(", ")));
        std::mem::take(&mut self.warnings).into_iter().chain(joined).collect()
    }
}

/// The project, and the settings of one service that affect other services. These settings are
/// collected from all services, so that a spec does not depend on which services are selected.
pub(super) struct Context<'a> {
    pub project: &'a Project,
    pub host: &'a Host,
    /// The services that run as jobs because another service waits for their completion.
    pub jobs: BTreeSet<String>,
    /// The names that `links` give to each service.
    pub link_aliases: BTreeMap<String, BTreeSet<String>>,
    pub network_modes: Modes,
    /// The bound paths inside the project.
    pub sources: binds::Sources,
    pub owner_policy: owners::Policy,
    /// The paths on the nodes that sources such as `~/db` already stand for.
    pub deployed_paths: Meanings,
    pub notes: RefCell<Notes>,
}

impl<'a> Context<'a> {
    pub(super) fn new(project: &'a Project, host: &'a Host) -> Result<Self> {
        let mut context = Self {
            project,
            host,
            jobs: BTreeSet::new(),
            link_aliases: BTreeMap::new(),
            network_modes: Modes::of(project)?,
            sources: binds::Sources::default(),
            owner_policy: owners::Policy::of(host, &project.dir)?,
            deployed_paths: Meanings::new(),
            notes: RefCell::default(),
        };

        for (_, service) in project.part("services").map()? {
            context.jobs.extend(health::awaited_jobs(&service)?);
            if context.is_compose() {
                context.sources.add(project, &service)?;
            }
            for (other, alias) in networks::links(&service)? {
                context.link_aliases.entry(other).or_default().insert(alias);
            }
        }

        if context.is_compose() {
            context.deployed_paths = remembered::deployed_paths(project)?;
        }
        Ok(context)
    }

    pub(super) fn is_compose(&self) -> bool {
        self.project.dialect == Dialect::Compose
    }

    /// Looks up a declaration in a top-level mapping such as `networks` or `volumes`.
    pub(super) fn declared(&self, part: &str, name: &str) -> Result<Option<Field<'a>>> {
        self.project.part(part).get(name)
    }

    pub(super) fn warn(&self, field: &Field<'_>, what: impl Display) {
        let warning = format!("{}: {what}", field.path);
        let warnings = &mut self.notes.borrow_mut().warnings;
        if warnings.last() != Some(&warning) {
            warnings.push(warning);
        }
    }

    /// Warns of something that files have many times, and that the user decides once.
    pub(super) fn warn_together(&self, subject: impl Display, what: &'static str) {
        let subject = subject.to_string();
        let mut notes = self.notes.borrow_mut();
        let subjects = notes.subjects.entry(what).or_default();
        if !subjects.contains(&subject) {
            subjects.push(subject);
        }
    }

    /// Records a key that the stack dialect ignores.
    pub(super) fn ignore(&self, what: String) {
        self.notes.borrow_mut().ignored.push(what);
    }

    /// Refuses a key. The conversion continues, so that all such keys are reported together.
    pub(super) fn refuse(&self, field: &Field<'_>, hint: &'static str) {
        self.refuse_because(field, "the cluster does not support this", hint);
    }

    pub(super) fn refuse_because(&self, field: &Field<'_>, why: impl Display, hint: &'static str) {
        self.notes.borrow_mut().unsupported.push(Problem {
            location: String::new(),
            path: field.path.clone(),
            why: why.to_string(),
            hint: Some(hint),
        });
    }

    /// Handles an unsupported key. The stack dialect ignores it, as `docker stack` does, and the
    /// Compose dialect rejects it.
    pub(super) fn leave_out(&self, field: &Field<'_>, hint: &'static str) {
        if self.is_compose() { self.refuse(field, hint) } else { self.ignore(field.path.clone()) }
    }

    /// Escapes `{{` in a field that nodes expand, because the Compose dialect has no templates.
    pub(super) fn literal(&self, text: &str) -> String {
        if self.is_compose() { text.replace("{{", r#"{{"{{"}}"#) } else { text.to_owned() }
    }
}

pub(super) fn is_external(declared: &Field<'_>) -> Result<bool> {
    match declared.get("external")? {
        Some(external) if external.value.is_object() => Ok(true),
        Some(external) => external.boolean(),
        None => Ok(false),
    }
}
