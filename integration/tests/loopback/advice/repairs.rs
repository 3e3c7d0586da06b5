//! Hints after failures that a cluster with simulated tasks does not have.

use anyhow::Result;
use integration::Cluster;

use super::advice;
use crate::commands::{assert_has, ctl};

#[test]
fn a_rollback_is_the_way_back_to_replaced_files() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let file = cluster.dir().join("compose.yaml");
    let deploy = |cluster: &Cluster, image: &str| {
        let web = format!("{{image: {image}, deploy: {{update_config: {{monitor: 1ms}}}}}}");
        std::fs::write(&file, format!("name: shop\nservices: {{web: {web}}}"))?;
        ctl(cluster, &format!("compose -f {} up -d --pull never", file.display()))?.ok()
    };
    deploy(&cluster, "first")?;

    for hint in [
        advice("the earlier ones, run `swarmctl compose -p {stack} rollback`").with(&["shop"]),
        advice("only `swarmctl compose rollback` restores the earlier ones").in_project(&file),
        advice("`swarmctl compose rollback` restores them").in_project(&file),
    ] {
        deploy(&cluster, "second")?;
        hint.run(&mut cluster, 0)?;
        assert_has(ctl(&cluster, "service ls")?.ok()?, "first");
    }

    let restart = advice("the image that it has, run `swarmctl service update --force`");
    restart.with(&["-d", "shop_web"]).run(&mut cluster, 0).map(drop)
}

#[test]
fn a_node_finds_its_cluster_again_and_the_level_can_be_held() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;

    cluster.stop(1)?;
    let join = advice("the state directory, and run `swarmd run --manager {0}`");
    join.with(&[&cluster.node(0).endpoint()]).run(&mut cluster, 1)?;

    let status = advice("manager {name} cannot store its log; `swarmctl cluster status` says why");
    assert_has(status.run(&mut cluster, 0)?, "Leader");

    let hold = advice("the feature level, run `swarmctl cluster update --feature-level hold`");
    hold.run(&mut cluster, 0).map(drop)
}
