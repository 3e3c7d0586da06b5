//! What a manager knows beside the cluster state. The others learn it when they poll its status.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use cluster_state::State;
use monitoring::clock_jumps::ClockJumps;
use monitoring::clock_offsets::ClockOffsets;
use monitoring::observed;
use raft_store::ReplicatedStore;
use types::NodeId;
use wire::swarm::v1 as pb;

use crate::history::storage::Storage;
use crate::services::scaling::Scaling;

/// The most routes that one status response reports.
const ROUTES_MAX: usize = 100;

/// The state of a manager's ports for users.
#[derive(Debug, Clone, Default)]
pub struct UserPorts {
    /// The addresses that it listens on.
    pub open: Vec<SocketAddr>,
    /// The address of the cluster's setting, and why the manager cannot listen on it.
    pub failed: Option<(SocketAddr, String)>,
}

/// The clocks of the nodes, which the dispatcher learns from their heartbeats.
#[derive(Clone, Default)]
pub(crate) struct NodeClocks(Arc<Mutex<ClockOffsets>>);

impl NodeClocks {
    pub(crate) fn offsets(&self) -> MutexGuard<'_, ClockOffsets> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The observations of one manager.
pub struct Observations {
    store: Arc<ReplicatedStore>,
    scaling: Arc<Scaling>,
    history: OnceLock<Arc<Storage>>,
    node_id: NodeId,
    started: Instant,
    clock_jumps: Mutex<ClockJumps>,
    node_clocks: NodeClocks,
    user_ports: Mutex<UserPorts>,
}

impl Observations {
    pub(crate) fn new(
        store: Arc<ReplicatedStore>,
        scaling: Arc<Scaling>,
        node_clocks: NodeClocks,
        node_id: NodeId,
    ) -> Self {
        Self {
            store,
            scaling,
            history: OnceLock::new(),
            node_id,
            started: Instant::now(),
            clock_jumps: Mutex::default(),
            node_clocks,
            user_ports: Mutex::default(),
        }
    }

    fn user_ports(&self) -> MutexGuard<'_, UserPorts> {
        self.user_ports.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the seconds by which the system time has recently jumped, if it has.
    pub(crate) fn check_clock(&self) -> Option<i64> {
        let mut jumps = self.clock_jumps.lock().unwrap_or_else(PoisonError::into_inner);
        jumps.check(raft_store::clock::now(), self.started.elapsed());
        jumps.recent()
    }

    /// Records the state of the ports for users.
    pub fn set_user_ports(&self, ports: UserPorts) {
        *self.user_ports() = ports;
    }

    /// Includes the problems of the kept logs from now on.
    pub(crate) fn watch_history(&self, storage: Arc<Storage>) {
        self.history.get_or_init(|| storage);
    }

    pub(crate) fn user_addresses(&self) -> Vec<String> {
        let ports = self.user_ports();
        ports.open.iter().map(ToString::to_string).collect()
    }

    /// Returns the clocks that are off, which only the leader knows.
    fn clock_offsets(&self, state: &State) -> Vec<pb::Problem> {
        self.node_clocks.offsets().problems(state, self.node_id)
    }

    pub(crate) fn problems(&self) -> Vec<pb::Problem> {
        let state = self.store.state();
        let failed = self.user_ports().failed.clone();
        let port = failed.map(|(addr, why)| observed::user_port(&state, self.node_id, addr, &why));
        let clock = self.check_clock().map(|secs| observed::clock_jump(&state, self.node_id, secs));

        // A former leader still has the statistics of its leadership.
        let is_leader = self.store.leadership().is_some();
        let failing = if is_leader { self.scaling.failing_routes() } else { Vec::new() };
        let offsets = if is_leader { self.clock_offsets(&state) } else { Vec::new() };
        let routes = failing.iter().filter_map(|route| observed::route(&state, route));
        let history = self.history.get().map(|storage| storage.problems(&state, self.node_id));
        port.into_iter()
            .chain(clock)
            .chain(offsets)
            .chain(history.unwrap_or_default())
            .chain(routes.take(ROUTES_MAX))
            .collect()
    }
}
