//! Declares our own `x-` keys, and refuses those that are misplaced or misspelled. The Compose
//! specification lets a file have any such key anywhere, so nothing else would notice.

use serde_json::Value;
use types::replication::project;

use super::context::Context;
use crate::field::{Field, join};

// The shapes of the mappings that have our keys. A shape is a path with `*` for names and without
// list positions.
const TOP: &str = "";
const SERVICE: &str = "services.*";
const DEPLOY: &str = "services.*.deploy";
const UPDATE: &str = "services.*.deploy.update_config";
const PORT: &str = "services.*.ports";
const MOUNT: &str = "services.*.volumes";
const VOLUME: &str = "volumes.*";

/// Where a key is read.
struct Place {
    shapes: &'static [&'static str],
    /// How to tell the user.
    words: &'static str,
    /// What precedes the key in a path that begins at its service, volume or port.
    path: &'static str,
}

const AT_TOP: Place = Place { shapes: &[TOP], words: "at the top level", path: "" };
const ON_SERVICE: Place = Place { shapes: &[SERVICE], words: "on a service", path: "" };
const IN_DEPLOY: Place = Place { shapes: &[DEPLOY], words: "in deploy", path: "deploy." };
const IN_UPDATE: Place =
    Place { shapes: &[UPDATE], words: "in deploy.update_config", path: "deploy.update_config." };
const ON_PORT: Place = Place { shapes: &[PORT], words: "on a port", path: "" };
const ON_MOUNT: Place = Place { shapes: &[MOUNT], words: "on a mount", path: "" };
const ON_VOLUME_OR_MOUNT: Place =
    Place { shapes: &[MOUNT, VOLUME], words: "on a volume or a mount", path: "" };
const ON_VOLUME_MOUNT_OR_TOP: Place = Place {
    shapes: &[TOP, MOUNT, VOLUME],
    words: "on a volume or a mount, or at the top level",
    path: "",
};

/// Each key, its place, and the labels that a deploy's diff shows under it. A label that ends with
/// a dot is the prefix of those that store the key's fields.
const KEYS: [(&str, Place, &[&str]); 21] = [
    ("x-backup", ON_VOLUME_MOUNT_OR_TOP, &["swarm.volume.backup."]),
    ("x-canary", IN_UPDATE, &["swarm.update.canary"]),
    ("x-constraints", ON_PORT, &[]),
    ("x-copies", ON_VOLUME_MOUNT_OR_TOP, &["swarm.volume.copies"]),
    ("x-decrypt", ON_MOUNT, &[]),
    ("x-drill", AT_TOP, &[types::copies::DRILL_LABEL, "swarmctl.drill."]),
    ("x-exclusive", ON_VOLUME_OR_MOUNT, &["swarm.volume.exclusive"]),
    ("x-first-start-deadline", IN_UPDATE, &["swarm.update.first-start-deadline"]),
    ("x-interface", ON_PORT, &[]),
    ("x-keep-logs", ON_SERVICE, &[]),
    ("x-job-deadline", IN_DEPLOY, &["swarm.schedule.deadline"]),
    ("x-members", ON_SERVICE, &["swarm.update.members"]),
    ("x-multi-writer", ON_VOLUME_OR_MOUNT, &["swarm.volume.multi-writer"]),
    ("x-pin", ON_VOLUME_OR_MOUNT, &["swarm.volume.pin"]),
    ("x-preview", AT_TOP, &[types::copies::PREVIEW_LABEL]),
    ("x-replicated", ON_VOLUME_MOUNT_OR_TOP, &["swarm.volume.replicated", project::LABEL]),
    ("x-rollback-on-errors", IN_UPDATE, &["swarm.update.rollback-on-errors"]),
    ("x-routes", ON_SERVICE, &[]),
    ("x-scale", ON_SERVICE, &["swarm.strategy.autoscale"]),
    ("x-snapshot", IN_UPDATE, &["swarm.update.snapshot", "swarm.update.snapshot-required"]),
    ("x-schedule", IN_DEPLOY, &["swarm.schedule", "swarm.schedule."]),
];

/// Mappings whose keys are names that the user chooses.
const NAMED: [&str; 7] = [
    "services",
    "volumes",
    "networks",
    "secrets",
    "configs",
    "services.*.networks",
    "services.*.depends_on",
];

/// Keys whose content is the user's own data.
const FREE_FORM: &str =
    "annotations args driver_opts environment extra_hosts labels options sysctls";

/// The endings of plurals, nouns and verb forms.
const ENDINGS: [&str; 13] =
    ["e", "s", "y", "ed", "es", "ys", "ied", "ies", "ing", "ion", "ned", "ning", "ying"];

/// Returns whether an `x-` key is one of ours.
pub(crate) fn is_own_extension(key: &str) -> bool {
    KEYS.iter().any(|(name, ..)| *name == key)
}

/// Returns the path of the `x-` key that a label stores, such as `deploy.x-schedule.timezone`.
pub fn extension_of_label(label: &str) -> Option<String> {
    if let Some((key, place, _)) = KEYS.iter().find(|(.., labels)| labels.contains(&label)) {
        return Some(format!("{}{key}", place.path));
    }

    KEYS.iter().find_map(|(key, place, labels)| {
        let prefix = labels.iter().find(|label| label.ends_with('.'))?;
        let field = match label.strip_prefix(prefix)? {
            "time-zone" => "timezone",
            field => field,
        };
        Some(format!("{}{key}.{field}", place.path))
    })
}

/// Checks all keys of a project.
pub(super) fn check(context: &Context<'_>) {
    visit(context, &Field::at("", &context.project.model), TOP);
}

/// `shape` is the path of the field, with `*` for names and without list positions.
fn visit(context: &Context<'_>, field: &Field<'_>, shape: &str) {
    if field.value.is_array() {
        for item in field.items() {
            visit(context, &item, shape);
        }
        return;
    }
    if !field.value.is_object() {
        return;
    }

    for (key, value) in field.map().unwrap_or_default() {
        if NAMED.contains(&shape) {
            visit(context, &value, &join(shape, "*"));
        } else if key.starts_with("x-") {
            if let Some(mistake) = mistake(key, value.value, shape) {
                context.refuse_because(&value, mistake, "if the key is your own, rename it");
            }
        } else if !FREE_FORM.split(' ').any(|free| free == key) {
            visit(context, &value, &join(shape, key));
        }
    }
}

/// Says how a key misses one of ours. Such a key may be meant to close a port or to keep data.
fn mistake(key: &str, value: &Value, shape: &str) -> Option<String> {
    // Mappings and lists at the top level hold YAML anchors, whatever they are called. The
    // exception is a mapping with `to`, which looks like the settings of `x-backup`.
    let is_anchor = shape == TOP && (value.is_array() || value.is_object());
    if is_anchor && value.get("to").is_none() {
        return None;
    }

    if let Some((_, Place { shapes, words, .. }, _)) = KEYS.iter().find(|(name, ..)| *name == key) {
        let mistake = format!("the key has no effect here; it belongs {words}");
        return (!shapes.contains(&shape)).then_some(mistake);
    }

    let key = key.to_lowercase().replace('_', "-");
    let (name, Place { shapes, words, .. }, _) =
        KEYS.iter().find(|(name, ..)| is_similar(&key, name))?;
    if shapes.contains(&shape) {
        return Some(format!("unknown key; did you mean {name}?"));
    }

    // Many words resemble a short key, so it is suggested only where it would work.
    if name.len() <= "x-scale".len() {
        return None;
    }
    Some(format!("unknown key; did you mean {name} {words}?"))
}

/// Whether a key is another form of a name, or one typing error away from it, or two from a long
/// name.
fn is_similar(key: &str, name: &str) -> bool {
    let errors = if name.len() > "x-copies".len() { 2 } else { 1 };
    is_within(key.as_bytes(), name.as_bytes(), errors)
        || stems(key).any(|stem| stems(name).any(|other| stem == other))
}

/// Returns a word, and what is left of it without each English ending that it has.
fn stems(word: &str) -> impl Iterator<Item = &str> {
    let stems = ENDINGS.iter().filter_map(|end| word.strip_suffix(end));
    stems.chain([word])
}

/// Whether at most this many insertions, deletions, replacements and swaps turn `a` into `b`.
fn is_within(a: &[u8], b: &[u8], errors: u8) -> bool {
    let same = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let (a, b) = (&a[same..], &b[same..]);
    let Some(errors) = errors.checked_sub(1).filter(|_| a != b) else {
        return a == b;
    };
    // Try each edit at the first difference. A pair is the number of bytes that the edit consumes
    // of `a` and of `b`.
    let is_swapped = matches!((a, b), ([p, q, ..], [r, s, ..]) if p == s && q == r);
    let skips = [(1, 0), (0, 1), (1, 1)].into_iter();
    skips.chain(is_swapped.then_some((2, 2))).any(|(i, j)| {
        let rest = a.get(i..).zip(b.get(j..));
        rest.is_some_and(|(a, b)| is_within(a, b, errors))
    })
}

#[cfg(test)]
mod tests {
    use types::settings::SETTINGS;

    use super::*;

    #[test]
    fn every_label_in_the_table_is_a_setting() {
        // The settings of drills and previews are stored as ordinary labels.
        let labels = KEYS.iter().flat_map(|(.., labels)| *labels);
        for label in labels.filter(|label| !label.starts_with("swarmctl.")) {
            let is_known =
                |key: &str| key == *label || label.ends_with('.') && key.starts_with(label);
            assert!(SETTINGS.iter().any(|setting| is_known(setting.key)), "{label}");
        }
    }

    #[test]
    fn a_label_is_shown_under_its_own_key_or_as_a_field_of_one() {
        for (label, expected) in [
            ("swarm.update.canary", Some("deploy.update_config.x-canary")),
            ("swarm.schedule", Some("deploy.x-schedule")),
            ("swarm.schedule.deadline", Some("deploy.x-job-deadline")),
            ("swarm.schedule.time-zone", Some("deploy.x-schedule.timezone")),
            ("swarm.volume.backup.to", Some("x-backup.to")),
            ("swarm.volume.replicated-with", None),
        ] {
            assert_eq!(extension_of_label(label).as_deref(), expected, "{label}");
        }
    }
}
