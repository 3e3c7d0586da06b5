//! Gives a service that is created again the image that has last written its data.
//!
//! A deploy resolves the tag of a new service. After `compose down`, that would upgrade a database
//! whose tag has moved. Docker Compose keeps the image until it is told to pull.

use std::collections::BTreeMap;

use compose::Stack;
use docker_cli::spec::image::is_pinned;
use types::image_volume;
use volume_claims::upgrades::is_same_repository;

use crate::Volumes;
use crate::existing::Existing;
use crate::spec::container;

/// Returns the digest references that removed services have run on the data of a stack, by the
/// names of the services that would continue with them.
pub fn former_images(stack: &Stack, volumes: &Volumes) -> BTreeMap<String, String> {
    let images = stack.services.iter().filter_map(|service| {
        Some((service.name.clone(), former_image(stack, service, volumes)?.to_owned()))
    });
    images.collect()
}

/// Returns the version of its image that has last written the data of a new service.
pub(super) fn last_writer<'a>(
    stack: &Stack,
    service: &compose::Service,
    existing: &'a Existing,
) -> Option<&'a str> {
    // A deployed service, as in a rename, has written the data after the removed ones.
    match deployed_image(existing, service) {
        Some(deployed) => is_pinned(deployed, &service.image).then_some(deployed),
        None => former_image(stack, service, &existing.volumes),
    }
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
fn deployed_image<'a>(existing: &'a Existing, service: &compose::Service) -> Option<&'a str> {
    let own_volumes = existing.volumes.0.iter().filter(|volume| mounts(service, &volume.name));
    own_volumes
        .flat_map(|volume| &volume.services)
        .filter_map(|name| container(existing.spec(name)?))
        .map(|container| container.image.as_str())
        .find(|image| is_same_repository(image, &service.image))
}

/// Returns whether the first replica of a service uses a volume.
fn mounts(service: &compose::Service, volume: &str) -> bool {
    let mut mounts = container(&service.spec).into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| mount.source.replace("{{.Task.Slot}}", "1") == volume)
        || image_volume::parse(volume).is_some_and(|name| name.service == service.name)
}
