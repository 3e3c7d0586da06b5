//! The platform for which each image of a project is built.

use std::process::Command;

use compose::{Build, Stack};
use deploy::platforms::Fleet;
use types::image::qualified;
use wire::api::{Service, ServiceSpec};

use crate::client::Client;
use crate::error::Result;
use crate::image::platforms::Platform;
use crate::image::push;
use crate::resolve::Named;
use crate::service::update::image_of;

/// What the platform of a build depends on.
pub(super) struct BuildPlatforms {
    fleet: Fleet,
    deployed: Vec<Service>,
}

impl BuildPlatforms {
    /// Asks the cluster. `home` is the ID of the node from which the project is taken over.
    pub(super) async fn fetch(client: &Client, home: Option<&str>) -> Result<Self> {
        let mut fleet = Fleet::fetch(client).await?;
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

        let services = || stack.services.iter().filter(|service| service.image == image);
        let mut users: Vec<_> = services().map(|service| &service.spec).collect();
        let mut deployed = self.specs(|other| services().any(|user| user.name == other.name()));

        // A checkout builds for the stacks that follow it.
        if deployed.is_empty() && stack.is_named_by_directory {
            let name = qualified(image);
            deployed = self.specs(|other| qualified(image_of(other.spec.as_ref())) == name);
            users.extend_from_slice(&deployed);
        }
        self.fleet.choose(&users, &deployed).as_ref().map(Platform::from)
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
