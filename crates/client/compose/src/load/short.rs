//! The short syntax of volumes and ports, expanded into the long syntax.

use std::ops::RangeInclusive;

use serde_json::{Value, json};

use crate::error::Result;
use crate::field::Field;

/// Source, target and options of `[SOURCE:]TARGET[:OPTIONS]`.
pub(crate) fn volume_parts(text: &str) -> Option<(&str, &str, &str)> {
    let parts: Vec<_> = text.split(':').collect();
    if parts.contains(&"") {
        return None;
    }
    Some(match parts[..] {
        [target] => ("", target, ""),
        [source, target] if target.starts_with('/') => (source, target, ""),
        [target, options] => ("", target, options),
        [source, target, options] => (source, target, options),
        _ => return None,
    })
}

/// Like [`volume_parts`], but reports invalid syntax as an error of `field`.
pub(crate) fn checked_volume_parts<'a>(
    field: &Field<'_>,
    text: &'a str,
) -> Result<(&'a str, &'a str, &'a str)> {
    match volume_parts(text) {
        None => field.fail(format!("\"{text}\" is not [SOURCE:]TARGET[:OPTIONS]")),
        Some((_, _, options)) if options.starts_with('\\') => {
            field.fail(format!("\"{text}\" has a path of Windows; nodes run Linux"))
        }
        Some(parts) => Ok(parts),
    }
}

/// Whether the source of a short volume is a path and not the name of a volume.
pub(crate) fn is_path(source: &str) -> bool {
    source.starts_with(['/', '.', '~'])
}

pub(crate) fn is_propagation(option: &str) -> bool {
    // Each mode has a recursive form, such as `rshared`.
    let option = option.strip_prefix('r').unwrap_or(option);
    matches!(option, "private" | "shared" | "slave")
}

/// Expands a volume. Options that mean nothing to Docker are added to `warnings`.
pub(super) fn volume(field: &Field<'_>, warnings: &mut Vec<String>) -> Result<Value> {
    let text = field.text()?;
    let (source, target, options) = checked_volume_parts(field, &text)?;

    let mut long = json!({"type": if is_path(source) { "bind" } else { "volume" }});
    if !source.is_empty() {
        long["source"] = source.into();
    }
    long["target"] = target.into();
    if is_path(source) {
        long["bind"]["create_host_path"] = true.into();
    }

    for option in options.split(',') {
        match option {
            "" | "cached" | "delegated" | "consistent" => {}
            "ro" | "rw" => long["read_only"] = (option == "ro").into(),
            "nocopy" if !is_path(source) => long["volume"]["nocopy"] = true.into(),
            // Ignore these options, because the engine applies SELinux labels to volumes itself.
            "z" | "Z" if !is_path(source) => {}
            "z" | "Z" => long["bind"]["selinux"] = option.into(),
            _ if is_propagation(option) && is_path(source) => {
                long["bind"]["propagation"] = option.into();
            }
            _ => warnings.push(format!(
                "{}: option {option} has no effect; correct or remove it",
                field.path
            )),
        }
    }
    Ok(long)
}

/// Expands `[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]` into one entry for each target port.
pub(super) fn ports(field: &Field<'_>) -> Result<Vec<Value>> {
    let text = field.text()?;
    let (ports, protocol) = text.split_once('/').unwrap_or((&text, "tcp"));
    let mut parts = ports.rsplitn(3, ':');
    let targets = range(field, parts.next().unwrap_or_default())?;
    let published = parts.next().filter(|published| !published.is_empty());
    let address = parts.next().unwrap_or_default().trim_matches(['[', ']']);

    let sources = published.map(|text| range(field, text)).transpose()?;
    let is_range = targets.len() > 1;
    if is_range && sources.as_ref().is_some_and(|s| s.len() != targets.len()) {
        return field.fail("both port ranges must have the same length");
    }

    let entry = |(offset, target): (usize, u16)| {
        let mut long = json!({});
        if !address.is_empty() {
            long["host_ip"] = address.into();
        }
        long["target"] = target.into();
        if let Some((text, sources)) = published.zip(sources.as_ref()) {
            long["published"] = if is_range {
                (usize::from(*sources.start()) + offset).to_string().into()
            } else {
                text.into()
            };
        }
        long["protocol"] = protocol.to_lowercase().into();
        long
    };
    Ok(targets.enumerate().map(entry).collect())
}

fn range(field: &Field<'_>, text: &str) -> Result<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.parse(), last.parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
        _ => field.fail(format!("\"{text}\" is not a port or a range of ports")),
    }
}
