//! `compose build`.

use std::process::Command;

use clap::Args;
use deploy::release::Lease;

use super::build::{self, Builds, Images};
use super::{ProjectArgs, report};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::image::push;
use crate::out;

/// Flags of `compose build`.
#[derive(Debug, Args)]
pub(super) struct BuildArgs {
    /// Build-time variable (may be repeated)
    #[arg(long, value_name = "KEY=VALUE")]
    build_arg: Vec<String>,
    /// Builder to use
    #[arg(long, value_name = "NAME")]
    builder: Option<String>,
    /// Memory limit of the build (not supported by BuildKit)
    #[arg(short, long, value_name = "BYTES")]
    memory: Option<String>,
    /// Do not use the build cache
    #[arg(long)]
    no_cache: bool,
    /// Always pull newer versions of the base images
    #[arg(long)]
    pull: bool,
    /// Also push the images of services with an image key to their registries
    #[arg(long)]
    push: bool,
    /// Do not show the output of the builds
    #[arg(short, long)]
    quiet: bool,
    /// SSH agent socket or keys to offer to the builds, such as "default"
    #[arg(long, value_name = "ID[=PATH]")]
    ssh: Option<String>,
    /// Include the services that the named ones depend on
    #[arg(long)]
    with_dependencies: bool,
    /// Accepted because older scripts have it
    #[arg(long, hide = true, aliases = ["compress", "force-rm", "no-rm"])]
    parallel: bool,
    /// Only these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

impl BuildArgs {
    /// Returns the flags of `docker build`. They follow those of the file, so they win.
    fn flags(&self) -> Vec<String> {
        let switches = [("no-cache", self.no_cache), ("pull", self.pull), ("quiet", self.quiet)];
        let switches = switches.into_iter().filter(|(_, is_set)| *is_set);
        let values = [("builder", &self.builder), ("memory", &self.memory), ("ssh", &self.ssh)];
        let values = values.into_iter().filter_map(|(flag, v)| Some((flag, v.as_ref()?)));
        let values = values.chain(self.build_arg.iter().map(|arg| ("build-arg", arg)));
        (switches.map(|(flag, _)| format!("--{flag}")))
            .chain(values.map(|(flag, value)| format!("--{flag}={value}")))
            .collect()
    }
}

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &BuildArgs,
    dry_run: bool,
) -> Result<()> {
    let host = project.host(client).await?;
    let mut project = project.load_named(&host, &args.services, !args.with_dependencies)?;
    report::unset(&project, "");
    super::up::set_deployed(client, &mut project).await?;

    let mut stack = compose::Stack::of(&project, &host).map_err(report::error)?;
    stack.services.retain(|service| service.build.is_some());
    if stack.services.is_empty() {
        out::note("warning: no service has a build section");
    }
    for build in stack.services.iter_mut().flat_map(|service| &mut service.build) {
        build.flags.extend(args.flags());
    }

    let mut builds = Builds::new(true, false, false);
    builds.is_published = args.push;
    if dry_run {
        return build::preview(Some(client), &mut stack, builds).await.map(drop);
    }

    // The push moves tags that a deploy may be reading.
    let lease = Lease::new(client, &stack.name, None);
    let built = Box::pin(async {
        // No deploy can follow under a name that is not one of the deployer's stacks, such as that
        // of the directory. The images are then meant for the stack that owns their names.
        let mut images =
            if lease.is_denied() { Images::without_project(client) } else { Images::new(client) };
        let result = Box::pin(async {
            images.build(&stack, builds).await?;
            lease.acquire().await?;
            images.built.accept(client).await?;
            Ok(images.moved_tags.clone())
        })
        .await;
        images.finish(result).await
    });
    let tags = lease.hold(built).await?;

    let is_pushed = |service: &&compose::Service| {
        args.push && service.build.as_ref().is_some_and(|build| build.has_image)
    };
    for service in stack.services.iter().filter(is_pushed) {
        if service.build.as_ref().is_some_and(|build| !build.platforms.is_empty()) {
            out::note_with_hints(&format!(
                "warning: the registry gets image {} for only one platform\nhint: to push all of \
                 build.platforms, run docker compose build --push",
                service.image
            ));
        }
    }

    let images = stack.services.iter().filter(is_pushed).map(|service| &service.image);
    // Docker pushes whatever has the tag, which could be an older image or that of another build.
    let mut due = Vec::new();
    for image in images {
        due.push(tags.iter().find(|tag| tag.name == *image).ok_or_else(|| lacks_tag(image))?);
    }
    for tag in due {
        if !tag.is_current().await {
            return Err(lacks_tag(&tag.name));
        }
        docker_push(&tag.name)?;
    }
    Ok(())
}

fn lacks_tag(image: &str) -> CliError {
    CliError::Failed(format!(
        "cannot push image {image} to its registry: the new image does not have that tag\nhint: \
         use an image name that no other stack uses, and that nothing else builds at the same time"
    ))
}

fn docker_push(image: &str) -> Result<()> {
    let mut command = Command::new("docker");
    command.args(["push", "--", image]).stdout(std::io::stderr());
    match command.status().map_err(push::no_docker)? {
        status if status.success() => Ok(()),
        status => Err(CliError::Failed(format!(
            "cannot push image {image} to its registry: docker push ended with {status}"
        ))),
    }
}
