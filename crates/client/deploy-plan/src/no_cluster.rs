//! The answers for a dry run that reaches no manager.

use std::collections::BTreeSet;

use compose::{FileKind, Seed};
use control::service::check::Checker;
use docker_cli::spec::image::Pinned;
use types::network::NODE_NETWORKS;
use types::{Node, Timestamp};
use wire::api::{Annotations, Network, NetworkSpec, SecretReference, Service, Task};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::{
    CheckChangesResponse, ListReleasesResponse, OperationStatus, ProposedChange, ServiceProgress,
    VolumeLocation,
};

use crate::spec::{PLACEHOLDER_ID, edit_file_references, name_in};
use crate::{
    AnonymousMount, Archive, Cluster, Detail, Error, File, Lookup, NewVolume, Probes, Request,
    Result, Search, SourceChange, StoredFile, TargetVolumes, Volumes,
};

/// An empty cluster of this release, in which every external object exists. It applies the
/// leader's rules itself.
#[derive(Debug, Clone, Copy)]
pub struct NoCluster {
    /// The current time.
    pub now: Timestamp,
}

/// Adds placeholders for the networks, secrets and configs that no change creates.
fn add_placeholders(changes: &mut Vec<Change>) {
    let mut networks: BTreeSet<_> = NODE_NETWORKS.into_iter().map(str::to_owned).collect();
    let mut files = BTreeSet::new();
    let mut external_networks = BTreeSet::new();
    let mut external_files = BTreeSet::new();

    for change in changes.iter_mut() {
        match change {
            Change::Network(spec) => {
                networks.insert(name_in(spec.annotations.as_ref()).to_owned());
            }
            Change::Secret(spec) => {
                files.insert((FileKind::Secret, name_in(spec.annotations.as_ref()).to_owned()));
            }
            Change::Config(spec) => {
                files.insert((FileKind::Config, name_in(spec.annotations.as_ref()).to_owned()));
            }
            Change::Service(spec) => {
                edit_file_references(spec, |kind, name, _| {
                    external_files.insert((kind, name.clone()));
                });

                // A placeholder lacks the subnet, so static addresses cannot be checked.
                let attachments = spec.task.iter_mut().flat_map(|task| &mut task.networks);
                for network in attachments.filter(|network| !networks.contains(&network.target)) {
                    network.addresses.clear();
                    network.driver_attachment_opts.remove(types::static_address::PREFERRED_OPTION);
                    external_networks.insert(network.target.clone());
                }
            }
            _ => {}
        }
    }

    let file = |(kind, name): &(FileKind, String)| File::placeholder(*kind, name).change();
    let network = |name| {
        let annotations = Some(Annotations { name, ..Annotations::default() });
        Change::Network(NetworkSpec { annotations, ..NetworkSpec::default() })
    };
    let placeholders = external_files
        .difference(&files)
        .map(file)
        .chain(external_networks.into_iter().map(network));

    // Before the stack's own networks, a placeholder could get a subnet that one of them requests.
    let first_service = changes.iter().take_while(|c| !matches!(c, Change::Service(_))).count();
    changes.splice(first_service..first_service, placeholders);
}

impl Cluster for NoCluster {
    fn check(&self, mut changes: Vec<Change>) -> Result<CheckChangesResponse> {
        let refused = |error: control::ControlError| Error::Refused(error.to_string());
        let mut checker = Checker::offline(self.now).map_err(refused)?;

        add_placeholders(&mut changes);
        for change in changes {
            checker.check(ProposedChange { change: Some(change) }).map_err(refused)?;
        }
        Ok(checker.finish())
    }

    fn external_network(&self, name: &str) -> Result<Option<Network>> {
        Ok(Some(Network { id: name.to_owned(), ..Network::default() }))
    }

    fn external_file(&self, _: FileKind, _: &str) -> Result<String> {
        Ok(PLACEHOLDER_ID.to_owned())
    }

    fn feature_level(&self) -> Result<u32> {
        Ok(types::level::NEWEST)
    }

    fn images(&self, _: &Request, lookups: &[Lookup]) -> Result<Vec<Pinned>> {
        Ok(lookups.iter().map(|lookup| Pinned::as_named(&lookup.image)).collect())
    }

    fn services(&self, _: &str) -> Result<Vec<Service>> {
        Ok(Vec::new())
    }

    fn service(&self, _: &str) -> Result<Option<Service>> {
        Ok(None)
    }

    fn tasks(&self, _: &Service, _: Detail) -> Result<Vec<Task>> {
        Ok(Vec::new())
    }

    fn progress(&self, _: &Service) -> Option<ServiceProgress> {
        None
    }

    fn releases(&self, _: &str) -> Result<ListReleasesResponse> {
        Ok(ListReleasesResponse::default())
    }

    fn network(&self, _: &str) -> Result<Option<Network>> {
        Ok(None)
    }

    fn files(&self, _: FileKind, _: &str) -> Result<Vec<StoredFile>> {
        Ok(Vec::new())
    }

    fn has_value(&self, _: &str, _: &File) -> Result<bool> {
        Ok(false)
    }

    fn nodes(&self) -> Result<Vec<Node>> {
        Ok(Vec::new())
    }

    fn pulled(&self, _: &str) -> Result<BTreeSet<String>> {
        Ok(BTreeSet::new())
    }

    fn is_in_registry(&self, _: &str, _: bool) -> bool {
        false
    }

    fn volumes(&self) -> Result<Volumes> {
        Ok(Volumes::default())
    }

    fn anonymous_mounts(&self, _: &Task) -> Option<Vec<AnonymousMount>> {
        None
    }

    fn volume_device(&self, _: &str, _: &VolumeLocation) -> Option<String> {
        None
    }

    fn probe(&self, _: &[Node], _: &[&str]) -> Probes {
        Probes::new()
    }

    fn compose_nodes(&self, _: &str) -> Vec<String> {
        Vec::new()
    }

    fn default_target(&self) -> Option<String> {
        None
    }

    fn target_volumes(&self, _: &str) -> Search<TargetVolumes> {
        Search::Found(TargetVolumes::default())
    }

    fn backups(&self, volumes: &[NewVolume]) -> Vec<Search<OperationStatus>> {
        vec![Search::Found(OperationStatus::default()); volumes.len()]
    }

    fn source_change(&self, _: &str, _: &Seed, _: &[SecretReference]) -> Result<SourceChange> {
        Ok(SourceChange::Unknown)
    }

    fn has_new_edits(&self, _: &Seed) -> Result<bool> {
        Ok(false)
    }

    fn archive(&self, _: &Seed, _: &BTreeSet<String>, _: bool) -> Result<Option<Archive>> {
        Ok(None)
    }
}
