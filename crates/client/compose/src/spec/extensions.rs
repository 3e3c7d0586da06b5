//! Warns of our own `x-` keys where they are misplaced or misspelled. The Compose specification
//! lets a file have any such key anywhere, so nothing else would notice.

use serde_json::Value;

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

const ON_VOLUME_OR_MOUNT: &str = "on a volume or a mount";
const ON_VOLUME_MOUNT_OR_TOP: &str = "on a volume or a mount, or at the top level";

/// Each key, the mappings in which it is read, and how to tell the user.
const KEYS: [(&str, &[&str], &str); 17] = [
    ("x-backup", &[TOP, MOUNT, VOLUME], ON_VOLUME_MOUNT_OR_TOP),
    ("x-canary", &[UPDATE], "in deploy.update_config"),
    ("x-constraints", &[PORT], "on a port"),
    ("x-copies", &[TOP, MOUNT, VOLUME], ON_VOLUME_MOUNT_OR_TOP),
    ("x-exclusive", &[MOUNT, VOLUME], ON_VOLUME_OR_MOUNT),
    ("x-first-start-deadline", &[UPDATE], "in deploy.update_config"),
    ("x-interface", &[PORT], "on a port"),
    ("x-keep-logs", &[SERVICE], "on a service"),
    ("x-job-deadline", &[DEPLOY], "in deploy"),
    ("x-members", &[SERVICE], "on a service"),
    ("x-pin", &[MOUNT, VOLUME], ON_VOLUME_OR_MOUNT),
    ("x-replicated", &[VOLUME], "on a volume"),
    ("x-rollback-on-errors", &[UPDATE], "in deploy.update_config"),
    ("x-routes", &[SERVICE], "on a service"),
    ("x-scale", &[SERVICE], "on a service"),
    ("x-snapshot", &[UPDATE], "in deploy.update_config"),
    ("x-schedule", &[DEPLOY], "in deploy"),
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
            if let Some(warning) = warning(key, value.value, shape) {
                context.warn(&value, warning);
            }
        } else if !FREE_FORM.split(' ').any(|free| free == key) {
            visit(context, &value, &join(shape, key));
        }
    }
}

fn warning(key: &str, value: &Value, shape: &str) -> Option<String> {
    // Mappings and lists at the top level hold YAML anchors, whatever they are called. The
    // exception is a mapping with `to`, which looks like the settings of `x-backup`.
    let is_anchor = shape == TOP && (value.is_array() || value.is_object());
    if is_anchor && value.get("to").is_none() {
        return None;
    }

    if let Some((_, shapes, place)) = KEYS.iter().find(|(name, ..)| *name == key) {
        let warning = format!("the key has no effect here; it belongs {place}");
        return (!shapes.contains(&shape)).then_some(warning);
    }

    let key = key.to_lowercase().replace('_', "-");
    let (name, shapes, place) = KEYS.iter().find(|(name, ..)| is_similar(&key, name))?;
    if shapes.contains(&shape) {
        return Some(format!("unknown key; did you mean {name}?"));
    }

    // Many words resemble a short key, so it is suggested only where it would work.
    if name.len() <= "x-scale".len() {
        return None;
    }
    Some(format!("unknown key; did you mean {name} {place}?"))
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
