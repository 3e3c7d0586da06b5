//! Has the build node of a Git source build the images of a commit. See `design/builds.md`.

mod call;

use std::collections::BTreeSet;
use std::time::Instant;

use compose::{Build, Host, SourceBuild, Stack};
use deploy::builds::Built;
use deploy::release::{checkout_of, revision_of};
use image_archive::Hasher;
use prost::Message;
use types::image::{Builder, short_name};
use wire::swarm::v1 as pb;

use self::call::BuildCall;
pub(super) use self::call::Stop;
use super::build_platforms::BuildPlatforms;
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::image::lost;
use crate::out;

/// The images that a commit builds.
#[derive(Debug, Default)]
pub(super) struct NodeBuilds(Vec<Wanted>);

#[derive(Debug)]
struct Wanted {
    image: String,
    section: Build,
    build: SourceBuild,
    /// The hash of the archive and the options.
    content: String,
}

/// An image with everything that decides whether it is built.
struct Planned<'a> {
    wanted: &'a Wanted,
    platform: String,
    inputs: String,
    /// The reference of the project's image, if it was built from the same inputs.
    current: Option<String>,
}

impl NodeBuilds {
    /// Reads and hashes the files of each image. There are none unless the source builds.
    pub(super) fn of(stack: &Stack, host: &Host) -> Result<Self> {
        let mut wanted = Vec::new();
        if !host.builds_on_node() {
            return Ok(Self(wanted));
        }

        for service in &stack.services {
            let Some(section) = &service.build else { continue };
            let image = service.image.clone();
            let failed =
                |why: String| CliError::Failed(format!("cannot build image {image}: {why}"));

            let build = SourceBuild::of(section, host).map_err(failed)?;
            let mut hasher = Hasher::default();
            hasher.update(&build.options.encode_length_delimited_to_vec());
            let hasher = build.pack(hasher, false).map_err(|why| failed(why.to_string()))?;
            wanted.push(Wanted {
                image,
                section: section.clone(),
                build,
                content: hasher.finish().hex(),
            });
        }
        Ok(Self(wanted))
    }

    /// Returns a text that changes with what any image is built from.
    pub(super) fn contents(&self) -> String {
        self.0.iter().map(|wanted| wanted.content.as_str()).collect()
    }

    pub(super) fn has(&self, image: &str) -> bool {
        self.0.iter().any(|wanted| wanted.image == image)
    }

    /// Returns the images, as the files name them.
    pub(super) fn images(&self) -> BTreeSet<String> {
        self.0.iter().map(|wanted| wanted.image.clone()).collect()
    }

    async fn plan(&self, client: &Client, stack: &Stack) -> Result<Vec<Planned<'_>>> {
        let mut planned = Vec::new();
        if self.0.is_empty() {
            return Ok(planned);
        }

        let platforms = BuildPlatforms::fetch(client, None).await?;
        for wanted in &self.0 {
            let of_nodes = platforms.of_nodes(stack, &wanted.image, &wanted.section);
            let platform = of_nodes.map_or(wanted.build.platform.clone(), |p| p.to_string());
            if !wanted.section.platforms.is_empty() {
                out::note_with_hints(&format!(
                    "warning: image {} is built only for {platform}, because a build node builds \
                     no other platform than its own\nhint: for all of build.platforms, build the \
                     image in a pipeline",
                    wanted.image
                ));
            }

            let inputs = Hasher::digest(format!("{} {platform}", wanted.content).as_bytes()).hex();
            let current = built_from(client, &stack.name, &wanted.image, &inputs).await?;
            planned.push(Planned { wanted, platform, inputs, current });
        }
        Ok(planned)
    }

    /// Builds and stages the images whose inputs have changed, or all of them if `pulls` is set.
    /// `built` also gets the others, so that the deploy uses exactly these.
    pub(super) async fn build(
        &self,
        client: &Client,
        stack: &Stack,
        pulls: bool,
        built: &mut Built,
    ) -> std::result::Result<(), Stop> {
        let planned = self.plan(client, stack).await?;
        if !planned.is_empty() {
            *built = Built::new(&stack.name);
        }

        for image in planned {
            built.insert(match &image.current {
                Some(reference) if !pulls => reference.clone(),
                _ => Box::pin(image.build(client, stack, pulls)).await?,
            });
        }
        Ok(())
    }

    /// Prints the images that would be built, and turns off registry lookups for all of them.
    pub(super) async fn preview(&self, client: &Client, stack: &Stack) -> Result<()> {
        let planned = self.plan(client, stack).await?;
        let due = planned.iter().filter(|image| image.current.is_none());
        for image in due.map(|image| &image.wanted.image).collect::<BTreeSet<_>>() {
            out::note(&format!("would build image {image}"));
        }
        Ok(())
    }
}

/// Returns the project's image of a name, if it has these inputs and the managers have its data.
async fn built_from(
    client: &Client,
    project: &str,
    image: &str,
    inputs: &str,
) -> Result<Option<String>> {
    let request = pb::FindImageRequest {
        name: image.to_owned(),
        project: project.to_owned(),
        has_build: true,
        source: Some(pb::DeploySource::default()),
    };
    let found = call(&format!("look up image {image}"), client.image_store().find(request)).await?;

    let is_usable = found.inputs == inputs && !lost::includes(client, &found.reference).await;
    Ok(is_usable.then_some(found.reference))
}

impl Planned<'_> {
    /// Builds the image, stages it, and returns its reference.
    async fn build(
        &self,
        client: &Client,
        stack: &Stack,
        pulls: bool,
    ) -> std::result::Result<String, Stop> {
        let Wanted { image, build, .. } = self.wanted;
        out::note(&format!("building image {image}"));
        let began = Instant::now();

        let request = pb::BuildRequest {
            project: stack.name.clone(),
            image: short_name(image),
            platform: self.platform.clone(),
            options: Some(build.options.clone()),
            pulls: pulls || build.pulls,
        };
        let mut call = BuildCall::start(client, image, request).await?;
        let manifest = call.build(build).await?;
        call.upload(&manifest).await?;

        let request = pb::CommitImageAsRequest {
            manifest: Some(manifest),
            project: stack.name.clone(),
            revision: revision_of(&stack.dir),
            checkout: checkout_of(&stack.dir),
            inputs: self.inputs.clone(),
            builder: Builder::Named.name().to_owned(),
        };
        let stored = call::commit(client, image, request).await?;
        out::note(&format!("built image {image} in {:.1} s", began.elapsed().as_secs_f64()));
        if !stored.warning.is_empty() {
            out::note_with_hints(&format!("warning: {image}: {}", stored.warning));
        }
        Ok(stored.reference)
    }
}
