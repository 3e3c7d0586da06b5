//! Builds each image in the local engine, once for each of its platforms.
//!
//! One `docker build` for each platform works with every builder and both image stores. The
//! *main* platform is the one that the nodes would choose for a single build. It is built last,
//! and only its image gets the tags that users see.

use std::collections::BTreeMap;

use compose::{Build, Stack};
use deploy_plan::Target;
use types::image::{build_name, short_name};

use super::docker_build::{self, Failure, LocalImage, Outcome};
use super::{base_images, local_tags};
use crate::error::Result;
use crate::image::platforms::Platform;
use crate::image::push::LocalTag;
use crate::out;

/// An image of a project, and how it is built.
#[derive(Clone, Copy)]
pub(super) struct Recipe<'a> {
    pub(super) stack: &'a Stack,
    pub(super) image: &'a str,
    pub(super) build: &'a Build,
}

/// The builds of one command.
#[derive(Default)]
pub(super) struct LocalBuilds {
    results: Vec<LocalImage>,
    /// The builds of each image that other builds may start from, by its short name.
    bases: BTreeMap<String, Vec<LocalTag>>,
}

impl LocalBuilds {
    /// Builds an image for one platform. Without a `platform`, Docker chooses it.
    pub(super) async fn build_one(
        &mut self,
        recipe: Recipe<'_>,
        platform: Option<&Platform>,
    ) -> Result<LocalTag> {
        let Recipe { stack, image, build } = recipe;
        base_images::check(stack, image, build).await?;
        let target = platform.map(|platform| format!(" for {platform}, the platform of the nodes"));
        out::note(&format!("building image {image}{}", target.unwrap_or_default()));

        let platform = platform.map(ToString::to_string);
        let project_tag = build_name(&stack.name, image);
        let tag = match docker_build::run(&project_tag, build, platform.as_deref()).await? {
            Outcome::Built(local) => self.keep(local),
            Outcome::Failed(failure) => return Err(failure.into_error(image)),
        };

        // Another project may have taken the tag of a base image while the build was starting.
        base_images::check(stack, image, build).await?;
        Ok(LocalTag { tag, platform: None })
    }

    /// Builds an image for several platforms, of which the first is the main one. Returns the
    /// builds that have succeeded, which include that one, in the same order.
    pub(super) async fn build_each(
        &mut self,
        recipe: Recipe<'_>,
        targets: &[Target],
    ) -> Result<Vec<LocalTag>> {
        let Recipe { stack, image, build } = recipe;
        let mut tags = Vec::new();

        for (index, target) in targets.iter().enumerate().rev() {
            base_images::check(stack, image, build).await?;
            out::note(&format!("building image {image} for {}", target.text));

            let name = format!("{image} for {}", target.text);
            match Box::pin(self.build_target(recipe, target, index == 0)).await? {
                Outcome::Built(local) => {
                    let platform = Some(Platform::from(&target.platform));
                    tags.insert(0, LocalTag { tag: self.keep(local), platform });
                }
                Outcome::Failed(mut failure) if target.is_required => {
                    failure.hint.push_str("\nhint: or remove that platform from build.platforms");
                    return Err(failure.into_error(&name));
                }
                Outcome::Failed(Failure { cause, hint }) => out::note_with_hints(&format!(
                    "warning: cannot build image {name}: {cause}; continuing without that \
                     platform{hint}"
                )),
            }
        }

        base_images::check(stack, image, build).await?;
        Ok(tags)
    }

    /// Lets later builds start from each platform of an image that has got its plain tag.
    pub(super) fn offer_as_base(&mut self, image: &str, tags: &[LocalTag]) {
        self.bases.insert(short_name(image), tags.to_vec());
    }

    /// Removes the tags that only this command has used.
    pub(super) async fn release(self) {
        for image in self.results {
            image.release().await;
        }
    }

    fn keep(&mut self, local: LocalImage) -> String {
        let tag = local.tag.clone();
        self.results.push(local);
        tag
    }

    /// Runs one build while the plain tags of its base images point to the same platform.
    async fn build_target(
        &self,
        recipe: Recipe<'_>,
        target: &Target,
        is_main: bool,
    ) -> Result<Outcome> {
        let platform = Platform::from(&target.platform);
        let mut moved_tags = Vec::new();

        let outcome = async {
            for base in &base_images::of(recipe.stack, recipe.image, recipe.build) {
                let mut builds = self.bases.get(base).into_iter().flatten();
                if let Some(own) = builds.find(|build| build.platform.as_ref() == Some(&platform)) {
                    moved_tags.push(local_tags::move_to_build(base, &own.tag).await?);
                } else if !is_main && let Some(found) = other_platform(base, &platform).await {
                    // BuildKit would use it, and label the result with the requested platform.
                    return Ok(Outcome::Failed(Failure {
                        cause: format!("it uses image {base}, which is for {found}"),
                        hint: "\nhint: list the same platforms for both images, and build them \
                               together with --build"
                            .to_owned(),
                    }));
                }
            }
            run_for(recipe, target, is_main).await
        }
        .await;

        for tag in moved_tags {
            tag.undo().await;
        }
        outcome
    }
}

async fn run_for(recipe: Recipe<'_>, target: &Target, is_main: bool) -> Result<Outcome> {
    // Each platform keeps a tag, without which the legacy builder would lose its cache.
    let mut project_tag = build_name(&recipe.stack.name, recipe.image);
    if !is_main {
        project_tag = format!("{project_tag}--{}", target.platform.architecture);
    }

    let outcome = docker_build::run(&project_tag, recipe.build, Some(&target.text)).await?;
    let Outcome::Built(local) = outcome else { return Ok(outcome) };
    let Some(found) = other_platform(&local.tag, &Platform::from(&target.platform)).await else {
        return Ok(Outcome::Built(local));
    };

    local.release().await;
    Ok(Outcome::Failed(Failure {
        cause: format!("the builder has made an image for {found}"),
        hint: "\nhint: use base images that have this platform, and build with DOCKER_BUILDKIT=1"
            .to_owned(),
    }))
}

/// Returns the platform of a local image, if it is known not to be the wanted one.
async fn other_platform(image: &str, wanted: &Platform) -> Option<Platform> {
    local_tags::platform_of(image).await.filter(|found| found != wanted)
}
