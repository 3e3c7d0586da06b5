//! Parsers for label values that have no type of their own.

use std::time::Duration;

use crate::options::{Dependency, PRIORITY_MAX, Stopped};

pub(super) fn lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim);
    lines.filter(|l| !l.is_empty()).map(str::to_owned).collect()
}

pub(super) fn dependencies(text: &str) -> Result<Vec<Dependency>, String> {
    let parts = text.split(',').map(str::trim);
    parts.filter(|p| !p.is_empty()).map(str::parse).collect()
}

pub(super) fn priority(text: &str) -> Result<u8, String> {
    let number = text.parse::<u8>().ok().filter(|n| *n <= PRIORITY_MAX);
    number.ok_or_else(|| format!("{text:?} is not a number from 0 to {PRIORITY_MAX}"))
}

/// Parses a whole percentage, with or without `%`.
///
/// # Errors
/// If it is not a number from 0 to 99.
pub fn percent(text: &str) -> Result<u8, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse::<u8>().ok();
    let number = number.filter(|n| *n < 100);
    number.ok_or_else(|| format!("{text:?} is not a whole percentage from 0% to 99%"))
}

pub(super) fn count(text: &str) -> Result<u32, String> {
    text.parse().map_err(|_| format!("{text:?} is not a whole number"))
}

pub(super) fn true_or_false(text: &str) -> Result<bool, String> {
    text.parse().map_err(|_| format!("{text:?} is not one of true, false"))
}

pub(super) fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(format!("{text:?} is not one of on, off")),
    }
}

pub(super) fn millis(text: &str) -> Result<Duration, String> {
    let number = text.strip_suffix("ms").and_then(|n| n.parse().ok());
    number
        .map(Duration::from_millis)
        .ok_or_else(|| format!("{text:?} is not a number of milliseconds such as 600000ms"))
}

pub(super) fn string(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

pub(super) fn stopped(text: &str) -> Result<Option<Stopped>, String> {
    let grace_period = match text {
        "false" => return Ok(None),
        "true" => None,
        _ => Some(millis(text).map_err(|why| format!("{why}, true or false"))?),
    };
    Ok(Some(Stopped { grace_period }))
}
