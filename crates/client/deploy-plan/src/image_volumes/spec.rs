//! Reads from a spec whether it keeps the volumes of its image, and under which names.

use types::image_volume::{self, LABEL};
use types::members::{self, Members};
use wire::api::ServiceSpec;

use crate::spec::{container, is_scheduled};

/// Stands for the slot in the name of an anonymous volume.
pub(super) const SLOT: &str = "{{.Task.Slot}}";

/// The volume that holds what Docker keeps in an anonymous volume at `target`, if there is one.
pub fn volume_at(spec: &ServiceSpec, slot: u64, target: &str) -> Option<String> {
    let name = &spec.annotations.as_ref()?.name;
    let container = container(spec)?;

    match container.mounts.iter().find(|mount| mount.target == target) {
        Some(mount) => {
            mount.source.contains(SLOT).then(|| mount.source.replace(SLOT, &slot.to_string()))
        }
        None => wants_label(spec).then(|| image_volume::name(name, slot, target)),
    }
}

/// Whether `compose up` keeps the image volumes of a service. The runs of a scheduled job are like
/// those of `docker compose run`, which start empty.
pub(crate) fn wants_label(spec: &ServiceSpec) -> bool {
    let given = container(spec).and_then(|container| container.labels.get(LABEL));
    given.map_or(!is_scheduled(spec), |v| v == "true")
}

pub(crate) fn is_member(spec: &ServiceSpec) -> bool {
    let labels = spec.annotations.as_ref().map(|annotations| &annotations.labels);
    let setting = labels.and_then(|labels| labels.get(members::LABEL));
    setting.is_some_and(|text| Members::parse_setting(text) != Ok(None))
}

pub(crate) fn has_label(spec: &ServiceSpec) -> bool {
    container(spec).is_some_and(|container| container.labels.contains_key(LABEL))
}
