//! Builds the images of a project with the local Docker, and pushes them to the cluster.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};

use compose::{Build, Pull, Service, Stack};
use manager_client::pin;
use types::image::build_name;
use wire::swarm::v1::CommitImageResponse;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::image::platforms::{Nodes, Platform};
use crate::image::{lost, push};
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
pub(super) struct Builds {
    when: When,
    with_registry_auth: bool,
}

impl Builds {
    pub(super) fn new(build: bool, no_build: bool, with_registry_auth: bool) -> Self {
        let when = match (build, no_build) {
            (true, _) => When::Always,
            (_, true) => When::Never,
            _ => When::Missing,
        };
        Self { when, with_registry_auth }
    }
}

/// Builds the required images, and pushes them. A name that the cluster already stores moves only
/// once all builds have succeeded.
///
/// The local engine may be a node's, where a service runs whatever has the tag that it names. So an
/// image gets its plain tag only after the cluster stores that name and refuses it to other stacks.
/// Returns the images that did not get that tag.
pub(super) async fn run(client: &Client, stack: &Stack, builds: Builds) -> Result<Vec<String>> {
    let to_build = images_to_build(Some(client), stack, builds).await?;
    if to_build.is_empty() {
        return Ok(Vec::new());
    }

    let nodes = Nodes::fetch(client).await;
    let foreign = foreign_platform(&nodes).await;

    let mut unpushed = Vec::new();
    let mut untagged = Vec::new();
    for (service, build) in &to_build {
        let sets_platform = build.flags.iter().any(|flag| flag.starts_with("--platform="));
        let platform = if sets_platform { None } else { foreign };
        let target = platform
            .map(|platform| format!(" for {platform}, the platform of the nodes"))
            .unwrap_or_default();
        out::note(&format!("building image {}{target}", service.image));
        docker_build(&service.image, build, platform).await?;

        // The next build may start from this image, so the tag cannot wait for the end.
        let image = &service.image;
        let is_exposed = match pin::stored(client, image).await? {
            Some(stored) => {
                unpushed.push(image);
                stored.is_name_exposed
            }
            None => push_built(client, image, &nodes).await?.is_name_exposed,
        };

        if is_exposed {
            warn_of_withheld_tag(image);
            untagged.push(image.clone());
        } else {
            tag_plainly(image).await?;
        }
    }

    for image in unpushed {
        push_built(client, image, &nodes).await?;
    }
    Ok(untagged)
}

async fn push_built(client: &Client, image: &str, nodes: &Nodes) -> Result<CommitImageResponse> {
    push::from_engine(client, (&build_name(image), image), nodes, None).await
}

fn warn_of_withheld_tag(image: &str) {
    out::note_with_hints(&format!(
        "warning: a service of another stack names image {image}, so the local engine has the new \
         image only as {}, and \"FROM {image}\" does not use it\nhint: use a different image name \
         in one of the two",
        build_name(image)
    ));
}

/// Gives a built image the tag that Docker Compose would give it.
async fn tag_plainly(image: &str) -> Result<()> {
    let mut tag = Command::new("docker");
    tag.args(["image", "tag", "--", &build_name(image), image]);
    match push::blocking(move || tag.output().map_err(push::no_docker)).await? {
        done if done.status.success() => Ok(()),
        done => Err(CliError::Failed(format!(
            "cannot tag image {image}: {}",
            String::from_utf8_lossy(&done.stderr).trim()
        ))),
    }
}

/// Returns the platform of most nodes if no node could run what the local engine builds by default.
async fn foreign_platform(nodes: &Nodes) -> Option<&Platform> {
    if std::env::var_os("DOCKER_DEFAULT_PLATFORM").is_some_and(|value| !value.is_empty()) {
        return None;
    }
    let mut version = Command::new("docker");
    version.args(["version", "--format={{.Server.Os}}/{{.Server.Arch}}"]);
    let printed = push::blocking(move || version.output().map_err(push::no_docker));
    let printed = printed.await.ok()?.stdout;
    let local = Platform::parse(String::from_utf8_lossy(&printed).trim()).ok()?;
    if nodes.count(&local) == 0 { nodes.most_common() } else { None }
}

/// Prints the images that would be built, and turns off registry lookups for them.
pub(super) async fn preview(
    client: Option<&Client>,
    stack: &mut Stack,
    builds: Builds,
) -> Result<()> {
    let due = match images_to_build(client, stack, builds).await {
        // Continue without the cluster. The deployment plan reports the failure later.
        Err(CliError::Call { .. }) => images_to_build(None, stack, builds).await?,
        due => due?,
    };
    let images: BTreeSet<_> = due.iter().map(|(s, _)| s.image.clone()).collect();
    for image in &images {
        out::note(&format!("would build and push image {image}"));
    }
    for service in &mut stack.services {
        if images.contains(&service.image) {
            service.pull = Some(Pull::Never);
        }
    }
    Ok(())
}

/// Returns the images to build, each as the first service that uses it and its build settings.
async fn images_to_build<'a>(
    client: Option<&Client>,
    stack: &'a Stack,
    builds: Builds,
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
    builds: Builds,
) -> Result<bool> {
    if pin::stored(client, &service.image).await?.is_some() {
        return Ok(!lost::includes(client, &service.image).await);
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
    Ok(pin::is_in_registry(client, &service.image, builds.with_registry_auth).await)
}

async fn docker_build(image: &str, build: &Build, platform: Option<&Platform>) -> Result<()> {
    let mut command = Command::new("docker");
    command.arg("build").arg(format!("--tag={}", build_name(image)));
    command.args(platform.map(|platform| format!("--platform={platform}")));
    command.args(&build.flags).args(["--", &build.context]);
    command.envs(build.env.iter().cloned());
    command.stdin(Stdio::piped()).stdout(std::io::stderr());

    let mut child = command.spawn().map_err(push::no_docker)?;
    if let Some((mut stdin, input)) = child.stdin.take().zip(build.input.as_ref()) {
        // Ignore write errors. If `docker build` exits early, its exit status reports the failure.
        let _unread = stdin.write_all(input.as_bytes());
    }

    let status = push::blocking(move || child.wait().map_err(push::no_docker)).await?;
    if status.success() {
        return Ok(());
    }

    let hint = match platform {
        Some(platform) => {
            format!("\nhint: to run the steps of a build for {platform}, this machine needs QEMU")
        }
        None => String::new(),
    };
    Err(CliError::Failed(format!(
        "cannot build image {image}: docker build ended with {status}; nothing was deployed{hint}"
    )))
}
