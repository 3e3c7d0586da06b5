//! Serves `swarm.v1.Reboots`. The rules are in `reboots`.

use cluster_state::Draft;
use control::error::ControlError;
use raft_store::clock;
use raft_store::offload::blocking;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::reboot::Report;
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::status::OrStatus;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Reboots`.
pub(crate) struct RebootsApi {
    pub(crate) control: ControlApi,
}

impl RebootsApi {
    /// Changes the queue, and returns its new status.
    async fn change(
        &self,
        edit: impl FnOnce(&mut Draft) -> Result<(), ControlError> + Clone,
    ) -> Reply<pb::RebootStatus> {
        let edit = |draft: &mut Draft| edit(draft).map(|()| reboots::status(draft.state()));
        self.control.edit(edit).await
    }
}

impl rpc::v1::reboots_server::Reboots for RebootsApi {
    async fn get(&self, _: Request<pb::GetRebootsRequest>) -> Reply<pb::RebootStatus> {
        let state = self.control.read().await?;
        Ok(Response::new(reboots::status(&state)))
    }

    async fn plan(&self, request: Request<pb::RebootRequest>) -> Reply<pb::RebootPlan> {
        let state = self.control.read().await?;
        let members = self.control.quorum.members();

        // An idle cluster's time is that of its last change.
        let present = Draft::new(&state, clock::now());
        let plan = blocking(|| reboots::plan(present.state(), request.get_ref(), &members));
        Ok(Response::new(plan.or_status()?))
    }

    async fn start(&self, request: Request<pb::RebootRequest>) -> Reply<pb::RebootStatus> {
        let members = self.control.quorum.members();
        self.change(|draft| reboots::start(draft, request.get_ref(), &members)).await
    }

    async fn cancel(&self, _: Request<pb::CancelRebootsRequest>) -> Reply<pb::RebootStatus> {
        self.change(reboots::cancel).await
    }

    async fn set_window(
        &self,
        request: Request<pb::SetRebootWindowRequest>,
    ) -> Reply<pb::SetRebootWindowResponse> {
        let members = self.control.quorum.members();
        let set = |draft: &mut Draft| reboots::set_window(draft, request.get_ref(), &members);
        Ok(self.control.edit(set).await?.map(|changed| pb::SetRebootWindowResponse { changed }))
    }

    async fn report_patch(
        &self,
        request: Request<pb::ReportPatchRequest>,
    ) -> Reply<pb::RebootStatus> {
        self.change(|draft| reboots::report_patch(draft, request.get_ref())).await
    }

    async fn report(&self, request: Request<pb::RebootReport>) -> Reply<pb::RebootOrder> {
        let node = Caller::of(&request)?.node_id()?;
        let report = Report::from(request.into_inner());

        let mut state = self.control.read().await?;
        if reboots::is_news(&state, node, &report) {
            self.control.edit(|draft| reboots::report(draft, node, &report)).await?;
            state = self.control.read().await?;
        }
        Ok(Response::new(reboots::order(&state, node)))
    }
}
