//! The command line of the soak, and what it selects.

use std::time::Duration;

use anyhow::{Context, bail, ensure};

use super::areas::{self, AREAS, Area};
use super::plan::{self, Status};

const USAGE: &str = "usage: cargo xtask soak [--list | --check] [--emulated] [--changed] [--force] \
                     [--lanes 1..9] [--minutes N] [--only AREA]... [--filter TEXT]";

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

pub(super) struct Options {
    pub(super) mode: Mode,
    pub(super) lanes: usize,
    /// The time, with the builds, after which no job starts.
    pub(super) time_limit: Option<Duration>,
    pub(super) areas: Vec<&'static Area>,
    /// Only jobs whose names contain this text run.
    pub(super) filter: String,
    /// Whether `--only` has named the areas.
    is_named: bool,
    /// Whether this is the second run.
    is_emulated: bool,
    /// The best status with which a job runs, if an option has set it.
    due_from: Option<Status>,
}

impl Options {
    pub(super) fn parse(args: &[String]) -> anyhow::Result<Self> {
        let mut options = Self {
            mode: Mode::Run,
            lanes: LANES_DEFAULT,
            time_limit: None,
            areas: AREAS.iter().collect(),
            filter: String::new(),
            is_named: false,
            is_emulated: false,
            due_from: None,
        };

        let mut named = Vec::new();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let mut value = || args.next().context(USAGE);
            match arg.as_str() {
                "--list" => options.mode = Mode::List,
                "--check" => options.mode = Mode::Check,
                "--emulated" => options.is_emulated = true,
                "--changed" => options.due_from = Some(Status::Changed),
                "--force" => options.due_from = Some(Status::Passed),
                "--lanes" => options.lanes = value()?.parse().context(USAGE)?,
                "--minutes" => {
                    let minutes: u32 = value()?.parse().context(USAGE)?;
                    options.time_limit = Some(Duration::from_secs(60) * minutes);
                }
                "--only" => named.push(areas::named(value()?)?.name),
                "--filter" => options.filter = value()?.clone(),
                _ => bail!("unknown option {arg}\n{USAGE}"),
            }
        }
        ensure!((1..=9).contains(&options.lanes), USAGE);
        ensure!(named.is_empty() || !options.is_emulated, "give either --only or --emulated");

        options.is_named = !named.is_empty();
        if options.is_named {
            options.areas.retain(|area| named.contains(&area.name));
        } else if options.is_emulated {
            options.areas.retain(|area| area.is_emulated());
        }
        ensure!(
            options.mode != Mode::Check || options.selects_everything(),
            "--check applies to the whole record, so it takes no selection"
        );
        Ok(options)
    }

    /// Whether an area, or one of its jobs, has to run if it has this status.
    pub(super) fn is_due(&self, area: &Area, status: Status) -> bool {
        if self.is_named {
            return status >= self.due_from.unwrap_or(Status::Stale);
        }

        let is_in_this_run = area.is_emulated() == self.is_emulated;
        is_in_this_run && status >= self.due_from.unwrap_or(plan::outdated_from(area))
    }

    /// Whether the command must fail unless the record is complete at its end.
    pub(super) fn is_release_check(&self) -> bool {
        self.mode != Mode::List && self.selects_everything()
    }

    fn selects_everything(&self) -> bool {
        let is_narrowed = self.is_named || self.is_emulated || !self.filter.is_empty();
        !is_narrowed && self.due_from != Some(Status::Changed)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::soak) fn parse(line: &str) -> anyhow::Result<Options> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn all_areas_are_selected_unless_some_are_named() {
        let selected =
            |line| -> Vec<_> { parse(line).unwrap().areas.iter().map(|area| area.name).collect() };
        assert_eq!(selected("").len(), AREAS.len());
        assert_eq!(selected("--only rig --only sim"), ["rig", "sim"]);

        for wrong in [
            "--only",
            "--only rigg",
            "rig",
            "--lanes 0",
            "--lanes 10",
            "--minutes -1",
            "--minutes 1h",
            "--filter",
            "--emulated --only rig",
            "--check --only rig",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn emulated_machines_run_only_on_request_and_not_for_a_dependency() {
        use Status::{Changed, Missing, Passed, Stale};

        for (line, area, expected) in [
            ("", "rig", Some(Stale)),
            ("--changed", "rig", Some(Changed)),
            ("--force", "rig", Some(Passed)),
            ("--emulated", "rig", None),
            ("", "drbd", None),
            ("--force", "drbd", None),
            ("--emulated", "drbd", Some(Changed)),
            ("--emulated --force", "drbd", Some(Passed)),
            ("--only drbd", "drbd", Some(Stale)),
            ("--only drbd --changed", "drbd", Some(Changed)),
        ] {
            let options = parse(line).unwrap();
            let is_due = |status: &Status| options.is_due(areas::named(area).unwrap(), *status);
            let best_due = [Passed, Stale, Changed, Missing].into_iter().find(is_due);
            assert_eq!(best_due, expected, "{area} with {line:?}");
        }
    }

    #[test]
    fn only_a_whole_soak_is_a_release_check() {
        for line in ["", "--force", "--lanes 4", "--check"] {
            assert!(parse(line).unwrap().is_release_check(), "{line}");
        }
        for line in ["--list", "--changed", "--emulated", "--only rig", "--filter a"] {
            assert!(!parse(line).unwrap().is_release_check(), "{line}");
        }
    }
}
