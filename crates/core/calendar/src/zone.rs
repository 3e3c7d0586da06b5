//! Converts between UTC and the wall clock of a time zone.

use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use types::Timestamp;

use crate::whole_seconds;

/// A time zone with its rules for daylight saving time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone(TimeZone);

impl From<TimeZone> for Zone {
    fn from(zone: TimeZone) -> Self {
        Self(zone)
    }
}

impl Zone {
    /// Finds a zone by its IANA name. An empty name means UTC.
    pub fn named(name: &str) -> Option<Self> {
        crate::parse_zone(name).ok().map(Self)
    }

    /// Returns the time at which the zone's clocks show what a clock in UTC shows at `wall`. Of a
    /// repeated hour, it is the first. A skipped hour has none.
    pub fn resolve(&self, wall: Timestamp) -> Option<Timestamp> {
        let shown = Offset::UTC.to_datetime(whole_seconds(wall)?);
        let local = self.0.to_ambiguous_timestamp(shown);
        if matches!(local.offset(), AmbiguousOffset::Gap { .. }) {
            return None;
        }

        let secs = local.earlier().ok()?.as_second();
        Some(Timestamp::from_parts(secs, i32::try_from(wall.subsec_nanos()).ok()?))
    }

    /// Formats a time to the second in RFC 3339, with the offset that the zone has then.
    pub fn format(&self, time: Timestamp) -> String {
        let time = whole_seconds(time).unwrap_or(jiff::Timestamp::MAX);
        match self.0.to_offset(time) {
            Offset::UTC => format!("{time:.0}"),
            offset => format!("{:.0}", time.display_with_offset(offset)),
        }
    }
}
