//! Encodes task reasons and update origins. SwarmKit's messages have no fields for them, so they
//! are carried in metadata and extra fields that stock engines and older releases ignore.

use prost::Message;
use tonic::metadata::{MetadataMap, MetadataValue};
use types::{TaskReason, TaskStatus, UpdateOrigin};

use crate::api;
use crate::swarm::v1;

/// Metadata of `UpdateTaskStatus`: one byte for each update, the number of its reason.
const REASONS_KEY: &str = "swarm-reasons-bin";

/// Returns the protobuf number of a reason, or 0 for `None`.
pub fn number(reason: Option<TaskReason>) -> i32 {
    let reason = reason.map_or(v1::TaskReason::Unspecified, |reason| match reason {
        TaskReason::Unallocated => v1::TaskReason::Unallocated,
        TaskReason::Unplaceable => v1::TaskReason::Unplaceable,
        TaskReason::Finished => v1::TaskReason::Finished,
        TaskReason::Failed => v1::TaskReason::Failed,
        TaskReason::OutOfMemory => v1::TaskReason::OutOfMemory,
        TaskReason::Unhealthy => v1::TaskReason::Unhealthy,
        TaskReason::Stopped => v1::TaskReason::Stopped,
        TaskReason::Lost => v1::TaskReason::Lost,
        TaskReason::Rejected => v1::TaskReason::Rejected,
        TaskReason::Ordered => v1::TaskReason::Ordered,
        TaskReason::Interrupted => v1::TaskReason::Interrupted,
        TaskReason::Orphaned => v1::TaskReason::Orphaned,
    });
    reason.into()
}

/// Returns the reason with this protobuf number, if it is known.
pub(crate) fn of_number(wanted: i32) -> Option<TaskReason> {
    let mut all = TaskReason::ALL.into_iter();
    all.find(|reason| number(Some(*reason)) == wanted)
}

/// Converts an update origin to its protobuf enum.
pub fn origin(origin: UpdateOrigin) -> v1::UpdateOrigin {
    match origin {
        UpdateOrigin::Asked => v1::UpdateOrigin::Asked,
        UpdateOrigin::Resumed => v1::UpdateOrigin::Resumed,
        UpdateOrigin::Failure => v1::UpdateOrigin::Failure,
    }
}

pub(crate) fn origin_of_number(number: i32) -> Option<UpdateOrigin> {
    match v1::UpdateOrigin::try_from(number).ok()? {
        v1::UpdateOrigin::Unspecified => None,
        v1::UpdateOrigin::Asked => Some(UpdateOrigin::Asked),
        v1::UpdateOrigin::Resumed => Some(UpdateOrigin::Resumed),
        v1::UpdateOrigin::Failure => Some(UpdateOrigin::Failure),
    }
}

/// Adds the reason of each status, in order, to the metadata of a status report.
pub fn attach<'a>(metadata: &mut MetadataMap, statuses: impl Iterator<Item = &'a TaskStatus>) {
    let byte = |status: &TaskStatus| u8::try_from(number(status.stated_reason)).unwrap_or_default();
    let bytes: Vec<u8> = statuses.map(byte).collect();
    if bytes.iter().any(|byte| *byte != 0) {
        metadata.insert_bin(REASONS_KEY, MetadataValue::from_bytes(&bytes));
    }
}

/// Returns one reason for each of the `count` statuses in a report.
pub fn attached(metadata: &MetadataMap, count: usize) -> Vec<Option<TaskReason>> {
    let bytes = metadata
        .get_bin(REASONS_KEY)
        .and_then(|v| v.to_bytes().ok());
    match bytes.filter(|bytes| bytes.len() == count) {
        Some(bytes) => bytes.iter().map(|b| of_number(i32::from(*b))).collect(),
        None => vec![None; count],
    }
}

/// Encodes a status for the agent's local storage.
pub fn encode_status(status: &TaskStatus) -> Vec<u8> {
    let mut bytes = api::TaskStatus::from(status).encode_to_vec();
    let reason = number(status.stated_reason);
    bytes.extend(v1::TaskStatusSuffix { reason }.encode_to_vec());
    bytes
}

/// Reads what [`encode_status`] or an agent of 0.1.0 wrote.
pub fn decode_status(bytes: &[u8]) -> Option<TaskStatus> {
    Some(TaskStatus {
        stated_reason: of_number(v1::TaskStatusSuffix::decode(bytes).ok()?.reason),
        ..TaskStatus::try_from(api::TaskStatus::decode(bytes).ok()?).ok()?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(stated_reason: Option<TaskReason>) -> TaskStatus {
        TaskStatus {
            stated_reason,
            err: "why".into(),
            ..TaskStatus::default()
        }
    }

    #[test]
    fn reasons_arrive_with_their_statuses_or_not_at_all() {
        let mut reasons = TaskReason::ALL.map(Some).to_vec();
        reasons.insert(3, None);
        let statuses: Vec<_> = reasons.iter().copied().map(status).collect();
        let mut metadata = MetadataMap::new();
        assert_eq!(attached(&metadata, 1), [None]);
        attach(&mut metadata, statuses.iter());
        assert_eq!(attached(&metadata, reasons.len()), reasons);
        assert_eq!(attached(&metadata, 2), [None, None]);
    }

    #[test]
    fn old_and_new_agents_read_each_others_statuses() {
        let (old, new) = (status(None), status(Some(TaskReason::Interrupted)));
        let message = api::TaskStatus::from(&old);
        assert_eq!(decode_status(&message.encode_to_vec()), Some(old));
        let written = encode_status(&new);
        assert_eq!(api::TaskStatus::decode(&written[..]), Ok(message));
        assert_eq!(decode_status(&written), Some(new));
    }
}
