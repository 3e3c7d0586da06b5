//! Asks all managers for the pages of a query, and merges their answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use log_store::{Coverage, Kind, Page, Query, Source, merge};
use monitoring::history::{readable_owners, settings};
use prost::Message;
use raft_store::clock;
use raft_store::offload::blocking_if_large;
use rpc::v1::log_keeper_client::LogKeeperClient;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::Channel;
use types::{NodeId, NodeState};
use wire::swarm::v1 as pb;

use super::storage::Storage;
use super::{History, decode};
use crate::services::control_api::access::principal;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const PAGE_TIMEOUT: Duration = Duration::from_secs(15);

/// For how long one request may keep the managers reading.
pub(super) const SEARCH_TIME_MAX: Duration = Duration::from_secs(30);

const PAGE_BYTES_MAX: usize = 64 << 20;
const NAMES_MAX: usize = 1_000;

/// The most records of problems or events that one request holds in memory.
const RECORDS_MAX: usize = 100_000;

/// The managers that answer one client's request. One that fails is not asked again.
pub(super) struct Search {
    managers: Vec<Responder>,
    /// The time spent on reading, without that spent waiting for the client.
    busy: Duration,
}

struct Responder {
    is_keeper: bool,
    files: Files,
}

enum Files {
    Local(Arc<Storage>),
    Remote(Channel),
}

/// The newest records of a query.
pub(super) struct Records<T> {
    pub(super) found: Vec<T>,
    pub(super) is_truncated: bool,
}

impl History {
    /// Returns the query for what the caller asks for and may read. All queries begin here.
    pub(super) fn authorized_query(
        &self,
        kind: Kind,
        scope: pb::HistoryScope,
    ) -> Result<Query, Status> {
        let state = self.store.state();
        let owners = readable_owners(&state, &principal(&state)?);
        let settings = settings(&state);
        if !settings.is_enabled() {
            return Err(Status::failed_precondition(
                "this cluster keeps no logs and no history\n\
                 hint: run `swarmctl cluster update --keep-logs 14d`",
            ));
        }
        if scope.names.len() > NAMES_MAX {
            return Err(Status::invalid_argument(format!("name at most {NAMES_MAX} services")));
        }

        Ok(Query {
            kind: kind.into(),
            names: scope.names,
            stack: scope.stack,
            is_confined: owners.is_some(),
            owners: owners.unwrap_or_default(),
            since: scope.since_ns.max(clock::now().minus(settings.age).0),
            until: scope.until_ns,
            ..Query::default()
        })
    }

    /// Opens a dedicated connection, so that pages delay neither raft messages nor heartbeats.
    pub(super) async fn connect(&self, node: NodeId, addr: &str) -> Option<Channel> {
        timeout(CONNECT_TIMEOUT, Box::pin(self.dialer.connect_to(addr, node))).await.ok()?.ok()
    }

    pub(super) async fn search(&self) -> Search {
        let state = self.store.state();
        let keepers = &settings(&state).keepers;
        let is_down =
            |id| state.nodes().get(id).is_some_and(|node| node.status.state == NodeState::Down);

        // A node is also down if only its engine has failed.
        let mut members = self.alerts.managers().members;
        members.retain(|member| {
            member.node_id == self.local_node || member.reachable || !is_down(member.node_id)
        });

        let connect = |member: control::Member| async move {
            let files = if member.node_id == self.local_node {
                Files::Local(self.storage.clone())
            } else {
                Files::Remote(self.connect(member.node_id, &member.addr).await?)
            };
            Some(Responder { is_keeper: keepers.contains(&member.node_id), files })
        };
        let managers = join_all(members.into_iter().map(connect)).await;
        Search { managers: managers.into_iter().flatten().collect(), busy: Duration::ZERO }
    }
}

impl Responder {
    /// Starts to read a page. It is a task of its own, because a local read blocks its task.
    fn read(&self, query: &Query) -> tokio::task::JoinHandle<Option<Page>> {
        match &self.files {
            Files::Local(storage) => {
                let storage = storage.clone();
                let query = query.clone();
                tokio::spawn(async move { storage.page(&query).await.ok() })
            }
            Files::Remote(channel) => {
                let mut client =
                    LogKeeperClient::new(channel.clone()).max_decoding_message_size(PAGE_BYTES_MAX);
                let request = pb::ReadLogPageRequest { query: query.encode_to_vec().into() };
                tokio::spawn(async move {
                    let response =
                        timeout(PAGE_TIMEOUT, client.read_page(request)).await.ok()?.ok()?;
                    decode(&response.get_ref().page).ok()
                })
            }
        }
    }
}

impl Search {
    pub(super) fn is_out_of_time(&self) -> bool {
        self.busy >= SEARCH_TIME_MAX
    }

    async fn ask(&mut self, query: &Query) -> Result<Page, Status> {
        let began = Instant::now();
        let reads: Vec<_> = self.managers.iter().map(|manager| manager.read(query)).collect();

        let mut pages = Vec::new();
        for (manager, read) in std::mem::take(&mut self.managers).into_iter().zip(reads) {
            if let Ok(Ok(Some(page))) = timeout(PAGE_TIMEOUT, read).await {
                pages.push(page);
                self.managers.push(manager);
            }
        }
        self.busy += began.elapsed();

        if !self.managers.iter().any(|manager| manager.is_keeper) {
            return Err(Status::unavailable("none of the managers that keep the logs answers"));
        }
        let lines = pages.iter().map(|page| page.lines.len()).sum();
        Ok(blocking_if_large(lines, || merge::pages(query, pages)))
    }

    /// Returns what each manager has of these sources.
    pub(super) async fn coverage(
        &mut self,
        query: &Query,
        source_ids: Vec<String>,
    ) -> Result<Vec<Coverage>, Status> {
        if source_ids.is_empty() {
            return Ok(Vec::new());
        }
        let query = Query { names: source_ids, release: 0, wants_coverage: true, ..query.clone() };
        Ok(self.ask(&query).await?.coverage)
    }

    /// Returns the first page of a query, with only the gaps that no manager can fill.
    pub(super) async fn page(&mut self, query: &Query) -> Result<Page, Status> {
        let mut page = self.ask(query).await?;
        let with_gaps: BTreeSet<_> =
            page.gaps.iter().map(|gap| page.sources[gap.source as usize].id.clone()).collect();
        let coverage = self.coverage(query, Vec::from_iter(with_gaps)).await?;
        blocking_if_large(page.gaps.len().pow(2), || merge::fill_gaps(&mut page, &coverage));
        Ok(page)
    }

    /// Visits records, newest first, while `visit` returns true. Returns whether it has seen all.
    pub(super) async fn visit<T: Message + Default>(
        &mut self,
        mut query: Query,
        mut visit: impl FnMut(&Source, T) -> bool,
    ) -> Result<bool, Status> {
        query.is_backward = true;
        while !self.is_out_of_time() {
            let page = self.ask(&query).await?;
            let wants_more = blocking_if_large(page.lines.len(), || {
                page.lines.iter().rev().all(|line| {
                    let record = decode(&line.data).ok();
                    record.is_none_or(|record| visit(&page.sources[line.source as usize], record))
                })
            });

            match page.next {
                Some(next) if wants_more => query.continue_at(next),
                _ => return Ok(wants_more),
            }
        }
        Ok(false)
    }

    /// Collects the wanted records, newest first.
    pub(super) async fn records<T: Message + Default>(
        &mut self,
        query: Query,
        mut is_wanted: impl FnMut(&T) -> bool,
    ) -> Result<Records<T>, Status> {
        let mut found = Vec::new();
        let collect = |_: &Source, record: T| {
            found.extend(is_wanted(&record).then_some(record));
            found.len() < RECORDS_MAX
        };
        let is_complete = self.visit(query, collect).await?;
        Ok(Records { found, is_truncated: !is_complete })
    }
}
