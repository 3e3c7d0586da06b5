//! Evaluates cron expressions in a time zone.
//!
//! The fields are minute, hour, day of month, month and day of week. An expression with six fields
//! starts with seconds, and one with seven also ends with a year. If neither day field starts with
//! `*`, a date needs to match only one of them (Vixie cron's rule). The shorthands `@hourly`,
//! `@daily`, `@weekly`, `@monthly` and `@yearly` are supported.
//!
//! Daylight saving time: an expression with a fixed second, minute and hour is due once that day,
//! right after a skipped hour or in the first of two repeated hours. Any other expression follows
//! the wall clock, so it is not due in a skipped hour, and is due twice in a repeated one.
//!
//! The rules of all zones are compiled in. Nothing here reads a clock or the machine's zone.

use croner::Cron;
use croner::parser::CronParser;
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use types::Timestamp;
use types::options::Schedule;

pub use skipped_runs::SkippedRuns;
pub use window::WeeklyWindow;
pub use zone::Zone;

mod mistakes;
mod skipped_runs;
mod spelling;
mod window;
mod zone;

/// The maximum length of a cron expression.
pub const CRON_LEN_MAX: usize = 256;

/// A parsed schedule.
#[derive(Debug, Clone)]
pub struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

/// Why a schedule cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CalendarError {
    /// The cron expression is invalid.
    #[error(
        "{cron:?} is not a cron expression ({why}), write MINUTE HOUR DAY MONTH WEEKDAY such as \
         \"*/5 * * * *\""
    )]
    Cron {
        /// The expression, truncated to the maximum length.
        cron: String,
        /// What is wrong with it.
        why: String,
    },
    /// The time zone is unknown.
    #[error(
        "{0:?} is not a time zone, use an IANA name such as Europe/Berlin, or leave it out for UTC"
    )]
    Zone(String),
}

impl Calendar {
    /// Parses a schedule.
    ///
    /// # Errors
    /// If the expression or the time zone is invalid.
    pub fn of(schedule: &Schedule) -> Result<Self, CalendarError> {
        Ok(Self { cron: parse_cron(&schedule.cron)?, zone: parse_zone(&schedule.time_zone)? })
    }

    /// Returns the first due time after `time`, if any.
    pub fn next_after(&self, time: Timestamp) -> Option<Timestamp> {
        let found = self.cron.find_next_occurrence(&self.local(time)?, false);
        from_local(&found.ok()?)
    }

    /// Returns the last due time at or before `time`, if any.
    pub fn last_until(&self, time: Timestamp) -> Option<Timestamp> {
        let found = self.cron.find_previous_occurrence(&self.local(time)?, true);
        from_local(&found.ok()?)
    }

    /// Converts to local time, truncated to seconds.
    fn local(&self, time: Timestamp) -> Option<ZonedDateTime> {
        Some(whole_seconds(time)?.to_zoned_datetime(self.zone.clone()))
    }
}

fn whole_seconds(time: Timestamp) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_second(i64::try_from(time.secs()).ok()?).ok()
}

fn from_local(local: &ZonedDateTime) -> Option<Timestamp> {
    let time = Timestamp::from_secs(u64::try_from(local.timestamp().as_second()).ok()?);
    (time < Timestamp::MAX).then_some(time)
}

fn parse_cron(text: &str) -> Result<Cron, CalendarError> {
    let refused =
        |why: String| CalendarError::Cron { cron: text.chars().take(CRON_LEN_MAX).collect(), why };
    if text.len() > CRON_LEN_MAX {
        return Err(refused(format!("it is longer than {CRON_LEN_MAX} characters")));
    }

    let parser = CronParser::builder().dom_and_dow(needs_both_days(text)).build();
    parser.parse(&spelling::normalize(text)).map_err(|_| refused(mistakes::explain(text)))
}

/// Whether a date must match both the day of month and the day of week. Vixie cron requires that if
/// either field starts with `*`, even `*/2`. The `croner` crate does so only for a bare `*`.
fn needs_both_days(text: &str) -> bool {
    let fields: Vec<_> = text.split_whitespace().collect();
    match fields[..] {
        [_, _, day, _, weekday] | [_, _, _, day, _, weekday, ..] => {
            day.starts_with('*') || weekday.starts_with('*')
        }
        _ => false,
    }
}

fn parse_zone(name: &str) -> Result<TimeZone, CalendarError> {
    if name.is_empty() {
        return Ok(TimeZone::UTC);
    }

    // The lookup ignores case, but a stored name must be exactly the zone's.
    TimeZone::get(name)
        .ok()
        .filter(|zone| zone.iana_name() == Some(name))
        .ok_or_else(|| CalendarError::Zone(name.chars().take(CRON_LEN_MAX).collect()))
}

#[cfg(test)]
mod tests;
