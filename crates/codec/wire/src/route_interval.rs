//! Arithmetic on the request counts of a route.

use crate::swarm::v1::RouteInterval;

impl RouteInterval {
    /// The upper bounds of [`Self::buckets`], in milliseconds. Stored counts depend on them.
    pub const BUCKET_MILLIS: [u64; 11] =
        [5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000];

    /// Adds the counts of another interval.
    pub fn add_counts(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
        self.wait_micros = self.wait_micros.saturating_add(other.wait_micros);

        self.buckets.resize(Self::BUCKET_MILLIS.len(), 0);
        for (sum, count) in self.buckets.iter_mut().zip(&other.buckets) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns the mean time until a response began, in milliseconds.
    pub fn mean_millis(&self) -> f64 {
        self.wait_micros as f64 / 1e3 / self.requests.max(1) as f64
    }

    /// Returns the bound within which 95 % of the responses began, or `None` if it is above all.
    pub fn p95_millis(&self) -> Option<u64> {
        let mut slower = self.requests;
        self.buckets.iter().zip(Self::BUCKET_MILLIS).find_map(|(count, bound)| {
            slower = slower.saturating_sub(*count);
            (slower <= self.requests / 20).then_some(bound)
        })
    }
}
