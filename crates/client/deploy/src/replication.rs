//! Compares the `x-replicated` keys of a stack with the cluster's volumes.

use std::collections::BTreeMap;

use compose::Stack;
use manager_client::out;
use types::container::Mount;
use types::replication::Replication;
use wire::swarm::v1::{LocalVolume, MemberStage, MirrorMember};

use crate::plan::container;
use crate::volumes::Volumes;

/// What the selected services ask for, by volume name.
pub(crate) fn requested(stack: &Stack) -> BTreeMap<String, Replication> {
    stack
        .services
        .iter()
        .filter_map(|service| container(&service.spec))
        .flat_map(|container| container.mounts.iter().cloned())
        .filter_map(|mount| Mount::try_from(mount).ok())
        .filter_map(|mount| Some((mount.source.clone(), mount.replication()?)))
        .collect()
}

/// Keeps the volumes replicated whose key is gone from the files, and announces conversions.
pub(crate) fn reconcile(stack: &mut Stack, volumes: &Volumes) {
    for note in keep_replication(stack, volumes) {
        out::note_with_hints(&note);
    }
}

/// Adds the missing keys to `stack`, and returns the notes for the user.
fn keep_replication(stack: &mut Stack, volumes: &Volumes) -> Vec<String> {
    let requested = requested(stack);

    let note = |volume: &LocalVolume| {
        let name = &volume.name;
        let has_data = !volumes.copies(name).is_empty();

        // The guard of the first arm also changes `stack`: it adds the missing key.
        match (requested.get(name), replicated_size(volume)) {
            (None, Some(size)) if stack.keep_replicated(name, size) => Some(format!(
                "warning: volume {name} stays replicated, although it has no x-replicated\nhint: \
                 write `x-replicated: {}` to keep it so, or `x-replicated: false` to make it a \
                 local volume",
                Replication::Size(size)
            )),
            (Some(Replication::Size(_)), None) if has_data && volume.mirror.is_none() => {
                Some(format!(
                    "volume {name} becomes replicated; its tasks stop while its data is copied"
                ))
            }
            (Some(Replication::Off), Some(_)) => Some(format!(
                "warning: volume {name} becomes a local volume with one copy; its tasks stop while \
                 its data is copied"
            )),
            _ => None,
        }
    };

    volumes.0.iter().filter_map(note).collect()
}

/// The size of a volume that is replicated, or is becoming so.
fn replicated_size(volume: &LocalVolume) -> Option<u64> {
    use MemberStage::{Active, Importing, Joining};

    let is_replicated_member = |member: &&MirrorMember| {
        member.volume == volume.name && matches!(member.stage(), Joining | Importing | Active)
    };
    let member = volume.mirror.as_ref()?.volumes.iter().find(is_replicated_member)?;
    Some(member.size_bytes)
}

#[cfg(test)]
mod tests {
    use compose::{Host, Options, Project};
    use wire::swarm::v1::{MirrorStatus, VolumeLocation};

    use super::*;

    /// Returns the notes and the resulting request, for a volume with this key and this stage.
    fn deploy(key: &str, stage: Option<MemberStage>) -> (String, Option<Replication>) {
        let dir = tempfile::tempdir().unwrap();
        let services = "services: {db: {image: a, volumes: ['v:/v']}}";
        let file = format!("name: shop\n{services}\nvolumes: {{v: {{{key}}}}}");
        std::fs::write(dir.path().join("compose.yaml"), file).unwrap();
        let host = Host::new(dir.path(), []);
        let project = Project::load(&host, &Options::default()).unwrap();
        let mut stack = Stack::of(&project, &host).unwrap();
        let member = |stage: MemberStage| MirrorMember {
            volume: "shop_v".into(),
            size_bytes: 1 << 30,
            stage: stage.into(),
        };
        let volume = LocalVolume {
            name: "shop_v".into(),
            locations: vec![VolumeLocation::default()],
            mirror: stage
                .map(|stage| MirrorStatus { volumes: vec![member(stage)], ..<_>::default() }),
            ..<_>::default()
        };
        let notes = keep_replication(&mut stack, &Volumes(vec![volume])).concat();
        stack.place(&[], types::level::NEWEST).unwrap();
        (notes, requested(&stack).remove("shop_v"))
    }

    #[test]
    fn removing_the_key_changes_nothing_and_says_so() {
        let (notes, requested) = deploy("", Some(MemberStage::Active));
        assert!(notes.contains("stays replicated"), "{notes}");
        assert_eq!(requested, Some(Replication::Size(1 << 30)));
        // A conversion to a local volume continues.
        let leaving = deploy("", Some(MemberStage::Exporting));
        assert_eq!(leaving, (String::new(), None));
    }

    #[test]
    fn only_a_conversion_is_announced() {
        let (on, off) = ("x-replicated: 1G", "x-replicated: false");
        let active = Some(MemberStage::Active);
        assert!(deploy(on, None).0.contains("becomes replicated"));
        assert!(deploy(off, active).0.contains("becomes a local volume"));
        assert_eq!(deploy(on, active).0 + &deploy(off, None).0, "");
    }
}
