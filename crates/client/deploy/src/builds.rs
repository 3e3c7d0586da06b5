//! The images that a command has built for its project, and those whose builder is unknown.

use std::collections::BTreeMap;

use deploy_plan::spec::container;
use manager_client::client::{Client, call};
use manager_client::error::Result;
use manager_client::pin::Stored;
use types::image::{is_stored, qualified};
use wire::api::Service;
use wire::swarm::v1::{ImageOrigin, SettleBuildsRequest};

use crate::remove;

/// The images that a command has stored for a project. Their tags move only when they are accepted.
#[derive(Debug, Clone, Default)]
pub struct Built {
    project: String,
    /// By qualified name.
    references: BTreeMap<String, String>,
}

impl Built {
    /// Returns an empty set for a project.
    pub fn new(project: &str) -> Self {
        Self { project: project.to_owned(), references: BTreeMap::new() }
    }

    /// Returns the name of the project.
    pub fn project(&self) -> &str {
        &self.project
    }

    /// Adds an image that the cluster has stored.
    pub fn insert(&mut self, reference: String) {
        self.references.insert(qualified(&reference), reference);
    }

    /// Returns the reference of the image with a name.
    pub fn get(&self, image: &str) -> Option<&str> {
        let reference = self.references.get(&qualified(image))?;
        (!image.contains('@')).then_some(reference.as_str())
    }

    /// Returns the references of the images that wait to be accepted.
    pub(crate) fn staged(&self) -> Vec<String> {
        self.references.values().cloned().collect()
    }

    /// Points the project's tags to the images. A release does that by itself.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn accept(&self, client: &Client) -> Result<()> {
        self.settle(client, self.staged(), Vec::new()).await
    }

    /// Removes the images that the cluster has not accepted.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn withdraw(&self, client: &Client) -> Result<()> {
        self.settle(client, Vec::new(), self.staged()).await
    }

    async fn settle(
        &self,
        client: &Client,
        accepted: Vec<String>,
        withdrawn: Vec<String>,
    ) -> Result<()> {
        if accepted.is_empty() && withdrawn.is_empty() {
            return Ok(());
        }
        let request = SettleBuildsRequest { project: self.project.clone(), accepted, withdrawn };
        call("tag the built images", client.image_store().settle_builds(request)).await.map(drop)
    }
}

/// A sign that a stored image of unknown origin is the build of another project.
#[derive(Debug)]
pub struct Suspicion {
    /// A project that uses the image, which this one has never done.
    pub(crate) other_project: String,
    /// The stored image that this project runs under the same name.
    pub running: Option<String>,
}

impl Suspicion {
    /// Examines the image for a name that the project builds itself.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn of(client: &Client, project: &str, stored: &Stored) -> Result<Option<Self>> {
        if stored.origin != ImageOrigin::Unknown {
            return Ok(None);
        }

        let reference = stored.pinned.reference();
        let uses = uses_of_name(client, reference).await?;
        let users = uses.iter().filter(|used| used.reference == reference);
        let users: Vec<_> = users.map(|used| &used.project).chain(&stored.released_by).collect();
        if users.iter().any(|user| *user == project) {
            return Ok(None);
        }

        let running = uses.iter().find(|used| used.project == project);
        Ok(users.first().map(|other| Self {
            other_project: (*other).clone(),
            running: running.map(|used| used.reference.clone()),
        }))
    }
}

/// A project that runs a stored image.
#[derive(Debug)]
struct Use {
    project: String,
    reference: String,
}

/// Returns the uses of all stored images with a name.
async fn uses_of_name(client: &Client, name: &str) -> Result<Vec<Use>> {
    let wanted = qualified(name);
    let use_by = |service: &Service| {
        let spec = service.spec.as_ref()?;
        let reference = &container(spec)?.image;
        let project = spec.annotations.as_ref()?.labels.get(compose::STACK_LABEL)?;
        let has_name = is_stored(reference) && qualified(reference) == wanted;
        has_name.then(|| Use { project: project.clone(), reference: reference.clone() })
    };
    Ok(remove::services(client, None).await?.iter().filter_map(use_by).collect())
}
