//! What the loss of a node means for the member sets that have a member on it.

use cluster_state::State;
use members::{Member, Set};
use types::NodeId;
use volume_operations::{Copies, RecoveryGroup, Source};
use wire::swarm::v1 as pb;

/// Compares each set that has a member on `lost` with what remains of it.
pub(super) fn impacts(
    before: &State,
    after: &State,
    copies: &Copies<'_>,
    lost: NodeId,
) -> Vec<pb::SetImpact> {
    let has_backup = |member: &Member<'_>| {
        let claims = member.claims(before);
        !claims.is_empty()
            && claims.iter().all(|claim| {
                let held = copies.on(claim.node);
                held.iter().all(|copy| copy.volume != claim.volume || copy.backup.is_some())
            })
    };

    let mut sets = Set::all(before);
    sets.retain(|set| set.members.iter().any(|member| member.node(before) == Some(lost)));
    sets.iter()
        .map(|set| pb::SetImpact {
            has_backup: set.members.iter().any(has_backup),
            ..remainder(after, &Set::read(after, set.id), lost)
        })
        .collect()
}

fn remainder(state: &State, set: &Set<'_>, lost: NodeId) -> pb::SetImpact {
    let remaining = (set.members.iter())
        .filter(|member| member.node(state) != Some(lost))
        .filter(|member| member.health(state, state.time()).is_up())
        .count();
    let mut services: Vec<_> =
        set.members.iter().map(|member| member.service.spec.annotations.name.clone()).collect();
    services.dedup();

    pb::SetImpact {
        name: set.id.name.to_owned(),
        services,
        members: set.members.len() as u64,
        remaining: remaining as u64,
        keeps_majority: remaining >= set.majority(),
        has_backup: false,
    }
}

/// Returns a clause such as "etcd keeps 2 of 3 members".
pub(super) fn describe(set: &pb::SetImpact) -> String {
    let pb::SetImpact { name, members, remaining, .. } = set;
    if set.keeps_majority {
        format!("{name} keeps {remaining} of {members} members")
    } else {
        format!("{name} loses its majority ({remaining} of {members} members left)")
    }
}

/// Says what becomes of the member whose volumes a group recovers, if there is one.
pub(super) fn recovery_note(state: &State, lost: NodeId, group: &RecoveryGroup) -> Option<String> {
    let is_recovered = |member: &&Member<'_>| {
        member.claims(state).iter().any(|claim| claim.node == lost && group.includes(&claim.volume))
    };

    Set::all(state).iter().find_map(|set| {
        let name = &set.members.iter().find(is_recovered)?.name;
        let fate = if group.volumes.iter().any(|(_, source)| *source == Source::Empty) {
            "can only start empty, and must then join the others instead of starting a new cluster"
        } else {
            "is restored from its backup, and must then catch up with the others"
        };
        Some(format!(
            "{}; {name} {fate}\nhint: the program may need a command of its own to admit {name}",
            describe(&remainder(state, set, lost))
        ))
    })
}
