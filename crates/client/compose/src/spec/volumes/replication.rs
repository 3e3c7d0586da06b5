//! `x-replicated`: its label, what contradicts it, and which volumes fail over together.

use std::collections::BTreeSet;

use types::claim::{Copies, EXTERNAL_LABEL, PIN_LABEL};
use types::replication::{REPLICATED_LABEL, Replication};

use super::places::Use;
use crate::error::{ComposeError, Result};
use crate::field::Field;

/// Reads the key of a volume or a mount. An empty value is an error, because an unset variable must
/// not leave a volume unreplicated.
pub(super) fn value(field: &Field<'_>) -> Result<Replication> {
    let text = if field.is_null() { String::new() } else { field.text()? };
    text.parse().or_else(|why| field.fail(format!("invalid value \"{text}\": {why}")))
}

pub(super) fn pair(replication: Replication) -> (&'static str, String) {
    ("volume-label", format!("{REPLICATED_LABEL}={replication}"))
}

/// Refuses the first mount whose volume cannot be replicated as its own key asks.
pub(super) fn check(uses: &[Use<'_>]) -> Result<()> {
    for usage in uses {
        let mount = usage.mount();
        let Some(wanted) = usage.declared.settings.replicated.or(mount.replication()) else {
            continue;
        };
        let volume = mount.host_path().unwrap_or(&mount.source);
        let refusal = |why: String| ComposeError::invalid(&usage.declared.path, why);

        let mut same_volume = uses.iter().filter(|other| other.mount().source == mount.source);
        let found = if mount.replication().is_some_and(|declared| declared != wanted) {
            Some(("its mount has a different value", "set the key once"))
        } else if same_volume
            .clone()
            .any(|other| other.mount().replication() != mount.replication())
        {
            Some((
                "another volume with the same name has a different value",
                "declare the volume once",
            ))
        } else if wanted.is_on() {
            same_volume.find_map(contradiction)
        } else {
            None
        };
        if let Some((cause, hint)) = found {
            let why = format!("volume {volume} has x-replicated, but {cause}");
            return Err(refusal(why).with_hint(hint));
        }
    }
    Ok(())
}

/// What contradicts the replication of a mount's volume, and the remedy.
pub(super) fn contradiction(usage: &Use<'_>) -> Option<(&'static str, &'static str)> {
    const REMOVE: &str = "remove that key; tasks always run on the volume's primary";

    let mount = usage.mount();
    let settings = &usage.declared.settings;
    let driver = mount.volume.as_ref().and_then(|v| v.driver.as_ref());
    let has_driver = driver.is_some_and(|driver| {
        !matches!(driver.name.as_str(), "" | "local") || !driver.options.is_empty()
    });
    let mut copies = settings.copies.into_iter().chain(mount.copies());

    Some(if mount.host_path().is_some() {
        ("it is a host path", "copy the data into a plain volume")
    } else if has_driver {
        ("it has a driver or driver options", "use a plain volume")
    } else if mount.volume_flag(EXTERNAL_LABEL) == Some(true) {
        ("it is external", "set the key in the project that declares the volume")
    } else if [settings.pin, mount.volume_flag(PIN_LABEL)].contains(&Some(false)) {
        ("x-pin is false", REMOVE)
    } else if copies.any(|copies| copies != Copies::One) {
        ("x-copies is not one", REMOVE)
    } else if usage.is_global {
        (
            "a global service mounts it, and only one node has its data in use",
            "run the service with a number of replicas",
        )
    } else {
        return None;
    })
}

/// The other replicated volumes that must be on the same node as a mount's volume. `pinned` are the
/// mounts whose tasks wait for a single copy, which connect their services.
pub(super) fn companions<'a>(usage: &Use<'a>, pinned: &[&Use<'a>]) -> BTreeSet<&'a str> {
    let name = |usage: &Use<'a>| -> &'a str { &usage.declared.mount.source };
    let mut volumes = BTreeSet::from([name(usage)]);
    let mut units = BTreeSet::from([usage.unit]);
    let mut unvisited = pinned.to_vec();
    let mut companions = BTreeSet::new();

    // Visit every mount that shares a volume or a service with one that was visited.
    while let Some(index) = unvisited
        .iter()
        .position(|other| volumes.contains(name(other)) || units.contains(other.unit))
    {
        let other = unvisited.swap_remove(index);
        volumes.insert(name(other));
        units.insert(other.unit);

        // A name with a template stands for several volumes, which the leader finds by itself.
        if other.mount().is_replicated() && !name(other).contains("{{") {
            companions.insert(name(other));
        }
    }

    companions.remove(name(usage));
    companions
}
