//! The platforms for which each image of a project is built.

use std::process::Command;

use compose::{Build, Stack};
use deploy_plan::{Fleet, Target};
use types::image::qualified;
use wire::api::{Service, ServiceSpec};

use crate::client::Client;
use crate::error::Result;
use crate::image::platforms::Platform;
use crate::image::push;
use crate::out;
use crate::resolve::Named;
use crate::service::update::image_of;

/// What the platform of a build depends on.
pub(super) struct BuildPlatforms {
    fleet: Fleet,
    deployed: Vec<Service>,
}

/// The services that decide the platforms of an image.
struct Users<'a> {
    /// Those that are to run it.
    specs: Vec<&'a ServiceSpec>,
    /// The current specs of those that exist.
    deployed: Vec<&'a ServiceSpec>,
}

impl BuildPlatforms {
    /// Asks the cluster. `home` is the ID of the node from which the project is taken over.
    pub(super) async fn fetch(client: &Client, home: Option<&str>) -> Result<Self> {
        let mut fleet = deploy::fleet(client).await?;
        if let Some(node_id) = home {
            fleet.keep_only(node_id);
        }

        Ok(Self { fleet, deployed: deploy::services(client, None).await? })
    }

    /// Returns the platform that the nodes need, unless the user has named one.
    pub(super) fn of_nodes(&self, stack: &Stack, image: &str, build: &Build) -> Option<Platform> {
        if named(build).is_some() {
            return None;
        }

        let users = self.users(stack, image);
        self.fleet.choose(&users.specs, &users.deployed).as_ref().map(Platform::from)
    }

    /// Returns the builds for `build.platforms`, and warns of the platforms that get none. Without
    /// any, the image is built as if it had no list.
    pub(super) fn targets(&self, stack: &Stack, image: &str, build: &Build) -> Vec<Target> {
        if build.platforms.is_empty() {
            return Vec::new();
        }
        if let Some(platform) = named(build) {
            out::note_with_hints(&format!(
                "warning: image {image} is built only for {platform}\nhint: to build all of \
                 build.platforms, unset DOCKER_DEFAULT_PLATFORM"
            ));
            return Vec::new();
        }

        let mut users = self.users(stack, image);
        if users.deployed.is_empty() {
            // A project that only builds is never deployed itself.
            users.deployed = self.specs_with_image(image);
        }
        let mut targets = self.fleet.targets(&build.platforms, &users.specs, &users.deployed);

        // A preview needs no failover, whichever platforms production has.
        if stack.is_preview {
            for target in targets.iter_mut().skip(1) {
                target.is_required = false;
            }
        }

        let is_built = |text: &&String| targets.iter().any(|target| target.text == **text);
        let skipped = build.platforms.iter().find(|text| !is_built(text));

        let warning = match (targets.first(), skipped) {
            (None, _) => format!(
                "no node for image {image} has a platform of build.platforms, so the list is \
                 ignored"
            ),
            (_, Some(text)) => format!(
                "image {image} is not built for {text}\nhint: list each architecture once, in a \
                 form such as linux/amd64"
            ),
            (_, None) => return targets,
        };
        out::note_with_hints(&format!("warning: {warning}"));
        targets
    }

    fn users<'a>(&'a self, stack: &'a Stack, image: &str) -> Users<'a> {
        let services = || stack.services.iter().filter(|service| service.image == image);
        let mut specs: Vec<_> = services().map(|service| &service.spec).collect();
        let mut deployed = self.specs(|other| services().any(|user| user.name == other.name()));

        // A checkout builds for the stacks that follow it.
        if deployed.is_empty() && stack.is_named_by_directory {
            deployed = self.specs_with_image(image);
            specs.extend_from_slice(&deployed);
        }
        Users { specs, deployed }
    }

    fn specs_with_image(&self, image: &str) -> Vec<&ServiceSpec> {
        let name = qualified(image);
        self.specs(|service| qualified(image_of(service.spec.as_ref())) == name)
    }

    fn specs(&self, is_wanted: impl Fn(&Service) -> bool) -> Vec<&ServiceSpec> {
        let services = self.deployed.iter().filter(|service| is_wanted(service));
        services.filter_map(|service| service.spec.as_ref()).collect()
    }
}

/// Returns the platform that the file or the environment names, as it is written.
fn named(build: &Build) -> Option<String> {
    let in_file = build.flags.iter().find_map(|flag| flag.strip_prefix("--platform="));
    let text = in_file.map(str::to_owned).or_else(|| std::env::var("DOCKER_DEFAULT_PLATFORM").ok());
    text.filter(|text| !text.is_empty())
}

/// Returns the platform that the user has named, without its variant.
pub(super) fn of_user(build: &Build) -> Option<Platform> {
    let text = named(build)?;
    let mut parts = text.split('/');
    Some(Platform::new(parts.next()?, parts.next()?))
}

/// Returns the platform for which the local engine builds by default.
pub(super) async fn of_local_engine() -> Option<Platform> {
    let mut version = Command::new("docker");
    version.args(["version", "--format={{.Server.Os}}/{{.Server.Arch}}"]);
    let printed = push::blocking(move || version.output().map_err(push::no_docker));
    let printed = printed.await.ok()?.stdout;
    Platform::parse(String::from_utf8_lossy(&printed).trim()).ok()
}
