//! A manager's periodic work: it applies the retention and, as a keeper, records problems, events
//! and releases.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use cluster_state::State;
use log_store::chunk::Builder;
use log_store::{Batch, Error, Kind, Source, Store};
use monitoring::history::episodes::Tracker;
use monitoring::history::service_of;
use monitoring::problems;
use prost::Message;
use raft_store::clock;
use tokio::time::{Instant, sleep};
use types::Timestamp;
use types::id::ReleaseId;
use wire::swarm::v1 as pb;

use super::{History, sources};

const PERIOD: Duration = Duration::from_secs(5);

/// Listing the problems visits every task, so each pass waits a period longer for this many.
const TASKS_PER_PERIOD: usize = 10_000;

/// The most problems, and the most events of tasks, that one pass records.
const RECORDS_PER_PASS_MAX: usize = 1_000;

/// The most chunks that wait in memory while the disk is full, and how many of them may be full.
const UNWRITTEN_MAX: usize = 2_000;
const FULL_CHUNKS_MAX: usize = 32;

/// The entries that a busy manager may have yet to apply.
const LAG_MAX: u64 = 16;

/// A larger step of the clock suspends the expiry of lines for [`CLOCK_DOUBT`].
const CLOCK_STEP_MAX: Duration = Duration::from_secs(3_600);
const CLOCK_DOUBT: Duration = Duration::from_secs(24 * 3_600);

impl History {
    /// Runs until the future is dropped.
    pub(crate) async fn apply_retention(self) {
        let mut expires_from = Instant::now();
        let mut previous = clock::now();
        if self.storage.last_written().await.is_some_and(|at| previous.since(at) > CLOCK_DOUBT) {
            // The machine may have booted with a wrong time.
            expires_from += CLOCK_DOUBT;
        }

        loop {
            sleep(PERIOD).await;
            let now = clock::now();
            if now.since(std::mem::replace(&mut previous, now)) > CLOCK_STEP_MAX {
                tracing::warn!("the clock has jumped; kept logs do not expire for a day");
                expires_from = Instant::now() + CLOCK_DOUBT;
            }

            // A manager that is replaying its log may see settings that have been changed since.
            if !self.has_applied_log() {
                continue;
            }
            let is_current = self.retention().has_quorum;
            let settings = monitoring::history::settings(&self.store.state());
            if settings.is_enabled() {
                let may_expire = is_current && Instant::now() >= expires_from;
                let not_before = if may_expire { now.minus(settings.age) } else { Timestamp::ZERO };
                self.storage.maintain(not_before, settings.bytes_max()).await;
            } else if is_current {
                self.storage.erase().await;
            }
        }
    }

    fn has_applied_log(&self) -> bool {
        let status = self.raft_status.borrow().clone();
        status.committed.saturating_sub(status.applied) <= LAG_MAX
            && self.store.state().cluster().is_some()
    }

    /// Runs until the future is dropped.
    pub(crate) async fn record(self) {
        let mut recorder = Recorder::default();
        for pass in 0..usize::MAX {
            sleep(PERIOD).await;
            if !self.is_keeper() {
                recorder = Recorder::default();
                continue;
            }

            let state = self.store.state();
            recorder.add_events(&state, self.events.after(recorder.last_event));
            recorder.add_releases(&state);
            if pass.is_multiple_of(1 + state.tasks().len() / TASKS_PER_PERIOD) {
                recorder.add_problems(&state, self.alerts.problems());
            }
            drop(state);

            if !recorder.unwritten.is_empty() {
                let _reported_as_problem =
                    self.storage.write(Kind::Event, |store| recorder.write(store)).await;
            }
        }
    }
}

/// Finds what is new. After a restart it records some things again, and readers drop duplicates.
#[derive(Default)]
struct Recorder {
    problems: Tracker,
    /// The source of each open problem, whose service may be gone when it ends.
    problem_sources: BTreeMap<String, Source>,
    last_event: Option<pb::EventId>,
    releases: BTreeSet<ReleaseId>,
    unwritten: VecDeque<Records>,
}

struct Records {
    source: Source,
    chunk: Builder,
    /// Replaces `chunk` at the first attempt to write it.
    batch: Option<Batch>,
}

impl Recorder {
    fn add(&mut self, source: Source, at: u64, record: &impl Message) {
        let data = record.encode_to_vec();
        let has_room = |records: &&mut Records| {
            records.batch.is_none() && !records.chunk.is_full() && records.source == source
        };
        if let Some(records) = self.unwritten.iter_mut().rev().find(has_room) {
            records.chunk.push(at, false, &data);
            return;
        }

        let mut chunk = Builder::default();
        chunk.push(at, false, &data);
        self.unwritten.push_back(Records { source, chunk, batch: None });

        let full_chunks = self.unwritten.iter().filter(|records| records.chunk.is_full()).count();
        if self.unwritten.len() > UNWRITTEN_MAX || full_chunks > FULL_CHUNKS_MAX {
            self.unwritten.pop_front();
        }
    }

    fn add_events(&mut self, state: &State, mut batch: pb::EventBatch) {
        self.last_event = batch.position;

        // In a burst, the routine events of tasks are left out first.
        batch.events.sort_by_key(|event| (event.kind == "task", !event.warning));
        let others = batch.events.partition_point(|event| event.kind != "task");
        for event in batch.events.iter().take(others + RECORDS_PER_PASS_MAX) {
            let at = Timestamp(event.at_ns);
            let service = state
                .services()
                .by_name(&event.service)
                .find(|service| service.meta.created_at <= at);
            let source = match service {
                Some(service) => sources::of_service(state, Kind::Event, service, at),
                None => sources::of_stack(state, Kind::Event, &event.stack, at),
            };
            self.add(source, at.0, event);
        }
    }

    fn add_releases(&mut self, state: &State) {
        self.releases.retain(|id| state.releases().contains(*id));
        for release in state.releases().iter() {
            if self.releases.insert(release.id) {
                let at = release.meta.created_at;
                let record = pb::PastRelease {
                    stack: release.stack().to_owned(),
                    number: release.number,
                    started_ns: at.0,
                };
                self.add(
                    sources::of_stack(state, Kind::Release, release.stack(), at),
                    at.0,
                    &record,
                );
            }
        }
    }

    fn add_problems(&mut self, state: &State, mut current: Vec<pb::Problem>) {
        let now = clock::now();
        current.truncate(RECORDS_PER_PASS_MAX);
        for record in self.problems.observe(current, now) {
            let Some(problem) = &record.problem else { continue };
            let key = problems::key(problem);
            let source = self.problem_sources.remove(&key).unwrap_or_else(|| {
                match service_of(state, problem) {
                    Some(service) => sources::of_service(state, Kind::Problem, service, now),
                    None if problem.object_kind == "stack" => {
                        sources::of_stack(state, Kind::Problem, &problem.object_name, now)
                    }
                    None => sources::of_stack(state, Kind::Problem, "", now),
                }
            });

            if !record.has_ended {
                self.problem_sources.insert(key, source.clone());
            }
            self.add(source, now.0, &record);
        }
    }

    fn write(&mut self, store: &mut Store) -> Result<(), Error> {
        while let Some(Records { source, chunk, batch }) = self.unwritten.front_mut() {
            let batch =
                batch.get_or_insert_with(|| Batch { chunk: chunk.take(), ..Batch::default() });
            match store.insert(source.clone(), batch, clock::now().0) {
                // A record that is too large must not block those behind it.
                Ok(()) | Err(Error::Malformed) => self.unwritten.pop_front(),
                Err(error) => return Err(error),
            };
        }
        Ok(())
    }
}
