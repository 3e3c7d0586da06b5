//! `cargo xtask soak`: runs the checks that are too slow for `.ci/run`, and records each area that
//! passes. See `design/testing.md`.

mod areas;
mod inputs;
mod lanes;
mod record;
mod steps;
mod suites;

use std::fs::{self, File};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};

use self::areas::{AREAS, Area};
use self::inputs::Sources;
use self::record::{Record, Status};
use self::suites::Suite;
pub(crate) use self::suites::check_ignore;
use crate::workspace::{root, target_dir};

const USAGE: &str =
    "usage: cargo xtask soak [--list] [--changed] [--force] [--lanes 1..9] [--only AREA]...";

const RECORD_DIR: &str = "integration/soak-record";

/// An area that takes longer, builds aside, should be split.
const AREA_TIME_MAX: Duration = Duration::from_secs(30 * 60);

struct Options {
    list: bool,
    /// An area runs if its status is this one or a worse one.
    run_from: Status,
    lanes: usize,
    areas: Vec<&'static Area>,
}

/// The result of one area.
struct Outcome {
    area: &'static str,
    /// Without the builds.
    took: Duration,
    failures: Vec<String>,
}

/// Runs the areas that the arguments select. A failure does not stop the other areas.
pub(crate) fn run(args: &[String]) -> anyhow::Result<()> {
    let Options { list, run_from, lanes, mut areas } = parse(args)?;
    let (sources, record) = (Sources::read()?, Record::new(root().join(RECORD_DIR)));
    areas.retain(|area| {
        let status = record.status(area.name, &sources.fingerprint(area));
        println!("{:<18}{:<9}{}", area.name, status.name(), area.about);
        status >= run_from
    });
    if list || areas.is_empty() {
        return Ok(());
    }
    let suites = steps::build(&areas)?;
    let built = Sources::read()?;
    let outcomes = lanes::run(&areas, lanes, |area, lane| {
        let (mut outcome, fingerprint) = (run_area(area, lane, &suites), sources.fingerprint(area));
        let saved = if !outcome.failures.is_empty() {
            record.save(area.name, None)
        } else if fingerprint != built.fingerprint(area)
            || std::env::var_os("RIG_ENGINES").is_some()
        {
            println!("{}: not recorded: RIG_ENGINES is set, or files changed", area.name);
            Ok(())
        } else {
            record.save(area.name, Some(&fingerprint))
        };
        outcome.failures.extend(saved.err().map(|error| format!("save the record: {error}")));
        outcome
    });
    print!("\n{}", summary(&outcomes));
    let failed = outcomes.iter().filter(|o| !o.failures.is_empty()).count();
    ensure!(failed == 0, "{failed} of {} areas failed", outcomes.len());
    Ok(())
}

fn parse(args: &[String]) -> anyhow::Result<Options> {
    let (mut list, mut run_from, mut lanes, mut only) = (false, Status::Stale, 2, Vec::new());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match arg.as_str() {
            "--list" => list = true,
            "--changed" => run_from = Status::Changed,
            "--force" => run_from = Status::Passed,
            "--lanes" => lanes = args.next().context(USAGE)?.parse().context(USAGE)?,
            "--only" => only.push(areas::named(args.next().context(USAGE)?)?.name),
            _ => bail!("unknown option {arg}\n{USAGE}"),
        }
    }
    ensure!((1..=9).contains(&lanes), USAGE);
    let areas = AREAS.iter().filter(|area| only.is_empty() || only.contains(&area.name)).collect();
    Ok(Options { list, run_from, lanes, areas })
}

fn run_area(area: &Area, lane: usize, suites: &[Suite]) -> Outcome {
    let (logs, start) = (target_dir().join("soak"), Instant::now());
    let path = logs.join(area.name).with_extension("log");
    println!("{}: started in lane {lane}; see {}", area.name, path.display());
    let failures = match fs::create_dir_all(logs).and_then(|()| File::create(&path)) {
        Ok(log) => steps::run(area, lane, suites, &log),
        Err(error) => vec![format!("create {}: {error}", path.display())],
    };
    println!("{}: ended with {} failed steps", area.name, failures.len());
    Outcome { area: area.name, took: start.elapsed(), failures }
}

fn summary(outcomes: &[Outcome]) -> String {
    let mut lines = vec![format!("{:<18}{:<8}{:>7}", "area", "result", "time")];
    for outcome in outcomes {
        let result = match outcome.failures[..] {
            [] => "ok",
            _ => "FAILED",
        };
        let secs = outcome.took.as_secs();
        let time = format!("{}:{:02}", secs / 60, secs % 60);
        lines.push(format!("{:<18}{result:<8}{time:>7}", outcome.area));
        lines.extend(outcome.failures.iter().map(|why| format!("  {why}")));
        if outcome.took > AREA_TIME_MAX {
            lines.push("  took more than 30 minutes; split this area".to_owned());
        }
    }
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(line: &str) -> anyhow::Result<Vec<&'static str>> {
        let args: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        Ok(parse(&args)?.areas.iter().map(|area| area.name).collect())
    }

    #[test]
    fn all_areas_run_unless_some_are_named() {
        assert_eq!(selected("").unwrap().len(), AREAS.len());
        assert_eq!(selected("--only rig --only sim").unwrap(), ["rig", "sim"]);
        for wrong in ["--only", "--only rigg", "rig", "--lanes 0", "--lanes 10"] {
            assert!(selected(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn the_summary_has_result_and_time_of_each_area() {
        let outcome = |area, secs, failures: &[&str]| Outcome {
            area,
            took: Duration::from_secs(secs),
            failures: failures.iter().map(ToString::to_string).collect(),
        };
        let outcomes = [outcome("sim", 65, &[]), outcome("rig", 1801, &["why"])];
        let expected = [
            "area              result     time",
            "sim               ok         1:05",
            "rig               FAILED    30:01",
            "  why",
            "  took more than 30 minutes; split this area",
        ];
        assert_eq!(summary(&outcomes).lines().collect::<Vec<_>>(), expected);
    }
}
