//! Tells the planner which images the containers of a take-over run.

use compose::{Pull, Stack};
use deploy_plan::{OldContainer, RunningImage};
use manager_client::error::Result;
use serde_json::Value;

use super::TakeOver;
use super::survey::Container;
use crate::adoption::Origin;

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
    /// Describes the old project for the planner. With `--pull always`, no image is kept.
    ///
    /// # Errors
    /// If a container cannot be inspected.
    pub async fn describe(
        &self,
        stack: &Stack,
        pull: Option<Pull>,
    ) -> Result<deploy_plan::TakeOver> {
        let mut described = deploy_plan::TakeOver::default();
        for adoption in &self.adoptions {
            if let Origin::Directory(path) = &adoption.origin {
                described.directories.insert(adoption.volume.clone(), path.clone());
            }
        }
        if pull == Some(Pull::Always) {
            return Ok(described);
        }

        for service in &stack.services {
            let with_same_image =
                stack.services.iter().filter(|other| other.image == service.image);
            let peers: Vec<_> = with_same_image.map(|other| self.name_in_files(other)).collect();

            if let Some(old) = predecessor(&self.containers, self.name_in_files(service), &peers) {
                let image = self.inspect_image(old).await?;
                let old = OldContainer { name: old.name.clone(), has_data: old.has_data(), image };
                described.containers.insert(service.name.clone(), old);
            }
        }
        Ok(described)
    }

    fn name_in_files(&self, service: &compose::Service) -> &str {
        self.names.get(&service.name).map_or("", String::as_str)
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
}
