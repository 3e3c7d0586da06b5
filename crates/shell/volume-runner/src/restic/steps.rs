//! Stores the steps of a [timeline](crate::timeline) in the tags of snapshots.
//!
//! A return is a *marker*: a snapshot without files or an origin, which neither retention nor an
//! earlier release's restore selects.

use std::path::Path;

use types::Timestamp;
use types::data_history::Position;

use super::{Files, ListedSnapshot, Patience, Restic, TAG_EPOCH, read_snapshot};
use crate::error::{Context, Result};
use crate::timeline::{Step, Timeline, Unchecked};

const TAG_GENERATION: &str = "generation=";
pub(super) const TAG_NUMBER: &str = "number=";
const TAG_BASE: &str = "base=";
const TAG_RECORDED: &str = "recorded-on=";
const TAG_DOUBTED: &str = "doubted";
const TAG_UNCHECKED: &str = "unchecked-on=";
const TAG_RECORD: &str = "record=";
const TAG_ARCHITECTURE: &str = "architecture=";

/// Precedes the ID of the snapshot that a marker names.
const TAG_RESTORED: &str = "restored=";

/// Precedes the origin of the volume that a marker's restore has replaced.
const TAG_RESTORED_OVER: &str = "restored-over=";

impl Restic<'_> {
    /// Lists the steps of a repository that exists.
    pub(crate) async fn timeline(&self) -> Result<Timeline> {
        let command = self.command(&["snapshots", "--json", "--no-lock"]);
        let listed = self.run(command, Patience::Limited).await?.into_output();
        Ok(Timeline::new(read_steps(&listed.cannot("list the backups")?)?, self.order))
    }

    /// Stores a return as a marker of `time`. The directory `_data` of `dir` must be empty.
    pub(crate) async fn mark_return(&self, dir: &Path, step: &Step, time: Timestamp) -> Result<()> {
        self.upload(dir, tags_of(step), time, Files::All).await.map(drop)
    }
}

/// Returns the tags that tell a step's place in the history.
pub(super) fn tags_of(step: &Step) -> Vec<String> {
    let Position { generation, number } = step.snapshot.position;
    if !step.snapshot.position.is_known() {
        return Vec::new();
    }

    let mut tags = vec![format!("{TAG_GENERATION}{generation}"), format!("{TAG_NUMBER}{number}")];
    tags.extend(step.base.map(|base| format!("{TAG_BASE}{base}")));
    tags.extend(step.recorded_on.as_ref().map(|node| format!("{TAG_RECORDED}{node}")));
    if step.is_doubted {
        tags.push(TAG_DOUBTED.to_owned());
    }
    if let Some(Unchecked { node_id, record }) = &step.unchecked {
        tags.extend([format!("{TAG_UNCHECKED}{node_id}"), format!("{TAG_RECORD}{record}")]);
    }

    // A comma would begin another tag.
    let architecture = &step.snapshot.architecture;
    if !architecture.is_empty() && !architecture.contains(',') {
        tags.push(format!("{TAG_ARCHITECTURE}{architecture}"));
    }

    if let Some(id) = &step.returns_to {
        tags.push(format!("{TAG_RESTORED}{id}"));
        tags.push(format!("{TAG_RESTORED_OVER}{}", step.snapshot.origin));
        tags.push(format!("{TAG_EPOCH}{}", step.epoch));
    }
    tags
}

/// Reads the output of `restic snapshots`, without the snapshots that lack files. A tag that cannot
/// be read counts as absent.
pub(super) fn read_steps(json: &[u8]) -> Result<Vec<Step>> {
    let listed: Vec<ListedSnapshot> = serde_json::from_slice(json).cannot("read the backups")?;

    let mut steps = Vec::new();
    for entry in listed.into_iter().filter(|entry| !entry.lacks_files()) {
        let tags = entry.tags.clone().unwrap_or_default();
        let text =
            |prefix: &str| Some(tags.iter().find_map(|tag| tag.strip_prefix(prefix))?.to_owned());
        let number = |prefix: &str| text(prefix)?.parse::<u64>().ok();

        let mut snapshot = read_snapshot(entry)?;
        if let Some((generation, number)) = number(TAG_GENERATION).zip(number(TAG_NUMBER)) {
            snapshot.position = Position { generation, number };
        }
        snapshot.architecture = text(TAG_ARCHITECTURE).unwrap_or_default();
        if let Some(origin) = text(TAG_RESTORED_OVER) {
            snapshot.origin = origin;
        }

        steps.push(Step {
            snapshot,
            returns_to: text(TAG_RESTORED),
            epoch: number(TAG_EPOCH).unwrap_or_default(),
            base: number(TAG_BASE),
            recorded_on: text(TAG_RECORDED),
            is_doubted: tags.iter().any(|tag| tag == TAG_DOUBTED),
            unchecked: text(TAG_UNCHECKED)
                .map(|node_id| Unchecked { node_id, record: number(TAG_RECORD).unwrap_or(0) }),
        });
    }
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::timeline::tests::return_to;

    fn read(tags: &[String]) -> Step {
        let listing = json!([{"id": "b30", "time": "1970-01-01T00:00:00.03Z", "tags": tags}]);
        read_steps(listing.to_string().as_bytes()).unwrap().remove(0)
    }

    #[test]
    fn a_step_is_read_back_from_its_tags() {
        let mut step = Step {
            base: Some(20),
            recorded_on: Some("n1".to_owned()),
            is_doubted: true,
            unchecked: Some(Unchecked { node_id: "n2".to_owned(), record: 10 }),
            ..return_to("b10", 2, 30)
        };
        step.snapshot.architecture = "arm64".to_owned();
        step.snapshot.bytes = 0;
        step.snapshot.is_scheduled = false;

        assert_eq!(read(&tags_of(&step)), step);
    }

    #[test]
    fn a_snapshot_with_an_invalid_number_goes_by_its_date() {
        let step = read(&["generation=1".to_owned(), "number=-4".to_owned()]);
        assert_eq!((step.snapshot.position, step.snapshot.step()), (Position::default(), 30));
    }
}
