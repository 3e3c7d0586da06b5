//! Finds a volume by the name or path that a compose file gives it.
//!
//! The names come from the mounts of the deployed services. A volume's own name always wins.

use std::collections::BTreeSet;
use std::path::Path;

use compose::{Host, Options, Project, STACK_LABEL};
use types::container::{Mount, MountKind};
use types::seed::DIRECTORY_LABEL;
use types::{ServiceSpec, host_path};

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::{list, out};

/// Returns the name of the volume that an argument stands for.
///
/// # Errors
/// If it stands for several volumes, or is a relative path that no service mounts.
pub(super) async fn resolve(client: &Client, argument: &str) -> Result<String> {
    let literal = literal_name(argument);
    // The command itself reports any other error.
    if !matches!(super::find(client, &literal).await, Err(CliError::NoSuch { .. })) {
        return Ok(literal);
    }

    let services = list::services(client, Default::default()).await?;
    let specs: Vec<_> = services
        .into_iter()
        .filter_map(|service| ServiceSpec::try_from(service.spec?).ok())
        .collect();
    let project = Project::name_of(&Host::current(), &Options::default()).ok();
    let project = project.as_deref();

    match candidates(&specs, argument, project)[..] {
        [] if argument.starts_with('.') => {
            Err(CliError::NoSuch { kind: "volume", wanted: argument.to_owned() })
        }
        [] => Ok(literal),
        [volume] => Ok(volume.to_owned()),
        ref several => Err(CliError::Failed(format!(
            "{argument} stands for several volumes\nhint: name one of {}",
            several.join(", ")
        ))),
    }
}

/// Like [`resolve`], but only suggests the volume for a short name. This is for commands whose
/// argument may name a volume that has been removed: they must not act on another one instead.
pub(super) async fn resolve_path(client: &Client, argument: &str) -> Result<String> {
    if argument.starts_with('/') {
        resolve(client, argument).await
    } else {
        resolve_relative_path(client, argument).await
    }
}

/// Like [`resolve_path`], but also takes an absolute path literally. This is for commands whose
/// argument may name a volume that does not exist yet.
pub(super) async fn resolve_relative_path(client: &Client, argument: &str) -> Result<String> {
    let resolved = resolve(client, argument).await;
    if argument.starts_with('.') {
        return resolved;
    }

    let literal = literal_name(argument);
    if let Ok(volume) = resolved
        && volume != literal
    {
        out::note(&format!("warning: no volume is named {argument}; did you mean {volume}?"));
    }
    Ok(literal)
}

/// Returns the name that an argument has without any compose file.
fn literal_name(argument: &str) -> String {
    if argument.starts_with('/') { host_path::volume_name(argument) } else { argument.to_owned() }
}

/// Returns the volumes that an argument may stand for. `project` is that of the working directory.
fn candidates<'a>(specs: &'a [ServiceSpec], argument: &str, project: Option<&str>) -> Vec<&'a str> {
    let mut found = BTreeSet::new();
    for spec in specs {
        let stack = spec.annotations.labels.get(STACK_LABEL).map_or("", String::as_str);
        let mounts = spec.task.container().into_iter().flat_map(|container| &container.mounts);
        for mount in mounts.filter(|mount| mount.kind == MountKind::Volume) {
            // A volume that no node has yet is not listed.
            if mount.source == argument {
                return vec![&mount.source];
            }
            if is_alias(argument, mount, stack, project == Some(stack)) {
                found.insert(mount.source.as_str());
            }
        }
    }
    found.into_iter().collect()
}

fn is_alias(argument: &str, mount: &Mount, stack: &str, is_current_project: bool) -> bool {
    let is_same_path = |path: &str| Path::new(path) == Path::new(argument);
    let directory = mount.volume.as_ref().and_then(|volume| volume.labels.get(DIRECTORY_LABEL));

    if argument.starts_with('/') {
        return mount.host_path().is_some_and(is_same_path);
    }
    if argument.starts_with('.') {
        return is_current_project && directory.is_some_and(|path| is_same_path(path));
    }

    // The volume of a directory has a hash at the end of its name.
    let name = match mount.source.rsplit_once('-') {
        Some((stem, _)) if directory.is_some() => stem,
        _ => &mount.source,
    };
    name == argument || (is_current_project && name == format!("{stack}_{argument}"))
}
