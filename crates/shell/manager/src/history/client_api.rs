//! Serves `swarm.v1.History`.

use std::collections::{BTreeMap, BTreeSet};

use access::mask_event;
use cluster_state::Record;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use log_store::{GapReason, Kind, Pattern, Query, Source};
use monitoring::history::traffic::Sums;
use monitoring::history::{episodes, set_retention, stack_of};
use monitoring::{events, problems};
use raft_store::clock;
use rpc::api::logs_server::Logs;
use rpc::v1::log_keeper_client::LogKeeperClient;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use types::{TaskState, Timestamp};
use wire::api;
use wire::swarm::v1 as pb;

use super::lines::LineSender;
use super::search::{CONNECT_TIMEOUT, Records, Search};
use super::{History, Reply, to_status};
use crate::services::control_api::access::principal;
use crate::services::control_api::status::OrStatus;
use crate::services::logs::parse_selector;

/// The most problems, events or releases in a response.
const LISTED_MAX: usize = 5_000;

const PATTERN_BYTES_MAX: usize = 1_000;

type LineStream = BoxStream<'static, Result<pb::KeptLines, Status>>;

/// Runs `send` in the background, and returns its lines, followed by its error.
fn stream_lines<F>(
    search: Search,
    streams: Vec<i32>,
    send: impl FnOnce(LineSender) -> F,
) -> Response<LineStream>
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let (client, lines) = mpsc::channel(1);
    let sending = send(LineSender { search, client: client.clone(), streams });
    tokio::spawn(async move {
        if let Err(status) = sending.await {
            let _gone = client.send(Err(status)).await;
        }
    });
    Response::new(ReceiverStream::new(lines).boxed())
}

/// Keeps the end of a list. Returns whether anything was removed.
fn keep_newest<T>(list: &mut Vec<T>) -> bool {
    let surplus = list.len().saturating_sub(LISTED_MAX);
    list.drain(..surplus);
    surplus > 0
}

impl History {
    async fn status_of(&self, keeper: &pb::LogKeeperInfo) -> Option<pb::LogKeeperStatus> {
        let node = keeper.node_id.parse().ok()?;
        if node == self.local_node {
            return Some(self.storage.status());
        }

        let mut client = LogKeeperClient::new(self.connect(node, &keeper.addr).await?);
        let status = timeout(CONNECT_TIMEOUT, client.get_status(pb::GetLogKeeperStatusRequest {}));
        Some(status.await.ok()?.ok()?.into_inner())
    }

    /// Returns the name of the service of each selected task that has run, by the task's ID.
    /// Refuses the services of other stacks, for which an empty result would mislead.
    fn started_tasks(&self, query: &Query) -> Result<BTreeMap<String, String>, Status> {
        let state = self.store.state();
        let principal = principal(&state)?;
        if query.names.is_empty() && !query.stack.is_empty() {
            principal.require_stack(&state, &query.stack).or_status()?;
        }

        let task_of = |name: &String| state.tasks().get(name.parse().ok()?);
        let mut tasks: Vec<_> = query.names.iter().filter_map(task_of).collect();

        for service in state.services().iter() {
            let is_named = query
                .names
                .iter()
                .any(|name| name == service.name() || *name == service.id.to_string());
            if is_named {
                principal.require_service(&state, service).or_status()?;
            }
            if is_named || (query.names.is_empty() && query.stack == stack_of(&service.spec)) {
                tasks.extend(state.tasks().of_service(service.id));
            }
        }

        tasks.retain(|task| {
            (TaskState::Running..=TaskState::Complete).contains(&task.status.state)
                || !types::kept_logs::includes(task)
        });
        Ok(tasks
            .iter()
            .map(|task| (task.id.to_string(), task.service_spec.annotations.name.clone()))
            .collect())
    }
}

impl rpc::v1::history_server::History for History {
    type ReadLogsStream = LineStream;
    type SearchLogsStream = LineStream;

    async fn set_retention(
        &self,
        request: Request<pb::SetLogRetentionRequest>,
    ) -> Reply<pb::SetLogRetentionResponse> {
        let set = |draft: &mut _| set_retention(draft, request.get_ref());
        let changed = self.control.edit(set).await?.into_inner();
        Ok(Response::new(pb::SetLogRetentionResponse { changed }))
    }

    async fn get_retention(
        &self,
        request: Request<pb::GetLogRetentionRequest>,
    ) -> Reply<pb::LogRetention> {
        let mut retention = self.retention();
        if request.get_ref().with_status {
            for keeper in &mut retention.keepers {
                keeper.status = self.status_of(keeper).await;
            }
        }
        Ok(Response::new(retention))
    }

    async fn read_logs(&self, request: Request<api::SubscribeLogsRequest>) -> Reply<LineStream> {
        let selector = request.get_ref().selector.clone().unwrap_or_default();
        let options = request.get_ref().options.clone().unwrap_or_default();
        let state = self.store.state();
        let live = self.broker.subscribe_logs(request).await?.into_inner();
        if options.follow || !selector.node_ids.is_empty() || self.retention().keepers.is_empty() {
            let convert = |batch: api::SubscribeLogsMessage| pb::KeptLines {
                messages: batch.messages,
                ..pb::KeptLines::default()
            };
            return Ok(Response::new(live.map(move |batch| batch.map(convert)).boxed()));
        }

        let selected = parse_selector(&selector);
        let existing = selected.tasks(&state).map(|task| task.id.to_string()).collect();
        let scope = pb::HistoryScope {
            since_ns: options.since.map_or(0, |at| Timestamp::from_parts(at.seconds, at.nanos).0),
            ..pb::HistoryScope::default()
        };
        let mut query = self.authorized_query(Kind::Output, scope)?;
        query.names = [selector.service_ids, selector.task_ids].concat();
        if options.since.is_some() {
            // The period may include an earlier service of the same name.
            let services = selected.services.iter().filter_map(|id| state.services().get(*id));
            query.names.extend(services.map(|service| service.name().to_owned()));
        }

        // Both `-1 - n` and a positive `n` request the last `n` lines.
        let tail = (options.tail != 0).then(|| options.tail.max(-1 - options.tail) as usize);
        Ok(stream_lines(self.search().await, options.streams, |mut sender| async move {
            sender.send_merged(query, existing, live, tail).await
        }))
    }

    async fn search_logs(&self, request: Request<pb::SearchLogsRequest>) -> Reply<LineStream> {
        let pb::SearchLogsRequest { scope, pattern, release, tail, access_log } =
            request.into_inner();
        if pattern.len() > PATTERN_BYTES_MAX {
            let text = format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes");
            return Err(Status::invalid_argument(text));
        }
        crate::blocking(|| Pattern::new(&pattern)).map_err(to_status)?;
        let kind = if access_log { Kind::Access } else { Kind::Output };
        let query =
            Query { pattern, release, ..self.authorized_query(kind, scope.unwrap_or_default())? };

        let mut not_kept = self.started_tasks(&query)?;
        if access_log {
            not_kept.clear();
        }
        let mut search = self.search().await;
        for coverage in search.coverage(&query, not_kept.keys().cloned().collect()).await? {
            if coverage.gaps.iter().all(|gap| gap.reason() != GapReason::Unreadable) {
                not_kept.remove(&coverage.source_id);
            }
        }

        let services_not_kept = Vec::from_iter(BTreeSet::from_iter(not_kept.into_values()));
        Ok(stream_lines(search, Vec::new(), |mut sender| async move {
            sender.send(pb::KeptLines { services_not_kept, ..pb::KeptLines::default() }).await?;
            sender.send_kept(query, tail.map(|count| count as usize)).await
        }))
    }

    async fn list_problems(&self, request: Request<pb::HistoryScope>) -> Reply<pb::PastProblems> {
        let principal = principal(&self.store.state())?;
        let mut query = self.authorized_query(Kind::Problem, request.into_inner())?;
        let since = query.since;
        let until = query.until.take().unwrap_or(u64::MAX);
        // The records of an episode that touches the period may all lie outside it.
        query.since = Timestamp(since).minus(episodes::SILENCE_MAX).0;

        let mut seen = BTreeSet::new();
        let is_last_record = |record: &pb::PastProblem| {
            record.started_ns <= until
                && seen.insert((record.started_ns, record.problem.as_ref().map(problems::key)))
        };
        let Records { found, is_truncated } =
            self.search().await.records(query, is_last_record).await?;

        let mut problems = episodes::merge(found, &self.alerts.problems(), clock::now());
        problems.retain(|episode| {
            episode.seen_ns >= since
                && episode.problem.iter().all(|problem| principal.may_see_problem(problem))
        });
        let is_truncated = keep_newest(&mut problems) || is_truncated;
        Ok(Response::new(pb::PastProblems { problems, is_truncated }))
    }

    async fn list_events(
        &self,
        request: Request<pb::ListPastEventsRequest>,
    ) -> Reply<pb::PastEvents> {
        let pb::ListPastEventsRequest { scope, filter } = request.into_inner();
        let query = self.authorized_query(Kind::Event, scope.unwrap_or_default())?;
        let filter = filter.unwrap_or_default();
        crate::services::events::check_filter(&filter)?;
        let is_confined = query.is_confined;

        let mut found = BTreeMap::new();
        let collect = |_: &Source, event: pb::Event| {
            if events::matches(&filter, &event) {
                let id = event.id.unwrap_or_default();
                found.insert((event.at_ns, id.version, id.index), event);
            }
            found.len() < LISTED_MAX
        };
        let is_complete = self.search().await.visit(query, collect).await?;

        let mut events: Vec<_> = found.into_values().collect();
        if is_confined {
            let state = self.store.state();
            let principal = principal(&state)?;
            events.iter_mut().for_each(|event| mask_event(event, &state, &principal));
        }
        Ok(Response::new(pb::PastEvents { events, is_truncated: !is_complete }))
    }

    async fn get_traffic(
        &self,
        request: Request<pb::GetPastTrafficRequest>,
    ) -> Reply<pb::PastTraffic> {
        let pb::GetPastTrafficRequest { scope, step_secs } = request.into_inner();
        let query = self.authorized_query(Kind::Traffic, scope.unwrap_or_default())?;
        let mut search = self.search().await;

        let of_releases = Query { kind: Kind::Release.into(), names: Vec::new(), ..query.clone() };
        let mut releases = search.records(of_releases, |_: &pb::PastRelease| true).await?.found;
        releases.sort_by_key(|release| (release.started_ns, release.number));
        releases.dedup();
        keep_newest(&mut releases);

        let mut sums = Sums::new(step_secs);
        let add = |source: &Source, minute: pb::RouteInterval| {
            sums.add(&source.service, &minute);
            true
        };
        let is_complete = search.visit(query, add).await?;

        let mut traffic = pb::PastTraffic { releases, ..sums.finish() };
        traffic.is_truncated |= !is_complete;
        Ok(Response::new(traffic))
    }
}
