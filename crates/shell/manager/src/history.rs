//! Keeps logs, problems, events and traffic, and answers questions about the past.
//!
//! ```text
//! agents ─> keeper_api ─┬─> storage <─┬─ search <─ client_api <─ clients
//!             recorder ─┘             └─> other managers
//! ```
//!
//! Only the two *keepers* receive lines. Every manager answers queries and applies the retention,
//! because it may have been a keeper before. Nothing here waits for the raft log, except a change
//! of the settings. See `design/kept-logs.md`.

mod client_api;
mod keeper_api;
pub(crate) mod keepers;
mod lines;
mod recorder;
mod search;
mod sources;
pub(crate) mod storage;
mod threads;

use std::sync::Arc;

use monitoring::history::settings;
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use tonic::{Response, Status};
use transport::Dialer;
use types::NodeId;
use wire::swarm::v1 as pb;

use self::storage::Storage;
use crate::services::alerts::Alerts;
use crate::services::control_api::ControlApi;
use crate::services::events::EventsApi;
use crate::services::logs::LogBroker;

type Reply<T> = Result<Response<T>, Status>;

/// Serves `swarm.v1.History` and `swarm.v1.LogKeeper`.
#[derive(Clone)]
pub(crate) struct History {
    pub(crate) store: Arc<ReplicatedStore>,
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) control: ControlApi,
    pub(crate) alerts: Alerts,
    pub(crate) events: EventsApi,
    pub(crate) broker: LogBroker,
    pub(crate) dialer: Dialer,
    pub(crate) raft_status: tokio::sync::watch::Receiver<Arc<raft_node::Status>>,
    pub(crate) local_node: NodeId,
}

impl History {
    fn is_keeper(&self) -> bool {
        settings(&self.store.state()).keepers.contains(&self.local_node)
    }

    /// Returns the settings and the keepers, as this manager knows them.
    fn retention(&self) -> pb::LogRetention {
        let state = self.store.state();
        let settings = settings(&state);
        let members = self.quorum.members();

        let keepers = members.iter().filter(|member| settings.keepers.contains(&member.node_id));
        let describe = |member: &control::Member| pb::LogKeeperInfo {
            node_id: member.node_id.to_string(),
            node: state.node_name(member.node_id),
            addr: member.addr.clone(),
            status: None,
        };
        pb::LogRetention {
            age_secs: settings.age.as_secs(),
            bytes: settings.bytes_max(),
            keepers: keepers.map(describe).collect(),
            has_quorum: control::recovery::has_quorum(&members, self.local_node),
        }
    }
}

fn to_status(error: log_store::Error) -> Status {
    use log_store::Error;
    match error {
        Error::WrongCursor => Status::aborted(error.to_string()),
        Error::Malformed | Error::Pattern(_) => Status::invalid_argument(error.to_string()),
        Error::Database(_) | Error::Io(_) => Status::unavailable(error.to_string()),
    }
}

fn decode<T: prost::Message + Default>(bytes: &[u8]) -> Result<T, Status> {
    T::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))
}
