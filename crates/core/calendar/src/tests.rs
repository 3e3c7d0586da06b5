//! Tests of cron expressions, time zones and daylight saving time.

use std::time::Duration;

use jiff::tz::TimeZone;
use proptest::prelude::*;
use types::Timestamp;
use types::options::{Concurrency, MissedRuns, Schedule};

use super::{Calendar, CalendarError, SkippedRuns};

fn calendar(cron: &str, zone: &str) -> Calendar {
    let schedule = Schedule { time_zone: zone.into(), ..Schedule::of(cron) };
    Calendar::of(&schedule).unwrap()
}

/// Builds a timestamp from a date and time in UTC.
fn at(year: i16, month: i8, day: i8, hour: i8, minute: i8) -> Timestamp {
    let time = jiff::civil::datetime(year, month, day, hour, minute, 0, 0);
    let secs = TimeZone::UTC.to_timestamp(time).unwrap().as_second();
    Timestamp::from_secs(u64::try_from(secs).unwrap())
}

/// Returns the due times within `hours` of `from`, as `HH:MM` in UTC.
fn due(calendar: &Calendar, from: Timestamp, hours: u64) -> Vec<String> {
    let end = from.plus(Duration::from_secs(hours * 3600));
    let mut found = Vec::new();
    let mut after = from;
    while let Some(next) = calendar.next_after(after).filter(|t| *t < end) {
        found.push(next.to_string()[11..16].to_owned());
        after = next;
    }
    found
}

#[test]
fn unusual_expressions_that_releases_have_stored_keep_their_meaning() {
    let from = at(2026, 1, 30, 12, 0);
    for (cron, next) in [
        ("0 0 5, * *", at(2026, 2, 5, 0, 0)),
        ("0 0 * * 1,L", at(2026, 2, 2, 0, 0)),
        ("0 0 0 1 1 * */2", at(2027, 1, 1, 0, 0)),
        ("0 0 * * SUN-SUN", at(2026, 1, 31, 0, 0)),
        ("0 0 * * jan", at(2026, 2, 2, 0, 0)),
        ("0 0 L,LW * *", at(2026, 2, 27, 0, 0)),
        ("0 0 5 * L", at(2026, 2, 5, 0, 0)),
        ("0 0 * * 5#2L", at(2026, 2, 27, 0, 0)),
    ] {
        assert_eq!(calendar(cron, "").next_after(from), Some(next), "{cron}");
    }
}

#[test]
fn expressions_are_due_when_cron_says() {
    let from = at(2026, 1, 30, 12, 0);
    let cases = [
        ("*/5 * * * *", at(2026, 1, 30, 12, 5)),
        ("0 3 * * *", at(2026, 1, 31, 3, 0)),
        ("0 0 1 * *", at(2026, 2, 1, 0, 0)),
        ("0 0 * * MON", at(2026, 2, 2, 0, 0)),
        ("30 4 1,15 * 5", at(2026, 2, 1, 4, 30)),
        ("@daily", at(2026, 1, 31, 0, 0)),
        ("0 0 29 2 *", at(2028, 2, 29, 0, 0)),
        ("0 0 L * *", at(2026, 1, 31, 0, 0)),
    ];
    for (cron, expected) in cases {
        let calendar = calendar(cron, "");
        assert_eq!(calendar.next_after(from), Some(expected), "{cron}");
        assert_eq!(calendar.last_until(expected), Some(expected), "{cron}");
    }
}

#[test]
fn rejects_invalid_cron_and_time_zone() {
    for cron in
        ["", "* * * *", "61 * * * *", "* * * * * * * *", "every day", "@reboot", "*/0 * * * *"]
    {
        let error = Calendar::of(&Schedule::of(cron)).unwrap_err();
        assert!(matches!(error, CalendarError::Cron { .. }), "{cron}");
        assert!(error.to_string().contains("write MINUTE HOUR"), "{error}");
    }
    let long = "1,".repeat(200);
    assert!(Calendar::of(&Schedule::of(long)).unwrap_err().to_string().contains("longer than 256"));
    for zone in ["Mars/Olympus", "Europe/Berlinn", "+02:00", " "] {
        let mut schedule = Schedule::of("* * * * *");
        schedule.time_zone = zone.into();
        let error = Calendar::of(&schedule).unwrap_err();
        assert_eq!(error, CalendarError::Zone(zone.into()));
    }
}

#[test]
fn an_error_names_the_invalid_field() {
    for (cron, expected) in [
        ("99 * * * *", r#"the minute "99" is invalid; its values are 0-59"#),
        ("0 9-24 * * MON", r#"the hour "9-24" is invalid; its values are 0-23"#),
        ("60 0 0 * * *", r#"the second "60" is invalid; its values are 0-59"#),
        ("0 0 L JAN 8", r#"the weekday "8" is invalid; its values are 0-7 or SUN-SAT"#),
        ("5/10 * * * *", "its values are 0-59, and a step is written as */2 or FIRST-LAST/2"),
        ("0 0 0 1 1 * x", r#"the year "x" is invalid"#),
        ("every day", "it needs 5 to 7 fields, but has 2"),
        ("@reboot", "the shorthands are @hourly"),
    ] {
        let error = Calendar::of(&Schedule::of(cron)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn an_expression_that_never_fires_has_no_next_time() {
    let from = at(2026, 3, 1, 0, 0);
    for cron in ["0 0 30 2 *", "0 0 31 4,6,9,11 *", "0 0 0 1 1 * 2020"] {
        assert_eq!(calendar(cron, "America/New_York").next_after(from), None, "{cron}");
    }
    let leap_day = calendar("0 0 29 2 *", "").next_after(at(2096, 3, 1, 0, 0));
    assert_eq!(leap_day, Some(at(2104, 2, 29, 0, 0)), "eight years are not never");
}

#[test]
fn time_in_skipped_dst_hour_is_due_right_after_it() {
    let spring = at(2026, 3, 28, 23, 0);
    assert_eq!(due(&calendar("30 2 * * *", "Europe/Berlin"), spring, 24), ["01:00"]);
    let half_hours = due(&calendar("*/30 * * * *", "Europe/Berlin"), spring, 4);
    assert_eq!(half_hours, ["23:30", "00:00", "00:30", "01:00", "01:30", "02:00", "02:30"]);
}

#[test]
fn repeated_dst_hour_fires_fixed_time_once_and_interval_twice() {
    let autumn = at(2026, 10, 24, 23, 0);
    assert_eq!(due(&calendar("30 2 * * *", "Europe/Berlin"), autumn, 24), ["00:30"]);
    let half_hours = due(&calendar("*/30 * * * *", "Europe/Berlin"), autumn, 3);
    assert_eq!(half_hours, ["23:30", "00:00", "00:30", "01:00", "01:30"]);
}

#[test]
fn due_times_follow_time_zone() {
    let from = at(2026, 7, 1, 0, 0);
    let next = |zone| calendar("0 9 * * *", zone).next_after(from);
    assert_eq!(next("Asia/Tokyo"), Some(at(2026, 7, 2, 0, 0)));
    assert_eq!(next("America/New_York"), Some(at(2026, 7, 1, 13, 0)));
    assert_eq!(next("Asia/Kathmandu"), Some(at(2026, 7, 1, 3, 15)));
    assert_eq!(next("UTC"), next(""));
}

#[test]
fn time_zones_have_current_rules() {
    // British Columbia has kept its summer time since 2026.
    let due = calendar("0 3 15 1 *", "America/Vancouver").next_after(at(2027, 1, 1, 0, 0));
    assert_eq!(due, Some(at(2027, 1, 15, 10, 0)));
}

fn field(max: u32) -> impl Strategy<Value = String> {
    prop_oneof![
        Just("*".to_owned()),
        (1..20u32).prop_map(|n| format!("*/{n}")),
        (1..=max).prop_map(|n| n.to_string()),
        (1..=max, 1..=max).prop_map(|(a, b)| format!("{}-{}", a.min(b), a.max(b))),
    ]
}

proptest! {
    #[test]
    fn due_times_follow_one_another_without_a_gap_in_either_direction(
        minute in field(59), hour in field(23), day in field(28), weekday in field(6),
        zone in prop::sample::select(vec![
            "", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe",
        ]),
        from in 1_700_000_000u64..1_900_000_000,
    ) {
        let calendar = calendar(&format!("{minute} {hour} {day} * {weekday}"), zone);
        let from = Timestamp::from_secs(from);
        let first = calendar.next_after(from).unwrap();
        prop_assert!(first > from);
        prop_assert_eq!(calendar.last_until(first), Some(first));
        let second = calendar.next_after(first).unwrap();
        prop_assert!(second > first);
        let before = Timestamp(second.0 - 1);
        prop_assert_eq!(calendar.last_until(before), Some(first));
        prop_assert_eq!(calendar.next_after(before), Some(second));
    }
}

#[test]
fn counts_skipped_runs_since_run_began() {
    let schedule = Schedule::of("*/5 * * * *");
    let time = |minute| at(2026, 5, 1, 12, minute);
    let begun = time(0).plus(Duration::from_millis(300));
    assert_eq!(SkippedRuns::of(&schedule, begun, time(0)), None);
    let skipped = SkippedRuns::of(&schedule, begun, time(10)).unwrap();
    assert_eq!((skipped.count, skipped.newest), (2, time(10)));
    assert_eq!(
        skipped.to_string(),
        "left out: 2 runs, last due 2026-05-01T12:10:00Z: this run was not over"
    );
    let years = SkippedRuns::of(&schedule, Timestamp::ZERO, time(10)).unwrap();
    assert_eq!(years.count, 100);
}

#[test]
fn manual_run_and_schedule_change_skip_nothing() {
    let schedule = Schedule::of("*/5 * * * *");
    let between = at(2026, 5, 1, 12, 7);
    assert_eq!(SkippedRuns::of(&schedule, Timestamp::ZERO, between), None);
}

#[test]
fn skip_reason_depends_on_schedule_policies() {
    let reason = |concurrency, missed| {
        let schedule = Schedule { concurrency, missed, ..Schedule::of("@hourly") };
        let (begun, due) = (at(2026, 5, 1, 12, 1), at(2026, 5, 1, 13, 0));
        SkippedRuns::of(&schedule, begun, due).unwrap().reason
    };
    let (forbid, allow) = (Concurrency::Forbid, Concurrency::Allow);
    assert_eq!(reason(forbid, MissedRuns::Once), "this run was not over");
    assert_eq!(reason(allow, MissedRuns::Skip), "no manager led");
    assert!(reason(forbid, MissedRuns::Skip).contains(" or "));
}

#[test]
fn day_field_with_leading_star_requires_both_day_fields() {
    // January 1970 began on a Thursday.
    for (cron, days) in [
        ("0 3 */2 * MON", &[5, 19][..]),
        ("0 0 3 */2 * MON", &[5, 19]),
        ("0 3 1-7 * */7", &[4]),
        ("0 3 */100,1-7 * MON", &[5]),
        ("0 3 2 * MON", &[2, 5, 12, 19, 26]),
    ] {
        let calendar = Calendar::of(&Schedule::of(cron)).unwrap();
        let due = std::iter::successors(Some(Timestamp::ZERO), |at| calendar.next_after(*at));
        let due = due.skip(1).map(|at| at.secs() / 86_400 + 1);
        assert_eq!(due.take_while(|day| *day <= 31).collect::<Vec<_>>(), days, "{cron}");
    }
}
