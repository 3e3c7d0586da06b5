//! Builds that run away or cannot run. Each is named, and leaves production alone.

use anyhow::Result;

use super::site::{PLAIN_PROJECT, Site};
use crate::backups::{SLOW, assert_has};

/// Returns a site whose production runs on its build node.
fn deploy(flags: &str) -> Result<Option<Site>> {
    let Some(site) = Site::start(2)? else { return Ok(None) };
    site.run("swarmctl node update --availability pause n1")?;
    site.write("Dockerfile", "FROM busybox")?;
    site.add_source(&format!("--build-on n2 {flags}"))?;
    site.run("swarmctl git sync shop")?;
    Ok(Some(site))
}

/// Lists a host's mounts, without the namespaces of other tests, which go when those end.
const LIST_MOUNTS: &str = "grep -v ' /run/netns/' /proc/self/mounts";

fn commit_step(site: &Site, step: &str) -> Result<()> {
    site.write("Dockerfile", &format!("FROM busybox\nRUN {step}\n"))?;
    site.commit("true")
}

#[test]
#[ignore = "soak: builds images on hosts"]
fn a_build_neither_adds_nor_removes_a_mount_of_its_node() -> Result<()> {
    let Some(site) = Site::start(2)? else { return Ok(()) };
    let on_node = |script: &str| site.cluster.rig()?.on(2, &["sh", "-ec", script]);

    // Under systemd all mounts are shared, so an unmount in a copy of them would reach the node.
    on_node(
        "mkdir /srv/disk; mount -t tmpfs --make-shared disk /srv/disk
         mkdir /srv/disk/data; mount -t tmpfs data /srv/disk/data
         docker run -d busybox sleep 900",
    )?;
    let before = on_node(LIST_MOUNTS)?;

    // The step fails, so that no task mounts anything.
    site.write("Dockerfile", "FROM busybox\nRUN --mount=type=cache,target=/c exit 7\n")?;
    site.add_source("--build-on n2")?;
    let printed = site.sync_fails(1);
    assert_eq!(on_node(LIST_MOUNTS)?, before);
    assert_has(printed?, "exit status 7");
    Ok(())
}

#[test]
#[ignore = "soak: builds images on hosts"]
fn a_runaway_build_is_ended_with_the_name_of_its_limit() -> Result<()> {
    let Some(site) = deploy("--build-memory 256m --build-disk 256m --build-cpus 0.5")? else {
        return Ok(());
    };
    let task = site.task()?;
    let mounts = || site.cluster.rig()?.on(2, &["sh", "-c", LIST_MOUNTS]);
    let mounts_before = mounts()?;

    commit_step(&site, "yes a line that never ends")?;
    assert_has(site.sync_fails(1)?, "it has printed more than 32 MiB");
    commit_step(&site, "head -c 1000000000 /dev/zero | tail")?;
    assert_has(site.sync_fails(1)?, "more memory than its 256 MiB");

    // Only an empty cache shows that the build itself is too large.
    commit_step(&site, "head -c 1000000000 /dev/zero > /large")?;
    assert_has(site.sync_fails(3)?, "its cache was full, and has been emptied");
    assert_has(site.sync_fails(1)?, "it filled its 256 MiB of disk space");

    site.write("Dockerfile", "FROM busybox\nCOPY . /app\n")?;
    site.commit("ln -s /etc/hostname link")?;
    assert_has(site.sync_fails(1)?, "link to /etc/hostname, which is outside the context");
    site.run("rm ops/shop/link")?;

    // A process that leaves its session ends with the build.
    commit_step(&site, "setsid sleep 7001 & sleep 7002")?;
    site.run("swarmctl git update shop --build-timeout 30s")?;
    site.wait_for_process("sleep 7001", true)?;
    let limit = "cat /sys/fs/cgroup/cpu/swarmd-build-*/cpu.cfs_quota_us \
                 /sys/fs/cgroup/swarmd-build-*/cpu.max 2>/dev/null || true";
    assert!(site.cluster.rig()?.on(2, &["sh", "-c", limit])?.starts_with("50000"));
    site.wait_for_status("shop", "it did not end within 30 seconds")?;
    site.wait_for_process("sleep 700", false)?;
    assert_eq!((site.task()?, mounts()?), (task, mounts_before));

    site.run("swarmctl git pause shop; swarmctl git update shop --build-timeout 30m")?;
    commit_step(&site, "echo repaired > /state")?;
    site.run("swarmctl git resume shop; swarmctl git sync shop")?;
    assert_eq!(site.in_web("cat /state")?, "repaired");
    Ok(())
}

#[test]
#[ignore = "soak: builds images on hosts"]
fn a_build_node_that_is_lost_or_has_another_architecture_is_named() -> Result<()> {
    let Some(mut site) = deploy("")? else { return Ok(()) };
    site.run("swarmctl node update --availability active n1; swarmctl node drain n2")?;
    let image = site.image()?;

    site.write("compose.yaml", &format!("{PLAIN_PROJECT}    platform: linux/s390x\n"))?;
    site.commit("true")?;
    assert_has(site.sync_fails(1)?, "the service needs linux/s390x, but the build node n2 is");

    // The build ends with its daemon, and is repeated.
    site.write("compose.yaml", PLAIN_PROJECT)?;
    commit_step(&site, "sleep 7003")?;
    site.run("swarmctl git sync shop --wait-timeout 1 || true")?;
    site.wait_for_process("sleep 7003", true)?;
    site.cluster.kill(1)?;
    site.wait_for_status("shop", "Status:            waiting")?;
    site.wait_for_process("sleep 7003", false)?;

    commit_step(&site, "echo built > /state")?;
    site.cluster.wait("the node to be down", SLOW, |_| {
        Ok(Some(site.sync_fails(3)?).filter(|printed| printed.contains("build node n2 is down")))
    })?;
    assert_eq!(site.image()?, image);

    site.run("swarmctl git update shop --build-on n1; swarmctl git sync shop")?;
    assert_eq!(site.in_web("cat /state")?, "built");

    // The cache that the crash has left is not used again.
    site.cluster.resume(1)?;
    commit_step(&site, "echo again > /state")?;
    site.run("swarmctl git update shop --build-on n2")?;
    site.wait_for_status("shop", "Status:            deployed")?;
    assert_eq!(site.in_web("cat /state")?, "again");
    Ok(())
}
