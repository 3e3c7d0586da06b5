//! `cargo xtask soak`: runs the checks that are too slow for `.ci/run`, area by area, and prints
//! the result and time of each. See `design/testing.md`.

mod areas;
mod suites;

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use self::areas::{AREAS, Area, Step};
pub(crate) use self::suites::check_ignore;
use self::suites::{Suite, Test};
use crate::tidy::root;

const USAGE: &str = "usage: cargo xtask soak [--list] [--only AREA]...";

/// An area that takes longer, builds aside, should be split.
const AREA_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// What the command line asks for.
struct Options {
    list: bool,
    areas: Vec<&'static Area>,
}

/// How one area went.
struct Outcome {
    area: &'static str,
    /// Without the builds.
    took: Duration,
    failures: Vec<String>,
}

/// Runs the areas that the arguments select. A failure does not stop the other steps.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    let Options { list, areas } = parse(args)?;
    if list {
        for area in areas {
            println!("{:<14}{}", area.name, area.about);
        }
        return Ok(());
    }
    let mut steps = areas.iter().flat_map(|area| area.steps);
    let needs_tests = steps.any(|step| matches!(step, Step::Tests | Step::OnEngines(..)));
    let suites = if needs_tests {
        suites::build()?
    } else {
        Vec::new()
    };
    let outcomes: Vec<_> = areas.iter().map(|area| run_area(area, &suites)).collect();
    print!("\n{}", summary(&outcomes));
    let failed = outcomes.iter().filter(|o| !o.failures.is_empty()).count();
    ensure!(failed == 0, "{failed} of {} areas failed", outcomes.len());
    Ok(())
}

fn parse(args: &[String]) -> anyhow::Result<Options> {
    let (mut list, mut areas) = (false, Vec::new());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--list" => list = true,
            "--only" => areas.push(areas::named(args.next().context(USAGE)?)?),
            _ => bail!("unknown option {arg}\n{USAGE}"),
        }
    }
    if areas.is_empty() {
        areas.extend(AREAS);
    }
    Ok(Options { list, areas })
}

fn run_area(area: &Area, suites: &[Suite]) -> Outcome {
    let mut outcome = Outcome {
        area: area.name,
        took: Duration::ZERO,
        failures: Vec::new(),
    };
    for step in area.steps {
        let commands = commands(area, *step, suites);
        if commands.is_empty() {
            outcome.failures.push("no test is in this area".to_owned());
        }
        for (title, mut command) in commands {
            println!("\n== {}: {title}", area.name);
            let start = Instant::now();
            // With CI set, a test that cannot run on this machine fails instead of being skipped.
            let status = command.env("CI", "true").status();
            if !matches!(step, Step::Build(_)) {
                outcome.took += start.elapsed();
            }
            match status {
                Ok(status) if status.success() => {}
                Ok(status) => outcome.failures.push(format!("{title}: {status}")),
                Err(error) => outcome.failures.push(format!("{title}: {error}")),
            }
        }
    }
    outcome
}

/// The commands of a step, each with a title.
fn commands(area: &Area, step: Step, suites: &[Suite]) -> Vec<(String, Command)> {
    let line = match step {
        Step::Build(line) | Step::Cargo(line) => line.to_owned(),
        Step::FreshSeeds(line) => format!("{line} --seed {}", areas::fresh_seed()),
        Step::Script(line) => {
            let mut command = Command::new("bash");
            command.args(line.split(' ')).current_dir(root());
            return vec![(line.to_owned(), command)];
        }
        Step::Tests => {
            let is_here =
                |suite: &Suite, test: &Test| areas::of_test(suite, test) == Some(area.name);
            return test_commands(suites, is_here);
        }
        Step::OnEngines(engines, modules) => {
            let mut commands = test_commands(suites, |suite, test| {
                areas::is_rig_test_of(modules, suite, test)
            });
            for (title, command) in &mut commands {
                *title += &format!(" on {engines}");
                command.env("RIG_ENGINES", engines);
            }
            return commands;
        }
    };
    let mut command = cargo();
    command.args(line.split(' '));
    command.env("RUSTDOCFLAGS", "-D warnings");
    vec![(format!("cargo {line}"), command)]
}

/// One command for each suite that has selected tests.
fn test_commands(
    suites: &[Suite],
    is_selected: impl Fn(&Suite, &Test) -> bool,
) -> Vec<(String, Command)> {
    let select = |suite: &Suite| {
        let tests: Vec<_> = suite
            .tests
            .iter()
            .filter(|test| is_selected(suite, test))
            .collect();
        let title = format!("{} tests of {}", tests.len(), suite.title());
        (!tests.is_empty()).then(|| (title, suite.command(&tests)))
    };
    suites.iter().filter_map(select).collect()
}

/// Cargo, without the variables that `cargo run` set for this program. Some build scripts watch
/// them, and their crates would be built again after every soak.
fn cargo() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command.current_dir(root());
    command
}

fn summary(outcomes: &[Outcome]) -> String {
    let mut lines = vec![format!("{:<14}{:<8}{:>7}", "area", "result", "time")];
    for outcome in outcomes {
        let result = match outcome.failures[..] {
            [] => "ok",
            _ => "FAILED",
        };
        let secs = outcome.took.as_secs();
        let time = format!("{}:{:02}", secs / 60, secs % 60);
        lines.push(format!("{:<14}{result:<8}{time:>7}", outcome.area));
        lines.extend(outcome.failures.iter().map(|why| format!("  {why}")));
        if outcome.took > AREA_TIME_MAX {
            lines.push("  took more than 30 minutes; split this area".to_owned());
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(line: &str) -> anyhow::Result<Vec<&'static str>> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Ok(parse(&args)?.areas.iter().map(|area| area.name).collect())
    }

    #[test]
    fn all_areas_run_unless_some_are_named() {
        assert_eq!(selected("").unwrap().len(), AREAS.len());
        assert_eq!(selected("--only rig --only sim").unwrap(), ["rig", "sim"]);
        for wrong in ["--only", "--only rigg", "rig"] {
            assert!(selected(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_failed_step_fails_its_area_and_the_next_step_still_runs() {
        let area = Area {
            name: "example",
            about: "",
            steps: &[
                Step::Cargo("--no-such-flag"),
                Step::Cargo("--version"),
                Step::Tests,
            ],
        };
        let failures = run_area(&area, &[]).failures;
        assert_eq!(
            failures,
            [
                "cargo --no-such-flag: exit status: 1",
                "no test is in this area"
            ]
        );
    }

    #[test]
    fn a_step_on_other_engines_names_them_and_leaves_out_the_long_tests_of_requests() {
        let names = [
            "overlay::a",
            "overlay::none_of_100_000_requests_fails",
            "power::a",
        ];
        let test = |name: &str| Test {
            name: name.to_owned(),
            tier: suites::Tier::Soak,
        };
        let suite = Suite {
            package: "integration".to_owned(),
            target: "rig".to_owned(),
            tests: names.map(test).into(),
            ..Suite::default()
        };
        let found = commands(&AREAS[0], Step::OnEngines("system", &["overlay"]), &[suite]);
        assert_eq!(found[0].0, "1 tests of integration (rig) on system");
        let engines = ("RIG_ENGINES".as_ref(), Some("system".as_ref()));
        assert!(found[0].1.get_envs().any(|variable| variable == engines));
    }

    #[test]
    fn the_summary_has_result_and_time_of_each_area() {
        let outcome = |area, secs, failures: &[&str]| Outcome {
            area,
            took: Duration::from_secs(secs),
            failures: failures.iter().map(ToString::to_string).collect(),
        };
        let outcomes = [outcome("sim", 65, &[]), outcome("rig", 1801, &["why"])];
        let expected = [
            "area          result     time",
            "sim           ok         1:05",
            "rig           FAILED    30:01",
            "  why",
            "  took more than 30 minutes; split this area",
        ];
        assert_eq!(summary(&outcomes).lines().collect::<Vec<_>>(), expected);
    }
}
