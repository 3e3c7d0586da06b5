//! Pins a service's image to the current digest of its tag, so that all nodes run the same image
//! and a moved tag triggers an update. A failed lookup fails the command if it was to bring a
//! newer image. Otherwise it is a warning, because the image may exist only on the nodes.

use docker_cli::spec::args::SpecArgs;
pub use docker_cli::spec::image::{Pinned, is_pinned};
use rpc::Refusal;
use types::naming::STACK_LABEL;
use wire::api::{Platform, ServiceSpec};
use wire::swarm::v1::{
    DeploySource, FindImageRequest, FindImageResponse, ImageOrigin, ResolveImageRequest,
    ResolveImageResponse,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::{out, registry, unknown_tag};

/// An image as a service names it.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wanted<'a> {
    /// The name, usually with a tag.
    pub image: &'a str,
    /// The service's project, or an empty string.
    pub project: &'a str,
    /// The service's current image, or an empty string.
    pub before: &'a str,
    /// Whether the project's file says how to build the image.
    pub has_build: bool,
    /// Whether the user has asked for a pull, so that a copy on a node will not do.
    pub must_pull: bool,
    /// The files from which the command runs, if it has any.
    pub source: Option<&'a DeploySource>,
}

impl<'a> Wanted<'a> {
    /// Returns the request for a service that is to get another image.
    pub fn by(spec: &'a ServiceSpec, image: &'a str, before: &'a str) -> Self {
        let project = spec.annotations.as_ref().and_then(|known| known.labels.get(STACK_LABEL));
        Self { image, project: project.map_or("", String::as_str), before, ..Self::default() }
    }
}

/// Resolves an image's tag, unless the flags disable that.
///
/// # Errors
/// Fails if this node is not a manager, the tag does not exist or cannot be brought up to date, or
/// it does not mean the build that the user may expect.
pub async fn image(client: &Client, wanted: Wanted<'_>, args: &SpecArgs) -> Result<Pinned> {
    let Wanted { image, before, .. } = wanted;

    // Look in the cluster's store even with --no-resolve-image, because nodes cannot fetch a stored
    // image by tag.
    let found = find_for_deploy(client, wanted).await?;
    if found.origin() == ImageOrigin::Foreign && found.followed_project.is_empty() {
        if !look_up(client, image, args).await.is_ok_and(|pulled| !pulled.image.is_empty()) {
            return borrow(wanted, found);
        }
    } else if let Some(stored) = Stored::of(found) {
        return Ok(stored.choose(wanted));
    }

    let as_named = Pinned::as_named(image);
    // Do not pin an image that nodes never pull. Their local copy may have a different digest, or
    // no digest.
    if args.no_resolve_image || args.run.never_pulls(&types::Labels::new()) {
        return Ok(as_named);
    }

    // A manager without an engine finds nothing. Keep the current digest then, because nodes that
    // pulled by digest do not have the tag.
    let kept = is_pinned(before, image).then(|| Pinned::keeping_platforms(before));
    match look_up(client, image, args).await {
        Ok(found) if found.image.is_empty() => Ok(kept.unwrap_or(as_named)),
        Ok(found) => Ok(Pinned::new(found.image, found.platforms)),
        Err(why) if why.is(Refusal::NoManager) => Err(why),
        Err(why) if kept.is_some() || wanted.must_pull => Err(CliError::Failed(format!(
            "{why}; nothing was changed\n\
             hint: a private image needs --with-registry-auth; to keep the image that runs, use \
             --pull missing for compose, or --resolve-image changed for a stack"
        ))),
        Err(why) => {
            if image != before {
                unknown_tag::check(client, image, &why).await?;
            }

            out::note(&format!(
                "warning: {why}; each node finds out by itself, and they may run different ones"
            ));
            Ok(as_named)
        }
    }
}

/// Returns the image for a service that never pulls. Under the plain name, a node has the build of
/// whichever project came last.
///
/// # Errors
/// Fails if the request fails, or the name does not mean the build that the user may expect.
pub async fn built_image(client: &Client, wanted: Wanted<'_>) -> Result<Pinned> {
    let stored = Stored::of(find_for_deploy(client, wanted).await?);
    Ok(match stored {
        Some(built) if built.origin == ImageOrigin::Own || !built.followed_project.is_empty() => {
            built.choose(wanted)
        }
        _ => Pinned::as_named(wanted.image),
    })
}

/// Takes the build of a deployed project for a name that has no other image.
fn borrow(wanted: Wanted<'_>, found: FindImageResponse) -> Result<Pinned> {
    let Wanted { image, project, .. } = wanted;
    let builders = found.newer_in.join(", ");
    let hint = format!(
        "hint: build the image in project {project}, or choose a project with --images-from"
    );

    let Some(stored) = Stored::of(found) else {
        return Err(CliError::Failed(format!(
            "project {project} has no image {image}, and does not take one of another project \
             ({builders})\n{hint}"
        )));
    };
    out::note_with_hints(&format!(
        "warning: project {project} has no image {image}, so it gets the one that project \
         {builders} has built, but none of its later builds\n{hint}"
    ));
    Ok(stored.pinned)
}

/// An image in the cluster's store.
#[derive(Debug)]
pub struct Stored {
    /// The reference and the platforms.
    pub pinned: Pinned,
    /// Whether a service of another stack names the image's tag.
    pub is_name_exposed: bool,
    /// Why the name means this image.
    pub origin: ImageOrigin,
    /// The stacks whose releases have used it.
    pub released_by: Vec<String>,
    /// The other projects that have newer builds of the name.
    newer_in: Vec<String>,
    /// The undeployed project that has built it, if it is not the project's own.
    followed_project: String,
}

impl Stored {
    fn of(found: FindImageResponse) -> Option<Self> {
        if found.reference.is_empty() {
            return None;
        }

        // Do not restrict the architecture for 32-bit ARM. Nodes report it with the variant
        // included, so it would never match the image's plain `arm`.
        let origin = found.origin();
        let architecture = Some(found.architecture).filter(|name| name != "arm");
        let platform = Platform { architecture: architecture.unwrap_or_default(), os: found.os };

        let of_list = found.node_platforms.iter().filter_map(|text| text.split_once('/'));
        let mut platforms: Vec<_> = of_list
            .map(|(os, name)| Platform { architecture: name.to_owned(), os: os.to_owned() })
            .collect();
        if platforms.is_empty() {
            platforms.push(platform);
        }

        Some(Self {
            pinned: Pinned::new(found.reference, platforms),
            is_name_exposed: found.is_name_exposed,
            origin,
            released_by: found.released_by,
            newer_in: found.newer_in,
            followed_project: found.followed_project,
        })
    }

    /// Returns the image for a spec, and tells the user what it is and what it is not.
    pub fn choose(mut self, wanted: Wanted<'_>) -> Pinned {
        let Wanted { image, project, before, .. } = wanted;
        if self.pinned.reference() != before {
            out::note(&match self.followed_project.as_str() {
                "" => format!("using image {image} from the cluster's store"),
                builder => format!("using the image {image} that project {builder} has built"),
            });
        }

        self.newer_in.retain(|builder| *builder != self.followed_project);
        if !self.newer_in.is_empty() {
            let builders = self.newer_in.join(", ");
            out::note(&format!(
                "note: project {project} does not use the newer image {image} of project {builders}"
            ));
        }
        self.pinned
    }
}

/// The stored image that a name means in a project, if there is one. That is never the build of
/// another project under a name that is new to this one. Without a project, it is the newest build
/// or push.
///
/// # Errors
/// Fails if the request fails.
pub async fn stored(client: &Client, project: &str, image: &str) -> Result<Option<Stored>> {
    let wanted = Wanted { image, project, ..Wanted::default() };
    let stored = Stored::of(find(client, wanted).await?);
    Ok(stored.filter(|stored| stored.origin != ImageOrigin::Foreign))
}

async fn find_for_deploy(client: &Client, wanted: Wanted<'_>) -> Result<FindImageResponse> {
    let found = find(client, wanted).await?;
    if found.refusal.is_empty() { Ok(found) } else { Err(CliError::Failed(found.refusal)) }
}

async fn find(client: &Client, wanted: Wanted<'_>) -> Result<FindImageResponse> {
    let Wanted { image, project, has_build, source, .. } = wanted;
    let request = FindImageRequest {
        name: image.to_owned(),
        project: project.to_owned(),
        has_build,
        source: Some(source.cloned().unwrap_or_default()),
    };
    match call(&format!("look up image {image}"), client.image_store().find(request)).await {
        Err(error) if error.is(Refusal::NoManager) => Ok(FindImageResponse::default()),
        found => found,
    }
}

/// Returns whether a registry lookup of the image succeeds.
pub async fn is_in_registry(client: &Client, image: &str, with_login: bool) -> bool {
    in_registry(client, image, with_login).await.is_ok()
}

/// Returns the reference with the digest that a tag has in its registry. It is empty if the
/// cluster does not use images.
///
/// # Errors
/// Fails if the lookup fails.
pub async fn in_registry(client: &Client, image: &str, with_login: bool) -> Result<String> {
    let args = SpecArgs { with_registry_auth: with_login, ..SpecArgs::default() };
    Ok(look_up(client, image, &args).await?.image)
}

async fn look_up(client: &Client, image: &str, args: &SpecArgs) -> Result<ResolveImageResponse> {
    // Use credentials only with --with-registry-auth. Otherwise, the lookup could find a private
    // image that the nodes cannot pull.
    let login = if args.with_registry_auth { registry::auth(image)? } else { None };
    let request =
        ResolveImageRequest { image: image.to_owned(), registry_auth: login.unwrap_or_default() };
    let attempt = format!("look up image {image}");
    call(&attempt, client.images().resolve(request)).await
}
