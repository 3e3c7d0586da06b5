//! Lets the engine check the health of a task early, when the task takes over from a lost node.
//!
//! The engine runs its first check only after a whole interval, which is 30 s by default. Until
//! then, the task gets no traffic. A start period that covers that wait has checks of its own.
//! Their failures do not count, so the task becomes unhealthy no earlier than it would have.

use std::time::Duration;

use bollard::models::{ContainerCreateBody, HealthConfig};

use crate::engine::Engine;

/// The engine's interval, if neither the spec nor the image has one.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);

const EARLY_INTERVAL: Duration = Duration::from_millis(500);

/// Changes the health check of a container that is about to be created. Docker 24 and older have no
/// interval for the start period, and keep their timing.
pub(super) async fn add(engine: &Engine, body: &mut ContainerCreateBody) {
    let image = body.image.as_deref().unwrap_or_default();
    let Ok(found) = engine.inspect_image(image).await else {
        return;
    };

    let of_image = found.config.and_then(|config| config.healthcheck).unwrap_or_default();
    let of_spec = body.healthcheck.clone().unwrap_or_default();
    if let Some(check) = with_early_checks(of_spec, &of_image) {
        body.healthcheck = Some(check);
    }
}

/// Returns `None` if there is no check, or the user has chosen how soon it runs.
fn with_early_checks(of_spec: HealthConfig, of_image: &HealthConfig) -> Option<HealthConfig> {
    let test = [&of_spec, of_image].into_iter().find_map(|check| check.test.as_ref()?.first())?;
    if test == "NONE" {
        return None;
    }

    // As in the engine, a time of 0 is taken from the image.
    let time = |field: fn(&HealthConfig) -> Option<i64>| {
        [&of_spec, of_image].into_iter().filter_map(field).find(|nanos| *nanos > 0)
    };
    let nanos = |duration: Duration| i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    let interval = time(|check| check.interval).unwrap_or_else(|| nanos(DEFAULT_INTERVAL));
    if time(|check| check.start_interval).is_some() || interval <= nanos(EARLY_INTERVAL) {
        return None;
    }

    let start_period = time(|check| check.start_period).unwrap_or(0).max(interval);
    Some(HealthConfig {
        start_period: Some(start_period),
        start_interval: Some(nanos(EARLY_INTERVAL)),
        ..of_spec
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn check(test: &str, interval: i64, start_period: i64) -> HealthConfig {
        HealthConfig {
            test: Some(test.split_whitespace().map(str::to_owned).collect()),
            interval: Some(interval * SECOND),
            start_period: Some(start_period * SECOND),
            ..HealthConfig::default()
        }
    }

    #[test]
    fn the_start_period_covers_the_first_interval_and_is_never_shortened() {
        let none = HealthConfig::default;
        for (of_spec, of_image, start_period) in [
            (check("CMD ready", 10, 0), none(), Some(10)),
            (check("CMD ready", 0, 0), none(), Some(30)),
            (check("CMD ready", 10, 0), check("CMD other", 60, 300), Some(300)),
            (check("", 0, 5), check("CMD ready", 60, 0), Some(60)),
            (check("NONE", 0, 0), check("CMD ready", 60, 0), None),
            (HealthConfig { start_interval: Some(SECOND), ..check("CMD a", 9, 9) }, none(), None),
            (none(), none(), None),
        ] {
            let changed = with_early_checks(of_spec.clone(), &of_image);
            let found = changed.as_ref().and_then(|check| check.start_period);
            assert_eq!(found, start_period.map(|seconds| seconds * SECOND), "{of_spec:?}");
            assert!(changed.is_none_or(|check| check.interval == of_spec.interval));
        }
    }
}
