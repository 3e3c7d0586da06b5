//! Finds the images of a deploy in the cluster's store and in registries.

use std::collections::BTreeMap;

use compose::Stack;
use deploy_plan::{Fleet, Lookup, Request};
use docker_cli::spec::args::SpecArgs;
use futures_util::{StreamExt, TryStreamExt};
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::out;
use manager_client::pin::{self, Pinned, Wanted};

use crate::builds::{Built, Suspicion};
use crate::release::source_of;
use crate::{cluster, volumes};

/// The maximum number of concurrent lookups.
const LOOKUPS_MAX: usize = 4;

/// Returns the image for each lookup. Several run at a time, so that a silent registry costs one
/// timeout.
pub(crate) async fn look_up(
    client: &Client,
    request: &Request,
    built: &Built,
    lookups: &[Lookup],
) -> Result<Vec<Pinned>> {
    let stack = &request.stack;
    let source = &source_of(&stack.dir);

    let answers = lookups.iter().map(|lookup| async move {
        let wanted = Wanted {
            image: &lookup.image,
            project: &stack.name,
            before: &lookup.before,
            has_build: stack.built_images.contains(&lookup.image),
            must_pull: lookup.must_pull,
            source: Some(source),
        };

        // The builds of other projects must neither stand in for a missing image nor stop the plan.
        if lookup.is_unbuilt {
            let earlier = pin::stored(client, wanted.project, wanted.image).await?;
            return Ok(earlier.map_or_else(|| Pinned::as_named(wanted.image), |old| old.pinned));
        }
        if let Some(own) = own_build(client, stack, built, wanted).await? {
            return Ok(own);
        }

        let args = SpecArgs {
            no_resolve_image: !lookup.resolves,
            with_registry_auth: request.options.with_registry_auth,
            ..SpecArgs::default()
        };
        pin::image(client, wanted, &args).await
    });
    futures_util::stream::iter(answers).buffered(LOOKUPS_MAX).try_collect().await
}

/// Returns the image for a name that the project builds, unless the usual lookup is right.
async fn own_build(
    client: &Client,
    stack: &Stack,
    built: &Built,
    wanted: Wanted<'_>,
) -> Result<Option<Pinned>> {
    let Wanted { image, project, .. } = wanted;
    if let Some(reference) = built.get(image) {
        let missing = || CliError::Failed(format!("image {reference} has been removed"));
        let stored = pin::stored(client, project, reference).await?.ok_or_else(missing)?;
        return Ok(Some(stored.choose(wanted)));
    }

    if stack.services.iter().any(|service| service.image == image && service.build.is_some())
        && let Some(stored) = pin::stored(client, project, image).await?
        && let Some(Suspicion { other_project, running: Some(running) }) =
            Suspicion::of(client, project, &stored).await?
        && let Some(kept) = pin::stored(client, project, &running).await?
    {
        out::note_with_hints(&format!(
            "warning: project {project} keeps its image {image}, because the newer one may be a \
             build of project {other_project}\nhint: build the image with --build, or take that \
             one with --images-from {other_project}"
        ));
        return Ok(Some(kept.pinned));
    }
    Ok(None)
}

/// See [`deploy_plan::former_images`].
///
/// # Errors
/// If the request fails.
pub async fn former_images(client: &Client, stack: &Stack) -> Result<BTreeMap<String, String>> {
    Ok(deploy_plan::former_images(stack, &volumes::list(client).await?))
}

/// Returns the nodes and their volumes, which decide the platforms of a build.
///
/// # Errors
/// If a request fails.
pub async fn fleet(client: &Client) -> Result<Fleet> {
    Ok(Fleet::new(cluster::nodes(client).await?, volumes::list(client).await?))
}
