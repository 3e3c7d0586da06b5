//! Measures volumes, so that an admin sees how much a new target is going to get.

use std::path::Path;
use std::time::{Duration, Instant};

use executor::Executor;
use wire::swarm::v1::VolumeSize;

use crate::disk::{self, Usage};
use crate::volumes::LocalVolumes;

/// The maximum number of volumes in one request.
const VOLUMES_MAX: usize = 1_024;

/// Returns the sizes of those volumes that this node can read. The volumes share `time_max`, and
/// one that exceeds its share is reported as larger than what was counted.
pub async fn volume_sizes(
    executor: &dyn Executor,
    names: &[String],
    time_max: Duration,
) -> Vec<VolumeSize> {
    let end = Instant::now() + time_max;
    let names = &names[..names.len().min(VOLUMES_MAX)];

    let mut sizes = Vec::new();
    for (index, name) in names.iter().enumerate() {
        let Ok(Some(path)) = LocalVolumes::of(executor).directory(name).await else {
            continue;
        };

        let remaining = u32::try_from(names.len() - index).unwrap_or(u32::MAX);
        let deadline = Instant::now() + end.saturating_duration_since(Instant::now()) / remaining;
        let measured = tokio::task::spawn_blocking(move || measure(&path, deadline)).await;
        if let Ok(Usage { bytes, is_partial }) = measured {
            sizes.push(VolumeSize { volume: name.clone(), bytes, is_partial });
        }
    }
    sizes
}

/// A host path may be a single file.
fn measure(path: &Path, deadline: Instant) -> Usage {
    match path.metadata() {
        Ok(found) if found.is_file() => Usage { bytes: found.len(), is_partial: false },
        _ => disk::usage(path, Some(deadline)),
    }
}
