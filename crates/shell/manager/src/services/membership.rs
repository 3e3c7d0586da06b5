//! Serves SwarmKit's `RaftMembership` and `Health`, through which managers join and leave.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_state::State;
use leadership::roles::{JoinRejection, may_join};
use raft_node::net::Forks;
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use tonic::{Request, Response, Status};
use transport::Caller;
use types::NodeId;
use wire::api;

use control::{Member, member::has_quorum_without, member::member_of};

/// Serves `RaftMembership` and `Health`.
#[derive(Clone)]
pub struct MembershipApi {
    store: Arc<ReplicatedStore>,
    quorum: Arc<dyn Quorum>,
    forks: Arc<Forks>,
}

impl MembershipApi {
    /// Creates the service.
    pub fn new(store: Arc<ReplicatedStore>, quorum: Arc<dyn Quorum>, forks: Forks) -> Self {
        Self { store, quorum, forks: Arc::new(forks) }
    }

    /// Checks that a manager that supports `level` can read all entries, including those in flight.
    async fn check_level(&self, level: u32) -> Result<(), Status> {
        // The caller supports every level that this leader does, and a leader never proposes a
        // higher one.
        if level >= types::level::NEWEST {
            return Ok(());
        }

        let admit =
            |draft: &mut cluster_state::Draft| leadership::level::admit(draft.state(), level);
        let admitted = self.store.write(admit).await;
        admitted.map_err(|why| Status::failed_precondition(why.to_string()))
    }
}

fn check_may_join(state: &State, id: NodeId) -> Result<(), Status> {
    may_join(state, id).map_err(|why| match why {
        JoinRejection::Unknown(_) | JoinRejection::Worker(_) => {
            Status::permission_denied(why.to_string())
        }
        JoinRejection::Pending(_) => Status::failed_precondition(why.to_string()),
    })
}

/// Returns whether `addr` is a host and port that other managers could dial.
pub(crate) fn is_reachable(addr: &str) -> bool {
    let has_host_and_port = addr.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    let is_unspecified = addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_unspecified());
    has_host_and_port && !is_unspecified
}

/// Validates an advertised address. An unspecified host is replaced with the caller's IP address.
fn reachable_addr(addr: &str, from: Option<SocketAddr>) -> Result<String, Status> {
    let addr = with_host(addr, from);
    if !is_reachable(&addr) {
        let text = format!(
            "addr: {addr:?} is not an address at which other managers can reach this one; expected \
             HOST:PORT"
        );
        return Err(Status::invalid_argument(text));
    }
    Ok(addr)
}

fn to_proto(member: &Member) -> api::RaftMember {
    let reachability = if member.reachable {
        api::raft_member_status::Reachability::Reachable
    } else {
        api::raft_member_status::Reachability::Unreachable
    };
    api::RaftMember {
        raft_id: member.raft_id,
        node_id: member.node_id.to_string(),
        addr: member.addr.clone(),
        status: Some(api::RaftMemberStatus {
            leader: member.leader,
            reachability: reachability.into(),
            message: String::new(),
        }),
    }
}

impl rpc::api::raft_membership_server::RaftMembership for MembershipApi {
    async fn join(
        &self,
        request: Request<api::JoinRequest>,
    ) -> Result<Response<api::JoinResponse>, Status> {
        let caller = Caller::of(&request)?;
        let node = caller.node_id()?;
        let addr = reachable_addr(&request.get_ref().addr, caller.remote_addr)?;
        check_may_join(&self.store.state(), node)?;
        let level = crate::feature_level::caller_level(&request);
        self.check_level(level).await?;

        let raft_id = self.quorum.join(node, addr).await.map_err(Status::failed_precondition)?;
        // Check again, because the level may have risen during the join. A rejected member never
        // learns its raft ID, so it cannot start even if the removal fails.
        if let Err(refusal) = self.check_level(level).await {
            let _best_effort = self.quorum.remove(raft_id).await;
            return Err(refusal);
        }

        let mut answer = Response::new(api::JoinResponse {
            raft_id,
            members: self.quorum.members().iter().map(to_proto).collect(),
            removed_members: Vec::new(),
        });
        crate::force_new_cluster::add_to_join_response(&self.forks, answer.metadata_mut());
        crate::services::unlock_key::add_to_join_response(
            &self.store.state(),
            answer.metadata_mut(),
        );
        Ok(answer)
    }

    async fn leave(
        &self,
        request: Request<api::LeaveRequest>,
    ) -> Result<Response<api::LeaveResponse>, Status> {
        let node = Caller::of(&request)?.node_id()?;
        let named = request.into_inner().node.unwrap_or_default();
        let members = self.quorum.members();
        let caller = member_of(&members, node);
        let Some(member) =
            caller.filter(|member| named.raft_id == 0 || named.raft_id == member.raft_id)
        else {
            return Err(Status::permission_denied("a manager can take only itself out"));
        };
        if !has_quorum_without(&members, node) {
            let text = "the remaining managers would have no quorum; promote another node first";
            return Err(Status::failed_precondition(text));
        }

        control::node::witness::check_departure(&self.store.state(), node)
            .map_err(super::control_api::status::error_status)?;

        if member.leader {
            self.quorum.transfer(None).await.map_err(Status::failed_precondition)?;
            let text = "this manager led; another one does now and can take it out: ask again";
            return Err(Status::unavailable(text));
        }

        self.quorum.remove(member.raft_id).await.map_err(Status::failed_precondition)?;
        Ok(Response::new(api::LeaveResponse {}))
    }
}

/// Replaces an unspecified host with the caller's IP address.
fn with_host(addr: &str, from: Option<SocketAddr>) -> String {
    let Ok(parsed) = addr.parse::<SocketAddr>() else {
        return addr.to_owned();
    };
    match from {
        Some(from) if parsed.ip().is_unspecified() => {
            SocketAddr::new(from.ip(), parsed.port()).to_string()
        }
        _ => addr.to_owned(),
    }
}

impl rpc::api::health_server::Health for MembershipApi {
    async fn check(
        &self,
        request: Request<api::HealthCheckRequest>,
    ) -> Result<Response<api::HealthCheckResponse>, Status> {
        use api::health_check_response::ServingStatus;
        let serving = match request.get_ref().service.as_str() {
            "" | "ControlAPI" => true,
            "Raft" => !self.quorum.members().is_empty(),
            other => return Err(Status::not_found(format!("unknown service {other:?}"))),
        };
        let status = if serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        Ok(Response::new(api::HealthCheckResponse { status: status.into() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_an_unspecified_host_with_the_callers_ip() {
        let from = "10.1.2.3:55".parse().ok();
        assert_eq!(with_host("0.0.0.0:2377", from), "10.1.2.3:2377");
        assert_eq!(with_host("[::]:2377", "[fd00::1]:9".parse().ok()), "[fd00::1]:2377");
        assert_eq!(with_host("10.0.0.1:2377", from), "10.0.0.1:2377");
        assert_eq!(with_host("manager:2377", from), "manager:2377");
        assert_eq!(with_host("0.0.0.0:2377", None), "0.0.0.0:2377");
    }

    #[test]
    fn rejects_invalid_addresses() {
        for bad in ["", "manager", ":2377", "10.0.0.1:0", "0.0.0.0:2377", "m:x"] {
            let refused = reachable_addr(bad, None).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{bad:?}");
        }
        assert_eq!(reachable_addr("m:1", None).unwrap(), "m:1");
    }
}
