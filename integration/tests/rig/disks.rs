//! Disks that only a task depends on.

use anyhow::{Result, ensure};
use integration::Cluster;

use crate::support::{SOON, cluster, service};

fn wait_for_alert(cluster: &Cluster, is_expected: bool) -> Result<String> {
    cluster.wait("the alert to change", SOON * 3, |cluster| {
        let alerts = cluster.ctl_ok(0, &["alert", "ls"])?;
        ensure!(alerts.contains("a disk that tasks write to") == is_expected, "{alerts}");
        Ok(Some(alerts))
    })
}

#[test]
#[ignore = "soak: boots a host with its own engine"]
fn a_mounted_disk_is_reported_before_it_runs_out_of_bytes_or_inodes() -> Result<()> {
    let Some(cluster) = cluster(1, 0)? else {
        return Ok(());
    };
    let on_host = |script: &str| cluster.rig()?.on(1, &["sh", "-ec", script]);
    on_host(
        "mkdir /srv/disk; truncate -s 64M /srv/image; mkfs.ext4 -q -m 0 -N 512 /srv/image; \
         mount -o loop /srv/image /srv/disk",
    )?;
    let mount = "--mount=type=bind,source=/srv/disk,target=/data";
    service(&cluster, 0, "writer", &[mount], &["sleep", "1000"])?;

    on_host("cat /dev/zero >/srv/disk/large || truncate -s -1M /srv/disk/large")?;
    let alerts = wait_for_alert(&cluster, true)?;
    ensure!(alerts.contains("/srv/disk"), "{alerts}");

    on_host("rm /srv/disk/large")?;
    wait_for_alert(&cluster, false)?;

    on_host("cd /srv/disk; touch $(seq 490)")?;
    let alerts = wait_for_alert(&cluster, true)?;
    ensure!(alerts.contains("inodes"), "{alerts}");
    Ok(())
}
