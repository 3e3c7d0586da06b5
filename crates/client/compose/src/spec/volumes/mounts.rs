//! Volumes and other mounts of a service.

use docker_cli::parse::mount;
use types::claim::{COPIES_LABEL, EXCLUSIVE_LABEL, MULTI_WRITER_LABEL, PIN_LABEL};

use super::{binds, placement, remembered, replication, settings};
use crate::error::Result;
use crate::field::{Field, keyed};
use crate::load::Project;
use crate::load::short::{checked_volume_parts, is_path, is_propagation, volume_parts};
use crate::spec::context::{Context, is_external};
use crate::spec::keys::REMOVE_HINT;
use crate::spec::service::Builder;
use crate::spec::{EXTERNAL_LABEL, STACK_LABEL, names};

/// The longest chain of `volumes_from`.
const INHERITED_MAX: usize = 8;

pub(in crate::spec) const SLOT_TEMPLATE: &str = "{{.Task.Slot}}";

/// A mount as the keys and values of `--mount`.
pub(crate) type Pairs = Vec<(&'static str, String)>;

/// Adds a mount, unless the service already has an identical one.
pub(in crate::spec) fn add(b: &mut Builder<'_>, field: &Field<'_>, pairs: &Pairs) -> Result<()> {
    let mount = parse(pairs).or_else(|why| field.fail(why))?;
    if !b.container.mounts.contains(&mount) {
        b.flag("mount", keyed(pairs));
        b.container.mounts.push(mount);
        placement::record(b, field, pairs)?;
    }
    Ok(())
}

pub(super) fn parse(pairs: &Pairs) -> std::result::Result<wire::api::Mount, String> {
    let owned = pairs.iter().map(|(k, v)| ((*k).to_owned(), v.clone()));
    mount::from_pairs(owned)
}

pub(in crate::spec) fn volumes(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let owner = b.name;
    value.items().iter().try_for_each(|item| volume(b, owner, item, false))
}

/// Adds an entry of `volumes` of the service `owner`, which is another service if the entry comes
/// through `volumes_from`. `read_only` forces the mount to be read-only.
fn volume(builder: &mut Builder<'_>, owner: &str, item: &Field<'_>, read_only: bool) -> Result<()> {
    let context = builder.context;
    if let Some(bind) = binds::inside_project(context.project, item)? {
        let is_read_only = read_only || bind.is_read_only;
        if binds::convert(builder, &binds::Bind { is_read_only, ..bind })? {
            return Ok(());
        }
    }

    let mut pairs =
        if item.value.is_object() { long(context, item)? } else { short(context, item)? };
    let value_of = |key: &str| pairs.iter().find(|(name, _)| *name == key).map(|(_, v)| v.clone());
    if value_of("type").is_some_and(|kind| kind == "volume") && value_of("source").is_none() {
        if context.is_compose() {
            // Give the volume a stable name, because Compose keeps an anonymous volume when it
            // replaces the container.
            let target = value_of("target").unwrap_or_default();
            pairs.push(("source", anonymous_name(context.project, owner, &target)));
            pairs.push(stack_label(context));
        } else if owner != builder.name {
            context.refuse_because(
                item,
                "an anonymous volume cannot be shared",
                "give the volume a name",
            );
        }
    }

    if read_only {
        pairs.push(("readonly", "true".to_owned()));
    }
    add(builder, item, &pairs)
}

/// The name of the volume that stands for an anonymous one, with a template for the slot.
pub(in crate::spec) fn anonymous_name(project: &Project, service: &str, target: &str) -> String {
    let name = names::derived(&format!("{}_{service}{target}", project.name));
    format!("{name}-{SLOT_TEMPLATE}")
}

fn target_of(item: &Field<'_>) -> String {
    let short = || Some(volume_parts(item.value.as_str()?)?.1);
    item.value["target"].as_str().or_else(short).unwrap_or_default().to_owned()
}

/// Adds the mounts of `volumes_from`, except where the service has one of its own.
pub(in crate::spec) fn inherit(b: &mut Builder<'_>) -> Result<()> {
    let own_volumes = b.field.items_of("volumes")?;
    let mut targets: std::collections::BTreeSet<_> = own_volumes.iter().map(target_of).collect();
    // Each service is paired with whether a `:ro` on the way to it makes its mounts read-only.
    let mut unvisited = vec![(b.field.clone(), false)];
    let mut count = 0;
    while let Some((service, read_only)) = unvisited.pop() {
        for entry in service.items_of("volumes_from")? {
            let text = entry.text()?;
            let (name, mode) = text.split_once(':').unwrap_or((&text, ""));
            let Some(other) = b.context.declared("services", name)? else {
                b.context.refuse(&entry, "share a named volume instead");
                continue;
            };
            count += 1;
            if count > INHERITED_MAX {
                return entry
                    .fail(format!("it leads to a cycle or to more than {INHERITED_MAX} services"));
            }

            // Without a volume in the file, the key can only mean those of the image.
            let items = other.items_of("volumes")?;
            let unshared = format!("volumes that only the image of {name} declares are not shared");
            if items.is_empty() && other.items_of("volumes_from")?.is_empty() {
                let hint = "list the paths of those volumes under the volumes of that service";
                b.context.refuse_because(&entry, unshared, hint);
            } else {
                b.context.warn(&entry, unshared);
            }

            let read_only = read_only || mode == "ro";
            for item in items {
                if targets.insert(target_of(&item)) {
                    volume(b, name, &item, read_only)?;
                }
            }
            unvisited.push((other, read_only));
        }
    }
    Ok(())
}

/// Converts `SOURCE:TARGET:OPTIONS` in the stack dialect. A source that looks like a path becomes a
/// bind mount of that path on the node.
fn short(context: &Context<'_>, field: &Field<'_>) -> Result<Pairs> {
    let text = field.text()?;
    let (source, target, options) = checked_volume_parts(field, &text)?;
    let mut pairs = if is_path(source) {
        bind(context, field, source)?
    } else {
        named_volume(context, field, source)?
    };
    pairs.push(("target", target.to_owned()));

    for option in options.split(',').filter(|option| !option.is_empty()) {
        match option {
            "ro" => pairs.push(("readonly", "true".to_owned())),
            "rw" | "z" | "Z" | "delegated" | "cached" | "consistent" => {}
            "nocopy" if !is_path(source) => pairs.push(("volume-nocopy", "true".to_owned())),
            _ if is_propagation(option) && is_path(source) => {
                pairs.push(("bind-propagation", option.to_owned()))
            }
            // Docker silently ignores these.
            _ => context.ignore(format!("{}:{option}", field.path)),
        }
    }
    Ok(pairs)
}

fn long(context: &Context<'_>, field: &Field<'_>) -> Result<Pairs> {
    let kind = field.text_of("type")?;
    let source = field.text_of("source")?;
    let mut pairs = match kind.as_str() {
        "" | "volume" => named_volume(context, field, &source)?,
        "bind" if source.is_empty() => return field.fail("a bind needs a source"),
        "bind" => bind(context, field, &source)?,
        _ if source.is_empty() => vec![("type", kind)],
        _ => vec![("type", kind), ("source", source)],
    };

    for (key, value) in field.map()? {
        match key {
            "type" | "source" => {}
            "target" => pairs.push(("target", context.literal(&value.text()?))),
            "read_only" => pairs.push(("readonly", value.boolean()?.to_string())),
            "consistency" => pairs.push(("consistency", value.text()?)),
            "bind" | "volume" | "tmpfs" => options(context, &value, &mut pairs)?,
            "image" => context.refuse(&value, "copy the files into a volume with a job"),
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(pairs)
}

/// The options for one type of mount.
fn options(context: &Context<'_>, field: &Field<'_>, pairs: &mut Pairs) -> Result<()> {
    for (option, value) in field.map()? {
        match (field.key(), option) {
            ("bind", "propagation") => pairs.push(("bind-propagation", value.text()?)),
            ("bind", "create_host_path") => {
                pairs.push(("bind-create-src", value.boolean()?.to_string()))
            }
            ("bind", "recursive") => pairs.push(("bind-recursive", value.text()?)),
            ("bind", "selinux") if context.is_compose() => {
                context.warn_together(
                    "mounts with :z or :Z",
                    "their paths are not relabeled; on a node with SELinux, label them yourself",
                );
            }
            ("volume", "labels") => {
                pairs.extend(
                    value.pairs()?.iter().map(|label| ("volume-label", context.literal(label))),
                );
            }
            ("volume", "nocopy") => pairs.push(("volume-nocopy", value.boolean()?.to_string())),
            ("volume", "subpath") => pairs.push(("volume-subpath", value.text()?)),
            ("tmpfs", "size") => pairs.push(("tmpfs-size", value.text()?)),
            ("tmpfs", "mode") => pairs.push(("tmpfs-mode", value.mode()?)),
            _ if option.starts_with("x-") => {}
            _ => context.leave_out(&value, REMOVE_HINT),
        }
    }
    Ok(())
}

/// Converts a bind mount of a path on the node. Relative paths start at the project directory.
fn bind(context: &Context<'_>, field: &Field<'_>, source: &str) -> Result<Pairs> {
    let path = remembered::node_path(context, field, source)?;
    let source = context.literal(&path.display().to_string());
    Ok(vec![("type", "bind".to_owned()), ("source", source)])
}

pub(in crate::spec) fn stack_label(context: &Context<'_>) -> (&'static str, String) {
    ("volume-label", format!("{STACK_LABEL}={}", context.project.name))
}

/// Converts a declared volume. An empty name gives an anonymous volume.
fn named_volume(context: &Context<'_>, field: &Field<'_>, name: &str) -> Result<Pairs> {
    let mut pairs = vec![("type", "volume".to_owned())];
    if name.is_empty() {
        return Ok(pairs);
    }

    let Some(declared) = context.declared("volumes", name)? else {
        return field.fail(format!("volume \"{name}\" is not declared under volumes"));
    };
    pairs.push(("source", context.project.full_name(name, &declared)?));
    pairs.push(if is_external(&declared)? {
        ("volume-label", format!("{EXTERNAL_LABEL}=true"))
    } else {
        stack_label(context)
    });

    for (key, value) in declared.map()? {
        let pairs_for = |flag| {
            let texts = value.pairs()?.into_iter();
            Result::Ok(texts.map(move |text| (flag, context.literal(&text))))
        };
        match key {
            "driver" => pairs.push(("volume-driver", value.text()?)),
            "driver_opts" => pairs.extend(pairs_for("volume-opt")?),
            "labels" => pairs.extend(pairs_for("volume-label")?),
            "x-pin" => pairs.push(("volume-label", format!("{PIN_LABEL}={}", value.boolean()?))),
            "x-copies" => {
                let copies = settings::copies(&value)?.name();
                pairs.push(("volume-label", format!("{COPIES_LABEL}={copies}")));
            }
            "x-exclusive" if value.boolean()? => {
                pairs.push(("volume-label", format!("{EXCLUSIVE_LABEL}=true")))
            }
            "x-multi-writer" if value.boolean()? => {
                pairs.push(("volume-label", format!("{MULTI_WRITER_LABEL}=true")));
            }
            "x-backup" => pairs.extend(super::backup::labels(context, &value)?),
            "x-replicated" => pairs.push(replication::pair(replication::value(&value)?)),
            "name" | "external" => {}
            _ if key.starts_with("x-") => {}
            _ => return value.fail("unknown key"),
        }
    }
    Ok(pairs)
}

/// `tmpfs`: a list of `TARGET[:OPTIONS]`.
pub(in crate::spec) fn tmpfs(b: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    let context = b.context;
    for item in value.items() {
        let text = item.text()?;
        let (target, options) = text.split_once(':').unwrap_or((&text, ""));
        let mut pairs = vec![("type", "tmpfs".to_owned()), ("target", context.literal(target))];
        if context.is_compose() {
            // The engine gets the options as they are written, as it does from Compose.
            pairs.extend((!options.is_empty()).then(|| ("tmpfs-options", options.to_owned())));
        }
        for option in options.split(',').filter(|o| !o.is_empty() && !context.is_compose()) {
            match option.split_once('=') {
                Some(("size", size)) => pairs.push(("tmpfs-size", size.to_owned())),
                Some(("mode", mode)) => pairs.push(("tmpfs-mode", mode.to_owned())),
                // Engines set these anyway.
                None if ["rw", "noexec", "nosuid", "nodev"].contains(&option) => {}
                None if option == "exec" => pairs.push(("tmpfs-options", option.to_owned())),
                _ => context.ignore(format!("{} ({option})", item.path)),
            }
        }
        add(b, &item, &pairs)?;
    }
    Ok(())
}
