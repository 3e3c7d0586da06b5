//! Serves `swarm.v1.Variables`. The rules are in `access::variables`.

use access::variables::{self, Author};
use cluster_state::{Draft, State};
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;
use crate::services::control_api::access::principal;
use crate::services::control_api::status::OrStatus;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Variables`.
pub(crate) struct VariablesApi {
    pub(crate) control: ControlApi,
}

/// Identifies the caller. One on the control socket has no login, and is named `local_user`.
fn author(state: &State, local_user: &str) -> Result<Author, Status> {
    let user = transport::current_login()?.and_then(|login| state.user_of(login, clock::now()));
    Ok(Author {
        name: user.map_or(local_user, |user| &user.annotations.name).to_owned(),
        principal: principal(state)?,
    })
}

impl rpc::v1::variables_server::Variables for VariablesApi {
    async fn list(
        &self,
        request: Request<pb::ListVariablesRequest>,
    ) -> Reply<pb::ListVariablesResponse> {
        let state = self.control.read_unmasked().await?;
        // Every role may list the names, but not a user who has just been removed.
        principal(&state)?;

        let variables = variables::list(&state, &request.get_ref().project);
        Ok(Response::new(pb::ListVariablesResponse { variables }))
    }

    async fn read(
        &self,
        request: Request<pb::ListVariablesRequest>,
    ) -> Reply<pb::ListVariablesResponse> {
        let state = self.control.read_unmasked().await?;
        let variables = variables::read(&state, &principal(&state)?, &request.get_ref().project);
        Ok(Response::new(pb::ListVariablesResponse { variables: variables.or_status()? }))
    }

    async fn change(
        &self,
        request: Request<pb::ChangeVariablesRequest>,
    ) -> Reply<pb::ChangeVariablesResponse> {
        let state = self.control.read_unmasked().await?;
        let request = request.get_ref();
        let author = author(&state, &request.local_user)?;
        let change =
            |draft: &mut Draft| variables::change(draft, request, &author, &mut SystemEntropy);

        // A deployer's edit that fails or changes nothing would be answered from the masked state,
        // which has no variables. So such a request is answered here.
        let preview = change(&mut Draft::new(&state, clock::now())).or_status()?;
        if request.dry_run || preview == pb::ChangeVariablesResponse::default() {
            return Ok(Response::new(preview));
        }
        self.control.edit(change).await
    }
}
