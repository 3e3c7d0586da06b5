//! Predicts what the loss of each node would mean.
//!
//! The leader's own stages run on a copy of the cluster state in which the node is down, so the
//! prediction follows every rule of the orchestrator and the scheduler. The work is bounded by a
//! budget, and the nodes that hold data are examined first.
//!
//! `start` marks the node as down, `replication` predicts its failovers, and `dry_run` does the
//! rest. `services` compares the result with the state before, and `scope` limits it to a project.
//! `summary` ranks and describes it, and `verdict` combines the results for all nodes.

mod replication;
mod scope;
mod services;
mod start;
mod summary;
mod verdict;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use dry_run::Budget;
use types::image::{Blob, ImageKind, StoredImage};
use types::{Node, NodeId, ServiceId, Timestamp};
use volume_operations::Copies;
use wire::swarm::v1 as pb;
use wire::swarm::v1::node_impact::Quorum;
use wire::swarm::v1::route_failure::Cause;

use self::scope::{RouteNeeds, Scope};
use self::services::Comparison;
use self::verdict::Verdict;
use super::held_volume;
use crate::error::ControlError;
use crate::ingress::address::status as address;
use crate::{Member, crud};

/// The work of one request, in objects that are indexed or changed.
const WORK_MAX: usize = 400_000;

/// The work of a request for the worst case, which the console repeats.
const WORST_CASE_WORK_MAX: usize = 100_000;

/// Maximum length of each list of a node.
const ENTRIES_MAX: usize = 200;

/// What the leader knows about the managers beside the cluster state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Managers {
    /// The raft members.
    pub members: Vec<Member>,
    /// The managers that cannot store their log, as on a full disk. They count as missing.
    pub not_storing: BTreeSet<NodeId>,
    /// The image blobs of each manager that has answered.
    pub blobs: BTreeMap<NodeId, BTreeSet<Blob>>,
}

/// Answers `NodeLoss.WhatIf`.
pub fn predict(
    state: &State,
    managers: &Managers,
    request: &pb::WhatIfRequest,
    now: Timestamp,
) -> Result<pb::WhatIfResponse, ControlError> {
    let work = if request.worst_only { WORST_CASE_WORK_MAX } else { WORK_MAX };
    predict_within(state, managers, request, now, work)
}

pub(super) fn predict_within(
    state: &State,
    managers: &Managers,
    request: &pb::WhatIfRequest,
    now: Timestamp,
    work: usize,
) -> Result<pb::WhatIfResponse, ControlError> {
    let candidates = candidates(state, &request.node_id)?;
    let too_large = || {
        let text = format!("the cluster has too many tasks: a prediction may take {work} steps");
        ControlError::TooLarge(text)
    };

    let mut budget = Budget(work);
    let sleeping = start::sleeping_services(state);
    let awake = start::wake(state, &sleeping, now);
    // Work that is under way is finished first, so that it is not taken for an effect of the loss.
    let before = dry_run::settle(awake, now, &mut budget).ok_or_else(too_large)?;
    let routes = scope::routes(&before);
    let scope = Scope::of(&before, &request.stack, &routes);
    let forecast = Forecast {
        copies: Copies::of(&before),
        has_unprotected_hosts: !address::unprotected_hosts(&before).is_empty(),
        before: &before,
        sleeping,
        images: examined_images(state, request, &scope),
        routes,
        scope,
        managers,
        now,
    };

    // A preview or a drill is thrown away anyway.
    let is_copy = state.stack(&request.stack).is_some_and(|stack| stack.copy.is_some());
    let mut verdict = (request.node_id.is_empty() && !is_copy).then(|| Verdict::new(&forecast));
    let examine = |node: &&Node| forecast.examine(node, verdict.as_mut(), &mut budget);
    let mut nodes: Vec<_> = candidates.iter().map_while(examine).collect();
    if nodes.is_empty() && !candidates.is_empty() {
        return Err(too_large());
    }
    let nodes_omitted = u32::try_from(candidates.len() - nodes.len()).unwrap_or(u32::MAX);

    nodes.sort_by_cached_key(|node| (Reverse(summary::severity(node)), node.hostname.clone()));
    if request.worst_only {
        nodes.truncate(1);
    }
    nodes.iter_mut().for_each(shorten);
    Ok(pb::WhatIfResponse {
        nodes,
        nodes_omitted,
        is_single_node: state.nodes().len() == 1,
        verdict: verdict.map(Verdict::finish),
    })
}

/// Whether a prediction depends on the image blobs that each manager has.
pub fn needs_blobs(state: &State, request: &pb::WhatIfRequest) -> bool {
    let scope = Scope::of(state, &request.stack, &scope::routes(state));
    !examined_images(state, request, &scope).is_empty()
}

/// Returns the pushed images of interest. Only a full prediction for the cluster covers those that
/// no service runs.
fn examined_images<'a>(
    state: &'a State,
    request: &pb::WhatIfRequest,
    scope: &Scope,
) -> Vec<&'a StoredImage> {
    let services =
        state.services().iter().filter(|service| scope.contains(&service.spec.annotations.name));
    let containers = services.filter_map(|service| service.spec.task.container());
    let in_use: BTreeSet<_> = containers.map(|container| container.image.as_str()).collect();
    let covers_all = request.stack.is_empty() && !request.worst_only;

    let images = state.stored_images().iter().map(|image| &**image);
    images
        .filter(|image| image.kind != ImageKind::Copy)
        .filter(|image| covers_all || in_use.contains(image.reference().as_str()))
        .collect()
}

/// The nodes to examine, those whose loss is likely to matter most first.
fn candidates<'a>(state: &'a State, id: &str) -> Result<Vec<&'a Node>, ControlError> {
    if !id.is_empty() {
        let node = crud::find(state.nodes(), id)?;
        return if state.is_node_lost(node.id) {
            Err(ControlError::Precondition(format!(
                "node {} is already down\nhint: {} shows what can be restored",
                state.node_name(node.id),
                crate::hint::recover(state, node.id)
            )))
        } else {
            Ok(vec![node])
        };
    }

    let claims = state
        .claims()
        .iter()
        .filter(|claim| claim.pinned && !state.is_volume_of_copy(&claim.volume));
    let holders: BTreeSet<_> = claims.map(|claim| claim.node).collect();
    let mut nodes: Vec<_> = state
        .nodes()
        .iter()
        .map(|node| &**node)
        .filter(|node| !state.is_node_lost(node.id))
        .collect();
    nodes.sort_by_cached_key(|node| {
        let tasks = state.tasks().on_node(node.id).count();
        Reverse((holders.contains(&node.id), tasks))
    });
    Ok(nodes)
}

/// What the predictions for all nodes share.
struct Forecast<'a> {
    before: &'a State,
    /// The services that have scaled to zero. In `before`, they have been started.
    sleeping: BTreeSet<ServiceId>,
    copies: Copies<'a>,
    /// The pushed images of interest.
    images: Vec<&'a StoredImage>,
    has_unprotected_hosts: bool,
    managers: &'a Managers,
    routes: Vec<RouteNeeds>,
    /// The services of interest.
    scope: Scope,
    now: Timestamp,
}

impl Forecast<'_> {
    /// Predicts the loss of a node, and adds it to a verdict. Returns `None` if the budget is used
    /// up.
    fn examine(
        &self,
        node: &Node,
        verdict: Option<&mut Verdict<'_>>,
        budget: &mut Budget,
    ) -> Option<pb::NodeImpact> {
        let quorum = quorum_without(self.managers, node.id);
        let impact = self.loss_of(node, quorum, budget)?;
        let Some(verdict) = verdict else {
            return Some(impact);
        };

        let effects = replication::effects(self.before, node.id, true);
        if quorum == Quorum::Lost {
            verdict.add_quorum_loss(&impact.hostname);
            // Without the budget for a second run, the quorum alone decides the verdict.
            if let Some(with_quorum) = self.loss_of(node, Quorum::Kept, budget) {
                verdict.add_loss(&with_quorum, &effects);
            }
        } else {
            verdict.add_loss(&impact, &effects);
        }
        Some(impact)
    }

    /// Returns `None` if the budget is used up.
    fn loss_of(&self, node: &Node, quorum: Quorum, budget: &mut Budget) -> Option<pb::NodeImpact> {
        let before = self.before;
        let has_leader = quorum != Quorum::Lost;

        // Let the cluster react to the loss. Without a leader, it does not.
        let down = start::with_node_down(before, node.id, self.now, budget)?;
        let effects = replication::effects(before, node.id, has_leader);
        let after = if has_leader { self.react(down, &effects, budget)? } else { down };

        let mut sets = super::sets::impacts(before, &after, &self.copies, node.id);
        let comparison = Comparison {
            before,
            after: &after,
            lost: node.id,
            has_leader,
            sleeping: &self.sleeping,
            sets: &sets,
        };
        let entries = entry_nodes(before);
        let mut services = comparison.impacts();
        let mut routes = failed_routes(&self.routes, &services, entries == [node.id]);
        let mut volumes = self.copies.on(node.id);
        volumes.retain(|copy| {
            !copy.is_in_memory && !effects.iter().any(|effect| effect.keeps(&copy.volume))
        });
        volumes.extend(self.copies.left_out(node.id, &volumes));
        let mut replicated: Vec<_> =
            effects.iter().flat_map(|effect| effect.impacts(before)).collect();

        let scope = &self.scope;
        if *scope != Scope::Cluster {
            sets.retain(|set| set.services.iter().any(|name| scope.contains(name)));
            services.retain(|service| scope.contains(&service.name));
            routes.retain(|route| scope.contains(&route.service));
            volumes.retain(|copy| copy.services.iter().any(|name| scope.contains(name)));
            replicated.retain(|impact| self.is_mounted_in_scope(&impact.volume));
        }

        // The lists may be cut short, so the worst entries come first.
        replicated.sort_by_key(|impact| (!impact.successor.is_empty(), !impact.is_primary));
        volumes.sort_by_key(|copy| (copy.services.is_empty(), copy.backup.is_some()));

        let mut impact = pb::NodeImpact {
            node_id: node.id.to_string(),
            hostname: before.node_name(node.id),
            quorum: quorum.into(),
            is_entry: entries.contains(&node.id),
            addresses: address::impacts(&after, node.id, has_leader),
            leaves_dns_records: has_leader && address::can_leave_records(before, node),
            has_unprotected_hosts: self.has_unprotected_hosts && entries.contains(&node.id),
            services,
            sets,
            routes,
            volumes: volumes.iter().map(|copy| held_volume(before, copy)).collect(),
            replicated_volumes: replicated,
            lost_images: lost_images(&self.images, &self.managers.blobs, node.id),
            ..pb::NodeImpact::default()
        };

        impact.effects = summary::effects(&impact);
        impact.summary = summary::sentence(&impact);
        impact.remedy = self.remedy(node.id, &effects, &impact);
        Some(impact)
    }

    /// Runs the stages in the order of a real loss: the tasks that wait for no failover are
    /// replaced first.
    fn react(
        &self,
        down: State,
        effects: &[replication::Effect<'_>],
        budget: &mut Budget,
    ) -> Option<State> {
        let replaced = dry_run::settle(down, self.now, budget)?;
        let version = replaced.version();

        let failed_over = replication::fail_over(replaced, effects, self.now);
        if failed_over.version() == version {
            return Some(failed_over);
        }
        dry_run::settle(failed_over, self.now, budget)
    }

    /// Returns what would help most. A replicated volume that cannot fail over comes first.
    fn remedy(
        &self,
        lost: NodeId,
        effects: &[replication::Effect<'_>],
        impact: &pb::NodeImpact,
    ) -> String {
        match effects.iter().find_map(|effect| effect.remedy(&impact.replicated_volumes)) {
            Some(remedy) => remedy.to_owned(),
            None => summary::remedy(self.before, self.managers, lost, impact),
        }
    }

    fn is_mounted_in_scope(&self, volume: &str) -> bool {
        // A replicated volume has a single claim, with slot 1.
        let Some(claim) = self.before.claim(volume, 1) else {
            return false;
        };
        self.copies
            .on(claim.node)
            .iter()
            .filter(|copy| copy.volume == volume)
            .flat_map(|copy| &copy.services)
            .any(|name| self.scope.contains(name))
    }
}

fn quorum_without(managers: &Managers, lost: NodeId) -> Quorum {
    let voters = || managers.members.iter().filter(|member| member.voter);
    if !voters().any(|member| member.node_id == lost) {
        return Quorum::Unaffected;
    }

    let remaining = voters().filter(|member| {
        member.reachable
            && member.node_id != lost
            && !managers.not_storing.contains(&member.node_id)
    });
    if remaining.count() > voters().count() / 2 { Quorum::Kept } else { Quorum::Lost }
}

/// The nodes that are up and accept the requests of clients.
fn entry_nodes(state: &State) -> Vec<NodeId> {
    let Some(ingress) = state.enabled_ingress() else {
        return Vec::new();
    };
    let up = state.nodes().iter().filter(|n| !state.is_node_lost(n.id));
    let entries = up.filter(|node| ingress_entry::eligibility::is_entry(ingress, node));
    entries.map(|node| node.id).collect()
}

fn failed_routes(
    routes: &[RouteNeeds],
    services: &[pb::ServiceImpact],
    is_only_entry: bool,
) -> Vec<pb::RouteFailure> {
    let impacts: BTreeMap<_, _> =
        services.iter().map(|impact| (impact.name.as_str(), impact)).collect();

    // Returns the service without a task that keeps this one from working, which may be itself.
    let find_outage = |service: &String| {
        let impact = impacts.get(service.as_str())?;
        let cause =
            if services::is_down(impact) { &impact.name } else { &impact.failed_dependency };
        (!cause.is_empty()).then(|| cause.clone())
    };

    let mut failures = Vec::new();
    for RouteNeeds { address, service, has_tasks, logins } in routes {
        // The proxy answers a redirect by itself.
        let mut needed = has_tasks.then_some(service).into_iter().chain(logins);
        let (cause, failed_dependency) = if is_only_entry {
            (Cause::NoEntryNode, String::new())
        } else {
            match needed.find_map(&find_outage) {
                Some(failed) if failed == *service => (Cause::NoTask, String::new()),
                Some(failed) => (Cause::Dependency, failed),
                None => continue,
            }
        };
        failures.push(pb::RouteFailure {
            route: address.clone(),
            service: service.clone(),
            cause: cause.into(),
            failed_dependency,
        });
    }

    failures.sort_by(|a, b| (&a.route, &a.service).cmp(&(&b.route, &b.service)));
    failures
}

/// The pushed images of which only this manager has some part.
fn lost_images(
    images: &[&StoredImage],
    blobs: &BTreeMap<NodeId, BTreeSet<Blob>>,
    lost: NodeId,
) -> Vec<String> {
    let Some(lost_blobs) = blobs.get(&lost) else {
        return Vec::new();
    };
    let is_only_copy = |blob: &Blob| {
        lost_blobs.contains(blob)
            && !blobs.iter().any(|(node, held)| *node != lost && held.contains(blob))
    };

    let names: BTreeSet<_> = images
        .iter()
        .filter(|image| image.manifest.blobs().iter().any(is_only_copy))
        .map(|image| image.manifest.name.clone())
        .collect();
    names.into_iter().collect()
}

/// Cuts each list to [`ENTRIES_MAX`], and records how many entries that omits.
fn shorten(impact: &mut pb::NodeImpact) {
    fn cut<T>(list: &mut Vec<T>) -> usize {
        list.drain(list.len().min(ENTRIES_MAX)..).count()
    }

    let omitted = cut(&mut impact.services)
        + cut(&mut impact.routes)
        + cut(&mut impact.sets)
        + cut(&mut impact.volumes)
        + cut(&mut impact.replicated_volumes)
        + cut(&mut impact.lost_images);
    impact.entries_omitted = u32::try_from(omitted).unwrap_or(u32::MAX);
}
