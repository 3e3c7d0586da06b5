//! Spreads the routine checks of all sources over time, which bounds what idle sources cost.

use std::time::Duration;

use tokio::time::Instant;
use types::git::INTERVAL_DEFAULT;

/// The share of the time that one check uses up. See `design/git.md` for what a check costs.
const SSH_CHECK_GAP: Duration = Duration::from_secs(3);
const HTTPS_CHECK_GAP: Duration = Duration::from_secs(6);

/// A source whose interval has passed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DueCheck {
    pub(crate) is_ssh: bool,
    /// Whether it is one of the few that have had the latest commits.
    pub(crate) is_active: bool,
    /// When its last check began.
    pub(crate) checked_at: Instant,
}

/// The queue of routine checks.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    next_free: Option<Instant>,
}

impl Turns {
    /// Returns the time for a check. An active source passes the queue once a minute. It still uses
    /// up a turn, so the others wait longer, and the total stays the same.
    pub(crate) fn take(&mut self, check: DueCheck, now: Instant) -> Instant {
        let turn = self.next_free.map_or(now, |free| free.max(now));
        self.next_free = Some(turn + if check.is_ssh { SSH_CHECK_GAP } else { HTTPS_CHECK_GAP });

        if check.is_active { turn.min(now.max(check.checked_at + INTERVAL_DEFAULT)) } else { turn }
    }
}

#[cfg(test)]
mod tests {
    use releases::git::ACTIVE_SOURCES;

    use super::*;

    const HOURS: Duration = Duration::from_secs(4 * 3_600);

    /// Returns the times between the checks of each source. The first ones are active.
    fn pauses(sources: usize, is_ssh: bool, interval: Duration) -> Vec<Vec<Duration>> {
        let began = Instant::now();
        let mut turns = Turns::default();
        let mut checked = vec![began; sources];
        let mut pauses = vec![Vec::new(); sources];
        loop {
            let index = (0..sources).min_by_key(|index| checked[*index]).unwrap();
            let checked_at = checked[index];
            if checked_at > began + HOURS {
                return pauses;
            }

            let check = DueCheck { is_ssh, is_active: index < ACTIVE_SOURCES, checked_at };
            checked[index] = turns.take(check, checked_at + interval);
            pauses[index].push(checked[index] - checked_at);
        }
    }

    #[test]
    fn active_sources_are_checked_every_minute_at_no_extra_cost() {
        for (is_ssh, gap) in [(true, SSH_CHECK_GAP), (false, HTTPS_CHECK_GAP)] {
            for interval in [Duration::from_secs(5), INTERVAL_DEFAULT] {
                let pauses = pauses(50, is_ssh, interval);
                let (active, idle) = pauses.split_at(ACTIVE_SOURCES);
                assert!(active.iter().flatten().all(|pause| *pause <= INTERVAL_DEFAULT));
                assert!(idle.iter().flatten().all(|pause| *pause <= 10 * INTERVAL_DEFAULT));

                let checks = u32::try_from(pauses.iter().flatten().count()).unwrap();
                assert!(gap * checks <= HOURS.mul_f64(1.05), "{checks} checks");
            }
        }
    }

    #[test]
    fn a_few_sources_keep_their_interval_once_they_are_spread() {
        for pauses in pauses(15, true, INTERVAL_DEFAULT) {
            assert_eq!(pauses.last(), Some(&INTERVAL_DEFAULT));
        }
    }
}
