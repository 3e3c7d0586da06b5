//! Builds the images of a project with the local Docker, and pushes them to the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use compose::{Build, Pull, Service, Stack};
use deploy::builds::{Built, Suspicion};
use deploy::release::{checkout_of, revision_of};
use manager_client::pin;
use types::image::{Builder, build_name};
use wire::api;

use super::build_platforms::{self, BuildPlatforms};
use super::local_builds::{LocalBuilds, Recipe};
use super::local_tags::{self, MovedTag};
use super::{docker_build, images_from};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::image::lost;
use crate::image::platforms::Nodes;
use crate::image::push::{self, LocalTag, Origin};
use crate::out;
use crate::resolve::Named;
use crate::spec::build::container_mut;

/// Which images are built.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum When {
    Always,
    /// Only images that neither the cluster nor a registry has.
    Missing,
    Never,
}

/// What the flags of `compose up` say about builds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Builds<'a> {
    when: When,
    with_registry_auth: bool,
    /// Whether the images also go to their registries.
    pub(super) is_published: bool,
    /// The ID of the node from which the project is taken over.
    pub(super) home: Option<&'a str>,
}

impl Builds<'_> {
    pub(super) fn new(build: bool, no_build: bool, with_registry_auth: bool) -> Self {
        let when = match (build, no_build) {
            (true, _) => When::Always,
            (_, true) => When::Never,
            _ => When::Missing,
        };
        Self { when, with_registry_auth, is_published: false, home: None }
    }
}

/// The images of one command, from their builds until the cluster accepts or refuses them.
pub(super) struct Images<'a> {
    client: &'a Client,
    pub(super) built: Built,
    /// The plain tags that the images have got in the local engine.
    pub(super) moved_tags: Vec<MovedTag>,
    local: LocalBuilds,
    /// Whether the images are stored as by `image push`.
    is_push: bool,
}

impl<'a> Images<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self {
            client,
            built: Built::default(),
            moved_tags: Vec::new(),
            local: LocalBuilds::default(),
            is_push: false,
        }
    }

    /// Returns images that are stored as by `image push`, and need the same permission.
    pub(super) fn without_project(client: &'a Client) -> Self {
        Self { is_push: true, ..Self::new(client) }
    }

    /// Stages the images of another project instead of building them.
    pub(super) async fn take_from(&mut self, stack: &Stack, source: &str) -> Result<()> {
        self.built = Built::new(&stack.name);
        images_from::stage(self.client, stack, source, &mut self.built).await
    }

    /// Builds the required images, and pushes them.
    pub(super) async fn build(&mut self, stack: &Stack, builds: Builds<'_>) -> Result<()> {
        let to_build = images_to_build(Some(self.client), stack, builds).await?;
        self.build_these(stack, &to_build, builds).await
    }

    /// Builds the result of [`images_to_build`]. If the cluster already stores a name, its image is
    /// pushed only once all builds have succeeded.
    ///
    /// The local engine may be a node's, where a service runs whatever has the tag that it names.
    /// So an image gets its plain tag only after the cluster stores that name and refuses it to
    /// other stacks.
    pub(super) async fn build_these(
        &mut self,
        stack: &Stack,
        to_build: &[(&Service, &Build)],
        builds: Builds<'_>,
    ) -> Result<()> {
        let client = self.client;
        if to_build.is_empty() {
            return Ok(());
        }

        for (service, _) in to_build {
            push::require_permission(client, &service.image).await?;
        }

        self.built = Built::new(&stack.name);
        let nodes = Nodes::fetch(client).await;
        let platforms = BuildPlatforms::fetch(client, builds.home).await?;
        let local_platform = build_platforms::of_local_engine().await;

        let project = if self.is_push { "" } else { stack.name.as_str() };
        let mut unpushed = Vec::new();
        for (service, build) in to_build {
            let image = &service.image;
            let mut platform = platforms.of_nodes(stack, image, build);
            if platform == local_platform && !docker_build::selects_builder(build) {
                platform = None;
            }

            let recipe = Recipe { stack, image, build };
            let made = Made {
                image,
                // A context that is a URL has no revision.
                revision: revision_of(Path::new(&build.context)),
                checkout: checkout_of(&stack.dir),
                builder: builder_of(stack, builds.is_published && build.has_image),
                tags: match &platforms.targets(stack, image, build)[..] {
                    [] => vec![self.local.build_one(recipe, platform.as_ref()).await?],
                    targets => self.local.build_each(recipe, targets).await?,
                },
            };

            // The next build may start from this image, so the tag cannot wait for the end.
            let stored = pin::stored(client, project, image).await?;
            let is_exposed = match &stored {
                Some(stored) => stored.is_name_exposed,
                None => self.push(&made, &nodes).await?,
            };

            if is_exposed {
                warn_of_withheld_tag(image, &build_name(&stack.name, image));
            } else {
                self.moved_tags.push(local_tags::move_to_build(image, &made.tags[0].tag).await?);
                self.local.offer_as_base(image, &made.tags);
            }
            if stored.is_some() {
                unpushed.push(made);
            }
        }

        for made in unpushed {
            self.push(&made, &nodes).await?;
        }
        Ok(())
    }

    /// Pushes a built image. Returns whether its name is exposed.
    async fn push(&mut self, made: &Made<'_>, nodes: &Nodes) -> Result<bool> {
        let Made { image, tags, revision, checkout, builder } = made;
        let project = self.built.project();
        let origin = if self.is_push {
            Origin::Explicit
        } else {
            Origin::Build { project, builder: *builder, checkout, revision }
        };

        let pushed = push::from_engine(self.client, image, tags, nodes, origin).await?;
        if !self.is_push {
            self.built.insert(pushed.reference);
        }
        Ok(pushed.is_name_exposed)
    }

    /// Returns the result of the command. If that has failed, it first removes the images that the
    /// cluster has not accepted, and points their local tags back.
    pub(super) async fn finish<T>(self, result: Result<T>) -> Result<T> {
        self.local.release().await;
        if result.is_ok() {
            return result;
        }

        // The failure of the command matters more, and a staged image expires by itself.
        let _expires = self.built.withdraw(self.client).await;
        for tag in self.moved_tags {
            let built = self.built.get(&tag.name);
            let Ok(current) = pin::stored(self.client, self.built.project(), &tag.name).await
            else {
                break;
            };
            if current.is_none_or(|current| Some(current.pinned.reference()) != built) {
                tag.undo().await;
            }
        }
        result
    }
}

/// An image that has just been built, and what the cluster records about it.
struct Made<'a> {
    image: &'a str,
    /// The tags that only this build has in the local engine. The first is for the main platform.
    tags: Vec<LocalTag>,
    revision: String,
    checkout: String,
    builder: Builder,
}

fn builder_of(stack: &Stack, is_published: bool) -> Builder {
    if stack.is_named_by_directory {
        Builder::Directory
    } else if is_published {
        Builder::Publisher
    } else {
        Builder::Named
    }
}

fn warn_of_withheld_tag(image: &str, tag: &str) {
    out::note_with_hints(&format!(
        "warning: a service of another stack names image {image}, so the local engine has the new \
         image only as {tag}, and \"FROM {image}\" does not use it\nhint: use a different image \
         name in one of the two"
    ));
}

/// Prints and returns the images that would be built, and gives their services the platforms of the
/// build.
pub(super) async fn preview(
    client: Option<&Client>,
    stack: &mut Stack,
    builds: Builds<'_>,
) -> Result<BTreeSet<String>> {
    let due = match images_to_build(client, stack, builds).await {
        // Continue without the cluster. The deployment plan reports the failure later.
        Err(CliError::Call { .. }) => images_to_build(None, stack, builds).await?,
        due => due?,
    };
    let platforms = match client {
        Some(client) if !due.is_empty() => BuildPlatforms::fetch(client, builds.home).await.ok(),
        _ => None,
    };

    let mut images = BTreeMap::new();
    for (Service { image, .. }, build) in due {
        if let Some(client) = client {
            push::require_permission(client, image).await?;
        }
        images.insert(image.clone(), announce(platforms.as_ref(), Recipe { stack, image, build }));
    }

    for service in &mut stack.services {
        let Some(platforms) = images.get(&service.image) else { continue };
        if !platforms.is_empty() {
            let placement =
                service.spec.task.get_or_insert_default().placement.get_or_insert_default();
            if placement.platforms.is_empty() {
                placement.platforms.clone_from(platforms);
            }
        }
    }
    Ok(images.into_keys().collect())
}

/// Prints that an image would be built, and returns the platforms for its services' placement.
fn announce(platforms: Option<&BuildPlatforms>, recipe: Recipe<'_>) -> Vec<api::Platform> {
    let Recipe { stack, image, build } = recipe;
    let mut targets = platforms.map(|known| known.targets(stack, image, build)).unwrap_or_default();

    if targets.is_empty() {
        let of_nodes = platforms.and_then(|known| known.of_nodes(stack, image, build));
        let platform = of_nodes.or_else(|| build_platforms::of_user(build));
        let target = platform.as_ref().map(|platform| format!(" for {platform}"));
        out::note(&format!("would build and push image {image}{}", target.unwrap_or_default()));
        return platform.iter().map(Into::into).collect();
    }

    // Use the order of the stored image, so that the plan shows only a real change.
    targets.sort_by(|a, b| a.platform.cmp(&b.platform));
    let names: Vec<_> = targets.iter().map(|target| target.text.as_str()).collect();
    out::note(&format!("would build and push image {image} for {}", names.join(", ")));

    let nodes = targets.iter().flat_map(|target| target.platform.of_nodes());
    nodes.map(|node| api::Platform::from(&node)).collect()
}

/// Returns the images to build, each as the first service that uses it and its build settings.
pub(super) async fn images_to_build<'a>(
    client: Option<&Client>,
    stack: &'a Stack,
    builds: Builds<'_>,
) -> Result<Vec<(&'a Service, &'a Build)>> {
    let when = builds.when;
    let mut to_build = Vec::new();
    let mut seen_images = BTreeSet::new();

    for service in &stack.services {
        let Some(build) = &service.build else {
            continue;
        };
        if !seen_images.insert(&service.image) {
            continue;
        }

        let is_forced = when == When::Always || (when == When::Missing && build.is_always);
        let needs_build = match client {
            Some(client) if !is_forced => !is_available(client, stack, service, builds).await?,
            _ => true,
        };

        match when {
            When::Never if needs_build && !build.has_image && client.is_some() => {
                return Err(CliError::Failed(format!(
                    "the cluster does not store image {}\nhint: leave out --no-build",
                    service.image
                )));
            }
            When::Always | When::Missing if needs_build => to_build.push((service, build)),
            _ => {}
        }
    }
    Ok(to_build)
}

/// Returns whether nodes can get the image without a build. If the service has no `image` key, its
/// image name is generated. Such a name is never looked up in a registry, where it could belong to
/// someone else's image.
async fn is_available(
    client: &Client,
    stack: &Stack,
    service: &Service,
    builds: Builds<'_>,
) -> Result<bool> {
    if let Some(stored) = pin::stored(client, &stack.name, &service.image).await? {
        let Some(Suspicion { running, .. }) = Suspicion::of(client, &stack.name, &stored).await?
        else {
            return Ok(!lost::includes(client, stored.pinned.reference()).await);
        };
        return Ok(running.is_some());
    }
    let has_image = service.build.as_ref().is_some_and(|build| build.has_image);
    if !has_image || service.pull == Some(Pull::Never) {
        return Ok(false);
    }
    // A registry outage must not cause a local build to replace the registry's image.
    let deployed = deploy::services(client, Some(&stack.name)).await?;
    let deployed = deployed.into_iter().find(|s| s.name() == service.name);
    if let Some(mut task) = deployed.and_then(|deployed| deployed.spec?.task)
        && pin::is_pinned(&container_mut(&mut task)?.image, &service.image)
    {
        return Ok(true);
    }

    // A manager that knows no registries answers without a digest. If another project has built the
    // name, the plan would then borrow that build.
    let with_login = builds.with_registry_auth;
    if pin::stored(client, "", &service.image).await?.is_some() {
        let found = pin::in_registry(client, &service.image, with_login).await;
        return Ok(found.is_ok_and(|reference| !reference.is_empty()));
    }
    Ok(pin::is_in_registry(client, &service.image, with_login).await)
}
