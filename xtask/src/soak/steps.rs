//! Turns the steps of an area into commands, and runs them.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::process::{Command, Stdio};

use anyhow::ensure;

use super::areas::{self, Area, Step};
use super::suites::{self, Suite, Test};
use crate::workspace::{cargo, root, target_dir};

/// Runs the builds of all areas first, so that none competes with a test.
pub(super) fn build(areas: &[&Area]) -> anyhow::Result<Vec<Suite>> {
    let (mut built, mut needs_tests) = (BTreeSet::new(), false);
    for step in areas.iter().flat_map(|area| area.steps) {
        needs_tests |= matches!(step, Step::Tests | Step::OnEngines(..));
        if let Step::Build(line) = step
            && built.insert(line)
        {
            ensure!(cargo().args(line.split(' ')).status()?.success(), "cargo {line} failed");
        }
    }
    if needs_tests { suites::build() } else { Ok(Vec::new()) }
}

/// Runs all other steps of an area, and returns the failures.
pub(super) fn run(area: &Area, lane: usize, suites: &[Suite], log: &File) -> Vec<String> {
    let mut failures = Vec::new();
    for step in area.steps {
        let commands = commands(area, *step, suites);
        if commands.is_empty() && !matches!(step, Step::Build(_)) {
            failures.push("no test is in this area".to_owned());
        }
        for (title, command) in commands {
            let result = execute(&title, command, lane, log);
            failures.extend(result.err().map(|error| format!("{title}: {error}")));
        }
    }
    failures
}

fn execute(title: &str, mut command: Command, lane: usize, mut log: &File) -> anyhow::Result<()> {
    writeln!(log, "\n== {title}")?;
    // With CI set, a test that cannot run on this machine fails instead of being skipped.
    command.env("CI", "true").env("RIG_LANE", lane.to_string());
    command.env("SWARM_BIN_DIR", target_dir().join("release"));
    command.stdout(log.try_clone()?).stderr(log.try_clone()?);
    let status = command.stdin(Stdio::null()).status()?;
    ensure!(status.success(), status);
    Ok(())
}

/// Returns the command for a program in the target directory.
fn built_program(line: String) -> (String, Command) {
    let mut words = line.split(' ');
    let mut command = Command::new(target_dir().join(words.next().unwrap_or_default()));
    command.args(words).current_dir(root());
    (line, command)
}

/// The commands of a step, each with a title.
fn commands(area: &Area, step: Step, suites: &[Suite]) -> Vec<(String, Command)> {
    let line = match step {
        Step::Build(_) => return Vec::new(),
        Step::Cargo(line) => line,
        Step::Program(line) => return vec![built_program(line.to_owned())],
        Step::FreshSeeds(line) => {
            return vec![built_program(format!("{line} --seed {}", areas::fresh_seed()))];
        }
        Step::Script(line) | Step::PlainScript(line) => {
            let mut words = line.split(' ');
            let mut command = Command::new(root().join(words.next().unwrap_or_default()));
            command.args(words).current_dir(root());
            if step == Step::Script(line) {
                command.arg(target_dir().join("release"));
            }
            return vec![(line.to_owned(), command)];
        }
        Step::Tests => {
            let is_here =
                |suite: &Suite, test: &Test| areas::of_test(suite, test) == Some(area.name);
            return test_commands(suites, is_here);
        }
        Step::OnEngines(engines, modules) => {
            let mut commands =
                test_commands(suites, |suite, test| areas::is_rig_test_of(modules, suite, test));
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
        let tests: Vec<_> = suite.tests.iter().filter(|test| is_selected(suite, test)).collect();
        let title = format!("{} tests of {}", tests.len(), suite.title());
        (!tests.is_empty()).then(|| (title, suite.command(&tests)))
    };
    suites.iter().filter_map(select).collect()
}

#[cfg(test)]
mod tests {
    use super::areas::AREAS;
    use super::*;

    #[test]
    fn a_failed_step_fails_its_area_and_the_next_step_still_runs() {
        let area = Area {
            steps: &[Step::Cargo("--no-such-flag"), Step::Cargo("--version"), Step::Tests],
            ..AREAS[0]
        };
        let failures = run(&area, 1, &[], &tempfile::tempfile().unwrap());
        assert_eq!(failures, ["cargo --no-such-flag: exit status: 1", "no test is in this area"]);
    }

    #[test]
    fn a_step_on_other_engines_names_them_and_leaves_out_the_long_tests_of_requests() {
        let names = ["overlay::a", "overlay::none_of_100_000_requests_fails", "power::a"];
        let test = |name: &str| Test { name: name.to_owned(), tier: suites::Tier::Soak };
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
}
