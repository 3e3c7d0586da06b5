//! The test programs of the workspace and the tier of each test, as the programs report them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

/// How the reason of an ignored test begins if the soak runs it.
const SOAK: &str = "soak: ";

/// How it begins if the test needs something that only a person can supply.
const MANUAL: &str = "needs ";

/// What runs a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tier {
    Gate,
    Soak,
    Manual,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Test {
    pub(super) name: String,
    pub(super) tier: Tier,
}

/// One test program.
#[derive(Debug, Default)]
pub(super) struct Suite {
    pub(super) package: String,
    pub(super) target: String,
    pub(super) tests: Vec<Test>,
    pub(super) program: PathBuf,
    /// The directory of its package, in which cargo would run it.
    pub(super) dir: PathBuf,
}

impl Suite {
    /// The suite that a message of cargo announces, without its tests.
    fn announced(message: &Value) -> Option<Self> {
        // The test program of a macro crate needs the compiler's libraries, so only cargo can start
        // it. Slow tests of a macro belong in a crate that uses it.
        let is_macro = message["target"]["kind"][0] == "proc-macro";
        if message["profile"]["test"] != true || is_macro {
            return None;
        }

        let dir = Path::new(message["manifest_path"].as_str()?).parent()?;
        Some(Self {
            // Every package of the workspace is named after its directory.
            package: dir.file_name()?.to_str()?.to_owned(),
            target: message["target"]["name"].as_str()?.to_owned(),
            tests: Vec::new(),
            program: message["executable"].as_str()?.into(),
            dir: dir.to_owned(),
        })
    }

    pub(super) fn title(&self) -> String {
        format!("{}/{}", self.package, self.target)
    }

    pub(super) fn without_tests(&self) -> Self {
        Self {
            package: self.package.clone(),
            target: self.target.clone(),
            tests: Vec::new(),
            program: self.program.clone(),
            dir: self.dir.clone(),
        }
    }

    /// The command that runs exactly this test, ignored or not.
    pub(super) fn command(&self, test: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.current_dir(&self.dir);
        command.env("CARGO_MANIFEST_DIR", &self.dir);
        command.args(["--include-ignored", "--nocapture", "--exact", test]);
        command
    }

    fn ask(&self, args: &[&str]) -> anyhow::Result<String> {
        let done = Command::new(&self.program).args(args).output()?;
        ensure!(done.status.success(), "{args:?}: {}", done.status);
        Ok(String::from_utf8(done.stdout)?)
    }

    fn find_tests(&self) -> anyhow::Result<Vec<Test>> {
        let listed = self.ask(&["--list", "--ignored"])?;
        let ignored: Vec<_> = names(&listed).collect();
        // A list has no reasons. A run of nothing but ignored tests prints them and runs nothing.
        let report = match ignored[..] {
            [] => String::new(),
            _ => self.ask(&[&["--color=never", "--exact"], &ignored[..]].concat())?,
        };
        let test = |name: &str| {
            let tier =
                if ignored.contains(&name) { tier_of_ignored(name, &report)? } else { Tier::Gate };
            let name = name.to_owned();
            Ok(Test { name, tier })
        };
        names(&self.ask(&["--list"])?).map(test).collect()
    }
}

/// Builds the targets that these options select, and asks each test program for its tests.
pub(super) fn build(targets: &BTreeSet<&str>) -> anyhow::Result<Vec<Suite>> {
    // With these options, it is the debug build of daily work and of the gate.
    let built = crate::workspace::cargo()
        .args(["build", "--workspace", "--no-default-features", "--locked"])
        .args(targets)
        .arg("--message-format=json-render-diagnostics")
        .stderr(Stdio::inherit())
        .output()
        .context("run cargo")?;
    ensure!(built.status.success(), "the tests do not build");
    let mut suites = Vec::new();
    for line in String::from_utf8(built.stdout)?.lines() {
        if let Some(mut suite) = Suite::announced(&serde_json::from_str(line)?) {
            let tests = suite.find_tests();
            suite.tests = tests.with_context(|| format!("list the tests of {}", suite.title()))?;
            suites.push(suite);
        }
    }
    suites.sort_by_key(Suite::title);
    Ok(suites)
}

fn names(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter_map(|line| line.strip_suffix(": test"))
}

fn tier_of_ignored(name: &str, report: &str) -> anyhow::Result<Tier> {
    let start = format!("test {name} ");
    let line = report.lines().find(|line| line.starts_with(&start));
    let reason = line.and_then(|line| line.split_once(" ... ignored"));
    let (_, reason) = reason.with_context(|| format!("{name} is not reported as ignored"))?;
    Ok(if reason.trim_start_matches(", ").starts_with(SOAK) { Tier::Soak } else { Tier::Manual })
}

/// What is wrong with a line of source that ignores a test. A mistyped reason would take the test
/// out of both tiers without anybody noticing.
pub(crate) fn check_ignore(line: &str) -> Option<String> {
    let rest = line.trim_start().strip_prefix("#[ignore")?;
    let reason = rest.strip_prefix(" = \"").unwrap_or_default();
    let is_known = reason.starts_with(SOAK) || reason.starts_with(MANUAL);
    (!is_known).then(|| format!("the reason for ignoring must begin with {SOAK:?} or {MANUAL:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "soak: an example that the next test must find"]
    fn the_soak_sets_ci() {
        assert!(std::env::var_os("CI").is_some());
    }

    #[test]
    fn a_test_program_reports_the_tiers_of_its_tests_and_runs_a_slow_one_on_request() {
        let suite = Suite {
            program: std::env::current_exe().unwrap(),
            dir: env!("CARGO_MANIFEST_DIR").into(),
            ..Suite::default()
        };
        let tests = suite.find_tests().unwrap();
        let (gate, slow): (Vec<_>, Vec<_>) = tests.iter().partition(|t| t.tier == Tier::Gate);
        let example =
            Test { name: "soak::suites::tests::the_soak_sets_ci".to_owned(), tier: Tier::Soak };
        assert!(slow.contains(&&example) && !gate.is_empty(), "{tests:?}");
        let done = suite.command(&example.name).env("CI", "true").output();
        let said = String::from_utf8(done.unwrap().stdout).unwrap();
        assert!(said.contains("1 passed; 0 failed; 0 ignored"), "{said}");
    }

    #[test]
    fn the_test_program_of_a_macro_crate_is_left_to_the_gate() {
        let announced = |kind: &str| {
            Suite::announced(&serde_json::json!({
                "profile": { "test": true },
                "manifest_path": "/a/Cargo.toml",
                "target": { "name": "a", "kind": [kind] },
                "executable": "/a/test",
            }))
        };
        assert!(announced("lib").is_some());
        assert!(announced("proc-macro").is_none());
    }

    #[test]
    fn only_a_reason_that_begins_with_soak_puts_a_test_into_the_soak() {
        let report = "test a ... ignored, soak: slow\ntest ab ... ignored, needs soak: no\n\
                      test b - should panic ... ignored, soak: slow\ntest c ... ignored\n";
        let tiers = ["a", "ab", "b", "c"].map(|name| tier_of_ignored(name, report).unwrap());
        assert_eq!(tiers, [Tier::Soak, Tier::Manual, Tier::Soak, Tier::Manual]);
        assert!(tier_of_ignored("d", report).is_err());
    }

    #[test]
    fn a_reason_of_an_unknown_kind_is_a_finding() {
        for line in ["#[ignore = \"soak: a\"]", " #[ignore = \"needs a\"]", "a"] {
            assert_eq!(check_ignore(line), None, "{line}");
        }
        for line in ["#[ignore]", "    #[ignore = \"Soak: a\"]"] {
            assert!(check_ignore(line).is_some(), "{line}");
        }
    }
}
