//! Whole runs of the soak, with a history in memory and a script in place of the test program.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use super::areas::{AREAS, Turn, named};
use super::checkout::{Changes, Checkout};
use super::options::tests::parse;
use super::plan::{self, Status};
use super::record::{Entry, Outcome, Record, Stamp};
use super::suites::{Suite, Test, Tier};
use super::{Lock, soak, summary};
use crate::workspace::Workspace;

const POWER: &str = "integration/tests/rig/power.rs";
const SANDBOX: &str = "crates/shell/sandbox/src/lib.rs";
const README: &str = "README.md";

/// The tests in the order of their areas, `rig` and `rig-data`.
const ALL: [&str; 3] = ["power::cut", "moves::first", "moves::second"];
const NONE: [&str; 0] = [];

struct Fake {
    dir: tempfile::TempDir,
    /// The file that each commit has changed. A commit is named after the length of this list.
    history: RefCell<Vec<&'static str>>,
    tests: RefCell<Vec<&'static str>>,
    builds: RefCell<Vec<String>>,
    commits_in_build: bool,
    has_uncommitted_changes: bool,
    variable: Option<&'static str>,
}

impl Checkout for Fake {
    fn record(&self) -> PathBuf {
        self.path("record.txt")
    }

    fn logs(&self) -> PathBuf {
        self.path("logs")
    }

    fn workspace(&self) -> &Workspace {
        static WORKSPACE: LazyLock<Workspace> = LazyLock::new(|| Workspace::load().unwrap());
        &WORKSPACE
    }

    fn changes_since(&self, commit: &str) -> Option<Changes> {
        let history = self.history.borrow();
        let later = history.get(commit.parse::<usize>().ok()?..)?;
        let files = later.iter().map(|file| (*file).to_owned()).collect();
        Some(Changes { commits: later.len(), files })
    }

    fn stamp(&self) -> anyhow::Result<Option<Stamp>> {
        let commit = self.history.borrow().len().to_string();
        let stamp = Stamp { date: "2027-01-02".to_owned(), commit };
        Ok((!self.has_uncommitted_changes).then_some(stamp))
    }

    fn suites(&self, targets: &BTreeSet<&str>) -> anyhow::Result<Vec<Suite>> {
        self.builds.borrow_mut().extend(targets.iter().map(|target| (*target).to_owned()));

        let test = |name: &&str| Test { name: (*name).to_owned(), tier: Tier::Soak };
        Ok(vec![Suite {
            package: "integration".to_owned(),
            target: "rig".to_owned(),
            tests: self.tests.borrow().iter().map(test).collect(),
            program: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake-test-program.sh").into(),
            dir: self.dir.path().to_owned(),
        }])
    }

    fn build(&self, line: &str) -> anyhow::Result<()> {
        self.builds.borrow_mut().push(line.to_owned());
        if self.commits_in_build {
            self.commit(README);
        }
        Ok(())
    }

    fn overriding_variable(&self) -> Option<&'static str> {
        self.variable
    }
}

impl Fake {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            history: RefCell::default(),
            tests: RefCell::new(ALL.to_vec()),
            builds: RefCell::default(),
            commits_in_build: false,
            has_uncommitted_changes: false,
            variable: None,
        }
    }

    /// Returns a checkout in which all tests have passed, each in one second.
    fn passed() -> Self {
        let fake = Self::new();
        assert_eq!(fake.run(""), ALL);
        for test in ALL {
            fake.set_time(test, 1);
        }
        fake
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn commit(&self, file: &'static str) {
        self.history.borrow_mut().push(file);
    }

    /// Sets the commands that a test runs.
    fn script(&self, test: &str, commands: &str) {
        fs::write(self.path(&format!("{test}.sh")), commands).unwrap();
    }

    fn load(&self) -> Record {
        Record::load(self.record()).unwrap()
    }

    fn set_time(&self, test: &str, secs: u64) {
        let area = if test.starts_with("power") { "rig" } else { "rig-data" };
        let job = format!("integration/rig {test}");
        let mut record = self.load();
        let entry = record.result(area, &job).unwrap().clone();
        record.set_result(area, &job, Entry { took: Duration::from_secs(secs), ..entry });
        record.save().unwrap();
    }

    fn try_run(&self, flags: &str) -> anyhow::Result<()> {
        fs::write(self.path("ran"), "").unwrap();
        self.builds.borrow_mut().clear();
        soak(&parse(&format!("--only rig --only rig-data --lanes 1 {flags}"))?, self)
    }

    /// Returns the tests of the last run, in the order in which they started.
    fn ran(&self) -> Vec<String> {
        fs::read_to_string(self.path("ran")).unwrap().lines().map(str::to_owned).collect()
    }

    fn run(&self, flags: &str) -> Vec<String> {
        self.try_run(flags).unwrap();
        self.ran()
    }

    fn status(&self, area: &str) -> Status {
        Status::of(named(area).unwrap(), &self.load(), self)
    }

    /// Records a run of an area with one job, without running it.
    fn record_run(&self, area: &str, date: &str, outcome: Outcome) {
        let stamp = Stamp { date: date.to_owned(), ..self.stamp().unwrap().unwrap() };
        let mut record = self.load();
        record.begin(area, stamp, &["job"]);
        record.set_result(area, "job", Entry { outcome, ..Entry::default() });
        record.save().unwrap();
    }
}

#[test]
fn a_second_run_builds_and_runs_nothing_unless_it_is_forced() {
    let fake = Fake::passed();
    let builds = ["--test=rig", "build --locked --release -p swarmd -p swarmctl"];
    assert_eq!(*fake.builds.borrow(), builds);

    assert_eq!(fake.run(""), NONE);
    assert_eq!(*fake.builds.borrow(), NONE);
    assert_eq!(fake.run("--force --list"), NONE);
    assert_eq!(fake.run("--force --filter second"), ["moves::second"]);
    assert_eq!(fake.run("--force").len(), ALL.len());
}

#[test]
fn a_failure_stops_no_other_test_and_only_that_test_is_repeated() {
    let fake = Fake::new();
    fake.script("moves::first", "exit 101");
    let error = fake.try_run("").unwrap_err().to_string();
    assert!(
        error.contains("rig-data/integration-rig-moves-first.log): exit status: 101"),
        "{error}"
    );
    assert_eq!(error.lines().count(), 2, "{error}");
    assert_eq!(fake.ran(), ALL);
    assert_eq!([fake.status("rig"), fake.status("rig-data")], [Status::Passed, Status::Incomplete]);

    fake.script("moves::first", "");
    assert_eq!(fake.run(""), ["moves::first"]);
    assert_eq!(fake.status("rig-data"), Status::Passed);
}

#[test]
fn a_failure_cancels_an_earlier_pass_and_so_does_a_test_that_is_not_found() {
    for commands in ["exit 1", "kill -9 $$", "echo 'test result: ok. 0 passed;'; exit 0"] {
        let fake = Fake::passed();
        fake.script("power::cut", commands);
        assert!(fake.try_run("--force").is_err(), "{commands}");
        assert_eq!(fake.status("rig"), Status::Incomplete, "{commands}");
    }
}

#[test]
fn an_interrupted_run_continues_with_the_test_that_was_running() {
    for (index, test) in ALL.iter().enumerate() {
        let fake = Fake::passed();
        fs::copy(fake.path(&format!("record-at-{test}")), fake.record()).unwrap();
        assert_eq!(fake.status("rig-data"), Status::Incomplete);
        assert_eq!(fake.run(""), ALL[index..]);
    }
}

#[test]
fn a_change_repeats_only_the_areas_that_cover_it_and_each_as_a_whole() {
    let fake = Fake::passed();
    fake.commit(README);
    assert_eq!(fake.run(""), NONE);

    fake.commit(SANDBOX);
    assert_eq!([fake.status("rig"), fake.status("rig-data")], [Status::Passed, Status::Changed]);
    assert_eq!(fake.run("--filter first"), ["moves::first"]);
    assert_eq!(fake.run(""), ["moves::second"]);

    let commit_of = |area| fake.load().run(area).unwrap().stamp.commit.clone();
    assert_eq!([commit_of("rig"), commit_of("rig-data")], ["0", "2"]);
}

#[test]
fn a_new_test_is_due_and_a_removed_one_leaves_the_record() {
    let fake = Fake::passed();
    fake.tests.borrow_mut()[0] = "power::added";
    fake.commit(POWER);

    assert_eq!(fake.run(""), ["power::added"]);
    let record = fake.load();
    assert_eq!(
        Vec::from_iter(record.run("rig").unwrap().jobs.keys()),
        ["integration/rig power::added"]
    );
}

#[test]
fn a_pass_does_not_count_after_many_commits_or_without_its_commit() {
    let fake = Fake::passed();
    fake.history.borrow_mut().extend([README; 20]);
    assert_eq!(fake.status("rig"), Status::Passed);

    fake.commit(README);
    assert_eq!(fake.status("rig"), Status::Stale);
    assert_eq!(fake.run(""), ALL);

    fake.history.borrow_mut().clear();
    assert_eq!(fake.status("rig"), Status::Changed);
}

#[test]
fn the_longest_test_of_any_area_starts_first() {
    let fake = Fake::passed();
    fake.set_time("moves::second", 600);
    fake.set_time("power::cut", 300);
    assert_eq!(fake.run("--force"), ["moves::second", "power::cut", "moves::first"]);
}

#[test]
fn tests_that_have_never_run_start_first_and_then_those_that_have_failed() {
    let fake = Fake::passed();
    fake.set_time("moves::second", 600);
    fake.set_time("power::cut", 300);
    fake.script("moves::first", "exit 1");
    assert!(fake.try_run("--force --filter first").is_err());

    fake.script("moves::first", "");
    fake.tests.borrow_mut().push("moves::untried");
    let expected = ["moves::untried", "moves::first", "moves::second", "power::cut"];
    assert_eq!(fake.run("--force"), expected);
}

#[test]
fn no_test_starts_after_the_time_limit_and_the_next_run_continues() {
    let fake = Fake::new();
    assert_eq!(fake.run("--minutes 0"), NONE);
    assert_eq!(fake.status("rig"), Status::Incomplete);

    // The limit passes during the first test at the latest, which still gets its result.
    fake.script("power::cut", "sleep 2");
    let mut options = parse("--only rig --only rig-data --lanes 1").unwrap();
    options.time_limit = Some(Duration::from_secs(2));
    soak(&options, &fake).unwrap();
    let started = fake.ran().len();
    assert!(started <= 1);

    assert_eq!(fake.run("--minutes 60"), ALL[started..]);
}

#[test]
fn a_missed_target_is_recorded_and_reported_but_hides_no_failure() {
    let fake = Fake::new();
    let report = "echo 'test power::cut ... MISSED TARGET: 31 MiB' >&2";
    fake.script("power::cut", report);
    assert_eq!(fake.run(""), ALL);
    assert_eq!(fake.status("rig"), Status::Passed);

    fake.set_time("power::cut", 65);
    let results = summary::results(&[named("rig").unwrap()], &fake.load());
    assert_eq!(results, "rig               1 of 1 passed in 1:05\n  missed target: 31 MiB\n");

    fake.script("power::cut", &format!("{report}; exit 3"));
    assert!(fake.try_run("--force").is_err());
}

#[test]
fn nothing_is_recorded_unless_the_results_describe_one_commit() {
    for fake in [
        Fake { variable: Some("RIG_ENGINES"), ..Fake::new() },
        Fake { commits_in_build: true, ..Fake::new() },
        Fake { has_uncommitted_changes: true, ..Fake::new() },
    ] {
        fs::write(fake.record(), "").unwrap();
        assert_eq!(fake.run(""), ALL);
        assert_eq!(fs::read_to_string(fake.record()).unwrap(), "");
    }
}

#[test]
fn the_release_check_needs_a_pass_of_each_of_its_areas_and_of_no_other() {
    let fake = Fake::new();
    let check = || soak(&parse("--check").unwrap(), &fake).map_err(|error| error.to_string());
    for area in AREAS.iter().filter(|area| area.turn() == Turn::Release) {
        assert!(check().unwrap_err().contains(area.name));
        fake.record_run(area.name, "2027-01-02", Outcome::Passed);
    }
    check().unwrap();

    fake.record_run("drill", "2027-01-02", Outcome::Skipped);
    fake.commit("crates/shell/git-runner/src/lib.rs");
    let refusal = "the record is outdated for loopback, rig-compose, drill\n";
    assert!(check().unwrap_err().starts_with(refusal), "{:?}", check());
}

#[test]
fn the_rotation_takes_the_area_that_has_waited_longest_whatever_its_result() {
    let fake = Fake::new();
    let next = || plan::next_in_rotation(&fake.load()).unwrap().name;
    for area in AREAS.iter().filter(|area| area.name != "year") {
        fake.record_run(area.name, "2027-01-03", Outcome::Failed);
    }
    fake.record_run("loopback", "2027-01-01", Outcome::Passed);
    fake.record_run("torture", "2027-01-02", Outcome::Passed);
    assert_eq!(next(), "year");

    fake.record_run("year", "2027-01-04", Outcome::Failed);
    assert_eq!(next(), "torture");
}

#[test]
fn a_second_soak_in_the_same_checkout_is_refused() {
    let fake = Fake::new();
    let _first = Lock::take(&fake.logs()).unwrap();
    let error = fake.try_run("").unwrap_err().to_string();
    assert_eq!(error, "another soak is running in this checkout");
    fake.try_run("--list").unwrap();
}
