//! Sends an entry node's access log and request counts to the keepers.
//!
//! Unlike a task's log, these cannot be read again. The newest batches therefore stay in memory,
//! for a keeper that returns or is new.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use log_store::chunk::Builder;
use log_store::{Batch, Cursor, Gap, GapReason, HOUR, Kind};
use prost::Message;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use types::Timestamp;
use wire::swarm::v1::RouteInterval;
use wire::swarm::v1::append_logs_request::Source;

use super::links::{Link, Links, is_refusal};

const BATCH_DELAY: Duration = Duration::from_secs(1);

/// The memory for compressed batches.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// The requests that wait to be kept.
#[derive(Default)]
pub struct RequestLog {
    queue: Mutex<Queue>,
    added: Notify,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SourceKey {
    kind: Kind,
    service_id: String,
}

#[derive(Default)]
struct OpenBatch {
    from: Cursor,
    to: Cursor,
    chunk: Builder,
    gaps: Vec<Gap>,
}

struct QueuedBatch {
    number: u64,
    source: SourceKey,
    batch: Batch,
}

#[derive(Default)]
struct Queue {
    open: BTreeMap<SourceKey, OpenBatch>,
    batches: VecDeque<Arc<QueuedBatch>>,
    bytes: usize,
    last_number: u64,
    /// The number of the last batch that each keeper has.
    delivered: BTreeMap<String, u64>,
}

impl QueuedBatch {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.batch.encoded_len()
    }
}

impl Queue {
    fn close_batches(&mut self) {
        for (source, open) in &mut self.open {
            let Some(chunk) = open.chunk.take() else { continue };
            let from = std::mem::replace(&mut open.from, open.to);
            let batch = Batch {
                from,
                to: open.to,
                chunk: Some(chunk),
                gaps: std::mem::take(&mut open.gaps),
            };

            self.last_number += 1;
            let queued = QueuedBatch { number: self.last_number, source: source.clone(), batch };
            self.bytes += queued.bytes();
            self.batches.push_back(Arc::new(queued));
        }

        while self.bytes > QUEUE_BYTES_MAX
            && let Some(oldest) = self.batches.pop_front()
        {
            self.bytes -= oldest.bytes();
        }

        // Forget the services that have been removed.
        let newest = self.open.values().map(|open| open.to.last().at).max().unwrap_or_default();
        self.open.retain(|_, open| newest - open.to.last().at < 24 * HOUR);
    }
}

impl RequestLog {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds lines of the access log. `lost_since` is set if the proxy has dropped others.
    pub fn add_lines(
        &self,
        service_id: &str,
        now: Timestamp,
        lines: &[&str],
        lost_since: Option<Timestamp>,
    ) {
        let key = SourceKey { kind: Kind::Access, service_id: service_id.to_owned() };
        if let Some(since) = lost_since {
            let gap = Gap::new(since.0, now.0, GapReason::Rotated);
            self.queue().open.entry(key.clone()).or_default().gaps.push(gap);
        }
        self.add(&key, now, lines.iter().map(|line| line.as_bytes()));
    }

    /// Adds the counts of a route. Readers sum those of the same minute.
    pub fn add_counts(&self, service_id: &str, now: Timestamp, counts: &RouteInterval) {
        let key = SourceKey { kind: Kind::Traffic, service_id: service_id.to_owned() };
        self.add(&key, now, [&counts.encode_to_vec()[..]].into_iter());
    }

    fn add<'a>(&self, key: &SourceKey, now: Timestamp, lines: impl Iterator<Item = &'a [u8]>) {
        let mut queue = self.queue();
        let mut open = queue.open.entry(key.clone()).or_default();
        for line in lines {
            open.chunk.push(now.0, false, line);
            open.to.advance(now.0, false);
            if open.chunk.is_full() {
                queue.close_batches();
                open = queue.open.entry(key.clone()).or_default();
            }
        }
        self.added.notify_one();
    }

    /// Delivers batches until the future is dropped.
    pub(super) async fn send(self: Arc<Self>, mut links: watch::Receiver<Links>) {
        loop {
            tokio::select! {
                () = self.added.notified() => sleep(BATCH_DELAY).await,
                Ok(()) = links.changed() => {}
            }

            self.queue().close_batches();
            let current = links.borrow_and_update().clone().unwrap_or_default();
            join_all(current.iter().map(|link| self.deliver(link))).await;
        }
    }

    fn undelivered(&self, keeper: &str) -> Vec<Arc<QueuedBatch>> {
        let queue = self.queue();
        let delivered = queue.delivered.get(keeper).copied().unwrap_or_default();
        let first = queue.batches.partition_point(|queued| queued.number <= delivered);
        queue.batches.range(first..).cloned().collect()
    }

    async fn deliver(&self, link: &Link) {
        for queued in self.undelivered(&link.keeper) {
            let SourceKey { kind, service_id } = queued.source.clone();
            let source = if kind == Kind::Access {
                Source::AccessLogOf(service_id)
            } else {
                Source::TrafficOf(service_id)
            };
            if link.append(source, &queued.batch).await.is_err_and(|status| !is_refusal(&status)) {
                return;
            }
            self.queue().delivered.insert(link.keeper.clone(), queued.number);
        }
    }
}
