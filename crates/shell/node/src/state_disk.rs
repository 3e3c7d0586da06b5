//! Reports that the disk of the state directory is almost full.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use executor::disk_space::FullPaths;
use types::{EngineLabel, Labels};

/// A tenth of this is twice the space at which the image store refuses pushes.
const SIZE_MAX: u64 = 40 << 30;

/// The result of the last check.
#[derive(Default)]
pub(crate) struct StateDisk(Mutex<FullPaths>);

impl StateDisk {
    /// Checks the disk, and adds a shortage to the node's engine labels.
    pub(crate) fn describe(&self, state_dir: &Path, labels: &mut Labels) {
        let mut full = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        full.check([state_dir.to_owned()], SIZE_MAX);
        if let Some(shortage) = full.describe() {
            EngineLabel::FullStateDisk.set(labels, shortage);
        }
    }
}
