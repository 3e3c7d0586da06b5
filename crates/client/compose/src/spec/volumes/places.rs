//! The model of a project's data: what each writable place is, and how many copies it has.
//!
//! A *place* is a named volume, a project directory or a host path, together with all its mounts.
//! [`decide`] is a pure function of the files and the deployed services. Its result is the labels
//! of each mount, from which the leader derives the claims and the groups that share a node.

use std::collections::BTreeMap;

use types::backup::label::TARGET as BACKUP_TARGET;
use types::claim::{COPIES_LABEL, Copies, EXCLUSIVE_LABEL, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::host_path;
use types::mirror::REPLICATED_WITH_LABEL;

use super::mounts::Pairs;
use super::replication;
use super::settings::Settings;
use crate::error::{ComposeError, Result};

/// What applies to all places of a project.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Defaults {
    /// Whether one name is one copy, as under `docker compose`.
    pub is_compose: bool,
    pub settings: Settings,
}

/// A mount that can be a place.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Declared {
    /// Its path in the files.
    pub path: String,
    pub settings: Settings,
    /// The bind mount that the file has, if this is a host path.
    pub bind: Option<Pairs>,
    /// The mount as a named volume.
    pub volume: Pairs,
    /// The parsed form of `volume`.
    pub mount: Mount,
}

/// One mount of a place, and what matters about its service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Use<'a> {
    pub declared: &'a Declared,
    /// The name of the service, or of the one whose network namespace it joins.
    pub unit: &'a str,
    pub is_global: bool,
    /// Whether the service has several replicas, or may get them from the autoscaler.
    pub has_replicas: bool,
    /// The mounts that the service has in the cluster now.
    pub deployed: &'a [Mount],
}

/// The result for one [`Use`].
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Decision {
    pub pairs: Pairs,
    pub warning: Option<&'static str>,
}

/// Where the tasks that mount a place may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// As the label says.
    Labelled(Copies),
    /// As `x-pin` alone says.
    Pin(bool),
    /// As in Docker Swarm, because the service is already deployed that way.
    Kept,
    /// As in Docker Swarm.
    Swarm,
}

/// Decides the form of each mount. `has_labels` is whether the cluster's feature level supports
/// copies, host paths and replicated volumes.
///
/// # Errors
/// If the mounts of a place contradict each other, or need a higher feature level.
pub(super) fn decide(
    defaults: &Defaults,
    uses: &[Use<'_>],
    has_labels: bool,
) -> Result<Vec<Decision>> {
    replication::check(uses, has_labels)?;
    let mut settings = BTreeMap::<&str, Settings>::new();
    for Use { declared, .. } in uses {
        let known = settings.entry(&declared.mount.source).or_default();
        known.merge(&declared.settings).map_err(|key| {
            let why = format!("{key} differs from that of another mount of the same source");
            ComposeError::invalid(&declared.path, why)
        })?;
    }
    let model = Model { defaults, uses, settings, has_labels };
    uses.iter().map(|one| model.decide(one)).collect()
}

struct Model<'a> {
    defaults: &'a Defaults,
    uses: &'a [Use<'a>],
    /// The keys on the mounts of each place, by volume name.
    settings: BTreeMap<&'a str, Settings>,
    has_labels: bool,
}

impl Use<'_> {
    pub(super) fn mount(&self) -> &Mount {
        &self.declared.mount
    }

    fn is_bind(&self) -> bool {
        self.declared.bind.is_some()
    }

    fn writes(&self) -> bool {
        !self.mount().readonly
    }

    /// Whether the two mounts show some of the same files.
    fn overlaps(&self, other: &Self) -> bool {
        let paths = self.mount().host_path().zip(other.mount().host_path());
        self.mount().source == other.mount().source
            || paths.is_some_and(|(one, other)| host_path::overlaps(one, other))
    }

    /// Whether the service already uses this place with Swarm's placement. Its copies may differ,
    /// so only the user can turn them into one.
    fn is_deployed_unlabelled(&self) -> bool {
        self.deployed.iter().any(|old| match old.kind {
            MountKind::Bind => {
                self.is_bind()
                    && host_path::volume_name(&old.source) == self.mount().source
                    // A path that was only read has no data of this service yet.
                    && !(old.readonly && self.writes())
            }
            _ => !self.is_bind() && old.source == self.mount().source && old.copies().is_none(),
        })
    }
}

impl Model<'_> {
    fn settings(&self, one: &Use<'_>) -> Option<&Settings> {
        self.settings.get(one.mount().source.as_str())
    }

    /// The placement that the keys of a place's mounts or of its volume ask for.
    fn chosen(&self, one: &Use<'_>) -> Option<Placement> {
        let settings = self.settings(one)?;
        let copies = settings.copies.or(one.mount().copies());
        let pin = settings.pin.or(one.mount().volume_flag(PIN_LABEL));
        copies.map(Placement::Labelled).or(pin.map(Placement::Pin))
    }

    /// The choice for the nearest host path above this one, if that is not pinned.
    fn inherited(&self, one: &Use<'_>) -> Option<Placement> {
        let path = one.mount().host_path()?;
        let above = self.uses.iter().filter_map(|other| {
            let outer = other.mount().host_path()?;
            let is_above = host_path::contains(outer, path);
            Some((outer.len(), self.chosen(other).filter(|_| is_above)?))
        });
        let (_, nearest) = above.max_by_key(|(length, _)| *length)?;
        matches!(nearest, Placement::Labelled(copies) if copies != Copies::One).then_some(nearest)
    }

    /// The placement of a mount, without regard to who else writes to the place.
    fn own_placement(&self, one: &Use<'_>) -> Placement {
        match self.chosen(one) {
            _ if one.is_global => Placement::Swarm,
            Some(chosen) => chosen,
            None => self.default_placement(one),
        }
    }

    fn default_placement(&self, one: &Use<'_>) -> Placement {
        // Names with templates already say which replica or node they belong to.
        let is_special = one.mount().is_network_storage() || one.mount().source.contains("{{");
        if is_special || !self.has_labels {
            return Placement::Swarm;
        }
        let project = self.defaults.settings.copies.map(Placement::Labelled);
        match self.inherited(one).or(project) {
            Some(placement) => placement,
            None if self.needs_claim(one) => Placement::Labelled(Copies::One),
            None if !self.defaults.is_compose => Placement::Swarm,
            None if one.is_deployed_unlabelled() => Placement::Kept,
            None => Placement::Labelled(Copies::One),
        }
    }

    /// Whether a host path has keys that need a claim: a backup, or the one-writer rule.
    fn needs_claim(&self, one: &Use<'_>) -> bool {
        let off = format!("{BACKUP_TARGET}=");
        let is_on = |labels: &Pairs| labels.iter().all(|(_, label)| *label != off);
        let asks = |keys: &Settings| {
            keys.exclusive == Some(true) || keys.backup.as_ref().is_some_and(is_on)
        };
        one.is_bind() && self.settings(one).is_some_and(asks)
    }

    fn writers<'s>(&'s self, one: &'s Use<'s>) -> impl Iterator<Item = &'s Use<'s>> {
        let all = self.uses.iter();
        all.filter(move |other| other.writes() && other.overlaps(one))
    }

    /// Whether a writer keeps its data in one copy, which readers can follow.
    fn has_one_copy(&self, writer: &Use<'_>) -> bool {
        match self.own_placement(writer) {
            Placement::Labelled(copies) => copies == Copies::One,
            Placement::Pin(pin) => pin && !writer.has_replicas,
            Placement::Kept | Placement::Swarm => false,
        }
    }

    /// A reader follows the writers of its place.
    fn placement(&self, one: &Use<'_>) -> Placement {
        let (own, single) = (self.own_placement(one), Placement::Labelled(Copies::One));
        if one.writes() || one.is_global {
            return own;
        }
        let follows = self.writers(one).any(|writer| self.has_one_copy(writer));
        let is_asked_for = self.chosen(one).is_some() || self.needs_claim(one);
        match own {
            // Replicas that only read could never fill copies of their own.
            Placement::Pin(true) if follows && self.default_placement(one) == single => single,
            _ if is_asked_for => own,
            Placement::Kept if one.is_bind() && follows => single,
            _ if own != single || follows => own,
            _ if self.follows_kept_writer(one) => single,
            // A host path that nobody writes to is the same on every node.
            _ if one.is_bind() || self.writers(one).next().is_some() => Placement::Swarm,
            _ => single,
        }
    }

    fn follows_kept_writer(&self, one: &Use<'_>) -> bool {
        let mut writers = self.writers(one);
        writers.any(|writer| self.own_placement(writer) == Placement::Kept)
    }

    fn decide(&self, one: &Use<'_>) -> Result<Decision> {
        let is_chosen = matches!(self.chosen(one), Some(Placement::Labelled(_)));
        if !self.has_labels && (is_chosen || self.defaults.settings.copies.is_some()) {
            let error = ComposeError::invalid(&one.declared.path, "x-copies needs feature level 4");
            return Err(error.with_hint("upgrade all managers, or remove the key"));
        }
        let placement = self.placement(one);
        // A bind mount has no labels, so it must become a volume to carry the user's choice.
        let is_converted = self.has_labels
            && match placement {
                Placement::Labelled(Copies::One) | Placement::Pin(true) => true,
                Placement::Labelled(_) | Placement::Pin(false) => one.writes(),
                Placement::Kept | Placement::Swarm => false,
            };
        let pairs = match &one.declared.bind {
            Some(bind) if !is_converted => bind.clone(),
            _ => self.labelled(one, placement),
        };
        let warning = self.warning(one, placement);
        Ok(Decision { pairs, warning })
    }

    /// Returns the mount as a volume with the labels of its place.
    fn labelled(&self, one: &Use<'_>, placement: Placement) -> Pairs {
        let mut pairs = one.declared.volume.clone();
        let settings = self.settings(one).cloned().unwrap_or_default();
        if let Placement::Labelled(copies) = placement {
            set_label(&mut pairs, COPIES_LABEL, copies.name());
        }
        for (key, flag) in [(PIN_LABEL, settings.pin), (EXCLUSIVE_LABEL, settings.exclusive)] {
            if let Some(flag) = flag {
                set_label(&mut pairs, key, flag);
            }
        }
        if let Some(others) = self.replicated_with(one) {
            set_label(&mut pairs, REPLICATED_WITH_LABEL, others);
        }
        let backup_prefix = BACKUP_TARGET.trim_end_matches("to");
        if settings.backup.is_some() {
            // Only the mount with the key gets the labels, because a dump runs in its service.
            remove_labels(&mut pairs, backup_prefix);
            pairs.extend(one.declared.settings.backup.iter().flatten().cloned());
        } else if self.takes_project_backup(one) && is_claimed(one.mount(), placement) {
            pairs.extend(self.defaults.settings.backup.iter().flatten().cloned());
        }
        pairs
    }

    /// The names of the volumes that fail over together with a replicated one, if there are any.
    fn replicated_with(&self, one: &Use<'_>) -> Option<String> {
        if !one.mount().is_replicated() {
            return None;
        }
        let waits = |other: &&Use<'_>| {
            let placement = self.placement(other);
            matches!(placement, Placement::Labelled(Copies::One) | Placement::Pin(true))
        };
        let pinned: Vec<_> = self.uses.iter().filter(waits).collect();
        let names = Vec::from_iter(replication::companions(one, &pinned));
        (!names.is_empty()).then(|| names.join(","))
    }

    fn takes_project_backup(&self, one: &Use<'_>) -> bool {
        let is_in_memory = (one.mount().local_options()).is_some_and(host_path::is_in_memory);
        self.defaults.settings.backup.is_some()
            && self.settings(one).is_none_or(|keys| keys.backup.is_none())
            && one.writes()
            && !one.is_global
            && !is_in_memory
            && one.mount().volume_label(BACKUP_TARGET).is_none()
    }

    fn warning(&self, one: &Use<'_>, placement: Placement) -> Option<&'static str> {
        let has_keys = !one.declared.settings.is_empty();
        let is_unclaimed = matches!(placement, Placement::Kept | Placement::Swarm);
        let could_be_one = self.defaults.is_compose && self.has_labels;
        let is_single = |other: &Use<'_>| {
            other.overlaps(one) && self.placement(other) == Placement::Labelled(Copies::One)
        };
        Some(match placement {
            _ if one.is_global && self.uses.iter().any(is_single) => {
                "a global service is never pinned, so it sees the data of the other services on \
                 only one node"
            }
            _ if one.is_global && has_keys && one.is_bind() => {
                "a global service is never pinned, so the x- keys of this mount have no effect"
            }
            _ if one.is_global => return None,
            _ if !self.has_labels && one.is_bind() && has_keys => {
                "the x- keys of a host path have no effect below feature level 4"
            }
            Placement::Swarm if !self.has_labels && self.defaults.is_compose && can_split(one) => {
                "below feature level 4, tasks on different nodes see different data here"
            }
            _ if one.is_bind() && is_unclaimed && self.takes_project_backup(one) => {
                "this host path is not pinned, so it is not backed up; set x-copies: one"
            }
            Placement::Kept if !one.is_bind() && has_device(one.mount()) => {
                "this volume was deployed without a claim, so each node has its own; set x-copies \
                 to one or per-node"
            }
            Placement::Pin(true) if could_be_one && one.has_replicas && can_split(one) => {
                "with x-pin: true, each replica keeps the copy on its own node; set x-copies to \
                 one or per-node"
            }
            _ => return None,
        })
    }
}

/// Whether the leader gives a volume mount with this placement a claim.
fn is_claimed(mount: &Mount, placement: Placement) -> bool {
    match placement {
        Placement::Labelled(copies) => {
            copies != Copies::Shared && mount.volume_flag(PIN_LABEL) != Some(false)
        }
        Placement::Pin(pin) => pin,
        Placement::Kept | Placement::Swarm => {
            !mount.is_network_storage() && mount.local_options().is_none()
        }
    }
}

/// Whether a volume is a tmpfs or a disk. The leader itself warns of host paths.
fn has_device(mount: &Mount) -> bool {
    mount.local_options().is_some() && mount.host_path().is_none()
}

/// Whether Swarm's placement can give the tasks of one service different data.
fn can_split(one: &Use<'_>) -> bool {
    let mount = one.mount();
    match mount.host_path() {
        Some(_) => one.writes(),
        None => one.has_replicas && !mount.is_network_storage() && !mount.source.contains("{{"),
    }
}

fn remove_labels(pairs: &mut Pairs, prefix: &str) {
    pairs.retain(|(flag, label)| *flag != "volume-label" || !label.starts_with(prefix));
}

fn set_label(pairs: &mut Pairs, key: &str, value: impl std::fmt::Display) {
    remove_labels(pairs, &format!("{key}="));
    pairs.push(("volume-label", format!("{key}={value}")));
}
