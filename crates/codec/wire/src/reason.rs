//! Encodes task reasons and update origins. SwarmKit's messages have no fields for them, so they
//! are carried in metadata and extra fields that stock engines ignore.

use prost::Message;
use types::{TaskReason, TaskStatus, UpdateOrigin};

use crate::api;
use crate::swarm::v1;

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
pub fn of_number(wanted: i32) -> Option<TaskReason> {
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

/// Encodes a status for the agent's local storage. The reason is appended as a second message. Each
/// message can be decoded from the whole, because protobuf skips the other's fields.
pub fn encode_status(status: &TaskStatus) -> Vec<u8> {
    let mut bytes = api::TaskStatus::from(status).encode_to_vec();
    let reason = number(status.stated_reason);
    bytes.extend(v1::TaskStatusSuffix { reason }.encode_to_vec());
    bytes
}

/// Reads what [`encode_status`] wrote.
///
/// Stored by 0.1.0, a status has no suffix, and therefore no reason.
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
        TaskStatus { stated_reason, err: "why".into(), ..TaskStatus::default() }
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
