//! Compares the `x-replicated` keys of a stack with the cluster's volumes.

use std::collections::BTreeMap;

use compose::Stack;
use types::container::Mount;
use types::image_volume;
use types::level::REPLICATED_PROJECTS;
use types::replication::Replication;
use types::replication::project::{Coverage, LABEL, SETTING_LABEL};
use wire::api::ServiceSpec;
use wire::swarm::v1::{LocalVolume, MemberStage, MirrorMember};

use crate::existing::Existing;
use crate::spec::{container, label, labels_mut};
use crate::{Cluster, Result, Volumes};

/// What the selected services ask for, by volume name.
pub fn requested(stack: &Stack) -> BTreeMap<String, Replication> {
    requested_by(stack.services.iter().map(|service| &service.spec))
}

fn requested_by<'a>(specs: impl Iterator<Item = &'a ServiceSpec>) -> BTreeMap<String, Replication> {
    specs
        .filter_map(container)
        .flat_map(|container| container.mounts.iter().cloned())
        .filter_map(|mount| Mount::try_from(mount).ok())
        .filter_map(|mount| Some((mount.source.clone(), mount.replication()?)))
        .collect()
}

/// Sends the top-level key as a setting of the project, if every manager would store it.
pub(crate) fn label_project(stack: &mut Stack, cluster: &dyn Cluster) -> Result<()> {
    if stack.replicates_all() && cluster.feature_level()? >= REPLICATED_PROJECTS {
        for service in &mut stack.services {
            labels_mut(&mut service.spec).insert(SETTING_LABEL.to_owned(), "true".to_owned());
        }
    }
    Ok(())
}

/// Gives the replicated volumes whose key is gone from the files the value that they had. Returns
/// the warnings about that.
pub(crate) fn keep(stack: &mut Stack, volumes: &Volumes) -> Vec<String> {
    let requested = requested(stack);

    let mut warnings = Vec::new();
    for volume in volumes.0.iter().filter(|volume| !requested.contains_key(&volume.name)) {
        let name = &volume.name;
        if let Some(current) = current_setting(volume)
            && stack.keep_replicated(name, current)
        {
            warnings.push(format!(
                "warning: volume {name} stays replicated, although it has no x-replicated\nhint: \
                 write `x-replicated: {current}` to keep it so, or `x-replicated: false` to make \
                 it a local volume"
            ));
        }
    }
    warnings
}

/// Names each conversion that a deploy begins. One that the `deployed` services ask for already
/// waits for something else, such as a second machine after a recovery.
pub(crate) fn conversions(
    stack: &Stack,
    deployed: &[&ServiceSpec],
    volumes: &Volumes,
) -> Vec<String> {
    let requested = requested(stack);

    let note = |volume: &LocalVolume| {
        let name = &volume.name;
        let is_local = volume.mirror.is_none() && !volumes.copies(name).is_empty();
        let wanted = requested.get(name).copied().or_else(|| for_image_volume(stack, name))?;

        if !wanted.is_on() && current_setting(volume).is_some() {
            Some(format!(
                "warning: volume {name} becomes a local volume with one copy; its tasks stop while \
                 its data is copied"
            ))
        } else if wanted.is_on() && is_local && !is_pending(deployed, name) {
            Some(format!(
                "volume {name} becomes replicated; its data is copied while its tasks run, and \
                 they stop for the last changes"
            ))
        } else {
            None
        }
    };
    volumes.0.iter().filter_map(note).collect()
}

/// Whether the deployed services ask to replicate a volume.
fn is_pending(deployed: &[&ServiceSpec], volume: &str) -> bool {
    let Some(name) = image_volume::parse(volume) else {
        return requested_by(deployed.iter().copied()).get(volume).is_some_and(|it| it.is_on());
    };

    deployed.iter().any(|spec| {
        let is_its_service = spec.annotations.as_ref().is_some_and(|own| own.name == name.service);
        is_its_service && coverage_of(spec) == Some(Coverage::On)
    })
}

/// What the top-level key asks for a volume that only the image of a service declares.
fn for_image_volume(stack: &Stack, volume: &str) -> Option<Replication> {
    let name = image_volume::parse(volume)?;
    let service = stack.services.iter().find(|service| service.name == name.service)?;
    let mounts = &container(&service.spec)?.mounts;
    let is_covered = stack.replicates_all()
        && !stack.coverage_labels(service).is_empty()
        && coverage_of(&service.spec).is_none()
        && !mounts.iter().any(|mount| name.is_at(&mount.target));

    let of_mounts =
        mounts.iter().filter_map(|mount| Mount::try_from(mount.clone()).ok()?.replication());
    is_covered.then(|| of_mounts.max().unwrap_or(Replication::Auto))
}

/// The setting of a volume that is replicated, or is becoming so.
fn current_setting(volume: &LocalVolume) -> Option<Replication> {
    use MemberStage::{Active, Importing, Joining};

    let is_replicated_member = |member: &&MirrorMember| {
        member.volume == volume.name && matches!(member.stage(), Joining | Importing | Active)
    };
    let member = volume.mirror.as_ref()?.volumes.iter().find(is_replicated_member)?;
    Some(if member.grows { Replication::Auto } else { Replication::Size(member.size_bytes) })
}

fn coverage_of(spec: &ServiceSpec) -> Option<Coverage> {
    Coverage::from_name(label(spec, LABEL)?)
}

/// Whether the project runs, and may have had its top-level key without the effect.
///
/// Stored by releases before 0.7.0, which ignored the key, and recorded no settings.
pub(crate) fn may_postpone(
    stack: &Stack,
    existing: &Existing,
    cluster: &dyn Cluster,
) -> Result<bool> {
    let deployed: Vec<_> = existing.specs().into_iter().filter_map(coverage_of).collect();
    if !stack.replicates_all() || existing.services.is_empty() || deployed.contains(&Coverage::On) {
        return Ok(false);
    }

    Ok(deployed.contains(&Coverage::Postponed) || !cluster.releases(&stack.name)?.all_have_settings)
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::{MirrorStatus, VolumeLocation};

    use super::*;
    use crate::tests::stack_of;

    /// Returns the notes and the resulting request, for a volume with this key and this stage.
    fn deploy(key: &str, stage: Option<MemberStage>) -> (String, Option<Replication>) {
        redeploy("", key, stage)
    }

    fn stack_with(key: &str) -> Stack {
        let services = "services: {db: {image: a, volumes: ['v:/v']}}";
        stack_of(&format!("name: shop\n{services}\nvolumes: {{v: {{{key}}}}}"))
    }

    /// Like [`deploy`], for a service that was deployed with the key `before`.
    fn redeploy(
        before: &str,
        key: &str,
        stage: Option<MemberStage>,
    ) -> (String, Option<Replication>) {
        let (deployed, mut stack) = (stack_with(before), stack_with(key));
        let member = |stage: MemberStage| MirrorMember {
            volume: "shop_v".into(),
            size_bytes: 1 << 30,
            stage: stage.into(),
            ..MirrorMember::default()
        };
        let volume = LocalVolume {
            name: "shop_v".into(),
            locations: vec![VolumeLocation::default()],
            mirror: stage
                .map(|stage| MirrorStatus { volumes: vec![member(stage)], ..<_>::default() }),
            ..<_>::default()
        };
        let volumes = Volumes(vec![volume]);
        let mut notes = keep(&mut stack, &volumes);
        stack.place(&[]).unwrap();
        notes.extend(conversions(&stack, &[&deployed.services[0].spec], &volumes));
        (notes.concat(), requested(&stack).remove("shop_v"))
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
        assert_eq!(redeploy(on, on, None).0, "", "a recovered volume stays on one copy");
        assert!(redeploy(off, on, None).0.contains("becomes replicated"));
    }

    #[test]
    fn the_top_level_key_announces_the_conversion_of_an_image_volume_once() {
        let volumes = Volumes(vec![LocalVolume {
            name: image_volume::name("shop_db", 1, "/data"),
            locations: vec![VolumeLocation::default()],
            ..LocalVolume::default()
        }]);
        let placed = |key: &str, mounts: &str| {
            let services = format!("services: {{db: {{image: a, volumes: [{mounts}]}}}}");
            let mut stack = stack_of(&format!("name: shop\n{key}\n{services}\nvolumes: {{v: }}"));
            stack.place(&[]).unwrap();
            stack
        };

        let stack = placed("x-replicated: true", "");
        let notes = conversions(&stack, &[], &volumes).concat();
        assert!(notes.contains("becomes replicated"), "{notes}");

        let mut deployed = stack.services[0].spec.clone();
        labels_mut(&mut deployed).insert(LABEL.to_owned(), Coverage::On.name().to_owned());
        assert_eq!(conversions(&stack, &[&deployed], &volumes).concat(), "");

        // Neither of these projects replicates the volume.
        for stack in [placed("", ""), placed("x-replicated: true", "'v:/data'")] {
            assert_eq!(conversions(&stack, &[], &volumes).concat(), "");
        }
    }
}
