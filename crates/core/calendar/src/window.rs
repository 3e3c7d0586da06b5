//! Periods that recur every week, such as `sat,sun 03:00-05:00 Europe/Berlin`.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use jiff::civil::Time;
use types::Timestamp;

use crate::{CRON_LEN_MAX, Calendar, parse_cron, parse_zone};

const MINUTES_PER_DAY: u32 = 24 * 60;

/// The days in the order of their numbers in a cron expression.
const DAYS: [&str; 7] =
    ["sunday", "monday", "tuesday", "wednesday", "thursday", "friday", "saturday"];

const EXPECTED: &str =
    "expected [DAYS] HH:MM-HH:MM [ZONE], such as \"sun 03:00-05:00 Europe/Berlin\"";

/// A period that opens at one local time on some days of the week. It may pass midnight, and keeps
/// its length when the clocks change.
#[derive(Debug, Clone)]
pub struct WeeklyWindow {
    openings: Calendar,
    length: Duration,
}

impl WeeklyWindow {
    /// Returns when the window closes, if it is open at `now`.
    pub fn open_until(&self, now: Timestamp) -> Option<Timestamp> {
        let end = self.openings.last_until(now)?.plus(self.length);
        (now < end).then_some(end)
    }
}

impl FromStr for WeeklyWindow {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > CRON_LEN_MAX {
            return Err(format!("it is longer than {CRON_LEN_MAX} characters"));
        }

        // Word processors turn the hyphen of a range into a dash.
        let text = text.replace('\u{2013}', "-").replace(" - ", "-");
        let words: Vec<_> = text.split_whitespace().collect();
        let times_index = words.iter().position(|word| word.contains(':')).ok_or(EXPECTED)?;
        let (start, end) = words[times_index].split_once('-').ok_or(EXPECTED)?;
        let days = parse_days(&words[..times_index].join(","))?;
        let zone = parse_zone(&words[times_index + 1..].join(" "));

        let start = parse_minutes(start)?;
        let end = if end == "24:00" { MINUTES_PER_DAY } else { parse_minutes(end)? };
        if start == end {
            return Err("it ends when it starts; for a whole day, write 00:00-24:00".to_owned());
        }
        let minutes = if end > start { end - start } else { end + MINUTES_PER_DAY - start };

        let cron = parse_cron(&format!("{} {} * * {days}", start % 60, start / 60));
        let openings = Calendar {
            cron: cron.map_err(|error| error.to_string())?,
            zone: zone.map_err(|error| error.to_string())?,
        };
        Ok(Self { openings, length: Duration::from_secs(u64::from(minutes) * 60) })
    }
}

/// Returns the minutes since midnight.
fn parse_minutes(text: &str) -> Result<u32, String> {
    let time = Time::strptime("%H:%M", text)
        .map_err(|_| format!("{text:?} is not a time of day, write HH:MM from 00:00 to 23:59"))?;
    Ok(u32::from(time.hour().unsigned_abs()) * 60 + u32::from(time.minute().unsigned_abs()))
}

/// Converts days and ranges of days to the last field of a cron expression.
fn parse_days(text: &str) -> Result<String, String> {
    if text.is_empty() || text.eq_ignore_ascii_case("daily") {
        return Ok("*".to_owned());
    }
    let parse_day = |name: &str| {
        let lowercase = name.to_ascii_lowercase();
        DAYS.iter()
            .position(|day| *day == lowercase || day[..3] == lowercase)
            .ok_or_else(|| format!("{name:?} is not a day, write days such as sat,sun or mon-fri"))
    };

    let mut numbers = BTreeSet::new();
    for range in text.split(',').filter(|range| !range.is_empty()) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first = parse_day(first)?;
        let length = (parse_day(last)? + 7 - first) % 7;
        numbers.extend((first..=first + length).map(|day| day % 7));
    }
    Ok(numbers.iter().map(usize::to_string).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn utc(time: &str) -> Timestamp {
        let time: jiff::Timestamp = format!("2027-{time}:00Z").parse().unwrap();
        Timestamp::from_secs(time.as_second().try_into().unwrap())
    }

    #[test]
    fn a_window_is_open_from_its_local_start_until_its_end() {
        // January 3 is a Sunday, and Berlin skips 02:00 to 03:00 on March 28.
        for (text, now, end) in [
            ("sun 03:00-05:00 Europe/Berlin", "01-03T01:59", None),
            ("sun 03:00-05:00 Europe/Berlin", "01-03T02:00", Some("01-03T04:00")),
            ("sun 03:00-05:00 Europe/Berlin", "01-03T04:00", None),
            ("Saturday, Sunday 23:00 \u{2013} 1:00", "01-04T00:30", Some("01-04T01:00")),
            ("fri-mon 00:00-24:00", "01-04T23:59", Some("01-05T00:00")),
            ("fri-mon 00:00-24:00", "01-05T00:00", None),
            ("02:00-02:30 Europe/Berlin", "03-28T05:00", None),
        ] {
            let window: WeeklyWindow = text.parse().unwrap();
            assert_eq!(window.open_until(utc(now)), end.map(utc), "{text} at {now}");
        }
    }

    #[test]
    fn an_error_names_the_wrong_part() {
        for (text, cause) in [
            ("son 03:00-05:00", "\"son\" is not a day"),
            ("sun 03:00-25:00", "\"25:00\" is not a time"),
            ("sun 03:00-05:00 Berlin", "\"Berlin\" is not a time zone"),
            ("sun 03:00-03:00", "it ends when it starts"),
            ("0 3 * * 0", EXPECTED),
        ] {
            assert!(text.parse::<WeeklyWindow>().unwrap_err().starts_with(cause), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn no_text_opens_a_window_for_more_than_a_day(
            text in "(sun|mon|[-, é]){0,3} [0-2]?[0-9]:[0-6]0-[0-2][0-9]:[0-6]0( UTC|.)?",
        ) {
            let now = utc("01-03T12:00");
            let end = text.parse::<WeeklyWindow>().ok().and_then(|window| window.open_until(now));
            prop_assert!(end.is_none_or(|end| end <= utc("01-04T12:00")));
        }
    }
}
