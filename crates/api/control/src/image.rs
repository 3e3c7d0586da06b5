//! Stored images: what their names mean, who uses them, and who may fetch them.
//!
//! No call deletes an image that a service runs or can roll back to. The images of kept releases
//! are deleted only by name.

mod builders;
pub mod builds;
pub mod content;
pub mod copies;
pub mod lists;
pub mod meaning;
pub mod newer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Kind, State};
use control_base::lookup::{image_named, image_versions};
use types::image::{
    self, Blob, DOCUMENT_BYTES_MAX, IMAGES_MAX, ImageKind, LAYER_BYTES_MAX, LAYERS_MAX, Manifest,
};
use types::{Cluster, Entropy, ImageId, Meta, NodeId, ServiceSpec, StoredImage};
use wire::swarm::v1 as pb;

use crate::crud;
use crate::error::ControlError;
use crate::volume::replication::standby_images::standing_by;

type Result<T> = std::result::Result<T, ControlError>;

/// Maximum number of services that are listed for one image.
const SERVICES_SHOWN_MAX: usize = 10;

/// Minimum length of an ID prefix that selects an image.
const ID_PREFIX_MIN: usize = 4;

/// Longest name of an operating system or an architecture.
const PLATFORM_BYTES_MAX: usize = 32;

/// The names of the services that need each image, by its reference.
struct Users<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl<'a> Users<'a> {
    fn of(state: &'a State) -> Self {
        let services = state.services().iter();
        let specs = services.flat_map(|s| std::iter::once(&s.spec).chain(&s.previous_spec));
        let tasks = state.tasks().iter().filter(|task| task.is_runnable());

        let mut users = BTreeMap::<_, BTreeSet<_>>::new();
        for spec in specs.chain(tasks.map(|task| &task.service_spec)) {
            if let Some(container) = spec.task.container() {
                let names = users.entry(container.image.as_str()).or_default();
                names.insert(spec.annotations.name.as_str());
            }
        }
        Self(users)
    }

    fn names(&self, image: &StoredImage) -> Vec<String> {
        let names = self.0.get(image.reference().as_str()).into_iter().flatten();
        let shown = names.take(SERVICES_SHOWN_MAX);
        shown.map(|name| (*name).to_owned()).collect()
    }
}

/// Returns the images that kept releases need.
fn images_of_releases(state: &State) -> BTreeSet<&str> {
    let specs = state.releases().iter().flat_map(|release| release.specs());
    let containers = specs.filter_map(|spec| spec.task.container());
    containers.map(|container| container.image.as_str()).collect()
}

/// Refuses a spec that names a stored image that does not exist.
pub fn check(state: &State, spec: &ServiceSpec) -> Result<()> {
    let image = spec.task.container().map_or("", |container| container.image.as_str());
    let mut stored = state.stored_images().iter();
    if !image::is_stored(image) || stored.any(|known| known.reference() == image) {
        return Ok(());
    }
    Err(ControlError::Precondition(format!(
        "the cluster does not store image {image}\nhint: push it, and use the reference that the \
         push prints"
    )))
}

/// Refuses an image that could not be recorded, before its blobs are sent.
pub fn check_manifest(state: &State, manifest: &Manifest) -> Result<()> {
    if manifest.is_list() {
        lists::check(manifest)?;
    }

    let name = &manifest.name;
    let parsed_name = validate::parse_image(name).and(validate::parse_image(&manifest.reference()));
    let is_word = |text: &str| {
        text.len() <= PLATFORM_BYTES_MAX && text.bytes().all(|b| b.is_ascii_alphanumeric())
    };

    let why = if let Err(why) = parsed_name {
        why.to_string()
    } else if !manifest.platforms().all(|p| is_word(&p.os) && is_word(&p.architecture)) {
        "the image has an invalid platform".to_owned()
    } else if manifest.images().iter().any(|image| image.layers.len() > LAYERS_MAX) {
        format!("the image has more than {LAYERS_MAX} layers")
    } else if manifest.configs().any(|config| config.size_bytes > DOCUMENT_BYTES_MAX)
        || manifest.all_layers().any(|layer| layer.size_bytes > LAYER_BYTES_MAX)
    {
        "the configuration or a layer of the image is too large".to_owned()
    } else if state.stored_images().len() >= IMAGES_MAX && image_named(state, name).is_none() {
        format!("the cluster stores {IMAGES_MAX} images, which is the limit\nhint: prune them")
    } else {
        return Ok(());
    };
    Err(ControlError::Argument(why))
}

/// Replaces each layer of size 0 with the stored layer that has its digest, if there is one. An
/// engine with the containerd image store does not export a layer that it has only unpacked.
pub fn complete_layers(state: &State, manifest: &mut Manifest) {
    let of_entries = manifest.entries.iter_mut().flat_map(|entry| &mut entry.layers);
    for layer in manifest.layers.iter_mut().chain(of_entries).filter(|layer| layer.size_bytes == 0)
    {
        let mut stored = state.stored_images().iter().flat_map(|image| image.manifest.all_layers());
        if let Some(known) = stored.find(|known| known.digest == layer.digest) {
            *layer = known;
        }
    }
}

/// Records an image whose blobs are stored, and deletes those that it makes superfluous. The name
/// of a tagged image then means it in all projects.
pub fn commit(
    draft: &mut Draft,
    manifest: Manifest,
    kind: ImageKind,
    entropy: &mut dyn Entropy,
) -> Result<String> {
    let new =
        StoredImage { is_explicit: false, ..record_for(draft.state(), manifest, kind, entropy)? };
    share(draft, StoredImage { kind, ..new })
}

/// Like [`commit`], for a push that is known not to be a build.
pub fn commit_explicit(
    draft: &mut Draft,
    manifest: Manifest,
    entropy: &mut dyn Entropy,
) -> Result<String> {
    let kind = ImageKind::Tagged;
    let new = record_for(draft.state(), manifest, kind, entropy)?;
    share(draft, StoredImage { kind, is_explicit: true, ..new })
}

/// Checks a manifest, and returns its existing record, or else a new one of this kind.
fn record_for(
    state: &State,
    manifest: Manifest,
    kind: ImageKind,
    entropy: &mut dyn Entropy,
) -> Result<StoredImage> {
    check_manifest(state, &manifest)?;

    let new = StoredImage {
        id: ImageId::random(entropy),
        meta: Meta::default(),
        kind,
        manifest,
        released_by: BTreeSet::new(),
        is_explicit: false,
        builds: BTreeMap::new(),
    };

    // The copies of a registry image share its reference.
    let reference = new.reference();
    let is_per_platform = kind == ImageKind::Copy;
    let existing = state.stored_images().iter().find(|known| {
        known.reference() == reference
            && (!is_per_platform || known.manifest.platform == new.manifest.platform)
    });
    Ok(match existing {
        Some(known) => StoredImage { manifest: new.manifest, ..StoredImage::clone(known) },
        None => new,
    })
}

/// Writes an image for all projects, and takes its name from every other.
fn share(draft: &mut Draft, mut new: StoredImage) -> Result<String> {
    let state = draft.state().clone();
    if new.kind == ImageKind::Tagged {
        let others = image_versions(&state, &new.manifest.name).filter(|old| old.id != new.id);
        for old in others.filter(|old| old.has_tag()) {
            untag(draft, old)?;
        }
    }

    new.released_by.clear();
    builds::remove_tags(&state, &mut new);
    let reference = new.reference();
    write(draft, new)?;

    // Delete only the unused images that have no tag.
    prune(draft, false)?;
    Ok(reference)
}

fn write(draft: &mut Draft, image: StoredImage) -> Result<()> {
    if draft.state().stored_images().contains(image.id) {
        crud::run(draft, Action::Update(image.into()))
    } else {
        crud::run(draft, Action::Create(image.into()))
    }
}

/// Removes the shared tag of an image, and those of all projects.
fn untag(draft: &mut Draft, image: &StoredImage) -> Result<()> {
    let mut untagged = StoredImage { kind: ImageKind::Untagged, ..image.clone() };
    builds::remove_tags(draft.state(), &mut untagged);
    write(draft, untagged)
}

/// Deletes the images that no service or release needs: all of them, or those without a name.
pub fn prune(draft: &mut Draft, all: bool) -> Result<pb::RemoveImagesResponse> {
    let state = draft.state().clone();
    let users = Users::of(&state);
    let released = images_of_releases(&state);

    let unused = state
        .stored_images()
        .iter()
        .filter(|image| (all || !image.has_tag()) && !image.is_staged(state.time()))
        .filter(|image| !released.contains(image.reference().as_str()))
        .filter(|image| users.names(image).is_empty());
    delete(draft, unused)
}

fn delete<'a>(
    draft: &mut Draft,
    images: impl Iterator<Item = &'a Arc<StoredImage>>,
) -> Result<pb::RemoveImagesResponse> {
    let mut answer = pb::RemoveImagesResponse::default();
    let mut freed = BTreeSet::new();
    for image in images {
        crud::run(draft, Action::Remove(Key::StoredImage(image.id)))?;
        answer.deleted.push(image.reference());
        freed.extend(image.manifest.blobs());
    }

    let kept = blobs(draft.state());
    answer.reclaimed_bytes = freed.difference(&kept).map(|blob| blob.size_bytes).sum();
    Ok(answer)
}

/// Deletes an image, or those that a name means in any project. An image that is in use can only be
/// untagged.
pub fn remove(
    draft: &mut Draft,
    request: &pb::RemoveImageRequest,
) -> Result<pb::RemoveImagesResponse> {
    let state = draft.state().clone();
    let users = Users::of(&state);
    let selected = select(&state, &request.name)?.into_iter();
    let (unused, used): (Vec<_>, Vec<_>) =
        selected.partition(|image| users.names(image).is_empty());

    if let Some(image) = used.iter().find(|image| !request.force || !image.has_tag()) {
        let hint = if image.has_tag() {
            "remove the service first, or use --force to remove only the name"
        } else {
            "remove the service first"
        };
        return Err(ControlError::Precondition(format!(
            "service {} uses it or can roll back to it\nhint: {hint}",
            users.names(image).join(", ")
        )));
    }

    used.iter().try_for_each(|image| untag(draft, image))?;
    Ok(pb::RemoveImagesResponse {
        untagged: Vec::from_iter(used.first().map(|image| image.manifest.name.clone())),
        ..delete(draft, unused.into_iter())?
    })
}

/// Finds the images to which the tags with a name point, the copies of a registry image, or else
/// one image by a unique ID prefix.
fn select<'a>(state: &'a State, name: &str) -> Result<Vec<&'a Arc<StoredImage>>> {
    match image_named(state, name) {
        Some(image) if name.contains('@') => return Ok(vec![image]),
        Some(_) => {
            return Ok(image_versions(state, name).filter(|image| image.has_tag()).collect());
        }
        None => {}
    }

    let copies: Vec<_> =
        state.stored_images().iter().filter(|image| image.reference() == name).collect();
    if !copies.is_empty() {
        return Ok(copies);
    }

    let prefix = name.strip_prefix("sha256:").unwrap_or(name);
    let mut found = state.stored_images().iter().filter(|image| {
        let id = image.manifest.config.digest.hex();
        prefix.len() >= ID_PREFIX_MIN && id.starts_with(prefix)
    });
    match (found.next(), found.next()) {
        (Some(image), None) => Ok(vec![image]),
        (None, _) => Err(ControlError::not_found(Kind::StoredImage, name)),
        (Some(first), Some(second)) => Err(ControlError::Argument(format!(
            "{name} matches {} and {}\nhint: name one of them",
            first.reference(),
            second.reference()
        ))),
    }
}

/// Sets whether managers keep registry images. Returns whether that is a change.
pub fn set_policy(draft: &mut Draft, keep_images: bool) -> Result<bool> {
    let state = draft.state().clone();
    let cluster =
        state.cluster().ok_or_else(|| ControlError::not_found(Kind::Cluster, "default"))?;
    if cluster.keep_images == keep_images {
        return Ok(false);
    }

    let cluster = Cluster { keep_images, ..Cluster::clone(cluster) };
    crud::run(draft, Action::Update(cluster.into()))?;

    let images = state.stored_images().iter();
    delete(draft, images.filter(|image| image.kind == ImageKind::Copy))?;
    Ok(true)
}

/// The blobs of all images.
pub fn blobs(state: &State) -> BTreeSet<Blob> {
    let images = state.stored_images().iter();
    images.flat_map(|image| image.manifest.blobs()).collect()
}

/// The images that a node may fetch: those of its tasks, of tasks that are moving to it, and of
/// tasks that would fail over to it.
pub fn of_node(state: &State, node: NodeId) -> impl Iterator<Item = &Arc<StoredImage>> {
    let tasks = state.tasks().on_node(node);
    let containers = tasks.filter_map(|task| task.spec().container());
    let containers = containers.chain(crate::volume::backup::arriving(state, node));
    let containers = containers.chain(standing_by(state, node));
    let named: BTreeSet<_> = containers.map(|container| container.image.as_str()).collect();
    let images = state.stored_images().iter();
    images.filter(move |image| named.contains(image.reference().as_str()))
}

/// Returns the manifest that a node loads for an image of its tasks, which is never a list. `name`
/// is the reference in a spec, or the tag in the node's engine.
pub fn manifest_for(state: &State, node: NodeId, name: &str) -> Result<Manifest> {
    let named: Vec<_> = of_node(state, node)
        .filter(|image| image.reference() == name || image.manifest.engine_name() == name)
        .map(|image| &image.manifest)
        .collect();
    let reported = state.nodes().get(node).and_then(|node| node.platform());
    let platform = reported.cloned().unwrap_or_default().of_images();

    let mut images = named.iter().flat_map(|manifest| manifest.images());
    if let Some(own) = images.find(|image| image.platform.of_images() == platform) {
        return Ok(own);
    }

    match named.first() {
        Some(list) if list.is_list() => Err(ControlError::Precondition(format!(
            "image {} is for {}, and this node is {platform}",
            list.name,
            list.platform_names()
        ))),
        // The node decides whether it can emulate the only platform of an image.
        Some(only) => Ok(Manifest::clone(only)),
        None => Err(ControlError::not_found(Kind::StoredImage, name)),
    }
}

/// Lists all images by name. `holdings` has the blobs of each manager, and a manager counts as a
/// copy of an image if it has all its blobs.
pub fn list(state: &State, holdings: &[BTreeSet<Blob>]) -> Vec<pb::ImageSummary> {
    let users = Users::of(state);
    let summary = |image: &Arc<StoredImage>| {
        let manifest = &image.manifest;
        let blobs = manifest.blobs();
        let copies = holdings.iter().filter(|held| blobs.is_subset(held));
        let kind = if image.has_tag() { ImageKind::Tagged } else { image.kind };
        pb::ImageSummary {
            name: manifest.name.clone(),
            digest: manifest.config.digest.to_string(),
            kind: pb::ImageKind::from(kind).into(),
            platform: manifest.platform_names(),
            size_bytes: blobs.iter().map(|blob| blob.size_bytes).sum(),
            pushed_at_ns: state.wall_time(image.meta.created_at).0,
            copies: u32::try_from(copies.count()).unwrap_or(u32::MAX),
            services: users.names(image),
            projects: image.projects().cloned().collect(),
        }
    };

    let mut images: Vec<_> = state.stored_images().iter().map(summary).collect();
    images.sort_by_key(|image| (image.name.clone(), image.kind, image.pushed_at_ns));
    images
}

#[cfg(test)]
mod tests;
