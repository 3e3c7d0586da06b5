//! Looks in the targets for backups of which the cluster has no record. A cluster state that was
//! itself restored knows nothing about the backups that were taken after it.

use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{RecoveryPlan, StartOperationRequest, VolumeBackup};

use crate::client::Client;
use crate::error::Result;
use crate::out;
use crate::volume::operation::perform;

/// Part of the error for a repository that does not exist.
const NO_REPOSITORY: &str = "holds no backup of volume";

/// The newest backup in each target of each volume that the plan shows without one.
pub(super) async fn unrecorded_backups(client: &Client, plan: &RecoveryPlan) -> Vec<VolumeBackup> {
    let volumes = plan.groups.iter().flat_map(|group| &group.volumes);
    let volumes = volumes.filter_map(|one| one.volume.as_ref().filter(|v| v.backup.is_none()));
    let copies = volumes.flat_map(|v| v.slots.iter().map(|slot| (v.name.as_str(), *slot)));
    let copies: Vec<_> = copies.collect();
    let mut found = Vec::new();
    for target in &plan.targets {
        for (volume, slot) in &copies {
            match newest(client, target, volume, *slot).await {
                Ok(backup) => found.extend(backup),
                Err(error) if error.to_string().contains(NO_REPOSITORY) => {}
                Err(error) => {
                    // A target that is unreachable would delay the recovery for each volume.
                    out::note_with_hints(&format!("warning: {error}"));
                    out::note(&format!("warning: target {target} may hold more backups"));
                    break;
                }
            }
        }
    }
    found
}

async fn newest(
    client: &Client,
    target: &str,
    volume: &str,
    slot: u64,
) -> Result<Option<VolumeBackup>> {
    let request = StartOperationRequest {
        kind: Kind::List.into(),
        volume: volume.to_owned(),
        target: target.to_owned(),
        slot,
        ..<_>::default()
    };
    let attempt = format!("look for a backup of volume {volume} in target {target}");
    let listed = perform(client, &attempt, request).await?;
    let newest = listed.outcome.unwrap_or_default().snapshots.pop();
    Ok(newest.map(|snapshot| VolumeBackup {
        volume: volume.to_owned(),
        slot,
        target: target.to_owned(),
        time_ns: snapshot.time_ns,
        dump: snapshot.dump,
        snapshot: snapshot.id,
    }))
}
