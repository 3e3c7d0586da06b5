//! Separates the backup settings of volumes from what a task runs.

use types::Runtime;
use types::backup::label as backup;
use types::container::VolumeOptions;

/// The runtime without backup labels. The leader reads those from the service, never from a task.
pub fn without_backups(runtime: &Runtime) -> Runtime {
    let mut copy = runtime.clone();
    if let Runtime::Container(container) = &mut copy {
        for mount in &mut container.mounts {
            if let Some(volume) = &mut mount.volume {
                volume.labels.retain(|key, _| !backup::ALL.contains(&key.as_str()));
            }
            mount.volume.take_if(|volume| *volume == VolumeOptions::default());
        }
    }
    copy
}
