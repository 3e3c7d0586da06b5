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
                Err(reason) => bail!("not within {secs} s: {what}: {reason:#}"),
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
    fn polls_until_success_and_reports_the_last_error_on_timeout() {
        let mut polls = 0;
        let third = wait_for("the third look", Duration::from_secs(5), || {
            polls += 1;
            Ok((polls == 3).then_some(polls))
        });
        assert_eq!(third.unwrap(), 3);

        let never = wait_for::<()>("rain", Duration::ZERO, || Err(anyhow!("blue sky")));
        assert_eq!(never.unwrap_err().to_string(), "not within 0 s: rain: blue sky");
    }
}
