//! What the name of a stored image means within a project.
//!
//! A project begins with the first of these that exists, its *base*:
//!
//! 1. The project's own tag.
//! 2. The shared tag, which a push moves.
//! 3. What the project already runs under that name.
//!
//! Each tag of another project that is newer than the base has one `Effect`:
//!
//! | The other project | Its build |
//! |---|---|
//! | Has services, or has deployed that build | Stays apart, as staging's does from production |
//! | Is named only by its directory, and was never deployed | Is followed |
//! | Is any other | Blocks a deploy that would pass over it |
//!
//! A project without a base, and without a build to follow, is told of the other builds. Its client
//! takes one only if the deploy would otherwise have no image at all. See `design/images.md`.

mod overtaken;

use std::sync::Arc;

use cluster_state::State;
use control_base::lookup::{image_named, image_versions};
use types::image::{self, Builder, ImageKind, ProjectBuild};
use types::naming::STACK_LABEL;
use types::{ServiceSpec, StoredImage, Timestamp};
use volume_claims::upgrades::image_of;
use wire::swarm::v1 as pb;

pub use self::overtaken::checkout_of_choice;
use super::{Result, builders, lists};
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
    /// The newest build of a project that only builds.
    Followed(&'a Arc<StoredImage>),
    /// The only build of a name that the project does not use yet.
    Foreign(&'a Arc<StoredImage>),
    /// Other projects have different builds of such a name.
    Ambiguous,
    /// No stored image.
    Nothing,
}

impl<'a> Meaning<'a> {
    /// Returns the image, unless it is only on offer.
    pub fn image(self) -> Option<&'a Arc<StoredImage>> {
        match self {
            Self::Own(image) | Self::Shared(image) | Self::Followed(image) => Some(image),
            Self::Foreign(_) | Self::Ambiguous | Self::Nothing => None,
        }
    }

    /// Returns the image, also if it is only on offer.
    fn candidate(self) -> Option<&'a Arc<StoredImage>> {
        match self {
            Self::Foreign(image) => Some(image),
            _ => self.image(),
        }
    }
}

/// What a project has under a name, apart from the builds of others.
#[derive(Clone, Copy)]
enum Base<'a> {
    OwnTag(&'a Arc<StoredImage>),
    SharedTag(&'a Arc<StoredImage>),
    Running(&'a Arc<StoredImage>),
    /// It runs the image of a registry, in services that last changed at this time.
    Registry(Timestamp),
    /// The name is new to it.
    None,
}

impl<'a> Base<'a> {
    fn of(state: &'a State, project: &str, name: &str) -> Self {
        let versions = || image_versions(state, name);
        if let Some(own) = versions().find(|image| image.tagged_at(project).is_some()) {
            return Self::OwnTag(own);
        }
        if let Some(shared) = versions().find(|image| image.kind == ImageKind::Tagged) {
            return Self::SharedTag(shared);
        }
        // A name that was removed means nothing, even where its image still runs.
        if !versions().any(|image| image.has_tag()) {
            return Self::None;
        }

        let wanted = image::qualified(name);
        let users: Vec<_> = state
            .services()
            .iter()
            .filter(|service| project_of(&service.spec) == Some(project))
            .filter(|service| image::qualified(image_of(&service.spec)) == wanted)
            .collect();
        let running = users
            .iter()
            .map(|service| image_of(&service.spec))
            .filter(|used| image::is_stored(used))
            .filter_map(|reference| image_named(state, reference))
            .max_by_key(|image| image.meta.created_at);

        match (running, users.iter().map(|service| service.meta.updated_at).max()) {
            (Some(running), _) => Self::Running(running),
            (None, Some(changed_at)) => Self::Registry(changed_at),
            (None, None) => Self::None,
        }
    }

    /// Returns whether the tag of another project has moved since the base was set.
    fn is_older_than(self, project: &str, build: &ProjectBuild) -> bool {
        let since = match self {
            Self::OwnTag(image) => image.tagged_at(project),
            Self::Running(image) => Some(image.meta.created_at),
            // Stored by 0.6.0, which has ignored such a build, so it may be long out of date.
            Self::Registry(changed_at) if build.builder == Builder::Unknown => Some(changed_at),
            // A push removes the tags of all projects.
            Self::SharedTag(_) | Self::Registry(_) | Self::None => None,
        };
        build.tagged_at > since
    }
}

/// What the tag of another project does to the deploys of this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    StaysApart,
    IsFollowed,
    Blocks,
}

/// The tag of a project.
#[derive(Clone, Copy)]
struct Tag<'a> {
    project: &'a str,
    image: &'a Arc<StoredImage>,
    build: &'a ProjectBuild,
}

impl Tag<'_> {
    fn effect(&self, state: &State, base: Base<'_>) -> Effect {
        let Self { project, image, build } = *self;
        let record = state.stack(project);
        if builders::is_deployed(state, project)
            || builders::has_deployed(state, project, image)
            || record.is_some_and(|record| record.copy.is_some())
        {
            return Effect::StaysApart;
        }

        // What a deployer builds is never followed, because it is meant for their own stack.
        let only_builds = record.is_none() && !builders::was_deployed(state, project);
        match (build.builder, base) {
            // The user may have named that project, so its build must not replace one of this.
            (Builder::Unknown, Base::OwnTag(_)) => Effect::Blocks,
            (Builder::Directory | Builder::Unknown, _) if only_builds => Effect::IsFollowed,
            (Builder::Publisher, Base::Registry(_) | Base::None) => Effect::StaysApart,
            _ => Effect::Blocks,
        }
    }
}

/// A name as one project sees it.
struct View<'a> {
    project: &'a str,
    base: Base<'a>,
    /// The tags of all projects, the newest first.
    tags: Vec<Tag<'a>>,
    /// Those of other projects that are newer than the base.
    newer: Vec<(Tag<'a>, Effect)>,
}

impl<'a> View<'a> {
    fn of(state: &'a State, project: &'a str, name: &str) -> Self {
        let base = Base::of(state, project, name);
        let mut tags: Vec<_> = image_versions(state, name)
            .flat_map(|image| {
                image.builds.iter().map(move |(project, build)| Tag { project, image, build })
            })
            .filter(|tag| tag.build.tagged_at.is_some())
            .collect();
        tags.sort_by_key(|tag| std::cmp::Reverse(tag.build.tagged_at));

        let newer = tags
            .iter()
            .filter(|tag| tag.project != project && base.is_older_than(project, tag.build))
            .map(|tag| (*tag, tag.effect(state, base)))
            .collect();
        Self { project, base, tags, newer }
    }

    fn followed(&self) -> Option<Tag<'a>> {
        self.newer.iter().find(|(_, effect)| *effect == Effect::IsFollowed).map(|(tag, _)| *tag)
    }

    /// Returns the newest tag that does not stay apart.
    fn pending(&self) -> Option<Tag<'a>> {
        self.newer.iter().find(|(_, effect)| *effect != Effect::StaysApart).map(|(tag, _)| *tag)
    }

    fn meaning(&self) -> Meaning<'a> {
        match (self.base, self.followed()) {
            (Base::OwnTag(own) | Base::Running(own), Some(tag)) if tag.image == own => {
                Meaning::Own(own)
            }
            (_, Some(tag)) => Meaning::Followed(tag.image),
            (Base::OwnTag(own) | Base::Running(own), None) => Meaning::Own(own),
            (Base::SharedTag(shared), None) => Meaning::Shared(shared),
            (Base::Registry(_), None) => Meaning::Nothing,
            (Base::None, None) => match self.tags.split_first() {
                Some((first, others)) if others.iter().all(|tag| tag.image == first.image) => {
                    Meaning::Foreign(first.image)
                }
                Some(_) => Meaning::Ambiguous,
                None => Meaning::Nothing,
            },
        }
    }

    /// Returns why a deploy fails that would pass over the build of an undeployed project.
    fn passed_over(&self, name: &str) -> Option<String> {
        let project = self.project;
        let tag = self.pending().filter(|tag| Some(tag.image) != self.meaning().candidate())?;
        let builder = tag.project;
        let keeping = match self.meaning().image() {
            Some(_) => format!("--images-from {project} to keep the present one"),
            None => format!("remove image {:.12} first", tag.image.manifest.config.digest.hex()),
        };
        Some(format!(
            "project {builder}, which is not deployed, has a newer build of image {name} than \
             project {project} would get\nhint: deploy with --images-from {builder} to take that \
             build, or {keeping}\nhint: in a pipeline, build with -p {project}"
        ))
    }
}

/// Returns what a name without a digest means in a project.
pub fn of<'a>(state: &'a State, project: &'a str, name: &str) -> Meaning<'a> {
    View::of(state, project, name).meaning()
}

/// Returns the image that takes precedence over the registry's. That includes the only build of an
/// undeployed project under a name that is new to this one.
pub fn preferred<'a>(
    state: &'a State,
    project: &'a str,
    name: &str,
) -> Option<&'a Arc<StoredImage>> {
    let view = View::of(state, project, name);
    if view.pending().is_some() { view.meaning().candidate() } else { view.meaning().image() }
}

/// Refuses a name if the project would pass over a newer build of an undeployed project.
pub fn refuse_passing_over(state: &State, project: &str, name: &str) -> Result<()> {
    let refusal = View::of(state, project, name).passed_over(name);
    refusal.map_or(Ok(()), |why| Err(ControlError::Precondition(why)))
}

/// Returns the project of a service.
pub fn project_of(spec: &ServiceSpec) -> Option<&str> {
    spec.annotations.labels.get(STACK_LABEL).map(String::as_str)
}

/// Answers `ImageStore/Find`, except for whether the name is exposed.
pub fn find(state: &State, request: &pb::FindImageRequest) -> Result<pb::FindImageResponse> {
    let pb::FindImageRequest { name, project, source, .. } = request;
    let source = source.as_ref().ok_or_else(crate::previous::outdated_client)?;
    if project.is_empty() || name.contains('@') {
        return Ok(describe(image_named(state, name), pb::ImageOrigin::Shared));
    }

    let view = View::of(state, project, name);
    let mut found = describe_meaning(state, &view, request);
    let used = match found.origin() {
        pb::ImageOrigin::Foreign => None,
        _ => view.meaning().image(),
    };
    let own_build = used.and_then(|image| image.builds.get(project));
    found.inputs = own_build.map(|build| build.inputs.clone()).unwrap_or_default();

    let unused = view.newer.iter().filter(|(tag, _)| Some(tag.image) != used);
    found.newer_in = unused.map(|(tag, _)| tag.project.to_owned()).collect();

    let refusal = view.passed_over(name).or_else(|| overtaken::refusal(state, &view, name, source));
    found.refusal = refusal.unwrap_or_default();
    Ok(found)
}

fn describe_meaning(
    state: &State,
    view: &View<'_>,
    request: &pb::FindImageRequest,
) -> pb::FindImageResponse {
    let with_builder = |image, origin, tag: Option<Tag<'_>>| pb::FindImageResponse {
        followed_project: tag.map(|tag| tag.project.to_owned()).unwrap_or_default(),
        ..describe(Some(image), origin)
    };

    match view.meaning() {
        Meaning::Own(image) => describe(Some(image), pb::ImageOrigin::Own),
        Meaning::Shared(image) if image.is_explicit => {
            describe(Some(image), pb::ImageOrigin::Shared)
        }
        Meaning::Shared(image) => describe(Some(image), pb::ImageOrigin::Unknown),
        // `compose up` builds a name that is new to its project, as long as that is not its own.
        Meaning::Followed(image) if matches!(view.base, Base::None) && !request.has_build => {
            with_builder(image, pb::ImageOrigin::Foreign, view.followed())
        }
        Meaning::Followed(image) => with_builder(image, pb::ImageOrigin::Shared, view.followed()),
        Meaning::Foreign(image) if request.has_build && is_one_of_an_environment(state, image) => {
            describe(None, pb::ImageOrigin::Foreign)
        }
        Meaning::Foreign(image) => with_builder(image, pb::ImageOrigin::Foreign, view.pending()),
        Meaning::Ambiguous => describe(None, pb::ImageOrigin::Foreign),
        Meaning::Nothing => pb::FindImageResponse::default(),
    }
}

/// Returns whether a deployed project has built the image under a tag that moves. A tag with only
/// one build, such as that of a commit, cannot be mistaken.
fn is_one_of_an_environment(state: &State, image: &StoredImage) -> bool {
    image_versions(state, &image.manifest.name).nth(1).is_some()
        && image.projects().any(|project| builders::is_deployed(state, project))
}

fn describe(image: Option<&Arc<StoredImage>>, origin: pb::ImageOrigin) -> pb::FindImageResponse {
    let mut found = pb::FindImageResponse { origin: origin.into(), ..Default::default() };
    if let Some(image) = image {
        found.reference = image.reference();
        found.released_by = image.released_by.iter().cloned().collect();

        if image.manifest.is_list() {
            let nodes = lists::node_platforms(&image.manifest);
            found.node_platforms = nodes.iter().map(ToString::to_string).collect();
        } else {
            found.os.clone_from(&image.manifest.platform.os);
            found.architecture.clone_from(&image.manifest.platform.architecture);
        }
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
        && meaning.candidate() != Some(image)
    {
        return Err(ControlError::Precondition(format!(
            "service {} would get the image {name} that project {builder} has built\nhint: upgrade \
             swarmctl, which then uses the image of project {project}",
            spec.annotations.name
        )));
    }
    Ok(())
}
