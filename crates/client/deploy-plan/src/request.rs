//! What the user asks for.

use std::collections::BTreeSet;
use std::fmt::Display;

use compose::{Dialect, Pull, Stack};

use crate::{Error, OneOffOptions, TakeOver};

/// The files of a project, and what the command adds to them.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// What the files declare.
    pub stack: Stack,
    /// The flags of the command.
    pub options: Options,
    /// A sentence for each running value that an unset variable empties.
    pub emptied: Vec<String>,
    /// The images that the command has yet to build or to copy, as the files name them.
    pub unbuilt: BTreeSet<String>,
    /// A sentence for each tracked file whose volume keeps another version, or a removed one.
    pub differing_files: Vec<String>,
    /// Whether the command sends edited files into volumes, which a rollback can undo only if the
    /// deploy is a release.
    pub sends_files: bool,
    /// For a Git source, the digest of the rendered project. Its services change only through a
    /// release, which the leader can hold back and never carries out twice.
    pub rendered: Option<String>,
    /// What Docker Compose runs, if the deploy replaces it.
    pub take_over: Option<TakeOver>,
    /// Set if the only service is not deployed, but runs once as a job.
    pub one_off: Option<OneOffOptions>,
}

/// How a stack is deployed.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Whether to behave like `docker compose` or like `docker stack`.
    pub dialect: Dialect,
    /// Whether services that the files do not declare are removed.
    pub prune: bool,
    /// When tags are resolved. Without it the files decide.
    pub pull: Option<Pull>,
    /// Whether the user's registry credentials are sent to the nodes.
    pub with_registry_auth: bool,
    /// Whether tasks are replaced even if nothing has changed.
    pub force: bool,
    /// Whether the cluster undoes a release that fails.
    pub rolls_back: bool,
    /// Whether an unused network of the stack is created again if it has other settings.
    pub replaces_networks: bool,
    /// What happens if the deploy would do harm.
    pub on_harm: OnHarm,
}

impl Options {
    pub(crate) fn is_compose(self) -> bool {
        self.dialect == Dialect::Compose
    }

    /// Returns what messages call the thing that is deployed.
    pub(crate) fn noun(self) -> &'static str {
        if self.is_compose() { "project" } else { "stack" }
    }

    /// Returns the error of a deploy that stops before its first change.
    pub fn refusal(self, why: impl Display) -> Error {
        Error::Refused(format!("cannot deploy the {}, nothing was changed: {why}", self.noun()))
    }
}

/// What a command does about harm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnHarm {
    /// It asks on a terminal, and fails elsewhere.
    #[default]
    Ask,
    /// It warns and continues. For a Git source, the leader still holds the commit.
    Accept,
}

impl OnHarm {
    /// Returns what the flag `--accept` asks for.
    pub fn from_flag(accepts: bool) -> Self {
        if accepts { Self::Accept } else { Self::Ask }
    }
}
