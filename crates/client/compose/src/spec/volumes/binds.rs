//! Bind mounts from inside the project. Their sources exist only on the client, so files are sent
//! as configs, and a data directory becomes a volume.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use types::seed::PARTS_LABEL;
use wire::api::FileTarget;

use super::{mounts, seed};
use crate::error::Result;
use crate::field::Field;
use crate::host::clean;
use crate::load::short::volume_parts;
use crate::spec::files::{self, CONFIG_BYTES_MAX, File, FileKind, Source};
use crate::spec::service::Builder;
use crate::spec::{DIRECTORY_LABEL, names};

/// The maximum number of entries in a bound directory. Each file becomes a separate mount.
const ENTRIES_MAX: usize = 256;

/// The maximum size of all files of a project. Managers and nodes keep them in memory.
pub(in crate::spec) const TOTAL_BYTES_MAX: usize = 16 << 20;

const SECRET_BYTES_MAX: u64 = 500 << 10;

/// Files that only make Git keep an empty directory.
const PLACEHOLDERS: [&str; 2] = [".gitkeep", ".keep"];

const NODE_HINT: &str =
    "put the files into the image, or copy them to the nodes and bind their absolute path";
const SEED_HINT: &str = "move the content away to start with an empty volume, or copy the \
                         directory to a node and bind its absolute path";

/// A bind mount whose source is inside the project.
pub(in crate::spec) struct Bind<'a> {
    pub field: Field<'a>,
    /// Relative to the project directory, and empty for that directory itself.
    pub source: PathBuf,
    pub target: String,
    pub is_read_only: bool,
}

/// An entry of `volumes`, if it binds a path inside the project.
pub(in crate::spec) fn inside_project<'a>(item: &Field<'a>) -> Result<Option<Bind<'a>>> {
    let (source, target, is_read_only) = match item.value.as_str().and_then(volume_parts) {
        Some((source, target, options)) if source.starts_with('.') => (
            source.to_owned(),
            target.to_owned(),
            options.split(',').any(|o| o == "ro"),
        ),
        None if item.value["type"] == "bind" => (
            item.text_of("source")?,
            item.text_of("target")?,
            item.boolean_of("read_only", false)?,
        ),
        _ => return Ok(None),
    };
    let is_outside = source.is_empty() || source.starts_with(['/', '~']);
    let source = clean(Path::new(&source));
    let is_inside = !is_outside && !source.starts_with("..");
    Ok(is_inside.then(|| Bind {
        field: item.clone(),
        source,
        target,
        is_read_only,
    }))
}

/// The paths inside the project that a service may write to.
pub(in crate::spec) fn writable(service: &Field<'_>) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for item in service.items_of("volumes")? {
        let bind = inside_project(&item)?.filter(|bind| !bind.is_read_only);
        paths.extend(bind.map(|bind| bind.source));
    }
    Ok(paths)
}

/// Converts a bind mount to configs, secrets or a volume. Returns `false` in the stack dialect,
/// where it remains a bind mount of a path on the node.
pub(in crate::spec) fn convert(b: &mut Builder<'_>, bind: &Bind<'_>) -> Result<bool> {
    let context = b.context;
    let path = context.project.dir.join(&bind.source);
    let shown = format!("./{}", bind.source.display());
    if !context.is_compose() {
        if path.is_file() || (bind.is_read_only && path.is_dir()) {
            let what = "must exist on the nodes, although `compose up` would deploy its content";
            context.warn(
                &bind.field,
                format_args!("{} {what}", clean(&path).display()),
            );
        }
        return Ok(false);
    }
    let is_written = context
        .writable
        .iter()
        .any(|dir| bind.source.starts_with(dir));
    let unreadable = |why: io::Error| bind.field.fail(format!("cannot read {shown}: {why}"));
    match fs::metadata(&path) {
        Ok(metadata) if metadata.is_file() => {
            if !bind.is_read_only {
                context.warn(
                    &bind.field,
                    format_args!("{shown} is mounted read-only; add :ro to confirm"),
                );
            }
            file(b, bind, (&bind.source, &metadata), &bind.target)?;
        }
        Ok(metadata) if !metadata.is_dir() => {
            context.refuse_because(
                &bind.field,
                format!("{shown} is not a file or directory"),
                NODE_HINT,
            );
        }
        Ok(_) if !is_written => directory(b, bind, &path)?,
        Ok(_) if is_empty(&path).or_else(unreadable)? => volume(b, bind, None)?,
        Ok(_) => volume(b, bind, Some(&path))?,
        Err(why) if why.kind() != io::ErrorKind::NotFound => unreadable(why).map(drop)?,
        Err(why) if !may_create(&bind.field)? => unreadable(why).map(drop)?,
        Err(_) if is_written => volume(b, bind, None)?,
        Err(_) => {
            context.warn(
                &bind.field,
                format_args!("{shown} does not exist, so an empty directory is mounted"),
            );
            empty_directory(b, bind, &bind.target)?;
        }
    }
    Ok(true)
}

fn may_create(field: &Field<'_>) -> Result<bool> {
    field
        .get("bind")?
        .map_or(Ok(false), |bind| bind.boolean_of("create_host_path", true))
}

fn is_empty(dir: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        if !PLACEHOLDERS.iter().any(|placeholder| name == *placeholder) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Converts a data directory to a volume, which is seeded with `content` if there is any.
fn volume(b: &mut Builder<'_>, bind: &Bind<'_>, content: Option<&Path>) -> Result<()> {
    let context = b.context;
    let shown = format!("./{}", bind.source.display());
    let mut parents = bind.source.ancestors().skip(1);
    if let Some(parent) = parents.find(|parent| context.writable.contains(*parent)) {
        let why = format!(
            "{shown} is inside ./{}, which is also bound",
            parent.display()
        );
        context.refuse_because(
            &bind.field,
            why,
            "bind separate directories, or absolute paths of a node",
        );
        return Ok(());
    }
    let name = names::derived(&format!(
        "{}_{}",
        context.project.name,
        bind.source.display()
    ));
    let parts = match content.map(|dir| seed::attach(b, &name, dir)).transpose() {
        Ok(parts) => parts,
        Err(why) => {
            let why = format!("{shown} cannot be copied to a volume: {why}");
            context.refuse_because(&bind.field, why, SEED_HINT);
            return Ok(());
        }
    };
    let warning = match parts {
        Some(_) if !bind.is_read_only => format!(
            "{shown} is copied to volume {name} once, when the volume is created; add :ro to \
             deploy every change of its files"
        ),
        _ => format!("the data of {shown} is kept in volume {name}, on the node of the task"),
    };
    context.warn(&bind.field, warning);
    let mut pairs = vec![
        ("type", "volume".to_owned()),
        ("source", name),
        ("target", context.literal(&bind.target)),
        ("readonly", bind.is_read_only.to_string()),
        // Hide the image's files at the target, as a bind mount would.
        ("volume-nocopy", "true".to_owned()),
        (
            "volume-label",
            context.literal(&format!("{DIRECTORY_LABEL}={shown}")),
        ),
        mounts::stack_label(context),
    ];
    pairs.extend(parts.map(|parts| ("volume-label", format!("{PARTS_LABEL}={parts}"))));
    mounts::add(b, &bind.field, &pairs)
}

fn empty_directory(b: &mut Builder<'_>, bind: &Bind<'_>, target: &str) -> Result<()> {
    let target = b.context.literal(target);
    let pairs = [
        ("type", "tmpfs"),
        ("target", &target),
        ("tmpfs-mode", "755"),
        ("readonly", "true"),
    ];
    mounts::add(
        b,
        &bind.field,
        &pairs.map(|(key, value)| (key, value.to_owned())).to_vec(),
    )
}

/// Mounts a read-only directory as an empty tmpfs, which hides the image's content, plus its files.
fn directory(b: &mut Builder<'_>, bind: &Bind<'_>, path: &Path) -> Result<()> {
    let context = b.context;
    let shown = format!("./{}", bind.source.display());
    if let Some(inner) = context
        .writable
        .iter()
        .find(|inner| inner.starts_with(&bind.source) && !context.project.dir.join(inner).is_file())
    {
        let why = format!(
            "{shown} contains ./{}, which a service writes to",
            inner.display()
        );
        context.refuse_because(&bind.field, why, "share a named volume instead");
        return Ok(());
    }
    let entries = match walk(&context.project.dir, path) {
        Ok(entries) => entries,
        Err(why) => {
            context.refuse_because(
                &bind.field,
                format!("{shown} cannot be deployed: {why}"),
                NODE_HINT,
            );
            return Ok(());
        }
    };
    empty_directory(b, bind, &bind.target)?;
    // Skip entries that another mount of the service would hide.
    let volumes = b.field.items_of("volumes")?;
    let targets = volumes
        .iter()
        .filter_map(|item| item.value["target"].as_str().map(Path::new));
    let covered: Vec<_> = targets
        .filter(|t| !Path::new(&bind.target).starts_with(t))
        .collect();
    for (inside, metadata) in entries {
        let target = Path::new(&bind.target).join(&inside);
        if covered.iter().any(|other| target.starts_with(other)) {
            continue;
        }
        let target = target.display().to_string();
        match metadata.is_dir() {
            true => empty_directory(b, bind, &target)?,
            false => file(b, bind, (&bind.source.join(inside), &metadata), &target)?,
        }
    }
    Ok(())
}

/// The files and the empty directories below `root`, by their relative paths.
fn walk(project: &Path, root: &Path) -> io::Result<Vec<(PathBuf, Metadata)>> {
    let allowed = [project.canonicalize()?, root.canonicalize()?];
    let (mut found, mut open, mut count) = (Vec::new(), vec![PathBuf::new()], 0);
    while let Some(dir) = open.pop() {
        let before = count;
        for entry in fs::read_dir(root.join(&dir))? {
            let (entry, refuse) = (entry?, |why: String| Err(io::Error::other(why)));
            let inside = dir.join(entry.file_name());
            count += 1;
            if count > ENTRIES_MAX {
                return refuse(format!(
                    "it has more than {ENTRIES_MAX} files and directories"
                ));
            }
            // Reject symbolic links that lead outside, so that no unrelated local file is uploaded.
            let real = entry.path().canonicalize().unwrap_or_default();
            if !allowed.iter().any(|dir| real.starts_with(dir)) {
                return refuse(format!(
                    "the link {} does not lead into the project",
                    inside.display()
                ));
            }
            match fs::metadata(real)? {
                metadata if metadata.is_dir() => open.push(inside),
                metadata if metadata.is_file() && inside.to_str().is_some() => {
                    found.push((inside, metadata))
                }
                _ => {
                    return refuse(format!(
                        "{} is not a regular file with a UTF-8 name",
                        inside.display()
                    ));
                }
            }
        }
        if count == before && dir != Path::new("") {
            found.push((dir.clone(), fs::metadata(root.join(dir))?));
        }
    }
    found.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(found)
}

/// Mounts one project file as a config or secret, and preserves its owner and mode.
fn file(
    b: &mut Builder<'_>,
    bind: &Bind<'_>,
    (source, metadata): (&Path, &Metadata),
    target: &str,
) -> Result<()> {
    let context = b.context;
    let name = names::derived(&format!("{}_{}", context.project.name, source.display()));
    // Configs can be read back from the cluster, so a private file becomes a secret.
    let kind = match metadata.mode() & 0o004 == 0 && metadata.len() < SECRET_BYTES_MAX {
        true => FileKind::Secret,
        false => FileKind::Config,
    };
    let (is_known, total) = {
        let files = &context.notes.borrow().files;
        (
            files.contains_key(&name),
            files.values().map(|file| file.data.len()).sum::<usize>(),
        )
    };
    if !is_known {
        let length = usize::try_from(metadata.len()).unwrap_or(usize::MAX);
        let limit = match length {
            CONFIG_BYTES_MAX.. => Some(format!(
                "a file must be smaller than {} KiB",
                CONFIG_BYTES_MAX >> 10
            )),
            _ if total + length > TOTAL_BYTES_MAX => Some(format!(
                "all files together may have {} MiB",
                TOTAL_BYTES_MAX >> 20
            )),
            _ => None,
        };
        if let Some(limit) = limit {
            let why = format!("./{} is too large: {limit}", source.display());
            context.refuse_because(&bind.field, why, NODE_HINT);
            return Ok(());
        }
        let file = File::new(
            context,
            kind,
            name.clone(),
            Source::File(context.project.dir.join(source)),
        )?;
        context.notes.borrow_mut().files.insert(name.clone(), file);
    }
    let file = FileTarget {
        name: target.to_owned(),
        uid: metadata.uid().to_string(),
        gid: metadata.gid().to_string(),
        mode: metadata.mode() & 0o777,
    };
    files::refer(b, kind, name, file);
    Ok(())
}
