//! Whole runs of the soak, with sources in memory and a script in place of the test program.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use super::areas::named;
use super::checkout::Checkout;
use super::inputs::Sources;
use super::inputs::tests::sources_with;
use super::options::tests::parse;
use super::plan::{self, Status};
use super::record::{Entry, Record, Stamp};
use super::suites::{Suite, Test, Tier};
use super::test_file::TestFile;
use super::{Lock, jobs, soak, summary};

const MOVES: &str = "integration/tests/rig/moves.rs";
const POWER: &str = "integration/tests/rig/power.rs";
const SANDBOX: &str = "crates/shell/sandbox/src/lib.rs";
const SCHEDULER: &str = "crates/core/scheduler/src/lib.rs";
const DRBD: &str = "crates/shell/volume-drbd/src/lib.rs";

/// The tests in the order of their areas, `rig` and `rig-data`.
const ALL: [&str; 3] = ["power::cut", "moves::first", "moves::second"];
const NONE: [&str; 0] = [];

struct Fake {
    dir: tempfile::TempDir,
    files: RefCell<BTreeMap<String, String>>,
    builds: RefCell<Vec<String>>,
    /// A file that is edited during each optimized build.
    edited_in_build: Option<&'static str>,
    variable: Option<&'static str>,
}

impl Checkout for Fake {
    fn record(&self) -> PathBuf {
        self.path("record.txt")
    }

    fn logs(&self) -> PathBuf {
        self.path("logs")
    }

    fn sources(&self) -> anyhow::Result<Sources> {
        Ok(sources_with(&self.files.borrow()))
    }

    fn stamp(&self) -> anyhow::Result<Stamp> {
        Ok(Stamp { date: "2027-01-02".to_owned(), commit: "35134313".to_owned() })
    }

    fn suites(&self, targets: &BTreeSet<&str>) -> anyhow::Result<Vec<Suite>> {
        self.builds.borrow_mut().extend(targets.iter().map(|target| (*target).to_owned()));

        let mut tests = Vec::new();
        for (module, path) in [("moves", MOVES), ("power", POWER)] {
            for function in TestFile::parse(&self.files.borrow()[path]).tests.keys() {
                tests.push(Test { name: format!("{module}::{function}"), tier: Tier::Soak });
            }
        }
        Ok(vec![Suite {
            package: "integration".to_owned(),
            target: "rig".to_owned(),
            tests,
            program: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake-test-program.sh").into(),
            dir: self.dir.path().to_owned(),
        }])
    }

    fn build(&self, line: &str) -> anyhow::Result<()> {
        self.builds.borrow_mut().push(line.to_owned());
        if let Some(path) = self.edited_in_build {
            self.append(path, "// edited\n");
        }
        Ok(())
    }

    fn overriding_variable(&self) -> Option<&'static str> {
        self.variable
    }
}

impl Fake {
    fn new() -> Self {
        let fake = Self {
            dir: tempfile::tempdir().unwrap(),
            files: RefCell::default(),
            builds: RefCell::default(),
            edited_in_build: None,
            variable: None,
        };
        fake.append(MOVES, "fn helper() {}\n#[test]\nfn first() { 1 }\n#[test]\nfn second() {}\n");
        fake.append(POWER, "#[test]\nfn cut() {}\n");
        fake
    }

    /// Returns a checkout in which all tests have passed, each in less than a second.
    fn passed() -> Self {
        let fake = Self::new();
        assert_eq!(fake.run(""), ALL);
        for test in ALL {
            fake.set_time(test, 0);
        }
        fake
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn append(&self, path: &str, text: &str) {
        *self.files.borrow_mut().entry(path.to_owned()).or_default() += text;
    }

    fn replace(&self, path: &str, old: &str, new: &str) {
        let edited = self.files.borrow()[path].replace(old, new);
        self.files.borrow_mut().insert(path.to_owned(), edited);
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
        plan::area_status(named(area).unwrap(), &self.load(), &self.sources().unwrap())
    }

    /// Records a pass of an area that consists of commands, without running them.
    fn record_pass(&self, area: &str) {
        let area = named(area).unwrap();
        let sources = self.sources().unwrap();
        let mut record = self.load();
        for job in jobs::of_area(area, &[]).unwrap() {
            let entry = Entry {
                passed: true,
                took: Duration::ZERO,
                stamp: self.stamp().unwrap(),
                sources: sources.fingerprint(area, &job.name),
                missed_targets: Vec::new(),
                first_seed: None,
            };
            record.set_result(area.name, &job.name, entry);
        }
        record.set_listing(area.name, sources.listing(area));
        record.save().unwrap();
    }

    /// Runs the release check as if there were only two areas with tests and one emulated area.
    fn release_check(&self, flags: &str) -> Result<(), String> {
        let mut options = parse(flags).unwrap();
        options.areas.retain(|area| ["rig", "rig-data", "replication"].contains(&area.name));
        soak(&options, self).map_err(|error| error.to_string())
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
    assert_eq!([fake.status("rig"), fake.status("rig-data")], [Status::Passed, Status::Missing]);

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
        assert_eq!(fake.status("rig"), Status::Missing, "{commands}");
    }
}

#[test]
fn an_interrupted_run_continues_with_the_test_that_was_running() {
    for (index, test) in ALL.iter().enumerate() {
        let fake = Fake::passed();
        fs::copy(fake.path(&format!("record-at-{test}")), fake.record()).unwrap();
        assert_eq!(fake.status("rig-data"), Status::Missing);
        assert_eq!(fake.run(""), ALL[index..]);
    }
}

#[test]
fn an_edit_repeats_only_the_tests_that_it_concerns() {
    let fake = Fake::passed();
    fake.replace(MOVES, "{ 1 }", "{ 2 }");
    assert_eq!([fake.status("rig"), fake.status("rig-data")], [Status::Passed, Status::Changed]);
    assert_eq!(fake.run(""), ["moves::first"]);

    fake.replace(MOVES, "helper", "other");
    assert_eq!(fake.run(""), ["moves::first", "moves::second"]);
}

#[test]
fn a_new_test_is_due_and_a_removed_one_leaves_the_record() {
    let fake = Fake::passed();
    fake.append(POWER, "\n#[test]\nfn added() {}\n");
    assert_eq!(fake.status("rig"), Status::Changed);
    assert_eq!(fake.run("--changed"), ["power::added"]);

    fake.replace(POWER, "#[test]\nfn cut() {}\n", "");
    assert_eq!(fake.run(""), NONE);
    assert_eq!(*fake.builds.borrow(), ["--test=rig"]);
    assert_eq!(Vec::from_iter(fake.load().jobs("rig")), ["integration/rig power::added"]);
    assert_eq!(fake.status("rig"), Status::Passed);
}

#[test]
fn a_change_to_the_programs_repeats_all_tests_but_changed_selects_those_that_cover_it() {
    let fake = Fake::passed();
    fake.append(SANDBOX, "changed");
    assert_eq!([fake.status("rig"), fake.status("rig-data")], [Status::Stale, Status::Changed]);
    assert_eq!(fake.run("--changed"), ["moves::first", "moves::second"]);
    assert_eq!(fake.run(""), ["power::cut"]);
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
    fake.append(MOVES, "#[test]\nfn untried() {}\n");
    let expected = ["moves::untried", "moves::first", "moves::second", "power::cut"];
    assert_eq!(fake.run("--force"), expected);
}

#[test]
fn no_test_starts_after_the_time_limit_and_the_next_run_continues() {
    let fake = Fake::new();
    assert_eq!(fake.run("--minutes 0"), NONE);
    assert_eq!(fake.status("rig"), Status::Missing);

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
fn nothing_is_recorded_for_other_engines_or_for_files_that_changed_during_the_builds() {
    let fake = Fake { variable: Some("RIG_ENGINES"), ..Fake::new() };
    assert_eq!(fake.run(""), ALL);
    assert_eq!(fake.run(""), ALL);

    // The edit is undone, but it may be what was built.
    let mut fake = Fake { edited_in_build: Some(POWER), ..Fake::new() };
    assert_eq!(fake.run(""), ALL);
    fake.edited_in_build = None;
    fake.replace(POWER, "// edited\n", "");
    assert_eq!(fake.run(""), ["power::cut"]);
}

#[test]
fn the_release_check_refuses_an_outdated_second_run_and_does_not_start_it() {
    let refusal = "the record is outdated for replication\nhint: run `cargo xtask soak --emulated`";
    let fake = Fake::new();
    assert_eq!(fake.release_check("--lanes 1").unwrap_err(), refusal);
    assert_eq!(fake.ran(), ALL);

    fake.record_pass("replication");
    fake.release_check("--check").unwrap();

    // The emulated machines run the scheduler, but are not there to test it.
    fake.append(SCHEDULER, "changed");
    let error = fake.release_check("--check").unwrap_err();
    assert_eq!(error, "the record is outdated for rig, rig-data\nhint: run `cargo xtask soak`");
    assert_eq!(fake.ran(), ALL);
    fake.release_check("").unwrap();
    assert_eq!(fake.status("replication"), Status::Stale);

    fake.append(DRBD, "changed");
    assert_eq!(fake.release_check("").unwrap_err(), refusal);
}

#[test]
fn a_second_soak_in_the_same_checkout_is_refused() {
    let fake = Fake::new();
    let _first = Lock::take(&fake.logs()).unwrap();
    let error = fake.try_run("").unwrap_err().to_string();
    assert_eq!(error, "another soak is running in this checkout");
    fake.try_run("--list").unwrap();
}
