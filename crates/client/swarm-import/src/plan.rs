//! Decides what happens to each object of the swarm.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use docker_cli::spec::mode::is_job;
use manager_client::error::{CliError, Result};
use manager_client::out::escape;
use wire::swarm::v1::proposed_change::Change;

/// The kinds of objects, in creation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Network,
    Secret,
    Config,
    Service,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The object will be created.
    Wanted,
    /// The cluster already has an object with this name.
    Present { differs: bool },
    /// The object is left out on purpose.
    Skipped(&'static str),
    /// The object cannot be created.
    Refused(String),
}

/// One object of the swarm.
#[derive(Debug)]
pub(crate) struct Item {
    pub(crate) kind: Kind,
    pub(crate) name: String,
    /// The object's ID in the swarm.
    pub(crate) id: String,
    /// The change that creates the object; `None` if the conversion failed.
    pub(crate) change: Option<Change>,
    pub(crate) needs: Vec<(Kind, String)>,
    pub(crate) verdict: Verdict,
    notes: Vec<String>,
}

/// The import plan. No wanted item depends on a refused one.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The items in dependency order.
    pub(crate) items: Vec<Item>,
}

impl Plan {
    /// Plans the services in `only` and their dependencies, or everything if `only` is empty.
    pub(crate) fn new(mut items: Vec<Item>, only: &[String], skip: &[String]) -> Result<Self> {
        let is_service = |item: &Item, name: &str| item.kind == Kind::Service && item.name == name;
        let mut named = only.iter().chain(skip);
        if let Some(name) = named.find(|name| !items.iter().any(|item| is_service(item, name))) {
            return Err(CliError::Failed(format!("the swarm has no service {name}")));
        }

        if !only.is_empty() {
            items.retain(|item| item.kind != Kind::Service || only.contains(&item.name));
            let needed: BTreeSet<_> = items.iter().flat_map(|item| item.needs.clone()).collect();
            items.retain(|item| item.kind == Kind::Service || needed.contains(&item.key()));
        }

        for item in items.iter_mut().filter(|item| item.kind == Kind::Service) {
            let runs_once = match &item.change {
                Some(Change::Service(spec)) => is_job(spec.mode.as_ref()),
                _ => false,
            };
            if skip.contains(&item.name) {
                item.verdict = Verdict::Skipped("--skip names it");
            } else if runs_once && only.is_empty() {
                item.verdict = Verdict::Skipped("a job would run again; name it to import it");
            }
        }

        Ok(Self { items })
    }

    /// Refuses the items that depend on a refused item.
    pub(crate) fn propagate_refusals(&mut self) {
        let mut refused = BTreeSet::new();
        for item in &mut self.items {
            let lacking = item.needs.iter().find(|need| refused.contains(*need));
            if let Some((kind, name)) = lacking
                && item.is_wanted()
            {
                item.verdict = Verdict::Refused(format!("it needs {kind} {name}"));
            }
            if matches!(item.verdict, Verdict::Refused(_)) {
                refused.insert(item.key());
            }
        }
    }

    /// Returns the changes of the wanted items, in order.
    pub(crate) fn changes(&self) -> Vec<Change> {
        let wanted = self.items.iter().filter(|item| item.is_wanted());
        wanted.filter_map(|item| item.change.clone()).collect()
    }

    /// Applies the leader's refusals, of the form `KIND NAME: REASON`. Returns whether the plan
    /// changed.
    pub(crate) fn apply_refusals(&mut self, refusals: &[String]) -> bool {
        let refusals: BTreeMap<_, _> = refusals.iter().filter_map(|r| r.split_once(": ")).collect();
        let mut is_changed = false;
        for item in self.items.iter_mut().filter(|item| item.is_wanted()) {
            if let Some(why) = refusals.get(format!("{} {}", item.kind, item.name).as_str()) {
                item.verdict = Verdict::Refused((*why).to_owned());
                is_changed = true;
            }
        }
        self.propagate_refusals();
        is_changed
    }
}

impl Item {
    pub(crate) fn new(kind: Kind, name: &str, id: &str) -> Self {
        Self {
            kind,
            name: name.to_owned(),
            id: id.to_owned(),
            change: None,
            needs: Vec::new(),
            verdict: Verdict::Wanted,
            notes: Vec::new(),
        }
    }

    pub(crate) fn key(&self) -> (Kind, String) {
        (self.kind, self.name.clone())
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.verdict == Verdict::Wanted
    }

    /// Adds a note for the user.
    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    /// Formats a line for the item, and one for each note.
    pub(crate) fn report(&self, is_dry_run: bool) -> String {
        let it = format!("{} {}", self.kind, self.name);
        let line = match &self.verdict {
            Verdict::Wanted if is_dry_run => format!("would create {it}"),
            Verdict::Wanted => format!("created {it}"),
            Verdict::Present { differs: false } => format!("kept {it}"),
            Verdict::Present { differs: true } => format!("kept {it}: it differs from the swarm's"),
            Verdict::Skipped(why) => format!("skipped {it}: {why}"),
            Verdict::Refused(why) => format!("cannot import {it}: {why}"),
        };
        let notes = self.notes.iter().filter(|_| self.is_wanted());
        let lines = [line].into_iter().chain(notes.map(|n| format!("  note: {n}")));
        lines.map(|line| format!("{}\n", escape::line(&line))).collect()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Service => "service",
        })
    }
}
