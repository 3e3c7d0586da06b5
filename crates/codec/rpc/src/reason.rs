//! Carries the reasons of task statuses in metadata, because SwarmKit's messages have no field.

use tonic::metadata::{MetadataMap, MetadataValue};
use types::{TaskReason, TaskStatus};
use wire::reason::{number, of_number};

/// Metadata of `UpdateTaskStatus`: one byte for each update, the number of its reason.
const REASONS_KEY: &str = "swarm-reasons-bin";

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
    let bytes = metadata.get_bin(REASONS_KEY).and_then(|v| v.to_bytes().ok());
    match bytes.filter(|bytes| bytes.len() == count) {
        Some(bytes) => bytes.iter().map(|b| of_number(i32::from(*b))).collect(),
        None => vec![None; count],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_round_trip_and_are_ignored_if_the_count_differs() {
        let mut reasons = TaskReason::ALL.map(Some).to_vec();
        reasons.insert(3, None);
        let status = |stated_reason| TaskStatus { stated_reason, ..TaskStatus::default() };
        let statuses: Vec<_> = reasons.iter().copied().map(status).collect();
        let mut metadata = MetadataMap::new();
        assert_eq!(attached(&metadata, 1), [None]);
        attach(&mut metadata, statuses.iter());
        assert_eq!(attached(&metadata, reasons.len()), reasons);
        assert_eq!(attached(&metadata, 2), [None, None]);
    }
}
