//! Fails a test whose cluster ends with a problem that the test did not expect.
//!
//! 1. [`run_test`] surrounds each test. The crate `test-attribute` arranges that.
//! 2. The test may call [`expect_problems`].
//! 3. When a [`Cluster`] is dropped, it asks each manager that answers for its problems. It gives
//!    the unexpected ones time to end, and notes those that do not.
//! 4. If the test has passed otherwise, those fail it.
//!
//! See "Unexpected problems" in `design/testing.md`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::binaries::Binaries;
use crate::cluster::Cluster;
use crate::ctl::Ctl;
use crate::waiting::wait_for;

/// How long an unexpected problem may take to end: several elections and heartbeats on a busy
/// machine. A cluster without one does not wait.
const PATIENCE: Duration = Duration::from_secs(30);

/// How long a manager may take to list its problems. A frozen one never does.
const ANSWER_SECS_MAX: &str = "5";

/// The variable with a number of seconds, for which even a brief or late problem counts.
const WATCH_VARIABLE: &str = "SWARM_WATCH_PROBLEMS";

/// These depend on the disks, the clock and the load of the machine that runs the tests.
const OF_THE_TEST_MACHINE: [&str; 7] = [
    "node-disk-full",
    "logs-not-kept",
    "mount-full",
    "node-impaired",
    "disk-stalled",
    "apply-stalled",
    "clock-jumped",
];

/// Problems that a test may leave open.
///
/// One cause often leads to several kinds, and timing decides which of them are open at the end.
/// Tests therefore expect groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Problems {
    /// Tasks, jobs, updates or releases fail or wait.
    Tasks,
    /// Volumes, their backups or drills need attention.
    Data,
    /// Routes, proxies, certificates, floating addresses or DNS zones fail.
    Routes,
    /// A Git source has not deployed its newest commit.
    Git,
    /// Tokens expire, a stack exceeds its grants, or the port for users or a webhook fails.
    Access,
    /// Nodes need a reboot, or wait for one.
    Reboots,
    /// Nodes are down or cannot reach each other.
    Nodes,
    /// One kind, as `swarmctl alert ls` prints it. Faults of a manager belong to no group.
    Kind(&'static str),
}

impl Problems {
    const ALL_GROUPS: [Self; 7] = [
        Self::Tasks,
        Self::Data,
        Self::Routes,
        Self::Git,
        Self::Access,
        Self::Reboots,
        Self::Nodes,
    ];

    /// What follows from the loss of a node.
    const OF_OUTAGES: [Self; 4] = [Self::Nodes, Self::Tasks, Self::Data, Self::Routes];

    fn group_of(kind: &str) -> Option<Self> {
        let family = kind.split('-').next().unwrap_or_default();
        Some(match (family, kind) {
            ("replicas" | "crash" | "job" | "update" | "release" | "rollback" | "image", _)
            | ("members" | "drain", _)
            | (_, "node-out-of-memory" | "secret-driver") => Self::Tasks,
            ("volume" | "backup" | "drill", _) => Self::Data,
            ("route" | "proxy" | "floating" | "dns", _) => Self::Routes,
            ("git", _) => Self::Git,
            ("token" | "join" | "access" | "user" | "webhook", _) => Self::Access,
            ("reboot", _) | (_, "node-reboot-required" | "node-automatic-reboot") => Self::Reboots,
            ("node" | "encryption", _) | (_, "no-quorum" | "manager-unreachable") => Self::Nodes,
            _ => return None,
        })
    }

    fn includes(self, kind: &str) -> bool {
        match self {
            Self::Kind(expected) => expected == kind,
            group => Self::group_of(kind) == Some(group),
        }
    }
}

/// When a test runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// With every change.
    Gate,
    /// Only on request. Such a test injects faults that the harness does not see, and so may leave
    /// the problems of any group open.
    Soak,
}

/// What is known about the test that runs on this thread.
#[derive(Debug, Default)]
struct Test {
    /// `None` outside of [`run_test`].
    tier: Option<Tier>,
    expected: Vec<Problems>,
    /// A line for each unexpected problem of its clusters.
    findings: Vec<String>,
}

thread_local! {
    static TEST: RefCell<Test> = RefCell::default();
}

/// What a test returns.
pub trait Outcome {
    /// Returns whether the test has passed so far.
    fn is_success(&self) -> bool;
}

impl Outcome for () {
    fn is_success(&self) -> bool {
        true
    }
}

impl Outcome for anyhow::Result<()> {
    fn is_success(&self) -> bool {
        self.is_ok()
    }
}

/// Runs the body of a test.
///
/// # Panics
/// If the test passes, but one of its clusters has ended with an unexpected problem.
pub fn run_test<T: Outcome>(tier: Tier, body: impl FnOnce() -> T) -> T {
    let outer = TEST.replace(Test { tier: Some(tier), ..Test::default() });
    let outcome = body();

    let findings = TEST.replace(outer).findings;
    if outcome.is_success() {
        fail_on(&findings);
    }
    outcome
}

/// Allows the clusters of the running test to end with these problems.
pub fn expect_problems(problems: &[Problems]) {
    TEST.with_borrow_mut(|test| test.expected.extend(problems));
}

/// Runs a part of the test on a new thread, with the test's tier and its expected problems.
pub fn on_own_thread<T: Send>(part: impl FnOnce() -> T + Send) -> T {
    let test = TEST.take();
    let run = move || {
        TEST.set(test);
        (part(), TEST.take())
    };

    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    let (outcome, test) = joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    TEST.set(test);
    outcome
}

/// Returns whether this thread is in [`run_test`], which benchmarks are not.
pub(crate) fn is_in_test() -> bool {
    TEST.with_borrow(|test| test.tier.is_some())
}

fn fail_on(findings: &[String]) {
    assert!(
        findings.is_empty(),
        "the test has left unexpected problems open:\n{}\nIf the test causes them on purpose, \
         begin it with `integration::expect_problems(&[…])` and the values in brackets.",
        findings.join("\n")
    );
}

/// The lines that describe open problems, by the problems' IDs.
type Open = BTreeMap<String, String>;

impl Cluster {
    /// Waits until no manager reports a problem, and `doctor` on the node `via` finds no error.
    ///
    /// # Errors
    /// On timeout. Neither outages nor [`expect_problems`] excuse a problem here.
    pub fn check_health(&self, via: usize) -> anyhow::Result<()> {
        let program = Binaries::built()?.swarmctl();
        let ctl = Ctl { program, socket: self.node(via).socket.clone() };

        self.wait("the cluster to be healthy", PATIENCE, |cluster| {
            let open = cluster.unexpected_problems(&ctl.program, &[]);
            ensure!(open.is_empty(), "problems are open: {open:#?}");

            let output = ctl.run(&["doctor", "--format", "json"])?;
            let report: Value = serde_json::from_str(&output.out).context(output.err)?;
            let findings = report["Findings"].as_array().context("find the findings")?;
            // The disks are those of the machine that runs the tests.
            let is_error =
                |found: &Value| found["Severity"] == "error" && found["Check"] != "disks";
            ensure!(!findings.iter().any(is_error), "doctor reports {report:#}");
            Ok(Some(()))
        })
    }

    /// Returns a line for each unexpected problem that does not end in time.
    pub(crate) fn find_lasting_problems(&self, has_had_outage: bool) -> Vec<String> {
        let Ok(binaries) = Binaries::built() else {
            return Vec::new();
        };
        let (swarmctl, expected) = (binaries.swarmctl(), expected_problems(has_had_outage));
        let look = || self.unexpected_problems(&swarmctl, &expected);

        let mut lasting = look();
        let watch_secs = std::env::var(WATCH_VARIABLE).ok().and_then(|secs| secs.parse().ok());
        if let Some(watch) = watch_secs.map(Duration::from_secs) {
            let start = Instant::now();
            while start.elapsed() < watch {
                std::thread::park_timeout(Duration::from_secs(1));
                lasting.extend(look());
            }
        } else if !lasting.is_empty() {
            // Later problems do not count, because the test's servers may be gone by now.
            let _may_last = wait_for("the problems to end", PATIENCE, || {
                let open = look();
                lasting.retain(|id, _| open.contains_key(id));
                Ok(lasting.is_empty().then_some(()))
            });
        }
        lasting.into_values().collect()
    }

    /// Asks all nodes at once. Each manager knows its own faults first.
    fn unexpected_problems(&self, swarmctl: &Path, expected: &[Problems]) -> Open {
        let sockets = self.nodes().iter().map(|node| &node.socket).filter(|path| path.exists());
        let ask = |socket| {
            let mut command = Command::new("timeout");
            command.args(["--kill-after=1", ANSWER_SECS_MAX]).arg(swarmctl);
            command.args(["alert", "ls", "--format", "json", "--socket"]).arg(socket);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()
        };
        let asked: Vec<_> = sockets.filter_map(ask).collect();

        // Workers, locked or stopped managers and releases without alerts print nothing.
        let mut open = Open::new();
        for answer in asked.into_iter().filter_map(|child| child.wait_with_output().ok()) {
            open.extend(parse_unexpected(&String::from_utf8_lossy(&answer.stdout), expected));
        }
        open
    }
}

fn expected_problems(has_had_outage: bool) -> Vec<Problems> {
    let (tier, mut expected) = TEST.with_borrow(|test| (test.tier, test.expected.clone()));
    if tier == Some(Tier::Soak) {
        expected.extend(Problems::ALL_GROUPS);
    } else if has_had_outage {
        expected.extend(Problems::OF_OUTAGES);
    }
    expected
}

/// Expects what follows from a subcommand of `swarmd`. Former managers that return after a recovery
/// are reported for a while, even once they have joined again.
pub(crate) fn expect_after(verb: &[&str]) {
    if verb.contains(&"--force-new-cluster") || verb.first() == Some(&"restore") {
        expect_problems(&[Problems::Kind("second-cluster")]);
    }
}

fn parse_unexpected(listing: &str, expected: &[Problems]) -> Open {
    let mut open = Open::new();
    for problem in listing.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        let field = |name: &str| problem[name].as_str().unwrap_or_default();
        let kind = field("Kind");
        if OF_THE_TEST_MACHINE.contains(&kind) || expected.iter().any(|some| some.includes(kind)) {
            continue;
        }

        let remedy = match Problems::group_of(kind) {
            Some(group) => format!("{group:?}"),
            None => format!("Kind({kind:?})"),
        };
        let line = format!("  {kind}: {} [Problems::{remedy}]", field("Message"));
        open.insert(field("ID").to_owned(), line);
    }
    open
}

/// Hands the findings of a cluster to [`run_test`]. Without it, as under `#[tokio::test]` or on
/// another thread, they fail the test at once.
pub(crate) fn report(findings: Vec<String>) {
    if is_in_test() {
        TEST.with_borrow_mut(|test| test.findings.extend(findings));
    } else {
        fail_on(&findings);
    }
}
