//! Files change after they were copied beside their task, and daemons end before the last pass.

use anyhow::{Result, ensure};
use integration::{Binaries, Cluster, Release, Role, rig_with_drbd_or_skip};

use super::shop::MANAGERS;
use crate::backups::{assert_has, ctl, exec, wait_listed};

/// The node with the data. It is not the leader at first.
const PRIMARY: usize = 1;

/// The worker of the last release, which is the only other node that may run the tasks.
const STANDBY: usize = MANAGERS;

/// A task that does not end while it has the file `/hold`.
const TASK: &str = "trap ': > /stopping; while [ -e /hold ]; do sleep 0.2; done; exit' TERM
    while :; do sleep 0.2; done";

/// Files are copied in advance only if they are two seconds old. Large ones are compared later.
const FILL: &str = "for size in 9 4200000; do
        mkdir -p /data/$size; cd /data/$size
        for name in same rewritten renamed replaced unlinked; do
            yes $name | head -c $size > $name
        done
        ln unlinked stays; touch -d 2020-01-01 *
    done
    truncate -s 900M /data/holes; : > /hold; sleep 3";

const CHANGE: &str = "for size in 9 4200000; do
        cd /data/$size
        printf X | dd of=rewritten bs=1 seek=3 conv=notrunc; touch -d 2020-01-01 rewritten
        mv renamed replaced; rm unlinked; ln same link; chown 7:8 stays; ln -s same symbolic
    done
    mv /data/9 /data/small; printf X | dd of=/data/holes bs=1 seek=9000 conv=notrunc";

const LISTING: &str = "cd /data; find . ! -type d -exec stat -c '%n %A %u:%g %Y %s' {} + | sort
    find . -type f -size -9000k -exec md5sum {} + | sort; head -c 10000 holes | md5sum
    [ small/same -ef small/link ] && echo linked";

fn run_on(cluster: &Cluster, node: usize, service: &str, script: &str) -> Result<String> {
    exec(cluster, node + 1, service, &["sh", "-ec", script])
}

fn replicate(cluster: &Cluster, name: &str, size: &str) -> Result<integration::Output> {
    let mount = format!("source={name},target=/data,volume-label=swarm.volume.replicated={size}");
    let flags = format!("--constraint-rm node.hostname==n2 --mount-add {mount}");
    ctl(cluster, 2, &format!("service update -d --no-resolve-image {flags} {name}"))
}

fn create(cluster: &Cluster, name: &str) -> Result<()> {
    let line = format!(
        "service create -q --no-resolve-image --name {name} --stop-grace-period 5m \
         --constraint node.hostname==n2 --constraint node.hostname!=n1 \
         --constraint node.hostname!=n3 --mount source={name},target=/data busybox sh -c"
    );
    cluster.ctl_ok(2, &line.split(' ').chain([TASK]).collect::<Vec<_>>())?;
    run_on(cluster, PRIMARY, name, FILL).map(drop)
}

/// Converts a volume, kills a daemon while its task is stopping, and compares both copies.
fn convert(cluster: &mut Cluster, name: &str, victim: usize) -> Result<()> {
    replicate(cluster, name, "256M")?.ok()?;
    run_on(cluster, PRIMARY, name, "test -e /stopping")?;
    assert_has(cluster.node(PRIMARY).logged(), &format!("Precopy({name:?})"));

    cluster.kill(victim)?;
    run_on(cluster, PRIMARY, name, CHANGE)?;
    let expected = run_on(cluster, PRIMARY, name, LISTING)?;
    cluster.resume(victim)?;
    let container = cluster.rig()?.containers(PRIMARY + 1, name)?.concat();
    cluster.rig()?.docker(PRIMARY + 1, &["exec", "-d", &container, "rm", "/hold"])?.ok()?;

    let status = format!("volume replication ls {name} --format={{{{.Failover}}}}");
    wait_listed(cluster, 2, &status, "ready")?;
    assert_eq!(run_on(cluster, PRIMARY, name, LISTING)?, expected);
    ctl(cluster, 2, &format!("volume promote {name}"))?.ok()?;
    assert_eq!(run_on(cluster, STANDBY, name, LISTING)?, expected);
    Ok(())
}

#[test]
#[ignore = "soak: converts two volumes between a new host and one of the last release"]
fn a_conversion_keeps_the_last_changes_through_a_leader_change_and_a_crash() -> Result<()> {
    let (Some(old), Some(rig)) = (Release::LAST.programs()?, rig_with_drbd_or_skip(MANAGERS + 1)?)
    else {
        return Ok(());
    };
    let mut cluster = Cluster::on_rig(rig)?;
    cluster.form(MANAGERS, 0)?;
    cluster.install(&old);
    cluster.join(0, Role::Worker, &[])?;
    cluster.install(&Binaries::built()?);
    ctl(&cluster, 0, "cluster update --dispatcher-heartbeat=30s")?.ok()?;

    create(&cluster, "first")?;
    let leader = cluster.leader(2)?;
    ensure!(leader != PRIMARY);
    convert(&mut cluster, "first", leader)?;
    let log = cluster.node(PRIMARY).logged();
    let discard = log.lines().find(|line| line.contains("discarding what was copied"));
    ensure!(discard.is_none(), "the import has copied everything: {discard:?}");

    create(&cluster, "second")?;
    convert(&mut cluster, "second", PRIMARY)
}
