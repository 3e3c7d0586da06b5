//! The events of replicated volumes.

use cluster_state::State;
use types::replication::{GroupPhase, MemberStage, ReplicationGroup};
use wire::swarm::v1::Event;

use super::describe::{about, info, warning};

/// Describes the most important part of a change. A change has only one event, which is named after
/// the first volume that it concerns.
pub(super) fn change(
    state: &State,
    old: &ReplicationGroup,
    new: &ReplicationGroup,
) -> Option<Event> {
    let group_event = primary_change(state, old, new)
        .or_else(|| verification_result(old, new))
        .or_else(|| standby_change(state, old, new));
    let (names, mut event) = match group_event {
        Some(event) => (new.spec.volumes.keys().collect(), event),
        None => conversion(old, new)?,
    };

    let (first, others) = names.split_first()?;
    if !others.is_empty() {
        let others: Vec<_> = others.iter().map(|name| name.as_str()).collect();
        event.message = format!("{} (with {})", event.message, others.join(", "));
    }
    event.node = state.node_name(new.spec.primary);
    Some(about("volume", &new.id, first, event))
}

fn primary_change(state: &State, old: &ReplicationGroup, new: &ReplicationGroup) -> Option<Event> {
    let [from, to] = [old, new].map(|group| state.node_name(group.spec.primary));
    let has_moved = old.spec.primary != new.spec.primary;

    if new.spec.is_forced && (has_moved || !old.spec.is_forced) {
        let message = format!("it continues on {to} by force, and may lack acknowledged writes");
        return Some(warning("promoted", message));
    }
    if !has_moved {
        return None;
    }

    Some(match old.spec.phase {
        GroupPhase::Switching => info("switched", format!("from {from} to {to}")),
        _ => warning("failed-over", format!("from {from} to {to}")),
    })
}

fn verification_result(old: &ReplicationGroup, new: &ReplicationGroup) -> Option<Event> {
    if old.verified_at == new.verified_at {
        return None;
    }

    Some(match new.differing_bytes.div_ceil(1 << 10) {
        0 => info("verified", "its copies are equal"),
        kibibytes => warning("differed", format!("its copies differed in {kibibytes} KiB")),
    })
}

fn standby_change(state: &State, old: &ReplicationGroup, new: &ReplicationGroup) -> Option<Event> {
    use GroupPhase::{Alone, Confirming, Creating, Paired, Syncing};
    let primary = state.node_name(new.spec.primary);
    let standby = state.node_name(new.spec.standby?);

    if old.spec.standby != new.spec.standby {
        return Some(info("standby-replaced", format!("its new standby is {standby}")));
    }
    if old.spec.phase == new.spec.phase {
        return None;
    }

    Some(match (old.spec.phase, new.spec.phase) {
        (_, Alone) => warning("degraded", format!("its only current copy is on {primary}")),
        (_, Syncing) => info("syncing", format!("the standby on {standby} is being rebuilt")),
        (Creating | Confirming, Paired) => {
            info("replicated", format!("its copies are on {primary} and {standby}"))
        }
        _ => return None,
    })
}

/// The volumes whose conversion has ended.
fn conversion<'a>(
    old: &ReplicationGroup,
    new: &'a ReplicationGroup,
) -> Option<(Vec<&'a String>, Event)> {
    use MemberStage::{Active, Exported, Exporting, Importing};
    let ends = [
        (Importing, Active, "it is now a replicated volume"),
        (Exporting, Exported, "it is now a local volume"),
    ];

    ends.into_iter().find_map(|(from, to, text)| {
        let before = |name| old.spec.volumes.get(name).map(|member| member.stage);
        let names: Vec<_> = new
            .spec
            .volumes
            .iter()
            .filter(|(name, member)| before(*name) == Some(from) && member.stage == to)
            .map(|(name, _)| name)
            .collect();
        (!names.is_empty()).then(|| (names, info("converted", text)))
    })
}
