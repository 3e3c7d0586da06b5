//! Streams kept lines to a client, alone or together with those that the nodes still have.
//!
//! What a node has takes precedence, because it is current and was never cut or rate-limited. The
//! keepers add the tasks that are gone, the lines that a node has rotated away, and the tasks of
//! the nodes that do not answer.

use std::collections::{BTreeMap, BTreeSet};

use log_store::{Line, Page, Query, Source};
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use types::Timestamp;
use wire::api::{self, LogStream};
use wire::convert::timestamp;
use wire::swarm::v1 as pb;

use super::search::{SEARCH_TIME_MAX, Search};

/// The size at which a message to the client is sent.
const MESSAGE_BYTES: usize = 512 << 10;

/// About what the IDs and the time of a line add to a message.
const CONTEXT_BYTES: usize = 110;

pub(super) type Client = mpsc::Sender<Result<pb::KeptLines, Status>>;
pub(super) type LiveLines = ReceiverStream<Result<api::SubscribeLogsMessage, Status>>;

/// Sends the lines of one request.
pub(super) struct LineSender {
    pub(super) search: Search,
    pub(super) client: Client,
    /// The wanted output streams; empty for both.
    pub(super) streams: Vec<i32>,
}

/// Marks an error as a warning that follows the lines that could be read.
fn incomplete(reason: &str) -> Status {
    let text = format!("warning: incomplete log stream. {reason}");
    rpc::Refusal::IncompleteLogs.mark(Status::unavailable(text))
}

fn out_of_time(flag: &str, reached: u64) -> Status {
    Status::resource_exhausted(format!(
        "the search was stopped after {} seconds\nhint: continue it with --{flag} {}",
        SEARCH_TIME_MAX.as_secs(),
        Timestamp(reached)
    ))
}

impl LineSender {
    pub(super) async fn send(&self, lines: pb::KeptLines) -> Result<(), Status> {
        self.client.send(Ok(lines)).await.map_err(|_| Status::cancelled("the client is gone"))
    }

    /// Sends the lines of a query, oldest first, or only the last `tail` of them.
    pub(super) async fn send_kept(
        &mut self,
        mut query: Query,
        tail: Option<usize>,
    ) -> Result<(), Status> {
        let mut stopped = Ok(());
        let mut surplus = 0;
        if let Some(count) = tail {
            let Some(start) = self.find_tail(&mut query, count).await? else { return Ok(()) };
            surplus = start.surplus;
            if start.is_out_of_time {
                stopped = Err(out_of_time("until", query.since.saturating_sub(1)));
            }
        }

        let mut marked_before = 0;
        while !self.client.is_closed() {
            let mut page = self.search.page(&query).await?;
            page.lines.drain(..std::mem::take(&mut surplus).min(page.lines.len()));
            page.gaps
                .retain(|gap| (marked_before..page.next.unwrap_or(u64::MAX)).contains(&gap.from));
            let next = page.next;
            self.send_page(page).await?;

            let Some(next) = next else { break };
            if tail.is_none() && !query.pattern.is_empty() && self.search.is_out_of_time() {
                return Err(out_of_time("since", next));
            }
            query.continue_at(next);
            marked_before = next;
        }
        stopped
    }

    /// Narrows a query to the period of its last lines. Reading that period again costs less than
    /// holding any number of lines in memory.
    async fn find_tail(
        &mut self,
        query: &mut Query,
        count: usize,
    ) -> Result<Option<TailStart>, Status> {
        let mut backward = Query { is_backward: true, ..query.clone() };
        let mut missing = count;
        while missing > 0 && !self.client.is_closed() {
            let page = self.search.page(&backward).await?;
            if missing == count
                && let Some(newest) = page.lines.last()
            {
                query.until = Some(newest.at);
            }

            if let Some(first) = page.lines.len().checked_sub(missing) {
                query.since = page.lines[first].at;
                let surplus = first - page.lines.partition_point(|line| line.at < query.since);
                return Ok(Some(TailStart { surplus, is_out_of_time: false }));
            }
            missing -= page.lines.len();

            let Some(next) = page.next else { return Ok(Some(TailStart::default())) };
            if self.search.is_out_of_time() {
                query.since = next + 1;
                return Ok(Some(TailStart { surplus: 0, is_out_of_time: true }));
            }
            backward.continue_at(next);
        }
        Ok(None)
    }

    async fn send_page(&self, mut page: Page) -> Result<(), Status> {
        mark_gaps(&mut page);

        let mut batch = pb::KeptLines::default();
        let mut described = BTreeSet::new();
        let mut bytes = 0;
        for line in page.lines {
            let source = &page.sources[line.source as usize];
            if described.insert(line.source) {
                batch.tasks.push(to_task(source));
            }
            bytes += line.data.len() + CONTEXT_BYTES;
            let message = to_message(source, line);
            if self.streams.is_empty() || self.streams.contains(&message.stream) {
                batch.messages.push(message);
            }

            if bytes >= MESSAGE_BYTES {
                self.send(std::mem::take(&mut batch)).await?;
                described.clear();
                bytes = 0;
            }
        }
        if batch.messages.is_empty() { Ok(()) } else { self.send(batch).await }
    }

    /// Sends the live lines of the `existing` tasks, and the kept lines that those lack. With a
    /// `tail`, which counts for each task, the tasks that are gone are left out.
    pub(super) async fn send_merged(
        &mut self,
        query: Query,
        existing: Vec<String>,
        mut live: LiveLines,
        tail: Option<usize>,
    ) -> Result<(), Status> {
        let of_task = |id: &str| Query { names: vec![id.to_owned()], ..query.clone() };

        // A failure of the keepers must not hide the live lines.
        let mut kept_result = Ok(());
        let mut first_kept = BTreeMap::<String, u64>::new();
        for coverage in self.search.coverage(&query, existing.clone()).await.unwrap_or_default() {
            let first = first_kept.entry(coverage.source_id).or_insert(u64::MAX);
            *first = coverage.first.min(*first);
        }
        if tail.is_none() {
            kept_result = self.send_kept(Query { excluded: existing, ..query.clone() }, None).await;
        }

        let mut live_result = Ok(());
        let mut held = HeldLines::default();
        loop {
            let next = tokio::select! {
                next = live.next() => next,
                () = self.client.closed() => return Ok(()),
            };
            let is_last = next.is_none();
            match next {
                Some(Ok(batch)) => held.add(batch.messages),
                Some(Err(status)) => live_result = Err(status),
                None => {}
            }
            if held.bytes < MESSAGE_BYTES && !is_last {
                continue;
            }

            let HeldLines { messages, first_times, .. } = std::mem::take(&mut held);
            for (task, first_live) in first_times {
                if first_kept.remove(&task).is_some_and(|first| first < first_live)
                    && tail.is_none()
                {
                    let rotated = Query { until: Some(first_live - 1), ..of_task(&task) };
                    kept_result = kept_result.and(self.send_kept(rotated, None).await);
                }
            }
            self.send(pb::KeptLines { messages, ..pb::KeptLines::default() }).await?;
            if is_last {
                break;
            }
        }

        first_kept.retain(|_, first| *first < log_store::TIME_MAX);
        for task in first_kept.keys() {
            kept_result = kept_result.and(self.send_kept(of_task(task), tail).await);
        }
        live_result.and(kept_result.map_err(|status| match status.code() {
            Code::Unavailable => incomplete(status.message()),
            _ => status,
        }))
    }
}

#[derive(Default)]
struct TailStart {
    /// How many lines share the time of the first one, but precede it.
    surplus: usize,
    is_out_of_time: bool,
}

/// Live lines that wait to be sent. A task's first line need not be its oldest, because its two
/// streams get their times separately.
#[derive(Default)]
struct HeldLines {
    messages: Vec<api::LogMessage>,
    bytes: usize,
    /// The earliest time of each task's lines.
    first_times: BTreeMap<String, u64>,
}

impl HeldLines {
    fn add(&mut self, messages: Vec<api::LogMessage>) {
        for message in messages {
            if let Some(context) = &message.context {
                let first = self.first_times.entry(context.task_id.clone()).or_insert(u64::MAX);
                *first = message
                    .timestamp
                    .map_or(0, |at| Timestamp::from_parts(at.seconds, at.nanos).0)
                    .min(*first);
            }
            self.bytes += message.data.len() + CONTEXT_BYTES;
            self.messages.push(message);
        }
    }
}

/// Adds a line for each gap.
fn mark_gaps(page: &mut Page) {
    for gap in &page.gaps {
        let text = format!(
            "[swarmd] lines are missing between {} and {}: {}\n",
            Timestamp(gap.from),
            Timestamp(gap.to),
            gap.reason().describe()
        );
        page.lines.push(Line {
            at: gap.from,
            is_stderr: true,
            data: text.into(),
            source: gap.source,
        });
    }
    page.lines.sort_by_key(|line| line.at);
}

fn to_task(source: &Source) -> pb::LoggedTask {
    let Source { id, service_id, service, node_id, node, slot, .. } = source.clone();
    pb::LoggedTask { id, service_id, service, node_id, node, slot }
}

fn to_message(source: &Source, line: Line) -> api::LogMessage {
    let stream = if line.is_stderr { LogStream::Stderr } else { LogStream::Stdout };
    api::LogMessage {
        context: Some(api::LogContext {
            service_id: source.service_id.clone(),
            node_id: source.node_id.clone(),
            task_id: source.id.clone(),
        }),
        timestamp: timestamp(Timestamp(line.at)),
        stream: stream.into(),
        data: line.data.into(),
        attrs: Vec::new(),
    }
}
