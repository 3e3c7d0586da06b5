//! No entrance separates a service from its data or its protection without saying so.

use anyhow::Result;
use integration::{Cluster, Docker, Output, Release};

use crate::advice::advice;
use crate::commands::{assert_has, ctl};

const PROJECT: &str = "
version: '3.8'
services:
  db:
    image: a
    volumes: ['data:/data', './files/db:/files', '/srv/db:/srv']
    deploy: {update_config: {monitor: 1ms}, rollback_config: {monitor: 1ms}}
volumes: {data: {x-exclusive: true}, other: {}}";

fn cluster_with(managers: usize) -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(managers, 0)?;
    Ok(cluster)
}

/// Writes the file of project `shop`, and returns its path.
fn write(cluster: &Cluster, content: &str) -> Result<String> {
    let dir = cluster.dir().join("shop");
    std::fs::create_dir_all(&dir)?;
    std::fs::write(dir.join("compose.yaml"), content)?;
    Ok(dir.join("compose.yaml").display().to_string())
}

fn up(cluster: &Cluster, content: &str, flags: &str) -> Result<String> {
    let file = write(cluster, content)?;
    printed(ctl(
        cluster,
        &format!("compose -f {file} up -d --pull never --wait-timeout 90 {flags}"),
    )?)
}

/// Returns both streams of a command that must succeed.
fn printed(output: Output) -> Result<String> {
    let warnings = output.err.clone();
    Ok(output.ok()? + &warnings)
}

/// Returns the mounts of the database, in the order of their targets.
fn mounts(cluster: &Cluster) -> Result<Vec<serde_json::Value>> {
    let format = "{{json .Spec.TaskTemplate.ContainerSpec.Mounts}}";
    let json = cluster.ctl(0, &["service", "inspect", "--format", format, "shop_db"])?.ok()?;

    let mut mounts: Vec<serde_json::Value> = serde_json::from_str(&json)?;
    mounts.sort_by_key(|mount| mount["Target"].to_string());
    Ok(mounts)
}

fn alerts(cluster: &Cluster) -> Result<String> {
    let output = ctl(cluster, "alert ls")?;
    Ok(output.out + &output.err)
}

#[test]
fn data_that_stays_behind_is_named_until_the_user_accepts_that() -> Result<()> {
    let cluster = &mut cluster_with(1)?;
    up(cluster, PROJECT, "")?;

    let renamed = PROJECT.replace("data:/data", "other:/data");
    let left = "/data changes to volume shop_other; its data stays behind in volume shop_data";
    let file = write(cluster, &renamed)?;
    for line in [
        format!("compose -f {file} up -d --pull never --dry-run"),
        format!("compose -f {file} up -d --pull never"),
        format!("stack deploy --resolve-image never -c {file} shop"),
    ] {
        assert_has(ctl(cluster, &line)?.refused(1)?, left);
    }
    assert_has(up(cluster, &renamed, "--dry-run --accept")?, left);
    assert!(!alerts(cluster)?.contains("volume-unmounted"));
    assert_has(up(cluster, &renamed, "--accept")?, left);
    assert_has(ctl(cluster, "compose -p shop history 2")?.ok()?, left);
    assert_has(alerts(cluster)?, "volume-unmounted");

    advice("`swarmctl volume pin {volume} {node}`")
        .printed_in(&ctl(cluster, "volume inspect shop_data")?.ok()?)?
        .run(cluster, 0)?;
    assert!(!alerts(cluster)?.contains("volume-unmounted"));

    for line in [
        "compose -p shop rollback --dry-run",
        "service update --rollback --dry-run shop_db",
        "service rollback shop_db",
    ] {
        assert_has(ctl(cluster, line)?.refused(1)?, "add --accept");
        let said = printed(ctl(cluster, &format!("{line} --accept"))?)?;
        assert_eq!(said.matches("stays behind in volume shop_other").count(), 1, "{line}: {said}");
    }

    // The simulated executor cannot delete files.
    advice("or delete it with `swarmctl volume rm {volume}`")
        .printed_in(&ctl(cluster, "volume inspect shop_other")?.ok()?)?
        .with(&["--force"])
        .run(cluster, 0)?;
    assert!(!alerts(cluster)?.contains("volume-unmounted"));
    Ok(())
}

#[test]
fn a_parent_directory_in_an_inactive_profile_changes_no_mount() -> Result<()> {
    let cluster = &cluster_with(1)?;
    up(cluster, PROJECT, "")?;
    let volume = mounts(cluster)?[1]["Source"].clone();

    let tool = "services:\n  tool: {image: a, profiles: [dev], volumes: ['.:/src']}";
    let with_tool = PROJECT.replace("services:", tool);
    assert_has(up(cluster, &with_tool, "")?, "unchanged service shop_db");

    ctl(cluster, "service rm shop_db")?.ok()?;
    up(cluster, &with_tool, "")?;
    assert_eq!(mounts(cluster)?[1]["Source"], volume);
    Ok(())
}

#[test]
fn the_docker_cli_keeps_what_it_cannot_express_and_swarmctl_can_end_it() -> Result<()> {
    if !Docker::is_installed()? {
        return Ok(());
    }
    let cluster = &cluster_with(2)?;
    up(cluster, PROJECT, "")?;
    let before = mounts(cluster)?;

    // The metadata of both the request and the answer must survive forwarding.
    let follower = 1 - cluster.leader(0)?;
    let file = write(cluster, PROJECT)?;
    let deploy = format!("docker stack deploy --resolve-image never -c {file} shop 2>&1");
    assert_has(cluster.docker(follower).ok(&deploy)?, "shop_data keeps its limit of one writer");
    let after = mounts(cluster)?;
    assert_eq!(after[..2], before[..2]);
    assert_eq!(after[2]["Source"], before[2]["Source"]);

    let update = ["service", "update", "-d", "--mount-add", "src=shop_data,dst=/data", "shop_db"];
    assert_has(cluster.ctl(follower, &update)?.refused(1)?, "add --accept");
    assert_has(
        printed(cluster.ctl(follower, &[&update[..], &["--accept"]].concat())?)?,
        "shop_data loses its limit of one writer",
    );
    Ok(())
}

#[test]
fn a_refusal_names_the_kept_protection_and_the_label_that_ends_it() -> Result<()> {
    if !Docker::is_installed()? {
        return Ok(());
    }
    let cluster = &cluster_with(1)?;
    up(cluster, PROJECT, "")?;

    let docker = cluster.docker(0);
    let update =
        "docker service update -d shop_db --replicas 2 --mount-add src=shop_data,dst=/data";
    let label = "swarm.volume.exclusive=false";
    assert_has(docker.ok(&format!("! {update} 2>&1"))?, label);

    let update = format!("{update},volume-label={label}");
    let refusal = docker.ok(&format!("! {update} --label-add swarmctl.accept=true 2>&1"))?;
    let consent = refusal.split_whitespace().find(|word| word.starts_with("swarmctl.accept="));
    let said = docker.ok(&format!("{update} --label-add {} 2>&1", consent.unwrap_or_default()))?;
    assert_has(said, "shop_data loses its limit of one writer");
    Ok(())
}

#[test]
fn stack_deploy_keeps_the_volume_of_a_project_directory_every_time() -> Result<()> {
    let cluster = &cluster_with(1)?;
    up(cluster, PROJECT, "")?;
    let before = mounts(cluster)?;

    let file = write(cluster, PROJECT)?;
    for _ in 0..2 {
        let flags = "--accept --detach=false --resolve-image never";
        let deploy = format!("stack deploy {flags} -c {file} shop");
        assert_has(printed(ctl(cluster, &deploy)?)?, "/files keeps its data");
        assert_eq!(mounts(cluster)?[1], before[1]);
    }
    Ok(())
}

/// Stored by 0.3.0 and 0.4.0, mounts lack labels that a deploy sets today.
#[test]
#[ignore = "soak: needs the programs of a release"]
fn an_upgrade_restarts_nothing() -> Result<()> {
    let more = "'data:/data', './app.ini:/app.ini:rw', '../uploads:/uploads', /cache";
    let project = PROJECT.replace("'data:/data'", more);

    for release in [Release::V0_3_0, Release::V0_4_0] {
        let Some(old) = release.programs()? else {
            return Ok(());
        };
        let cluster = &mut Cluster::loopback("sim")?;
        cluster.install(&old);
        cluster.form(1, 0)?;
        write(cluster, &project)?;
        std::fs::write(cluster.dir().join("shop/app.ini"), "a")?;
        up(cluster, &project, "")?;

        cluster.upgrade_at_once()?;
        assert_has(up(cluster, &project, "")?, "unchanged service shop_db");

        let renamed = project.replace("data:/data", "other:/data");
        assert_has(up(cluster, &renamed, "--accept")?, "stays behind in volume shop_data");
    }
    Ok(())
}
