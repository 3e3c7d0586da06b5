//! Answers the planner's questions about the cluster.

use std::cell::RefCell;
use std::collections::BTreeSet;

use compose::{FileKind, Seed, SeedSize};
use deploy_plan::{
    AnonymousMount, Archive, Cluster, Detail, File, Lookup, NewVolume, Probes, Request, Result,
    Search, SourceChange, StoredFile, TargetVolumes, Volumes, unreadable,
};
use manager_client::client::{CALL_TIMEOUT, Client, call};
use manager_client::error::CliError;
use manager_client::pin::{self, Pinned};
use manager_client::resolve::{self, Named};
use manager_client::{check, list};
use tokio::runtime::Handle;
use tokio::time::timeout;
use types::Node;
use wire::api::list_tasks_request::Filters;
use wire::api::{Network, SecretReference, Service, Task};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{
    CheckChangesResponse, ListReleasesResponse, OperationStatus, ServiceProgress, StatusRequest,
    VolumeLocation, WatchServiceRequest,
};

use crate::builds::Built;
use crate::planner::{Findings, to_planner};
use crate::seeds::{self, Baseline};
use crate::{
    adoption, earlier_backups, files, host_paths, image_volumes, images, pulls, release, remove,
    take_over, volumes,
};

/// A cluster, as the thread of the planner sees it.
pub(crate) struct RemoteCluster<'a> {
    pub client: &'a Client,
    pub runtime: Handle,
    pub built: &'a Built,
    pub findings: &'a RefCell<Findings>,
}

impl RemoteCluster<'_> {
    fn wait<T>(&self, answer: impl Future<Output = T>) -> T {
        self.runtime.block_on(Box::pin(answer))
    }

    fn ask<T>(&self, answer: impl Future<Output = Result<T, CliError>>) -> Result<T> {
        self.wait(answer).map_err(to_planner)
    }

    /// Returns the versions of a source's files. A command reads each source only once.
    fn files_of(&self, seed: &Seed) -> std::io::Result<Baseline> {
        if let Some(known) = self.findings.borrow().sources.get(&seed.volume) {
            return Ok(known.clone());
        }

        let current = Baseline::of_source(seed)?;
        self.findings.borrow_mut().sources.insert(seed.volume.clone(), current.clone());
        Ok(current)
    }

    /// Returns the versions that a volume has been sent, including the edits of this command.
    fn sent_to(&self, volume: &str) -> Result<Option<Baseline>> {
        let planned = self.findings.borrow().sent.get(volume).cloned();
        if planned.is_some() {
            return Ok(planned);
        }
        self.ask(Baseline::load(self.client, volume))
    }
}

impl Cluster for RemoteCluster<'_> {
    fn services(&self, stack: &str) -> Result<Vec<Service>> {
        self.ask(remove::services(self.client, Some(stack)))
    }

    fn service(&self, name: &str) -> Result<Option<Service>> {
        exact_match(self.wait(resolve::service(self.client, name)), name).map_err(to_planner)
    }

    fn tasks(&self, service: &Service, detail: Detail) -> Result<Vec<Task>> {
        let filters = Filters { service_ids: vec![service.id.clone()], ..Filters::default() };
        self.ask(list::tasks(self.client, &filters, detail == Detail::Summary))
    }

    fn progress(&self, service: &Service) -> Option<ServiceProgress> {
        let service_id = service.id.clone();
        let request = WatchServiceRequest { service_id, tasks_max: 1, until_settled: true };
        self.wait(async {
            let mut cluster = self.client.cluster();
            let mut stream =
                call("look at the service", cluster.watch_service(request)).await.ok()?;
            stream.message().await.ok()?
        })
    }

    fn releases(&self, stack: &str) -> Result<ListReleasesResponse> {
        self.ask(release::list_with_settings(self.client, stack))
    }

    fn network(&self, name: &str) -> Result<Option<Network>> {
        exact_match(self.wait(resolve::network(self.client, name)), name).map_err(to_planner)
    }

    fn external_network(&self, name: &str) -> Result<Option<Network>> {
        match self.wait(resolve::network(self.client, name)) {
            Err(CliError::NoSuch { .. }) => Ok(None),
            found => found.map(Some).map_err(to_planner),
        }
    }

    fn external_file(&self, kind: FileKind, name: &str) -> Result<String> {
        Ok(self.ask(files::kind(kind).find(self.client, name))?.id)
    }

    fn files(&self, kind: FileKind, prefix: &str) -> Result<Vec<StoredFile>> {
        self.ask(files::with_prefix(self.client, kind, prefix))
    }

    fn has_value(&self, id: &str, file: &File) -> Result<bool> {
        self.ask(files::kind(file.kind).has_value(self.client, id, &files::entry(file)))
    }

    fn nodes(&self) -> Result<Vec<Node>> {
        self.ask(nodes(self.client))
    }

    fn feature_level(&self) -> Result<u32> {
        let mut cluster = self.client.cluster();
        let status = self.ask(call("read the cluster status", cluster.status(StatusRequest {})))?;
        Ok(status.feature_level)
    }

    fn check(&self, changes: Vec<Change>) -> Result<CheckChangesResponse> {
        self.ask(check::check(self.client, changes))
    }

    fn pulled(&self, stack: &str) -> Result<BTreeSet<String>> {
        self.ask(pulls::pending(self.client, stack))
    }

    fn images(&self, request: &Request, lookups: &[Lookup]) -> Result<Vec<Pinned>> {
        let known = &mut self.findings.borrow_mut().images;
        let mut new = lookups.to_vec();
        new.retain(|lookup| !known.contains_key(lookup));

        let found = self.ask(images::look_up(self.client, request, self.built, &new))?;
        known.extend(new.into_iter().zip(found));
        Ok(lookups.iter().map(|lookup| known[lookup].clone()).collect())
    }

    fn is_in_registry(&self, reference: &str, with_login: bool) -> bool {
        let found = self.wait(pin::in_registry(self.client, reference, with_login));
        found.is_ok_and(|reference| !reference.is_empty())
    }

    fn volumes(&self) -> Result<Volumes> {
        self.ask(volumes::list(self.client))
    }

    fn anonymous_mounts(&self, task: &Task) -> Option<Vec<AnonymousMount>> {
        self.wait(image_volumes::anonymous_mounts(self.client, task))
    }

    fn volume_device(&self, volume: &str, copy: &VolumeLocation) -> Option<String> {
        let client = self.client;
        let node = adoption::Node { client, id: copy.node_id.clone(), name: copy.hostname.clone() };
        let path = format!("volumes/{volume}");

        self.wait(async {
            let request = Box::pin(node.ask("inspect the volume", ("GET", &path), None));
            let volume = timeout(CALL_TIMEOUT, request).await.ok()?.ok()?.json();
            volume["Options"]["device"].as_str().map(str::to_owned)
        })
    }

    fn probe(&self, nodes: &[Node], paths: &[&str]) -> Probes {
        self.wait(host_paths::probe(self.client, nodes, paths))
    }

    fn compose_nodes(&self, project: &str) -> Vec<String> {
        self.wait(take_over::nodes_that_run(self.client, project))
    }

    fn default_target(&self) -> Option<String> {
        self.wait(earlier_backups::default_target(self.client))
    }

    fn target_volumes(&self, target: &str) -> Search<TargetVolumes> {
        self.wait(earlier_backups::volumes_on(self.client, target))
    }

    fn backups(&self, volumes: &[NewVolume]) -> Vec<Search<OperationStatus>> {
        self.wait(earlier_backups::search(self.client, volumes))
    }

    fn source_change(
        &self,
        stack: &str,
        seed: &Seed,
        secrets: &[SecretReference],
    ) -> Result<SourceChange> {
        match seed.size() {
            Ok(SeedSize::Empty(_)) if secrets.is_empty() => Ok(SourceChange::None),
            Ok(SeedSize::Empty(_)) => Ok(SourceChange::Emptied),
            Ok(SeedSize::Bytes(bytes)) => match self.sent_to(&seed.volume)? {
                Some(sent) => Ok(match self.files_of(seed) {
                    Ok(current) if current == sent => SourceChange::None,
                    Ok(_) => SourceChange::Edited,
                    Err(_) => SourceChange::Unknown,
                }),
                None => {
                    self.ask(seeds::change_since_copy(self.client, stack, seed, bytes, secrets))
                }
            },
            Err(_) => Ok(SourceChange::Unknown),
        }
    }

    fn has_new_edits(&self, seed: &Seed) -> Result<bool> {
        let current = self.files_of(seed).map_err(|why| unreadable(seed, why))?;
        let left_out = self.ask(Baseline::load_left_out(self.client, &seed.volume))?;

        let records: Vec<_> = self.sent_to(&seed.volume)?.into_iter().chain(left_out).collect();
        Ok(current.has_version_beyond(&records))
    }

    fn archive(
        &self,
        seed: &Seed,
        deployed: &BTreeSet<String>,
        keeps_owners: bool,
    ) -> Result<Option<Archive>> {
        let checksum = seeds::checksum(seed).map_err(|why| unreadable(seed, why))?;
        self.findings.borrow_mut().checksums.insert(seed.volume.clone(), checksum);
        self.ask(seeds::find_archive(self.client, seed, checksum, deployed, keeps_owners))
    }
}

/// Returns the nodes that can run tasks.
pub(crate) async fn nodes(client: &Client) -> Result<Vec<Node>, CliError> {
    Ok(list::nodes_for_tasks(client).await?.into_iter().flat_map(Node::try_from).collect())
}

/// Keeps a lookup result only if it matched by name, and not by ID prefix.
pub(crate) fn exact_match<T: Named>(
    found: Result<T, CliError>,
    name: &str,
) -> Result<Option<T>, CliError> {
    match found {
        Ok(found) => Ok(Some(found).filter(|found| found.name() == name)),
        Err(CliError::NoSuch { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
