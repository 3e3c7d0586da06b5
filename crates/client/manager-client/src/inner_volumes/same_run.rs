//! Extends a restore to the image volumes inside its volume.
//!
//! Each volume has its own repository. Snapshots that were captured in one pause have the same
//! time, and only those are restored together. The leader knows the inner volumes only while their
//! service and their claims exist, so the snapshot of the outer volume names them too.

use types::backup::Snapshot;
use types::message::NO_REPOSITORY;
use types::operation::OperationOutcome;
use types::{Refusal, image_volume, snapshot_choice};
use wire::swarm::v1::start_operation_request::Kind;
use wire::swarm::v1::{ImageVolume, LocalVolume, OperationStatus, StartOperationRequest};

use super::{InnerVolume, claimed_nodes, inside_copy, list_volumes};
use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::operation::follow;

/// What a restore does not bring back.
#[derive(Debug)]
pub struct Gaps {
    /// The inner volumes with files that are not restored.
    pub left_out: Vec<InnerVolume>,
    /// Why the snapshot, which may name more of them, could not be read.
    pub unread: Option<CliError>,
}

impl Gaps {
    fn of(mut left_out: Vec<InnerVolume>) -> Self {
        left_out.retain(|volume| volume.details.holds_files);
        Self { left_out, unread: None }
    }

    /// Returns a warning with a hint if the snapshot could not be read.
    pub fn doubt(&self) -> Option<&'static str> {
        self.unread.is_some().then_some(
            "warning: cannot tell whether the backup includes volumes of an image\n\
             hint: restore each such volume by its own name",
        )
    }

    /// Returns a warning with a hint for each known gap.
    pub fn warnings(&self) -> Vec<String> {
        self.left_out.iter().map(warning).collect()
    }
}

/// The content of one repository.
#[derive(Default)]
struct Listing {
    target: String,
    /// The origin of the data that the volume has now.
    origin: String,
    snapshots: Vec<Snapshot>,
}

/// Adds the inner volumes and their snapshots to the request.
///
/// # Errors
/// Fails if the snapshots of a known inner volume cannot be listed, or if the user must choose one.
pub async fn add_to_restore(client: &Client, request: &mut StartOperationRequest) -> Result<Gaps> {
    let listed = list_volumes(client).await?;
    let mut found = inside_copy(listed.clone(), &request.volume, request.slot);
    let is_in_place = request.new_name.is_empty();
    let can_join = |inner: &InnerVolume| inner.is_on_same_node && is_in_place;
    let needs_snapshot = found.iter().any(can_join);
    if !needs_snapshot && is_in_use(&listed, &request.volume) {
        return Ok(Gaps::of(found));
    }

    let (chosen, target) = match choose_outer(client, request).await {
        Ok(choice) => choice,
        Err(error) if needs_snapshot => return Err(error),
        // The node of the restore may be able to read a target that the managers cannot.
        Err(error) => return Ok(Gaps { unread: Some(error), ..Gaps::of(found) }),
    };
    let mut forgotten = recorded(&listed, request, &chosen);
    forgotten.retain(|inner| found.iter().all(|known| known.name != inner.name));
    found.extend(forgotten);

    let (candidates, mut left): (Vec<_>, Vec<_>) = found.into_iter().partition(can_join);
    for volume in candidates {
        let listing = match list(client, &volume.name, 0, &target).await {
            Err(error) if error.to_string().contains(NO_REPOSITORY) => Listing::default(),
            listing => listing?,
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

    if !request.other_volumes.is_empty() && request.node_id.is_empty() {
        // An inner volume without a claim has no node of its own.
        request.node_id = node_of_copy(&listed, request).unwrap_or_default().to_owned();
    }
    // A backup that ends meanwhile must not change the choice.
    (request.snapshot, request.target) = (chosen.id, target);
    Ok(Gaps::of(left))
}

/// Whether a task uses the volume, so that its inner volumes have claims.
fn is_in_use(listed: &[LocalVolume], name: &str) -> bool {
    let volumes = listed.iter().filter(|volume| volume.name == name);
    volumes.flat_map(|volume| &volume.locations).any(|at| !at.tasks.is_empty() && !at.is_planned)
}

/// Returns the snapshot that the request selects, and the name of its target.
async fn choose_outer(
    client: &Client,
    request: &StartOperationRequest,
) -> Result<(Snapshot, String)> {
    let outer = list(client, &request.volume, request.slot, &request.target).await?;
    let chosen = snapshot_choice::choose(outer.snapshots, &request.snapshot, &outer.origin)
        .map_err(|why| refused(&request.volume, &why))?;
    Ok((chosen, outer.target))
}

/// Returns the node that has the claim of the copy to restore.
fn node_of_copy<'a>(listed: &'a [LocalVolume], request: &StartOperationRequest) -> Option<&'a str> {
    let volume = listed.iter().find(|volume| volume.name == request.volume)?;
    let is_wanted = |slot: &u64| request.slot == 0 || *slot == request.slot;
    let location = volume.locations.iter().find(|at| at.slots.iter().any(is_wanted))?;
    Some(&location.node_id)
}

/// Returns the volumes that lay inside the outer one when its snapshot was taken.
fn recorded(
    listed: &[LocalVolume],
    request: &StartOperationRequest,
    snapshot: &Snapshot,
) -> Vec<InnerVolume> {
    let node = node_of_copy(listed, request).unwrap_or(&request.node_id);
    let describe = |name: &String| {
        let details = ImageVolume {
            path: image_volume::parse(name)?.target()?,
            outer_volume: request.volume.clone(),
            holds_files: true,
            ..<_>::default()
        };

        let volume = listed.iter().find(|volume| volume.name == *name);
        let nodes = volume.map(claimed_nodes).unwrap_or_default();
        // The leader refuses to abandon a node for a volume that it does not hold.
        let can_be_placed = nodes.is_empty() && request.abandoned_node_id.is_empty();
        let is_on_same_node = can_be_placed || nodes.contains(&node);
        Some(InnerVolume { name: name.clone(), details, is_on_same_node })
    };
    snapshot.inner_volumes.iter().filter_map(describe).collect()
}

fn warning(volume: &InnerVolume) -> String {
    format!(
        "{}; that volume is not restored\nhint: restore it by its own name",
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
    let attempt = format!("list the backups of volume {volume}");
    let started = call(&attempt, client.backups().start(request)).await?;
    let OperationStatus { target, origin, outcome, .. } =
        follow(client, &attempt, started, |_| {}).await?;

    let snapshots = OperationOutcome::from(outcome.unwrap_or_default()).snapshots;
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
                Refusal::new(why.cause, "select a backup of the outer volume with --snapshot")
            })?;
        }
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::volume;
    use super::*;

    fn at(secs: u64) -> Snapshot {
        Snapshot {
            id: secs.to_string(),
            time: types::Timestamp::from_secs(secs),
            ..Snapshot::default()
        }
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
    fn a_volume_that_only_the_snapshot_names_joins_unless_another_node_has_it() {
        let inner = image_volume::name("db", 1, "/data/pg");
        let snapshot = Snapshot { inner_volumes: vec![inner.clone(), "other".into()], ..at(1) };
        let request = StartOperationRequest { volume: "data".into(), ..<_>::default() };
        let joins = |listed: &[LocalVolume]| -> Vec<bool> {
            let found = recorded(listed, &request, &snapshot);
            found.iter().map(|inner| inner.is_on_same_node).collect()
        };

        assert_eq!(joins(&[]), [true]);
        assert_eq!(joins(&[volume("data", "a", None), volume(&inner, "a", None)]), [true]);
        assert_eq!(joins(&[volume("data", "a", None), volume(&inner, "b", None)]), [false]);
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
