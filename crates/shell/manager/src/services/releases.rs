//! Serves `swarm.v1.Releases`. The rules are in `releases`.

use std::sync::{Arc, Mutex, PoisonError};

use cluster_state::{Change, Draft, State};
use raft_store::entropy::SystemEntropy;
use raft_store::offload::blocking;
use raft_store::{ReplicatedStore, clock};
use releases::{Caller, Leases};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use wire::swarm::v1 as pb;

use crate::services::control_api::status::OrStatus;
use crate::services::control_api::{ControlApi, access};

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.Releases`.
pub(crate) struct ReleasesApi {
    control: ControlApi,
    store: Arc<ReplicatedStore>,
    leases: Mutex<Leases>,
}

impl ReleasesApi {
    pub(crate) fn new(control: ControlApi, store: Arc<ReplicatedStore>) -> Self {
        Self { control, store, leases: Mutex::default() }
    }
}

/// Identifies the caller. A caller on the control socket has no login, and is named `local_user`,
/// which its request supplies.
fn caller(state: &State, local_user: &str) -> Result<Caller, Status> {
    let user = transport::current_login()?.and_then(|login| state.user_of(login, clock::now()));
    Ok(Caller {
        name: user.map_or(local_user, |user| &user.annotations.name).to_owned(),
        principal: access::principal(state)?,
    })
}

impl rpc::v1::releases_server::Releases for ReleasesApi {
    type WatchStream = ReceiverStream<Result<pb::Release, Status>>;

    async fn list(
        &self,
        request: Request<pb::ListReleasesRequest>,
    ) -> Reply<pb::ListReleasesResponse> {
        let state = self.control.read().await?;
        let stack = &request.get_ref().stack;
        Ok(Response::new(pb::ListReleasesResponse {
            releases: releases::list(&state, stack),
            settings_checksum: Some(releases::settings_checksum(&state, stack)),
            all_have_settings: releases::all_have_settings(&state, stack),
        }))
    }

    async fn watch(&self, request: Request<pb::WatchReleaseRequest>) -> Reply<Self::WatchStream> {
        let pb::WatchReleaseRequest { stack, number } = request.into_inner();
        let principal = access::principal(&*self.control.read_unmasked().await?)?;
        let masks = self.control.masks.clone();
        let (first, mut cursor) = self.store.subscribe();
        let (out, stream) = mpsc::channel(1);

        tokio::spawn(async move {
            let affects_stack = |change: &Change| match change {
                Change::Release(diff) => diff.latest().stack() == stack,
                _ => false,
            };

            let mut next = Some(first);
            while let Some(state) = next {
                let state = masks.visible(state, principal.clone());
                let message = releases::get(&state, &stack, number).or_status();
                // A stalled client must not keep an old state in memory.
                drop(state);

                // The stream ends with an error or with the finished release.
                let is_last = !message.as_ref().is_ok_and(|release| release.finished_at_ns == 0);
                if out.send(message).await.is_err() || is_last {
                    return;
                }
                next = tokio::select! {
                    () = out.closed() => None,
                    state = cursor.next_where(affects_stack) => state,
                };
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn compare(
        &self,
        request: Request<pb::CompareReleasesRequest>,
    ) -> Reply<pb::CompareReleasesResponse> {
        let state = self.control.read().await?;
        let differences = releases::compare(&state, request.get_ref());
        Ok(Response::new(differences.or_status()?))
    }

    async fn start(&self, request: Request<pb::StartReleaseRequest>) -> Reply<pb::Release> {
        let request = request.get_ref();
        let caller = caller(&self.store.state(), &request.local_user)?;
        let start = |draft: &mut _| releases::start(draft, request, &caller, &mut SystemEntropy);
        self.control.edit(start).await
    }

    async fn rollback(
        &self,
        request: Request<pb::RollbackReleaseRequest>,
    ) -> Reply<pb::RollbackReleaseResponse> {
        let request = request.get_ref();
        let caller = caller(&self.store.state(), &request.local_user)?;
        let roll_back =
            |draft: &mut _| releases::roll_back(draft, request, &caller, &mut SystemEntropy);
        if !request.dry_run {
            return self.control.edit(roll_back).await;
        }

        let state = self.control.read().await?;
        let preview = blocking(|| roll_back(&mut Draft::new(&state, clock::now())));
        Ok(Response::new(preview.or_status()?))
    }

    async fn lease(
        &self,
        request: Request<pb::ReleaseLeaseRequest>,
    ) -> Reply<pb::ReleaseLeaseResponse> {
        let state = self.store.state();
        let request = request.get_ref();
        let caller = caller(&state, &request.local_user)?;
        caller.principal.require_stack(&state, &request.stack).or_status()?;

        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = leases.handle(request, &caller.name, clock::now());
        Ok(Response::new(answer))
    }
}
