//! The command line of the soak, and what it selects.

use std::time::Duration;

use anyhow::{Context, bail, ensure};

use super::areas::{self, Area, Schedule, Turn};
use super::plan::Status;

const USAGE: &str = "usage: cargo xtask soak [--list | --check] \
                     [--next | --changed | --only AREA...] [--force] [--lanes 1..9] \
                     [--minutes N] [--filter TEXT]";

/// Tests of real clusters mostly wait, so there are more lanes than a small machine has cores.
const LANES_DEFAULT: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Run,
    /// Prints the status of each area.
    List,
    /// Fails unless the record is complete. It builds and runs nothing.
    Check,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Selection {
    /// The areas of the release check.
    Release,
    /// What runs after a change has landed: the next area in the rotation, and real DRBD if due.
    Next,
    /// The areas that cover a change, apart from those on emulated machines.
    Changed,
    Named(Vec<&'static str>),
}

pub(super) struct Options {
    pub(super) mode: Mode,
    pub(super) selection: Selection,
    /// Whether areas that have passed run again.
    pub(super) is_forced: bool,
    pub(super) lanes: usize,
    /// The time, with the builds, after which no job starts.
    pub(super) time_limit: Option<Duration>,
    /// Only jobs whose names contain this text run.
    pub(super) filter: String,
}

impl Options {
    pub(super) fn parse(args: &[String]) -> anyhow::Result<Self> {
        let mut options = Self {
            mode: Mode::Run,
            selection: Selection::Release,
            is_forced: false,
            lanes: LANES_DEFAULT,
            time_limit: None,
            filter: String::new(),
        };

        let mut selections = Vec::new();
        let mut named = Vec::new();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().context(USAGE);
            match arg.as_str() {
                "--list" => options.mode = Mode::List,
                "--check" => options.mode = Mode::Check,
                "--next" => selections.push(Selection::Next),
                "--changed" => selections.push(Selection::Changed),
                "--only" => named.push(areas::named(value()?)?.name),
                "--force" => options.is_forced = true,
                "--lanes" => options.lanes = value()?.parse().context(USAGE)?,
                "--minutes" => {
                    let minutes: u32 = value()?.parse().context(USAGE)?;
                    options.time_limit = Some(Duration::from_secs(60) * minutes);
                }
                "--filter" => options.filter = value()?.clone(),
                _ => bail!("unknown option {arg}\n{USAGE}"),
            }
        }
        ensure!((1..=9).contains(&options.lanes), USAGE);

        selections.extend((!named.is_empty()).then_some(Selection::Named(named)));
        ensure!(selections.len() <= 1, "give only one of --next, --changed and --only");
        options.selection = selections.pop().unwrap_or(Selection::Release);
        ensure!(
            options.mode != Mode::Check || options.is_release_check(),
            "--check applies to the whole release check, so it takes no selection"
        );
        Ok(options)
    }

    /// Whether the command is about an area. `next` names the next one in the rotation.
    pub(super) fn selects(&self, area: &Area, status: Status, next: Option<&str>) -> bool {
        let has_changed = status == Status::Changed;
        match &self.selection {
            Selection::Release => area.turn() == Turn::Release || self.mode == Mode::List,
            Selection::Next if area.turn() == Turn::OnChange => has_changed,
            Selection::Next => next == Some(area.name),
            Selection::Changed => has_changed && area.schedule != Schedule::Emulated,
            Selection::Named(names) => names.contains(&area.name),
        }
    }

    /// Whether a selected area begins again, instead of continuing with its jobs that have not
    /// passed.
    pub(super) fn begins_again(&self, status: Status) -> bool {
        let is_outdated = matches!(status, Status::Stale | Status::Changed);
        let is_repeated = self.is_forced && self.filter.is_empty();
        is_outdated || is_repeated || self.selection == Selection::Next
    }

    /// Whether the command must fail unless its areas have passed at its end.
    pub(super) fn is_release_check(&self) -> bool {
        self.mode != Mode::List && self.selection == Selection::Release && self.filter.is_empty()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::soak) fn parse(line: &str) -> anyhow::Result<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn wrong_command_lines_are_refused() {
        for wrong in [
            "--only",
            "--only rigg",
            "rig",
            "--lanes 0",
            "--lanes 10",
            "--minutes -1",
            "--minutes 1h",
            "--filter",
            "--next --only rig",
            "--check --only rig",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn each_selection_has_its_areas() {
        for (line, status, expected) in [
            ("", Status::Changed, "rig-data"),
            ("--list", Status::Passed, "rig rig-data year drbd"),
            ("--next", Status::Stale, "year"),
            ("--next", Status::Changed, "year drbd"),
            ("--changed", Status::Stale, ""),
            ("--changed", Status::Changed, "rig rig-data year"),
            ("--only drbd --only rig", Status::Passed, "rig drbd"),
        ] {
            let options = parse(line).unwrap();
            let mut names = vec!["rig", "rig-data", "year", "drbd"];
            names.retain(|name| options.selects(areas::named(name).unwrap(), status, Some("year")));
            assert_eq!(names.join(" "), expected, "{line:?} with {status:?}");
        }
    }

    #[test]
    fn only_a_whole_soak_is_a_release_check() {
        for line in ["", "--force", "--lanes 4", "--check"] {
            assert!(parse(line).unwrap().is_release_check(), "{line}");
        }
        for line in ["--list", "--changed", "--next", "--only rig", "--filter a"] {
            assert!(!parse(line).unwrap().is_release_check(), "{line}");
        }
    }
}
