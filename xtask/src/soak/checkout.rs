//! What the soak needs from Git, cargo and the environment.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;

use super::inputs::Sources;
use super::record::Stamp;
use super::suites::{self, Suite};
use crate::workspace::{Workspace, cargo, root, stdout_of, target_dir};

const RECORD: &str = "integration/soak-record.txt";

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

/// The sources under test, and their builds.
pub(super) trait Checkout {
    /// Returns the path of the record.
    fn record(&self) -> PathBuf;

    /// Returns the directory of the logs.
    fn logs(&self) -> PathBuf;

    /// Reads the sources as they are now.
    fn sources(&self) -> anyhow::Result<Sources>;

    /// Returns the present commit and date.
    fn stamp(&self) -> anyhow::Result<Stamp>;

    /// Builds the test programs that these options of cargo select, and lists their tests.
    fn suites(&self, targets: &BTreeSet<&str>) -> anyhow::Result<Vec<Suite>>;

    /// Runs cargo with these arguments.
    fn build(&self, line: &str) -> anyhow::Result<()>;

    /// Returns a variable that is set and changes what tests check.
    fn overriding_variable(&self) -> Option<&'static str>;
}

/// The working tree that this program was built from.
pub(super) struct WorkingTree;

impl Checkout for WorkingTree {
    fn record(&self) -> PathBuf {
        root().join(RECORD)
    }

    fn logs(&self) -> PathBuf {
        target_dir().join("soak")
    }

    fn sources(&self) -> anyhow::Result<Sources> {
        let list =
            git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard", WITHOUT_RECORD])?;
        let paths: Vec<_> = list.split('\0').filter(|path| root().join(path).is_file()).collect();
        let hashes = git(&[&["hash-object", "--"], &paths[..]].concat())?;
        let files: BTreeMap<_, _> =
            paths.into_iter().map(String::from).zip(hashes.lines().map(String::from)).collect();

        let read = |path: &str| fs::read_to_string(root().join(path)).ok();
        Ok(Sources::new(Workspace::load()?, files, read))
    }

    fn stamp(&self) -> anyhow::Result<Stamp> {
        let mut commit = git(&["rev-parse", "--short=8", "HEAD"])?.trim().to_owned();
        if !git(&["status", "--porcelain", "--", WITHOUT_RECORD])?.is_empty() {
            commit.push('+');
        }

        let date = stdout_of(Command::new("date").args(["-u", "+%F"]))?.trim().to_owned();
        Ok(Stamp { date, commit })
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
