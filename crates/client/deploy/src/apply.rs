//! Applies a plan and waits for its services to converge.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use docker_cli::spec::{mode, options};
use manager_client::client::{Client, retry_on_conflict};
use manager_client::error::{CliError, Result};
use manager_client::resolve::Named;
use manager_client::wait::{self, Target, WaitArgs};
use manager_client::{out, resolve, service};
use types::options::DependencyCondition;
use wire::api;

use crate::earlier_backups;
use crate::order::{self, Node};
use crate::plan::{Action, Plan, exact_match, is_scheduled};
use crate::preserve::refreshes_login;

impl Plan {
    /// Creates and updates the objects that differ, then waits as `wait` specifies. A job that an
    /// update depends on is always awaited. Returns the number of the release, if there is one.
    ///
    /// # Errors
    /// If the cluster refuses a change, or a service does not converge.
    pub async fn apply(mut self, client: &Client, wait: &WaitArgs) -> Result<Option<u64>> {
        self.check_renames()?;
        self.confirm().await?;

        crate::host_paths::record(client, &self.host_paths).await?;
        if !self.host_paths.is_empty() {
            self.choose_nodes_again(client).await?;
        }

        self.create_resources(client).await?;
        let release = self.release(client, wait).await?;
        if release.is_none() && self.rendered.is_none() {
            self.built.accept(client).await?;
            self.remove_renamed(client, wait).await?;
            self.apply_in_waves(client, wait).await?;
        }
        self.finish(client).await;

        for harm in earlier_backups::search(client, self.harms.unsearched).await.harms {
            out::note(&format!("warning: {harm}"));
        }
        Ok(release)
    }

    /// Sends the services one by one. This serves the deploys that cannot be a release, and those
    /// that only run jobs again.
    async fn apply_in_waves(&self, client: &Client, wait: &WaitArgs) -> Result<()> {
        let orphans: Vec<_> = self.removed_orphans().cloned().collect();
        // Do not wait for the tasks of pruned services.
        let detached = WaitArgs { detach: true, ..WaitArgs::default() };
        let pruned = service::remove_all(client, &orphans, &detached).await;
        let replaced: Vec<_> =
            self.replaced.iter().map(|service| service.name().to_owned()).collect();
        service::remove_all(client, &replaced, &detached).await?;

        // The timeout is for all waits together.
        let mut waited = Duration::ZERO;
        let remaining = |detach, waited| WaitArgs {
            detach,
            timeout: wait.timeout.map(|timeout| timeout.saturating_sub(waited)),
            quiet: wait.quiet,
        };

        let nodes = self.nodes(client).await?;
        let waves = order::waves(&nodes, !wait.detach);
        let mut not_awaited = BTreeMap::new();
        for (number, wave) in waves.iter().enumerate() {
            for &index in &wave.send {
                let mut target = retry_on_conflict(async || self.send(client, index).await).await?;
                let mut edges = nodes.iter().flat_map(|node| &node.dependencies);
                target.is_dependency =
                    edges.any(|edge| edge.0 == index && edge.1 != DependencyCondition::Started);
                // A deploy starts no run of a scheduled job, so it waits for none.
                if !is_scheduled(&self.stack.services[index].spec) {
                    not_awaited.insert(index, target);
                }
            }

            if !wave.wait.is_empty() {
                let targets =
                    wave.wait.iter().filter_map(|index| not_awaited.remove(index)).collect();
                let began = Instant::now();
                let converged = wait::converge(client, targets, &remaining(false, waited)).await;
                waited += Duration::from_secs(began.elapsed().as_secs());
                let held = waves[number + 1..]
                    .iter()
                    .flat_map(|wave| &wave.send)
                    .filter(|index| nodes[**index].action != Action::Keep);
                converged.map_err(|error| self.with_held(error, held))?;
            }
        }

        pruned?;
        let targets = not_awaited.into_values().collect();
        wait::converge(client, targets, &remaining(wait.detach, waited)).await
    }

    /// Does what follows a deploy, and cannot fail it.
    async fn finish(&self, client: &Client) {
        self.warn_of_image_volumes(client).await;
        if let Err(why) = self.forget_pulls(client).await {
            out::note(&format!("warning: {why}"));
        }
        if self.options.dialect == compose::Dialect::Compose
            && let Err(why) = crate::seeds::remove_unused(client, &self.stack.name).await
        {
            out::note(&format!("warning: {why}"));
        }
    }

    /// Adds the names of the services that were not deployed to the error of a wait.
    fn with_held<'a>(&self, error: CliError, held: impl Iterator<Item = &'a usize>) -> CliError {
        let names: Vec<_> = held.map(|at| self.stack.services[*at].name.as_str()).collect();
        let more = format!(
            "; not deployed, and left as they were: {}\nhint: deploy again to continue",
            names.join(", ")
        );
        match error {
            CliError::NotConverged(why) => CliError::NotConverged(why + &more),
            error => CliError::Failed(format!("{error}{more}")),
        }
    }

    pub(crate) async fn create_resources(&mut self, client: &Client) -> Result<()> {
        for network in &self.replaced_networks {
            manager_client::network::remove(client, &network.id).await?;
            out::print(&format!("removed network {}, which had other settings", network.name()))?;
        }
        for compose::Network { name, spec, .. } in &self.stack.networks {
            if !self.networks.contains_key(name) {
                let id = manager_client::network::create(client, spec.clone()).await?;
                self.networks.insert(name.clone(), api::Network { id, ..<_>::default() });
                out::print(&format!("created network {name}"))?;
            }
        }
        for file in &self.files {
            let id = file.ensure_exists(client).await?;
            self.file_ids.insert((file.kind, file.declared.clone()), id);
        }
        self.store_baselines(client).await;
        Ok(())
    }

    /// Builds the dependency graph, with the action for each service.
    async fn nodes(&self, client: &Client) -> Result<Vec<Node>> {
        let services = &self.stack.services;
        let mut nodes = Vec::new();
        for (at, service) in services.iter().enumerate() {
            let (action, spec) =
                self.decide(Some(client), at, self.services.get(&service.name)).await?;
            let dependencies = options::read(&spec).0.depends_on.into_iter().filter_map(|wanted| {
                let other = services.iter().position(|other| other.name == wanted.service)?;
                Some((other, wanted.condition))
            });
            nodes.push(Node {
                action,
                dependencies: dependencies.chain(self.predecessors(at)).collect(),
            });
        }
        Ok(nodes)
    }

    async fn send(&self, client: &Client, index: usize) -> Result<Target> {
        let name = &self.stack.services[index].name;
        let before = exact_match(resolve::service(client, name).await, name)?;
        let (action, spec) = self.decide(Some(client), index, before.as_ref()).await?;
        self.name_image_volumes(client, name, &spec).await?;

        let (verb, service) = match before {
            None => ("created", service::create(client, spec, self.harms.are_confirmed).await?),
            Some(same) if action == Action::Keep && !needs_login(&same, &spec) => {
                ("unchanged", same)
            }
            Some(other) => {
                let request = api::UpdateServiceRequest {
                    service_id: other.id,
                    service_version: other.meta.and_then(|meta| meta.version),
                    spec: Some(spec),
                    ..<_>::default()
                };
                let attempt = format!("update service {name}");
                let verb = match action {
                    Action::Keep => "unchanged",
                    Action::Create | Action::Update => "updated",
                };
                (verb, service::update(client, &attempt, request).await?)
            }
        };

        out::print(&format!("{verb} service {name}"))?;
        Ok(Target { is_unchanged: action == Action::Keep, ..Target::of(&service) })
    }
}

/// Returns whether to send the login to a service that is otherwise unchanged. A job without a
/// schedule does not get it, because any update would start its run again.
pub(crate) fn needs_login(service: &api::Service, spec: &api::ServiceSpec) -> bool {
    refreshes_login(service, spec) && (!mode::is_job(spec.mode.as_ref()) || is_scheduled(spec))
}
