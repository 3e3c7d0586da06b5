//! Every release has a fixture, and only tests of stored data run a release before the last.

use super::mentions::STORED_BY;
use super::{comment_text, leading_number};
use crate::manual::File;

/// The file that lists the releases.
pub(super) const SOURCE: &str = "integration/src/releases.rs";

/// A published version.
#[derive(Clone)]
pub(super) struct Release {
    pub(super) version: String,
    /// The newest feature level that it knows.
    pub(super) level: u32,
}

impl Release {
    /// Returns its version as it appears in identifiers.
    fn in_identifiers(&self) -> String {
        self.version.replace('.', "_")
    }
}

/// The releases that the integration tests know.
pub(super) struct Releases {
    pub(super) all: Vec<Release>,
    pub(super) last: Release,
}

impl Releases {
    /// Reads the constants in [`SOURCE`].
    pub(super) fn parse(text: &str) -> Option<Self> {
        let release = |fields: &str| {
            let (version, rest) = fields.split_once('"')?;
            let level = leading_number(rest.split_once("level: ")?.1)?;
            Some(Release { version: version.to_owned(), level })
        };
        let all: Vec<_> = text.split("version: \"").skip(1).map(release).collect::<Option<_>>()?;

        let (last, _) = text.split_once("const LAST: Self = Self::V")?.1.split_once(';')?;
        let last = all.iter().find(|release| release.in_identifiers() == last)?.clone();
        Some(Self { all, last })
    }

    /// Returns the releases before the last one.
    pub(super) fn earlier(&self) -> impl Iterator<Item = &Release> {
        self.all.iter().filter(|release| release.version != self.last.version)
    }

    /// Finds the releases whose stored state is not in the repository.
    pub(super) fn check_fixtures(&self, is_dir: impl Fn(&str) -> bool) -> Vec<String> {
        let finding = |release: &Release| {
            let fixture = format!("integration/fixtures/level-{}", release.level);
            let is_missing = !is_dir(&fixture);
            is_missing.then(|| format!("{fixture}: release {} needs a fixture", release.version))
        };
        self.all.iter().filter_map(finding).collect()
    }

    /// Finds the identifiers of earlier releases outside the tests of stored data. The doc comment
    /// of such a test begins with [`STORED_BY`].
    pub(super) fn check_uses(&self, file: &File) -> Vec<String> {
        let mut findings = Vec::new();
        let mut is_about_stored_data = false;

        for (number, line) in (1..).zip(file.text.lines()) {
            let is_doc = line.starts_with("///");
            let is_constant = line.starts_with("const ") || line.starts_with("static ");
            if is_doc && comment_text(line).is_some_and(|text| text.starts_with(STORED_BY)) {
                is_about_stored_data = file.name.starts_with("integration/tests/");
            } else if line == "}" || is_constant {
                is_about_stored_data = false;
            }

            let named = self.earlier().find(|release| line.contains(&release.in_identifiers()));
            if let Some(release) = named
                && !is_about_stored_data
            {
                findings.push(format!(
                    "{}:{number}: only a test of stored data may name {}; use `Release::LAST`, or \
                     begin the integration test's comment with \"{STORED_BY}\"",
                    file.name, release.version
                ));
            }
        }
        findings
    }
}
