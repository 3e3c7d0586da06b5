//! Gives the volumes of a project's sources their initial content.
//!
//! A source is copied only once. After that, a service keeps the references that it has, so that an
//! edit of the source restarts nothing.
//!
//! A *source* is a file or directory of the project that a service binds, and a [`Seed`] packs it
//! into an archive. A small archive is split into *parts*, which are secrets. A large one is stored
//! with the managers, and the service gets a *ticket*: a secret with the archive's key. A read-only
//! source is the exception to copying once: each of its versions gets a new volume.

mod baseline;
mod edited;
mod in_place;
mod stored;

use compose::{FILES_BYTES_MAX, Seed, SeedSize};
use docker_cli::spec::build::container_mut;
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::secret_config::Kind;
use types::claim::PIN_LABEL;
use types::seed::{self, FILE, OWNER_LABEL, Owner, PARTS_LABEL};
use wire::api::{ContainerSpec, FileTarget, SecretReference, secret_reference};
use wire::swarm::v1::volume_location::Status;

pub use self::baseline::{Baseline, Fingerprint, SourceVersions};
pub use self::edited::has_edited_files;
pub(crate) use self::stored::{Upload, remove_unused};
use crate::files::File;
use crate::plan::{Plan, container, exact_match};
use crate::volumes::Volumes;

/// The parts of a spec that give a volume its initial content.
#[derive(Debug, Clone, Default)]
struct Content {
    labels: Vec<(&'static str, String)>,
    secrets: Vec<SecretReference>,
    /// Whether the volume holds a single file, even if the project no longer has it.
    is_file: bool,
}

impl Content {
    /// The content that a container gives a volume, if it mounts the volume.
    fn of(container: &ContainerSpec, volume: &str) -> Option<Self> {
        let mount = container.mounts.iter().find(|m| m.source == volume)?;
        let options = mount.volume_options.as_ref()?;
        let label = |key| Some((key, options.labels.get(key)?.clone()));
        let labels = [PARTS_LABEL, OWNER_LABEL].into_iter().filter_map(label);
        let secrets =
            container.secrets.iter().filter(|secret| seed::is_target_of(volume, target_of(secret)));
        Some(Self {
            labels: labels.collect(),
            secrets: secrets.cloned().collect(),
            is_file: options.subpath == FILE,
        })
    }

    /// The content of an archive in `parts` secrets. With zero parts, `secrets` holds a ticket.
    fn archive(parts: usize, secrets: Vec<SecretReference>) -> Self {
        Self { labels: vec![(PARTS_LABEL, parts.to_string())], secrets, is_file: false }
    }

    /// Adds the content to a container that mounts the volume.
    fn add_to(&self, container: &mut ContainerSpec, volume: &str) {
        let mut is_mounted = false;
        for mount in container.mounts.iter_mut().filter(|m| m.source == volume) {
            let options = mount.volume_options.get_or_insert_default();
            let labels = self.labels.iter().map(|(key, value)| ((*key).to_owned(), value.clone()));
            options.labels.extend(labels);
            if self.is_file && options.subpath.is_empty() {
                FILE.clone_into(&mut options.subpath);
            }
            is_mounted = true;
        }
        if is_mounted {
            container.secrets.extend_from_slice(&self.secrets);
        }
    }
}

fn target_of(secret: &SecretReference) -> &str {
    match &secret.target {
        Some(secret_reference::Target::File(file)) => &file.name,
        None => "",
    }
}

fn reference(secret: &str, target: String) -> SecretReference {
    SecretReference {
        secret_id: String::new(),
        secret_name: secret.to_owned(),
        target: Some(secret_reference::Target::File(FileTarget {
            name: target,
            uid: "0".to_owned(),
            gid: "0".to_owned(),
            mode: 0o400,
        })),
    }
}

fn unreadable(seed: &Seed, why: impl std::fmt::Display) -> CliError {
    let Seed { field, shown, .. } = seed;
    CliError::Failed(format!(
        "{field}: {shown} cannot be copied to a volume: {why}\nhint: if Docker Compose runs the \
         project on a node, --take-over uses its data where it is"
    ))
}

fn warn(seed: &Seed, text: &str) {
    out::note_with_hints(&format!("warning: {}: {text}", seed.field));
}

/// Warns of the services that cannot use a new copy of a source.
fn warn_of_obstacles(seed: &Seed) -> Result<()> {
    for obstacle in seed.obstacles().map_err(|why| unreadable(seed, why))? {
        out::note_with_hints(&format!("warning: {}", obstacle.describe(&seed.shown)));
    }
    Ok(())
}

/// The sources that a deploy gives volumes, as messages show them.
#[derive(Default)]
struct Summary {
    /// Those that need no decision, because they are empty or already in their volumes.
    data: Vec<String>,
    /// Those whose files are copied once.
    copied: Vec<String>,
}

impl Summary {
    fn print(&self) {
        if !self.data.is_empty() {
            let sources = self.data.join(", ");
            out::note(&format!("kept in volumes of the cluster, not in the project: {sources}"));
        }
        if !self.copied.is_empty() {
            out::note(&format!(
                "warning: {}: copied into a volume only once; add :ro to deploy every edit, or \
                 send edits with `compose sync PATH`",
                self.copied.join(", ")
            ));
        }
    }
}

impl Plan {
    /// Makes the specs refer to the content of their seeds. Without a client, the cluster counts as
    /// empty.
    pub(crate) async fn attach_seeds(
        &mut self,
        client: Option<&Client>,
        volumes: &Volumes,
    ) -> Result<()> {
        let mut summary = Summary::default();
        for seed in std::mem::take(&mut self.stack.seeds) {
            if seed.is_copy {
                self.attach_copy(client, &seed).await?;
                continue;
            }
            let name = &seed.volume;
            let shown = &seed.shown;
            let copy = volumes.copies(name).first().copied();
            if let Some((client, location)) = client.zip(copy)
                && let Some(path) = self.path_in_place(client, &seed, location).await
            {
                if self.deployed_content(name).is_none() {
                    let node = &location.hostname;
                    summary.data.push(format!("{shown} (in {path} on {node})"));
                }
                self.bind_in_place(name, &path)?;
                self.unsent_sources.push(seed);
                continue;
            }
            let deployed = self.deployed_content(name);
            // A volume that is not pinned may be created again on another node.
            let is_final = copy.is_some_and(|location| {
                [Status::Pinned, Status::Shared].contains(&location.status())
            });
            if (is_final || deployed.is_some())
                && let Some((client, location)) = client.zip(copy)
            {
                let is_new_mount = deployed.is_none();
                let content = deployed.unwrap_or_default();
                let change = self.change(client, &seed, &content).await?;
                match change.describe(&seed, &location.hostname) {
                    Some(text) => warn(&seed, &text),
                    // The deploy that added the mount has said where the data is.
                    None if is_new_mount => summary.data.push(shown.clone()),
                    None => {}
                }
                if matches!(change, Change::Edited) {
                    self.ask_about_edits(client, &seed).await?;
                }
                self.keep_content(name, &content)?;
                if !matches!(change, Change::None) {
                    self.unsent_sources.push(seed);
                }
                continue;
            }
            let content = self.new_content(client, &seed).await?;
            self.each_container(|container| content.add_to(container, name))?;
            if content.secrets.is_empty() {
                summary.data.push(shown.clone());
            } else if volumes.is_replicated(name) {
                // Such a volume exists before its first task, so only its primary knows whether it
                // still needs the content. A baseline would make `compose sync` skip the edits.
                summary.data.push(shown.clone());
                self.unsent_sources.push(seed);
            } else {
                summary.copied.push(shown.clone());
                self.copied_sources.push(seed);
            }
        }

        summary.print();
        Ok(())
    }

    /// Makes it a harm to leave out an edit that the user has not been asked about.
    async fn ask_about_edits(&mut self, client: &Client, seed: &Seed) -> Result<()> {
        let current = Baseline::of_source(seed).map_err(|why| unreadable(seed, why))?;
        if current.has_version_beyond(&Baseline::load_all(client, &seed.volume).await?) {
            self.harms.of_client.push(format!("your edits of {} are left out", seed.shown));
            self.harms.left_out_edits.push((seed.volume.clone(), current));
        }
        Ok(())
    }

    /// Records what the new volumes begin with, and the edits that the user leaves out. Without
    /// these records, commands only ask more often, so a failure does not stop the deploy.
    pub(crate) async fn store_baselines(&self, client: &Client) {
        for seed in self.copied_sources.iter().filter(|seed| seed.directory().is_some()) {
            if let Ok(baseline) = Baseline::of_source(seed) {
                let _best_effort = baseline.store(client, &self.stack.name, &seed.volume).await;
            }
        }

        // A one-off command asks for no consent.
        if self.harms.are_confirmed {
            for (volume, edits) in &self.harms.left_out_edits {
                let _best_effort = edits.leave_out(client, &self.stack.name, volume).await;
            }
        }
    }

    fn each_container(&mut self, mut edit: impl FnMut(&mut ContainerSpec)) -> Result<()> {
        for service in &mut self.stack.services {
            edit(container_mut(service.spec.task.get_or_insert_default())?);
        }
        Ok(())
    }

    /// The content that the deployed services give a volume, if one of them mounts it.
    fn deployed_content(&self, volume: &str) -> Option<Content> {
        let specs = self.services.values().flat_map(|service| &service.spec);
        let contents = specs.filter_map(|spec| Content::of(container(spec)?, volume));
        contents.max_by_key(|content| content.labels.len())
    }

    /// Gives each service the content that it has, and `shared` if it is new to the volume.
    fn keep_content(&mut self, volume: &str, shared: &Content) -> Result<()> {
        for service in &mut self.stack.services {
            let before = self
                .services
                .get(&service.name)
                .and_then(|deployed| container(deployed.spec.as_ref()?));
            let existing = before.and_then(|before| Content::of(before, volume));
            let content = existing.as_ref().unwrap_or(shared);
            let task = service.spec.task.get_or_insert_default();
            content.add_to(container_mut(task)?, volume);
            for secret in &content.secrets {
                let key = (Kind::Secret, secret.secret_name.clone());
                self.file_ids.insert(key, secret.secret_id.clone());
            }
        }
        Ok(())
    }

    /// Plans the content of a new volume: only an owner if the source is empty, secrets if it fits
    /// in them, and otherwise an archive on the managers.
    async fn new_content(&mut self, client: Option<&Client>, seed: &Seed) -> Result<Content> {
        let used: usize = self.files.iter().map(|file| file.new.data.len()).sum();
        let size = seed.size().map_err(|why| unreadable(seed, why))?;
        seed.warnings().iter().for_each(|text| warn(seed, text));
        warn_of_obstacles(seed)?;

        match size {
            SeedSize::Empty(owner) => {
                let label = (owner != Owner::ROOT).then(|| (OWNER_LABEL, owner.to_string()));
                Ok(Content { labels: Vec::from_iter(label), ..Content::default() })
            }
            SeedSize::Bytes(bytes) if bytes <= FILES_BYTES_MAX.saturating_sub(used) as u64 => {
                self.in_secrets(client, seed).await
            }
            SeedSize::Bytes(_) => {
                let ticket = self.store(client, seed).await?;
                let target = seed::ticket_target(&seed.volume);
                Ok(Content::archive(0, vec![reference(&ticket, target)]))
            }
        }
    }

    /// Adds the parts of a seed's archive to the plan as secrets.
    async fn in_secrets(&mut self, client: Option<&Client>, seed: &Seed) -> Result<Content> {
        let parts = seed.parts(&self.stack.name);
        let mut secrets = Vec::new();
        for part in parts.map_err(|why| unreadable(seed, why))? {
            let mut file = File::new(&part);
            if let Some(client) = client {
                file.choose_version(client, &self.services).await?;
            }
            let found = file.found.as_ref().map(|found| found.id.clone());
            let key = (Kind::Secret, part.name.clone());
            self.file_ids.extend(found.map(|id| (key, id)));
            self.files.push(file);
            let target = seed::target(&seed.volume, secrets.len());
            secrets.push(reference(&part.name, target));
        }
        Ok(Content::archive(secrets.len(), secrets))
    }

    /// Mounts the version of a read-only source from a volume that has the name of its ticket.
    async fn attach_copy(&mut self, client: Option<&Client>, seed: &Seed) -> Result<()> {
        seed.size().map_err(|why| unreadable(seed, why))?;
        seed.warnings().iter().for_each(|text| warn(seed, text));
        let name = self.store(client, seed).await?;
        if self.deployed_content(&name).is_none() {
            warn_of_obstacles(seed)?;
        }

        let mut content = Content::archive(0, vec![reference(&name, seed::ticket_target(&name))]);
        content.labels.push((PIN_LABEL, false.to_string()));
        self.each_container(|container| {
            let mounts = container.mounts.iter_mut();
            for mount in mounts.filter(|mount| mount.source == seed.volume) {
                mount.source.clone_from(&name);
            }
            content.add_to(container, &name);
        })
    }

    /// Compares a source with what was last sent to its volume.
    async fn change(&self, client: &Client, seed: &Seed, content: &Content) -> Result<Change> {
        let bytes = match seed.size() {
            Ok(SeedSize::Empty(_)) if content.secrets.is_empty() => return Ok(Change::None),
            Ok(SeedSize::Empty(_)) => return Ok(Change::Emptied),
            Ok(SeedSize::Bytes(bytes)) => bytes,
            Err(_) => return Ok(Change::Unknown),
        };

        if let Some(sent) = Baseline::load(client, &seed.volume).await? {
            return Ok(match Baseline::of_source(seed) {
                Ok(current) if current == sent => Change::None,
                Ok(_) => Change::Edited,
                Err(_) => Change::Unknown,
            });
        }

        let is_same = match &content.secrets[..] {
            [] => None,
            [ticket] if target_of(ticket) == seed::ticket_target(&seed.volume) => {
                stored::is_current(client, seed, &ticket.secret_name).await?
            }
            _ if bytes > FILES_BYTES_MAX as u64 => Some(false),
            secrets => match seed.parts(&self.stack.name) {
                Ok(parts) => Some(have_values(client, secrets, &parts).await?),
                Err(_) => None,
            },
        };

        Ok(match is_same {
            Some(true) => Change::None,
            Some(false) => Change::Edited,
            None => Change::Unknown,
        })
    }
}

async fn have_values(
    client: &Client,
    secrets: &[SecretReference],
    parts: &[compose::File],
) -> Result<bool> {
    for (secret, part) in secrets.iter().zip(parts) {
        if has_value(client, &secret.secret_name, &part.data).await? != Some(true) {
            return Ok(false);
        }
    }
    Ok(secrets.len() == parts.len())
}

/// Whether a secret has this value, or `None` if it does not exist.
async fn has_value(client: &Client, name: &str, data: &[u8]) -> Result<Option<bool>> {
    let found = manager_client::resolve::secret(client, name).await;
    let Some(found) = exact_match(found, name)? else {
        return Ok(None);
    };
    let found = manager_client::secret_config::Entry::from(found);
    let same = manager_client::secret_config::NewEntry {
        name: name.to_owned(),
        labels: found.labels.clone(),
        data: data.to_vec(),
        ..<_>::default()
    };
    Ok(Some(Kind::Secret.has_value(client, &found.id, &same).await?))
}

/// How a source differs from what was last sent to its volume.
enum Change {
    None,
    /// The project no longer has any of the files, as in a checkout without the data.
    Emptied,
    Edited,
    Unknown,
}

impl Change {
    /// Returns the warning about a source that is not deployed as it is.
    fn describe(&self, seed: &Seed, node: &str) -> Option<String> {
        let shown = &seed.shown;
        let place = format!("kept in volume {}, on node {node}", seed.volume);
        let what = match self {
            Self::None | Self::Emptied => return None,
            Self::Edited => format!(
                "{shown} has changed, but the change is not deployed, because its data is {place}"
            ),
            Self::Unknown => {
                format!("{shown} is not deployed, because its data is already {place}")
            }
        };

        let remedy = match seed.directory() {
            Some(_) => format!("send its files with `compose sync {shown}`, or add :ro"),
            None => "add :ro".to_owned(),
        };
        Some(format!("{what}\nhint: {remedy} to deploy every edit"))
    }
}
