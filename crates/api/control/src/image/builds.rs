//! The builds of projects, and the tags that each project has for them.
//!
//! A build is first *staged*: the cluster stores it, and specs can name it by its digest, but no
//! name means it. The project's tag moves only when the deploy is accepted:
//!
//! ```text
//! stage, copy ─> staged ── accept ──> tagged ── a later build, a rollback or a push ──> untagged
//!                  └── withdraw, or a day passes ──> deleted, unless something else needs it
//! ```
//!
//! Only a push or a removal changes the tag of another project. See `design/images.md`.

use std::time::Duration;

use cluster_state::{Draft, Kind, State};
use control_base::lookup::{image_named, image_versions};
use types::image::{self, BUILDS_MAX, Builder, ImageKind, Manifest, ReplacedBuild};
use types::{Entropy, StoredImage, Timestamp};
use volume_claims::upgrades::image_of;
use wire::swarm::v1 as pb;

use super::{Result, builders, prune, record_for, write};
use crate::error::ControlError;

/// The maximum length of a project's name and of a revision.
const TEXT_CHARS_MAX: usize = 128;

/// The maximum number of replaced builds that a tag remembers.
const REPLACED_MAX: usize = 8;

/// Who has built an image, and from what.
#[derive(Debug, Clone, Copy, Default)]
pub struct Source<'a> {
    /// The name of the project.
    pub project: &'a str,
    /// The git revision of the sources, or an empty string.
    pub revision: &'a str,
    /// Identifies the machine and the directory of the project, or is empty.
    pub checkout: &'a str,
    /// The hash of what a Git source has built the image from, or an empty string.
    pub inputs: &'a str,
    /// How the project got its name.
    pub builder: Builder,
}

impl Source<'_> {
    fn check(&self) -> Result<()> {
        let is_printable = |text: &str| {
            text.chars().count() <= TEXT_CHARS_MAX && !text.chars().any(types::text::is_control)
        };
        let texts = [self.project, self.revision, self.checkout, self.inputs];
        if !self.project.is_empty() && texts.into_iter().all(is_printable) {
            return Ok(());
        }
        Err(ControlError::Argument(format!(
            "a build needs a project; its name and the revision can have at most {TEXT_CHARS_MAX} \
             printable characters"
        )))
    }
}

/// Records a build whose blobs are stored, and returns its reference. No name changes its meaning.
pub fn stage(
    draft: &mut Draft,
    manifest: Manifest,
    source: Source<'_>,
    entropy: &mut dyn Entropy,
) -> Result<String> {
    let state = draft.state().clone();
    source.check()?;

    let mut image = record_for(&state, manifest, ImageKind::Untagged, entropy)?;
    forget_unneeded(&state, &mut image);
    let reference = image.reference();

    // Several commits can result in the same image. The history keeps the one that it has shown.
    let build = image.builds.entry(source.project.to_owned()).or_default();
    if build.revision.is_empty() || !is_released(&state, source.project, &reference) {
        source.revision.clone_into(&mut build.revision);
    }
    build.staged_at = Some(state.time());

    // `compose down` deletes the other signs that a project was deployed.
    let is_environment = builders::was_deployed(&state, source.project);
    build.builder = if is_environment { Builder::Environment } else { source.builder };
    source.checkout.clone_into(&mut build.checkout);
    source.inputs.clone_into(&mut build.inputs);

    if image.builds.len() > BUILDS_MAX {
        return Err(ControlError::Precondition(format!(
            "{BUILDS_MAX} projects have built image {reference}, which is the limit\nhint: remove \
             its name with --force"
        )));
    }
    write(draft, image)?;
    prune(draft, false)?;
    Ok(reference)
}

/// Stages another project's image, under the name that it has in this project.
pub fn copy(
    draft: &mut Draft,
    request: &pb::CopyBuildRequest,
    entropy: &mut dyn Entropy,
) -> Result<String> {
    let state = draft.state().clone();
    let original = by_reference(&state, &request.source_reference)?;
    if request.name.contains('@') {
        return Err(ControlError::Argument("name: cannot have a digest".to_owned()));
    }

    let manifest = Manifest { name: image::short_name(&request.name), ..original.manifest.clone() };
    let revision = revision(&state, &request.source_project, &request.source_reference);
    let source = Source {
        project: &request.project,
        revision,
        checkout: &request.checkout,
        inputs: "",
        builder: Builder::Named,
    };
    stage(draft, manifest, source, entropy)
}

/// Accepts and withdraws staged images outside of a release.
pub fn settle(draft: &mut Draft, request: &pb::SettleBuildsRequest) -> Result<()> {
    accept(draft, &request.project, &request.accepted)?;

    // A client that has lost an answer may withdraw an image that was accepted. That does nothing.
    for reference in &request.withdrawn {
        let state = draft.state().clone();
        let Ok(mut image) = by_reference(&state, reference).cloned() else {
            continue;
        };
        if let Some(build) = image.builds.get_mut(&request.project)
            && build.staged_at.take().is_some()
        {
            forget_unneeded(&state, &mut image);
            write(draft, image)?;
        }
    }
    prune(draft, false).map(drop)
}

/// Points the tags of a project to images that it has staged.
pub fn accept(draft: &mut Draft, project: &str, references: &[String]) -> Result<()> {
    for reference in references {
        let image = by_reference(draft.state(), reference)?.clone();
        if !image.builds.contains_key(project) {
            let text = format!("project {project} has not built image {reference}");
            return Err(ControlError::Precondition(text));
        }
        point_tag(draft, project, image)?;
    }
    Ok(())
}

/// Points the tag of a project to an image, given its current record. That makes it the newest tag
/// of its name, also if it pointed there before.
pub fn point_tag(draft: &mut Draft, project: &str, mut image: StoredImage) -> Result<()> {
    let state = draft.state().clone();
    let mut replaced = None;
    let others = image_versions(&state, &image.manifest.name).filter(|other| other.id != image.id);
    for other in others.filter(|other| other.tagged_at(project).is_some()) {
        replaced = Some(replaced_with(&state, project, other));

        let mut other = StoredImage::clone(other);
        other.builds.entry(project.to_owned()).or_default().untag();
        forget_unneeded(&state, &mut other);
        write(draft, other)?;
    }

    let tagged_at = next_tag_time(&state, &image.manifest.name);
    let build = image.builds.entry(project.to_owned()).or_default();
    build.staged_at = None;
    if let Some(replaced) = replaced {
        build.replaced = replaced;
    }
    if build.tagged_at.replace(tagged_at).is_none() {
        // As after a push, the image must last until the project has released it again.
        image.released_by.remove(project);
    }
    write(draft, image)
}

/// Returns the builds that the tag of a project remembers when it leaves an image.
fn replaced_with(state: &State, project: &str, image: &StoredImage) -> Vec<ReplacedBuild> {
    let is_finished = builders::has_deployed(state, project, image);
    let builds = builders::recent_builds(state, project, image).into_iter();
    let reference = image.reference();
    builds.filter(|build| !is_finished || build.reference != reference).take(REPLACED_MAX).collect()
}

/// Returns a time after all images and tags of a name, even if the clock has gone back.
fn next_tag_time(state: &State, name: &str) -> Timestamp {
    let newest = image_versions(state, name)
        .flat_map(|image| {
            let tags = image.builds.values().filter_map(|build| build.tagged_at);
            tags.chain([image.meta.created_at])
        })
        .max();
    state.time().max(newest.unwrap_or_default().plus(Duration::from_nanos(1)))
}

/// Returns the git revision from which a project has built an image, or an empty string.
pub fn revision<'a>(state: &'a State, project: &str, reference: &str) -> &'a str {
    let build = by_reference(state, reference).ok().and_then(|image| image.builds.get(project));
    build.map_or("", |build| &build.revision)
}

/// Removes the tags of all projects from a record.
pub(super) fn remove_tags(state: &State, image: &mut StoredImage) {
    for build in image.builds.values_mut() {
        build.untag();
    }
    forget_unneeded(state, image);
}

/// Drops the builds that neither hold the image nor give a kept release its revision.
fn forget_unneeded(state: &State, image: &mut StoredImage) {
    let reference = image.reference();
    image.builds.retain(|project, build| {
        build.holds_image(state.time()) || is_released(state, project, &reference)
    });
}

pub(super) fn is_released(state: &State, project: &str, reference: &str) -> bool {
    let releases = state.releases_of(project);
    releases.iter().flat_map(|release| release.specs()).any(|spec| image_of(spec) == reference)
}

fn by_reference<'a>(state: &'a State, reference: &str) -> Result<&'a StoredImage> {
    let is_reference = image::is_stored(reference) && reference.contains('@');
    match is_reference.then(|| image_named(state, reference)).flatten() {
        Some(image) => Ok(image),
        None => Err(ControlError::not_found(Kind::StoredImage, reference)),
    }
}
