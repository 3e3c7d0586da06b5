//! Clusters of earlier releases are upgraded with their replicated volumes.

use std::fs;

use anyhow::{Result, ensure};
use integration::{Binaries, Release};
use types::level::NEWEST;

use super::shop::{DATA, MANAGERS, Pair, SLOW, Shop, project};
use crate::backups::wait_listed;

fn upgrade(shop: &mut Shop, node: usize) -> Result<()> {
    shop.cluster.stop(node)?;
    shop.cluster.resume(node)?;
    shop.cluster.wait_voters(node, MANAGERS)
}

fn containers(shop: &Shop) -> Result<Vec<Vec<String>>> {
    let rig = shop.cluster.rig()?;
    let places = (1..=MANAGERS).flat_map(|host| ["shop_db", "shop_web"].map(|name| (host, name)));
    places.map(|(host, service)| rig.containers(host, service)).collect()
}

/// After `down`, nothing records what the volume has got, and the deploy must not assume that.
fn edit_while_the_project_is_down(shop: &Shop, file: &str) -> Result<()> {
    let logo = shop.cluster.dir().join("shop/uploads/logo");
    shop.compose(file, "down")?.ok()?;
    fs::write(&logo, "edited")?;

    let messages = shop.deploy(file)?;
    ensure!(!messages.contains("copied into a volume"), "{messages}");
    shop.compose(file, &format!("sync {}", logo.display()))?.ok()?;
    assert_eq!(shop.run("exec shop_web busybox cat /uploads/logo")?.trim(), "edited");
    Ok(())
}

/// Deploys the shop with the programs of a release, and returns it with its compose file.
fn shop_of(release: Release) -> Result<Option<(Shop, String)>> {
    let Some(old) = release.programs()? else {
        return Ok(None);
    };
    let Some(shop) = Shop::prepare_with(MANAGERS, &old)? else {
        return Ok(None);
    };

    let file = project("").replace("data: {}", "data: {x-replicated: 512M}");
    shop.run("cluster update --dispatcher-heartbeat=30s")?;
    shop.deploy(&file)?;
    shop.check("the deploy with the release")?;
    Ok(Some((shop, file)))
}

#[test]
#[ignore = "soak: upgrades three hosts of the last release under PostgreSQL"]
fn a_volume_keeps_its_tasks_and_its_data_through_a_rolling_upgrade() -> Result<()> {
    let Some((mut shop, _)) = shop_of(Release::LAST)? else {
        return Ok(());
    };
    shop.await_two_copies()?;

    // The roles are exchanged between the two releases, in both directions.
    let Pair { primary, standby } = shop.pair(DATA)?;
    shop.cluster.install(&Binaries::built()?);
    upgrade(&mut shop, standby)?;
    for step in ["a switchover to the upgraded node", "a switchover back to the last release"] {
        wait_listed(&shop.cluster, shop.via, "volume replication ls", "ready")?;
        shop.run(&format!("volume promote {DATA}"))?;
        shop.check(step)?;
    }
    ensure!(shop.pair(DATA)?.primary == primary);

    let running = containers(&shop)?;
    for node in (0..MANAGERS).filter(|node| *node != standby) {
        upgrade(&mut shop, node)?;
    }
    shop.check("the upgrade")?;
    assert_eq!(containers(&shop)?, running);

    shop.run(&format!("cluster update --feature-level={NEWEST} --dispatcher-heartbeat=2s"))?;
    shop.await_two_copies()?;
    shop.fail_over("a failover after the upgrade")
}

/// Stored by 0.6.0, only the volume with a size is replicated, and the top-level line is ignored.
#[test]
#[ignore = "soak: upgrades three hosts of an earlier release under PostgreSQL"]
fn a_volume_keeps_its_tasks_its_data_and_its_size_if_all_nodes_are_upgraded_at_once() -> Result<()>
{
    let Some((mut shop, file)) = shop_of(Release::V0_6_0)? else {
        return Ok(());
    };

    let running = containers(&shop)?;
    shop.cluster.upgrade_at_once()?;
    shop.check("the upgrade")?;
    assert_eq!(containers(&shop)?, running);

    // The leader stores the room of the nodes only from their next reports.
    let path = shop.cluster.dir().join("shop/compose.yaml").display().to_string();
    shop.cluster.wait("the line to be applicable", SLOW, |_| {
        let plan =
            shop.cluster.ctl(shop.via, &["compose", "-f", &path, "up", "-d", "--dry-run"])?;
        Ok(plan.err.contains("becomes replicated").then_some(()))
    })?;
    shop.run("cluster update --dispatcher-heartbeat=2s")?;
    shop.deploy(&file)?;
    shop.await_two_copies()?;
    let sizes = shop.run("volume replication ls")?;
    ensure!(sizes.contains("512M") && sizes.matches("(grows)").count() == 1, "{sizes}");

    shop.fail_over("a failover after the upgrade")?;
    edit_while_the_project_is_down(&shop, &file)?;
    shop.check("a deploy after down")
}
