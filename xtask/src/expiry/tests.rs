//! Each rule accepts a small workspace, and fails after the change that it is meant to catch.

use super::*;
use crate::manual::file;

const LEVELS: &str = "
pub const PREVIOUS: u32 = 7;
pub const NEWEST: u32 = 8;
pub const FEATURE: u32 = 8;
";

const RELEASES: &str = r#"
pub const V0_6_0: Self = Self { version: "0.6.0", level: 6, commit: "a" };
pub const V0_7_0: Self = Self { version: "0.7.0", level: 7, commit: "b" };
pub const LAST: Self = Self::V0_7_0;
"#;

const PREVIOUS: &str = "//! Serves 0.7.0: it lacks a call.
fn is_old(status: Status) -> bool { status.code() == Code::Unimplemented }";

const CODE: &str = "crates/a/src/lib.rs";
const TEST: &str = "integration/tests/loopback/daily.rs";

/// A workspace in which everything that serves the last release is in order.
struct Workspace {
    files: Vec<File>,
}

impl Workspace {
    fn new() -> Self {
        let files = vec![
            file(levels::SOURCE, LEVELS),
            file(releases::SOURCE, RELEASES),
            file("crates/a/src/previous.rs", PREVIOUS),
            file(
                "crates/a/src/lease.rs",
                "// A leader of 0.7.0 ignores this.\n// It is at level 7.",
            ),
            file("integration/tests/rig/rolling.rs", "fn test() {\n    Release::V0_7_0;\n}"),
        ];
        Self { files }
    }

    fn replace(&mut self, old: &str, new: &str) {
        let file = self.files.iter_mut().find(|file| file.text.contains(old)).unwrap();
        file.text = file.text.replace(old, new);
    }

    fn findings(&self) -> Vec<String> {
        check_files(&self.files, |name| !name.ends_with("level-8"))
    }

    /// Asserts that there is exactly one finding for each beginning.
    #[track_caller]
    fn assert_findings(&self, beginnings: &[&str]) {
        let findings = self.findings();
        assert_eq!(findings.len(), beginnings.len(), "{findings:#?}");
        for (finding, beginning) in findings.iter().zip(beginnings) {
            assert!(finding.starts_with(beginning), "{finding}");
        }
    }
}

fn findings_with(name: &str, text: &str) -> String {
    let mut workspace = Workspace::new();
    workspace.files.push(file(name, text));
    workspace.findings().join("\n")
}

#[test]
fn code_for_the_last_release_is_in_order() {
    Workspace::new().assert_findings(&[]);
}

#[test]
fn a_higher_newest_level_expires_the_features_of_the_one_before() {
    let mut workspace = Workspace::new();
    workspace.replace("NEWEST: u32 = 8", "NEWEST: u32 = 9");
    workspace.assert_findings(&["crates/core/types/src/level.rs:4: FEATURE is not the level"]);
}

#[test]
fn a_feature_cannot_rise_with_the_newest_level() {
    let mut workspace = Workspace::new();
    workspace.replace("FEATURE: u32 = 8", "FEATURE: u32 = NEWEST");
    workspace.assert_findings(&["crates/core/types/src/level.rs:4: FEATURE must be a number"]);
}

#[test]
fn a_new_last_release_expires_everything_that_served_the_one_before() {
    let mut workspace = Workspace::new();
    workspace.replace(
        "pub const LAST: Self = Self::V0_7_0;",
        r#"pub const V0_8_0: Self = Self { version: "0.8.0", level: 8, commit: "c" };
           pub const LAST: Self = Self::V0_8_0;"#,
    );

    workspace.assert_findings(&[
        "crates/core/types/src/level.rs:2: PREVIOUS must be 8",
        "crates/core/types/src/level.rs:4: FEATURE is not the level",
        "integration/fixtures/level-8: release 0.8.0 needs a fixture",
        "crates/a/src/previous.rs:1: names release 0.7.0",
        "crates/a/src/previous.rs:1: must begin with `//! Serves 0.8.0: `",
        "crates/a/src/lease.rs:1: names release 0.7.0",
        "crates/a/src/lease.rs:2: names level 7",
        "integration/tests/rig/rolling.rs:2: only a test of stored data may name 0.7.0",
    ]);
}

#[test]
fn sources_that_cannot_be_understood_are_a_finding() {
    let mut workspace = Workspace::new();
    workspace.replace("NEWEST: u32 = 8", "NEWEST: u32 = PREVIOUS + 1");
    workspace.assert_findings(&["crates/core/types/src/level.rs: cannot find"]);

    workspace.replace("Self::V0_7_0;", "Self::ALL[6];");
    workspace.assert_findings(&["integration/src/releases.rs: cannot find"]);
}

#[test]
fn a_level_is_compared_only_with_a_constant() {
    for line in ["if state.feature_level() >= 8 {", "cluster.feature_level < 5"] {
        assert!(findings_with(CODE, line).contains(":1: compare a level only"), "{line}");
        assert_eq!(findings_with("crates/core/migration/src/lib.rs", line), "");
    }
    for line in ["state.feature_level() >= FEATURE", "cluster.feature_level == 0"] {
        assert_eq!(findings_with(CODE, line), "");
    }
}

#[test]
fn only_a_module_previous_tells_programs_apart_by_their_age() {
    for line in [
        "if status.code() == Code::Unimplemented {",
        "Code::Unimplemented => fall_back(),",
        "matches!(code, Code::NotFound | Code::Unimplemented)",
        "if version == \"0.7.0\" {",
        "node.agent_version().is_some_and(|version| version < OWN)",
    ] {
        assert!(findings_with(CODE, line).contains(":1: only a module `previous`"), "{line}");
        assert_eq!(findings_with("crates/a/src/previous/calls.rs", line), "");
    }

    for line in ["Error::Unsupported => Code::Unimplemented,", "node.agent_version().is_none()"] {
        assert_eq!(findings_with(CODE, line), "");
    }
    assert!(findings_with("crates/b/src/previous.rs", "//! Fallbacks.").contains(":1: must begin"));
}

#[test]
fn only_the_past_and_comments_about_stored_data_name_what_is_older() {
    for (name, text, line) in [
        (CODE, "// A leader of 0.6.0.", 1),
        (CODE, "refuse(\"needs feature level 3\")", 1),
        (CODE, "/// Below feature level\n/// 6, this is empty.", 1),
        (CODE, "/// Stored by 0.6.0.\n///\n/// Agents of 0.6.0 ignore it.", 3),
        (CODE, "// Stored by 0.6.0.\nlet text = \"needs swarmd 0.6.0\";", 2),
        ("proto/a.proto", "  // Since level 2.", 1),
        ("docs/guides/migration.md", "This needs v0.6.0.", 1),
    ] {
        let findings = findings_with(name, text);
        assert!(findings.starts_with(&format!("{name}:{line}: names ")), "{text}: {findings}");
    }

    for (name, text) in [
        (CODE, "/// Reads it.\n///\n/// Stored by 0.6.0 at\n/// level 6, it is empty."),
        (CODE, "let subnet = \"10.0.6.0/24\"; // Not 0.6.0.1, and not level 60."),
        ("crates/core/cluster-state/src/replay.rs", "// Level 1 is that of 0.6.0."),
        ("docs/reference/versions.md", "| 0.6.0 | level 6 |"),
    ] {
        assert_eq!(findings_with(name, text), "");
    }
}

#[test]
fn only_a_test_of_stored_data_runs_an_earlier_release() {
    let test = "#[test]\nfn test() {\n    let old = Release::V0_6_0;\n}\n";
    assert!(findings_with(TEST, test).contains(":3: only a test of stored data may name 0.6.0"));
    assert_eq!(findings_with("integration/tests/loopback/stored_state.rs", test), "");

    let of_stored_data = format!("/// Stored by 0.6.0, it is empty.\n{test}");
    assert_eq!(findings_with(TEST, &of_stored_data), "");
    assert!(findings_with(TEST, &format!("{of_stored_data}{test}")).contains(":8: only a test"));
    assert!(findings_with(CODE, &of_stored_data).contains(":4: only a test"));
}
