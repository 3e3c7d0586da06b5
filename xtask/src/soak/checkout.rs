//! What the soak needs from Git, cargo and the environment.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use super::record::Stamp;
use super::suites::{self, Suite};
use crate::workspace::{Workspace, cargo, root, stdout_of, target_dir};

pub(super) const RECORD: &str = "integration/soak-record.txt";

/// Leaves out the record, and a new version of it that an interruption has left.
const WITHOUT_RECORD: &str = ":!integration/soak-record.*";

/// With one of these, a test checks something else than its name says.
const OVERRIDING_VARIABLES: [&str; 8] = [
    "RIG_ENGINES",
    "DATA_SEEDS",
    "HISTORY_SEEDS",
    "SHELL_SEED",
    "SHELL_SEEDS",
    "SWARM_SOAK_REQUESTS",
    "SWARM_YEAR_DEPLOYS",
    "TORTURE_SEED",
];

/// What has happened since a commit.
pub(super) struct Changes {
    pub(super) commits: usize,
    /// The paths that differ from it, also through uncommitted changes.
    pub(super) files: Vec<String>,
}

/// The sources under test, and their builds.
pub(super) trait Checkout {
    /// Returns the path of the record.
    fn record(&self) -> PathBuf;

    /// Returns the directory of the logs.
    fn logs(&self) -> PathBuf;

    fn workspace(&self) -> &Workspace;

    /// Returns `None` if the repository lacks the commit.
    fn changes_since(&self, commit: &str) -> Option<Changes>;

    /// Returns the present commit and date, or `None` while there are uncommitted changes.
    fn stamp(&self) -> anyhow::Result<Option<Stamp>>;

    /// Builds the test programs that these options of cargo select, and lists their tests.
    fn suites(&self, targets: &BTreeSet<&str>) -> anyhow::Result<Vec<Suite>>;

    /// Runs cargo with these arguments.
    fn build(&self, line: &str) -> anyhow::Result<()>;

    /// Returns a variable that is set and changes what tests check.
    fn overriding_variable(&self) -> Option<&'static str>;
}

/// The working tree that this program was built from.
pub(super) struct WorkingTree(pub(super) Workspace);

impl Checkout for WorkingTree {
    fn record(&self) -> PathBuf {
        root().join(RECORD)
    }

    fn logs(&self) -> PathBuf {
        target_dir().join("soak")
    }

    fn workspace(&self) -> &Workspace {
        &self.0
    }

    fn changes_since(&self, commit: &str) -> Option<Changes> {
        let commits = git(&["rev-list", "--count", &format!("{commit}..HEAD")]).ok()?;
        let changed = git(&["diff", "--name-only", "--no-renames", commit, "--"]).ok()?;
        let new = git(&["ls-files", "--others", "--exclude-standard"]).ok()?;

        let files = changed.lines().chain(new.lines()).map(str::to_owned).collect();
        Some(Changes { commits: commits.trim().parse().ok()?, files })
    }

    fn stamp(&self) -> anyhow::Result<Option<Stamp>> {
        if !git(&["status", "--porcelain", "--", WITHOUT_RECORD])?.is_empty() {
            return Ok(None);
        }

        let commit = git(&["rev-parse", "--short=8", "HEAD"])?.trim().to_owned();
        let date = stdout_of(Command::new("date").args(["-u", "+%F"]))?.trim().to_owned();
        Ok(Some(Stamp { date, commit }))
    }

    fn suites(&self, targets: &BTreeSet<&str>) -> anyhow::Result<Vec<Suite>> {
        suites::build(targets)
    }

    fn build(&self, line: &str) -> anyhow::Result<()> {
        ensure!(cargo().args(line.split(' ')).status()?.success(), "cargo {line} failed");
        Ok(())
    }

    fn overriding_variable(&self) -> Option<&'static str> {
        OVERRIDING_VARIABLES.into_iter().find(|name| std::env::var_os(name).is_some())
    }
}

fn git(args: &[&str]) -> anyhow::Result<String> {
    stdout_of(Command::new("git").args(args).current_dir(root()))
}
