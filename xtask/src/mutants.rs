//! `cargo xtask mutants`: measures how many planted bugs a crate's own tests notice.
//!
//! `cargo-mutants` lists the possible bugs of a crate, and tries those that [`sample`] chooses. It
//! edits the sources, so it runs in a [`copy`] of the tree. See "Mutation tests" in
//! `design/testing.md`.

mod copy;
mod options;
mod sample;
mod score;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};

use self::options::Options;
use self::score::Score;
use crate::proto::GENERATED;
use crate::workspace::{Workspace, cargo, root, stdout_of, target_dir};

/// Rings 0 to 2 and the deploy planner, which do no I/O. A mutant of another crate could delete
/// files or end processes.
const PURE_DIRS: [&str; 4] =
    ["crates/core", "crates/codec", "crates/api", "crates/client/deploy-plan"];

/// A mutant whose tests take longer than this is caught, because it has made a loop endless.
const TEST_SECONDS_MAX: &str = "120";

/// The exit codes of a run that has results: all caught, some missed, some timed out, and stopped
/// by `timeout`.
const EXIT_CODES_WITH_RESULTS: [i32; 4] = [0, 2, 3, 124];

/// Tries a sample of mutants in each selected crate, and prints the scores.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    let options = Options::parse(args)?;
    let deadline = Instant::now() + options.time_limit;
    let workspace = Workspace::load()?;
    let dir = target_dir().join("mutants");
    fs::create_dir_all(&dir)?;

    // Two runs would mutate the same copy.
    let lock = fs::File::create(dir.join("lock"))?;
    lock.try_lock().context("another `cargo xtask mutants` is running in this checkout")?;

    let mut runner = Runner { tree: dir.join("tree"), diff: None, deadline };
    let mut crates = require_pure(&workspace, &options.crates)?;
    if let Some(revision) = &options.revision {
        let diff = git(&["diff", "--no-ext-diff", "--default-prefix", revision, "--"])?;
        fs::write(runner.diff.insert(dir.join("changes.diff")), diff)?;

        if crates.is_empty() {
            let files = git(&["diff", "--name-only", revision, "--"])?;
            crates = pure_crates_of(&workspace, files.lines());
        }
    }
    ensure!(!crates.is_empty(), "the diff changes no crate in {}", PURE_DIRS.join(", "));
    stdout_of(cargo().args(["mutants", "--version"]))
        .context("cargo-mutants is missing; run `cargo install --locked cargo-mutants`")?;

    let mut scores = Vec::new();
    for name in crates {
        // A run that was stopped may have left a mutant in the copy.
        let files = git(&["ls-files", "-z", "--cached", "--others", "--exclude-standard"])?;
        copy::update(&root(), &runner.tree, files.split_terminator('\0').map(Path::new))?;

        let all = runner.list(&name)?;
        let chosen = sample::choose(all.lines(), options.seed, options.sample);
        let results = dir.join("results").join(&name);
        runner.test(&name, &chosen, &results)?;
        scores.push(Score::read(name, &chosen, &results.join("mutants.out")));
    }

    print!("{}", score::report(&scores));
    println!("The diff and the log of each mutant are in {}.", dir.join("results").display());
    Ok(())
}

fn git(args: &[&str]) -> anyhow::Result<String> {
    stdout_of(Command::new("git").args(args).current_dir(root()))
}

fn is_pure(dir: &Path) -> bool {
    PURE_DIRS.iter().any(|pure| dir.starts_with(pure))
}

fn require_pure(workspace: &Workspace, names: &[String]) -> anyhow::Result<BTreeSet<String>> {
    for name in names {
        let package = workspace.0.get(name).with_context(|| format!("no crate is named {name}"))?;
        ensure!(
            is_pure(&package.dir),
            "{name} does I/O, so a mutant could harm this machine; choose a crate in {}",
            PURE_DIRS.join(", ")
        );
    }
    Ok(names.iter().cloned().collect())
}

fn pure_crates_of<'a>(
    workspace: &Workspace,
    files: impl Iterator<Item = &'a str>,
) -> BTreeSet<String> {
    let files: Vec<_> = files.map(Path::new).filter(|file| is_pure(file)).collect();
    workspace
        .0
        .iter()
        .filter(|(_, package)| files.iter().any(|file| file.starts_with(&package.dir)))
        .map(|(name, _)| name.clone())
        .collect()
}

/// Calls `cargo-mutants` in the copy of the tree.
struct Runner {
    tree: PathBuf,
    /// A file with the diff to whose lines the mutants are limited.
    diff: Option<PathBuf>,
    deadline: Instant,
}

impl Runner {
    /// Returns the names of a crate's mutants, one on each line.
    fn list(&self, name: &str) -> anyhow::Result<String> {
        let mut command = cargo();
        self.select(&mut command, name);
        if let Some(diff) = &self.diff {
            command.arg("--in-diff").arg(diff);
        }
        stdout_of(command.arg("--list"))
    }

    /// Tries the mutants until the deadline, and leaves their outcomes below `results`.
    fn test(&self, name: &str, mutants: &[&str], results: &Path) -> anyhow::Result<()> {
        if results.exists() {
            fs::remove_dir_all(results)?;
        }
        fs::create_dir_all(results)?;

        // To `timeout`, zero means no limit.
        let seconds = self.deadline.saturating_duration_since(Instant::now()).as_secs();
        if mutants.is_empty() || seconds == 0 {
            return Ok(());
        }

        let mut command = Command::new("timeout");
        command.args(["--foreground", "--signal=INT", &seconds.to_string()]);
        command.arg(cargo().get_program());
        self.select(&mut command, name);
        // In the order of the files, a run that is cut short would not be a fair sample.
        command.args(["--in-place", "--shuffle", "--timeout", TEST_SECONDS_MAX]);
        command.arg("--output").arg(results);
        for mutant in mutants {
            command.arg("--re").arg(sample::pattern(mutant));
        }

        // cargo-mutants 27 ignores the patterns for mutants that delete a field.
        let lines = results.join("sample.diff");
        fs::write(&lines, sample::diff(mutants, |file| fs::read_to_string(self.tree.join(file)))?)?;
        command.arg("--in-diff").arg(lines);

        let status = command.status().context("cannot run cargo-mutants")?;
        let has_results = status.code().is_some_and(|code| EXIT_CODES_WITH_RESULTS.contains(&code));
        ensure!(
            has_results,
            "cargo-mutants failed for {name}; do its tests pass without a mutant?"
        );
        Ok(())
    }

    fn select(&self, command: &mut Command, name: &str) {
        command.current_dir(&self.tree).env("CARGO_TARGET_DIR", self.tree.join("target"));
        command.args(["mutants", "--colors=never", "--package", name]);
        for dir in GENERATED {
            command.arg("--exclude").arg(format!("{dir}/**"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crates_that_do_io_are_never_mutated() {
        let workspace = Workspace::load().unwrap();

        let refusal = require_pure(&workspace, &["admission".into(), "volume-runner".into()]);
        assert!(refusal.unwrap_err().to_string().starts_with("volume-runner does I/O"));

        let changed = [
            "crates/shell/node/src/lib.rs",
            "crates/core/volume-replication/src/lib.rs",
            "README.md",
        ];
        let crates = pure_crates_of(&workspace, changed.into_iter());
        assert_eq!(Vec::from_iter(crates), ["volume-replication"]);
    }
}
