//! Mutes and filters keep a problem from a receiver, and hide no other.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::alert_inbox::{Inbox, SLOW};
use crate::commands::{assert_has, ctl};

#[test]
#[ignore = "soak: waits for several reports"]
fn a_muted_problem_is_listed_and_is_delivered_only_after_the_mute() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    for name in ["api", "web"] {
        let create =
            format!("service create -d --name={name} --constraint=node.labels.x==1 busybox");
        ctl(&cluster, &create)?.ok()?;
    }
    cluster.wait("the problem", SLOW, |_| {
        let listed = ctl(&cluster, "alert ls")?.ok()?;
        ensure!(listed.contains("service web"), "{listed}");
        Ok(Some(()))
    })?;

    assert_has(ctl(&cluster, "alert mute --for=0 replicas-missing web")?.refused(1)?, "7 days");
    assert_has(ctl(&cluster, "alert mute replicas-missing web")?.refused(2)?, "--for");
    let typo = "alert webhook add --stack=shpo chat http://127.0.0.1:9/";
    assert_has(ctl(&cluster, typo)?.refused(1)?, "no stack matches");
    ctl(&cluster, "alert mute --for=1h replicas-missing web")?.ok()?;
    assert_has(ctl(&cluster, "alert ls")?.ok()?, "service web");

    let inbox = Inbox::of(&cluster)?;
    inbox.wait_open(&cluster, "replicas-missing service api")?;
    assert!(inbox.matching("service web").is_empty());

    ctl(&cluster, "alert unmute replicas-missing web")?.ok()?;
    inbox.wait_open(&cluster, "replicas-missing service web")?;

    assert!(!ctl(&cluster, "alert webhook ls")?.ok()?.contains("SEVERITY"));
    let pager = format!("alert webhook add --severity=critical pager {}", inbox.url);
    ctl(&cluster, &pager)?.ok()?;
    let listed = ctl(&cluster, "alert webhook ls")?.ok()?;
    assert_has(&listed, "STACKS");
    assert_has(&listed, "critical");
    Ok(())
}
