//! The cluster under test: setup, queries, and injecting and healing faults.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use integration::{Binaries, Cluster, Faketime, Rig, Role};
use rpc::v1::cluster_client::ClusterClient;
use tokio::runtime::Runtime;
use tokio::time::timeout;
use wire::api;
use wire::swarm::v1::StatusRequest;

use crate::api_client::ApiClient;
use crate::disk::SmallDisk;
use crate::faults::{Capabilities, Fault, Target};
use crate::rng::Rng;
use crate::workload::{ConnectFuture, Endpoints};
use crate::{Hosting, history::History};

/// The timeout of a request to a node during a fault.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of kills in a restart storm.
const STORM_DEATHS: usize = 3;
/// The time between those kills: long enough to open the log, but not to become ready.
const STORM_PERIOD: Duration = Duration::from_millis(250);
/// How often a slow process is suspended. The total time spans several elections.
const SLOW_TURNS: usize = 40;
/// The length of each suspension, which is too short to trigger failure detection.
const SLOW_STOPPED: Duration = Duration::from_millis(90);
/// How long the process runs between suspensions.
const SLOW_AT_WORK: Duration = Duration::from_millis(10);

/// A cluster and the resources that it needs.
pub(crate) struct Testbed {
    /// Dropped before the cluster, whose directory cannot be removed while it contains a mount.
    disk: Option<SmallDisk>,
    pub(crate) cluster: Cluster,
    pub(crate) capabilities: Capabilities,
    runtime: Runtime,
    /// Nodes that are expected to run.
    running: Vec<bool>,
}

/// Control sockets of managers.
pub(crate) struct Sockets {
    paths: Vec<PathBuf>,
    mark: String,
}

impl Endpoints for Sockets {
    fn count(&self) -> usize {
        self.paths.len()
    }

    fn open(&self, via: usize) -> ConnectFuture<'_> {
        Box::pin(ApiClient::connect(&self.paths[via], &self.mark))
    }
}

/// The action that heals a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repair {
    Start(usize),
    PowerOn(usize),
    StartAll,
    GoOn(usize),
    FreeDisk,
    SetClock(usize),
    Demote(usize),
    HealLinks,
}

// === impl Testbed: setup ===

impl Testbed {
    /// Creates a cluster of a random size.
    pub(crate) fn form(ground: Hosting, binaries: Binaries, rng: &mut Rng) -> anyhow::Result<Self> {
        let managers = [3, 3, 5][rng.index(3)];
        let workers = 2;
        let on_hosts = ground == Hosting::Hosts;
        // Mount first, because hosts see only the mounts that exist when they are created.
        let disk = if SmallDisk::is_possible() { Some(SmallDisk::mount()?) } else { None };
        let cluster = if on_hosts {
            let rig = Rig::up_bare(managers + workers)?;
            Cluster::on_rig_with(rig, binaries, "process")?
        } else {
            Cluster::loopback_with(binaries, "process")?
        };
        let clocks = Faketime::find();
        let small_disk = disk.is_some().then(|| rng.index(managers));
        let mut testbed = Self {
            cluster,
            capabilities: Capabilities {
                managers,
                workers,
                has_links: on_hosts,
                has_clocks: clocks.is_some(),
                small_disk,
            },
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .enable_all()
                .build()?,
            disk,
            running: vec![true; managers + workers],
        };
        testbed.start_all(managers, workers, clocks.as_ref())?;
        Ok(testbed)
    }

    fn start_all(
        &mut self,
        managers: usize,
        workers: usize,
        clocks: Option<&Faketime>,
    ) -> anyhow::Result<()> {
        let mut token = (String::new(), String::new());
        for number in 0..managers + workers {
            let node = self.cluster.add(&[]);
            if let Some(disk) = &self.disk
                && self.capabilities.small_disk == Some(node)
            {
                self.cluster.node_mut(node).state_dir = disk.dir().join("state");
            }
            if let Some(clocks) = clocks {
                clocks.set(&mut self.cluster, node, "+0")?;
            }
            if number == 0 {
                self.cluster.start(node, &["init"])?;
                self.cluster.ready(node)?;
                token.0 = self.cluster.token(0, Role::Manager)?;
                token.1 = self.cluster.token(0, Role::Worker)?;
                continue;
            }
            let token = if number < managers { &token.0 } else { &token.1 };
            let seed = self.cluster.node(0).endpoint();
            self.cluster.start(node, &["join", "--token", token, &seed])?;
            self.cluster.ready(node)?;
        }
        self.cluster.wait_voters(0, managers)
    }

    /// Returns the marker that identifies the processes of this cluster's tasks.
    pub(crate) fn mark(&self) -> String {
        self.cluster.dir().display().to_string()
    }

    /// The managers' control sockets.
    pub(crate) fn sockets(&self) -> Sockets {
        let managers = 0..self.capabilities.managers;
        Sockets {
            paths: managers.map(|m| self.cluster.node(m).socket.clone()).collect(),
            mark: self.mark(),
        }
    }

    /// The runtime of the clients.
    pub(crate) fn runtime(&self) -> &Runtime {
        &self.runtime
    }
}

// === impl Testbed: queries ===

impl Testbed {
    /// Returns the leader according to the first manager that knows one.
    pub(crate) fn leader(&self) -> Option<usize> {
        (0..self.capabilities.managers).find_map(|manager| self.leader_by(manager))
    }

    /// Returns the leader according to the given manager.
    pub(crate) fn leader_by(&self, manager: usize) -> Option<usize> {
        let asked = async {
            let channel = self.cluster.node(manager).local_channel().await?;
            let mut client = ClusterClient::new(channel);
            let status = client.status(StatusRequest {}).await?.into_inner();
            let leads = |m: &&wire::swarm::v1::Member| m.node_id == status.leader_node_id;
            let leader = status.members.iter().find(leads).context("nobody leads")?;
            self.cluster.index_of(&leader.hostname)
        };
        let answer = self.runtime.block_on(async { timeout(REQUEST_TIMEOUT, asked).await });
        answer.ok()?.ok()
    }

    /// Returns a message with the log tail of each node that exited unexpectedly.
    pub(crate) fn unexpected_exits(&mut self) -> Vec<String> {
        let mut found = Vec::new();
        for node in 0..self.running.len() {
            if !self.running[node] {
                continue;
            }
            if let Some(status) = self.cluster.has_ended(node) {
                let shown = self.cluster.node(node);
                let log = shown.log_tail(20);
                found.push(format!("{} ended by itself ({status}):\n{log}", shown.name));
                self.running[node] = false;
            }
        }
        found
    }
}

// === impl Testbed: faults ===

impl Testbed {
    /// Resolves a target to a node.
    fn find(&self, target: Target) -> usize {
        match target {
            Target::Node(node) => node,
            Target::Leader => self.leader().unwrap_or(0),
        }
    }

    /// Injects a fault. Returns the actions that heal it, or none if it is not applicable now.
    pub(crate) fn apply(&mut self, fault: Fault, history: &History) -> anyhow::Result<Vec<Repair>> {
        history.event(fault.to_string());
        let repairs = match fault {
            Fault::Kill(target) => self.end(target, Repair::Start, Cluster::kill)?,
            Fault::Stop(target) => {
                self.end(target, Repair::Start, |cluster, node| cluster.stop(node).map(drop))?
            }
            Fault::CutPower(target) => self.end(target, Repair::PowerOn, Cluster::cut_power)?,
            Fault::RestartStorm(target) => self.storm(target)?,
            Fault::KillAll => {
                for node in 0..self.running.len() {
                    self.end(Target::Node(node), Repair::Start, Cluster::kill)?;
                }
                vec![Repair::StartAll]
            }
            Fault::Pause(target) => {
                let node = self.find(target);
                if !self.running[node] {
                    return Ok(Vec::new());
                }
                self.cluster.freeze(node, true)?;
                vec![Repair::GoOn(node)]
            }
            Fault::FillDisk(_) => {
                self.disk.as_ref().context("there is no small disk")?.fill()?;
                vec![Repair::FreeDisk]
            }
            Fault::SkewClock(target, secs) => {
                let node = self.find(target);
                self.cluster.set_clock_offset(node, &format!("{secs:+}"))?;
                vec![Repair::SetClock(node)]
            }
            Fault::Slow(target) => self.slow(target)?,
            Fault::Promote(node) => {
                self.set_role(node, api::NodeRole::Manager, history);
                vec![Repair::Demote(node)]
            }
            Fault::Isolate(target) => {
                self.cluster.rig()?.isolate(self.find(target) + 1)?;
                vec![Repair::HealLinks]
            }
            Fault::Cut(a, b) => {
                self.cluster.rig()?.cut(a + 1, b + 1)?;
                vec![Repair::HealLinks]
            }
            Fault::CutOneWay(a, b) => {
                self.cluster.rig()?.cut_one_way(a + 1, b + 1)?;
                vec![Repair::HealLinks]
            }
            Fault::Lose(target, percent) => {
                self.lose(self.find(target), percent)?;
                vec![Repair::HealLinks]
            }
            Fault::Delay(target, ms) => {
                let rig = self.cluster.rig()?;
                rig.delay(self.find(target) + 1, ms, ms / 2)?;
                vec![Repair::HealLinks]
            }
        };
        Ok(repairs)
    }

    /// Terminates a process if it is running.
    fn end(
        &mut self,
        target: Target,
        repair: fn(usize) -> Repair,
        how: impl Fn(&mut Cluster, usize) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Repair>> {
        let node = self.find(target);
        if !self.running[node] {
            return Ok(Vec::new());
        }
        // A suspended process cannot stop gracefully.
        self.cluster.freeze(node, false)?;
        self.running[node] = false;
        how(&mut self.cluster, node)?;
        Ok(vec![repair(node)])
    }

    fn storm(&mut self, target: Target) -> anyhow::Result<Vec<Repair>> {
        let node = self.find(target);
        for death in 0..STORM_DEATHS {
            if self.end(Target::Node(node), Repair::Start, Cluster::kill)?.is_empty() {
                return Ok(Vec::new());
            }
            if death + 1 < STORM_DEATHS {
                self.start(node)?;
                crate::pause_for(STORM_PERIOD);
            }
        }
        Ok(vec![Repair::Start(node)])
    }

    /// Throttles a process to a tenth of its time for a while.
    fn slow(&mut self, target: Target) -> anyhow::Result<Vec<Repair>> {
        let node = self.find(target);
        if !self.running[node] {
            return Ok(Vec::new());
        }
        for _ in 0..SLOW_TURNS {
            self.cluster.freeze(node, true)?;
            crate::pause_for(SLOW_STOPPED);
            self.cluster.freeze(node, false)?;
            crate::pause_for(SLOW_AT_WORK);
        }
        Ok(vec![Repair::GoOn(node)])
    }

    fn lose(&self, node: usize, percent: u64) -> anyhow::Result<()> {
        let rig = self.cluster.rig()?;
        for other in (0..self.running.len()).filter(|other| *other != node) {
            rig.drop_packets(node + 1, other + 1, percent)?;
            rig.drop_packets(other + 1, node + 1, percent)?;
        }
        Ok(())
    }

    /// Starts a process without waiting for it to be ready, which may require other nodes.
    fn start(&mut self, node: usize) -> anyhow::Result<()> {
        if self.running[node] {
            return Ok(());
        }
        self.cluster.start(node, &["run"])?;
        self.running[node] = true;
        Ok(())
    }

    /// Undoes a fault.
    pub(crate) fn undo(&mut self, repair: Repair, history: &History) -> anyhow::Result<()> {
        history.event(format!("{repair:?}"));
        match repair {
            Repair::Start(node) => self.start(node),
            Repair::PowerOn(node) => {
                if self.capabilities.has_links {
                    self.cluster.rig()?.boot(node + 1)?;
                }
                self.start(node)
            }
            Repair::StartAll => (0..self.running.len()).try_for_each(|node| self.start(node)),
            Repair::GoOn(node) if self.running[node] => self.cluster.freeze(node, false),
            Repair::GoOn(_) => Ok(()),
            Repair::FreeDisk => self.disk.as_ref().context("there is no small disk")?.free(),
            Repair::SetClock(node) => self.cluster.set_clock_offset(node, "+0"),
            Repair::Demote(node) => {
                self.set_role(node, api::NodeRole::Worker, history);
                Ok(())
            }
            Repair::HealLinks => self.cluster.rig()?.heal(),
        }
    }

    /// Tries each manager to set a node's role. A degraded cluster may refuse.
    fn set_role(&self, node: usize, role: api::NodeRole, history: &History) {
        let asked = |via| {
            let asked = self.request_role(via, node, role);
            self.runtime.block_on(async { timeout(REQUEST_TIMEOUT, asked).await })
        };
        let mut last = String::new();
        for via in 0..self.capabilities.managers {
            match asked(via) {
                Ok(Ok(())) => return,
                Ok(Err(why)) => last = why.to_string(),
                Err(_) => last = "no answer in time".to_owned(),
            }
        }
        history.event(format!("the role of n{} was not set: {last}", node + 1));
    }

    async fn request_role(
        &self,
        via: usize,
        node: usize,
        role: api::NodeRole,
    ) -> anyhow::Result<()> {
        let socket = &self.cluster.node(via).socket;
        let api_client = ApiClient::connect(socket, "").await;
        let mut api_client = api_client.context("nobody answers")?;
        let request = api::ListNodesRequest::default();
        let nodes = api_client.control().list_nodes(request).await?.into_inner().nodes;
        let name = &self.cluster.node(node).name;
        let hostname = |n: &api::Node| n.description.as_ref().map(|d| d.hostname.clone());
        let Some(found) = nodes.into_iter().find(|n| hostname(n).as_ref() == Some(name)) else {
            bail!("{name} is not listed");
        };
        let mut spec = found.spec.context("read the node's spec")?;
        spec.desired_role = role.into();
        let request = api::UpdateNodeRequest {
            node_id: found.id,
            node_version: found.meta.and_then(|m| m.version),
            spec: Some(spec),
        };
        api_client.control().update_node(request).await?;
        Ok(())
    }

    /// Restarts every node that is down.
    pub(crate) fn restart_stopped(&mut self, history: &History) -> anyhow::Result<()> {
        for node in 0..self.running.len() {
            if !self.running[node] {
                self.undo(Repair::PowerOn(node), history)?;
            }
        }
        Ok(())
    }
}
