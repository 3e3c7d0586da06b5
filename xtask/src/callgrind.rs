//! `cargo xtask callgrind`: counts the instructions of the scheduler's and the orchestrator's hot
//! paths, to detect regressions without timing noise. The baseline is in
//! `design/instruction-counts.md`. Requires valgrind.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use crate::soak::{MISSED_TARGET, ONLY_TARGETS_MISSED};

/// The page that holds the baseline counts.
const BASELINE: &str = "design/instruction-counts.md";

/// The allowed increase over the baseline, in percent, since compilers and allocators differ.
const TOLERANCE_PERCENT: u64 = 10;

/// A program with hot paths.
struct Program {
    package: &'static str,
    example: &'static str,
    /// The meaning of its two numeric arguments.
    numbers: &'static str,
    /// The arguments of each run: two numbers and a scenario.
    shapes: &'static [(u64, u64, &'static str)],
    /// The functions that are counted, including their callees.
    paths: &'static [&'static str],
}

const PROGRAMS: [Program; 2] = [
    Program {
        package: "scheduler",
        example: "hot_paths",
        numbers: "nodes × tasks",
        shapes: &[
            (1_000, 10_000, "none"),
            (1_000, 10_000, "one"),
            (1_000, 10_000, "each"),
            (1_000, 10_000, "binpack"),
            (1_000, 10_000, "wishes"),
            (1_000, 10_000, "wake"),
            (1_000, 2_000, "again"),
            (10_000, 1_000, "each"),
            (10_000, 1_000, "each-binpack"),
            (10_000, 1_000, "each-random"),
            (10_000, 1_000, "each-wishes"),
            (10_000, 1_000, "each-racks"),
        ],
        paths: &["index", "plan", "apply", "observe", "event"],
    },
    Program {
        package: "orchestrator",
        example: "slot_paths",
        numbers: "slots × events",
        shapes: &[(100_000, 0, "start"), (100_000, 100, "death"), (100_000, 100, "update")],
        paths: &["start", "death", "update"],
    },
];

/// Runs the task. A path that exceeds its baseline by more than the tolerance is a missed target.
pub(crate) fn run() -> ExitCode {
    match count_all() {
        Ok(table) => {
            print!("{table}");
            ExitCode::from(compare(&table, &fs::read_to_string(BASELINE).unwrap_or_default()))
        }
        Err(why) => {
            eprintln!("{why}");
            ExitCode::FAILURE
        }
    }
}

/// Returns Markdown tables in the baseline's format: thousands of instructions by scenario and
/// path.
fn count_all() -> Result<String, String> {
    let mut tables = String::new();
    for program in &PROGRAMS {
        let binary = build(program)?;
        _ = write!(tables, "\n| {}, shape |", program.numbers);
        let paths = program.paths;
        paths.iter().for_each(|path| _ = write!(tables, " {path} |"));
        _ = writeln!(tables, "\n|---|{}", "---|".repeat(paths.len()));
        for (first, second, shape) in program.shapes {
            _ = write!(tables, "| {first} × {second}, {shape} |");
            let counted = count(&binary, [&first.to_string(), &second.to_string(), shape])?;
            for path in paths {
                _ = write!(tables, " {} |", instructions(&counted, path) / 1000);
            }
            tables.push('\n');
        }
    }
    Ok(tables)
}

fn build(program: &Program) -> Result<PathBuf, String> {
    let Program { package, example, .. } = program;
    let built = crate::workspace::cargo()
        .args(["build", "--quiet", "--profile=dist", "-p", package])
        .args(["--example", example])
        .status();
    if !built.is_ok_and(|status| status.success()) {
        return Err(format!("building the example {example} of {package} failed"));
    }
    let own = std::env::current_exe().map_err(|e| format!("find the target directory: {e}"))?;
    let target = own.ancestors().nth(2).map(PathBuf::from);
    let examples = target.unwrap_or_default().join("dist/examples");
    Ok(examples.join(example))
}

/// Runs a program under callgrind, and returns the inclusive counts from `callgrind_annotate`.
fn count(program: &Path, args: [&str; 3]) -> Result<String, String> {
    let counts = std::env::temp_dir().join(format!("callgrind.{}", std::process::id()));
    let file = counts.display();
    let ran = Command::new("valgrind")
        .args(["--quiet", "--tool=callgrind", "--toggle-collect=*path_*"])
        .arg(format!("--callgrind-out-file={file}"))
        .arg(program)
        .args(args)
        .output()
        .map_err(|e| format!("run valgrind (is it installed?): {e}"))?;
    let text = Command::new("callgrind_annotate")
        .args(["--inclusive=yes", "--threshold=100"])
        .arg(&counts)
        .output()
        .map_err(|e| format!("run callgrind_annotate (it comes with valgrind): {e}"))?;
    _ = fs::remove_file(&counts);
    if !ran.status.success() || !text.status.success() {
        let stderr = String::from_utf8_lossy(&ran.stderr);
        return Err(format!("valgrind counted nothing: {stderr}"));
    }
    Ok(String::from_utf8_lossy(&text.stdout).into_owned())
}

/// Returns the instruction count of one path, or 0 if it did not run.
fn instructions(counted: &str, path: &str) -> u64 {
    let name = format!("::path_{path} ");
    let line = counted.lines().find(|line| line.contains(&name));
    let number = line.and_then(|line| line.split_whitespace().next());
    let digits = number.map(|number| number.replace(',', ""));
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

/// Prints each regression and each missing baseline, and returns the exit code.
fn compare(table: &str, baseline: &str) -> u8 {
    let mut lacks_baseline = false;
    let mut exit_code = 0;
    for (shape, now) in rows(table) {
        let Some((_, then)) = rows(baseline).find(|(known, _)| *known == shape) else {
            eprintln!("{shape}: not on record in {BASELINE}, add the row above");
            lacks_baseline = true;
            continue;
        };
        for ((column, now), then) in (1..).zip(now).zip(then) {
            if now * 100 > then * (100 + TOLERANCE_PERCENT) {
                eprintln!(
                    "{MISSED_TARGET}{shape}, column {column}: \
                     {now} thousand instructions, {then} on record"
                );
                exit_code = ONLY_TARGETS_MISSED;
            }
        }
    }
    if lacks_baseline { 1 } else { exit_code }
}

/// Parses table rows into a scenario and its counts.
fn rows(table: &str) -> impl Iterator<Item = (String, Vec<u64>)> {
    table.lines().filter_map(|line| {
        let mut cells = line.trim_matches('|').split('|').map(str::trim);
        let shape = cells.next().filter(|s| s.contains(" × "))?;
        let counts: Option<Vec<u64>> = cells.map(|c| c.parse().ok()).collect();
        let counts = counts.filter(|c| !c.is_empty())?;
        Some((shape.to_owned(), counts))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_found_by_its_whole_name() {
        let text = "1,234 (5.0%)  ???:hot_paths::path_planned [x]\n \
                    5,143,799 (33.33%)  ???:hot_paths::path_plan [x]";
        assert_eq!(instructions(text, "plan"), 5_143_799);
        assert_eq!(instructions(text, "apply"), 0);
    }

    #[test]
    fn a_regression_is_a_missed_target_and_a_missing_baseline_is_a_failure() {
        let baseline = "| 1 × 2, a | 100 |";
        assert_eq!(compare("| 1 × 2, a | 110 |", baseline), 0);
        assert_eq!(compare("| 1 × 2, a | 111 |", baseline), ONLY_TARGETS_MISSED);
        assert_eq!(compare("| 1 × 2, b | 1 |\n| 1 × 2, a | 111 |", baseline), 1);
    }

    #[test]
    fn rows_are_read_from_tables_and_nothing_else() {
        let text = "| 1 × 2, one | 3 | 4 |\n| 1 × 2 | no service | 5 |\n|---|---|\nwords × words";
        let rows: Vec<_> = rows(text).collect();
        assert_eq!(rows, [("1 × 2, one".to_owned(), vec![3, 4])]);
    }
}
