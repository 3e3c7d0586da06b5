//! The model of a project's data: what each writable place is, and how many copies it has.
//!
//! A *place* is a named volume, a project directory or a host path, together with all its mounts.
//! [`decide`] is a pure function of the files and the deployed services. Its result is the labels
//! of each mount, from which the leader derives the claims and the groups that share a node.
//!
//! A mount takes its [`Placement`] from the first of these that has one:
//!
//! 1. The `x-copies` and `x-pin` keys of its place.
//! 2. The keys of the nearest host path above it.
//! 3. The `x-copies` key of the project.
//! 4. The default, which is one copy. `compose up` states it in a label, so that a host path can be
//!    backed up and moved. A deployed mount keeps its form, because a change replaces the tasks.
//!
//! A read-only mount then follows the writers of its place. A global service is never pinned. See
//! `design/volumes.md`.

use std::collections::BTreeMap;

use types::backup::label::{COMMAND as BACKUP_COMMAND, TARGET as BACKUP_TARGET};
use types::claim::{COPIES_LABEL, Copies, EXCLUSIVE_LABEL, MULTI_WRITER_LABEL, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::host_path;
use types::replication::project::Coverage;
use types::replication::{REPLICATED_WITH_LABEL, Replication};

use super::backup::{self, Gap};
use super::coverage::{self, PlacedUse, Verdict};
use super::mounts::{Pairs, SLOT_TEMPLATE};
use super::replication::{self, Companions};
use super::settings::Settings;
use crate::error::{ComposeError, Result};

/// What applies to all places of a project.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Defaults {
    /// Whether a new place gets the label of a single copy by default.
    pub is_compose: bool,
    pub settings: Settings,
    /// What the top-level `x-replicated` asks for.
    pub coverage: Option<Coverage>,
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
    /// Whether it is a host path on a network file system, and has never been pinned.
    pub is_network_path: bool,
}

/// One mount of a place, and what matters about its service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Use<'a> {
    pub declared: &'a Declared,
    /// The name of the service, or of the one whose network namespace it joins.
    pub unit: &'a str,
    pub is_global: bool,
    pub is_member: bool,
    /// Whether the service has several replicas, or may get them from the autoscaler.
    pub has_replicas: bool,
    /// Whether a node may run only one of several replicas.
    pub is_one_per_node: bool,
    /// The mounts that the service has in the cluster now.
    pub deployed: &'a [Mount],
}

/// The result for one [`Use`].
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Decision {
    pub pairs: Pairs,
    pub warning: Option<&'static str>,
    pub verdict: Verdict,
    pub backup_gap: Gap,
}

/// Where the tasks that mount a place may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placement {
    /// As `x-copies` or its default says. The mount carries the value in a label.
    Labelled(Copies),
    /// As `x-pin` alone says.
    Pin(bool),
    /// As the leader decides for a mount without labels.
    Unlabelled,
}

const ONE_COPY: Placement = Placement::Labelled(Copies::One);

/// Decides the form of each mount.
///
/// # Errors
/// If the mounts of a place contradict each other.
pub(super) fn decide(defaults: &Defaults, uses: &[Use<'_>]) -> Result<Vec<Decision>> {
    replication::check(uses)?;

    let mut settings = BTreeMap::<&str, Settings>::new();
    for Use { declared, .. } in uses {
        let known = settings.entry(&declared.mount.source).or_default();
        known.merge(&declared.settings).map_err(|key| {
            let why = format!("{key} differs from that of another mount of the same source");
            ComposeError::invalid(&declared.path, why)
        })?;
    }

    // Replication depends on the placement without it, and its label then decides the placement.
    let model = Model::new(defaults, uses, settings);
    let verdicts: Vec<_> = uses.iter().map(|usage| model.replication(usage)).collect();
    let labelled: Vec<_> = uses
        .iter()
        .zip(&verdicts)
        .map(|(usage, verdict)| model.labelled(usage, *verdict))
        .collect();
    let uses: Vec<_> =
        uses.iter().zip(&labelled).map(|(usage, declared)| Use { declared, ..*usage }).collect();

    let mut model = Model::new(defaults, &uses, model.settings);
    model.companions = model.find_companions();
    uses.iter().zip(verdicts).map(|(usage, verdict)| model.decide(usage, verdict)).collect()
}

/// Returns the mounts of each place, by volume name.
pub(super) fn by_volume<'a>(uses: &[Use<'a>]) -> BTreeMap<&'a str, Vec<Use<'a>>> {
    let mut places = BTreeMap::<_, Vec<_>>::new();
    for usage in uses {
        places.entry(usage.declared.mount.source.as_str()).or_default().push(*usage);
    }
    places
}

struct Model<'a> {
    defaults: &'a Defaults,
    uses: &'a [Use<'a>],
    /// The mounts of each place, by volume name.
    places: BTreeMap<&'a str, Vec<Use<'a>>>,
    companions: Companions<'a>,
    /// The keys on the mounts of each place, by volume name.
    settings: BTreeMap<&'a str, Settings>,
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
            || paths.is_some_and(|(path, other)| host_path::overlaps(path, other))
    }

    /// Whether the service already mounts this place with the label of a single copy.
    fn is_deployed_as_one(&self) -> bool {
        let mut deployed = self.deployed.iter();
        deployed.any(|old| old.source == self.mount().source && old.copies() == Some(Copies::One))
    }

    /// Whether the service already mounts this place without labels.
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

impl<'a> Model<'a> {
    fn new(
        defaults: &'a Defaults,
        uses: &'a [Use<'a>],
        settings: BTreeMap<&'a str, Settings>,
    ) -> Self {
        Self {
            defaults,
            uses,
            places: by_volume(uses),
            companions: Companions::default(),
            settings,
        }
    }

    /// Returns all mounts of the place of one.
    fn place(&self, usage: &Use<'_>) -> &[Use<'a>] {
        &self.places[usage.mount().source.as_str()]
    }

    /// Returns the mounts that show some of the files of one. Only host paths can be nested.
    fn overlapping<'s>(&'s self, usage: &'s Use<'s>) -> impl Iterator<Item = &'s Use<'s>> {
        let candidates: &'s [Use<'s>] =
            if usage.mount().host_path().is_some() { self.uses } else { self.place(usage) };
        candidates.iter().filter(move |other| other.overlaps(usage))
    }

    fn find_companions(&self) -> Companions<'a> {
        let is_pinned = |usage: &&Use<'_>| {
            usage.mount().is_replicated()
                || matches!(self.placement(usage), ONE_COPY | Placement::Pin(true))
        };
        Companions::of(&self.uses.iter().filter(is_pinned).copied().collect::<Vec<_>>())
    }

    fn settings(&self, usage: &Use<'_>) -> Option<&Settings> {
        self.settings.get(usage.mount().source.as_str())
    }

    /// The placement that the keys of a place's mounts or of its volume ask for.
    fn chosen_placement(&self, usage: &Use<'_>) -> Option<Placement> {
        let settings = self.settings(usage)?;
        let copies = settings.copies.or(usage.mount().copies());
        let pin = settings.pin.or(usage.mount().volume_flag(PIN_LABEL));
        copies.map(Placement::Labelled).or(pin.map(Placement::Pin))
    }

    /// The choice for the nearest host path above this one, if that is not pinned.
    fn inherited_placement(&self, usage: &Use<'_>) -> Option<Placement> {
        let path = usage.mount().host_path()?;
        let above = self.uses.iter().filter_map(|other| {
            let outer = other.mount().host_path()?;
            if !host_path::contains(outer, path) {
                return None;
            }
            Some((outer.len(), self.chosen_placement(other)?))
        });

        let (_, nearest) = above.max_by_key(|(length, _)| *length)?;
        matches!(nearest, Placement::Labelled(copies) if copies != Copies::One).then_some(nearest)
    }

    /// The placement of a mount, without regard to who else writes to the place.
    fn own_placement(&self, usage: &Use<'_>) -> Placement {
        if usage.is_global {
            return Placement::Unlabelled;
        }
        self.chosen_placement(usage).unwrap_or_else(|| self.default_placement(usage))
    }

    fn default_placement(&self, usage: &Use<'_>) -> Placement {
        if is_special(usage.mount()) {
            return Placement::Unlabelled;
        }

        let project = self.defaults.settings.copies.map(Placement::Labelled);
        if let Some(placement) = self.inherited_placement(usage).or(project) {
            return placement;
        }

        if self.needs_claim(usage) {
            return ONE_COPY;
        }

        let wants_backups = self.defaults.settings.backup.as_ref().is_some_and(backup::is_on);
        let is_shared = usage.declared.is_network_path && !wants_backups;
        let has_own_copies = usage.is_one_per_node && usage.writes();
        let gets_label = self.defaults.is_compose && !usage.is_deployed_unlabelled();
        if !is_shared && !has_own_copies && (gets_label || usage.is_deployed_as_one()) {
            ONE_COPY
        } else {
            Placement::Unlabelled
        }
    }

    /// Whether a host path has keys that need a claim: a backup, or the one-writer rule.
    fn needs_claim(&self, usage: &Use<'_>) -> bool {
        let asks_for_claim = |keys: &Settings| {
            keys.exclusive == Some(true) || keys.backup.as_ref().is_some_and(backup::is_on)
        };
        usage.is_bind() && self.settings(usage).is_some_and(asks_for_claim)
    }

    fn writers<'s>(&'s self, usage: &'s Use<'s>) -> impl Iterator<Item = &'s Use<'s>> {
        self.overlapping(usage).filter(|other| other.writes())
    }

    /// Whether a writer keeps its data in one copy, which readers can follow.
    fn has_one_copy(&self, writer: &Use<'_>) -> bool {
        match self.own_placement(writer) {
            Placement::Labelled(copies) => copies == Copies::One,
            Placement::Pin(pin) => pin && !writer.has_replicas,
            Placement::Unlabelled => {
                writer.is_deployed_unlabelled()
                    && !(writer.is_global || writer.is_one_per_node || is_special(writer.mount()))
            }
        }
    }

    /// Returns the final placement of a mount.
    fn placement(&self, usage: &Use<'_>) -> Placement {
        if usage.writes() || usage.is_global {
            self.own_placement(usage)
        } else {
            self.reader_placement(usage)
        }
    }

    /// Returns the placement of a read-only mount, which follows the writers of its place.
    fn reader_placement(&self, reader: &Use<'_>) -> Placement {
        let own_placement = self.own_placement(reader);
        let can_follow_writer = self.writers(reader).any(|writer| self.has_one_copy(writer));

        // Replicas that only read could never fill copies of their own.
        if own_placement == Placement::Pin(true)
            && can_follow_writer
            && self.default_placement(reader) == ONE_COPY
        {
            return ONE_COPY;
        }

        let is_explicit = self.chosen_placement(reader).is_some() || self.needs_claim(reader);
        if is_explicit {
            return own_placement;
        }

        if own_placement != ONE_COPY || can_follow_writer {
            return own_placement;
        }

        // There is no single copy to follow. A host path that nobody writes to is the same on
        // every node.
        let has_writers = self.writers(reader).next().is_some();
        if reader.is_bind() || has_writers { Placement::Unlabelled } else { ONE_COPY }
    }

    /// Whether the keys of a place's mounts or of its volume allow several writers.
    fn is_multi_writer(&self, usage: &Use<'_>) -> bool {
        let key = self.settings(usage).and_then(|keys| keys.multi_writer);
        key.or(usage.mount().volume_flag(MULTI_WRITER_LABEL)) == Some(true)
    }

    fn check_writers(&self, usage: &Use<'_>) -> Result<()> {
        let key = self.settings(usage).and_then(|keys| keys.exclusive);
        let is_exclusive = key.or(usage.mount().volume_flag(EXCLUSIVE_LABEL)) == Some(true);
        if is_exclusive && self.is_multi_writer(usage) {
            let why = "x-exclusive allows one writer, but x-multi-writer allows several";
            let error = ComposeError::invalid(&usage.declared.path, why);
            return Err(
                error.with_hint("keep x-exclusive for a database, x-multi-writer for uploads")
            );
        }
        Ok(())
    }

    /// The `x-replicated` of a place's mounts or of its volume.
    fn replication_key(&self, usage: &Use<'_>) -> Option<Replication> {
        self.settings(usage).and_then(|keys| keys.replicated).or(usage.mount().replication())
    }

    /// Decides whether the place of a mount is replicated.
    fn replication(&self, usage: &Use<'_>) -> Verdict {
        let place: Vec<_> = self
            .place(usage)
            .iter()
            .map(|other| {
                let placement = self.placement(other);
                let is_spread = match placement {
                    Placement::Labelled(copies) => copies != Copies::One,
                    Placement::Pin(pin) => !pin,
                    Placement::Unlabelled => false,
                };
                let is_sole = placement == ONE_COPY
                    || (placement == Placement::Unlabelled && !other.is_one_per_node)
                    || !other.has_replicas
                    || other.mount().source.contains(SLOT_TEMPLATE);
                PlacedUse { usage: other, has_one_copy: is_sole && !is_spread, is_spread }
            })
            .collect();

        coverage::judge(self.replication_key(usage), self.defaults.coverage.is_some(), &place)
    }

    /// Returns a mount with the label of replication that its verdict gives it.
    fn labelled(&self, usage: &Use<'_>, verdict: Verdict) -> Declared {
        let applies =
            self.replication_key(usage).is_some() || self.defaults.coverage == Some(Coverage::On);
        let wanted = match verdict {
            Verdict::Labelled(wanted) if applies => Some(wanted),
            _ => None,
        };

        let mut declared = usage.declared.clone();
        if wanted != declared.mount.replication() {
            declared.set_replication(wanted);
        }
        declared
    }

    fn decide(&self, usage: &Use<'_>, verdict: Verdict) -> Result<Decision> {
        self.check_writers(usage)?;

        let placement = self.placement(usage);
        // A bind mount has no labels, so it must become a volume to carry the user's choice.
        let is_converted = match placement {
            Placement::Labelled(Copies::One) | Placement::Pin(true) => true,
            Placement::Labelled(_) | Placement::Pin(false) => usage.writes(),
            Placement::Unlabelled => false,
        };
        let pairs = match &usage.declared.bind {
            Some(bind) if !is_converted => bind.clone(),
            _ => self.with_labels(usage, placement),
        };

        let warning = self.warning(usage, placement);
        let is_bind = usage.is_bind() && !is_converted;
        let backup_gap = self.backup_gap(usage, is_bind);
        Ok(Decision { pairs, warning, verdict, backup_gap })
    }

    /// Returns the mount as a volume with the labels of its place.
    fn with_labels(&self, usage: &Use<'_>, placement: Placement) -> Pairs {
        let mut pairs = usage.declared.volume.clone();
        let settings = self.settings(usage).cloned().unwrap_or_default();

        if let Placement::Labelled(copies) = placement {
            set_label(&mut pairs, COPIES_LABEL, copies.name());
        }
        for (key, flag) in [
            (PIN_LABEL, settings.pin),
            (EXCLUSIVE_LABEL, settings.exclusive),
            (MULTI_WRITER_LABEL, settings.multi_writer),
        ] {
            if let Some(flag) = flag {
                set_label(&mut pairs, key, flag);
            }
        }
        if let Some(others) = self.replicated_with(usage) {
            set_label(&mut pairs, REPLICATED_WITH_LABEL, others);
        }

        let backup_prefix = BACKUP_TARGET.trim_end_matches("to");
        if let Some(labels) = settings.backup {
            remove_labels(&mut pairs, backup_prefix);
            if usage.declared.settings.backup.is_some() || shares_backup(usage, placement, &labels)
            {
                pairs.extend(labels);
            }
        } else if self.takes_project_backup(usage) && is_claimed(usage.mount(), placement) {
            pairs.extend(self.defaults.settings.backup.iter().flatten().cloned());
        }
        pairs
    }

    /// The names of the volumes that fail over together with a replicated one, if there are any.
    fn replicated_with(&self, usage: &Use<'_>) -> Option<String> {
        if !usage.mount().is_replicated() {
            return None;
        }

        let names = self.companions.beside(&usage.mount().source);
        (!names.is_empty()).then(|| names.join(","))
    }

    /// Tells what the labels of a mount leave unsaid about its backups. `is_bind` is whether it
    /// stays a bind mount.
    fn backup_gap(&self, usage: &Use<'_>, is_bind: bool) -> Gap {
        if let Some(labels) = self.settings(usage).and_then(|keys| keys.backup.as_ref()) {
            let lacks_label = is_bind || usage.declared.settings.backup.is_none();
            return if lacks_label && !backup::is_on(labels) { Gap::Declined } else { Gap::None };
        }

        let is_wanted = self.defaults.settings.backup.as_ref().is_some_and(backup::is_on);
        let is_volatile = usage.mount().local_options().is_some_and(host_path::is_in_memory)
            || usage.mount().host_path().is_some_and(host_path::is_temporary);
        let has_own_label = usage.mount().volume_label(BACKUP_TARGET).is_some();
        if !is_wanted || !usage.writes() || is_volatile || has_own_label {
            return Gap::None;
        }

        // The backups belong to the place, whichever of its mounts asks for them.
        if self.place(usage).iter().any(|other| {
            self.takes_project_backup(other) && is_claimed(other.mount(), self.placement(other))
        }) {
            return Gap::None;
        }

        if usage.is_global {
            Gap::GLOBAL_SERVICE
        } else if usage.mount().is_network_storage() {
            Gap::NETWORK_STORAGE
        } else {
            Gap::UNPINNED
        }
    }

    fn takes_project_backup(&self, usage: &Use<'_>) -> bool {
        let is_in_memory = usage.mount().local_options().is_some_and(host_path::is_in_memory);
        self.defaults.settings.backup.is_some()
            && self.settings(usage).is_none_or(|keys| keys.backup.is_none())
            && usage.writes()
            && !usage.is_global
            && !is_in_memory
            && usage.mount().volume_label(BACKUP_TARGET).is_none()
    }

    /// Returns the most important warning about a mount.
    fn warning(&self, usage: &Use<'_>, placement: Placement) -> Option<&'static str> {
        if usage.is_global {
            return self.global_service_warning(usage);
        }

        let warning = match placement {
            Placement::Unlabelled
                if usage.is_bind() && usage.writes() && self.is_multi_writer(usage) =>
            {
                "x-multi-writer has no effect on a plain bind mount; set x-copies"
            }
            Placement::Pin(true)
                if self.defaults.is_compose && usage.has_replicas && can_split(usage) =>
            {
                "with x-pin: true, each replica keeps the copy on its own node; set x-copies to \
                 one or per-node"
            }
            _ => return None,
        };
        Some(warning)
    }

    fn global_service_warning(&self, usage: &Use<'_>) -> Option<&'static str> {
        let shares_single_copy =
            self.overlapping(usage).any(|other| self.placement(other) == ONE_COPY);

        if shares_single_copy {
            Some(
                "a global service is never pinned, so it sees the data of the other services on \
                 only one node",
            )
        } else if usage.is_bind() && usage.declared.settings.needs_pinning() {
            Some("a global service is never pinned, so the x- keys of this mount have no effect")
        } else {
            None
        }
    }
}

/// Whether a volume is on network storage, or has a template that says which replica or node it
/// belongs to.
fn is_special(mount: &Mount) -> bool {
    mount.is_network_storage() || mount.source.contains("{{")
}

/// Whether a mount gets the backup labels of another mount of its place. Every writer does, so that
/// the backups outlive a rollback that removes the other mount. A dump is the exception, because it
/// runs in the service that has the labels.
fn shares_backup(usage: &Use<'_>, placement: Placement, labels: &Pairs) -> bool {
    let is_dump = labels.iter().any(|(_, label)| label.starts_with(BACKUP_COMMAND));
    let is_pinned_writer =
        usage.writes() && !usage.is_global && is_claimed(usage.mount(), placement);
    backup::is_on(labels) && !is_dump && is_pinned_writer
}

/// Whether the leader gives a volume mount with this placement a claim.
fn is_claimed(mount: &Mount, placement: Placement) -> bool {
    match placement {
        Placement::Labelled(copies) => {
            copies != Copies::Shared && mount.volume_flag(PIN_LABEL) != Some(false)
        }
        Placement::Pin(pin) => pin,
        Placement::Unlabelled => !mount.is_network_storage() && mount.local_options().is_none(),
    }
}

/// Whether `x-pin: true` can give the tasks of one service different data.
fn can_split(usage: &Use<'_>) -> bool {
    let mount = usage.mount();
    match mount.host_path() {
        Some(_) => usage.writes(),
        None => usage.has_replicas && !is_special(mount),
    }
}

pub(super) fn remove_labels(pairs: &mut Pairs, prefix: &str) {
    pairs.retain(|(flag, label)| *flag != "volume-label" || !label.starts_with(prefix));
}

fn set_label(pairs: &mut Pairs, key: &str, value: impl std::fmt::Display) {
    remove_labels(pairs, &format!("{key}="));
    pairs.push(("volume-label", format!("{key}={value}")));
}
