//! Tells the user about the snapshots that a release takes or restores, and about its handovers.

use wire::swarm::v1::{Release, ReleaseService, ReleaseSnapshot, RestoredVolume};

/// Returns the notes that apply now. With `is_quiet`, it leaves out mere progress.
pub(super) fn of_release(release: &Release, is_quiet: bool) -> Vec<String> {
    let mut notes = Vec::new();
    let own = release.snapshots.iter().filter(|snapshot| !snapshot.outside_release);
    for ReleaseSnapshot { volumes, hostname, error, required, .. } in own {
        let volumes = volumes.join(", ");
        if !error.is_empty() && *required {
            notes.push(format!("warning: the required snapshot of {volumes} has failed: {error}"));
        } else if !error.is_empty() {
            notes.push(format!(
                "warning: the release continues without a snapshot of {volumes}: {error}"
            ));
        } else if !is_quiet {
            notes.push(format!("taking a snapshot of {volumes} on node {hostname}"));
        }
    }

    for ReleaseService { name, awaited_writer, .. } in &release.services {
        if !awaited_writer.is_empty() && !is_quiet {
            notes.push(format!(
                "service {name} waits up to an hour for service {awaited_writer} to stop writing \
                 to its data"
            ));
        }
    }

    for RestoredVolume { volume, kept_volume, .. } in &release.restored_volumes {
        if !kept_volume.is_empty() {
            notes.push(format!(
                "restored volume {volume}; its newer data is kept until you run `swarmctl volume \
                 rm {kept_volume}`"
            ));
        }
    }
    notes
}
