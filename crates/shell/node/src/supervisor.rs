//! The supervisor, which reconciles the node's role, certificate and saved state with the cluster.
//!
//! [`Supervisor::run`] waits for an [`Event`], and then compares the node with the latest session
//! message. A role change takes effect through the certificate:
//!
//! ```text
//! the node's record has a new role ─> renew the certificate ─> start or stop the manager
//! ```
//!
//! A failed reconciliation is repeated, so each of its steps is idempotent. The node exits only if
//! it was removed, is a duplicate, or its agent or manager has failed. See
//! `design/architecture.md`.

mod address_change;
mod expiry;
mod removal;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use agent::{Agent, AgentState, SessionFacts};
use disk_storage::StateDir;
use manager::{ExitReason, Manager, ManagerConfig, Origin};
use pki::RootBundle;
use pki::files::NodeCredentials;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use transport::{Credentials, Dialer};
use types::NodeRole;
use types::node::{IssuanceState, TlsInfo};

use crate::addresses::Addresses;
use crate::config::NodeConfig;
use crate::connect;
use crate::discovery::{DiscoveredManager, Discovery};
use crate::encryption_at_rest::EncryptionReconciler;
use crate::error::NodeError;
use crate::handle::{LocalManager, RunningManager};
use crate::identity::clock_skew::ClockJump;
use crate::identity::renewal::Renewal;
use crate::identity::{bootstrap, clock_skew, enroll, files};
use crate::images::copier::ImageCopier;
use crate::images::resolve::Images;
use crate::observability::doctor::Doctor;
use crate::recovery::repair;
use crate::saved_state::SavedState;
use crate::serve::{self, ServerHandle};

/// The delay before a retry.
const RETRY: Duration = Duration::from_secs(1);

/// The manager's share of the ten seconds that the process has for shutting down.
const MANAGER_STOP_TIMEOUT: Duration = Duration::from_secs(4);

/// How long a removed node waits for its tasks to stop. Most need seconds, but the executor may
/// hang.
const TASK_STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// A manager with its servers.
struct ManagerAndServer {
    manager: Manager,
    port: ServerHandle,
}

/// The supervisor's state.
pub(crate) struct Supervisor {
    pub(crate) dir: StateDir,
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) addresses: Addresses,
    pub(crate) saved: SavedState,
    managing: Option<ManagerAndServer>,
    control: Option<ServerHandle>,
    /// Shutdowns of servers and managers. As tasks, they finish even if their waiter is cancelled.
    stopping: JoinSet<()>,
    renewal: Renewal,
    /// Whether the last reconciliation failed.
    needs_retry: bool,
    /// Whether the last attempt to save the node's state succeeded.
    is_saved: bool,
    store_tx: watch::Sender<Option<Arc<manager::ReplicatedStore>>>,
    running_manager_tx: watch::Sender<Option<RunningManager>>,
    /// The managers' addresses, for the error messages of a worker's control socket.
    managers_tx: watch::Sender<Vec<String>>,
    stored_tls: watch::Sender<Option<TlsInfo>>,
    clock: clock_skew::JumpDetector,
    discovery: Discovery,
    /// Whether the machine had the advertised address at the last check.
    has_address: bool,
    leaderless_checks: address_change::LeaderlessChecks,
    /// The time of the next clock and address check.
    check_at: Instant,
    /// The time of the next reconciliation retry.
    retry_at: Instant,
}

/// What woke the supervisor.
enum Event {
    FactsChanged,
    RenewalDue,
    AgentEnded,
    Removed,
    Duplicate(String),
    ManagerEnded(ExitReason),
    Retry,
    CheckDue,
    ManagerDiscovered(DiscoveredManager),
    DiscoveryDue,
    Stop,
}

impl Supervisor {
    /// Creates a supervisor. It does not start a manager yet.
    pub(crate) fn new(
        dir: StateDir,
        config: Arc<NodeConfig>,
        credentials: Arc<Credentials>,
        addresses: Addresses,
        saved: SavedState,
    ) -> Self {
        address_change::restore_detours(&saved, credentials.detours());

        Self {
            renewal: Renewal::plan(&credentials.identity()),
            discovery: Discovery::new(),
            has_address: !addresses.is_foreign(),
            leaderless_checks: address_change::LeaderlessChecks::default(),
            check_at: Instant::now() + clock_skew::POLL_INTERVAL,
            retry_at: Instant::now() + RETRY,
            managers_tx: watch::Sender::new(saved.peers().map(|peer| peer.addr).collect()),
            dir,
            config,
            credentials,
            addresses,
            saved,
            managing: None,
            control: None,
            stopping: JoinSet::new(),
            needs_retry: false,
            is_saved: true,
            store_tx: watch::Sender::new(None),
            running_manager_tx: watch::Sender::new(None),
            stored_tls: watch::Sender::new(None),
            clock: clock_skew::JumpDetector::start(),
        }
    }

    /// Watches the local manager's store, which is `None` while no manager runs.
    pub(crate) fn store_watch(&self) -> watch::Receiver<Option<Arc<manager::ReplicatedStore>>> {
        self.store_tx.subscribe()
    }

    /// Returns the service for `swarmctl doctor`, which every role provides.
    pub(crate) fn doctor(&self) -> Doctor {
        let advertised = if self.saved.data_path_addr.is_none() {
            crate::data_path::advertised(&self.addresses)
        } else {
            None
        };
        Doctor {
            advertised,
            config: self.config.clone(),
            credentials: self.credentials.clone(),
            store: self.store_watch(),
            managers: self.managers_tx.subscribe(),
        }
    }

    /// Watches the local manager, which is `None` while none runs.
    pub(crate) fn running_manager(&self) -> watch::Receiver<Option<RunningManager>> {
        self.running_manager_tx.subscribe()
    }

    /// Watches the root and issuer that are on disk. The node reports these instead of the ones in
    /// use, so that a root rotation does not advance on credentials that a restart would lose.
    pub(crate) fn stored_tls(&self) -> watch::Receiver<Option<TlsInfo>> {
        self.stored_tls.subscribe()
    }

    /// Runs until `stop` is cancelled or the node fails.
    ///
    /// # Errors
    /// Returns the error that stopped the node.
    pub(crate) async fn run(
        mut self,
        agent: Agent,
        stop: CancellationToken,
    ) -> Result<(), NodeError> {
        let mut facts = agent.facts();
        let mut state = agent.state();

        let result = loop {
            match self.next_event(&mut facts, &mut state, &stop).await {
                Event::Stop => break Ok(()),
                Event::Removed => break Err(self.stop_tasks_after_removal(&agent, &stop).await),
                Event::Duplicate(message) => break Err(NodeError::Duplicate(message)),
                Event::AgentEnded => {
                    break Err(NodeError::Agent("it ended by itself".to_owned()));
                }
                Event::ManagerEnded(ExitReason::Failed(failure)) => break Err(failure.into()),
                Event::ManagerEnded(ExitReason::Stopped) => self.stop_manager().await,
                Event::ManagerEnded(ExitReason::Removed) => {
                    self.stop_manager().await;
                    if let Err(error) = self.dir.retire_raft() {
                        break Err(error.into());
                    }
                }
                Event::ManagerDiscovered(DiscoveredManager { node_id, addr }) => {
                    if let Some(managing) = &self.managing {
                        managing.manager.update_peer_addresses([(&node_id, &addr)].into_iter());
                    }
                    continue;
                }
                Event::DiscoveryDue => {
                    self.discover_managers();
                    continue;
                }
                Event::CheckDue => {
                    self.check_at = Instant::now() + clock_skew::POLL_INTERVAL;
                    if !self.is_saved {
                        self.save();
                    }
                    self.save_detours();

                    let other_root = self.manager_with_other_root(&state.borrow());
                    if let Some(addr) = other_root {
                        let own = self.credentials.current();
                        if Box::pin(removal::is_confirmed_by(&addr, own.node())).await {
                            break Err(self.stop_tasks_after_removal(&agent, &stop).await);
                        }
                    }

                    self.check_clock().await;
                    let has_moved = self.update_address().await;
                    if !has_moved {
                        continue;
                    }
                }
                Event::RenewalDue | Event::FactsChanged | Event::Retry => {}
            }

            let newest = facts.borrow().clone();
            // Unresponsive managers must not delay the shutdown.
            let reconciled = tokio::select! {
                reconciled = self.reconcile(newest.as_ref(), &agent) => reconciled,
                () = stop.cancelled() => break Ok(()),
            };
            self.needs_retry = reconciled.is_err();
            self.retry_at = Instant::now() + RETRY;
            if let Err(error) = reconciled {
                tracing::warn!(%error, "the node does not match what the cluster says yet");
            }
        };

        agent.stop().await;
        self.stop_manager().await;
        self.stop_control().await;
        result
    }

    /// Stops the tasks of a removed node, since the cluster now runs them elsewhere.
    async fn stop_tasks_after_removal(&self, agent: &Agent, stop: &CancellationToken) -> NodeError {
        tracing::warn!("this node was removed from its cluster; its tasks are stopped");
        let tasks_left = tokio::select! {
            left = agent.remove_all_tasks(TASK_STOP_TIMEOUT) => left,
            () = stop.cancelled() => agent.remove_all_tasks(Duration::ZERO).await,
        };
        NodeError::Removed { tasks_left }
    }

    /// Logs jumps of the wall clock and any resulting skew. Timers are unaffected, but the
    /// certificates that this manager signs use that clock.
    async fn check_clock(&mut self) {
        let Some(ClockJump { expected, found }) = self.clock.detect() else {
            return;
        };
        let expected = clock_skew::format_time(expected);
        let found = clock_skew::format_time(found);
        tracing::warn!("the clock of this machine was turned from {expected} to {found}");

        self.renewal.clock_jumped(&self.credentials.identity());
        if self.managing.is_some()
            && let Err(error) = clock_skew::check_manager(self.other_managers()).await
        {
            tracing::error!(%error, "certificates that this manager signs may be refused");
        }
    }

    async fn next_event(
        &mut self,
        facts: &mut watch::Receiver<Option<SessionFacts>>,
        state: &mut watch::Receiver<AgentState>,
        stop: &CancellationToken,
    ) -> Event {
        let ended = async {
            match &self.managing {
                Some(managing) => managing.manager.ended().await,
                None => std::future::pending().await,
            }
        };
        let renew_at = self.renewal.due_at(self.wants_certificate(facts.borrow().as_ref()));
        let needs_retry = self.needs_retry;
        let has_role_mismatch =
            self.wants_manager(facts.borrow().as_ref()) != self.managing.is_some();

        tokio::select! {
            () = stop.cancelled() => Event::Stop,
            ended = ended => Event::ManagerEnded(ended),
            rejected = wait_for_rejection(state) => rejected,
            found = self.discovery.next(), if self.managing.is_some() => {
                found.map_or(Event::DiscoveryDue, Event::ManagerDiscovered)
            }
            changed = facts.changed() => match changed {
                Ok(()) => Event::FactsChanged,
                Err(_) => Event::AgentEnded,
            },
            // After a failed reconciliation, an overdue renewal must not cause a busy loop.
            () = sleep_until(renew_at), if !needs_retry => Event::RenewalDue,
            () = sleep_until(self.check_at) => Event::CheckDue,
            () = sleep_until(self.retry_at), if needs_retry || has_role_mismatch => Event::Retry,
        }
    }

    fn role(&self) -> NodeRole {
        self.credentials.identity().role
    }

    /// Returns whether a manager should run: the certificate has that role, and the node is not
    /// demoted.
    fn wants_manager(&self, facts: Option<&SessionFacts>) -> bool {
        let demoted = facts.is_some_and(|facts| facts.node.spec.desired_role == NodeRole::Worker);
        self.role() == NodeRole::Manager && !demoted
    }

    /// Reconciles the role, the trusted roots and the saved state with the session.
    async fn reconcile(
        &mut self,
        facts: Option<&SessionFacts>,
        agent: &Agent,
    ) -> Result<(), NodeError> {
        if let Some(facts) = facts {
            // A session proves that the cluster state exists, including the root key.
            manager::blocking(|| bootstrap::finish(&self.dir))?;
            self.save_managers(facts);
            self.save_detours();
            if let Some(managing) = &self.managing {
                managing.manager.update_peer_addresses(self.saved.managers.iter());
            }
            self.update_roots(facts, agent)?;
        }

        if self.renewal.is_due(self.wants_certificate(facts)) {
            self.renew(agent).await;
        }

        // Finish an interrupted demotion. The certificate alone is not enough to decide, because a
        // manager with an outdated certificate still needs its log.
        let is_worker = facts.is_some_and(|facts| facts.node.role == NodeRole::Worker);
        if is_worker && self.role() == NodeRole::Worker && self.managing.is_none() {
            files::remove_logs(&self.dir)?;
        }

        if self.managing.is_some() {
            if self.role() == NodeRole::Worker {
                self.stop_manager().await;
                files::remove_logs(&self.dir)?;
                self.serve_worker_control().await?;
            }
        } else if self.wants_manager(facts) {
            self.start_manager(None, None).await?;
        } else if self.control.is_none() {
            self.serve_worker_control().await?;
        }
        Ok(())
    }

    /// Returns whether the cluster requests a new certificate, or the current one is invalid.
    fn wants_certificate(&self, facts: Option<&SessionFacts>) -> bool {
        let is_requested = |facts: &SessionFacts| {
            facts.node.certificate.state == IssuanceState::Rotate || facts.node.role != self.role()
        };
        facts.is_some_and(is_requested) || self.has_invalid_certificate()
    }

    /// Saves the credentials and the node's state if they have changed. A failure, such as a full
    /// disk, does not stop the node, and is retried periodically.
    fn save(&mut self) {
        let current = self.credentials.current();
        let node = current.node();
        let credentials_stored = manager::blocking(|| files::store(&self.dir, node));
        if credentials_stored.is_ok() {
            self.stored_tls.send_replace(node.chain.tls_info(&node.roots).ok());
        }

        let stored = credentials_stored.and(manager::blocking(|| self.saved.store(&self.dir)));
        let was_saved = std::mem::replace(&mut self.is_saved, stored.is_ok());
        if let Err(error) = stored
            && was_saved
        {
            tracing::warn!(%error, "this node cannot save its state; continuing and retrying");
        }
    }

    fn save_managers(&mut self, facts: &SessionFacts) {
        let managers: BTreeMap<_, _> = facts
            .managers
            .iter()
            .filter_map(|(peer, _)| Some((peer.node?.to_string(), peer.addr.clone())))
            .collect();

        if managers != self.saved.managers && !managers.is_empty() {
            self.managers_tx.send_replace(managers.values().cloned().collect());
            self.saved.managers = managers;
            // Save both at once: the new addresses may be useless without the detours.
            self.update_detours();
            self.save();
        }
    }

    /// Trusts and saves the root certificates of the session, unless they are older than the
    /// node's.
    fn update_roots(&mut self, facts: &SessionFacts, agent: &Agent) -> Result<(), NodeError> {
        let current = self.credentials.current();
        let NodeCredentials { roots, chain, .. } = current.node();
        if facts.root_ca.is_empty() || roots.pem() == facts.root_ca {
            return Ok(());
        }
        let is_stale = |offered| pki::rotation::is_older_root(chain, roots, &offered);
        if RootBundle::parse(&facts.root_ca).is_ok_and(is_stale) {
            return Ok(());
        }

        self.credentials.replace_roots(&facts.root_ca)?;
        self.save();
        tracing::info!("this node trusts the cluster's new root");
        // Reconnect, because the node reports its trusted root when it opens a session.
        agent.reconnect();
        Ok(())
    }

    /// Returns the other managers' addresses: new ones from the command line, then the saved ones.
    fn other_managers(&self) -> Vec<String> {
        let known = self.saved.others(self.credentials.identity().node_id);
        let mut given = self.config.managers.clone();
        given.retain(|addr| *addr != self.addresses.advertise && !known.contains(addr));
        [given, known].concat()
    }

    /// Returns the managers to request a certificate from, in order.
    ///
    /// The local manager comes first, or last while it knows no leader. It is dialed at its listen
    /// address, because its advertise address may be unreachable from here and it may be the only
    /// one.
    fn issuers(&self) -> Vec<String> {
        let mut issuers = self.other_managers();
        if let Some(managing) = &self.managing {
            let knows_leader = *managing.manager.leader().borrow() != transport::Leader::Unknown;
            let index = if knows_leader { 0 } else { issuers.len() };
            issuers.insert(index, connect::reachable(self.addresses.listen).to_string());
        }
        issuers
    }

    async fn renew(&mut self, agent: &Agent) {
        match self.try_renew().await {
            Ok(()) => {
                self.save();
                self.plan_renewal();
                tracing::info!(role = self.role().name(), "certificate renewed");
                agent.reconnect();
            }
            Err(error) => {
                let pause = self.renewal.failed(&self.credentials.identity());
                tracing::warn!(%error, ?pause, "the certificate could not be renewed");
            }
        }
    }

    async fn try_renew(&self) -> Result<(), NodeError> {
        let node = if self.has_invalid_certificate() {
            Box::pin(self.replace_invalid_certificate()).await?
        } else {
            self.next_certificate().await?
        };

        if node.identity.role == NodeRole::Worker {
            files::remove_retired_logs(&self.dir)?;
        }
        Ok(self.credentials.replace(node)?)
    }

    async fn next_certificate(&self) -> Result<NodeCredentials, NodeError> {
        let dialer = Dialer::member(self.credentials.clone());
        let roots = self.credentials.current().node().roots.clone();

        let mut last_error = NodeError::NotRenewed {
            addr: "any manager".to_owned(),
            why: "none is known".to_owned(),
        };
        for manager in self.issuers() {
            match enroll::renew(&dialer, &manager, &roots).await {
                Ok(node) => return Ok(node),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn plan_renewal(&mut self) {
        self.renewal = Renewal::plan(&self.credentials.identity());
    }

    /// Starts the manager and its servers. By default, `origin` is derived from the state
    /// directory.
    ///
    /// The port is bound first, so that a conflict starts nothing and early connections wait
    /// instead of being refused.
    pub(crate) async fn start_manager(
        &mut self,
        origin: Option<Origin>,
        port: Option<TcpListener>,
    ) -> Result<(), NodeError> {
        let port = match port {
            Some(port) => port,
            None => self.addresses.bind()?,
        };

        let identity = self.credentials.identity();
        let raft_dir = self.dir.raft();
        repair::rebuild_member_file(&self.dir, identity.node_id)?;
        let origin = match origin {
            Some(origin) => origin,
            None => self.origin()?,
        };

        let mut manager = Manager::start(ManagerConfig {
            node_id: identity.node_id,
            cluster_id: identity.cluster_id,
            advertise_addr: self.addresses.advertise.clone(),
            credentials: self.credentials.clone(),
            raft_dir,
            image_dir: files::image_dir(&self.dir),
            key_store: self.dir.key_store().clone(),
            origin,
            root_pem: self.credentials.current().node().roots.pem().to_vec(),
            environment: manager::Environment::default(),
        })
        .await?;
        manager.spawn(EncryptionReconciler::new(self.dir.key_store().clone(), &manager).run());
        manager.spawn(ImageCopier::new(&manager, self.config.executor.clone()).run());
        let executor = self.config.executor.clone();
        manager.spawn(crate::images::newer::check(
            manager.alerts(),
            manager.store().clone(),
            executor,
        ));
        let images = Images::new(&self.config.executor);
        let local = LocalManager::new(&manager, self.credentials.clone(), images);
        let sources = crate::git_sources::run(&manager, local, self.dir.root().join("git"));
        manager.spawn(sources);

        let port = match serve::manager(&manager, self.credentials.clone(), port) {
            Ok(port) => port,
            Err(error) => {
                manager.stop(MANAGER_STOP_TIMEOUT).await;
                return Err(error);
            }
        };

        // Store the manager before the next await, so that a cancelled start can still stop it.
        self.managing = Some(ManagerAndServer { manager, port });
        if let Err(error) = self.serve_control().await {
            self.stop_manager().await;
            return Err(error);
        }

        tracing::info!(addr = %self.addresses.advertise, "this node is a manager");
        Ok(())
    }

    /// Exposes the manager on the control socket and within this process.
    async fn serve_control(&mut self) -> Result<(), NodeError> {
        self.stop_control().await;
        let Some(ManagerAndServer { manager, .. }) = &self.managing else {
            return Ok(());
        };

        let path = &self.config.control_socket;
        let images = Images::new(&self.config.executor);
        let credentials = self.credentials.clone();
        let key_store = self.dir.key_store().clone();
        let control = serve::control(manager, credentials, path, images, key_store, self.doctor());
        self.control = Some(control.await?);

        self.store_tx.send_replace(Some(manager.store().clone()));
        self.running_manager_tx.send_replace(Some(RunningManager {
            leader: manager.leader(),
            voter_progress: manager.voter_progress(),
            other_root: self.discovery.other_root(),
            local: LocalManager::new(
                manager,
                self.credentials.clone(),
                Images::new(&self.config.executor),
            ),
        }));
        Ok(())
    }

    /// Derives the log's origin from the state directory. If `init` never reached a session, the
    /// cluster's creation is repeated. That is safe, because no other node has joined yet.
    fn origin(&self) -> Result<Origin, NodeError> {
        let current = self.credentials.current();
        let saved = &self.saved;
        let seed =
            bootstrap::unfinished_seed(&self.dir, current.node(), self.config.availability, saved)?;
        let is_member = manager::offline::member_of(&self.dir.raft()).is_some();
        if seed.is_some() || is_member {
            return Ok(Origin::Resume(seed));
        }

        let others = self.other_managers();
        if others.is_empty() {
            return Err(NodeError::LostLog { dir: self.dir.raft().display().to_string() });
        }
        Ok(Origin::Join(others))
    }

    /// Starts the components for the certificate's role, before there is a session. If a manager
    /// fails to join, it is retried later, unless the node has been demoted.
    ///
    /// # Errors
    /// If the manager cannot start.
    pub(crate) async fn begin(
        &mut self,
        origin: Option<Origin>,
        port: Option<TcpListener>,
    ) -> Result<(), NodeError> {
        self.save();
        if self.role() == NodeRole::Worker {
            return self.serve_worker_control().await;
        }

        match self.start_manager(origin, port).await {
            // The node was demoted while it was down, or its peers are unavailable. The agent's
            // session will report the node's role, and the join is retried if needed.
            Err(NodeError::Manager(manager::StartError::Join(why))) => {
                tracing::warn!(why, "the managers did not let this node's in; it asks again");
                Ok(())
            }
            Err(NodeError::Manager(error @ manager::StartError::Superseded(_))) => {
                Err(NodeError::Superseded(error))
            }
            started => started.map_err(|error| {
                let has_peers = !self.other_managers().is_empty();
                repair::with_remedy(error, &self.dir, has_peers)
            }),
        }
    }

    pub(crate) async fn stop_manager(&mut self) {
        if let Some(ManagerAndServer { manager, port }) = self.managing.take() {
            self.store_tx.send_replace(None);
            self.running_manager_tx.send_replace(None);
            self.stopping.spawn(async {
                manager.stop(MANAGER_STOP_TIMEOUT).await;
                port.stop().await;
            });
            self.await_stopping().await;
            self.stop_control().await;
            tracing::info!("the manager of this node has stopped");
        }
    }

    pub(crate) async fn stop_control(&mut self) {
        if let Some(control) = self.control.take() {
            self.stopping.spawn(control.stop());
        }
        self.await_stopping().await;
    }

    /// Waits until all stopping components have released their ports and locks.
    async fn await_stopping(&mut self) {
        while self.stopping.join_next().await.is_some() {}
    }

    async fn serve_worker_control(&mut self) -> Result<(), NodeError> {
        self.stop_control().await;
        let managers = self.managers_tx.subscribe();
        let routes = serve::doctor_routes(self.doctor());
        let control = serve::worker_control(&self.config.control_socket, managers, routes);
        self.control = Some(control.await?);
        Ok(())
    }
}

/// Waits until a manager reports that this node was removed or is a duplicate.
async fn wait_for_rejection(state: &mut watch::Receiver<AgentState>) -> Event {
    loop {
        if let AgentState::Connecting { last: Some(why) } = &*state.borrow_and_update() {
            if why.is_node_removed() {
                return Event::Removed;
            }
            if let Some(message) = why.duplicate_node_message() {
                return Event::Duplicate(message.to_owned());
            }
        }
        if state.changed().await.is_err() {
            return Event::AgentEnded;
        }
    }
}
