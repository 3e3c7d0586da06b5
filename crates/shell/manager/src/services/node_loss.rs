//! Serves `swarm.v1.NodeLoss`. The rules are in `control::node_loss`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster_state::State;
use control::node_loss::recover;
use control::node_loss::what_if::{self, Managers};
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking;
use tokio::sync::Mutex;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::OrStatus;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.NodeLoss`.
pub(crate) struct NodeLossApi {
    control: ControlApi,
    /// The latest prediction, which an open console asks for again and again. The lock also keeps
    /// callers from occupying more than one thread.
    latest: Mutex<Option<Prediction>>,
}

struct Prediction {
    /// The state as the caller may see it.
    state: Weak<State>,
    managers: Managers,
    request: pb::WhatIfRequest,
    response: pb::WhatIfResponse,
}

impl NodeLossApi {
    pub(crate) fn new(control: ControlApi) -> Self {
        Self { control, latest: Mutex::default() }
    }

    /// Returns the raft members and, if the prediction needs them, the blobs that each one stores.
    async fn managers(&self, state: &State, request: &pb::WhatIfRequest) -> Managers {
        let blobs = match &self.control.images {
            // A manager that is down would delay the query, which a deploy must not wait for.
            Some(peers) if what_if::needs_blobs(state, request) => peers.reachable_holdings().await,
            _ => BTreeMap::new(),
        };
        let members = self.control.quorum.members();

        let reports = self.control.quorum.reports();
        let stuck = members.iter().filter(|member| {
            let report = reports.get(&member.raft_id);
            report.is_some_and(|report| report.problems.iter().any(pb::ManagerProblem::stops_log))
        });
        let not_storing = stuck.map(|member| member.node_id).collect();

        Managers { members, not_storing, blobs }
    }
}

impl rpc::v1::node_loss_server::NodeLoss for NodeLossApi {
    async fn what_if(&self, request: Request<pb::WhatIfRequest>) -> Reply<pb::WhatIfResponse> {
        let state = self.control.read().await?;
        let request = request.into_inner();
        let managers = self.managers(&state, &request).await;

        let mut latest = self.latest.lock().await;
        let key = Arc::downgrade(&state);
        if let Some(known) = latest.as_ref()
            && known.state.ptr_eq(&key)
            && known.managers == managers
            && known.request == request
        {
            return Ok(Response::new(known.response.clone()));
        }

        let response = blocking(|| {
            what_if::predict(&state, &managers, &request, state.cluster_time(clock::now()))
        })
        .or_status()?;
        *latest = Some(Prediction { state: key, managers, request, response: response.clone() });
        Ok(Response::new(response))
    }

    async fn plan_recovery(
        &self,
        request: Request<pb::RecoveryRequest>,
    ) -> Reply<pb::RecoveryPlan> {
        let state = self.control.read().await?;
        let plan = blocking(|| recover::plan(&state, request.get_ref()));
        Ok(Response::new(plan.or_status()?))
    }

    async fn abandon(
        &self,
        request: Request<pb::AbandonNodeRequest>,
    ) -> Reply<pb::AbandonNodeResponse> {
        let abandon = |draft: &mut _| recover::abandon(draft, &request.get_ref().node_id);
        self.control.edit(abandon).await?;
        Ok(Response::new(pb::AbandonNodeResponse {}))
    }

    async fn recover(&self, request: Request<pb::RecoveryRequest>) -> Reply<pb::RecoveryProgress> {
        let advance =
            |draft: &mut _| recover::advance(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(advance).await
    }
}
