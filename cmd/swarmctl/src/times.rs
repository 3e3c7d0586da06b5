//! Reads and shows times in the user's time zone.
//!
//! Only people get local times. Output that a script may read stays in UTC.

use std::io::IsTerminal;
use std::sync::OnceLock;
use std::time::Duration;

use calendar::Zone;
use clap::ArgMatches;
use jiff::tz::TimeZone;
use types::Timestamp;

use crate::out::human;
use crate::parse::scalar;

/// The zone of the output, unless that is UTC.
static SHOWN_ZONE: OnceLock<Zone> = OnceLock::new();

const EXPECTED: &str = "expected a duration ago (42m, 3d), a date or a local time (2026-01-02, \
                        2026-01-02T13:23, 13:23), or a time with a zone (2026-01-02T13:23:37Z)";

/// The value of `--since` or `--until`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Since {
    At(Timestamp),
    Ago(Duration),
}

impl Since {
    pub(crate) fn timestamp(self) -> Timestamp {
        match self {
            Self::At(moment) => moment,
            Self::Ago(length) => human::now().minus(length),
        }
    }
}

/// Whether any level of a command line has `--format`.
pub(crate) fn has_format(matches: &ArgMatches) -> bool {
    let mut commands =
        std::iter::successors(Some(matches), |outer| outer.subcommand().map(|(_, inner)| inner));
    commands.any(|command| command.ids().any(|id| id.as_str() == "format"))
}

/// Shows local times from now on, if the output goes to a terminal and has no `--format`.
pub(crate) fn choose_shown_zone(has_format: bool) {
    if !has_format
        && std::io::stdout().is_terminal()
        && let Some(zone) = local_zone()
    {
        let _already_chosen = SHOWN_ZONE.set(zone);
    }
}

/// Formats a time to the second, as `--since` and `--until` accept it.
pub(crate) fn shown(nanos: u64) -> String {
    match SHOWN_ZONE.get() {
        Some(zone) => zone.format(Timestamp(nanos)),
        None => format!("{:.19}Z", Timestamp(nanos).to_string()),
    }
}

/// Returns the zone of `TZ`, or else of the machine. It is `None` if `TZ` is invalid.
fn local_zone() -> Option<Zone> {
    match TimeZone::try_system() {
        Ok(zone) => Some(zone.into()),
        Err(_) if std::env::var_os("TZ").is_some() => None,
        // A machine without a zone, as most containers are, uses UTC.
        Err(_) => Some(TimeZone::UTC.into()),
    }
}

/// Parses `--since` or `--until`.
pub(crate) fn since(text: &str) -> Result<Since, String> {
    parse(text.trim(), local_zone(), human::now())
}

fn parse(text: &str, zone: Option<Zone>, now: Timestamp) -> Result<Since, String> {
    // As in Docker, 0 is the epoch and not a duration.
    if text == "0" {
        return Ok(Since::At(Timestamp::ZERO));
    }
    if let Ok(length) = scalar::duration_with_days(text) {
        return Ok(Since::Ago(length));
    }
    if let Ok(seconds) = text.parse::<u64>() {
        return Ok(Since::At(Timestamp::from_secs(seconds)));
    }

    let today = zone.as_ref().map_or_else(|| now.to_string(), |zone| zone.format(now));
    let (date, time) = match text.split_once(['T', 't', ' ']) {
        Some(parts) => parts,
        None if text.contains(':') => (today.get(..10).unwrap_or_default(), text),
        None => (text, "00:00"),
    };
    let (clock, offset) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
    let hour_padding = if clock.find(':') == Some(1) { "0" } else { "" };
    let omitted = ":00".repeat(2_usize.saturating_sub(clock.matches(':').count()));

    // Without an offset, this reads the time as if it were UTC.
    let written = format!("{date}T{hour_padding}{clock}{omitted}{offset}");
    let parsed = written.parse::<prost_types::Timestamp>().map_err(|_| EXPECTED)?;
    let moment = human::to_timestamp(Some(&parsed));
    if !offset.is_empty() {
        return Ok(Since::At(moment));
    }

    let zone = zone.ok_or(
        "the time has no zone, and that of this machine is unknown: add Z or an offset such as \
         +02:00, or set TZ to a name such as Europe/Berlin",
    )?;
    let skipped = "the clocks skip this time when daylight saving time begins";
    Ok(Since::At(zone.resolve(moment).ok_or(skipped)?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// 2026-01-02T13:23:37Z.
    const NOW: Timestamp = Timestamp(1_767_360_217_000_000_000);

    fn in_berlin(text: &str) -> Result<Since, String> {
        parse(text, Zone::named("Europe/Berlin"), NOW)
    }

    #[test]
    fn accepts_timestamps_and_durations() {
        assert_eq!(since("42m"), Ok(Since::Ago(Duration::from_secs(2520))));
        assert_eq!(since("0"), Ok(Since::At(Timestamp::ZERO)));
        assert_eq!(since("1000"), Ok(Since::At(Timestamp::from_secs(1000))));
        assert_eq!(since("2026-01-02T13:23:37Z"), Ok(Since::At(NOW)));
        assert_eq!(since("2026-01-02T15:23:37+02:00"), Ok(Since::At(NOW)));
        assert_eq!(since("1d12h"), since("36h"));
        assert_eq!(since("0.5d"), since("12h"));

        for text in ["d", "-1d", "1h2d", "1dd", "1e9d", "yesterday", "2026-02-30", "25:00", ""] {
            assert!(since(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_without_a_zone_is_local() {
        for (local, utc) in [
            ("2026-01-02", "2026-01-01T23:00:00Z"),
            ("2026-07-02", "2026-07-01T22:00:00Z"),
            ("2026-01-02T14", "2026-01-02T13:00:00Z"),
            ("2026-01-02 14:23", "2026-01-02T13:23:00Z"),
            ("2026-01-02T14:23:37.5", "2026-01-02T13:23:37.5Z"),
            ("9:30", "2026-01-02T08:30:00Z"),
            ("2026-01-02T14:23-01:00", "2026-01-02T15:23:00Z"),
            // The clocks show this time twice.
            ("2026-10-25T02:30", "2026-10-25T00:30:00Z"),
        ] {
            assert_eq!(in_berlin(local).unwrap(), since(utc).unwrap(), "{local}");
        }

        assert!(in_berlin("2026-03-29T02:30").unwrap_err().contains("skip"));
        assert!(parse("2026-01-02", None, NOW).unwrap_err().contains("no zone"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..<_>::default() })]

        #[test]
        fn a_shown_time_is_read_back(
            seconds in 1_000_000_000_u64..4_000_000_000,
            name in "UTC|Europe/Berlin|America/St_Johns|Asia/Kathmandu",
        ) {
            let time = Timestamp::from_secs(seconds);
            let text = Zone::named(&name).unwrap().format(time);
            prop_assert_eq!(in_berlin(&text), Ok(Since::At(time)));
        }

        #[test]
        fn no_text_panics(text in "[0-9:TZ+ .-]{0,30}|\\PC{0,12}") {
            let _any = in_berlin(&text);
        }
    }
}
