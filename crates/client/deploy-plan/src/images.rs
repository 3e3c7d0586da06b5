//! Chooses the image of each service.

mod former;

use std::collections::{BTreeMap, BTreeSet};

use compose::{Pull, Stack};
use docker_cli::spec::image::Pinned;

pub use self::former::former_images;
use crate::existing::Existing;
use crate::spec::container;
use crate::{Facts, Notes, Request, Result, names_same_image};

/// How to find the image of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    /// The image in the file.
    pub image: String,
    /// The deployed image, or an empty string.
    pub before: String,
    /// Whether the registry is asked.
    pub resolves: bool,
    /// Whether the deploy fails if the registry does not answer.
    pub must_pull: bool,
    /// Whether the command has yet to build the image, so that no other may take its place.
    pub is_unbuilt: bool,
}

/// The image that a service gets.
pub(crate) struct Image {
    pub pinned: Pinned,
    /// Whether the registry was asked. Otherwise, a deployed service keeps its digest.
    pub is_looked_up: bool,
    /// The login that the nodes get.
    pub login: Option<String>,
}

/// Returns the image of each service. Each is looked up once, so that services which share a tag
/// get the same digest. `pulled` has the services for which `compose pull` has found a newer one.
pub(crate) fn choose(
    request: &Request,
    stack: &Stack,
    existing: &Existing,
    pulled: &BTreeSet<String>,
    facts: Facts<'_>,
    notes: &mut Notes,
) -> Result<BTreeMap<String, Image>> {
    let options = request.options;
    let wanted: Vec<_> = stack
        .services
        .iter()
        .map(|service| lookup_of(request, service, existing, pulled.contains(&service.name)))
        .collect();
    let distinct = Vec::from_iter(wanted.iter().cloned().collect::<BTreeSet<_>>());
    let found: BTreeMap<_, _> =
        distinct.iter().zip(facts.cluster.images(request, &distinct)?).collect();

    let mut images = BTreeMap::new();
    for (service, lookup) in stack.services.iter().zip(&wanted) {
        let compose::Service { name, image, .. } = service;
        let mut pinned = found[lookup].clone();

        // A service that is created again keeps its version, unless the user asks for a pull.
        let is_pulled = policy(request, service) == Pull::Always || pulled.contains(name);
        let is_new = !existing.services.contains_key(name);
        if options.is_compose()
            && is_new
            && !is_pulled
            && !pinned.is_stored()
            && let Some(former) = former::last_writer(stack, service, existing)
            && former != pinned.reference()
        {
            notes.say(format!(
                "service {name} keeps the version of {image} that the project ran last; `--pull \
                 always` upgrades it"
            ));
            pinned.set_reference(former.to_owned());
        }

        let login = if options.with_registry_auth {
            facts.machine.login(pinned.reference())?
        } else {
            None
        };
        images.insert(name.clone(), Image { pinned, is_looked_up: lookup.resolves, login });
    }
    Ok(images)
}

/// Returns when the tag of a service is resolved.
fn policy(request: &Request, service: &compose::Service) -> Pull {
    if request.unbuilt.contains(&service.image) {
        return Pull::Never;
    }
    request.options.pull.or(service.pull).unwrap_or(Pull::Changed)
}

fn lookup_of(
    request: &Request,
    service: &compose::Service,
    existing: &Existing,
    is_pulled: bool,
) -> Lookup {
    let before = existing.spec(&service.name);
    let policy = policy(request, service);
    let resolves = match policy {
        Pull::Always => true,
        Pull::Changed => {
            is_pulled || before.is_none_or(|old| !names_same_image(old, &service.spec))
        }
        Pull::Never => false,
    };

    // `stack deploy` looks every tag up without being asked.
    let is_asked_for = policy == Pull::Always && request.options.is_compose();
    Lookup {
        image: service.image.clone(),
        before: before.and_then(container).map_or("", |old| &old.image).to_owned(),
        resolves,
        must_pull: is_asked_for && !request.stack.built_images.contains(&service.image),
        is_unbuilt: request.unbuilt.contains(&service.image),
    }
}
