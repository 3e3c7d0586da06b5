//! Turns the steps of an area into jobs, and runs them. A job is one test or one command.
//!
//! The name of a test's job is `PACKAGE/TARGET TEST`, to which `on ENGINES` may be added. That of a
//! command is `$ COMMAND`.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use super::areas::{self, Area, Step};
use super::record::{Outcome, Record};
use super::suites::{Suite, Test};
use super::supervisor;
use crate::workspace::{cargo, root, target_dir};

/// What a job prints before a target of speed or memory that it has missed.
pub(crate) const MISSED_TARGET: &str = "MISSED TARGET: ";

/// The exit code of a [`Step::Measure`] whose only findings are missed targets.
pub(crate) const ONLY_TARGETS_MISSED: u8 = 3;

/// The exit code of a [`Step::PlainScript`] that cannot get what it needs.
const SKIPPED: i32 = 77;

/// What a test program prints if it has found the one test, and that has passed.
const ONE_TEST_PASSED: &str = "test result: ok. 1 passed;";

pub(super) struct Job {
    pub(super) area: &'static Area,
    pub(super) name: String,
    step: Step,
    /// The test, if the step runs tests.
    test: Option<SuiteTest>,
    /// The first seed, once [`Self::choose_seeds`] has chosen one.
    pub(super) first_seed: Option<u64>,
}

struct SuiteTest {
    suite: Suite,
    name: String,
}

/// Returns all jobs of an area.
pub(super) fn of_area(area: &'static Area, suites: &[Suite]) -> anyhow::Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for &step in area.steps {
        if let Some(line) = step.command_line() {
            jobs.push(Job { area, name: format!("$ {line}"), step, test: None, first_seed: None });
            continue;
        }

        let tests = suites.iter().flat_map(|suite| {
            suite.tests.iter().filter_map(move |test| test_job(area, step, suite, test))
        });
        let count_before = jobs.len();
        jobs.extend(tests);
        ensure!(jobs.len() > count_before, "no test is in the area {}", area.name);
    }
    Ok(jobs)
}

/// Returns the job for a test, if the step runs it.
fn test_job(area: &'static Area, step: Step, suite: &Suite, test: &Test) -> Option<Job> {
    let mut name = format!("{} {}", suite.title(), test.name);
    let is_selected = if let Step::OnEngines(engines, modules) = step {
        name += &format!(" on {engines}");
        areas::is_rig_test_of(modules, suite, test)
    } else {
        areas::of_test(suite, test) == Some(area.name)
    };
    if !is_selected {
        return None;
    }

    let test = SuiteTest { suite: suite.without_tests(), name: test.name.clone() };
    Some(Job { area, name, step, test: Some(test), first_seed: None })
}

impl Job {
    /// Returns the path of the file that gets its output.
    pub(super) fn log_path(&self, logs: &Path) -> PathBuf {
        let words = self.name.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        logs.join(self.area.name).join(words.join("-") + ".log")
    }

    /// Gives a run of the simulator fresh seeds, or those of its last run if that failed. Other
    /// seeds would probably pass, and hide the failure.
    pub(super) fn choose_seeds(&mut self, record: &Record) {
        if !matches!(self.step, Step::FreshSeeds(_)) {
            return;
        }

        let last = record.result(self.area.name, &self.name);
        let failure = last.filter(|entry| entry.outcome == Outcome::Failed);
        let failed_seed = failure.and_then(|entry| entry.first_seed);
        self.first_seed = Some(failed_seed.unwrap_or_else(areas::fresh_seed));
    }

    /// Runs the job, and fails if it does.
    pub(super) fn run(&self, lane: usize, log_path: &Path) -> anyhow::Result<Outcome> {
        let mut command = self.command();
        // With CI set, a test that cannot run on this machine fails instead of being skipped.
        command.env("CI", "true").env("RIG_LANE", lane.to_string());
        command.env("SWARM_BIN_DIR", self.area.programs());

        fs::create_dir_all(log_path.parent().context("find the directory of the log")?)?;
        let mut log = File::create(log_path)?;
        writeln!(log, "== {command:?}")?;
        let status = supervisor::run(&command, self.area.job_time_limit(), log)?;

        if matches!(self.step, Step::PlainScript(_)) && status.code() == Some(SKIPPED) {
            return Ok(Outcome::Skipped);
        }
        let has_only_missed_targets = matches!(self.step, Step::Measure(_))
            && status.code() == Some(ONLY_TARGETS_MISSED.into());
        ensure!(status.success() || has_only_missed_targets, status);

        // A test program also succeeds if another build has replaced it with one without the test.
        if self.test.is_some() {
            ensure!(read_log(log_path).contains(ONE_TEST_PASSED), "the test did not run");
        }
        Ok(Outcome::Passed)
    }

    fn command(&self) -> Command {
        if let Some(SuiteTest { suite, name }) = &self.test {
            let mut command = suite.command(name);
            if let Step::OnEngines(engines, _) = self.step {
                command.env("RIG_ENGINES", engines);
            }
            return command;
        }

        let line = self.step.command_line().unwrap_or_default();
        let mut command = match self.step {
            Step::Cargo(_) => cargo_command(line),
            Step::Script(_) | Step::PlainScript(_) => program_in(&root(), line),
            _ => program_in(&target_dir(), line),
        };
        if let Step::Script(_) = self.step {
            command.arg(self.area.programs());
        }
        if let Some(seed) = self.first_seed {
            command.arg("--seed").arg(seed.to_string());
        }
        command
    }
}

fn cargo_command(line: &str) -> Command {
    let mut command = cargo();
    command.args(line.split(' ')).env("RUSTDOCFLAGS", "-D warnings");
    command
}

/// Returns the command for a line whose first word is a path below `dir`.
fn program_in(dir: &Path, line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(dir.join(words.next().unwrap_or_default()));
    command.args(words).current_dir(root());
    command
}

/// Returns the targets that a job has reported as missed.
pub(super) fn missed_targets(log_path: &Path) -> Vec<String> {
    let log = read_log(log_path);
    let targets = log.lines().filter_map(|line| line.split_once(MISSED_TARGET));
    targets.map(|(_, target)| target.trim().to_owned()).collect()
}

fn read_log(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::areas::{AREAS, named};
    use super::*;
    use crate::soak::suites::Tier;

    fn rig_suite(names: &[&str]) -> Suite {
        let test = |name: &&str| Test { name: (*name).to_owned(), tier: Tier::Soak };
        Suite {
            package: "integration".to_owned(),
            target: "rig".to_owned(),
            tests: names.iter().map(test).collect(),
            ..Suite::default()
        }
    }

    #[test]
    fn a_step_on_other_engines_names_them_and_leaves_out_the_long_tests_of_requests() {
        let suite =
            rig_suite(&["overlay::a", "overlay::none_of_100_000_requests_fails", "power::a"]);
        let jobs = of_area(named("rig-engines").unwrap(), &[suite]).unwrap();

        let names: Vec<_> = jobs.iter().map(|job| job.name.as_str()).collect();
        let expected = ["system", "like-29,system,28"]
            .map(|engines| format!("integration/rig overlay::a on {engines}"));
        assert_eq!(names, expected);

        let engines = ("RIG_ENGINES".as_ref(), Some("system".as_ref()));
        assert!(jobs[0].command().get_envs().any(|variable| variable == engines));
    }

    #[test]
    fn an_area_without_tests_is_an_error() {
        let error = of_area(named("rig-data").unwrap(), &[rig_suite(&["power::a"])]).err().unwrap();
        assert_eq!(error.to_string(), "no test is in the area rig-data");
    }

    #[test]
    fn commands_have_their_own_logs() {
        for area in AREAS.iter().filter(|area| area.test_targets().is_empty()) {
            let jobs = of_area(area, &[]).unwrap();
            let logs: BTreeSet<_> = jobs.iter().map(|job| job.log_path(Path::new(""))).collect();
            assert_eq!(logs.len(), area.steps.len(), "{}", area.name);
        }
    }

    #[test]
    fn fresh_seeds_are_repeated_until_they_pass() {
        let seeds_after = |result: &str| -> Vec<String> {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("record.txt");
            let job = "$ sim/swarm-sim --seeds 100 --ticks 10000";
            let text =
                format!("[sim] 2027-01-02 35134313\n{result} 0:37 {job}\n  first seed: 1700");
            fs::write(&path, text).unwrap();
            let record = Record::load(path).unwrap();

            let mut jobs = of_area(named("sim").unwrap(), &[]).unwrap();
            jobs.retain(|job| !job.name.contains("--twice"));
            let seed_of = |mut job: Job| {
                job.choose_seeds(&record);
                let command = job.command();
                let seed = command.get_args().skip_while(|word| *word != "--seed").nth(1)?;
                Some(seed.to_str()?.to_owned())
            };
            jobs.into_iter().filter_map(seed_of).collect()
        };

        let [repeated, other, _] = seeds_after("FAILED").try_into().unwrap();
        assert_eq!(repeated, "1700");
        assert_ne!(other, "1700");

        let [fresh, _, _] = seeds_after("passed").try_into().unwrap();
        assert_ne!(fresh, "1700");
    }

    #[test]
    fn only_a_measurement_may_miss_targets_and_only_a_script_may_be_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let outcome = |step| {
            let job =
                Job { area: &AREAS[0], name: String::new(), step, test: None, first_seed: None };
            job.run(1, &dir.path().join("log")).unwrap_or(Outcome::Failed)
        };

        // The shell splits words at tabs too.
        for (step, expected) in [
            (Step::Measure("/bin/sh -c exit\t3"), Outcome::Passed),
            (Step::Measure("/bin/sh -c exit\t1"), Outcome::Failed),
            (Step::Program("/bin/sh -c exit\t3"), Outcome::Failed),
            (Step::Program("/bin/sh -c exit\t77"), Outcome::Failed),
            (Step::PlainScript("/bin/sh -c exit\t77"), Outcome::Skipped),
            (Step::Cargo("--no-such-flag"), Outcome::Failed),
            (Step::Cargo("--version"), Outcome::Passed),
        ] {
            assert_eq!(outcome(step), expected, "{step:?}");
        }
    }

    #[test]
    fn other_crates_report_missed_targets_in_the_same_words() {
        let source = |path| fs::read_to_string(root().join(path)).unwrap();
        assert!(source("integration/src/targets.rs").contains(MISSED_TARGET));

        let growth = source("crates/sim/growth/src/main.rs");
        assert!(growth.contains(MISSED_TARGET));
        assert!(growth.contains(&format!("ONLY_TARGETS_MISSED: u8 = {ONLY_TARGETS_MISSED};")));
    }
}
