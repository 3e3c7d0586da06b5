//! Checks the named volumes of a task before its container is created.
//!
//! The engine creates a volume that is missing, and uses one that exists whatever options it has.
//! Both can start a task on the wrong data, so the task waits instead.

use std::collections::{BTreeSet, HashMap};

use executor::ExecError;
use types::claim::EXTERNAL_LABEL;
use types::container::{Mount, MountKind, VolumeOptions};
use types::{Labels, Task};

use super::LOCAL_DRIVER;
use crate::engine::{Engine, is_not_found};

/// Checks mounts whose templates are expanded.
///
/// # Errors
/// [`ExecError::Retry`] while a required volume is missing, or the options of a volume differ from
/// those of its mount.
pub(crate) async fn check_mounts(engine: &Engine, mounts: &[Mount]) -> Result<(), ExecError> {
    let is_named = |mount: &&Mount| mount.kind == MountKind::Volume && !mount.source.is_empty();
    for mount in mounts.iter().filter(is_named) {
        if let Some(volume) = &mount.volume {
            check_one(engine, mount, volume).await?;
        }
    }
    Ok(())
}

/// Checks that the node still has the protected volumes of a task's image.
///
/// # Errors
/// [`ExecError::Retry`] while one is missing.
pub(crate) async fn check_image_volumes(engine: &Engine, task: &Task) -> Result<(), ExecError> {
    for name in types::assignment::required_image_volumes(task) {
        match engine.docker().inspect_volume(name).await {
            Ok(_) => {}
            Err(error) if is_not_found(&error) => {
                return Err(missing(name, &VolumeOptions::default()));
            }
            Err(error) => return Err(engine.query_error("cannot inspect the volume", &error)),
        }
    }
    Ok(())
}

async fn check_one(
    engine: &Engine,
    mount: &Mount,
    volume: &VolumeOptions,
) -> Result<(), ExecError> {
    let name = &mount.source;
    let declared = mount.local_options();

    // The data of a host path does not depend on the engine's record of it.
    let must_exist = mount.must_exist() && mount.host_path().is_none();
    if !must_exist && declared.is_none() {
        return Ok(());
    }

    let found = match engine.docker().inspect_volume(name).await {
        Ok(found) => found,
        Err(error) if is_not_found(&error) && must_exist => return Err(missing(name, volume)),
        Err(error) if is_not_found(&error) => return Ok(()),
        Err(error) => return Err(engine.query_error("cannot inspect the volume", &error)),
    };

    // Plugins need not report their options, so only those of the local driver are compared.
    if found.driver != LOCAL_DRIVER {
        return Ok(());
    }
    let Some(declared) = declared else {
        return Ok(());
    };
    let keys = differing_keys(declared, &found.options);
    if keys.is_empty() {
        return Ok(());
    }

    // Values can hold passwords, so only the keys are named.
    Err(ExecError::retry(format!(
        "volume {name:?} exists on this node with different driver options ({}); hint: use a new \
         volume name, or remove the volume and its stopped containers from this node",
        keys.join(", ")
    )))
}

fn has(volume: &VolumeOptions, label: &str) -> bool {
    volume.labels.get(label).is_some_and(|text| text == "true")
}

fn differing_keys<'a>(declared: &'a Labels, found: &'a HashMap<String, String>) -> Vec<&'a str> {
    let keys: BTreeSet<_> = declared.keys().chain(found.keys()).collect();
    let differs = |key: &&String| declared.get(*key) != found.get(*key);
    keys.into_iter().filter(differs).map(String::as_str).collect()
}

fn missing(name: &str, volume: &VolumeOptions) -> ExecError {
    let hint = if has(volume, EXTERNAL_LABEL) {
        "it is external, so create it on this node".to_owned()
    } else {
        format!(
            "restore its data into a volume of that name on this node, or run \
             swarmctl volume rm {name} to start with an empty volume"
        )
    };
    ExecError::retry(format!("volume {name:?} does not exist on this node; hint: {hint}"))
}
