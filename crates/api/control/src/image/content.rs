//! The encrypted archives with the initial content of volumes (see [`types::seed`]).
//!
//! They are blobs of the image store without a record of their own. The secret that holds the key
//! names its blob in a label, so a blob is kept, and may be fetched, exactly as its secret is.

use std::collections::BTreeSet;

use cluster_state::State;
use types::NodeId;
use types::image::Blob;
use types::seed::{STORED_BYTES_MAX, blob_of};

use super::Result;
use crate::error::ControlError;

/// Refuses an archive before it is sent.
pub fn check(blob: Blob) -> Result<()> {
    if blob.size_bytes <= STORED_BYTES_MAX {
        Ok(())
    } else {
        Err(ControlError::Argument(format!(
            "an archive can have at most {} GiB",
            STORED_BYTES_MAX >> 30
        )))
    }
}

/// The blobs whose keys are in secrets.
pub fn blobs(state: &State) -> BTreeSet<Blob> {
    let secrets = state.secrets().iter();
    secrets.filter_map(|secret| blob_of(secret)).collect()
}

/// Whether a task of a node has the key of a blob. Deployers choose the labels of their secrets, so
/// a label never gives access to the blob of an image.
pub fn may_fetch(state: &State, node: NodeId, blob: Blob) -> bool {
    let tasks = state.tasks().on_node(node);
    let references =
        tasks.filter_map(|task| task.spec().container()).flat_map(|container| &container.secrets);
    let mut secrets = references.filter_map(|wanted| state.secrets().get(wanted.secret_id));
    secrets.any(|secret| blob_of(secret) == Some(blob)) && !super::blobs(state).contains(&blob)
}
