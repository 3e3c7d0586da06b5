//! The labels and secrets with which a spec gives a volume its initial content.

use types::seed::{self, FILE, OWNER_LABEL, PARTS_LABEL};
use wire::api::{ContainerSpec, FileTarget, SecretReference, secret_reference};

use crate::existing::Existing;
use crate::spec::container;

/// The parts of a spec that give a volume its initial content.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    pub labels: Vec<(&'static str, String)>,
    pub secrets: Vec<SecretReference>,
    /// Whether the volume holds a single file, even if the project no longer has it.
    pub is_file: bool,
}

impl Content {
    /// The content that a container gives a volume, if it mounts the volume.
    pub(super) fn of(container: &ContainerSpec, volume: &str) -> Option<Self> {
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

    /// The content that the deployed services give a volume, if one of them mounts it.
    pub(super) fn deployed(existing: &Existing, volume: &str) -> Option<Self> {
        let containers = existing.specs().into_iter().filter_map(container);
        let contents = containers.filter_map(|container| Self::of(container, volume));
        contents.max_by_key(|content| content.labels.len())
    }

    /// The content of an archive that is split into these secrets.
    pub(super) fn in_parts(volume: &str, parts: &[compose::File]) -> Self {
        let numbered = parts.iter().enumerate();
        let secrets =
            numbered.map(|(index, part)| reference(&part.name, seed::target(volume, index)));
        Self::archive(parts.len(), secrets.collect())
    }

    /// The content of an archive on the managers.
    pub(super) fn with_ticket(volume: &str, ticket: &str) -> Self {
        Self::archive(0, vec![reference(ticket, seed::ticket_target(volume))])
    }

    fn archive(parts: usize, secrets: Vec<SecretReference>) -> Self {
        Self { labels: vec![(PARTS_LABEL, parts.to_string())], secrets, is_file: false }
    }

    /// Adds the content to a container that mounts the volume.
    pub(super) fn add_to(&self, container: &mut ContainerSpec, volume: &str) {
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

/// Returns the path at which a task gets a secret.
pub fn target_of(secret: &SecretReference) -> &str {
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
