//! Extends a restore to the image volumes inside its volume.
//!
//! Each volume has its own repository. Snapshots that were captured in one pause have the same
//! time, and only those are restored together.

use types::backup::Snapshot;
use types::message::NO_REPOSITORY;
use types::{Refusal, Timestamp, snapshot_choice};
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{BackupSnapshot, OperationStatus, StartOperationRequest};

use super::inner::{self, InnerVolume};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::volume::operation::perform;

/// The content of one repository.
#[derive(Default)]
struct Listing {
    target: String,
    /// The origin of the data that the volume has now.
    origin: String,
    snapshots: Vec<Snapshot>,
}

/// Adds the inner volumes and their snapshots to the request. Returns a warning for each volume
/// with files that keeps its current data.
pub(super) async fn add_inner_volumes(
    client: &Client,
    request: &mut StartOperationRequest,
) -> Result<Vec<String>> {
    let found = inner::of_copy(client, &request.volume, request.slot).await?;
    let (candidates, mut left): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|inner| inner.is_on_same_node && request.new_name.is_empty());

    if !candidates.is_empty() {
        let outer = list(client, &request.volume, request.slot, &request.target).await?;
        let chosen = snapshot_choice::choose(outer.snapshots, &request.snapshot, &outer.origin)
            .map_err(|why| refused(&request.volume, &why))?;

        for volume in candidates {
            let listing = match list(client, &volume.name, 0, &outer.target).await {
                Err(error) if error.to_string().contains(NO_REPOSITORY) => Listing::default(),
                listed => listed?,
            };
            let counterpart = listing
                .counterpart(&chosen, &request.snapshot)
                .map_err(|why| refused(&volume.name, &why))?;
            if let Some(id) = counterpart {
                request.other_volumes.push(volume.name);
                request.other_snapshots.push(id);
            } else {
                left.push(volume);
            }
        }

        // A backup that ends meanwhile must not change the choice.
        (request.snapshot, request.target) = (chosen.id, outer.target);
    }

    Ok(left.iter().filter(|volume| volume.details.holds_files).map(warning).collect())
}

fn warning(volume: &InnerVolume) -> String {
    format!(
        "{}; that volume keeps its current data\nhint: restore it by its own name",
        volume.missing_from_backup()
    )
}

fn refused(volume: &str, why: &Refusal) -> CliError {
    CliError::Failed(format!("cannot restore volume {volume}: {why}"))
}

async fn list(client: &Client, volume: &str, slot: u64, target: &str) -> Result<Listing> {
    let request = StartOperationRequest {
        volume: volume.to_owned(),
        slot,
        target: target.to_owned(),
        kind: Kind::List.into(),
        ..<_>::default()
    };
    let attempt = format!("list the snapshots of volume {volume}");
    let OperationStatus { target, origin, outcome, .. } =
        Box::pin(perform(client, &attempt, request)).await?;

    let convert = |snapshot: BackupSnapshot| Snapshot {
        id: snapshot.id,
        time: Timestamp(snapshot.time_ns),
        bytes: snapshot.bytes,
        host: snapshot.host,
        is_dump: snapshot.dump,
        is_scheduled: snapshot.scheduled,
        origin: snapshot.origin,
    };
    let snapshots = outcome.unwrap_or_default().snapshots.into_iter().map(convert).collect();
    Ok(Listing { target, origin, snapshots })
}

impl Listing {
    /// Returns the ID of the snapshot that was captured with `outer`. `prefix` is the user's choice
    /// of that one, if any.
    fn counterpart(
        self,
        outer: &Snapshot,
        prefix: &str,
    ) -> std::result::Result<Option<String>, Refusal> {
        let found = self.snapshots.iter().rfind(|snapshot| snapshot.time == outer.time);
        let id = found.map(|snapshot| snapshot.id.clone());

        // The outer volume is often empty, so only this repository shows that the newest snapshot
        // is of a copy that has started without the data.
        if id.is_some() && prefix.is_empty() {
            snapshot_choice::choose(self.snapshots, "", &self.origin).map_err(|why| {
                Refusal::new(why.cause, "select a snapshot of the outer volume with --snapshot")
            })?;
        }
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> Snapshot {
        Snapshot { id: secs.to_string(), time: Timestamp::from_secs(secs), ..Snapshot::default() }
    }

    /// One snapshot with data for each origin, at the seconds 1, 2 and so on.
    fn listing(origins: &[&str]) -> Listing {
        let one = |(origin, secs): (&&str, u64)| Snapshot {
            origin: (*origin).to_owned(),
            bytes: 9,
            ..at(secs)
        };
        let snapshots = origins.iter().zip(1..).map(one).collect();
        Listing { origin: "new".to_owned(), snapshots, ..Listing::default() }
    }

    #[test]
    fn only_the_snapshot_of_the_same_run_is_restored() {
        assert_eq!(listing(&["new", "new"]).counterpart(&at(1), ""), Ok(Some("1".to_owned())));
        assert_eq!(listing(&["new", "new"]).counterpart(&at(3), ""), Ok(None));
        assert_eq!(listing(&[]).counterpart(&at(1), ""), Ok(None));
    }

    #[test]
    fn a_copy_that_may_have_started_empty_is_restored_only_by_choice() {
        assert!(listing(&["old", "new"]).counterpart(&at(2), "").is_err());
        assert_eq!(listing(&["old", "new"]).counterpart(&at(2), "2"), Ok(Some("2".to_owned())));
    }
}
