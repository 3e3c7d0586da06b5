//! Lets a stack take the place of a project that Docker Compose runs on a node.
//!
//! Each service gets the image that its container runs. A deploy would resolve the tag of a new
//! service. That tag may have moved since Docker Compose created the container, and a newer
//! database would convert its files before any backup exists.

use std::collections::BTreeMap;
use std::fmt::Display;

use compose::Pull;
use types::image::{is_stored, repository, short_name};

use crate::planner::Draft;
use crate::sources::in_place;
use crate::spec::container;
use crate::{Cluster, Error, Notes, Result, specs};

/// What a deploy needs to know of the project that it replaces.
#[derive(Debug, Clone, Default)]
pub struct TakeOver {
    /// The directories of the node that stay where they are, by the volumes that bind them.
    pub directories: BTreeMap<String, String>,
    /// The container whose image each service keeps, by the service's name in the cluster.
    pub containers: BTreeMap<String, OldContainer>,
}

impl TakeOver {
    /// Returns the error of a take-over that stops before its first change.
    pub fn refusal(project: &str, why: impl Display) -> Error {
        Error::Refused(format!("cannot take over project {project}, nothing was changed: {why}"))
    }
}

/// A container of Docker Compose.
#[derive(Debug, Clone)]
pub struct OldContainer {
    /// Its name.
    pub name: String,
    /// Whether it can write to a volume or to a path of its node.
    pub has_data: bool,
    /// Its image.
    pub image: RunningImage,
}

/// The image of a container, as its engine knows it.
#[derive(Debug, Clone)]
pub struct RunningImage {
    /// Its ID.
    pub id: String,
    /// The name that the files had when the container was created.
    pub created_as: String,
    /// The tags that it has now.
    pub tags: Vec<String>,
    /// Each has the form `REPOSITORY@DIGEST`.
    pub digests: Vec<String>,
}

/// Which image a service gets.
#[derive(Debug, PartialEq, Eq)]
enum Choice {
    /// The planned image is the running one.
    Planned,
    /// This reference names the running image, and the planned one does not.
    Keep(String),
    /// The files name another image, or the cluster stores one under that name.
    Requested,
    /// The running image has neither its tag nor a digest, so no spec can name it.
    Unnamed,
}

impl RunningImage {
    /// Compares this image with the one that the files declare and the plan has resolved.
    fn choose(&self, declared: &str, planned: &str, pull: Option<Pull>) -> Choice {
        let name = short_name(declared);
        let is_edited = name != short_name(&self.created_as)
            || digest_of(declared) != digest_of(&self.created_as);
        if is_edited || is_stored(planned) {
            return Choice::Requested;
        }

        // A node that always pulls would move the tag before it starts the task.
        let has_tag =
            pull != Some(Pull::Always) && self.tags.iter().any(|tag| short_name(tag) == name);
        let digests: Vec<_> = self
            .digests
            .iter()
            .filter(|reference| repository(&short_name(reference)) == repository(&name))
            .filter_map(|reference| digest_of(reference))
            .collect();

        let is_planned = digest_of(planned).map_or(has_tag, |digest| digests.contains(&digest));
        if is_planned || digest_of(declared).is_some() {
            return Choice::Planned;
        }

        if let Some(digest) = digests.first() {
            return Choice::Keep(with_digest(declared, digest));
        }
        if has_tag { Choice::Keep(declared.to_owned()) } else { Choice::Unnamed }
    }
}

fn with_digest(name: &str, digest: &str) -> String {
    let implied_tag = if repository(name) == name { ":latest" } else { "" };
    format!("{name}{implied_tag}@{digest}")
}

fn digest_of(reference: &str) -> Option<&str> {
    reference.split_once('@').map(|(_, digest)| digest)
}

/// Warns if the project of a new service still runs under Docker Compose on a node.
pub(crate) fn suggest(draft: &Draft<'_>, cluster: &dyn Cluster, notes: &mut Notes) {
    let mut services = draft.stack.services.iter();
    let has_new_service =
        services.any(|service| !draft.existing.services.contains_key(&service.name));
    if !draft.request.options.is_compose() || !has_new_service {
        return;
    }

    let project = &draft.stack.name;
    for node in cluster.compose_nodes(project) {
        notes.warn(format!(
            "project {project} also runs under Docker Compose on node {node}\nhint: deploy with \
             --take-over to stop it and keep its data"
        ));
    }
}

/// Gives the services the images and the directories of the old containers. Fails if a container
/// has data, and its image cannot be kept.
pub(crate) fn replace(
    draft: &mut Draft<'_>,
    old_project: &TakeOver,
    cluster: &dyn Cluster,
    notes: &mut Notes,
) -> Result<()> {
    let mut references = BTreeMap::new();
    for (service, spec) in draft.stack.services.iter().zip(specs::complete_all(draft)?) {
        let planned = container(&spec).map_or("", |container| &container.image);
        let kept = match old_project.containers.get(&service.name) {
            Some(old) => image_to_keep(draft, service, old, planned, cluster, notes)?,
            None => None,
        };
        references.insert(service.name.clone(), kept.unwrap_or_else(|| planned.to_owned()));
    }

    // The take-over first removes the services that an earlier attempt has left.
    for (name, reference) in references {
        draft.existing.services.remove(&name);
        draft.existing.replaced.remove(&name);
        draft.images.entry(name).and_modify(|image| image.pinned.set_reference(reference));
    }

    for (volume, path) in &old_project.directories {
        in_place::bind(&mut draft.stack, volume, path)?;
    }
    Ok(())
}

/// Returns the reference of a container's image, if the service must get that instead of `planned`.
fn image_to_keep(
    draft: &Draft<'_>,
    service: &compose::Service,
    old: &OldContainer,
    planned: &str,
    cluster: &dyn Cluster,
    notes: &mut Notes,
) -> Result<Option<String>> {
    let compose::Service { name, image, pull, .. } = service;
    let mut running = old.image.clone();

    // The containerd image store lists no digest for an image that has lost its tag. There, the ID
    // of a pulled image is its digest, which the registry can confirm.
    let by_id = with_digest(image, &running.id);
    if running.choose(image, planned, *pull) == Choice::Unnamed
        && cluster.is_in_registry(&by_id, draft.request.options.with_registry_auth)
    {
        running.digests.push(by_id);
    }

    match running.choose(image, planned, *pull) {
        Choice::Keep(reference) => {
            notes.say(format!(
                "service {name} keeps the image of container {}, although {image} may now name \
                 another one",
                old.name
            ));
            return Ok(Some(reference));
        }
        Choice::Unnamed if old.has_data => {
            let why = format!(
                "container {} has data, and {image} no longer names its image {:.19}\nhint: update \
                 the project with Docker Compose first, or add --pull always to start the newest \
                 images on the data",
                old.name, running.id
            );
            return Err(TakeOver::refusal(&draft.stack.name, why));
        }
        Choice::Requested if !old.has_data => {}
        Choice::Requested | Choice::Unnamed => notes.warn(format!(
            "service {name} gets image {planned}, which may differ from that of container {}",
            old.name
        )),
        Choice::Planned => {}
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn running(tags: &str, digests: &str) -> RunningImage {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        RunningImage {
            id: String::new(),
            created_as: "db".to_owned(),
            tags: words(tags),
            digests: words(digests),
        }
    }

    fn keep(reference: &str) -> Choice {
        Choice::Keep(reference.to_owned())
    }

    #[test]
    fn a_tag_that_has_moved_in_the_registry_or_on_the_node_is_not_followed() {
        let tagged = running("db:latest", "mirror/db@other docker.io/library/db@old");
        assert_eq!(tagged.choose("db", "db:latest@new", None), keep("db:latest@old"));
        assert_eq!(tagged.choose("db", "db", Some(Pull::Always)), keep("db:latest@old"));

        let untagged = running("", "db@old");
        assert_eq!(untagged.choose("db", "db", Some(Pull::Never)), keep("db:latest@old"));
    }

    #[test]
    fn a_plan_that_names_the_running_image_stays_as_it_is() {
        let image = running("db:latest", "db@index db@old");
        assert_eq!(image.choose("db", "db:latest@old", None), Choice::Planned);
        assert_eq!(image.choose("db", "db", Some(Pull::Never)), Choice::Planned);
    }

    #[test]
    fn an_image_without_a_digest_is_kept_only_while_it_has_its_tag() {
        assert_eq!(running("db:latest", "").choose("db", "db:latest@new", None), keep("db"));
        assert_eq!(running("db:old", "").choose("db", "db", None), Choice::Unnamed);
    }

    #[test]
    fn an_edited_or_built_image_is_deployed() {
        let image = running("db:latest", "db@old");
        for (declared, planned) in
            [("db:11", "db:11@new"), ("db@new", "db@new"), ("db", "swarmd.internal/db:latest@new")]
        {
            assert_eq!(image.choose(declared, planned, None), Choice::Requested, "{planned}");
        }
    }
}
