//! Gives a service that is created again the image that has last written its data.
//!
//! A deploy resolves the tag of a new service. After `compose down`, that would upgrade a database
//! whose tag has moved. Docker Compose keeps the image until it is told to pull.

use std::collections::BTreeMap;

use compose::{Pull, Stack};
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::out;
use manager_client::pin::is_pinned;
use types::image_volume;
use volume_claims::upgrades::is_same_repository;
use wire::api::Service;

use crate::plan::{Plan, container};
use crate::volumes::Volumes;

/// Returns the digest references that removed services have run on the data of a stack, by the
/// names of the services that would continue with them.
///
/// # Errors
/// If the request fails.
pub async fn former_images(client: &Client, stack: &Stack) -> Result<BTreeMap<String, String>> {
    let volumes = Volumes::list(client).await?;
    let images = stack.services.iter().filter_map(|service| {
        Some((service.name.clone(), former_image(stack, service, &volumes)?.to_owned()))
    });
    Ok(images.collect())
}

/// A service without data follows those with its image, so that no migration is newer than its
/// application.
fn former_image<'a>(
    stack: &Stack,
    service: &compose::Service,
    volumes: &'a Volumes,
) -> Option<&'a str> {
    let with_same_image = stack.services.iter().filter(|other| other.image == service.image);
    std::iter::once(service).chain(with_same_image).find_map(|user| {
        volumes
            .0
            .iter()
            .filter(|volume| mounts(user, &volume.name) && !volume.services.contains(&user.name))
            .flat_map(|volume| &volume.former_writers)
            .filter(|writer| writer.stack == stack.name && is_pinned(&writer.image, &user.image))
            .max_by_key(|writer| writer.service == user.name)
            .map(|writer| writer.image.as_str())
    })
}

/// Returns the version of a service's image that a deployed service runs on its volumes.
fn deployed_image<'a>(
    deployed: &'a BTreeMap<String, Service>,
    service: &compose::Service,
    volumes: &Volumes,
) -> Option<&'a str> {
    let own_volumes = volumes.0.iter().filter(|volume| mounts(service, &volume.name));
    own_volumes
        .flat_map(|volume| &volume.services)
        .filter_map(|name| container(deployed.get(name)?.spec.as_ref()?))
        .map(|container| container.image.as_str())
        .find(|image| is_same_repository(image, &service.image))
}

/// Returns whether the first replica of a service uses a volume.
fn mounts(service: &compose::Service, volume: &str) -> bool {
    let mut mounts = container(&service.spec).into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.source.replace("{{.Task.Slot}}", "1") == volume)
        || image_volume::parse(volume).is_some_and(|name| name.service == service.name)
}

impl Plan {
    /// Puts the former images into the plan, unless the user has asked for a pull.
    pub(crate) fn keep_former_images(&mut self, volumes: &Volumes) {
        for (service, planned) in self.stack.services.iter().zip(&mut self.images) {
            let compose::Service { name, image, .. } = service;
            let is_pulled = self.options.pull.or(service.pull) == Some(Pull::Always)
                || self.pulled.contains(name);
            if is_pulled || planned.is_stored() || self.services.contains_key(name) {
                continue;
            }

            // A deployed service, as in a rename, has written the data after the removed ones.
            let former = match deployed_image(&self.services, service, volumes) {
                Some(deployed) => is_pinned(deployed, image).then_some(deployed),
                None => former_image(&self.stack, service, volumes),
            };
            if let Some(former) = former
                && former != planned.reference()
            {
                out::note(&format!(
                    "service {name} keeps the version of {image} that the project ran last; \
                     `--pull always` upgrades it"
                ));
                planned.set_reference(former.to_owned());
            }
        }
    }
}
