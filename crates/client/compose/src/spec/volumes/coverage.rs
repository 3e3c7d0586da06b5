//! The top-level `x-replicated`: which places it covers, and what it tells the leader.
//!
//! It stands for `x-replicated: true` on every place that the project writes to and that has a
//! single copy, unless the place has a key of its own. [`judge`] decides that for one place. The
//! volumes that only an image declares are unknown here, so a service label covers them.

use types::host_path;
use types::replication::project::{Coverage, EXCEPT_LABEL, LABEL};
use types::replication::{REPLICATED_LABEL, Replication};

use super::mounts::SLOT_TEMPLATE;
use super::placement::{ServiceKind, kind_of};
use super::places::{Declared, Use, remove_labels};
use super::replication;
use crate::error::{ComposeError, Result};
use crate::field::Field;
use crate::spec::context::Context;
use crate::spec::{Service, Stack};

/// What replication does with a place.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It has no single copy that the project writes to, or nothing asks for replication.
    #[default]
    Unconcerned,
    /// Its mounts have this label.
    Labelled(Replication),
    /// The user has excluded it, or its data is not on a node's disk. Its mounts have no label.
    Excepted,
    /// The project's key cannot cover it, for this reason.
    Uncovered(&'static str),
    /// It is a host path, which the user must exclude or move.
    HostPath,
}

/// A mount of a place, and how its tasks are placed without replication.
pub(super) struct PlacedUse<'a> {
    pub usage: &'a Use<'a>,
    /// Whether all tasks of its service wait for one copy, or each replica for its own volume.
    pub has_one_copy: bool,
    /// Whether a key says that its data may differ between nodes, or is on all of them.
    pub is_spread: bool,
}

/// Reads the top-level key. A value that is not a Boolean gets only a warning.
pub(in crate::spec) fn of_project(context: &Context<'_>) -> Result<Option<Coverage>> {
    let top = Field::at("", &context.project.model);

    // A mapping or a list at the top level holds a YAML anchor.
    let is_setting = |field: &Field<'_>| !field.value.is_object() && !field.value.is_array();
    let Some(field) = top.get("x-replicated")?.filter(is_setting) else {
        return Ok(None);
    };

    let is_on = field.boolean().unwrap_or_else(|_| {
        let why =
            "is not applied to the project: expected true or false; a size belongs on a volume";
        context.warn(&field, why);
        false
    });
    Ok(is_on.then_some(Coverage::On))
}

/// Decides about one place. `key` is that of its mounts or its volume, and `is_asked` whether the
/// project has the top-level key.
pub(super) fn judge(key: Option<Replication>, is_asked: bool, place: &[PlacedUse<'_>]) -> Verdict {
    let contradiction = place.iter().find_map(|one| replication::contradiction(one.usage));
    let is_declared = place.iter().any(|one| one.usage.mount().replication().is_some());
    let has_one_copy = place.iter().all(|one| one.has_one_copy);
    match key {
        // The label also asks for a single copy, which an exclusion must not change.
        Some(Replication::Off) if contradiction.is_some() || !(is_declared || has_one_copy) => {
            return Verdict::Excepted;
        }
        Some(wanted) => return Verdict::Labelled(wanted),
        None if !is_asked => return Verdict::Unconcerned,
        None => {}
    }

    let is_lasting = |one: &&PlacedUse<'_>| {
        let Use { is_global, is_member, .. } = *one.usage;
        !one.usage.mount().readonly && !is_global && !is_member && !one.is_spread
    };
    let mut writers = place.iter().filter(is_lasting).peekable();
    let Some(mount) = writers.peek().map(|one| one.usage.mount()) else {
        return Verdict::Unconcerned;
    };

    let is_in_memory = mount.local_options().is_some_and(host_path::is_in_memory);
    let changes_name = mount.source.contains("{{") && !mount.source.contains(SLOT_TEMPLATE);
    if mount.host_path().is_some() {
        Verdict::HostPath
    } else if is_in_memory || mount.is_network_storage() {
        Verdict::Excepted
    } else if changes_name || !writers.any(|one| one.has_one_copy) {
        Verdict::Unconcerned
    } else if let Some((cause, _)) = contradiction {
        Verdict::Uncovered(cause)
    } else if !has_one_copy || place.iter().any(|one| one.usage.is_member) {
        Verdict::Uncovered("some tasks that mount it have copies of their own")
    } else {
        Verdict::Labelled(Replication::Auto)
    }
}

impl Declared {
    /// Replaces the label of replication.
    pub(super) fn set_replication(&mut self, wanted: Option<Replication>) {
        let labels = &mut self.mount.volume.get_or_insert_default().labels;
        labels.remove(REPLICATED_LABEL);
        remove_labels(&mut self.volume, &format!("{REPLICATED_LABEL}="));

        if let Some(wanted) = wanted {
            labels.insert(REPLICATED_LABEL.to_owned(), wanted.to_string());
            self.volume.push(replication::pair(wanted));
        }
    }
}

impl Stack {
    /// Whether the top-level `x-replicated` applies.
    pub fn replicates_all(&self) -> bool {
        self.defaults.coverage == Some(Coverage::On)
    }

    /// Deploys the stack without its top-level `x-replicated`, and lets the cluster report that.
    ///
    /// # Errors
    /// As [`Self::place`].
    pub fn postpone_replication(&mut self) -> Result<()> {
        if self.replicates_all() {
            self.defaults.coverage = Some(Coverage::Postponed);
            self.place(&[])?;
        }
        Ok(())
    }

    /// Checks that the top-level `x-replicated` can do what it says.
    ///
    /// # Errors
    /// If a selected service writes to a host path.
    pub fn check_coverage(&self) -> Result<()> {
        if !self.replicates_all() {
            return Ok(());
        }

        let mut places = self.services.iter().flat_map(|service| &service.places);
        let refused = places
            .find(|placed| placed.verdict == Verdict::HostPath && !placed.declared.mount.readonly);
        let Some(Declared { path, mount, .. }) = refused.map(|placed| &placed.declared) else {
            return Ok(());
        };

        let host_path = mount.host_path().unwrap_or_default();
        let why = format!("x-replicated cannot cover the host path {host_path}");
        Err(ComposeError::invalid(path, why).with_hint(
            "copy the data into a named volume, or set x-replicated: false on that mount",
        ))
    }

    /// Returns the service labels that stand for the top-level `x-replicated`.
    pub fn coverage_labels(&self, service: &Service) -> Vec<(&'static str, String)> {
        let Some(coverage) = self.defaults.coverage else {
            return Vec::new();
        };

        // Each replica would get a group for the volumes of its image, and none needs the others'.
        let ServiceKind { is_global, is_member, is_job, has_replicas } = kind_of(&service.spec);
        let has_replicated_data = service
            .places
            .iter()
            .any(|placed| matches!(placed.verdict, Verdict::Labelled(wanted) if wanted.is_on()));
        if is_global || is_member || ((is_job || has_replicas) && !has_replicated_data) {
            return Vec::new();
        }

        let excepted: Vec<_> = service
            .places
            .iter()
            .filter(|placed| placed.verdict == Verdict::Excepted)
            .map(|placed| placed.declared.mount.source.as_str())
            .filter(|name| !name.contains("{{"))
            .collect();

        let mut labels = vec![(LABEL, coverage.name().to_owned())];
        if !excepted.is_empty() {
            labels.push((EXCEPT_LABEL, excepted.join(",")));
        }
        labels
    }
}
