//! Serves `swarm.v1.Cluster`, which adds manager status, paged lists, progress and scheduling
//! explanations to SwarmKit's API.

use std::sync::Arc;
use std::time::Duration;

use cluster_state::{Draft, State};
use control::Member;
use control::crud;
use control::recovery::has_quorum;
use control::service::progress::Progress;
use control::service::rebalance::{self, RebalanceOptions};
use control::service::removal::Removal;
use control::task::standalone;
use raft_store::entropy::SystemEntropy;
use raft_store::health::Problem;
use raft_store::offload::blocking_if_large;
use raft_store::quorum::Quorum;
use raft_store::report::ManagerReport;
use raft_store::{Cursor, FeedItem, ReplicatedStore};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status};
use types::{NodeId, ServiceId};
use wire::{api, swarm::v1 as pb};

use crate::services::control_api::status::{OrStatus, write_status};
use crate::services::control_api::{ControlApi, access};
use crate::services::dry_runs::{self, DryRuns};
use crate::services::observations::Observations;
use crate::{feature_level, state_backup};

/// The number of messages that are buffered for a slow reader.
const QUEUE: usize = 4;

/// The minimum interval between progress messages. Users cannot read faster.
const PROGRESS_PERIOD_MIN: Duration = Duration::from_millis(100);

/// A change of the service or of a node forces a recount of all tasks. This delay per task limits
/// that work to about 10% of a CPU, whatever the size of the service.
const PROGRESS_PERIOD_PER_TASK: Duration = Duration::from_micros(10);

/// The interval between progress messages of a removal. The last one is sent at once.
const REMOVAL_PERIOD: Duration = Duration::from_millis(300);

/// Serves `swarm.v1.Cluster`.
#[derive(Clone)]
pub struct ClusterApi {
    store: Arc<ReplicatedStore>,
    quorum: Arc<dyn Quorum>,
    control: ControlApi,
    dry_runs: DryRuns,
    observations: Arc<Observations>,
    node_id: NodeId,
}

impl ClusterApi {
    /// Creates the service for the manager on `node_id`.
    pub fn new(
        store: Arc<ReplicatedStore>,
        quorum: Arc<dyn Quorum>,
        control: ControlApi,
        observations: Arc<Observations>,
        node_id: NodeId,
    ) -> Self {
        Self { store, quorum, control, dry_runs: DryRuns::default(), observations, node_id }
    }
}

/// Describes a raft member. `by_leader` is whether the manager that answers is the leader.
fn describe_member(
    member: &Member,
    report: ManagerReport,
    state: &State,
    by_leader: bool,
) -> pb::Member {
    use pb::member::{Reachability, Role};

    let role = if member.leader {
        Role::Leader
    } else if member.voter {
        Role::Follower
    } else {
        Role::Learner
    };
    let reachability = if member.reachable {
        Reachability::Reachable
    } else if by_leader {
        Reachability::Unreachable
    } else {
        // Only the leader tracks all members.
        Reachability::Unspecified
    };

    let node = state.nodes().get(member.node_id);
    pb::Member {
        raft_id: member.raft_id,
        node_id: member.node_id.to_string(),
        hostname: node.map(|node| node.hostname().to_owned()).unwrap_or_default(),
        addr: member.addr.clone(),
        role: role.into(),
        reachability: reachability.into(),
        match_index: member.match_index,
        feature_level_max: report.level_max,
        disk: report.disk,
        version: report.version,
        problems: report.problems,
        user_addresses: report.user_addresses,
        observed: report.observed,
        ..Default::default()
    }
}

/// What a client of `WatchService` has asked for.
struct ServiceWatch {
    id: ServiceId,
    tasks_max: usize,
    until_settled: bool,
}

/// Sends the progress of a service whenever it changes, at a limited rate.
async fn watch_service(
    mut state: Arc<State>,
    mut cursor: Cursor,
    watch: ServiceWatch,
    out: mpsc::Sender<Result<pb::ServiceProgress, Status>>,
) {
    use pb::service_progress::Phase;

    let ServiceWatch { id, tasks_max, until_settled } = watch;
    let mut progress = Progress::new(id);
    loop {
        let tasks = state.tasks().len();
        let needs_recount = progress.needs_recount();
        let message = blocking_if_large(tasks, || progress.message(&state, tasks_max));
        let counted = if needs_recount { message.tasks_desired.min(tasks as u64) } else { 0 };
        let pause = PROGRESS_PERIOD_PER_TASK * u32::try_from(counted).unwrap_or(u32::MAX);

        let phase = message.phase();
        let settled = matches!(phase, Phase::Converged | Phase::Failed | Phase::Paused);
        let is_last = phase == Phase::Removed || (settled && until_settled);
        if out.capacity() == 0 {
            // A stalled client must not keep an old state in memory.
            progress = Progress::new(id);
            state = Arc::default();
        }
        if out.send(Ok(message)).await.is_err() || is_last {
            return;
        }

        // Follow the commits until the progress has changed and the pause is over.
        let due = Instant::now() + pause.max(PROGRESS_PERIOD_MIN);
        loop {
            // The state may be newer than the commits that have been read so far.
            let is_caught_up = cursor.seen() == state.version();
            if is_caught_up {
                progress.release_old_state(&state);
            }

            let update = tokio::select! {
                biased;
                () = out.closed() => return,
                () = sleep_until(due), if is_caught_up && progress.has_changes() => break,
                update = cursor.next() => update,
            };
            match update {
                Some(FeedItem::Commits(commits, newest)) => {
                    let changes = commits.iter().flat_map(|commit| &commit.changes);
                    changes.for_each(|change| progress.observe(change));
                    state = newest;
                }
                Some(FeedItem::Resync(newest)) => {
                    progress = Progress::new(id);
                    state = newest;
                }
                None => return,
            }
        }
    }
}

async fn watch_removal(
    store: Arc<ReplicatedStore>,
    mut cursor: Cursor,
    mut removal: Removal,
    out: mpsc::Sender<Result<pb::RemovalProgress, Status>>,
) {
    loop {
        let progress = removal.progress(&store.state());
        let is_last = progress.tasks_running == 0;
        if out.send(Ok(progress)).await.is_err() || is_last {
            return;
        }

        let due = Instant::now() + REMOVAL_PERIOD;
        while !removal.is_over()
            && let Ok(update) = tokio::time::timeout_at(due, cursor.next()).await
        {
            match update {
                Some(FeedItem::Commits(commits, _)) => {
                    let changes = commits.iter().flat_map(|commit| &commit.changes);
                    changes.for_each(|change| removal.observe(change));
                }
                Some(FeedItem::Resync(state)) => {
                    blocking_if_large(state.tasks().len(), || removal.count(&state))
                }
                None => return,
            }
        }
    }
}

/// Returns the raft ID of the manager that an operator's transfer goes to, or `None` to let raft
/// choose. `node` is empty if the operator has named none.
fn choose_successor(
    state: &cluster_state::State,
    members: &[control::Member],
    node: &str,
) -> Result<Option<u64>, Status> {
    use leadership::witness::{is_witness, successors};

    if !node.is_empty() {
        let found =
            members.iter().find(|member| member.node_id.to_string() == node && member.voter);
        return match found {
            None => Err(Status::not_found(format!("node {node} is not a voting manager"))),
            Some(member) if is_witness(state, member.node_id) => Err(Status::failed_precondition(
                "the node is a witness, which leads only while no other manager can",
            )),
            Some(member) => Ok(Some(member.raft_id)),
        };
    }
    if !members.iter().any(|member| is_witness(state, member.node_id)) {
        return Ok(None);
    }

    // Raft might choose a witness, which could hand the leadership straight back.
    match successors(state, members).max_by_key(|member| member.match_index) {
        Some(member) => Ok(Some(member.raft_id)),
        None => Err(Status::failed_precondition("no manager other than a witness can take over")),
    }
}

impl rpc::v1::cluster_server::Cluster for ClusterApi {
    async fn status(
        &self,
        _: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let state = self.store.state();
        let members = self.quorum.members();
        let raft_status = self.quorum.raft_status();
        let leader = members.iter().find(|member| member.leader);
        let is_leader = leader.is_some_and(|member| member.node_id == self.node_id);

        let mut reports = self.quorum.reports();
        let local_report = reports.entry(raft_status.raft_id).or_default();
        let divergence = self.store.diverged_since().map(Problem::StateDiverged);
        local_report.problems.extend(divergence.as_ref().map(Into::into));
        local_report.user_addresses = self.observations.user_addresses();
        local_report.observed = self.observations.problems();
        let disk = local_report.disk.clone();

        let describe = |member: &Member| {
            describe_member(
                member,
                reports.remove(&member.raft_id).unwrap_or_default(),
                &state,
                is_leader,
            )
        };
        Ok(Response::new(pb::StatusResponse {
            cluster_id: state.cluster().map(|cluster| cluster.id.to_string()).unwrap_or_default(),
            node_id: self.node_id.to_string(),
            leader_node_id: leader.map(|member| member.node_id.to_string()).unwrap_or_default(),
            term: raft_status.term,
            commit_index: raft_status.committed,
            applied_index: raft_status.applied,
            feature_level: state.cluster().map_or(0, |cluster| cluster.feature_level),
            feature_level_waits_for: feature_level::waits_for(&state, &*self.quorum),
            remove_down_nodes_after_secs: control::node::down_nodes::limit(&state)
                .map_or(0, |limit| limit.as_secs()),
            keep_removed_secs: state.keep_removed().as_secs(),
            volume_policy: crate::previous::VOLUME_POLICY.into(),
            network_mounts: control::volume::network_mounts(&state),
            impaired_nodes: control::impairment::nodes(&state),
            nodes_with_full_disk: control::volume::nodes_with_full_disk(&state),
            members: members.iter().map(describe).collect(),
            disk,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            has_quorum: has_quorum(&members, self.node_id),
            counts: Some(control::cluster::counts(&state)),
            tables_differ_since: self.store.diverged_since().unwrap_or_default(),
            ..Default::default()
        }))
    }

    type BackupStream = state_backup::Chunks;

    async fn backup(
        &self,
        _: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let state = self.control.read().await?;
        Ok(Response::new(state_backup::chunks(state, &self.store, &*self.quorum)))
    }

    async fn transfer_leadership(
        &self,
        request: Request<pb::TransferLeadershipRequest>,
    ) -> Result<Response<pb::TransferLeadershipResponse>, Status> {
        let node = request.into_inner().node_id;
        let successor = choose_successor(&self.store.state(), &self.quorum.members(), &node)?;

        self.quorum.transfer(successor).await.map_err(Status::failed_precondition)?;
        let leader = self.quorum.members().into_iter().find(|member| member.leader);
        Ok(Response::new(pb::TransferLeadershipResponse {
            leader_node_id: leader.map(|member| member.node_id.to_string()).unwrap_or_default(),
            term: self.quorum.raft_status().term,
        }))
    }

    async fn rotate_certificate(
        &self,
        request: Request<pb::RotateCertificateRequest>,
    ) -> Result<Response<pb::RotateCertificateResponse>, Status> {
        let id = request.into_inner().node_id;
        let edit = |draft: &mut cluster_state::Draft| control::node::rotate_certificate(draft, &id);
        let node = self.store.write(edit).await.map_err(write_status)?;
        tracing::info!(node = %node.id, "asked for a new certificate");
        let node = control::node::to_api(&node, &self.quorum.members());
        Ok(Response::new(pb::RotateCertificateResponse { node: Some(node) }))
    }

    async fn set_node_removal(
        &self,
        request: Request<pb::SetNodeRemovalRequest>,
    ) -> Result<Response<pb::SetNodeRemovalResponse>, Status> {
        let limit = Duration::from_secs(request.get_ref().after_secs);
        let edit =
            |draft: &mut cluster_state::Draft| control::node::down_nodes::set_limit(draft, limit);
        let changed = self.store.write(edit).await.map_err(write_status)?;
        Ok(Response::new(pb::SetNodeRemovalResponse { changed }))
    }

    type StreamTasksStream = BoxStream<pb::StreamTasksResponse>;

    async fn stream_tasks(
        &self,
        request: Request<pb::StreamTasksRequest>,
    ) -> Result<Response<Self::StreamTasksStream>, Status> {
        self.control.stream_tasks(request.into_inner()).await
    }

    type StreamServicesStream = BoxStream<api::Service>;

    async fn stream_services(
        &self,
        request: Request<api::ListServicesRequest>,
    ) -> Result<Response<Self::StreamServicesStream>, Status> {
        self.control.stream_services(request.into_inner()).await
    }

    type WatchRemovalStream = ReceiverStream<Result<pb::RemovalProgress, Status>>;

    async fn watch_removal(
        &self,
        request: Request<pb::WatchRemovalRequest>,
    ) -> Result<Response<Self::WatchRemovalStream>, Status> {
        self.control.read().await?;
        let (state, cursor) = self.store.subscribe();
        let count = || Removal::new(&state, request.get_ref());
        let removal = blocking_if_large(state.tasks().len(), count);

        let (out, stream) = mpsc::channel(QUEUE);
        tokio::spawn(watch_removal(self.store.clone(), cursor, removal, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn explain(
        &self,
        request: Request<pb::ExplainRequest>,
    ) -> Result<Response<pb::ExplainResponse>, Status> {
        let request = request.into_inner();
        let state = self.control.read().await?;
        let task = control_base::lookup::find_task(&state, &request.task_id).or_status()?;
        Ok(Response::new(control::explain::of(
            &state,
            task,
            request.examples_max as usize,
            raft_store::clock::now(),
        )))
    }

    type WatchServiceStream = ReceiverStream<Result<pb::ServiceProgress, Status>>;

    async fn watch_service(
        &self,
        request: Request<pb::WatchServiceRequest>,
    ) -> Result<Response<Self::WatchServiceStream>, Status> {
        let request = request.into_inner();
        let state = self.control.read().await?;
        let service = crud::find(state.services(), &request.service_id).or_status()?;

        // Require access to the service, because progress messages quote the output of its health
        // checks.
        let principal = access::principal(&self.store.state())?;
        principal.require_service(&state, service).or_status()?;

        let watch = ServiceWatch {
            id: service.id,
            tasks_max: request.tasks_max as usize,
            until_settled: request.until_settled,
        };
        let (out, stream) = mpsc::channel(QUEUE);
        let (newest, cursor) = self.store.subscribe();
        tokio::spawn(watch_service(newest, cursor, watch, out));
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn plan_service(
        &self,
        request: Request<pb::PlanServiceRequest>,
    ) -> Result<Response<pb::PlanServiceResponse>, Status> {
        let change =
            control::service::plan::PlannedChange::read(request.into_inner()).or_status()?;
        let permit = self.dry_runs.admit().await?;
        let state = self.control.read().await?;
        let principal = access::principal(&self.store.state())?;

        let reply = dry_runs::run(permit, move |is_canceled| {
            let now = raft_store::clock::now();
            control::service::plan::of(&state, (change, &principal), now, is_canceled)
        });
        Ok(Response::new(reply.await?.or_status()?))
    }

    async fn check_changes(
        &self,
        request: Request<tonic::Streaming<pb::ProposedChange>>,
    ) -> Result<Response<pb::CheckChangesResponse>, Status> {
        let _permit = self.dry_runs.admit().await?;
        self.control.check_changes(request).await
    }

    type StreamConfigsStream = BoxStream<api::Config>;

    async fn stream_configs(
        &self,
        request: Request<api::ListConfigsRequest>,
    ) -> Result<Response<Self::StreamConfigsStream>, Status> {
        self.control.stream_configs(request.into_inner()).await
    }

    async fn place_container(
        &self,
        request: Request<pb::PlaceContainerRequest>,
    ) -> Result<Response<pb::PlaceContainerResponse>, Status> {
        let request = request.into_inner();
        let place = |draft: &mut Draft| {
            let task = standalone::place(draft, request, &mut SystemEntropy)?;
            let task_id = task.to_string();
            Ok(pb::PlaceContainerResponse { task_id })
        };
        self.control.edit(place).await
    }

    async fn rename_container(
        &self,
        request: Request<pb::RenameContainerRequest>,
    ) -> Result<Response<pb::RenameContainerResponse>, Status> {
        let rename = |draft: &mut Draft| standalone::rename(draft, request.get_ref());
        self.control.edit(rename).await?;
        Ok(Response::new(pb::RenameContainerResponse {}))
    }

    async fn rebalance(
        &self,
        request: Request<pb::RebalanceRequest>,
    ) -> Result<Response<pb::RebalanceResponse>, Status> {
        let request = request.into_inner();
        let state = self.control.read().await?;
        let options = RebalanceOptions::read(&state, &request).or_status()?;
        let now = raft_store::clock::now();

        if request.stop {
            self.control.edit(rebalance::stop).await?;
            let state = self.control.read().await?;
            return Ok(Response::new(rebalance::plan(&state, options, now)));
        }

        let plan = move || rebalance::plan(&state, options, now);
        let planned = tokio::task::spawn_blocking(plan).await;
        let mut reply =
            planned.map_err(|error| Status::internal(format!("the planning ended: {error}")))?;

        let moves = u32::try_from(reply.moves.len()).unwrap_or(u32::MAX);
        if !request.plan_only && moves > 0 {
            // Use the draft's time, which the pipeline compares with the leadership's clock.
            let start = |draft: &mut Draft| {
                let now = draft.state().time();
                rebalance::start(draft, options, moves, now)
            };
            self.control.edit(start).await?;
            reply.in_progress = true;
            reply.moves_left = moves;
        }
        Ok(Response::new(reply))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns five voters. The first is the leader.
    fn members(reachable: [bool; 5]) -> Vec<Member> {
        let member = |(i, reachable): (usize, bool)| Member {
            raft_id: i as u64 + 1,
            node_id: id(i as u128 + 1),
            addr: String::new(),
            leader: i == 0,
            voter: true,
            reachable,
            match_index: 0,
        };
        reachable.into_iter().enumerate().map(member).collect()
    }

    fn id(n: u128) -> NodeId {
        NodeId::from_u128(n).unwrap()
    }

    #[test]
    fn follower_infers_the_quorum_but_not_peer_reachability() {
        let by_follower = members([true, true, false, false, false]);
        assert!(has_quorum(&by_follower, id(2)));
        assert!(!has_quorum(&by_follower, id(1)), "a leader hears of everybody");
        assert!(!has_quorum(&by_follower[1..], id(2)), "nobody leads");
        let state = State::default();
        let other = describe_member(&by_follower[4], ManagerReport::default(), &state, false);
        assert_eq!(other.reachability(), pb::member::Reachability::Unspecified);
        let other = describe_member(&by_follower[4], ManagerReport::default(), &state, true);
        assert_eq!(other.reachability(), pb::member::Reachability::Unreachable);
    }
}
