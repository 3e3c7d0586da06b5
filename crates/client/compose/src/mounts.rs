//! Volumes of a service, in the short and the long form.

use std::path::{Component, PathBuf};

use crate::field::{Field, Result, keyed};
use crate::service::Context;
use crate::stack::{STACK_LABEL, is_external};

/// The value of `--mount` for a volume of a service.
pub(crate) fn mount(
    context: &Context<'_>,
    field: &Field<'_>,
    ignored: &mut Vec<String>,
) -> Result<String> {
    let pairs = match field.value.is_object() {
        true => long(context, field, ignored)?,
        false => short(context, field, ignored)?,
    };
    Ok(keyed(&pairs))
}

/// Source, target and options of `[SOURCE:]TARGET[:OPTIONS]`.
pub(crate) fn parts(text: &str) -> Option<(&str, &str, &str)> {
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

type Pairs = Vec<(&'static str, String)>;

/// `SOURCE:TARGET:OPTIONS`; a source that looks like a path is one of the node.
fn short(context: &Context<'_>, field: &Field<'_>, ignored: &mut Vec<String>) -> Result<Pairs> {
    let text = field.text()?;
    let Some((source, target, options)) = parts(&text) else {
        return field.fail(format!("\"{text}\" is not [SOURCE:]TARGET[:OPTIONS]"));
    };
    if options.starts_with('\\') {
        return field.fail(format!("\"{text}\" has a path of Windows; nodes run Linux"));
    }
    let is_path = source.starts_with(['/', '.', '~']);
    let mut pairs = match is_path {
        true => vec![
            ("type", "bind".to_owned()),
            ("source", path(context, field, source)?),
        ],
        false => volume(context, field, source)?,
    };
    pairs.push(("target", target.to_owned()));
    for option in options.split(',').filter(|option| !option.is_empty()) {
        pairs.push(match option {
            "ro" => ("readonly", "true".to_owned()),
            "rw" | "z" | "Z" | "delegated" | "cached" | "consistent" => continue,
            "nocopy" if !is_path => ("volume-nocopy", "true".to_owned()),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" if is_path => {
                ("bind-propagation", option.to_owned())
            }
            // Docker passes over these without a word.
            _ => {
                ignored.push(format!("{}:{option}", field.path));
                continue;
            }
        });
    }
    Ok(pairs)
}

fn long(context: &Context<'_>, field: &Field<'_>, ignored: &mut Vec<String>) -> Result<Pairs> {
    let kind = match field.get("type")? {
        Some(kind) => kind.text()?,
        None => "volume".to_owned(),
    };
    let source = field
        .get("source")?
        .map(|source| source.text())
        .transpose()?;
    let source = source.unwrap_or_default();
    let mut pairs = match kind.as_str() {
        "volume" => volume(context, field, &source)?,
        "bind" if source.is_empty() => return field.fail("a bind needs a source"),
        "bind" => vec![("type", kind), ("source", path(context, field, &source)?)],
        _ if source.is_empty() => vec![("type", kind)],
        _ => vec![("type", kind), ("source", source)],
    };
    for (key, value) in field.map()? {
        match key {
            "type" | "source" => {}
            "target" => pairs.push(("target", value.text()?)),
            "read_only" => pairs.push(("readonly", value.truth()?.to_string())),
            "consistency" => pairs.push(("consistency", value.text()?)),
            "bind" | "volume" | "tmpfs" => {
                for (option, value) in value.map()? {
                    let Some(name) = named(key, option) else {
                        ignored.push(value.path);
                        continue;
                    };
                    let values = match option {
                        "labels" => value.pairs()?,
                        "mode" => vec![value.mode()?],
                        _ => vec![value.text()?],
                    };
                    pairs.extend(values.into_iter().map(|value| (name, value)));
                }
            }
            _ => return value.fail("unknown key"),
        }
    }
    Ok(pairs)
}

fn named(kind: &str, option: &str) -> Option<&'static str> {
    Some(match (kind, option) {
        ("bind", "propagation") => "bind-propagation",
        ("bind", "create_host_path") => "bind-create-src",
        ("bind", "recursive") => "bind-recursive",
        ("volume", "labels") => "volume-label",
        ("volume", "nocopy") => "volume-nocopy",
        ("volume", "subpath") => "volume-subpath",
        ("tmpfs", "size") => "tmpfs-size",
        ("tmpfs", "mode") => "tmpfs-mode",
        _ => return None,
    })
}

/// A volume by its name in the file; without one the engine makes one for the container.
fn volume(context: &Context<'_>, field: &Field<'_>, name: &str) -> Result<Pairs> {
    let mut pairs = vec![("type", "volume".to_owned())];
    if name.is_empty() {
        return Ok(pairs);
    }
    let declared = context.declared("volumes", name)?;
    let Some(declared) = declared else {
        return field.fail(format!("volume \"{name}\" is not declared under volumes"));
    };
    pairs.push(("source", context.full_name(name, &declared)?));
    if !is_external(&declared)? {
        pairs.push(("volume-label", format!("{STACK_LABEL}={}", context.stack)));
    }
    for (key, value) in declared.map()? {
        match key {
            "driver" => pairs.push(("volume-driver", value.text()?)),
            "driver_opts" => {
                let options = value.pairs()?.into_iter();
                pairs.extend(options.map(|option| ("volume-opt", option)));
            }
            "labels" => {
                let labels = value.pairs()?.into_iter();
                pairs.extend(labels.map(|label| ("volume-label", label)));
            }
            "name" | "external" => {}
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(pairs)
}

/// The value of `--mount` for `TARGET[:OPTIONS]` in memory.
pub(crate) fn in_memory(field: &Field<'_>, ignored: &mut Vec<String>) -> Result<String> {
    let text = field.text()?;
    let (target, options) = text.split_once(':').unwrap_or((&text, ""));
    let mut pairs = vec![("type", "tmpfs".to_owned()), ("target", target.to_owned())];
    for option in options.split(',').filter(|option| !option.is_empty()) {
        pairs.push(match option.split_once('=') {
            Some(("size", size)) => ("tmpfs-size", size.to_owned()),
            Some(("mode", mode)) => ("tmpfs-mode", mode.to_owned()),
            // Engines set these anyway.
            None if ["rw", "noexec", "nosuid", "nodev"].contains(&option) => continue,
            None if option == "exec" => ("tmpfs-options", option.to_owned()),
            _ => {
                ignored.push(format!("{} ({option})", field.path));
                continue;
            }
        });
    }
    Ok(keyed(&pairs))
}

/// A path on the nodes; one that is relative begins where the file is.
fn path(context: &Context<'_>, field: &Field<'_>, text: &str) -> Result<String> {
    let mut whole = PathBuf::new();
    for part in context.path(field, text)?.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => _ = whole.pop(),
            part => whole.push(part),
        }
    }
    Ok(whole.display().to_string())
}
