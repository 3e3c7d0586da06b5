//! Runs the commands that messages and hints suggest, and checks that they work.
//!
//! A test quotes a message from the sources with [`advice`] and runs its commands. If the test can
//! trigger the message, it runs the commands as printed. [`sources`] fails for any suggested
//! command that no test quotes.

mod backups;
pub(crate) mod console;
pub(crate) mod ingress;
mod nodes;
mod repairs;
mod scaling;
mod services;
mod sources;
mod volumes;

use std::fs::File;
use std::ops::Range;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration::{Cluster, Role};

/// The prefixes of commands in backquotes.
const QUOTED: [&str; 6] = ["swarmd ", "swarmctl ", "docker ", "kill ", "mv ", "rm "];

/// The prefixes of unquoted commands, which extend to the end of the line.
const BARE: [&str; 4] = ["swarmd init", "swarmd join", "swarmctl ", "docker -H "];

/// Returns the byte ranges of the commands in a text.
fn commands_in(text: &str) -> Vec<Range<usize>> {
    let command = |(at, _)| {
        let (before, rest): (&str, &str) = text.split_at(at);
        let begins = |words: &[&str]| words.iter().any(|word| rest.starts_with(word));
        if before.ends_with('`') && begins(&QUOTED) {
            return Some(at..at + rest.find('`')?);
        }
        let is_apart = before.is_empty() || before.ends_with("  ") || before.ends_with(": ");
        let line = rest.lines().next()?;
        // Skip usage lines, and the templates for examples and `--dry-run` output.
        let is_command = !line.contains("[OPTIONS]") && !line.starts_with("swarmctl {");
        (is_apart && begins(&BARE) && is_command).then(|| at..at + line.len())
    };
    text.char_indices().filter_map(command).collect()
}

/// Returns whether a word is a placeholder, such as `NODE` or `{name}`.
fn is_placeholder(word: &str) -> bool {
    let is_name = word.starts_with('{') && !word.starts_with("{{");
    is_name || word.chars().all(|c| c.is_ascii_uppercase() || ":=".contains(c))
}

/// Splits a line into words, honoring single quotes as a shell does.
fn words(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let words = line.split(|c| {
        is_quoted ^= c == '\'';
        c == ' ' && !is_quoted
    });
    words.map(|word| word.replace('\'', "")).collect()
}

/// The commands that a message suggests.
#[must_use = "they are to be run"]
pub(crate) struct Advice {
    text: String,
    own_words: Vec<String>,
}

/// Returns the commands in a message fragment, which must be quoted verbatim from the sources.
pub(crate) fn advice(quote: &'static str) -> Advice {
    Advice { text: quote.to_owned(), own_words: Vec::new() }
}

impl Advice {
    /// Finds the fragment in real output, which fills in the placeholders in braces.
    pub(crate) fn printed_in(mut self, output: &str) -> Result<Self> {
        let missing = || format!("{:?} is not in: {output}", self.text);
        let mut fixed = self.text.split(['{', '}']).step_by(2);
        let first = fixed.next().unwrap_or_default();
        let start = output.find(first).with_context(missing)?;
        let mut end = start + first.len();
        for piece in fixed {
            end += match piece {
                "" => output[end..].lines().next().unwrap_or_default().len(),
                _ => output[end..].find(piece).with_context(missing)? + piece.len(),
            };
        }
        self.text = output[start..end].to_owned();
        Ok(self)
    }

    /// Supplies the user's arguments. They replace the placeholders in order, and the rest are
    /// appended to the last command. `<FILE` redirects standard input.
    pub(crate) fn with(mut self, words: &[&str]) -> Self {
        self.own_words.extend(words.iter().map(|&w| w.to_owned()));
        self
    }

    /// Runs a `compose` command as if in the directory of this file.
    pub(crate) fn in_project(mut self, file: &std::path::Path) -> Self {
        let command = format!("swarmctl compose -f {} ", file.display());
        self.text = self.text.replace("swarmctl compose ", &command);
        self
    }

    /// Returns the words of each command, for a test that has no cluster to run them on.
    pub(crate) fn lines(self) -> Result<Vec<Vec<String>>> {
        let commands = commands_in(&self.text).into_iter();
        let mut lines: Vec<_> = commands.map(|at| words(&self.text[at])).collect();
        let mut own = self.own_words.into_iter();
        for open in lines.iter_mut().flatten().filter(|word| is_placeholder(word)) {
            *open = own.next().with_context(|| format!("a word for {open}"))?;
        }
        lines.last_mut().context("no command")?.extend(own);
        Ok(lines)
    }

    /// Runs the commands in order on a node, and returns the output of the last one. If a command
    /// starts a daemon, waits until it is ready.
    pub(crate) fn run(self, cluster: &mut Cluster, node: usize) -> Result<String> {
        let mut printed = String::new();
        for line in &self.lines()? {
            let line: Vec<_> = line.iter().map(String::as_str).collect();
            printed = run(cluster, node, &line).with_context(|| line.join(" "))?;
        }
        Ok(printed)
    }
}

fn run(cluster: &mut Cluster, node: usize, line: &[&str]) -> Result<String> {
    let finish = |command: &mut Command| {
        let done = command.output()?;
        ensure!(done.status.success(), "{done:?}");
        Ok(String::from_utf8(done.stdout)?)
    };
    match line {
        ["swarmctl", args @ .., input] if let Some(file) = input.strip_prefix('<') => {
            finish(cluster.ctl_command(node, args).stdin(File::open(file)?))
        }
        ["swarmctl", args @ ..] => cluster.ctl_ok(node, args),
        ["swarmd", "run" | "init" | "join" | "restore", ..] if !line.contains(&"--detach") => {
            cluster.start(node, &line[1..])?;
            cluster.ready(node)
        }
        ["swarmd", args @ ..] => cluster.swarmd(node, args)?.ok(),
        ["docker", ..] => cluster.docker(node).ok(&line.join(" ")),
        _ => finish(Command::new(line[0]).args(&line[1..])),
    }
}

/// Returns the `swarmd join` arguments for joining the first node's cluster as a worker.
pub(crate) fn worker_join_args(cluster: &Cluster) -> Result<[String; 2]> {
    let token = format!("--token={}", cluster.token(0, Role::Worker)?);
    Ok([token, cluster.node(0).endpoint()])
}

/// Rejoins a node as a worker, for hints that end in "and join again".
pub(crate) fn join_again(cluster: &mut Cluster, node: usize) -> Result<()> {
    let [token, seed] = worker_join_args(cluster)?;
    run(cluster, node, &["swarmd", "join", &token, &seed]).map(drop)
}
