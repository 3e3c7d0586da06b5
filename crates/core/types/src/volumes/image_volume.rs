//! Volumes that only an image declares, with `VOLUME`.
//!
//! Only the node that has pulled an image knows them, so they are not in the spec. The node gives
//! each one a name from which the managers can tell the service and the slot that it belongs to.

use crate::container::ContainerSpec;
use crate::one_off::OneOff;
use crate::service::ServiceSpec;

/// Container label: whether the image's volumes get names, so that they outlive the task. See
/// [`are_kept`] for a spec without it.
pub const LABEL: &str = "swarm.volume.image";

/// Separates the slot from the path in a name.
const INFIX: &str = ".image.";

/// The maximum length of the readable part of a path in a name.
const SLUG_BYTES_MAX: usize = 120;

/// How many underscores of a name are also read as dots.
const UNDERSCORES_MAX: usize = 6;

/// The parts of the name of an image volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Name<'a> {
    /// The name of the service.
    pub service: &'a str,
    /// The slot of the task.
    pub slot: u64,
    suffix: &'a str,
}

impl Name<'_> {
    /// Whether this is the volume for a path in the container.
    pub fn is_at(&self, target: &str) -> bool {
        self.suffix == suffix(target)
    }

    /// The path in the container, unless it has characters that a name cannot hold. An underscore
    /// may stand for a dot, as in `/root/.cache`, and the hash tells which one does.
    pub fn target(&self) -> Option<String> {
        let (slug, _) = self.suffix.rsplit_once('-')?;
        let mut readings = vec![format!("/{}", slug.replace('.', "/"))];
        for (index, _) in slug.match_indices('_').take(UNDERSCORES_MAX) {
            for mut reading in readings.clone() {
                // A reading begins with a slash, which the slug lacks.
                let at = index + 1;
                reading.replace_range(at..=at, ".");
                readings.push(reading);
            }
        }
        readings.into_iter().find(|target| normalized(target) == *target && self.is_at(target))
    }
}

/// Whether the tasks of a spec keep the volumes of their image. They do by default, except in a
/// global service, and in runs that start empty under Docker too.
pub fn are_kept(spec: &ServiceSpec) -> bool {
    let is_left_open =
        spec.task.container().is_some_and(|container| !container.labels.contains_key(LABEL));
    let is_lasting =
        !spec.mode.is_global() && spec.options.schedule.is_none() && OneOff::of(spec).is_none();
    (is_left_open && is_lasting) || are_asked_for(spec)
}

/// Whether a spec itself asks to keep the volumes of its image, with the label or as a member of a
/// set. Only then does every node keep them, at any feature level.
pub fn are_asked_for(spec: &ServiceSpec) -> bool {
    spec.task.container().is_some_and(|container| {
        are_kept_by(container)
            || (crate::members::is_member(spec) && !container.labels.contains_key(LABEL))
    })
}

/// Whether a container keeps the volumes of its image.
pub fn are_kept_by(container: &ContainerSpec) -> bool {
    container.labels.get(LABEL).is_some_and(|v| v == "true")
}

/// Returns the value of the label if it is neither `true` nor `false`. It counts as `false`.
pub fn unknown_value(container: &ContainerSpec) -> Option<&str> {
    let value = container.labels.get(LABEL)?;
    value.parse::<bool>().is_err().then_some(value)
}

/// The start of the names of all image volumes of a service. A service's name has no dot.
pub fn service_prefix(service: &str) -> String {
    format!("{service}.")
}

/// The start of the names of the image volumes of one slot.
pub fn slot_prefix(service: &str, slot: impl std::fmt::Display) -> String {
    format!("{service}.{slot}{INFIX}")
}

/// The name of the volume for a path in the containers of a slot. It must never change between
/// releases, because existing volumes are found by it.
pub fn name(service: &str, slot: impl std::fmt::Display, target: &str) -> String {
    slot_prefix(service, slot) + &suffix(target)
}

/// Splits the name of an image volume. Returns `None` for any other name.
pub fn parse(name: &str) -> Option<Name<'_>> {
    let (owner, suffix) = name.split_once(INFIX)?;
    let (service, digits) = owner.split_once('.')?;
    let slot = digits.parse().ok().filter(|n: &u64| n.to_string() == digits)?;

    // A restore keeps the previous data in `NAME.before-ID`, and the ID may look like a hash.
    let is_spare = suffix.rsplit_once(".before-").is_some_and(|(name, _)| ends_with_hash(name));
    (ends_with_hash(suffix) && !is_spare).then_some(Name { service, slot, suffix })
}

fn ends_with_hash(suffix: &str) -> bool {
    suffix
        .rsplit_once('-')
        .is_some_and(|(_, hash)| hash.len() == 8 && hash.bytes().all(|b| b.is_ascii_hexdigit()))
}

/// A path in a container as the engine reads it: absolute, and without empty or dot components.
pub fn normalized(target: &str) -> String {
    let mut parts = Vec::new();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

fn suffix(target: &str) -> String {
    let path = normalized(target);
    let readable = |c: char| match c {
        '/' => '.',
        '-' | '0'..='9' | 'a'..='z' | 'A'..='Z' => c,
        _ => '_',
    };
    let slug = path.chars().skip(1).take(SLUG_BYTES_MAX).map(readable);
    let hash = crate::hash::fnv1a(&path);
    format!("{}-{hash:08x}", slug.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::is_volume_name;

    #[test]
    fn a_name_tells_its_service_slot_and_path() {
        let volume = name("shop_db", 2, "/var/lib/my-db/");
        // This name must never change, or existing services would lose their volumes.
        assert_eq!(volume, "shop_db.2.image.var.lib.my-db-1dd1652f");
        let parts = parse(&volume).unwrap();
        assert_eq!((parts.service, parts.slot), ("shop_db", 2));
        assert_eq!(parts.target().as_deref(), Some("/var/lib/my-db"));
        assert!(parts.is_at("var/./lib//x/../my-db") && !parts.is_at("/var/lib"));
    }

    #[test]
    fn a_path_with_dots_and_underscores_is_read_back() {
        for path in ["/home/node/.n8n", "/srv/my_app/conf.d", "/a_b"] {
            assert_eq!(parse(&name("db", 1, path)).unwrap().target().as_deref(), Some(path));
        }
        assert_eq!(parse(&name("db", 1, "/my data")).unwrap().target(), None);
    }

    #[test]
    fn other_names_are_not_image_volumes() {
        let volume = name("db", 1, "/data");
        let changed = [(".1.", ".01."), (".1.", ".+1."), (".1.", "."), ("-", "")];
        for (old, new) in changed {
            assert_eq!(parse(&volume.replace(old, new)), None, "{old} to {new}");
        }
        assert_eq!(parse(&format!("{volume}.before-abc")), None);
        assert_eq!(parse("shop_db-data-0d7479cd-1"), None);
    }

    #[test]
    fn every_path_gives_a_valid_name_of_its_own() {
        let pieces = ["/", "a", ".", "-", "é", " ", ".image.", "{{", &"x".repeat(90)];
        let mut paths = std::collections::BTreeMap::new();
        for number in 0..pieces.len().pow(4) {
            let piece = |place| pieces[number / pieces.len().pow(place) % pieces.len()];
            let target = normalized(&(0..4).map(piece).collect::<String>());
            let volume = name(&"s".repeat(63), u64::MAX, &target);
            let parts = parse(&volume).unwrap();
            assert!(is_volume_name(&volume) && parts.is_at(&target), "{target}");
            assert!(parts.target().is_none_or(|read| read == target), "{target}");
            assert_eq!(*paths.entry(volume).or_insert(target.clone()), target);
        }
    }

    #[test]
    fn the_previous_data_of_a_restore_is_no_image_volume() {
        assert!(parse(&format!("{}.before-0123abcd", name("db", 1, "/data"))).is_none());
        assert!(parse(&name("db", 1, "/data/before")).is_some());
    }
}
