//! Operator actions. They call the control API on the leader's head, as the manager does.

use std::sync::Arc;

use cluster_state::{Action, Draft, Object, State, Step as StoreStep};
use control::crud;
use control::service::rebalance::RebalanceOptions;
use types::node::Membership;
use types::{Availability, Cluster, Node, NodeId, NodeRole, NodeSpec, Service};
use wire::swarm::v1::RebalanceRequest;

use crate::agent::replication::REPLICATED_SERVICE;
use crate::bugs::Bug;
use crate::manager::host::Waiter;
use crate::script::edits::{self, Edited};
use crate::script::params::MS;
use crate::script::rng::Rng;
use crate::script::schedule::{Act, Step};
use crate::script::spec_text;
use crate::security::node_certificates::check_signer_unchanged;
use crate::world::World;

/// The state of the simulated operator.
#[derive(Debug, Default)]
pub(crate) struct Operator {
    serial: u64,
    names: u64,
    /// Replicas of services before they were scaled to zero.
    before: Vec<(types::ServiceId, u64)>,
    /// The number of temporary changes still to revert. Convergence requires it to be zero.
    pending_reverts: usize,
}

impl Operator {
    /// Whether all temporary changes are reverted.
    pub(crate) fn is_done(&self) -> bool {
        self.pending_reverts == 0
    }
}

impl World {
    /// Creates the cluster object and the initial nodes, unless they exist.
    pub(crate) fn create_initial_objects(&mut self, at: usize) {
        let (clock, mut rng) = (self.clock(at), self.rng.clone());
        let (params, cluster) = (self.params.clone(), self.identities.cluster);
        let managers = self.hosts.iter().map(|h| h.node);
        let mut nodes: Vec<_> = managers.map(|n| (n, NodeRole::Manager)).collect();
        let workers = self.agents.iter().map(|a| (a.node, NodeRole::Worker));
        nodes.extend(workers.filter(|(n, _)| !self.hosts.iter().any(|h| h.node == *n)));
        let head = self.head(at);
        if head.cluster().is_some() {
            return;
        }
        let mut draft = Draft::new(&head, clock);
        let mut cluster = edits::cluster(&mut rng, cluster, &params);
        if let Some(trust) = &self.identities.trust {
            trust.install_first_root(&mut cluster);
        }
        let mut actions = vec![Action::Create(Object::from(cluster))];
        let create =
            |(id, role): (NodeId, NodeRole)| Action::Create(Object::from(node(id, role, &mut rng)));
        actions.extend(nodes.into_iter().map(create));
        self.rng = rng;
        for action in actions {
            let step = StoreStep::unguarded(action);
            draft.add(step).expect("the tables are empty");
        }
        self.write(at, draft);
    }

    fn write(&mut self, at: usize, draft: Draft) -> u64 {
        self.operator.serial += 1;
        let serial = self.operator.serial;
        let waiter = Waiter::Api { serial, hash: 0 };
        let proposal = self.accept(at, draft, waiter);
        if self.bug == Some(Bug::AckBeforeCommit) && proposal.is_some() {
            let process = self.process(at);
            let known = process.and_then(|p| p.waiters.values().next_back().copied());
            if let Some((_, Waiter::Api { serial, hash })) = known {
                let verdict = self.oracle.acknowledged(serial, hash);
                self.record_verdict(verdict);
            }
        }
        self.wake_pipeline(at, 0);
        serial
    }

    /// Performs an operator action, if there is a leader.
    pub(crate) fn operate(&mut self, step: &Step) {
        let reverts = matches!(step.act, Act::ScaleToZero | Act::DrainAll) && step.ms == 0;
        if reverts {
            self.operator.pending_reverts = self.operator.pending_reverts.saturating_sub(1);
        } else if self.healed {
            return;
        }
        match step.act {
            Act::TryRestore => return self.try_restore(),
            Act::Restore => return self.lose_all_managers(step.ms * MS),
            _ => {}
        }
        let Some(at) = self.leader() else {
            return self.mark("operator finds no leader");
        };
        // A `service` step has no `how`, so its time seeds the IDs.
        let mut rng = match step.act {
            Act::Service => Rng::new(step.at),
            _ => Rng::new(step.how),
        };
        match step.act {
            Act::ScaleToZero => self.scale_to_zero_and_back(at, step),
            Act::DrainAll => self.drain_and_reactivate(at, step),
            Act::SetAvailability => self.set_availability(at, &mut rng),
            Act::Relabel => self.relabel(at, &mut rng),
            Act::Rebalance => self.rebalance(at),
            Act::MoveVolume | Act::BackUpVolume | Act::RestoreVolume => {
                self.start_operation(at, step)
            }
            Act::Replicate | Act::SwitchPrimary | Act::VerifyReplication => {
                self.operate_replication(at, step);
            }
            Act::Migrate => self.store_old_forms(at),
            Act::AddZone => self.add_zone(at, step),
            Act::AddAddress => self.add_address(at, step),
            Act::Deploy | Act::RollBackRelease | Act::RollBackData => self.release(at, step),
            Act::RebootAll => self.reboot_all(at),
            Act::RotateTrafficKeys => self.rotate_traffic_keys(at),
            Act::RemoveDownNodes | Act::ShortenCertificates => self.set_limit(at, step),
            Act::Rotate => self.rotate_tokens(at, &mut rng),
            Act::RotateAll => self.rotate_everything(at, &mut rng),
            Act::RotateRoot | Act::AbortRotation => {
                self.rotate_root(at, step.act == Act::AbortRotation);
            }
            Act::NewUnlockKey | Act::EndAutolock => {
                let (locks, mut rng) = (step.act == Act::NewUnlockKey, Rng::new(step.at));
                self.edit(at, |draft| edits::autolock(draft, locks, &mut rng));
            }
            Act::BackUp => self.recovery.asked = Some(self.read_from(at)),
            Act::UpdateTwice | Act::RollBackTwice => {
                for _ in 0..2 {
                    self.edit_service(at, step, &mut rng);
                }
            }
            act if act >= Act::RemoveNode && act <= Act::Leave => self.churn(at, step, &mut rng),
            _ => self.edit_service(at, step, &mut rng),
        }
    }

    /// Returns a leader's head, or an empty state if the manager does not lead.
    pub(crate) fn head(&mut self, at: usize) -> State {
        let head = self.leading(at).map(|l| l.core.head().clone());
        head.unwrap_or_default()
    }

    fn edit_service(&mut self, at: usize, step: &Step, rng: &mut Rng) {
        let (clock, head) = (self.clock(at), self.head(at));
        let number = self.operator.names;
        self.operator.names += 1;
        // A random change could give the volume of the model a second writer.
        let services = head.services().iter();
        let services =
            services.filter(|service| service.spec.annotations.name != REPLICATED_SERVICE);
        let services: Vec<_> = services.cloned().collect();
        let some = rng.pick(&services);
        if let Some(service) = &some {
            self.mark_edit(step.act, service);
        }
        let has_capacity =
            (services.len() as u64) < self.params.services_max || services.is_empty();
        let replicas_max = self.params.replicas_max;
        self.edit(at, |draft| match (step.act, &some) {
            (Act::Create, _) if has_capacity => {
                edits::create(draft, rng, (number, replicas_max), clock)
            }
            (Act::Scale, Some(s)) => edits::scale_to(draft, s, rng.between(0, replicas_max), clock),
            (Act::Update | Act::UpdateTwice, Some(s)) => edits::update(draft, rng, s, clock),
            (Act::RollBack | Act::RollBackTwice, Some(s)) => edits::roll_back(draft, s, clock),
            (Act::RemoveService, Some(s)) => control::service::remove(draft, &s.id.to_string()),
            (Act::MakeFiles, _) => edits::make_files(draft, rng, number),
            (Act::RotateSecret, _) => edits::rotate_secret(draft, rng, number, clock),
            (Act::RotateConfig, _) => edits::rotate_config(draft, rng, number, clock),
            (Act::Service, _) => match spec_text::edit(draft, &step.text, clock, rng) {
                Ok(done) => done,
                Err(why) => panic!("{why}"),
            },
            _ => Ok(()),
        });
    }

    fn mark_edit(&mut self, act: Act, service: &Service) {
        let (updates, rolls_back) = (edits::is_updating(service), edits::is_rolling_back(service));
        match act {
            Act::Update | Act::UpdateTwice => {
                self.mark_if(updates, "update during an update");
                self.mark_if(rolls_back, "update during a rollback");
            }
            Act::RollBack | Act::RollBackTwice => {
                self.mark_if(rolls_back, "rollback during a rollback");
                self.mark_if(updates, "rollback during an update");
            }
            Act::RemoveService => self.mark_if(updates, "service removed during its update"),
            _ => {}
        }
    }

    /// Scales all services to zero, and back later.
    fn scale_to_zero_and_back(&mut self, at: usize, step: &Step) {
        let (clock, head) = (self.clock(at), self.head(at));
        let back = step.ms == 0;
        let counts: Vec<_> = if back {
            std::mem::take(&mut self.operator.before)
        } else {
            let services = head.services().iter();
            let counts = services.filter_map(|s| Some((s.id, edits::replicas(s)?)));
            self.operator.before = counts.collect();
            self.operator.before.iter().map(|(id, _)| (*id, 0)).collect()
        };
        self.mark_if(!back, "every service scaled to zero");
        if !back {
            self.revert_later(step);
        }
        for (id, count) in counts {
            if let Some(service) = head.services().get(id) {
                self.edit(at, |draft| edits::scale_to(draft, service, count, clock));
            }
        }
    }

    /// Drains all nodes, and reactivates them later.
    fn drain_and_reactivate(&mut self, at: usize, step: &Step) {
        let back = step.ms == 0;
        self.mark_if(!back, "every node drained");
        if !back {
            self.revert_later(step);
        }
        let to = if back { Availability::Active } else { Availability::Drain };
        for node in self.head(at).nodes().iter() {
            self.edit_node(at, node, |spec| spec.availability = to);
        }
    }

    fn revert_later(&mut self, step: &Step) {
        self.operator.pending_reverts += 1;
        self.act_later(step.ms.max(1) * MS, step.act, 0);
    }

    /// Drafts a change on the leader's speculative head, and proposes it unless it is refused.
    pub(crate) fn edit(&mut self, at: usize, edit: impl FnOnce(&mut Draft) -> Edited) {
        let Some(mut draft) = self.draft(at) else {
            return;
        };
        if let Err(why) = edit(&mut draft) {
            self.mark("operator refused");
            self.note(("m", at), 40, || format!("refuses an operator: {why}"));
        } else if !draft.is_empty() {
            self.mark("operator");
            self.write(at, draft);
        }
    }

    /// Updates a node's spec.
    fn edit_node(&mut self, at: usize, node: &Node, edit: impl FnOnce(&mut NodeSpec)) {
        let members = self.log_members(at);
        let (id, version, mut spec) = (node.id.to_string(), node.meta.version, node.spec.clone());
        edit(&mut spec);
        self.edit(at, |draft| control::node::update(draft, &id, version, spec, &members).map(drop));
    }

    // Nodes that join, leave and change roles.

    fn churn(&mut self, at: usize, step: &Step, rng: &mut Rng) {
        match step.act {
            Act::RemoveNode => self.remove_node(at, rng),
            Act::JoinWorker => self.join(at, NodeRole::Worker, rng),
            Act::JoinManager => self.join(at, NodeRole::Manager, rng),
            Act::JoinTwo => {
                self.join(at, NodeRole::Manager, rng);
                self.join(at, NodeRole::Manager, rng);
                self.mark("two managers join at once");
            }
            Act::Promote => self.promote(at, rng),
            Act::Leave | Act::Demote => drop(self.demote(at, rng)),
            Act::DemoteAndCrash => {
                if let Some(host) = self.demote(at, rng) {
                    self.crash_manager(host, step.ms * MS);
                    self.mark("a manager crashes while it is demoted");
                }
            }
            _ => {}
        }
    }

    fn join(&mut self, at: usize, role: NodeRole, rng: &mut Rng) {
        let machines = self.agents.iter().filter(|a| !a.removed).count();
        let full = role == NodeRole::Manager && self.free_manager_seats() == 0;
        if machines > 24 || full {
            return;
        }
        let Some(token) = self.join_token(at, role) else {
            return;
        };
        let Some(given) = self.first_certificate(at, &token) else {
            return;
        };
        let (id, role) = (given.certificate.subject.node_id, given.certificate.subject.role);
        let mut new = node(id, role, rng);
        if self.identities.trust.is_some() {
            new.certificate = self.identities.record(given);
        }
        let cluster_state = self.process(at).map(|p| p.state.clone());
        self.edit(at, |draft| {
            check_signer_unchanged(draft, &cluster_state.unwrap_or_default())?;
            crud::create(draft, new, State::nodes).map(drop)
        });
        self.new_agent(id);
        if role == NodeRole::Manager {
            self.new_host(id);
        }
        self.mark(if role == NodeRole::Manager { "a manager joins" } else { "a worker joins" });
    }

    fn join_token(&self, at: usize, role: NodeRole) -> Option<String> {
        let cluster_state = &self.hosts[at].process.as_ref()?.state;
        let tokens = &cluster_state.cluster()?.root_ca.join_tokens;
        Some(match role {
            NodeRole::Worker => tokens.worker.clone(),
            NodeRole::Manager => tokens.manager.clone(),
        })
    }

    /// Rotates the join tokens, and keeps the old ones for the intruder.
    fn rotate_tokens(&mut self, at: usize, rng: &mut Rng) {
        for role in [NodeRole::Worker, NodeRole::Manager] {
            let before = self.join_token(at, role);
            self.identities.old_tokens.extend(before);
        }
        self.edit(at, |draft| edits::rotate(draft, rng));
    }

    fn promote(&mut self, at: usize, rng: &mut Rng) {
        let head = self.head(at);
        let ready =
            |n: &&Arc<Node>| n.spec.desired_role == NodeRole::Worker && n.description.is_some();
        let workers: Vec<_> = head.nodes().iter().filter(ready).cloned().collect();
        if let Some(worker) = rng.pick(&workers).filter(|_| self.free_manager_seats() > 0) {
            self.edit_node(at, &worker, |spec| spec.desired_role = NodeRole::Manager);
            self.mark("a worker is to be a manager");
        }
    }

    fn demote(&mut self, at: usize, rng: &mut Rng) -> Option<usize> {
        let head = self.head(at);
        let manages = |n: &&Arc<Node>| n.spec.desired_role == NodeRole::Manager;
        let managers: Vec<_> = head.nodes().iter().filter(manages).cloned().collect();
        let chosen = rng.pick(&managers).filter(|_| managers.len() > 1)?;
        let host = self.hosts.iter().find(|h| h.node == chosen.id && !h.gone)?.at;
        if !self.may_lose(host) || self.agent_on(host).is_none() {
            return None;
        }
        self.edit_node(at, &chosen, |spec| spec.desired_role = NodeRole::Worker);
        self.mark("a manager is to be a worker");
        self.mark_if(host == at, "the leader is to be a worker");
        self.mark_if(managers.len() == 2, "one of two managers is to be a worker");
        Some(host)
    }

    fn remove_node(&mut self, at: usize, rng: &mut Rng) {
        let (clock, head) = (self.clock(at), self.head(at));
        let worker =
            |n: &&Arc<Node>| n.role == NodeRole::Worker && n.spec.desired_role == NodeRole::Worker;
        let workers: Vec<_> = head.nodes().iter().filter(worker).cloned().collect();
        let known = |id: NodeId| self.agents.iter().position(|a| a.node == id);
        let Some(node) = rng.pick(&workers).filter(|_| workers.len() > 1) else {
            return;
        };
        if known(node.id).and_then(|a| self.host_on(a)).is_some() {
            return;
        }
        let (id, members) = (node.id.to_string(), self.log_members(at));
        self.mark_if(
            head.services().iter().any(|s| edits::is_updating(s)),
            "node removed during an update",
        );
        self.edit(at, |draft| control::node::remove(draft, &id, true, &members, clock).map(drop));
    }

    fn set_availability(&mut self, at: usize, rng: &mut Rng) {
        let to = rng.one_of(&[
            Availability::Active,
            Availability::Active,
            Availability::Drain,
            Availability::Pause,
        ]);
        if let Some(node) = some_node(rng, &self.head(at)) {
            self.edit_node(at, &node, |spec| spec.availability = to);
        }
    }

    fn relabel(&mut self, at: usize, rng: &mut Rng) {
        let zone = rng.one_of(&["one", "two"]);
        if let Some(node) = some_node(rng, &self.head(at)) {
            self.edit_node(at, &node, |spec| {
                let labels = &mut spec.annotations.labels;
                labels.insert("zone".into(), zone.into());
            });
        }
    }

    /// Requests a rebalance.
    fn rebalance(&mut self, at: usize) {
        let (clock, head) = (self.clock(at), self.head(at));
        let Ok(asked) = RebalanceOptions::read(&head, &RebalanceRequest::default()) else {
            return;
        };
        let moves = control::service::rebalance::plan(&head, asked, clock).moves.len();
        let moves = u32::try_from(moves).unwrap_or(u32::MAX);
        if moves > 0 {
            self.mark("an operator has tasks moved");
            self.edit(at, |draft| control::service::rebalance::start(draft, asked, moves, clock));
        }
    }

    /// Rotates the join tokens and all node certificates.
    fn rotate_everything(&mut self, at: usize, rng: &mut Rng) {
        self.rotate_tokens(at, rng);
        for node in self.head(at).nodes().iter() {
            let id = node.id.to_string();
            self.edit(at, |draft| control::node::rotate_certificate(draft, &id).map(drop));
        }
        self.mark("tokens and all certificates rotated");
    }

    /// Shuts down a removed node's machine immediately, for simplicity. Later checks ignore it.
    pub(crate) fn machine_leaves(&mut self, node: NodeId) {
        if let Some(at) = self.agents.iter().position(|a| a.node == node) {
            self.agents[at].removed = true;
            self.kill_agent(at);
            self.cut_power(at);
            self.agents[at].containers.clear();
            self.identities.hold(node, None);
            self.mark("node removed");
        }
    }

    /// A write that must succeed in a healthy cluster: touches the cluster's labels.
    pub(crate) fn fresh_write(&mut self) -> Option<()> {
        let at = self.leader()?;
        let serial = self.operator.serial;
        let mut cluster = Cluster::clone(self.leading(at)?.core.head().cluster()?);
        let labels = &mut cluster.spec.annotations.labels;
        labels.insert("fresh".into(), serial.to_string());
        self.edit(at, |draft| crud::update(draft, cluster, State::clusters).map(drop));
        Some(())
    }
}

fn node(id: NodeId, role: NodeRole, rng: &mut Rng) -> Node {
    let mut spec =
        NodeSpec { membership: Membership::Accepted, desired_role: role, ..NodeSpec::default() };
    let zone = rng.one_of(&["one", "two"]);
    spec.annotations.labels.insert("zone".into(), zone.into());
    Node {
        certificate: control::ca::certificate::issued(id, role, Vec::new(), Vec::new()),
        ..Node::new(id, spec)
    }
}

fn some_node(rng: &mut Rng, head: &State) -> Option<Arc<Node>> {
    let nodes: Vec<_> = head.nodes().iter().cloned().collect();
    rng.pick(&nodes)
}
