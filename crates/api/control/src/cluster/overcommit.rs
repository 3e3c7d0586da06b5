//! Changes of the ratio by which reservations may exceed the resources of a node.

use cluster_state::State;
use types::ClusterSpec;
use types::capacity::{HIGHEST_OVERCOMMIT_LABEL, OVERCOMMIT_LABEL, Overcommit};

use super::Result;
use crate::error::ControlError;

/// Checks a changed ratio, and records the highest one so far, whatever the client has sent for it.
pub(super) fn admit(state: &State, old: &ClusterSpec, new: &mut ClusterSpec) -> Result<()> {
    let labels = &mut new.annotations.labels;
    if let Some(text) = labels.get(OVERCOMMIT_LABEL)
        && old.annotations.labels.get(OVERCOMMIT_LABEL) != Some(text)
    {
        let invalid = |why| ControlError::Argument(format!("label {OVERCOMMIT_LABEL}: {why}"));
        text.parse::<Overcommit>().map_err(invalid)?;
    }

    labels.remove(HIGHEST_OVERCOMMIT_LABEL);
    let highest = state.highest_overcommit();
    if highest > Overcommit::of(labels, OVERCOMMIT_LABEL) {
        labels.insert(HIGHEST_OVERCOMMIT_LABEL.to_owned(), highest.to_string());
    }
    Ok(())
}
