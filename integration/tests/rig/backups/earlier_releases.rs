//! The backups of volumes that earlier releases have written are still restored.

use anyhow::{Context, Result};
use integration::{Binaries, Release, program_or_skip, rig_or_skip};

/// Stored by 0.3.0 and by every later release, a backup of a volume is restored.
#[test]
#[ignore = "soak: runs restic for each release"]
fn the_volume_backups_of_earlier_releases_are_restored() -> Result<()> {
    let (Some(_), Some(rig)) = (program_or_skip("restic")?, rig_or_skip(1)?) else {
        return Ok(());
    };
    let programs = Binaries::built()?.dir().display().to_string();

    for release in
        [Release::V0_3_0, Release::V0_4_0, Release::V0_5_0, Release::V0_6_0, Release::V0_7_0]
    {
        let script = release.fixture().with_file_name("open.sh").display().to_string();
        let fixture = release.fixture().display().to_string();
        let open = format!("DOCKER_HOST= timeout 300 {script} {fixture} {programs} volume >&2");
        rig.on(1, &["sh", "-c", &open]).with_context(|| format!("restore from {fixture}"))?;
    }
    Ok(())
}
