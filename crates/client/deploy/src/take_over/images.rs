//! Gives each service of a take-over the image that its container runs.
//!
//! A deploy resolves the tag of a new service. That tag may have moved since Docker Compose created
//! the container, and a newer database would convert its files before any backup exists.

use compose::Pull;
use manager_client::error::Result;
use manager_client::{out, pin};
use serde_json::Value;
use types::image::{is_stored, repository, short_name};

use super::survey::Container;
use super::{TakeOver, refusal};
use crate::plan::{Plan, container};

/// The image of a container, as its engine knows it.
#[derive(Debug, Clone)]
struct RunningImage {
    id: String,
    /// The name that the files had when the container was created.
    created_as: String,
    tags: Vec<String>,
    /// Each has the form `REPOSITORY@DIGEST`.
    digests: Vec<String>,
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

fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Returns the container whose image a service keeps. `peers` are the services with the same image.
/// A service without a container follows them, so that no migration is newer than its application.
fn predecessor<'a>(
    containers: &'a [Container],
    service: &str,
    peers: &[&str],
) -> Option<&'a Container> {
    containers
        .iter()
        .filter(|old| peers.contains(&old.service.as_str()))
        .min_by_key(|old| (old.service != service, !old.is_running))
}

impl TakeOver<'_> {
    /// Puts the images of the old containers into the plan, unless it has `--pull always`.
    ///
    /// # Errors
    /// If a container has data, and its image cannot be kept.
    pub async fn keep_images(&self, plan: &mut Plan) -> Result<()> {
        if plan.options.pull == Some(Pull::Always) {
            return Ok(());
        }

        for index in 0..plan.stack.services.len() {
            let service = &plan.stack.services[index];
            let spec = plan.spec(index, plan.services.get(&service.name), &plan.file_ids)?;
            let planned = container(&spec).map_or("", |container| &container.image);

            let peers: Vec<_> = plan
                .stack
                .services
                .iter()
                .filter(|other| other.image == service.image)
                .map(|other| self.name_in_files(other))
                .collect();
            let image = match predecessor(&self.containers, self.name_in_files(service), &peers) {
                Some(old) => {
                    let with_login = plan.options.with_registry_auth;
                    self.image_for(service, old, planned, with_login).await?
                }
                None => planned.to_owned(),
            };
            plan.images[index].set_reference(image);
        }
        Ok(())
    }

    fn name_in_files(&self, service: &compose::Service) -> &str {
        self.names.get(&service.name).map_or("", String::as_str)
    }

    async fn image_for(
        &self,
        service: &compose::Service,
        old: &Container,
        planned: &str,
        with_login: bool,
    ) -> Result<String> {
        let compose::Service { name, image, pull, .. } = service;
        let mut running = self.inspect_image(old).await?;

        // The containerd image store lists no digest for an image that has lost its tag. There, the
        // ID of a pulled image is its digest, which the registry can confirm.
        if running.choose(image, planned, *pull) == Choice::Unnamed {
            let by_id = with_digest(image, &running.id);
            let found = pin::in_registry(self.node.client, &by_id, with_login).await;
            if found.is_ok_and(|reference| !reference.is_empty()) {
                running.digests.push(by_id);
            }
        }

        match running.choose(image, planned, *pull) {
            Choice::Keep(reference) => {
                out::note(&format!(
                    "service {name} keeps the image of container {}, although {image} may now \
                     name another one",
                    old.name
                ));
                return Ok(reference);
            }
            Choice::Unnamed if old.has_data() => {
                let why = format!(
                    "container {} has data, and {image} no longer names its image {:.19}\nhint: \
                     update the project with Docker Compose first, or add --pull always to start \
                     the newest images on the data",
                    old.name, running.id
                );
                return Err(refusal(&self.stack, why));
            }
            Choice::Requested if !old.has_data() => {}
            Choice::Requested | Choice::Unnamed => out::note(&format!(
                "warning: service {name} gets image {planned}, which may differ from that of \
                 container {}",
                old.name
            )),
            Choice::Planned => {}
        }
        Ok(planned.to_owned())
    }

    async fn inspect_image(&self, old: &Container) -> Result<RunningImage> {
        let attempt = format!("inspect the image of container {}", old.name);
        let path = format!("containers/{}/json", old.id);
        let container = self.node.ask(&attempt, ("GET", &path), None).await?.json();
        let id = container["Image"].as_str().unwrap_or_default();

        let path = format!("images/{id}/json");
        let image = match self.node.ask(&attempt, ("GET", &path), None).await {
            // The image of a container can be removed by force.
            Err(error) if crate::adoption::is_refusal(&error) => Value::Null,
            answer => answer?.json(),
        };

        Ok(RunningImage {
            id: id.to_owned(),
            created_as: container["Config"]["Image"].as_str().unwrap_or_default().to_owned(),
            tags: strings(&image["RepoTags"]),
            digests: strings(&image["RepoDigests"]),
        })
    }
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
    fn only_a_service_without_a_container_follows_another_one_with_its_image() {
        let containers = ["db", "worker", "web"].map(|service| {
            let mut container = Container::default();
            container.service = service.to_owned();
            container.is_running = service != "worker";
            container
        });
        let followed = |service: &str, peers: &[&str]| {
            predecessor(&containers, service, peers).map(|old| old.service.clone())
        };

        let peers = ["migrate", "web", "worker"];
        assert_eq!(followed("migrate", &peers).unwrap(), "web");
        assert_eq!(followed("worker", &peers).unwrap(), "worker");
        assert_eq!(followed("cache", &["cache"]), None);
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
