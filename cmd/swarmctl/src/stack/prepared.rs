//! A stack beside what the cluster has of it: first the changes that it takes, then making them.

use wire::api::{Service, ServiceSpec};
use wire::swarm::v1::proposed_change::Change;

use super::keep::{is_unchanged, keep, names_image};
use super::parts::{Switches, Wanted};
use crate::client::{Client, afresh};
use crate::error::{CliError, Result};
use crate::parse::reference::Ids;
use crate::payload::{Kind, New};
use crate::resolve::{self, Named};
use crate::service::change::{self, Update};
use crate::service::create::{self, CreateArgs};
use crate::service::pin::{self, Pinned};
use crate::service::update::image_of;
use crate::spec::build::container_mut;
use crate::wait::Target;
use crate::{network, out};

/// All that is needed to make the specs.
pub(super) struct Prepared {
    pub wanted: Wanted,
    /// Services that are removed first.
    pub pruned: Vec<Service>,
    /// One for each service that is wanted.
    present: Vec<Present>,
    /// Of secrets and configs only once they are made: the check finds those by name.
    ids: Ids,
}

struct Present {
    service: Option<Service>,
    image: Pinned,
}

impl Prepared {
    /// As for an empty cluster.
    pub(super) fn new(wanted: Wanted) -> Self {
        let absent = |line: &CreateArgs| Present {
            service: None,
            image: Pinned::as_named(line.image()),
        };
        Self {
            present: wanted.services.iter().map(absent).collect(),
            wanted,
            pruned: Vec::new(),
            ids: Ids::default(),
        }
    }

    /// Finds out what the cluster has. What is somebody else's must be there.
    pub(super) async fn look_up(&mut self, client: &Client) -> Result<()> {
        for (kind, name) in self.wanted.external_files()? {
            kind.find(client, &name).await?;
        }
        for name in self.wanted.external_networks()? {
            let id = resolve::network(client, &name).await?.id;
            self.ids.networks.insert(name, id);
        }
        for (name, _) in &self.wanted.networks {
            let found = exactly(resolve::network(client, name).await, name)?;
            self.ids
                .networks
                .extend(found.map(|found| (name.clone(), found.id)));
        }
        for file in &mut self.wanted.files {
            file.choose_version(client).await?;
        }
        for (line, present) in self.wanted.services.iter().zip(&mut self.present) {
            present.service =
                exactly(resolve::service(client, name_of(line)).await, name_of(line))?;
        }
        Ok(())
    }

    /// Asks the registries what the tags mean now.
    pub(super) async fn pin_images(&mut self, client: &Client, switches: &Switches) -> Result<()> {
        for (line, present) in self.wanted.services.iter_mut().zip(&mut self.present) {
            let before = present.service.as_ref().and_then(|s| s.spec.as_ref());
            let is_same = before.is_some_and(|before| names_image(before, line.image()));
            line.spec.no_resolve_image |= is_same && switches.resolve_image == "changed";
            present.image = pin::image(client, line.image(), image_of(before), &line.spec).await?;
        }
        Ok(())
    }

    /// What deploying does, in its order.
    pub(super) fn changes(&self) -> Result<Vec<Change>> {
        let pruned = self
            .pruned
            .iter()
            .map(|service| Change::RemoveServiceId(service.id.clone()));
        let networks = self
            .wanted
            .networks
            .iter()
            .map(|(_, spec)| Change::Network(spec.clone()));
        let files = self
            .wanted
            .files
            .iter()
            .map(|file| file_change(file.kind, &file.new));
        let mut changes: Vec<_> = pruned.chain(networks).chain(files).collect();
        for (line, Present { service, image }) in self.wanted.services.iter().zip(&self.present) {
            changes.push(Change::Service(self.spec(line, image, service.as_ref())?));
        }
        Ok(changes)
    }

    /// Creates and changes what differs, and returns the services to wait for.
    pub(super) async fn make(mut self, client: &Client) -> Result<Vec<Target>> {
        for (name, spec) in &self.wanted.networks {
            if !self.ids.networks.contains_key(name) {
                let id = network::make_for_stack(client, spec.clone()).await?;
                self.ids.networks.insert(name.clone(), id);
                out::print(&format!("created network {name}"))?;
            }
        }
        let mut note = |kind, name, id| match kind {
            Kind::Secret => self.ids.secrets.insert(name, id),
            Kind::Config => self.ids.configs.insert(name, id),
        };
        for (kind, name) in self.wanted.external_files()? {
            let id = kind.find(client, &name).await?.id;
            note(kind, name, id);
        }
        for file in &self.wanted.files {
            note(file.kind, file.declared.clone(), file.make(client).await?);
        }
        let mut targets = Vec::new();
        for (line, Present { image, .. }) in self.wanted.services.iter().zip(&self.present) {
            let make = async || Box::pin(self.make_service(client, line, image)).await;
            let (done, target) = afresh(make).await?;
            out::print(&format!("{done} service {}", target.name))?;
            targets.push(target);
        }
        Ok(targets)
    }

    async fn make_service(
        &self,
        client: &Client,
        line: &CreateArgs,
        image: &Pinned,
    ) -> Result<(&'static str, Target)> {
        let before = exactly(resolve::service(client, name_of(line)).await, name_of(line))?;
        let spec = self.spec(line, image, before.as_ref())?;
        Ok(match before {
            None => ("created", Target::of(&create::send(client, spec).await?)),
            Some(same) if is_unchanged(&same, &spec) => (
                "unchanged",
                Target {
                    is_unchanged: true,
                    ..Target::of(&same)
                },
            ),
            Some(other) => (
                "updated",
                change::send(client, Update::spec(&other, spec)).await?,
            ),
        })
    }

    fn spec(
        &self,
        line: &CreateArgs,
        image: &Pinned,
        before: Option<&Service>,
    ) -> Result<ServiceSpec> {
        let mut spec = line.to_spec(name_of(line), &self.ids, image)?;
        let container = container_mut(spec.task.get_or_insert_default())?;
        let secrets = container
            .secrets
            .iter_mut()
            .map(|s| (Kind::Secret, &mut s.secret_name));
        let configs = container
            .configs
            .iter_mut()
            .map(|c| (Kind::Config, &mut c.config_name));
        for (kind, name) in secrets.chain(configs) {
            let mut files = self.wanted.files.iter();
            if let Some(file) = files.find(|file| file.kind == kind && file.declared == *name) {
                name.clone_from(&file.new.name);
            }
        }
        if let Some(before) = before.and_then(|service| service.spec.as_ref()) {
            keep(line, before, &mut spec)?;
        }
        Ok(spec)
    }
}

/// The change that makes a secret or config.
pub(super) fn file_change(kind: Kind, new: &New) -> Change {
    match kind {
        Kind::Secret => Change::Secret(new.secret()),
        Kind::Config => Change::Config(new.config()),
    }
}

/// The name of a service in the cluster.
pub(super) fn name_of(line: &CreateArgs) -> &str {
    line.name.as_deref().unwrap_or_default()
}

/// What has this name; not what has an id that begins so.
fn exactly<T: Named>(found: Result<T>, name: &str) -> Result<Option<T>> {
    match found {
        Ok(found) => Ok(Some(found).filter(|found| found.name() == name)),
        Err(CliError::NoSuch { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
