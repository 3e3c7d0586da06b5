//! Finds the volumes that a deploy creates although their target already has a backup.
//!
//! After the loss of a cluster, or of a part of its state, the service would start without its data
//! and look healthy, so that is a harm. If the user has removed the volume, it is only a warning.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use manager_client::client::Client;
use manager_client::error::CliError;
use manager_client::operation::{Patience, list_snapshots};
use manager_client::out;
use manager_client::target_volumes::{self, Contents};
use tokio::time::timeout;
use types::backup::label::TARGET;
use types::claim::is_volume_name;
use types::generation::is_same_claim;
use types::image_volume;
use types::message::NO_REPOSITORY;
use wire::swarm::v1::{BackupSnapshot, ListTargetsRequest, OperationStatus};

use crate::plan::{Plan, container};
use crate::volumes::Volumes;

/// How long one search may hold up a deploy.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of concurrent searches.
const SEARCHES_MAX: usize = 4;

/// A volume that no node has yet, and the target of its backups.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NewVolume {
    name: String,
    target: String,
}

impl Plan {
    /// Returns the volumes with backups that the deploy would create.
    pub(crate) async fn find_new_data(&self, client: &Client) -> Vec<NewVolume> {
        let mut volumes = self.mounts_with_backups(self.default_target(client).await.as_deref());
        volumes.extend(self.image_volumes_on_target(client).await);
        if volumes.is_empty() {
            return Vec::new();
        }

        let existing = match Volumes::list(client).await {
            Ok(existing) => existing,
            // A dry run then checks the files alone.
            Err(error) if error.is(rpc::Refusal::NoManager) => return Vec::new(),
            Err(error) => {
                warn_of_failed_search("new volumes", &error.to_string());
                return Vec::new();
            }
        };

        let is_new = |volume: &NewVolume| {
            existing.copies(&volume.name).is_empty()
                && self.host_paths.iter().all(|found| found.volume != volume.name)
        };
        volumes.into_iter().filter(is_new).collect()
    }

    /// Returns the target of the volumes that name none. A deployer may not ask for it.
    async fn default_target(&self, client: &Client) -> Option<String> {
        if !self.stack.has_places() {
            return None;
        }

        let listed = client.backups().list_targets(ListTargetsRequest {}).await.ok()?;
        let mut targets = listed.into_inner().targets.into_iter();
        targets.find(|target| target.default_since_ns > 0).map(|target| target.name)
    }

    fn mounts_with_backups(&self, default_target: Option<&str>) -> BTreeSet<NewVolume> {
        let containers = self.stack.services.iter().filter_map(|service| container(&service.spec));
        let mounts = containers.flat_map(|container| &container.mounts);

        let with_backups = mounts.filter_map(|mount| {
            let target = match mount.volume_options.as_ref()?.labels.get(TARGET) {
                Some(named) => named.trim(),
                None if mount.readonly => return None,
                None => default_target?,
            };
            // A name with a template stands for several volumes.
            let is_searchable = !target.is_empty() && is_volume_name(&mount.source);
            is_searchable
                .then(|| NewVolume { name: mount.source.clone(), target: target.to_owned() })
        });
        with_backups.collect()
    }

    /// Returns the image volumes of new services that the project's target has. No file names them,
    /// so only a list of the target finds them, which a deployer may not ask for.
    async fn image_volumes_on_target(&self, client: &Client) -> Vec<NewVolume> {
        let names = self.stack.services.iter().map(|service| service.name.as_str());
        let new_services: Vec<_> =
            names.filter(|name| !self.services.contains_key(*name)).collect();

        let label = self.stack.backup_label().unwrap_or_default();
        let target = label.lines().find_map(|line| line.strip_prefix(TARGET)?.strip_prefix('='));
        let target = target.unwrap_or_default();
        if target.is_empty() || new_services.is_empty() {
            return Vec::new();
        }

        let listed =
            timeout(SEARCH_TIMEOUT, target_volumes::list(client, target, Patience::Full)).await;
        let contents = match listed.unwrap_or_else(|_| Err(no_answer(target))) {
            Ok(contents) => contents,
            Err(error) if error.is_forbidden() || error.is_not_found() => return Vec::new(),
            Err(error) => Contents { gap: Some(error.to_string()), ..Contents::default() },
        };
        if let Some(gap) = &contents.gap {
            warn_of_failed_search("the images of the new services declare volumes that", gap);
        }

        let is_of_new_service = |name: &String| {
            image_volume::parse(name).is_some_and(|name| new_services.contains(&name.service))
        };
        let names = contents.volumes.into_iter().map(|volume| volume.name);
        let new = names.filter(is_of_new_service);
        new.map(|name| NewVolume { name, target: target.to_owned() }).collect()
    }
}

fn no_answer(target: &str) -> CliError {
    CliError::Failed(format!("target {target} does not answer"))
}

fn warn_of_failed_search(subject: &str, why: &str) {
    out::note_with_hints(&format!(
        "warning: cannot tell whether {subject} have earlier backups: {why}"
    ));
}

/// The result of a search for earlier backups.
pub(crate) struct Found {
    /// A sentence for each volume whose data the cluster does not know.
    pub(crate) harms: Vec<String>,
    /// The volumes that the user may not ask about: a deployer owns one only once it is deployed.
    pub(crate) denied: Vec<NewVolume>,
}

/// Looks for backups with other data, and warns of those that do no harm.
pub(crate) async fn search(client: &Client, volumes: Vec<NewVolume>) -> Found {
    let searches = volumes.into_iter().map(|volume| async move {
        let listing =
            Box::pin(list_snapshots(client, &volume.target, &volume.name, Patience::Full));
        let listed = timeout(SEARCH_TIMEOUT, listing).await;
        let listed = listed.unwrap_or_else(|_| Err(no_answer(&volume.target)));
        (volume, listed)
    });
    let results: Vec<_> =
        futures_util::stream::iter(searches).buffered(SEARCHES_MAX).collect().await;

    let mut harms = Vec::new();
    let mut denied = Vec::new();
    for (volume, listed) in results {
        match listed {
            Ok(listed) => match newest_with_other_data(&listed) {
                Some(snapshot) if is_forgotten(&listed, snapshot) => {
                    harms.push(describe(&volume, snapshot));
                }
                Some(snapshot) => out::note(&format!("warning: {}", describe(&volume, snapshot))),
                None => {}
            },
            Err(CliError::Call { code: tonic::Code::PermissionDenied, .. }) => denied.push(volume),
            Err(error) if error.is_not_found() => denied.push(volume),
            Err(error) if error.to_string().contains(NO_REPOSITORY) => {}
            Err(error) => out::note_with_hints(&format!(
                "warning: cannot tell whether the new volume {} has earlier backups: {error}",
                volume.name
            )),
        }
    }
    Found { harms, denied }
}

/// Whether the cluster state has never known the data of a backup, so that no user can have removed
/// its volume.
fn is_forgotten(listed: &OperationStatus, snapshot: &BackupSnapshot) -> bool {
    listed.origin.is_empty() && snapshot.time_ns < listed.known_since_ns
}

fn newest_with_other_data(listed: &OperationStatus) -> Option<&BackupSnapshot> {
    listed.outcome.as_ref()?.snapshots.iter().rfind(|snapshot| {
        let has_data = snapshot.bytes > 0 || !snapshot.inner_volumes.is_empty();
        let is_own = !listed.origin.is_empty() && is_same_claim(&snapshot.origin, &listed.origin);
        has_data && !is_own
    })
}

/// The command names the snapshot, because the new volume's own backups soon become the newest.
fn describe(volume: &NewVolume, snapshot: &BackupSnapshot) -> String {
    let NewVolume { name, target } = volume;
    let id = &snapshot.id;
    let age = out::human::ago(types::Timestamp(snapshot.time_ns), out::human::now()).to_lowercase();
    let dump = if snapshot.dump { " with --as NAME, and load its dump" } else { "" };
    format!(
        "volume {name} is created without the data that target {target} has under its name, from \
         {age}; to get that data back, run `swarmctl volume restore {name} --target {target} \
         --snapshot {id:.8}`{dump}"
    )
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::OperationOutcome;

    use super::*;

    /// Takes the origins and sizes of snapshots, whose IDs are their positions.
    fn suggested(own: &str, all: &[(&str, u64)]) -> Option<String> {
        let snapshot = |(index, (origin, bytes)): (usize, &(&str, u64))| BackupSnapshot {
            id: index.to_string(),
            origin: (*origin).to_owned(),
            bytes: *bytes,
            ..<_>::default()
        };
        let snapshots = all.iter().enumerate().map(snapshot).collect();
        let listed = OperationStatus {
            origin: own.to_owned(),
            outcome: Some(OperationOutcome { snapshots, ..<_>::default() }),
            ..<_>::default()
        };
        newest_with_other_data(&listed).map(|snapshot| snapshot.id.clone())
    }

    #[test]
    fn a_backup_is_no_harm_if_the_cluster_has_known_its_volume() {
        let is_harm = |origin: &str, time_ns| {
            let origin = origin.to_owned();
            let listed = OperationStatus { origin, known_since_ns: 5, ..<_>::default() };
            is_forgotten(&listed, &BackupSnapshot { time_ns, ..<_>::default() })
        };

        assert_eq!([is_harm("", 4), is_harm("", 6), is_harm("claim", 4)], [true, false, false]);
    }

    #[test]
    fn neither_an_empty_snapshot_nor_one_of_the_new_volume_is_suggested() {
        assert_eq!(suggested("", &[("old", 9), ("", 9), ("later", 0)]).as_deref(), Some("1"));
        assert_eq!(suggested("new", &[("old", 9), ("new", 9)]).as_deref(), Some("0"));
        assert_eq!(suggested("new", &[("new.7", 9)]), None);
    }
}
