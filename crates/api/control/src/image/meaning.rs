//! What the name of a stored image means within a project.
//!
//! The first that exists counts:
//!
//! 1. The project's own tag.
//! 2. The shared tag, which a push moves.
//! 3. If only other projects have tags: what the project already runs under that name.
//!
//! A project that has none of these is told of the other builds. Its client takes one only if the
//! deploy would otherwise have no image at all. If its own file builds the name, a deployed builder
//! is another environment of the same application, and its build is withheld.

use std::sync::Arc;

use cluster_state::State;
use control_base::lookup::{image_named, image_versions};
use types::image::{self, ImageKind};
use types::naming::STACK_LABEL;
use types::{ServiceSpec, StoredImage};
use volume_claims::upgrades::image_of;
use wire::swarm::v1 as pb;

use super::Result;
use crate::error::ControlError;

/// The label with the image as a stack's file names it.
const DECLARED_IMAGE_LABEL: &str = "com.docker.stack.image";

/// What a name means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Meaning<'a> {
    /// An image that the project has built, or already runs.
    Own(&'a Arc<StoredImage>),
    /// The image that was pushed for all projects.
    Shared(&'a Arc<StoredImage>),
    /// The only build of a name that the project does not use yet.
    Foreign(&'a Arc<StoredImage>),
    /// Other projects have different builds of such a name.
    Ambiguous,
    /// No stored image.
    Nothing,
}

impl<'a> Meaning<'a> {
    /// Returns the image, unless it is another project's.
    pub fn image(self) -> Option<&'a Arc<StoredImage>> {
        match self {
            Self::Own(image) | Self::Shared(image) => Some(image),
            Self::Foreign(_) | Self::Ambiguous | Self::Nothing => None,
        }
    }
}

/// Returns what a name without a digest means in a project.
pub fn of<'a>(state: &'a State, project: &str, name: &str) -> Meaning<'a> {
    let tagged: Vec<_> = image_versions(state, name).filter(|image| image.has_tag()).collect();
    if let Some(own) = tagged.iter().find(|image| image.tagged_at(project).is_some()) {
        return Meaning::Own(own);
    }
    if let Some(shared) = tagged.iter().find(|image| image.kind == ImageKind::Tagged) {
        return Meaning::Shared(shared);
    }
    if tagged.is_empty() {
        return Meaning::Nothing;
    }

    let wanted = image::qualified(name);
    let in_use: Vec<_> = state
        .services()
        .iter()
        .filter(|service| project_of(&service.spec) == Some(project))
        .map(|service| image_of(&service.spec))
        .filter(|used| image::qualified(used) == wanted)
        .collect();
    let running = in_use.iter().find(|used| image::is_stored(used));

    match (running.and_then(|reference| image_named(state, reference)), &tagged[..]) {
        (Some(running), _) => Meaning::Own(running),
        // The project has that image from a registry.
        (None, _) if !in_use.is_empty() => Meaning::Nothing,
        (None, [only]) => Meaning::Foreign(only),
        (None, _) => Meaning::Ambiguous,
    }
}

/// Returns the project of a service.
pub fn project_of(spec: &ServiceSpec) -> Option<&str> {
    spec.annotations.labels.get(STACK_LABEL).map(String::as_str)
}

/// Answers `ImageStore/Find`, except for whether the name is exposed.
pub fn find(state: &State, request: &pb::FindImageRequest) -> pb::FindImageResponse {
    let pb::FindImageRequest { name, project, has_build } = request;
    if project.is_empty() || name.contains('@') {
        return describe(image_named(state, name), pb::ImageOrigin::Shared);
    }

    let meaning = of(state, project, name);
    let found = match meaning {
        Meaning::Own(image) => describe(Some(image), pb::ImageOrigin::Own),
        Meaning::Shared(image) if image.is_explicit => {
            describe(Some(image), pb::ImageOrigin::Shared)
        }
        Meaning::Shared(image) => describe(Some(image), pb::ImageOrigin::Unknown),
        Meaning::Foreign(image) if *has_build && has_deployed_builder(state, image) => {
            describe(None, pb::ImageOrigin::Foreign)
        }
        Meaning::Foreign(image) => describe(Some(image), pb::ImageOrigin::Foreign),
        Meaning::Ambiguous => describe(None, pb::ImageOrigin::Foreign),
        Meaning::Nothing => return pb::FindImageResponse::default(),
    };

    let used = meaning.image();
    let since = used.and_then(|image| image.tagged_at(project));
    let others = image_versions(state, name).filter(|other| Some(*other) != used);
    let newer_in = others.flat_map(|other| {
        other.projects().filter(move |builder| other.tagged_at(builder) > since).cloned()
    });
    pb::FindImageResponse { newer_in: newer_in.collect(), ..found }
}

/// A project that only builds, such as one with a directory's default name, is not deployed.
fn has_deployed_builder(state: &State, image: &StoredImage) -> bool {
    let mut deployed = state.services().iter().filter_map(|service| project_of(&service.spec));
    deployed.any(|project| image.tagged_at(project).is_some())
}

fn describe(image: Option<&Arc<StoredImage>>, origin: pb::ImageOrigin) -> pb::FindImageResponse {
    let mut found = pb::FindImageResponse { origin: origin.into(), ..Default::default() };
    if let Some(image) = image {
        found.reference = image.reference();
        found.os.clone_from(&image.manifest.platform.os);
        found.architecture.clone_from(&image.manifest.platform.architecture);
        found.released_by = image.released_by.iter().cloned().collect();
    }
    found
}

/// Returns whether a service of another project has a name without a digest. On a node that builds
/// the image, that service runs whatever has the tag.
pub fn is_plain_name_used_outside(state: &State, project: &str, name: &str) -> bool {
    let wanted = image::qualified(name);
    let has_plain_name = |spec: &Arc<ServiceSpec>| {
        let used = image_of(spec);
        project_of(spec).is_some_and(|other| other != project)
            && !used.contains('@')
            && image::qualified(used) == wanted
    };

    // A rollback returns to the previous spec, and a task restarts with its own.
    let services = state.services().iter();
    let specs = services.flat_map(|s| std::iter::once(&s.spec).chain(&s.previous_spec));
    let tasks = state.tasks().iter().filter(|task| task.is_runnable());
    !project.is_empty() && specs.chain(tasks.map(|task| &task.service_spec)).any(has_plain_name)
}

/// Refuses the spec of a client that has resolved a name without its project, and so has got the
/// newest build of another one.
pub fn refuse_foreign_build(state: &State, project: &str, spec: &ServiceSpec) -> Result<()> {
    let declared = spec.annotations.labels.get(DECLARED_IMAGE_LABEL);
    let reference = image_of(spec);
    if image::is_stored(reference)
        && let Some(name) = declared.filter(|name| !name.contains('@'))
        && let Some(image) = image_named(state, reference)
        && let Some(builder) = image.projects().next()
        && let meaning = of(state, project, name)
        && meaning.image() != Some(image)
        && meaning != Meaning::Foreign(image)
    {
        return Err(ControlError::Precondition(format!(
            "service {} would get the image {name} that project {builder} has built\nhint: upgrade \
             swarmctl, which then uses the image of project {project}",
            spec.annotations.name
        )));
    }
    Ok(())
}
