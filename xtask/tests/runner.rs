//! The gate's test runner must never turn a failure into a pass.

use std::path::Path;
use std::process::{Command, Output};

fn runner(dir: &Path, args: &[&str]) -> Output {
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/run-test"));
    command.arg(dir).args(args).current_dir(dir).output().expect("start the runner")
}

/// Runs each script as a test program, and returns whether the whole run has passed.
fn passes(scripts: &[&str]) -> bool {
    let dir = tempfile::tempdir().expect("create a directory");
    std::fs::create_dir(dir.path().join("out")).expect("create a directory");
    for (index, script) in scripts.iter().enumerate() {
        let program = format!("./out/test-{index}");
        std::os::unix::fs::symlink("/bin/sh", dir.path().join(&program)).expect("link the shell");
        assert!(runner(dir.path(), &[&program, "-c", script]).status.success());
    }
    runner(dir.path(), &["--wait"]).status.success()
}

#[test]
fn programs_run_side_by_side() {
    assert!(passes(&["timeout 60 sh -c 'until [ -e b ]; do sleep 0.1; done'", "touch b"]));
}

#[test]
fn a_late_failure_a_crash_and_an_empty_run_fail() {
    assert!(!passes(&["sleep 0.3; exit 101", "true"]));
    assert!(!passes(&["true", "kill -9 $$"]));
    assert!(!passes(&[]));
}

#[test]
fn a_program_that_cargo_has_built_is_recognized() {
    let dir = tempfile::tempdir().unwrap();
    let own = std::env::current_exe().unwrap();
    assert!(runner(dir.path(), &[own.to_str().unwrap(), "--list"]).stdout.is_empty());
    assert!(runner(dir.path(), &["--wait"]).status.success());
}
