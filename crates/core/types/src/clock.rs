//! Converts between *cluster time*, which dates every record, and the time of the wall clock.
//!
//! Cluster time never decreases. Once a leader with a fast clock has advanced it, it stays ahead by
//! a *lead*. Timers and the order of records need only cluster time. Schedules and the times that
//! users see need the wall clock. See `design/clocks.md`.

use std::time::Duration;

use crate::Timestamp;

/// How far cluster time was ahead of the wall clock in one period. The next one ends that period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockLead {
    /// The cluster time after which the lead applies.
    pub since: Timestamp,
    /// The cluster time at which it was measured.
    pub measured_at: Timestamp,
    /// Cluster time minus wall-clock time.
    pub lead: Duration,
}

/// Returns the lead of the present. `leads` has the oldest period first.
pub fn current_lead(leads: &[ClockLead]) -> Duration {
    leads.last().map_or(Duration::ZERO, |period| period.lead)
}

/// Returns what a correct wall clock showed at a cluster time.
pub fn wall_time(leads: &[ClockLead], time: Timestamp) -> Timestamp {
    let (earlier, later) = leads.split_at(leads.partition_point(|period| period.since < time));
    let converted = time.minus(current_lead(earlier));

    // A lead may have been measured with a wrong clock. Nothing happened after a later measurement.
    let measurements = later.iter().map(|period| period.measured_at.minus(period.lead));
    measurements.fold(converted, Timestamp::min)
}
