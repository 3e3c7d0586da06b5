//! How volumes enter and leave a mirror, and how it grows.

use cluster_state::State;
use types::mirror::{Member, MemberStage, Mirror, MirrorPhase, Replication, SIZE_MAX};

use crate::commit::users;
use crate::copies::Copies;
use crate::demand::Demands;

/// Whether a backup or a restore works on a volume.
pub(crate) fn is_in_operation(view: &State, volume: &str) -> bool {
    let mut all = view.operations().iter();
    all.any(|operation| operation.is_active() && operation.concerns(volume))
}

/// Returns the mirror with its volumes and its size advanced, if any of that is due.
pub(crate) fn advance(view: &State, mirror: &Mirror, demands: &Demands) -> Option<Mirror> {
    use MirrorPhase::{Alone, Creating, Paired, Syncing};
    // The other phases are short, and a new term would prolong them.
    if !matches!(mirror.spec.phase, Creating | Paired | Alone | Syncing) {
        return None;
    }
    let (copies, mut next) = (Copies::of(view, mirror), mirror.clone());
    // A new term restarts the primary's work, so the volumes that it copies advance together.
    let is_copied = mirror.spec.volumes.iter().all(|(name, member)| {
        !matches!(member.stage, MemberStage::Importing | MemberStage::Exporting)
            || copies.primary.is_some_and(|c| c.finished.contains(name))
    });
    next.spec.volumes.retain(|name, member| {
        let wanted = demands.get(name).map(|demand| demand.replication);
        if let Some(Replication::Size(size)) = wanted {
            member.size = member.size.max(size);
        }
        let is_done = copies.primary.is_some_and(|c| c.finished.contains(name));
        let facts = Facts::new(view, mirror, name, wanted);
        let stage = facts.next_stage(member, is_done, is_copied);
        member.stage = stage.unwrap_or(member.stage);
        stage.is_some()
    });
    resize(&mut next);
    let is_allocated =
        |c: Option<&types::mirror::CopyReport>| c.is_some_and(|copy| copy.size >= mirror.spec.size);
    if is_allocated(copies.primary) && is_allocated(copies.standby) {
        next.spec.usable_size = mirror.spec.size;
    }
    (next != *mirror).then_some(next)
}

/// Makes the size of a mirror fit its volumes, and deletes a mirror that has none.
pub(crate) fn resize(mirror: &mut Mirror) {
    let spec = &mut mirror.spec;
    let sizes = spec.volumes.values().map(|member| member.size);
    let needed = sizes.fold(0, u64::saturating_add);
    spec.size = spec.size.max(needed.min(SIZE_MAX));
    if spec.volumes.is_empty() {
        spec.phase = MirrorPhase::Deleting;
    }
}

/// What decides the next stage of one volume.
struct Facts {
    wanted: Option<Replication>,
    is_paired: bool,
    /// Whether its local data is claimed on a node other than the primary.
    is_elsewhere: bool,
    is_in_operation: bool,
    is_in_use: bool,
}

impl Facts {
    fn new(view: &State, mirror: &Mirror, name: &str, wanted: Option<Replication>) -> Self {
        let primary = mirror.spec.primary;
        Self {
            wanted,
            is_paired: mirror.spec.phase == MirrorPhase::Paired,
            is_elsewhere: view.claim(name, 1).is_some_and(|c| c.node != primary),
            is_in_operation: is_in_operation(view, name),
            is_in_use: users(view, primary, name).next().is_some(),
        }
    }

    /// Returns the stage that a volume should have, or `None` if it has left the mirror.
    fn next_stage(&self, member: &Member, is_done: bool, is_copied: bool) -> Option<MemberStage> {
        use MemberStage::{Active, Exported, Exporting, Importing, Joining, Leaving, Removing};
        let joins = matches!(self.wanted, Some(Replication::Size(_))) && !self.is_elsewhere;
        let leaves = self.wanted == Some(Replication::Off);
        let is_idle = !self.is_in_use && !self.is_in_operation;
        Some(match member.stage {
            Joining if !joins => return None,
            Joining if self.is_paired && is_idle => Importing,
            Importing if !joins => Removing,
            Importing if self.is_paired && is_copied => Active,
            Active if leaves && !self.is_in_operation => Leaving,
            Leaving | Exporting if !leaves => Active,
            Leaving if is_idle => Exporting,
            Exporting if is_copied => Exported,
            Exported | Removing if is_done => return None,
            stage => stage,
        })
    }
}
