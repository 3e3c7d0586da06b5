//! Parses the engine's timestamps: RFC 3339 with up to nanosecond precision.

use types::Timestamp;

/// Parses a timestamp. Returns zero for invalid text and for the engine's zero time, the year 1.
pub(crate) fn parse(text: &str) -> Timestamp {
    let Ok(time) = text.parse::<jiff::Timestamp>() else {
        return Timestamp::ZERO;
    };
    match time.as_second() {
        ..=0 => Timestamp::ZERO,
        secs => Timestamp::from_parts(secs, time.subsec_nanosecond()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_rfc3339() {
        for text in [
            "2026-11-21T12:46:20.123456789Z",
            "2024-02-29T23:59:59.000000000Z",
            "1970-01-01T00:00:01.000000000Z",
        ] {
            assert_eq!(parse(text).to_string(), text);
        }
        assert_eq!(parse("2024-01-01T02:00:00.5+02:00"), parse("2024-01-01T00:00:00.5Z"));
        assert_eq!(parse("2024-01-01T00:00:00-01:30"), parse("2024-01-01T01:30:00Z"));
    }

    #[test]
    fn zero_and_invalid_timestamps_are_unset() {
        for text in
            ["0001-01-01T00:00:00Z", "", "T", "yesterday", "2024-01-01", "2024-13-01T00:00:00Z"]
        {
            assert_eq!(parse(text), Timestamp::ZERO, "{text}");
        }
    }
}
