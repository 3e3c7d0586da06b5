//! The volumes of which a backup target has a repository, whether or not the cluster knows them.

use types::backup::volume_of_repository;
use wire::swarm::v1::LocalVolume;

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::inner_volumes::list_volumes;
use crate::operation::{Patience, list_snapshots};

/// One copy of a volume on a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TargetVolume {
    /// The name of the volume.
    pub name: String,
    /// The slot of the copy.
    pub slot: u64,
    /// Whether the cluster has a claim for this copy.
    pub is_known: bool,
}

/// What a target holds.
#[derive(Debug, Default)]
pub struct Contents {
    /// The volumes, by name.
    pub volumes: Vec<TargetVolume>,
    /// Why the list is incomplete, if it is.
    pub gap: Option<String>,
    /// Whether another cluster has backed up its state there, and so perhaps its volumes too.
    pub is_shared: bool,
}

/// Searches a target. Only an admin may.
///
/// # Errors
/// Fails if the target cannot be read, or the managers cannot list its repositories.
pub async fn list(client: &Client, target: &str, patience: Patience) -> Result<Contents> {
    let listed = list_snapshots(client, target, "", patience).await?;
    let outcome = listed.outcome.unwrap_or_default();
    if outcome.repositories.is_empty() {
        let why = &outcome.message;
        return Err(CliError::Failed(format!("cannot list the volumes of target {target}: {why}")));
    }

    let cluster = crate::resolve::current_cluster(client).await?.id;
    let is_foreign = |origin: &str| !origin.is_empty() && origin != cluster;
    Ok(Contents {
        volumes: describe(&outcome.repositories, &list_volumes(client).await?),
        is_shared: outcome.snapshots.iter().any(|snapshot| is_foreign(&snapshot.origin)),
        gap: Some(outcome.message).filter(|message| !message.is_empty()),
    })
}

fn describe(repositories: &[String], known: &[LocalVolume]) -> Vec<TargetVolume> {
    let copies = repositories.iter().filter_map(|path| volume_of_repository(path));
    let described = copies.map(|(name, slot)| {
        let namesakes = known.iter().filter(|volume| volume.name == name);
        let mut locations = namesakes.flat_map(|volume| &volume.locations);
        let is_known = locations.any(|location| location.slots.contains(&slot));
        TargetVolume { name: name.to_owned(), slot, is_known }
    });
    described.collect()
}

#[cfg(test)]
mod tests {
    use wire::swarm::v1::VolumeLocation;

    use super::*;

    #[test]
    fn a_copy_is_known_only_if_its_own_slot_is_claimed() {
        let claimed = VolumeLocation { slots: vec![1], ..<_>::default() };
        let known = LocalVolume { name: "db".into(), locations: vec![claimed], ..<_>::default() };
        let paths = ["cluster", "volumes/db", "volumes/db@2", "volumes/new"].map(str::to_owned);

        let found = describe(&paths, &[known]);
        let found: Vec<_> = found.iter().map(|one| (&*one.name, one.slot, one.is_known)).collect();
        assert_eq!(found, [("db", 1, true), ("db", 2, false), ("new", 1, false)]);
    }
}
