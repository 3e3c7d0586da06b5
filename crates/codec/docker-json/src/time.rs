//! Converts and formats protobuf timestamps and durations.

use std::time::Duration;

use types::Timestamp;

/// Converts a protobuf timestamp. A missing one becomes zero.
pub fn to_timestamp(value: Option<&prost_types::Timestamp>) -> Timestamp {
    value.map_or(Timestamp::ZERO, |t| Timestamp::from_parts(t.seconds, t.nanos))
}

/// Converts a protobuf duration. A negative one becomes zero.
pub fn to_duration(value: &prost_types::Duration) -> Duration {
    let seconds = u64::try_from(value.seconds).unwrap_or(0);
    Duration::new(seconds, u32::try_from(value.nanos).unwrap_or(0))
}

/// Formats an approximate duration, such as "3 minutes" or "About an hour".
pub fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    let minutes = seconds / 60;
    let hours = (seconds + 1800) / 3600;
    let days = hours / 24;

    if seconds < 1 {
        "Less than a second".into()
    } else if seconds == 1 {
        "1 second".into()
    } else if seconds < 60 {
        format!("{seconds} seconds")
    } else if minutes == 1 {
        "About a minute".into()
    } else if minutes < 60 {
        format!("{minutes} minutes")
    } else if hours == 1 {
        "About an hour".into()
    } else if hours < 48 {
        format!("{hours} hours")
    } else if days < 14 {
        format!("{days} days")
    } else if days < 60 {
        format!("{} weeks", days / 7)
    } else if days < 730 {
        format!("{} months", days / 30)
    } else {
        format!("{} years", days / 365)
    }
}
