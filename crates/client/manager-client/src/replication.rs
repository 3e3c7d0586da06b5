//! Replicated volumes: listing them, the words for their state, and waiting for a new primary.
//!
//! A *group* is a set of volumes that are replicated together, from a primary to a standby node.

use std::collections::BTreeSet;
use std::time::Duration;

use types::replication::ReplicationState;
use wire::swarm::v1::{
    DiskState, ListMirrorsRequest, LocalVolume, MemberStage, MirrorCopy, MirrorMember, MirrorStatus,
};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::wait::Wait;

/// The state in which both copies are current.
pub const REPLICATED: &str = ReplicationState::Replicated.name();

/// Returns the groups of replicated volumes, or only that of `volume` unless it is empty.
///
/// # Errors
/// Fails if no leader answers.
pub async fn list(client: &Client, volume: &str) -> Result<Vec<MirrorStatus>> {
    let request = ListMirrorsRequest { volume: volume.to_owned() };
    Ok(call("list replicated volumes", client.replication_groups().list(request)).await?.mirrors)
}

/// Lists the groups until `judge` returns a result. `volume` is as for [`list`].
///
/// # Errors
/// Fails if `judge` does, or the managers stay unavailable.
pub async fn follow<T>(
    client: &Client,
    volume: &str,
    mut judge: impl FnMut(Vec<MirrorStatus>) -> Option<Result<T>>,
) -> Result<T> {
    let mut wait = Wait::for_work("what was requested");
    loop {
        if let Some(result) = judge(wait.ask(|| list(client, volume)).await?) {
            return result;
        }
        wait.pause().await;
    }
}

/// Waits until drained nodes have handed their volumes over to the standbys that can take them, and
/// prints what delays that.
///
/// # Errors
/// Fails after `limit`, if the managers stay unavailable, or if a standby fails and so leaves a
/// drained node with the only current copy.
pub async fn wait_for_switchovers(
    client: &Client,
    node_ids: &[String],
    limit: Option<Duration>,
) -> Result<()> {
    let is_due = |group: &MirrorStatus| {
        node_ids.iter().any(|node| is_primary(group, node)) && must_switch_over(group)
    };

    let mut printed = BTreeSet::new();
    let done = follow(client, "", |mut due| {
        due.retain(is_due);
        let result = result_of_drain(&due);
        let delayed = due.iter().filter(|group| !group.problem.is_empty());
        for text in delayed.map(trouble) {
            if result.is_none() && printed.insert(text.clone()) {
                crate::out::note_with_hints(&format!("warning: {text}"));
            }
        }
        result
    });

    let waited = tokio::time::timeout(limit.unwrap_or(Duration::MAX), done).await;
    waited.unwrap_or_else(|_| {
        Err(CliError::NotConverged(
            "a replicated volume has not moved to its standby yet\nhint: `swarmctl volume \
             replication ls` shows its progress"
                .to_owned(),
        ))
    })
}

/// Returns how a drain has ended, given the groups that must still switch over.
fn result_of_drain(due: &[MirrorStatus]) -> Option<Result<()>> {
    if let Some(group) = due.iter().find(|group| has_one_copy(group)) {
        let text = format!("the drain is not complete: {}", trouble(group));
        return Some(Err(CliError::NotConverged(text)));
    }
    due.is_empty().then_some(Ok(()))
}

/// Whether the drain of a group's primary has yet to exchange the roles.
fn must_switch_over(group: &MirrorStatus) -> bool {
    group.can_fail_over
        || known_state(group) == Some(ReplicationState::Switching)
        || has_one_copy(group)
}

/// Whether the primary serves its tasks from the only current copy.
fn has_one_copy(group: &MirrorStatus) -> bool {
    is_serving(group) && group.state != REPLICATED
}

/// The names of a group's volumes, for a message.
pub fn names(group: &MirrorStatus) -> String {
    let names: Vec<_> = group.volumes.iter().map(|v| v.volume.as_str()).collect();
    names.join(", ")
}

/// The host name of a copy's node, or an empty string if there is no such copy.
pub fn hostname(copy: Option<&MirrorCopy>) -> &str {
    copy.map_or("", |copy| &copy.hostname)
}

/// Whether a node has the primary copy.
pub fn is_primary(group: &MirrorStatus, node_id: &str) -> bool {
    group.primary.iter().any(|copy| copy.node_id == node_id)
}

/// Whether a node has the standby copy.
pub fn is_standby(group: &MirrorStatus, node_id: &str) -> bool {
    group.standby.iter().any(|copy| copy.node_id == node_id)
}

/// Whether tasks can use the primary copy.
pub fn is_serving(group: &MirrorStatus) -> bool {
    known_state(group).is_some_and(ReplicationState::is_serving)
}

/// The state of a group, unless a newer manager reports one that this client does not know.
pub fn known_state(group: &MirrorStatus) -> Option<ReplicationState> {
    ReplicationState::from_name(&group.state)
}

/// The state of a group with its progress, such as `syncing 40%`.
pub fn state(group: &MirrorStatus) -> String {
    let state = &group.state;
    match (group.verifying && state == REPLICATED, group.percent) {
        (true, Some(percent)) => format!("{state}, verifying {percent}%"),
        (true, None) => format!("{state}, verifying"),
        (false, Some(percent)) => format!("{state} {percent}%"),
        (false, None) => state.clone(),
    }
}

/// Like [`state`], but says if the volume itself is being converted or removed.
pub fn state_of(group: &MirrorStatus, volume: &str) -> String {
    let member = group.volumes.iter().find(|one| one.volume == volume);
    match member.and_then(change) {
        Some(change) if group.state == REPLICATED => change.to_owned(),
        Some(change) if known_state(group) != Some(ReplicationState::Creating) => {
            format!("{change}, {}", state(group))
        }
        _ => state(group),
    }
}

fn change(member: &MirrorMember) -> Option<&'static str> {
    match member.stage() {
        MemberStage::Joining | MemberStage::Importing => Some("converting"),
        MemberStage::Leaving | MemberStage::Exporting | MemberStage::Exported => {
            Some("converting to local")
        }
        MemberStage::Removing => Some("removing"),
        MemberStage::Active | MemberStage::Unspecified => None,
    }
}

/// What is known about the data of a copy. The last report of a node that is down says nothing.
pub fn data(copy: &MirrorCopy) -> &'static str {
    match copy.disk() {
        _ if !copy.node_is_up => "node unavailable",
        DiskState::UpToDate => "current",
        DiskState::Consistent => "unconfirmed",
        DiskState::Outdated => "outdated",
        DiskState::Inconsistent => "incomplete",
        DiskState::Diskless => "detached",
        DiskState::Unknown => "unknown",
    }
}

/// The standby that takes a volume over when these nodes are drained.
pub fn successor<'a>(volume: &'a LocalVolume, drained: &[String]) -> Option<&'a MirrorCopy> {
    let group = volume.mirror.as_ref().filter(|group| group.can_fail_over)?;
    let standby = group.standby.as_ref();
    standby.filter(|standby| !drained.contains(&standby.node_id))
}

/// Describes a group's state for an error, with its problem and the remedy if it has them.
pub fn trouble(group: &MirrorStatus) -> String {
    let names = names(group);
    let hint = &group.hint;
    match group.problem.as_str() {
        "" => format!(
            "the state of volume {names} is {}\nhint: `swarmctl volume replication ls` shows its \
             progress",
            state(group)
        ),
        problem => format!("replicated volume {names}: {problem}\nhint: {hint}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_is_not_over_while_its_node_serves_the_only_current_copy() {
        let waits = |state: &str| {
            must_switch_over(&MirrorStatus { state: state.to_owned(), ..MirrorStatus::default() })
        };
        assert!(waits("switching") && waits("degraded") && waits("syncing"));
        // The drain has warned that the standby cannot take over, or the node is down.
        assert!(!waits(REPLICATED) && !waits("unavailable"));
    }

    #[test]
    fn a_slow_switchover_does_not_hide_the_failure_of_another() {
        let group =
            |state: &str| MirrorStatus { state: state.to_owned(), ..MirrorStatus::default() };
        assert!(matches!(result_of_drain(&[]), Some(Ok(()))));
        assert!(result_of_drain(&[group("switching")]).is_none());
        let result = result_of_drain(&[group("switching"), group("degraded")]);
        assert!(matches!(result, Some(Err(CliError::NotConverged(_)))));
    }

    #[test]
    fn the_state_has_the_progress_and_the_conversion() {
        use MemberStage::{Active, Exporting, Importing, Joining};
        let cases = [
            ("syncing", Some(40), false, Active, "syncing 40%"),
            ("syncing", Some(40), true, Active, "syncing 40%"),
            (REPLICATED, Some(5), true, Active, "replicated, verifying 5%"),
            (REPLICATED, None, false, Importing, "converting"),
            ("creating", None, false, Joining, "creating"),
            ("degraded", None, false, Exporting, "converting to local, degraded"),
        ];
        for (state, percent, verifying, stage, expected) in cases {
            let group = MirrorStatus {
                volumes: vec![MirrorMember {
                    volume: "db".into(),
                    stage: stage.into(),
                    ..MirrorMember::default()
                }],
                state: state.into(),
                percent,
                verifying,
                ..<_>::default()
            };
            assert_eq!(state_of(&group, "db"), expected);
        }
    }
}
