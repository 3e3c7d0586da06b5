//! Checks the named volumes of a task before its container is created.
//!
//! The engine creates a volume that is missing, and uses one that exists whatever options it has.
//! Both can start a task on the wrong data, so the task waits instead.

use std::collections::{BTreeSet, HashMap};

use executor::ExecError;
use types::Labels;
use types::claim::{EXTERNAL_LABEL, MUST_EXIST_LABEL};
use types::container::{Mount, MountKind, VolumeOptions};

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
            check_one(engine, &mount.source, volume).await?;
        }
    }
    Ok(())
}

async fn check_one(engine: &Engine, name: &str, volume: &VolumeOptions) -> Result<(), ExecError> {
    let (must_exist, declared) = (has(volume, MUST_EXIST_LABEL), local_options(volume));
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
    let declared = declared.filter(|_| found.driver == LOCAL_DRIVER);
    let keys = declared.map(|declared| differing_keys(declared, &found.options));
    match keys.filter(|keys| !keys.is_empty()) {
        // Values can hold passwords, so only the keys are named.
        Some(keys) => Err(ExecError::retry(format!(
            "volume {name:?} exists on this node with different driver options ({}); hint: use \
             a new volume name, or remove the volume and its stopped containers from this node",
            keys.join(", ")
        ))),
        None => Ok(()),
    }
}

fn has(volume: &VolumeOptions, label: &str) -> bool {
    volume.labels.get(label).is_some_and(|text| text == "true")
}

/// The options that a mount declares for the local driver, if it declares any.
fn local_options(volume: &VolumeOptions) -> Option<&Labels> {
    let driver = volume.driver.as_ref()?;
    let is_local = driver.name.is_empty() || driver.name == LOCAL_DRIVER;
    (is_local && !driver.options.is_empty()).then_some(&driver.options)
}

fn differing_keys<'a>(declared: &'a Labels, found: &'a HashMap<String, String>) -> Vec<&'a str> {
    let keys: BTreeSet<_> = declared.keys().chain(found.keys()).collect();
    let differs = |key: &&String| declared.get(*key) != found.get(*key);
    keys.into_iter()
        .filter(differs)
        .map(String::as_str)
        .collect()
}

fn missing(name: &str, volume: &VolumeOptions) -> ExecError {
    let hint = match has(volume, EXTERNAL_LABEL) {
        true => "it is external, so create it on this node".to_owned(),
        false => format!(
            "restore its data into a volume of that name on this node, or run \
             swarmctl volume rm {name} to start with an empty volume"
        ),
    };
    ExecError::retry(format!(
        "volume {name:?} does not exist on this node; hint: {hint}"
    ))
}
