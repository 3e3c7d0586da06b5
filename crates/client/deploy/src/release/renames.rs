//! Recognizes a service with data that the files have renamed.
//!
//! Without `--remove-orphans`, the old service would keep running beside its successor, on the same
//! volume. Only the client can tell, because the leader does not know what the files declare.

use manager_client::out;
use types::image::repository;
use wire::api::{ContainerSpec, Mount};

use crate::plan::{Plan, container};

/// How much a new service resembles one that the files no longer declare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Unrelated,
    /// It has the same image and data, but may have another purpose, as a worker does.
    SameData,
    Renamed,
}

fn likeness(old: &ContainerSpec, new: &ContainerSpec) -> Likeness {
    let holds_data = |mount: &&Mount| {
        let is_system = mount.source.starts_with('/') && types::host_path::is_system(&mount.source);
        !mount.readonly && !mount.source.is_empty() && !is_system
    };
    let shares_data = old.mounts.iter().filter(holds_data).any(|mount| {
        new.mounts.iter().filter(holds_data).any(|other| other.source == mount.source)
    });

    if !shares_data || repository(&old.image) != repository(&new.image) {
        Likeness::Unrelated
    } else if old.command == new.command && old.args == new.args && old.env == new.env {
        Likeness::Renamed
    } else {
        Likeness::SameData
    }
}

impl Plan {
    /// Returns the services that the deploy removes: all orphans if it prunes, and otherwise those
    /// that were renamed.
    pub fn removed_orphans(&self) -> impl Iterator<Item = &String> {
        self.orphans().filter(|name| self.options.prune || self.likeness(name) == Likeness::Renamed)
    }

    /// Warns of the orphans whose data a new service writes to.
    pub(super) fn warn_of_renames(&self) {
        if self.options.prune {
            return;
        }
        for name in self.orphans() {
            match self.likeness(name) {
                Likeness::Unrelated => {}
                Likeness::SameData => out::note(&format!(
                    "warning: service {name} keeps running, and a new service with the same image \
                     writes to its data; if you have renamed it, remove it now"
                )),
                Likeness::Renamed => out::note(&format!(
                    "warning: service {name} was renamed, so it is removed before its successor \
                     starts on its data"
                )),
            }
        }
    }

    /// Compares an orphan with the new service that resembles it most.
    fn likeness(&self, orphan: &str) -> Likeness {
        let Some(old) = self.services[orphan].spec.as_ref().and_then(container) else {
            return Likeness::Unrelated;
        };
        self.stack
            .services
            .iter()
            .filter(|service| !self.services.contains_key(&service.name))
            .filter_map(|service| container(&service.spec))
            .map(|new| likeness(old, new))
            .max()
            .unwrap_or(Likeness::Unrelated)
    }
}
