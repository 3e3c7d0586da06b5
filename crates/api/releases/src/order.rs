//! The order in which the services of a release are changed, in a deploy and in a rollback.
//!
//! The allocator enforces dependencies only for the first tasks of a service. An update that
//! depends on a job, such as a migration, must therefore be held back until the job has completed.

use std::collections::BTreeSet;

use types::members::SetId;
use types::options::DependencyCondition;
use types::release::{MemberState, Release};
use types::service::Protocol;
use types::{ServiceSpec, shared_network};

/// The change of one member. A list of them is in the order of the release's members.
#[derive(Debug)]
pub(super) struct Transition<'a> {
    pub name: &'a str,
    /// The spec that the service has now.
    pub from: Option<&'a ServiceSpec>,
    /// The spec that it ends with.
    pub to: Option<&'a ServiceSpec>,
    /// Whether the change has yet to be made.
    pub is_pending: bool,
    /// Whether the change creates the service.
    pub is_new: bool,
    /// Whether another service still has its data or its address.
    pub is_blocked: bool,
    /// Whether the services that need it to be healthy may be changed.
    pub counts_as_healthy: bool,
    /// Whether the services that need it to complete may be changed.
    pub counts_as_completed: bool,
}

/// A member that must be changed before another one.
struct Prerequisite {
    index: usize,
    condition: DependencyCondition,
}

/// Returns what a spec needs of the service with this name: what it declares, or that the owner of
/// its network namespace exists.
pub(super) fn conditions_on(spec: &ServiceSpec, name: &str) -> Vec<DependencyCondition> {
    let declared = spec.options.depends_on.iter().filter(|dependency| dependency.service == name);
    let mut conditions: Vec<_> = declared.map(|dependency| dependency.condition).collect();

    if shared_network::joined(spec) == Some(name) {
        // An update of its owner would interrupt a job.
        conditions.push(if spec.mode.is_job() {
            DependencyCondition::Healthy
        } else {
            DependencyCondition::Started
        });
    }
    conditions
}

fn prerequisites(transitions: &[Transition<'_>], spec: Option<&ServiceSpec>) -> Vec<Prerequisite> {
    let Some(spec) = spec else {
        return Vec::new();
    };

    let mut prerequisites = Vec::new();
    for (index, other) in transitions.iter().enumerate() {
        let mut conditions = conditions_on(spec, other.name);
        // The members of a set take turns anyway. A fixed order could put a healthy one before the
        // broken one that it waits for.
        if SetId::of(spec).is_some() && SetId::of(spec) == other.to.and_then(SetId::of) {
            conditions.fill(DependencyCondition::Started);
        }
        if other.frees_address_for(spec) {
            conditions.push(DependencyCondition::Started);
        }
        prerequisites
            .extend(conditions.into_iter().map(|condition| Prerequisite { index, condition }));
    }
    prerequisites
}

impl Transition<'_> {
    /// Returns whether the change gives up a port or a route that `taker` has.
    pub(super) fn frees_address_for(&self, taker: &ServiceSpec) -> bool {
        self.frees_port_for(taker) || self.frees_route_for(taker)
    }

    fn frees_port_for(&self, taker: &ServiceSpec) -> bool {
        fixed_ports(Some(taker)).iter().any(|port| {
            fixed_ports(self.from).contains(port) && !fixed_ports(self.to).contains(port)
        })
    }

    fn frees_route_for(&self, taker: &ServiceSpec) -> bool {
        taker.options.routes.values().any(|wanted| {
            let has_route = |spec: &ServiceSpec| {
                spec.options.routes.values().any(|route| route.collides_with(wanted))
            };
            self.from.is_some_and(has_route) && !self.to.is_some_and(has_route)
        })
    }

    fn waits_for(&self, other: &Self, condition: DependencyCondition) -> bool {
        // If both services are new, the allocator enforces the dependency.
        if !self.is_pending || (self.is_new && other.is_new) {
            return false;
        }
        match condition {
            DependencyCondition::Completed => !other.counts_as_completed,
            DependencyCondition::Healthy => !other.counts_as_healthy,
            DependencyCondition::Started => false,
        }
    }
}

fn fixed_ports(spec: Option<&ServiceSpec>) -> BTreeSet<(u32, Protocol)> {
    spec.and_then(|spec| spec.endpoint.as_ref())
        .into_iter()
        .flat_map(|endpoint| &endpoint.ports)
        .filter(|port| port.published_port != 0)
        .map(|port| (port.published_port, port.protocol))
        .collect()
}

/// Returns the indexes of the changes that must wait.
pub(super) fn held(transitions: &[Transition<'_>]) -> BTreeSet<usize> {
    let all_prerequisites: Vec<_> =
        transitions.iter().map(|transition| prerequisites(transitions, transition.to)).collect();

    // A change that waits holds back those that follow it, so repeat until no more are found.
    let mut held = BTreeSet::new();
    loop {
        let count = held.len();
        for (index, transition) in transitions.iter().enumerate() {
            let is_unmet = |prerequisite: &Prerequisite| {
                held.contains(&prerequisite.index)
                    || transition
                        .waits_for(&transitions[prerequisite.index], prerequisite.condition)
            };
            if transition.is_blocked || all_prerequisites[index].iter().any(is_unmet) {
                held.insert(index);
            }
        }
        if held.len() == count {
            return held;
        }
    }
}

/// Returns whether a service that has not converged needs the one with this name to work.
pub(super) fn is_needed(release: &Release, name: &str) -> bool {
    release
        .members
        .iter()
        .filter(|member| matches!(member.state, MemberState::Waiting | MemberState::Deploying))
        .filter_map(|member| member.spec.as_deref())
        .flat_map(|spec| conditions_on(spec, name))
        .any(|condition| condition != DependencyCondition::Started)
}
