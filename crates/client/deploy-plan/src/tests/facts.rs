//! Answers the planner from the cluster state, and from the facts that a script has stated.
//!
//! | Fact | Value |
//! |---|---|
//! | `registry IMAGE` | a digit of its digest, and perhaps an architecture |
//! | `login` | the user's registry login |
//! | `pulled` | services |
//! | `level` | the feature level |
//! | `settings` | `none`, if the releases have stored none |
//! | `volume NAME` | see [`stated_volume`] |
//! | `anonymous SERVICE` | the paths of its anonymous volumes, or `unknown` |
//! | `device VOLUME` | the host path that it binds |
//! | `path NODE PATH` | what the node has there; the node `here` is this machine |
//! | `compose` | the nodes on which Docker Compose runs the project |
//! | `default-target` | its name |
//! | `target NAME` | its volumes, `denied` or `failed` |
//! | `backups VOLUME` | `forgotten`, `known`, `denied` or `failed` |
//! | `source PATH` | `edited`, `left-out`, `emptied` or `unknown` |
//! | `archive` | `other-owner`, or a warning |

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use compose::{FileKind, Obstacle, STACK_LABEL, Seed, SeedSize};
use control::service::check::Checker;
use control::service::progress::Progress;
use docker_cli::spec::image::Pinned;
use test_state::node_id;
use types::host_path::probe::Content;
use types::{Node, ServiceId, Timestamp};
use wire::api::list_services_request::Filters;
use wire::api::{Network, Platform, SecretReference, Service, Task};
use wire::swarm::v1::proposed_change::Change;
use wire::swarm::v1::volume_location::Status;
use wire::swarm::v1::{self as pb, LocalVolume, OperationStatus, VolumeLocation};

use super::world::World;
use crate::spec::container;
use crate::{
    AnonymousMount, Archive, Cluster, Detail, Error, File, Lookup, Machine, NewVolume, Probes,
    Request, Result, Search, SourceChange, StoredFile, TargetVolumes, Volumes,
};

impl World {
    pub(super) fn fact(&self, key: &str) -> Option<&str> {
        self.facts.get(key).map(String::as_str)
    }

    pub(super) fn words(&self, key: &str) -> Vec<String> {
        self.fact(key).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
    }

    fn image(&self, lookup: &Lookup) -> Result<Pinned> {
        let image = &lookup.image;
        let known = self.words(&format!("registry {image}"));
        match known.split_first() {
            Some((digit, architectures)) if lookup.resolves => {
                let platform =
                    |name: &String| Platform { os: "linux".into(), architecture: name.clone() };
                let reference = format!("{image}@sha256:{}", digit.repeat(64));
                Ok(Pinned::new(reference, architectures.iter().map(platform).collect()))
            }
            None if lookup.must_pull => Err(Error::Refused(format!("cannot pull {image}"))),
            _ => Ok(Pinned::as_named(image)),
        }
    }

    fn ticket_name(&self, seed: &Seed) -> io::Result<String> {
        let content = seed.pack(Vec::new(), false)?;
        let mut archives = self.archives.borrow_mut();
        let position =
            archives.iter().position(|known| *known == content).unwrap_or(archives.len());
        if position == archives.len() {
            archives.push(content);
        }
        Ok(format!("{}-t{position}", seed.volume))
    }
}

/// Builds a volume with a copy on `n1`, from words such as `status=PINNED`.
fn stated_volume(name: &str, words: &str) -> LocalVolume {
    let mut volume = LocalVolume { name: name.to_owned(), ..LocalVolume::default() };
    let mut copy = VolumeLocation {
        node_id: node_id(1).to_string(),
        hostname: "n1".to_owned(),
        node_is_up: true,
        ..VolumeLocation::default()
    };

    for word in words.split_whitespace() {
        match word.split_once('=').unwrap_or((word, "")) {
            ("status", status) => copy.set_status(Status::from_str_name(status).unwrap()),
            ("node", number) => copy.node_id = node_id(number.parse().unwrap()).to_string(),
            ("claimed", _) => copy.slots.push(1),
            ("down", _) => copy.node_is_up = false,
            ("planned", _) => copy.is_planned = true,
            ("user", service) => volume.services.push(service.to_owned()),
            ("writer", writer) => {
                let (service, image) = writer.split_once(',').unwrap();
                volume.former_writers.push(pb::FormerWriter {
                    stack: service.split('_').next().unwrap().to_owned(),
                    service: service.to_owned(),
                    image: image.to_owned(),
                    ..pb::FormerWriter::default()
                });
            }
            ("replicated", _) => {
                let mut member =
                    pb::MirrorMember { volume: name.to_owned(), grows: true, ..Default::default() };
                member.set_stage(pb::MemberStage::Active);
                volume.mirror =
                    Some(pb::MirrorStatus { volumes: vec![member], ..Default::default() });
            }
            ("image-path", path) => {
                let path = path.to_owned();
                volume.image_volume =
                    Some(pb::ImageVolume { path, holds_files: true, ..Default::default() });
            }
            _ => panic!("a volume has no {word}"),
        }
    }

    volume.locations.push(copy);
    volume
}

impl Cluster for World {
    fn services(&self, stack: &str) -> Result<Vec<Service>> {
        let labels = [(STACK_LABEL.to_owned(), stack.to_owned())].into();
        let mut services =
            control::service::list(self.state(), &Filters { labels, ..Filters::default() });
        services.retain(|service| {
            let container = service.spec.as_ref().and_then(container).unwrap();
            !container.labels.contains_key(types::one_off::LABEL)
        });
        Ok(services)
    }

    fn service(&self, name: &str) -> Result<Option<Service>> {
        Ok(self.cluster.service(name).ok().map(|service| control::service::to_api(service)))
    }

    fn tasks(&self, service: &Service, _: Detail) -> Result<Vec<Task>> {
        let id: ServiceId = service.id.parse().unwrap();
        let mut tasks: Vec<_> =
            self.state().tasks().of_service(id).map(|task| Task::from(&**task)).collect();
        tasks.sort_by_key(|task| task.slot);
        Ok(tasks)
    }

    fn progress(&self, service: &Service) -> Option<pb::ServiceProgress> {
        let state = Arc::new(self.state().clone());
        Some(Progress::new(service.id.parse().unwrap()).message(&state, 1))
    }

    fn releases(&self, stack: &str) -> Result<pb::ListReleasesResponse> {
        let state = self.state();
        let has_settings = self.fact("settings").is_none();
        Ok(pb::ListReleasesResponse {
            releases: releases::list(state, stack),
            settings_checksum: Some(releases::settings_checksum(state, stack)),
            all_have_settings: has_settings && releases::all_have_settings(state, stack),
        })
    }

    fn network(&self, name: &str) -> Result<Option<Network>> {
        Ok(self.state().networks().by_name(name).next().map(|network| Network::from(&**network)))
    }

    fn external_network(&self, name: &str) -> Result<Option<Network>> {
        self.network(name)
    }

    fn external_file(&self, kind: FileKind, name: &str) -> Result<String> {
        let missing = || Error::Refused(format!("no such {}: {name}", kind.name()));
        self.file_id(kind, name).cloned().ok_or_else(missing)
    }

    fn files(&self, kind: FileKind, prefix: &str) -> Result<Vec<StoredFile>> {
        let all = self.files.iter();
        let found = all.filter(|(_, file)| file.kind == kind && file.name.starts_with(prefix));
        let stored = |(id, file): (&String, &File)| StoredFile {
            id: id.clone(),
            name: file.name.clone(),
            labels: file.labels.clone(),
        };
        Ok(found.map(stored).collect())
    }

    fn has_value(&self, id: &str, file: &File) -> Result<bool> {
        let stored = &self.files[id];
        Ok(stored.name == file.name && stored.data == file.data)
    }

    fn nodes(&self) -> Result<Vec<Node>> {
        Ok(self.state().nodes().iter().map(|node| Node::clone(node)).collect())
    }

    fn feature_level(&self) -> Result<u32> {
        Ok(self.fact("level").map_or(types::level::NEWEST, |level| level.parse().unwrap()))
    }

    fn check(&self, changes: Vec<Change>) -> Result<pb::CheckChangesResponse> {
        let mut checker = Checker::new(self.state(), self.cluster.now);
        for change in changes {
            checker.check(pb::ProposedChange { change: Some(change) }).unwrap();
        }
        Ok(checker.finish())
    }

    fn pulled(&self, _: &str) -> Result<BTreeSet<String>> {
        Ok(self.words("pulled").into_iter().collect())
    }

    fn images(&self, _: &Request, lookups: &[Lookup]) -> Result<Vec<Pinned>> {
        lookups.iter().map(|lookup| self.image(lookup)).collect()
    }

    fn is_in_registry(&self, reference: &str, _: bool) -> bool {
        self.fact(&format!("registry {reference}")).is_some()
    }

    fn volumes(&self) -> Result<Volumes> {
        let mut volumes =
            control::volume::list(self.state(), &pb::ListLocalVolumesRequest::default());
        for (key, words) in &self.facts {
            if let Some(name) = key.strip_prefix("volume ") {
                volumes.retain(|volume| volume.name != name);
                volumes.push(stated_volume(name, words));
            }
        }
        Ok(Volumes(volumes))
    }

    fn anonymous_mounts(&self, task: &Task) -> Option<Vec<AnonymousMount>> {
        let id: ServiceId = task.service_id.parse().unwrap();
        let service = &self.state().services().get(id)?.spec.annotations.name;
        let paths = self.words(&format!("anonymous {service}"));

        let mount = |target| AnonymousMount { name: format!("anonymous-{}", task.slot), target };
        (paths != ["unknown"]).then(|| paths.into_iter().map(mount).collect())
    }

    fn volume_device(&self, volume: &str, _: &VolumeLocation) -> Option<String> {
        self.fact(&format!("device {volume}")).map(str::to_owned)
    }

    fn probe(&self, nodes: &[Node], paths: &[&str]) -> Probes {
        let of_node = |node: &Node| {
            let contents = paths.iter().filter_map(|path| {
                let stated = self.fact(&format!("path {} {path}", node.hostname()));
                Some((
                    (*path).to_owned(),
                    stated.map_or(Some(Content::Missing), Content::from_name)?,
                ))
            });
            (node.id, contents.collect())
        };
        nodes.iter().map(of_node).collect()
    }

    fn compose_nodes(&self, _: &str) -> Vec<String> {
        self.words("compose")
    }

    fn default_target(&self) -> Option<String> {
        self.fact("default-target").map(str::to_owned)
    }

    fn target_volumes(&self, target: &str) -> Search<TargetVolumes> {
        let key = format!("target {target}");
        match self.fact(&key) {
            Some("denied") => Search::Denied,
            Some("failed") => Search::Failed("no answer".to_owned()),
            _ => Search::Found(TargetVolumes { names: self.words(&key), gap: None }),
        }
    }

    fn backups(&self, volumes: &[NewVolume]) -> Vec<Search<OperationStatus>> {
        let day_ago = self.cluster.now.0 - 86_400_000_000_000;
        let with_backup = |known_since_ns| {
            let snapshot = pb::BackupSnapshot {
                id: "0123456789".to_owned(),
                time_ns: day_ago,
                bytes: 1,
                ..pb::BackupSnapshot::default()
            };
            let outcome = pb::OperationOutcome { snapshots: vec![snapshot], ..Default::default() };
            Search::Found(OperationStatus {
                outcome: Some(outcome),
                known_since_ns,
                ..Default::default()
            })
        };

        let answer = |volume: &NewVolume| match self.fact(&format!("backups {}", volume.name)) {
            Some("forgotten") => with_backup(day_ago + 1),
            Some("known") => with_backup(day_ago),
            Some("denied") => Search::Denied,
            Some(_) => Search::Failed("no answer".to_owned()),
            None => Search::Found(OperationStatus::default()),
        };
        volumes.iter().map(answer).collect()
    }

    fn source_change(&self, _: &str, seed: &Seed, _: &[SecretReference]) -> Result<SourceChange> {
        Ok(match self.fact(&format!("source {}", seed.shown)) {
            Some("edited" | "left-out") => SourceChange::Edited,
            Some("emptied") => SourceChange::Emptied,
            Some(_) => SourceChange::Unknown,
            None => SourceChange::None,
        })
    }

    fn has_new_edits(&self, seed: &Seed) -> Result<bool> {
        Ok(self.fact(&format!("source {}", seed.shown)) != Some("left-out"))
    }

    fn archive(
        &self,
        seed: &Seed,
        deployed: &BTreeSet<String>,
        keeps_owners: bool,
    ) -> Result<Option<Archive>> {
        let name = self.ticket_name(seed).unwrap();
        let has_other_owner = self.fact("archive") == Some("other-owner");
        if has_other_owner && !(keeps_owners && deployed.contains(&name)) {
            self.archives.borrow_mut().iter_mut().for_each(Vec::clear);
            return Ok(None);
        }

        let warning = if has_other_owner { None } else { self.fact("archive").map(str::to_owned) };
        let id = self.file_id(FileKind::Secret, &name).cloned();
        Ok(id.map(|id| Archive { id, name, has_other_owner, warning }))
    }
}

impl Machine for World {
    fn now(&self) -> Timestamp {
        self.cluster.now
    }

    fn login(&self, _: &str) -> Result<Option<String>> {
        Ok(self.fact("login").map(str::to_owned))
    }

    fn has_data(&self, path: &str) -> bool {
        self.fact(&format!("path here {path}")).is_some()
    }

    fn is_directory(&self, seed: &Seed) -> bool {
        seed.directory().is_some()
    }

    fn size(&self, seed: &Seed) -> io::Result<SeedSize> {
        seed.size()
    }

    fn warnings(&self, seed: &Seed) -> Vec<String> {
        seed.warnings()
    }

    fn obstacles(&self, seed: &Seed) -> io::Result<Vec<Obstacle>> {
        seed.obstacles()
    }

    fn parts(&self, seed: &Seed, stack: &str) -> io::Result<Vec<compose::File>> {
        seed.parts(stack)
    }

    fn new_ticket(&self, seed: &Seed) -> io::Result<String> {
        self.ticket_name(seed)
    }
}
