//! Services of earlier releases keep working with the labels that later releases reserve.

use anyhow::Result;
use integration::{Cluster, Release};

use crate::commands::{assert_has, ctl};

/// Stored by 0.3.0, these are plain labels.
const PLAIN_BEFORE_RELEASES: &str = "\
    --container-label=swarm.one-off=x --container-label=swarm.volume.image=x \
    --container-label=swarmd.keep-logs=x \
    --mount=src=copies,dst=/copies,volume-label=swarm.volume.copies=x \
    --mount=src=first,dst=/first,volume-label=swarm.volume.first-node=x \
    --mount=src=path,dst=/path,volume-label=swarm.volume.host-path=x \
    --mount=src=replicated,dst=/replicated,volume-label=swarm.volume.replicated=x \
    --mount=src=with,dst=/with,volume-label=swarm.volume.replicated-with=x \
    --mount=src=owner,dst=/owner,volume-label=swarm.volume.seed.owner=x \
    --mount=src=writers,dst=/writers,volume-label=swarm.volume.multi-writer=x";

/// Stored by 0.2.0, these are plain labels too.
const PLAIN_BEFORE_ROUTES: &str = "\
    --container-label=swarmd.run.id=42 --container-label=swarmd.run.privileged=true \
    --mount=src=exists,dst=/exists,volume-label=swarm.volume.must-exist=x \
    --mount=src=seed,dst=/seed,volume-label=swarm.volume.seed=x \
    --mount=src=a,dst=/a,volume-label=swarm.volume.backup=daily \
    --label=swarm.route.main=host=a.internal,port=80";

fn keeps_working(release: Release, flags: &str) -> Result<()> {
    let Some(old) = release.programs()? else {
        return Ok(());
    };
    let mut cluster = Cluster::loopback("sim")?;
    cluster.install(&old);
    cluster.form(1, 0)?;
    ctl(&cluster, &format!("service create --name=old {flags} busybox"))?.ok()?;
    let tasks = |cluster: &Cluster| ctl(cluster, "service ps -q old")?.ok();
    let first = tasks(&cluster)?;

    cluster.upgrade_at_once()?;
    assert_has(ctl(&cluster, "service inspect old")?.ok()?, "escaped.swarm.volume");
    ctl(&cluster, "service scale old=2")?.ok()?;
    assert_has(tasks(&cluster)?, first.trim());
    ctl(&cluster, "service update --env-add=A=1 old")?.ok()?;
    assert!(!ctl(&cluster, "route ls")?.ok()?.contains("a.internal"));
    assert!(!ctl(&cluster, "alert ls")?.ok()?.contains("backup"));
    Ok(())
}

/// Stored by 0.2.0, a service may have the names of routes, run options and backups.
#[test]
#[ignore = "soak: upgrades a cluster of an earlier release"]
fn a_service_from_before_routes_keeps_working_with_reserved_names() -> Result<()> {
    keeps_working(Release::V0_2_0, &format!("{PLAIN_BEFORE_RELEASES} {PLAIN_BEFORE_ROUTES}"))
}

/// Stored by 0.3.0, a service may have the names of one-off commands and of copies.
#[test]
#[ignore = "soak: upgrades a cluster of an earlier release"]
fn a_service_from_before_releases_keeps_working_with_reserved_names() -> Result<()> {
    keeps_working(Release::V0_3_0, PLAIN_BEFORE_RELEASES)
}
