//! Services of earlier releases keep working with the labels that later releases reserve.

use anyhow::Result;
use integration::{Binaries, Cluster, Release};
use types::settings::{Carrier, SETTINGS};

use crate::commands::{assert_has, ctl};
use crate::managers::raise_level;
use crate::support::SOON;

/// Returns flags with each name that a release stores as a plain label.
fn reserved_since(release: Release) -> Vec<String> {
    let newer = SETTINGS.iter().filter(|row| row.level.number() > release.level);
    let mut flags: Vec<_> = newer
        .filter(|row| !row.key.ends_with(['.', ':']) && !row.key.contains(".backup."))
        .filter_map(|row| match row.carrier {
            Carrier::ContainerLabel => Some(format!("--container-label={}=x", row.key)),
            Carrier::VolumeLabel => {
                Some(format!("--mount=src={0},dst=/{0},volume-label={0}=x", row.key))
            }
            _ => None,
        })
        .collect();
    if release == Release::V0_2_0 {
        flags.extend(
            [
                "--container-label=swarmd.run.id=42",
                "--container-label=swarmd.run.privileged=true",
                "--mount=src=a,dst=/a,volume-label=swarm.volume.backup=daily",
                "--label=swarm.route.main=host=a.internal,port=80",
            ]
            .map(str::to_owned),
        );
    }
    flags
}

fn keeps_working(release: Release) -> Result<()> {
    let (Some(old), new) = (release.programs()?, Binaries::built()?) else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    ctl(&cluster, "cluster update --feature-level=hold")?.ok()?;
    let flags = reserved_since(release).join(" ");
    ctl(&cluster, &format!("service create --name=old {flags} busybox"))?.ok()?;
    let tasks = |cluster: &Cluster| ctl(cluster, "service ps -q old")?.ok();
    let first = tasks(&cluster)?;

    cluster.stop(0)?;
    cluster.install(&new);
    cluster.resume(0)?;
    let inspect = |cluster: &Cluster| ctl(cluster, "service inspect old")?.ok();
    cluster.wait("the names to be escaped", SOON, |cluster| {
        Ok((flags.is_empty() || inspect(cluster)?.contains("escaped.swarm.volume")).then_some(()))
    })?;
    ctl(&cluster, "service scale old=2")?.ok()?;
    assert_has(tasks(&cluster)?, first.trim());
    ctl(&cluster, "service update --env-add=A=1 old")?.ok()?;

    // The release can still read what the leader has written.
    for programs in [&old, &new] {
        cluster.stop(0)?;
        cluster.install(programs);
        cluster.resume(0)?;
    }
    raise_level(&cluster, 0)?;
    ctl(&cluster, "service scale old=3")?.ok()?;
    assert!(!ctl(&cluster, "route ls")?.ok()?.contains("a.internal"));
    assert!(!ctl(&cluster, "alert ls")?.ok()?.contains("backup"));
    Ok(())
}

#[test]
#[ignore = "soak: upgrades a cluster of 0.2.0"]
fn a_service_of_0_2_0_keeps_working_with_reserved_names() -> Result<()> {
    keeps_working(Release::V0_2_0)
}

#[test]
#[ignore = "soak: upgrades a cluster of 0.3.0"]
fn a_service_of_0_3_0_keeps_working_with_reserved_names() -> Result<()> {
    keeps_working(Release::V0_3_0)
}
