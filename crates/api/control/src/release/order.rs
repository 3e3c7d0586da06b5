//! The order in which the services of a release are changed.
//!
//! The allocator enforces dependencies only for the first tasks of a service. An update that
//! depends on a job, such as a migration, must therefore be held back until the job has completed.

use std::collections::BTreeSet;

use types::options::DependencyCondition;
use types::release::{Member, MemberAction, MemberState, Origin, Release};
use types::service::Protocol;
use types::{ServiceSpec, shared_network};

/// The index of a member that another one needs, and what it needs of it.
type Edge = (usize, DependencyCondition);

/// Returns the members that must precede one: its dependencies, the owner of its network
/// namespace, and the services that give up a port that it takes.
fn dependencies(release: &Release, member: &Member) -> Vec<Edge> {
    let Some(spec) = &member.spec else {
        return Vec::new();
    };
    let (mut edges, wanted) = (Vec::new(), fixed_ports(Some(spec)));
    for (at, other) in release.members.iter().enumerate() {
        let declared = spec.options.depends_on.iter();
        let declared = declared.filter(|wanted| wanted.service == other.name);
        edges.extend(declared.map(|wanted| (at, wanted.condition)));
        let is_owner = shared_network::joined(spec) == Some(&other.name);
        let (had, has) = (other.before.as_deref(), other.spec.as_deref());
        let is_freed = |port| fixed_ports(had).contains(port) && !fixed_ports(has).contains(port);
        if is_owner && spec.mode.is_job() {
            // An update of its owner would interrupt the job.
            edges.push((at, DependencyCondition::Healthy));
        } else if is_owner || wanted.iter().any(is_freed) {
            edges.push((at, DependencyCondition::Started));
        }
    }
    edges
}

fn fixed_ports(spec: Option<&ServiceSpec>) -> BTreeSet<(u32, Protocol)> {
    let endpoint = spec.and_then(|spec| spec.endpoint.as_ref());
    let ports = endpoint.into_iter().flat_map(|endpoint| &endpoint.ports);
    let fixed = ports.filter(|port| port.published_port != 0);
    fixed.map(|p| (p.published_port, p.protocol)).collect()
}

/// Returns the members whose change must wait. `ready` has those whose new tasks all run. They need
/// not have passed their monitor period, so that the periods of a release overlap.
pub(super) fn held(release: &Release, ready: &BTreeSet<usize>) -> BTreeSet<usize> {
    let mut held = BTreeSet::new();
    if release.origin != Origin::Deploy {
        return held;
    }
    let is_gate = |member: &Member, (at, condition): Edge| {
        let other = &release.members[at];
        let is_done = matches!(other.state, MemberState::Unchanged | MemberState::Deployed);
        // If both services are new, the allocator enforces the dependency.
        let are_new = member.action == MemberAction::Create && other.action == MemberAction::Create;
        let is_awaited = match condition {
            DependencyCondition::Completed => true,
            DependencyCondition::Healthy => {
                release.policy.waits_for_health
                    && other.action != MemberAction::Keep
                    && !ready.contains(&at)
            }
            DependencyCondition::Started => false,
        };
        member.state == MemberState::Waiting && is_awaited && !is_done && !are_new
    };
    let members = release.members.iter();
    let edges: Vec<_> = members.map(|member| dependencies(release, member)).collect();
    loop {
        let must_wait = |at: &usize| {
            let member = &release.members[*at];
            let mut edges = edges[*at].iter().copied();
            edges.any(|edge| is_gate(member, edge) || held.contains(&edge.0))
        };
        let found: BTreeSet<_> = (0..release.members.len()).filter(must_wait).collect();
        if found == held {
            return held;
        }
        held = found;
    }
}

/// Returns whether a service that has not converged needs the one at index `at` to work.
pub(super) fn is_needed(release: &Release, at: usize) -> bool {
    let is_open = |m: &&Member| matches!(m.state, MemberState::Waiting | MemberState::Deploying);
    let open = release.members.iter().filter(is_open);
    open.flat_map(|member| dependencies(release, member))
        .any(|edge| edge.0 == at && edge.1 != DependencyCondition::Started)
}
