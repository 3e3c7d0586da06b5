//! Polls for conditions, so that tests need no fixed sleeps.

use std::time::{Duration, Instant};

use anyhow::bail;

/// Short compared with the awaited events, and long compared with the cost of a probe.
const POLL_PERIOD: Duration = Duration::from_millis(25);

/// Calls `probe` until it returns a value or `limit` has passed. A failed probe is retried.
///
/// # Errors
/// On timeout. The error includes `what`, and the error of the last probe.
pub fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let start = Instant::now();
    loop {
        let found = probe();
        if let Ok(Some(found)) = found {
            return Ok(found);
        }
        if start.elapsed() >= limit {
            let secs = limit.as_secs_f64();
            match found {
                Err(why) => bail!("not within {secs} s: {what}: {why:#}"),
                Ok(_) => bail!("not within {secs} s: {what}"),
            }
        }
        // A spurious wakeup only causes an extra poll.
        std::thread::park_timeout(POLL_PERIOD);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::anyhow;

    #[test]
    fn what_comes_late_is_found_and_what_never_comes_is_named_with_its_reason() {
        let mut looks = 0;
        let third = wait_for("the third look", Duration::from_secs(5), || {
            looks += 1;
            Ok((looks == 3).then_some(looks))
        });
        assert_eq!(third.unwrap(), 3);

        let never = wait_for::<()>("rain", Duration::ZERO, || Err(anyhow!("blue sky")));
        assert_eq!(
            never.unwrap_err().to_string(),
            "not within 0 s: rain: blue sky"
        );
    }
}
