//! Summary statistics and report output.

use std::time::Duration;

use serde::Serialize;

use crate::Format;

/// Percentiles of durations, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize)]
pub(crate) struct Percentiles {
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) max_ms: f64,
}

impl Percentiles {
    /// Computes the percentiles, which are zero if `times` is empty.
    pub(crate) fn of(mut times: Vec<Duration>) -> Self {
        times.sort_unstable();
        let at = |share: f64| {
            // For the maximum, the index is past the end, so the last element is used.
            let index = (times.len() as f64 * share) as usize;
            let found = times.get(index).or(times.last()).copied();
            found.unwrap_or_default().as_secs_f64() * 1e3
        };
        Self { p50_ms: at(0.50), p99_ms: at(0.99), max_ms: at(1.0) }
    }
}

/// Returns the median, or zero if there are no values.
pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Bytes as mebibytes.
pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Prints a report in the requested format.
pub(crate) fn print<T: Serialize>(
    report: &T,
    format: Format,
    table: impl FnOnce(&T),
) -> anyhow::Result<()> {
    match format {
        Format::Json => println!("{}", serde_json::to_string(report)?),
        Format::Table => table(report),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_percentiles() {
        let times = Percentiles::of((1..=100).rev().map(Duration::from_millis).collect());
        assert_eq!(times, Percentiles { p50_ms: 51.0, p99_ms: 100.0, max_ms: 100.0 });
        assert_eq!(Percentiles::of(Vec::new()), Percentiles::default());
    }
}
