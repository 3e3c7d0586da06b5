//! Deletes the secrets, configs and stored images that only deleted releases have used.
//!
//! The leader calls [`collect`] after releases change. An object is deleted only if nothing refers
//! to it, and its stack *has moved on*: it has a full history, and all its services exist. A stack
//! that is being removed therefore loses nothing here. See
//! `design/decisions/0381-delete-files-and-images-with-their-last-release.md`.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::{Action, Draft, Key, State};
use control::{config, secret};
use control_base::crud;
use control_base::lookup::service_named;
use types::image::{ImageKind, PRUNE_LABEL};
use types::naming::STACK_LABEL;
use types::release::{PROJECT_FILE_LABEL, RELEASES_KEPT, VERSION_LABEL};
use types::{Annotations, ServiceSpec, StoredImage, Timestamp};

use super::{Result, image_of};

/// The most objects of one kind that a transaction changes. An image record has up to 6 KiB.
const BATCH_MAX: usize = 64;

/// Deletes a batch of obsolete objects. Returns whether it has changed anything, in which case the
/// caller calls it again.
///
/// # Errors
/// If the cluster state rejects a change.
pub fn collect(draft: &mut Draft) -> Result<bool> {
    record_released_images(draft)?;

    let state = draft.state().clone();
    let cutoffs = cutoffs(&state);
    if !cutoffs.is_empty() {
        let references = References::of(&state);
        delete_files(draft, &cutoffs, &references);
        delete_images(draft, &cutoffs, &references)?;
    }
    Ok(!draft.is_empty())
}

/// For each stack that has moved on, when the oldest of its recent releases began. A newer file may
/// belong to a deploy that has not recorded its release yet.
type Cutoffs<'a> = BTreeMap<&'a str, Timestamp>;

fn cutoffs(state: &State) -> Cutoffs<'_> {
    let cutoff = |stack: &str| {
        let releases = state.releases_of(stack);
        let oldest = releases.get(RELEASES_KEPT - 1)?;
        let mut deployed = releases.first()?.members.iter().filter(|member| member.spec.is_some());
        let is_complete = deployed.all(|member| service_named(state, &member.name).is_some());
        is_complete.then_some(oldest.meta.created_at)
    };

    let stacks: BTreeSet<_> = state.releases().iter().map(|release| release.stack()).collect();
    stacks.into_iter().filter_map(|stack| Some((stack, cutoff(stack)?))).collect()
}

/// The names that services, their previous specs, unfinished tasks and kept releases refer to.
#[derive(Default)]
struct References<'a> {
    secrets: BTreeSet<&'a str>,
    configs: BTreeSet<&'a str>,
    images: BTreeSet<&'a str>,
}

impl<'a> References<'a> {
    fn of(state: &'a State) -> Self {
        let mut references = Self::default();
        for service in state.services().iter() {
            references.add(&service.spec);
            service.previous_spec.iter().for_each(|spec| references.add(spec));
        }
        for task in state.tasks().iter().filter(|task| !task.status.state.is_terminal()) {
            references.add(&task.service_spec);
        }
        for spec in state.releases().iter().flat_map(|release| release.specs()) {
            references.add(spec);
        }
        references
    }

    fn add(&mut self, spec: &'a ServiceSpec) {
        let routes = spec.options.routes.values();
        self.secrets.extend(routes.filter_map(|route| route.certificate.as_deref()));

        if let Some(container) = spec.task.container() {
            self.secrets.extend(container.secrets.iter().map(|used| used.secret_name.as_str()));
            self.configs.extend(container.configs.iter().map(|used| used.config_name.as_str()));
            self.images.insert(&container.image);
        }
    }
}

/// A secret or config of a stack.
struct File<'a> {
    id: String,
    annotations: &'a Annotations,
    created_at: Timestamp,
}

impl File<'_> {
    fn stack(&self) -> &str {
        self.annotations.labels.get(STACK_LABEL).map_or("", String::as_str)
    }

    /// Returns the name of its first version.
    fn declared_name(&self) -> &str {
        self.annotations.labels.get(VERSION_LABEL).unwrap_or(&self.annotations.name)
    }

    fn version(&self) -> u64 {
        let suffix = self.annotations.name.strip_prefix(self.declared_name());
        suffix.and_then(|suffix| suffix.strip_prefix(".v")?.parse().ok()).unwrap_or(1)
    }
}

/// Returns the IDs of the unused project files, and of the unused versions that have a successor.
fn obsolete(files: &[File<'_>], cutoffs: &Cutoffs<'_>, used: &BTreeSet<&str>) -> Vec<String> {
    let mut newest = BTreeMap::new();
    for file in files {
        let version = newest.entry((file.stack(), file.declared_name())).or_insert(1);
        *version = file.version().max(*version);
    }

    files
        .iter()
        .filter(|file| cutoffs.get(file.stack()).is_some_and(|cutoff| file.created_at < *cutoff))
        .filter(|file| !used.contains(file.annotations.name.as_str()))
        .filter(|file| {
            file.annotations.labels.contains_key(PROJECT_FILE_LABEL)
                || file.version() < newest[&(file.stack(), file.declared_name())]
        })
        .map(|file| file.id.clone())
        .take(BATCH_MAX)
        .collect()
}

fn delete_files(draft: &mut Draft, cutoffs: &Cutoffs<'_>, references: &References<'_>) {
    let state = draft.state().clone();

    let secrets = state.secrets().iter().map(|secret| File {
        id: secret.id.to_string(),
        annotations: &secret.spec.annotations,
        created_at: secret.meta.created_at,
    });
    for id in obsolete(&Vec::from_iter(secrets), cutoffs, &references.secrets) {
        // The removal is refused if a setting of the ingress names the secret.
        let _kept = secret::remove(draft, &id);
    }

    let configs = state.configs().iter().map(|config| File {
        id: config.id.to_string(),
        annotations: &config.spec.annotations,
        created_at: config.meta.created_at,
    });
    for id in obsolete(&Vec::from_iter(configs), cutoffs, &references.configs) {
        let _kept = config::remove(draft, &id);
    }
}

/// Notes in each pushed image which stacks have released it, while their releases still show that.
fn record_released_images(draft: &mut Draft) -> Result<()> {
    let state = draft.state().clone();

    let mut stacks_by_image = BTreeMap::<_, BTreeSet<_>>::new();
    for release in state.releases().iter() {
        for spec in release.specs() {
            stacks_by_image.entry(image_of(spec)).or_default().insert(release.stack().to_owned());
        }
    }

    let pushed = state.stored_images().iter().filter(|image| image.kind != ImageKind::Copy);
    let updates = pushed.filter_map(|image| {
        let released_by = stacks_by_image.get(image.reference().as_str())? | &image.released_by;
        let has_grown = released_by != image.released_by;
        has_grown.then(|| StoredImage { released_by, ..StoredImage::clone(image) })
    });
    updates.take(BATCH_MAX).try_for_each(|image| crud::run(draft, Action::Update(image.into())))
}

fn delete_images(
    draft: &mut Draft,
    cutoffs: &Cutoffs<'_>,
    references: &References<'_>,
) -> Result<()> {
    let state = draft.state().clone();
    let setting =
        state.cluster().and_then(|cluster| cluster.spec.annotations.labels.get(PRUNE_LABEL));
    if setting.is_none_or(|value| value != "on") {
        return Ok(());
    }

    state
        .stored_images()
        .iter()
        .filter(|image| !image.released_by.is_empty() && !image.is_staged(state.time()))
        .filter(|image| image.projects().all(|project| image.released_by.contains(project)))
        .filter(|image| image.released_by.iter().all(|stack| cutoffs.contains_key(stack.as_str())))
        .filter(|image| !references.images.contains(image.reference().as_str()))
        .take(BATCH_MAX)
        .try_for_each(|image| crud::remove(draft, Key::StoredImage(image.id)))
}
