//! The first start of another image on a service's own data, during which the image may convert
//! that data. See `design/releases.md`.

use std::time::Duration;

use crate::ServiceSpec;

/// How long a first start may fail its checks, unless the service says otherwise.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(10 * 60);

/// Returns how long a first start of this spec may fail its checks. Zero turns the protection off.
pub fn deadline(spec: &ServiceSpec) -> Duration {
    spec.options.first_start_deadline.unwrap_or(DEADLINE_DEFAULT)
}
