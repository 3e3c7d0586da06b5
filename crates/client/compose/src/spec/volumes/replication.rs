//! `x-replicated`: its label, what contradicts it, and which volumes fail over together.

use std::collections::{BTreeMap, BTreeSet};

use types::claim::{Copies, EXTERNAL_LABEL, PIN_LABEL};
use types::replication::{REPLICATED_LABEL, Replication, VOLUMES_MAX};

use super::places::{Use, by_volume};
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
    let places = by_volume(uses);
    for usage in uses {
        let mount = usage.mount();
        let Some(wanted) = usage.declared.settings.replicated.or(mount.replication()) else {
            continue;
        };
        let volume = mount.host_path().unwrap_or(&mount.source);
        let refusal = |why: String| ComposeError::invalid(&usage.declared.path, why);

        let mut same_volume = places[mount.source.as_str()].iter();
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

/// The replicated volumes that must be on the same node.
#[derive(Default)]
pub(super) struct Companions<'a> {
    sets: Vec<BTreeSet<&'a str>>,
    /// The position in `sets` for each volume.
    positions: BTreeMap<&'a str, usize>,
}

impl<'a> Companions<'a> {
    /// `pinned` are the mounts whose tasks wait for a single copy, which connect their services.
    pub(super) fn of(pinned: &[Use<'a>]) -> Self {
        let mut of_volume = by_volume(pinned);
        let mut of_unit = BTreeMap::<_, Vec<_>>::new();
        for usage in pinned {
            of_unit.entry(usage.unit).or_default().push(*usage);
        }

        // Visit every mount that shares a volume or a service with one that was visited.
        let mut companions = Self::default();
        while let Some((_, mut unvisited)) = of_unit.pop_first() {
            let mut set = BTreeSet::new();
            while let Some(Use { declared, unit, .. }) = unvisited.pop() {
                let name = declared.mount.source.as_str();
                unvisited.extend(of_volume.remove(name).into_iter().flatten());
                unvisited.extend(of_unit.remove(unit).into_iter().flatten());

                // A name with a template stands for several volumes, which the leader finds itself.
                if declared.mount.is_replicated() && !name.contains("{{") {
                    set.insert(name);
                }
                companions.positions.insert(name, companions.sets.len());
            }
            companions.sets.push(set);
        }
        companions
    }

    /// Returns the other volumes in the set of one. Of a set that is too large for the leader, it
    /// returns only enough to show that.
    pub(super) fn beside(&self, volume: &str) -> Vec<&'a str> {
        let set = self.positions.get(volume).into_iter().flat_map(|&index| &self.sets[index]);
        set.copied().filter(|other| *other != volume).take(VOLUMES_MAX).collect()
    }
}
