//! Converts between UTC and the wall clock of a time zone.

use chrono::{DateTime, Offset, TimeZone, Utc};
use chrono_tz::Tz;
use types::Timestamp;

/// A time zone with its rules for daylight saving time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Zone(Tz);

impl Zone {
    /// Finds a zone by its IANA name. An empty name means UTC.
    pub fn named(name: &str) -> Option<Self> {
        crate::parse_zone(name).ok().map(Self)
    }

    /// Returns the time at which the zone's clocks show what a clock in UTC shows at `wall`. Of a
    /// repeated hour, it is the first. A skipped hour has none.
    pub fn resolve(self, wall: Timestamp) -> Option<Timestamp> {
        let local = self.0.from_local_datetime(&in_utc(wall)?.naive_utc()).earliest()?;
        Some(Timestamp::from_parts(local.timestamp(), i32::try_from(wall.subsec_nanos()).ok()?))
    }

    /// Formats a time to the second in RFC 3339, with the offset that the zone has then.
    pub fn format(self, time: Timestamp) -> String {
        let offset = in_utc(time)
            .map_or(0, |utc| utc.with_timezone(&self.0).offset().fix().local_minus_utc());
        let shifted = Timestamp::from_secs(time.secs().saturating_add_signed(offset.into()));
        let wall = shifted.to_string();
        if offset == 0 {
            return format!("{wall:.19}Z");
        }

        let sign = if offset < 0 { '-' } else { '+' };
        let minutes = offset.unsigned_abs() / 60;
        format!("{wall:.19}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

fn in_utc(time: Timestamp) -> Option<DateTime<Utc>> {
    DateTime::<Utc>::from_timestamp(i64::try_from(time.secs()).ok()?, 0)
}
