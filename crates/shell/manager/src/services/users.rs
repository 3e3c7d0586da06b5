//! Serves `swarm.v1.Users`. The rules are in `access::users`.

use access::{logins, users};
use raft_store::clock;
use raft_store::entropy::SystemEntropy;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::services::control_api::ControlApi;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Users`.
#[derive(Clone)]
pub(crate) struct UsersApi {
    pub(crate) control: ControlApi,
}

impl rpc::v1::users_server::Users for UsersApi {
    async fn add(&self, request: Request<pb::AddUserRequest>) -> Reply<pb::UserSummary> {
        let add = |draft: &mut _| users::add(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(add).await
    }

    async fn remove(
        &self,
        request: Request<pb::RemoveUserRequest>,
    ) -> Reply<pb::RemoveUserResponse> {
        let remove = |draft: &mut _| users::remove(draft, &request.get_ref().name);
        self.control.edit(remove).await?;
        Ok(Response::new(pb::RemoveUserResponse {}))
    }

    async fn list(&self, _: Request<pb::ListUsersRequest>) -> Reply<pb::ListUsersResponse> {
        let state = self.control.read().await?;
        let users = state.users().by_name_prefix("").map(|user| users::summary(user)).collect();
        Ok(Response::new(pb::ListUsersResponse { users }))
    }

    async fn issue(
        &self,
        request: Request<pb::IssueCredentialRequest>,
    ) -> Reply<pb::IssuedCredential> {
        let issue = |draft: &mut _| users::issue(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(issue).await
    }

    async fn revoke(
        &self,
        request: Request<pb::RevokeCredentialRequest>,
    ) -> Reply<pb::UserSummary> {
        self.control.edit(|draft| users::revoke(draft, request.get_ref())).await
    }

    async fn log_in(&self, request: Request<pb::LogInRequest>) -> Reply<pb::LogInResponse> {
        let log_in = |draft: &mut _| logins::log_in(draft, request.get_ref(), &mut SystemEntropy);
        self.control.edit(log_in).await
    }

    async fn grant(&self, request: Request<pb::GrantRequest>) -> Reply<pb::StackGrants> {
        self.control.edit(|draft| users::grant(draft, request.get_ref())).await
    }

    async fn who_am_i(&self, _: Request<pb::WhoAmIRequest>) -> Reply<pb::UserSummary> {
        let state = self.control.read_unmasked().await?;
        let user = transport::current_login()?.and_then(|login| state.user_of(login, clock::now()));
        Ok(Response::new(user.map(|user| users::summary(user)).unwrap_or_default()))
    }
}
