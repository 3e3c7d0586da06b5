//! Reports the tests that cannot run on this machine.
//!
//! Rust's test harness cannot skip a test at run time: one that returns early counts as passed, and
//! its output is hidden. This crate writes directly to stderr, which the harness does not capture.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Reports that the running test is skipped. The caller then returns.
///
/// # Panics
/// If `CI` is set, because every test must run there.
#[track_caller]
pub fn skip(reason: &str) {
    let is_ci = std::env::var_os("CI").is_some();
    assert!(!is_ci, "CI is set, and this test cannot run: {reason}");
    let thread = std::thread::current();
    let line = format!("SKIPPED {}: {reason}\n", thread.name().unwrap_or("a test"));
    let _best_effort = io::stderr().write_all(line.as_bytes());
    let list = list_path().and_then(|path| File::options().create(true).append(true).open(path));
    let _best_effort = list.and_then(|mut list| list.write_all(line.as_bytes()));
}

/// Returns `condition`, and reports the running test as skipped if it is false.
#[must_use]
#[track_caller]
pub fn require(condition: bool, reason: &str) -> bool {
    if !condition {
        skip(reason);
    }
    condition
}

/// Returns whether the test runs as root, and reports it as skipped otherwise.
#[must_use]
#[track_caller]
pub fn require_root() -> bool {
    let is_root = fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
    require(is_root, "needs root")
}

/// Removes and returns the lines of all tests that this run of `cargo test` has skipped so far.
pub fn take_skipped() -> String {
    let path = list_path().unwrap_or_default();
    let lines = fs::read_to_string(&path).unwrap_or_default();
    let _may_not_exist = fs::remove_file(path);
    lines
}

/// Returns the path of the file that lists the skipped tests. All test programs of one `cargo test`
/// run get the same path, because they share their profile and their parent process.
fn list_path() -> io::Result<PathBuf> {
    let name = format!("skipped-{}.txt", std::os::unix::process::parent_id());
    let test = std::env::current_exe()?;
    Ok(profile_dir(&test).map_or_else(|| test.with_file_name(&name), |dir| dir.join(&name)))
}

/// Returns the directory of the profile with which a test was built, such as `target/debug`.
pub fn profile_dir(test: &Path) -> Option<&Path> {
    // Cargo does not promise where a test is below that directory.
    test.ancestors().find(|dir| dir.with_file_name("CACHEDIR.TAG").is_file())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_skip_is_visible_and_fails_under_ci() {
        const NAME: &str = "tests::a_skip_is_visible_and_fails_under_ci";
        let expected = format!("SKIPPED {NAME}: needs a tape drive\n");
        if std::env::var_os("TEST_SKIP_CHILD").is_some() {
            skip("needs a tape drive");
            assert_eq!([take_skipped(), take_skipped()], [expected, String::new()]);
            return;
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg(NAME).env("TEST_SKIP_CHILD", "1");
        let plain = child.env_remove("CI").output().unwrap();
        assert!(plain.status.success(), "{plain:?}");
        assert_eq!(String::from_utf8_lossy(&plain.stderr), expected);
        assert!(!child.env("CI", "true").output().unwrap().status.success());
    }

    #[test]
    fn the_list_is_in_the_directory_that_all_test_programs_share() {
        assert!(list_path().unwrap().with_file_name("build").is_dir());
    }
}
