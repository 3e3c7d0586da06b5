//! `compose pull`. Nodes pull an image when they need it, so this only looks for newer images, and
//! tells the next deploy to use them.

use clap::Args;
use compose::{Pull, Service};
use manager_client::pin::{self, Wanted};
use wire::api::ServiceSpec;

use super::{ProjectArgs, report};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out;
use crate::out::inspect::combine_errors;
use crate::resolve::Named;
use crate::service::update::image_of;

/// Flags of `compose pull`.
#[derive(Debug, Args)]
pub(super) struct PullArgs {
    /// Skip the services that have a build section
    #[arg(long)]
    ignore_buildable: bool,
    /// Exit with 0 even if an image cannot be found
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Include the services that the named ones depend on
    #[arg(long)]
    include_deps: bool,
    /// "missing" skips the images that are already deployed
    #[arg(long, value_name = "WHEN", value_parser = ["always", "missing"])]
    policy: Option<String>,
    /// Show only errors
    #[arg(short, long)]
    quiet: bool,
    /// Use the registry credentials of this user
    #[arg(long)]
    with_registry_auth: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// What is known about the image of a service.
enum Found {
    Skipped(&'static str),
    /// The next deploy uses the newest image anyway.
    Current,
    /// The service runs an older image under the same tag.
    Newer,
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &PullArgs,
    dry_run: bool,
) -> Result<()> {
    let host = project.host(client).await?;
    let mut project = project.load_named(&host, &args.services, !args.include_deps)?;
    super::up::set_deployed(client, &mut project).await?;
    let stack = compose::Stack::of(&project, &host).map_err(report::error)?;
    let deployed = deploy::services(client, Some(&stack.name)).await?;
    let former_images = deploy::former_images(client, &stack).await?;

    let mut newer = Vec::new();
    let mut errors = Vec::new();
    for service in &stack.services {
        let name = &service.name;
        let image = &service.image;
        let deployed_spec = deployed
            .iter()
            .find(|existing| existing.name() == name)
            .and_then(|existing| existing.spec.as_ref());

        let former_image = former_images.get(name).map(String::as_str);
        let text = match look_up(client, service, deployed_spec, former_image, args).await {
            Ok(Found::Skipped(why)) => format!("skipped, because {why}"),
            Ok(Found::Current) => "is up to date".to_owned(),
            Ok(Found::Newer) => {
                newer.push(name.clone());
                "has a new version, which the next deploy uses".to_owned()
            }
            Err(why) if args.ignore_pull_failures || service.build.is_some() => {
                out::note_with_hints(&format!("warning: {why}"));
                continue;
            }
            Err(why) => {
                errors.push(CliError::Failed(format!("service {name}: {why}")));
                continue;
            }
        };
        if !args.quiet {
            out::note(&format!("{name}: image {image} {text}"));
        }
    }

    if !dry_run {
        deploy::pulls::edit(client, &stack.name, |pending| pending.extend(newer)).await?;
    }
    combine_errors(errors)
}

async fn look_up(
    client: &Client,
    service: &Service,
    before: Option<&ServiceSpec>,
    former_image: Option<&str>,
    args: &PullArgs,
) -> Result<Found> {
    let Wanted { image, project, .. } = Wanted::by(&service.spec, &service.image, "");
    let build = service.build.as_ref();
    let is_deployed =
        before.is_some_and(|before| deploy_plan::names_same_image(before, &service.spec));
    if build.is_some_and(|build| args.ignore_buildable || build.is_always || !build.has_image) {
        return Ok(Found::Skipped("it is built"));
    } else if service.pull == Some(Pull::Never) {
        return Ok(Found::Skipped("of its pull_policy"));
    } else if is_deployed && args.policy.as_deref() == Some("missing") {
        return Ok(Found::Skipped("it is deployed"));
    } else if pin::stored(client, project, image).await?.is_some() {
        return Ok(Found::Skipped("the cluster stores it"));
    }
    let newest = pin::in_registry(client, image, args.with_registry_auth).await?;
    let current = if is_deployed { Some(image_of(before)) } else { former_image };
    Ok(if !newest.is_empty() && current.is_some_and(|current| current != newest) {
        Found::Newer
    } else {
        Found::Current
    })
}
