//! Sends a steady write load through every manager, and records the acknowledgements.
//!
//! Each manager gets a write at a fixed interval, even if the previous one is still pending, as it
//! would from many independent clients. Each write has a unique name, so that lost writes can be
//! detected at the end.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use integration::Node;
use rpc::api::control_client::ControlClient;
use tokio::task::JoinSet;
use tonic::transport::Channel;
use wire::api;

use crate::cluster::{self, until};

/// Time between two writes through one manager.
const WRITE_PERIOD: Duration = Duration::from_millis(20);

/// The timeout of a write. A write that times out may still take effect.
const WRITE_TIME_MAX: Duration = Duration::from_secs(5);

/// Longest wait for the list of all writes.
const LIST_TIME_MAX: Duration = Duration::from_secs(60);

/// A write that was acknowledged.
#[derive(Debug, Clone)]
struct Acknowledged {
    name: String,
    sent: Instant,
    answered: Instant,
}

type Journal = Arc<Mutex<Vec<Acknowledged>>>;

/// The numbers of acknowledged and lost writes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteCounts {
    pub(crate) acknowledged: usize,
    /// Acknowledged writes that are missing at the end.
    pub(crate) lost: usize,
}

/// A write load that runs until [`Self::finish`] is called.
pub(crate) struct SteadyWrites {
    journal: Journal,
    writers: JoinSet<()>,
}

impl SteadyWrites {
    /// Begins to write through these managers.
    pub(crate) async fn start(managers: &[Node]) -> anyhow::Result<Self> {
        let (journal, mut writers) = (Journal::default(), JoinSet::new());
        for node in managers {
            let client = cluster::control(node).await?;
            writers.spawn(write(client, node.name.clone(), journal.clone()));
        }
        Ok(Self { journal, writers })
    }

    /// Returns the earliest acknowledgement of a write that was sent after `time`.
    pub(crate) fn first_answer_after(&self, time: Instant) -> Option<Instant> {
        let journal = lock(&self.journal);
        let recent = journal.iter().rev().take_while(|a| a.answered > time);
        recent.filter(|a| a.sent > time).map(|a| a.answered).min()
    }

    /// The longest time without an acknowledgement between `since` and now.
    pub(crate) fn longest_pause(&self, since: Instant) -> Duration {
        let answers = lock(&self.journal).iter().map(|a| a.answered).collect();
        longest_gap(since, answers, Instant::now())
    }

    /// Stops writing, and checks which acknowledged writes are stored.
    pub(crate) async fn finish(mut self, via: &Node) -> anyhow::Result<WriteCounts> {
        self.writers.shutdown().await;
        let stored = until("the list of all writes", LIST_TIME_MAX, async || {
            let mut client = cluster::control(via).await?;
            let listed = client.list_configs(api::ListConfigsRequest::default());
            let configs = listed.await?.into_inner().configs.into_iter();
            let names = configs.filter_map(|c| Some(c.spec?.annotations?.name));
            Ok(Some(names.collect::<BTreeSet<_>>()))
        })
        .await?;
        let journal = lock(&self.journal);
        Ok(WriteCounts {
            acknowledged: journal.len(),
            lost: journal.iter().filter(|a| !stored.contains(&a.name)).count(),
        })
    }
}

fn longest_gap(since: Instant, mut times: Vec<Instant>, until: Instant) -> Duration {
    times.retain(|time| (since..until).contains(time));
    times.extend([since, until]);
    times.sort_unstable();
    let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
    gaps.max().unwrap_or_default()
}

/// Sends writes periodically until the task is aborted.
async fn write(client: ControlClient<Channel>, writer: String, journal: Journal) {
    let mut ticks = tokio::time::interval(WRITE_PERIOD);
    let mut in_flight = JoinSet::new();
    for number in 0..u64::MAX {
        ticks.tick().await;
        while in_flight.try_join_next().is_some() {}
        let name = format!("{writer}-{number}");
        in_flight.spawn(write_one(client.clone(), name, journal.clone()));
    }
}

async fn write_one(mut client: ControlClient<Channel>, name: String, journal: Journal) {
    let spec = Some(cluster::small_config(&name));
    let sent = Instant::now();
    let request = client.create_config(api::CreateConfigRequest { spec });
    if let Ok(Ok(_)) = tokio::time::timeout(WRITE_TIME_MAX, request).await {
        // Timed under the lock, so that the journal is in the order of the answers.
        let mut journal = lock(&journal);
        journal.push(Acknowledged { name, sent, answered: Instant::now() });
    }
}

/// Ignores poisoning: the journal is append-only, so a panic leaves it consistent.
fn lock(journal: &Journal) -> MutexGuard<'_, Vec<Acknowledged>> {
    journal.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_counts_at_the_beginning_in_the_middle_and_at_the_end() {
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let gap = |answers: &[u64]| {
            longest_gap(at(10), answers.iter().map(|secs| at(*secs)).collect(), at(20)).as_secs()
        };
        assert_eq!(gap(&[1, 16, 18]), 6);
        assert_eq!(gap(&[11, 18]), 7);
        assert_eq!(gap(&[12, 99]), 8);
        assert_eq!(gap(&[]), 10);
    }
}
