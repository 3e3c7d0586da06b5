//! `cargo xtask measure [LOG]`: prints code statistics. Given the output of `.ci/run`, it also
//! prints the duration of each step.

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::Context;

use crate::source::Source;
use crate::tidy::rust_files;
use crate::workspace::root;

/// The crates with the leader's logic, and the crate that executes its decisions.
const LEADER: [&str; 7] = [
    "crates/core/leadership/",
    "crates/core/orchestrator/",
    "crates/core/allocator/",
    "crates/core/scheduler/",
    "crates/core/dispatcher/",
    "crates/api/control/",
    "crates/shell/manager/",
];

/// A scalar field and a map of the service spec, as spelled in code, JSON and flags. Nothing else
/// has these names.
const FIELDS: [&[&str]; 2] =
    [&["oom_score_adj", "OomScoreAdj", "oom-score-adj"], &["sysctls", "Sysctls"]];

/// Names that Rust's conventions give to many types.
const CONVENTIONAL: [&str; 6] = ["Args", "Cli", "Command", "Config", "Error", "Result"];

/// Crates and modules that only tests and benchmarks use.
const NOT_PRODUCT: [&str; 8] = [
    "crates/sim/",
    "cmd/swarm-",
    "integration/",
    "xtask/",
    "/examples/",
    "/testgen/",
    "/testing.rs",
    "crates/shell/executor-sim/",
];

/// The lines of code of each file of the product, without its tests.
type Files = BTreeMap<String, Vec<String>>;

/// Prints the statistics.
pub(crate) fn run(args: &[String]) -> ExitCode {
    crate::exit_code(measure(args.first()))
}

fn measure(log: Option<&String>) -> anyhow::Result<()> {
    let read = |log| std::fs::read_to_string(log).with_context(|| format!("read {log}"));
    let log = log.map(read).transpose()?;
    let files = product()?;
    print_leader(&files);
    print_assertions(&files);
    print_fields(&files);
    print_duplicate_names(&files);
    for (step, seconds) in steps(&log.unwrap_or_default()) {
        println!("{seconds:>5} s  {step}");
    }
    Ok(())
}

fn product() -> anyhow::Result<Files> {
    let (root, mut files) = (root(), Files::new());
    for path in rust_files(&root) {
        let name = path.strip_prefix(&root)?.display().to_string();
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {name}"))?;
        let code: Vec<_> = Source::new(&text, &name).code().map(Into::into).collect();
        if !code.is_empty() && !NOT_PRODUCT.iter().any(|part| name.contains(part)) {
            files.insert(name, code);
        }
    }
    Ok(files)
}

fn below<'a>(files: &'a Files, folder: &'a str) -> impl Iterator<Item = &'a Vec<String>> {
    let inside = files.iter().filter(move |(n, _)| n.starts_with(folder));
    inside.map(|(_, code)| code)
}

fn print_leader(files: &Files) {
    let (waiting, pure): (Vec<_>, Vec<_>) = LEADER
        .iter()
        .flat_map(|folder| below(files, folder))
        .partition(|code| code.iter().any(|line| line.contains(".await")));
    for (what, files) in [("without", pure), ("with", waiting)] {
        let lines: usize = files.iter().map(|code| code.len()).sum();
        let files = files.len();
        println!("the leader, {what} await: {files} files, {lines} lines");
    }
}

fn print_assertions(files: &Files) {
    let lines: Vec<_> = below(files, "crates/core/").flatten().collect();
    let asserts = |line: &&&String| {
        let line = line.trim_start().trim_start_matches("debug_");
        line.starts_with("assert!")
            || line.starts_with("assert_eq!")
            || line.starts_with("assert_ne!")
    };
    let (count, lines) = (lines.iter().filter(asserts).count(), lines.len());
    let rate = 1_000.0 * count as f64 / lines as f64;
    println!("assertions in the core: {count} in {lines} lines, {rate:.1} in 1,000");
}

fn print_fields(files: &Files) {
    for spellings in FIELDS {
        let names = |line: &String| spellings.iter().any(|word| line.contains(word));
        let count = files.values().filter(|c| c.iter().any(names)).count();
        println!("files that name the field {}: {count}", spellings[0]);
    }
}

fn print_duplicate_names(files: &Files) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for name in files.values().flatten().filter_map(|line| defined(line)) {
        *counts.entry(name).or_default() += 1;
    }
    counts.retain(|name, count| *count > 2 && !CONVENTIONAL.contains(name));
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let counts: Vec<_> = counts.iter().map(|(n, c)| format!("{n} {c}")).collect();
    println!("names of three types and more: {}", counts.join(", "));
}

/// Returns the name of the top-level type that a line defines.
fn defined(line: &str) -> Option<&str> {
    let mut words = line.split(' ').skip_while(|word| word.starts_with("pub"));
    let is_type = ["struct", "enum", "trait", "type"].contains(&words.next()?);
    let name = words.next().filter(|_| is_type)?;
    name.split(|c: char| !c.is_alphanumeric()).next()
}

/// Returns the steps of the gate with their durations in seconds. Steps that ran in parallel with
/// the tests have their own clock, which starts where the timestamps decrease.
fn steps(log: &str) -> Vec<(&str, u64)> {
    let marks = log.lines().filter_map(|line| {
        let (step, at) = line.strip_prefix("== ")?.rsplit_once(" (at ")?;
        Some((step, at.strip_suffix(" s)")?.parse::<u64>().ok()?))
    });
    let marks: Vec<_> = marks.collect();
    let spans = marks.windows(2).filter(|pair| pair[0].0 != "done");
    spans.filter_map(|pair| Some((pair[0].0, pair[1].1.checked_sub(pair[0].1)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn associated_types_define_no_name() {
        assert_eq!(defined("pub(crate) struct Run<'a> {"), Some("Run"));
        assert_eq!(defined("type At = usize;"), Some("At"));
        assert_eq!(defined("    type Err = Never;"), None);
        assert_eq!(defined("pub fn plan() {"), None);
    }

    #[test]
    fn steps_beside_the_tests_are_timed_by_their_own_clock() {
        let log = "== build (at 5 s)\nnoise\n== tests (at 65 s)\n== beside (at 165 s)\n\
                   == lints (at 0 s)\n== done (at 30 s)\n== done (at 165 s)\n";
        assert_eq!(steps(log), [("build", 60), ("tests", 100), ("lints", 30)]);
    }
}
