//! The previews of a stack.
//!
//! The cluster knows a preview by its stack, and a Git source by the last deploy of its branch. One
//! that has failed early has only the deploy, and that of a pipeline has only the stack.

use std::collections::BTreeMap;

use wire::swarm::v1 as pb;

use super::{Snapshot, applications, attempts, git};
use crate::view::{Cell, Part, Table, path, tone, with_parameter};

/// The most characters of a cause in the table. The page of the deploy has all of it.
const CAUSE_CHARS_MAX: usize = 140;

/// What is known about one preview.
#[derive(Default)]
pub(super) struct Preview<'a> {
    parent: &'a str,
    /// Its branch, or the name that a pipeline has given it.
    name: &'a str,
    record: Option<&'a pb::PreviewStatus>,
    attempt: Option<&'a pb::GitAttempt>,
    /// The place of its branch in the source's queue.
    branch: Option<&'a pb::GitBranchStatus>,
}

/// Returns the previews of a stack by name, including those that have not started.
fn all<'a>(snapshot: &'a Snapshot, parent: &'a str) -> Vec<Preview<'a>> {
    let mut previews = BTreeMap::new();
    let new = |name: &'a str| Preview { parent, name, ..Preview::default() };

    for record in snapshot.previews.iter().filter(|record| record.parent == parent) {
        previews.entry(&record.name).or_insert(new(&record.name)).record = Some(record);
    }
    for tried in snapshot.git_source(parent).iter().flat_map(|source| &source.previews) {
        previews.entry(&tried.branch).or_insert(new(&tried.branch)).attempt =
            tried.attempt.as_ref();
    }
    for branch in snapshot.git_source(parent).iter().flat_map(|source| &source.branches) {
        previews.entry(&branch.branch).or_insert(new(&branch.branch)).branch = Some(branch);
    }
    previews.into_values().filter(Preview::exists_or_is_due).collect()
}

/// Returns the preview that a stack is, if it is one.
pub(super) fn with_stack<'a>(snapshot: &'a Snapshot, stack: &str) -> Option<Preview<'a>> {
    let mut previews = all(snapshot, snapshot.parent_of(stack)?).into_iter();
    previews.find(|preview| preview.record.is_some_and(|record| record.stack == stack))
}

pub(super) fn table(snapshot: &Snapshot, parent: &str) -> Option<Part> {
    let row = |preview: Preview<'_>| {
        let name = Cell::styled("strong wraps", preview.name).note(preview.commit(snapshot));
        vec![
            name.to(preview.page(snapshot).unwrap_or_default()),
            preview.status(snapshot),
            preview.site(snapshot).unwrap_or_else(|| Cell::text("")),
            preview.expiry(snapshot),
            preview.logs_button(snapshot).unwrap_or_default(),
            preview.remove_button(snapshot).unwrap_or_default(),
        ]
    };
    let head = ("Previews", "Branch,Status,URL,Expires,,");
    Table::unless_empty(head, all(snapshot, parent).into_iter().map(row))
}

fn first_line(cause: &str) -> String {
    format!("{:.CAUSE_CHARS_MAX$}", cause.lines().next().unwrap_or_default())
}

impl Preview<'_> {
    /// Returns the card for its own page.
    pub(super) fn facts(&self, snapshot: &Snapshot) -> Part {
        let data = match self.record {
            Some(record) if record.is_sealed => "from backups, isolated",
            Some(record) if record.has_data => "from backups, outbound allowed",
            _ => "none",
        };
        let mut facts = vec![
            ("Preview of", Cell::link(self.parent, "stack", self.parent)),
            (
                if self.attempt.is_some() { "Branch" } else { "Name" },
                Cell::styled("mono", self.name),
            ),
            ("Data", Cell::text(data)),
            ("Expires", self.expiry(snapshot)),
        ];
        if let Some(attempt) = self.attempt {
            facts.push(("Last deploy", git::badge(&attempt.state)));
            facts.extend(git::commit_facts(&attempt.commit, attempt.summary.as_ref()));
            if !attempt.message.is_empty() {
                facts.push(("Cause", Cell::styled("value wide", &attempt.message)));
            }
        }
        Part::Facts("Preview", facts)
    }

    /// Returns the buttons for its own page.
    pub(super) fn buttons(&self, snapshot: &Snapshot) -> impl Iterator<Item = Cell> + use<> {
        let log = self.attempt.and(attempts::button(snapshot, self.parent, self.name));
        log.into_iter().chain(self.remove_button(snapshot))
    }

    /// Returns the name of its stack, if that has services.
    fn running_stack(&self, snapshot: &Snapshot) -> Option<&str> {
        let stack = self.record?.stack.as_str();
        snapshot.services_of(stack).next().is_some().then_some(stack)
    }

    fn page(&self, snapshot: &Snapshot) -> Option<String> {
        let of_attempt = self.attempt.map(|_| attempts::address(self.parent, self.name));
        self.running_stack(snapshot).map(|stack| path("stack", stack)).or(of_attempt)
    }

    /// Returns its last deploy, unless that has succeeded or no longer counts.
    fn unfinished_attempt(&self) -> Option<&pb::GitAttempt> {
        let attempt = self.attempt.filter(|attempt| attempt.state != "deployed")?;
        self.branch.is_none_or(|branch| branch.status == attempt.state).then_some(attempt)
    }

    /// Returns its branch, if the newest commit of that waits for a deploy.
    fn waiting_branch(&self) -> Option<&pb::GitBranchStatus> {
        self.branch.filter(|branch| matches!(branch.status.as_str(), "starting" | "queued"))
    }

    fn exists_or_is_due(&self) -> bool {
        self.record.is_some()
            || self.unfinished_attempt().is_some()
            || self.waiting_branch().is_some()
    }

    fn is_being_removed(&self) -> bool {
        self.record.is_some_and(|record| record.is_removing)
            || self.attempt.is_some_and(|attempt| attempt.commit.is_empty())
    }

    /// Describes its commit in one line.
    fn commit(&self, snapshot: &Snapshot) -> String {
        if let Some(branch) = self.waiting_branch() {
            return git::short(&branch.commit);
        }
        if let Some(attempt) = self.attempt {
            return git::describe_commit(&git::short(&attempt.commit), attempt.summary.as_ref());
        }
        let release =
            self.record.and_then(|record| snapshot.stack(&record.stack)?.current.as_ref());
        release.map(|release| release.revision.clone()).unwrap_or_default()
    }

    fn status(&self, snapshot: &Snapshot) -> Cell {
        if self.is_being_removed() {
            return Cell::badge(tone::IDLE, "being removed");
        }
        if let Some(attempt) = self.unfinished_attempt() {
            return git::badge(&attempt.state).note(first_line(&attempt.message));
        }
        if let Some(branch) = self.waiting_branch() {
            return Cell::badge(tone::BUSY, &branch.status).note(first_line(&branch.detail));
        }

        match self.record {
            Some(record) if !record.restore_ids.is_empty() => Cell::badge(tone::BUSY, "restoring"),
            Some(record) => applications::badge(snapshot, &snapshot.ingress, &record.stack),
            None => Cell::badge(tone::IDLE, "removed"),
        }
    }

    fn site(&self, snapshot: &Snapshot) -> Option<Cell> {
        let members: Vec<_> = snapshot.services_of(&self.record?.stack).collect();
        let ingress = &snapshot.ingress;
        let url = ingress.of(&members).into_iter().find_map(|route| ingress.url(route))?;
        Some(Cell::styled("external", "Open").to(url))
    }

    fn expiry(&self, snapshot: &Snapshot) -> Cell {
        match self.record {
            Some(record) if !record.is_removing => snapshot.deadline(record.expires_at_ns),
            _ => Cell::text(""),
        }
    }

    /// Leads to the logs that explain its status: those of its deploy, or else of its tasks.
    fn logs_button(&self, snapshot: &Snapshot) -> Option<Cell> {
        if self.unfinished_attempt().is_some() {
            return attempts::button(snapshot, self.parent, self.name);
        }
        let stack = self.running_stack(snapshot)?;
        let button = Cell::styled("button", "Logs").to(path("stack", stack) + "#logs");
        snapshot.account.owns_stack(stack).then_some(button)
    }

    fn remove_button(&self, snapshot: &Snapshot) -> Option<Cell> {
        let account = &snapshot.account;
        let may = account.may_use("/preview/remove") && account.works_in_previews_of(self.parent);

        let form = with_parameter(&path("preview/remove", self.parent), "name", self.name);
        let button = Cell::styled("button", "Remove").to(form);
        (may && !self.is_being_removed()).then_some(button)
    }
}
