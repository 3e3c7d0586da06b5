//! Gives the volumes of a project's sources their initial content.
//!
//! A source is copied only once. After that, a service keeps the references that it has, so that an
//! edit of the source restarts nothing.
//!
//! A *source* is a file or directory of the project that a service binds, and a [`Seed`] packs it
//! into an archive. A small archive is split into *parts*, which are secrets. A large one is stored
//! with the managers, and the service gets a *ticket*: a secret with the archive's key. A read-only
//! source is the exception to copying once: each of its versions gets a new volume.

mod content;
pub(crate) mod in_place;

use std::collections::BTreeSet;
use std::fmt::Display;

use compose::{FILES_BYTES_MAX, FileKind, Seed, SeedSize, Stack};
use types::claim::PIN_LABEL;
use types::seed::{OWNER_LABEL, Owner};
use wire::swarm::v1::VolumeLocation;
use wire::swarm::v1::volume_location::Status;

use self::content::Content;
pub use self::content::target_of;
use crate::existing::Existing;
use crate::files::Files;
use crate::spec::{container, container_mut};
use crate::{Error, Facts, File, Notes, Options, Result, SourceChange, file_owners};

/// Secret label: the volume whose source a ticket or checksum belongs to.
pub const SOURCE_LABEL: &str = "swarmctl.content-of";

/// What a deploy does with the writable sources of its project.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sources {
    /// Those whose files are copied into new volumes.
    pub copied: Vec<Seed>,
    /// Those whose new volumes begin empty.
    pub empty: Vec<Seed>,
    /// Those whose volumes keep other files than the project has.
    pub unsent: Vec<Seed>,
    /// Those with edits that the user has not been asked about. Leaving them out is a harm.
    pub left_out: Vec<Seed>,
}

/// Returns the error for a source that cannot be read.
pub fn unreadable(seed: &Seed, why: impl Display) -> Error {
    let Seed { field, shown, .. } = seed;
    Error::Refused(format!(
        "{field}: {shown} cannot be copied to a volume: {why}\nhint: if Docker Compose runs the \
         project on a node, --take-over uses its data where it is"
    ))
}

/// Makes the specs refer to the content of their seeds, and adds the secrets that hold it.
pub(crate) fn attach(
    stack: &mut Stack,
    files: &mut Files,
    existing: &Existing,
    options: Options,
    facts: Facts<'_>,
    notes: &mut Notes,
) -> Result<Sources> {
    let seeds = std::mem::take(&mut stack.seeds);
    let mut attacher = Attacher {
        stack,
        files,
        existing,
        options,
        facts,
        notes,
        sources: Sources::default(),
        kept: Vec::new(),
    };
    for seed in seeds {
        if seed.is_copy {
            attacher.attach_read_only(&seed)?;
        } else {
            attacher.attach_writable(seed)?;
        }
    }

    let Attacher { sources, kept, notes, .. } = attacher;
    if !kept.is_empty() {
        let kept = kept.join(", ");
        notes.say(format!("kept in volumes of the cluster, not in the project: {kept}"));
    }
    if !sources.copied.is_empty() {
        let copied: Vec<_> = sources.copied.iter().map(|seed| seed.shown.as_str()).collect();
        notes.warn(format!(
            "{}: copied into a volume only once; add :ro to deploy every edit, or send edits with \
             `compose sync PATH`",
            copied.join(", ")
        ));
    }
    Ok(sources)
}

struct Attacher<'a> {
    stack: &'a mut Stack,
    files: &'a mut Files,
    existing: &'a Existing,
    options: Options,
    facts: Facts<'a>,
    notes: &'a mut Notes,
    sources: Sources,
    /// The sources that need no decision, because they are empty or already in their volumes, as
    /// messages show them.
    kept: Vec<String>,
}

impl Attacher<'_> {
    fn attach_writable(&mut self, seed: Seed) -> Result<()> {
        let existing = self.existing;
        let deployed = Content::deployed(existing, &seed.volume);
        let Some(copy) = existing.volumes.copies(&seed.volume).first().copied() else {
            return self.fill_new_volume(seed);
        };

        if let Some(path) = in_place::path(&seed, copy, existing, self.facts.cluster) {
            if deployed.is_none() {
                self.kept.push(format!("{} (in {path} on {})", seed.shown, copy.hostname));
            }
            in_place::bind(self.stack, &seed.volume, &path)?;
            self.sources.unsent.push(seed);
            return Ok(());
        }

        // A volume that is not pinned may be created again on another node.
        let is_final = [Status::Pinned, Status::Shared].contains(&copy.status());
        if is_final || deployed.is_some() {
            self.keep_volume(seed, copy, deployed)
        } else {
            self.fill_new_volume(seed)
        }
    }

    /// Leaves a volume as it is, and says what it lacks of its source.
    fn keep_volume(
        &mut self,
        seed: Seed,
        copy: &VolumeLocation,
        deployed: Option<Content>,
    ) -> Result<()> {
        let cluster = self.facts.cluster;
        let is_new_mount = deployed.is_none();
        let content = deployed.unwrap_or_default();

        let change = cluster.source_change(&self.stack.name, &seed, &content.secrets)?;
        match self.describe(change, &seed, &copy.hostname) {
            Some(text) => self.notes.warn(format!("{}: {text}", seed.field)),
            // The deploy that added the mount has said where the data is.
            None if is_new_mount => self.kept.push(seed.shown.clone()),
            None => {}
        }

        self.keep_content(&seed.volume, &content)?;
        if change == SourceChange::Edited && cluster.has_new_edits(&seed)? {
            self.sources.left_out.push(seed.clone());
        }
        if change != SourceChange::None {
            self.sources.unsent.push(seed);
        }
        Ok(())
    }

    /// Returns the warning about a source that is not deployed as it is.
    fn describe(&self, change: SourceChange, seed: &Seed, node: &str) -> Option<String> {
        let shown = &seed.shown;
        let place = format!("kept in volume {}, on node {node}", seed.volume);
        let what = match change {
            SourceChange::None | SourceChange::Emptied => return None,
            SourceChange::Edited => format!(
                "{shown} has changed, but the change is not deployed, because its data is {place}"
            ),
            SourceChange::Unknown => {
                format!("{shown} is not deployed, because its data is already {place}")
            }
        };

        let remedy = if self.facts.machine.is_directory(seed) {
            format!("send its files with `compose sync {shown}`, or add :ro")
        } else {
            "add :ro".to_owned()
        };
        Some(format!("{what}\nhint: {remedy} to deploy every edit"))
    }

    /// Gives each service the content that it has, and `shared` if it is new to the volume.
    fn keep_content(&mut self, volume: &str, shared: &Content) -> Result<()> {
        for service in &mut self.stack.services {
            let before = self.existing.spec(&service.name).and_then(container);
            let own = before.and_then(|before| Content::of(before, volume));
            let content = own.as_ref().unwrap_or(shared);

            content.add_to(container_mut(&mut service.spec)?, volume);
            for secret in &content.secrets {
                let id = secret.secret_id.clone();
                self.files.note_existing(FileKind::Secret, &secret.secret_name, id);
            }
        }
        Ok(())
    }

    fn fill_new_volume(&mut self, seed: Seed) -> Result<()> {
        let content = self.new_content(&seed)?;
        for service in &mut self.stack.services {
            content.add_to(container_mut(&mut service.spec)?, &seed.volume);
        }

        if content.secrets.is_empty() {
            self.kept.push(seed.shown.clone());
            self.sources.empty.push(seed);
        } else if self.existing.volumes.is_replicated(&seed.volume) {
            // Such a volume exists before its first task, so only its primary knows whether it
            // still needs the content. A baseline would make `compose sync` skip the edits.
            self.kept.push(seed.shown.clone());
            self.sources.unsent.push(seed);
        } else {
            self.sources.copied.push(seed);
        }
        Ok(())
    }

    /// Plans the content of a new volume: only an owner if the source is empty, secrets if it fits
    /// in them, and otherwise an archive on the managers.
    fn new_content(&mut self, seed: &Seed) -> Result<Content> {
        let used: usize = self.files.declared.iter().map(|file| file.data.len()).sum();
        let size = self.measure(seed)?;
        self.warn_of_obstacles(seed)?;

        match size {
            SeedSize::Empty(owner) => {
                let label = (owner != Owner::ROOT).then(|| (OWNER_LABEL, owner.to_string()));
                Ok(Content { labels: Vec::from_iter(label), ..Content::default() })
            }
            SeedSize::Bytes(bytes) if bytes <= FILES_BYTES_MAX.saturating_sub(used) as u64 => {
                let parts = self.facts.machine.parts(seed, &self.stack.name);
                let parts = parts.map_err(|why| unreadable(seed, why))?;
                for part in &parts {
                    self.files.declare(part, &self.existing.specs(), self.facts.cluster)?;
                }
                Ok(Content::in_parts(&seed.volume, &parts))
            }
            SeedSize::Bytes(_) => Ok(Content::with_ticket(&seed.volume, &self.ticket_for(seed)?)),
        }
    }

    /// Mounts the version of a read-only source from a volume that has the name of its ticket.
    fn attach_read_only(&mut self, seed: &Seed) -> Result<()> {
        self.measure(seed)?;
        let name = self.ticket_for(seed)?;
        if Content::deployed(self.existing, &name).is_none() {
            self.warn_of_obstacles(seed)?;
        }

        let mut content = Content::with_ticket(&name, &name);
        content.labels.push((PIN_LABEL, false.to_string()));
        for service in &mut self.stack.services {
            let container = container_mut(&mut service.spec)?;
            for mount in container.mounts.iter_mut().filter(|mount| mount.source == seed.volume) {
                mount.source.clone_from(&name);
            }
            content.add_to(container, &name);
        }
        Ok(())
    }

    /// Plans to store a source unless the managers have it, and returns the name of its ticket.
    fn ticket_for(&mut self, seed: &Seed) -> Result<String> {
        let containers = self.existing.specs().into_iter().filter_map(container);
        let mounts = containers.flat_map(|container| &container.mounts);
        let deployed: BTreeSet<_> = mounts.map(|mount| mount.source.clone()).collect();

        if let Some(archive) = self.facts.cluster.archive(seed, &deployed, !self.options.force)? {
            if archive.has_other_owner {
                self.notes.say(file_owners::describe_kept_owner(&seed.shown));
            }
            if let Some(warning) = archive.warning {
                self.notes.warn(format!("{}: {warning}", seed.shown));
            }
            self.files.note_existing(FileKind::Secret, &archive.name, archive.id);
            return Ok(archive.name);
        }

        // The value is known only once the archive is encrypted.
        let name = self.facts.machine.new_ticket(seed).map_err(|why| unreadable(seed, why))?;
        let mut ticket = File::new(&seed.secret(&self.stack.name, name.clone(), vec![0]));
        ticket.labels.insert(SOURCE_LABEL.to_owned(), seed.volume.clone());
        self.files.declared.push(ticket);
        Ok(name)
    }

    /// Returns the size of a source, and warns of the files that it has in an unusable form.
    fn measure(&mut self, seed: &Seed) -> Result<SeedSize> {
        let size = self.facts.machine.size(seed).map_err(|why| unreadable(seed, why))?;
        for text in self.facts.machine.warnings(seed) {
            self.notes.warn(format!("{}: {text}", seed.field));
        }
        Ok(size)
    }

    /// Warns of the services that cannot use a new copy of a source.
    fn warn_of_obstacles(&mut self, seed: &Seed) -> Result<()> {
        for obstacle in self.facts.machine.obstacles(seed).map_err(|why| unreadable(seed, why))? {
            self.notes.warn(obstacle.describe(&seed.shown));
        }
        Ok(())
    }
}
