//! What `compose up` sends of a project's files, and when it sends nothing.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use integration::{Cluster, Output};

use crate::commands::{assert_has, ctl};
use crate::support::SOON;

const SECRET: &[u8] = b"a line that only the task may read\n";

fn project(cluster: &Cluster, volumes: &str) -> Result<PathBuf> {
    let dir = cluster.dir().join("shop");
    fs::create_dir_all(dir.join("files"))?;
    let quick = "deploy: {update_config: {monitor: 1ms}}";
    let file = format!("services: {{web: {{image: busybox, {quick}, volumes: [{volumes}]}}}}");
    fs::write(dir.join("compose.yaml"), file)?;
    Ok(dir)
}

fn compose(cluster: &Cluster, line: &str) -> Result<Output> {
    let file = cluster.dir().join("shop/compose.yaml");
    ctl(cluster, &format!("compose -f {} {line}", file.display()))
}

fn up(cluster: &Cluster) -> Result<Output> {
    compose(cluster, "up -d --pull never --wait-timeout 90")
}

/// Waits until a manager has this many blobs, and returns them.
fn blobs(cluster: &Cluster, node: usize, count: usize) -> Result<Vec<PathBuf>> {
    cluster.wait(&format!("{count} blobs on node {node}"), SOON, |cluster| {
        let listed = fs::read_dir(cluster.node(node).state_dir.join("images"))?;
        let paths: Vec<_> = listed.flatten().map(|entry| entry.path()).collect();
        Ok((paths.len() == count).then_some(paths))
    })
}

#[test]
fn an_edit_of_a_copied_directory_fails_the_deploy_once_and_restarts_nothing() -> Result<()> {
    for length in [10, 17 << 20] {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, 0)?;
        let rows = project(&cluster, "./files:/files")?.join("files/rows");
        fs::write(&rows, vec![b'a'; length])?;
        assert_has(up(&cluster)?.err, "./files: copied into a volume only once");
        let again = up(&cluster)?;
        assert!(!again.err.contains("./files") && !again.err.contains("Worst"), "{}", again.err);
        assert_eq!(again.ok()?, "unchanged service shop_web\n");

        fs::write(&rows, vec![b'b'; length])?;
        for refused in [compose(&cluster, "--dry-run up --pull never")?, up(&cluster)?] {
            assert_has(refused.refused(1)?, "your edits of ./files are left out");
        }
        compose(&cluster, "up -d --pull never --accept")?.ok()?;
        let accepted = up(&cluster)?;
        assert_has(&accepted.err, "has changed, but the change is not deployed");
        assert_eq!(accepted.ok()?, "unchanged service shop_web\n");

        fs::write(rows.with_file_name("page"), "new")?;
        assert_has(up(&cluster)?.refused(1)?, "`compose sync ./files`");

        compose(&cluster, "down")?.ok()?;
        assert_has(up(&cluster)?.err, "./files is not deployed");
        assert_eq!(ctl(&cluster, "secret ls -q")?.ok()?, "");
    }
    Ok(())
}

#[test]
fn scaling_says_why_it_uses_one_node() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 1)?;
    project(&cluster, "./files:/files")?;
    up(&cluster)?.ok()?;

    let deployed = compose(&cluster, "up -d --pull never --scale web=2")?;
    assert_has(&deployed.err, "all 2 replicas of web run on one node; ");
    assert_has(&deployed.err, "does not fit: volume \"shop_files-");

    let scaled = ctl(&cluster, "service scale shop_web=3")?;
    assert_has(&scaled.err, "all 3 replicas of shop_web run on one node; ");
    assert_has(scaled.ok()?, "shop_web scaled to 3");
    Ok(())
}

#[test]
fn a_large_source_is_encrypted_on_the_managers_for_as_long_as_it_is_needed() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(2, 0)?;
    let page = project(&cluster, "./files:/files:ro")?.join("files/page");
    let deploy = |version: usize| {
        fs::write(&page, SECRET.repeat(40_000 + version))?;
        up(&cluster)?.ok()
    };
    assert_has(deploy(1)?, "created service shop_web");
    let stored = fs::read(&blobs(&cluster, 1, 1)?[0])?;
    assert!(stored.len() > 1 << 20 && !stored.windows(SECRET.len()).any(|part| part == SECRET));
    assert_eq!(deploy(1)?, "unchanged service shop_web\n");

    // A version stays for as long as a kept release or the previous spec has it.
    assert_has(deploy(2)?, "updated service shop_web");
    assert_has(deploy(3)?, "updated service shop_web");
    blobs(&cluster, 1, 3)?;
    for _ in 3..=types::release::RELEASES_KEPT {
        compose(&cluster, "up -d --pull never --force-recreate")?.ok()?;
    }
    blobs(&cluster, 1, 2)?;
    assert_eq!(deploy(2)?, "updated service shop_web\n");

    // A restored cluster has the secrets without the blobs.
    for node in [0, 1] {
        blobs(&cluster, node, 2)?.iter().try_for_each(fs::remove_file)?;
    }
    assert_has(deploy(2)?, "created secret shop_files-");
    blobs(&cluster, 1, 1)?;
    compose(&cluster, "down")?.ok()?;
    blobs(&cluster, 0, 0)?;
    blobs(&cluster, 1, 0).map(drop)
}

#[test]
fn a_deployer_stores_a_large_source_through_a_follower() -> Result<()> {
    let site = crate::users::Site::new()?;
    let dir = project(&site.cluster, "./files:/files:ro, ./data:/data")?;
    fs::write(dir.join("files/page"), SECRET.repeat(40_000))?;
    site.ok("root user token ci > ci.token")?;
    let up = "as ci compose -f shop/compose.yaml up -d --pull never --wait-timeout 90";
    assert_has(site.ok(up)?, "created service shop_web");
    assert_eq!(site.ok(up)?, "unchanged service shop_web\n");
    site.ok("as ci compose -f shop/compose.yaml down").map(drop)
}

#[test]
fn a_volume_is_found_as_the_file_names_it_but_not_deleted_by_a_short_name() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    let dir = project(&cluster, "./files:/files")?;
    up(&cluster)?.ok()?;
    let name = ctl(&cluster, "volume ls -q")?.ok()?;
    assert!(name.starts_with("shop_files-"), "{name}");

    for alias in ["./files", "./files/", "files", "shop_files"] {
        let mut inspect =
            cluster.ctl_command(0, &["volume", "inspect", "--format={{.Name}}", alias]);
        assert_eq!(String::from_utf8(inspect.current_dir(&dir).output()?.stdout)?, name, "{alias}");
    }
    for outside_project in ["./files", "files"] {
        ctl(&cluster, &format!("volume inspect {outside_project}"))?.refused(1)?;
    }
    assert_has(ctl(&cluster, "volume rm --force shop_files")?.refused(1)?, name.trim());
    Ok(())
}

#[test]
fn pinning_a_new_volume_leaves_the_one_with_that_short_name_alone() -> Result<()> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    project(&cluster, "./files:/files")?;
    up(&cluster)?.ok()?;

    let pinned = ctl(&cluster, "volume pin --allow-empty shop_files n1")?;
    assert_has(&pinned.err, "did you mean shop_files-");
    assert_eq!(pinned.ok()?, "shop_files\n");
    Ok(())
}

#[test]
fn a_restart_warns_of_an_edit_until_it_is_deployed() -> Result<()> {
    for length in [10, 1 << 20] {
        let mut cluster = Cluster::loopback("sim")?;
        cluster.form(1, 0)?;
        let page = project(&cluster, "./files:/files:ro")?.join("files/page");
        fs::write(&page, vec![b'a'; length])?;
        up(&cluster)?.ok()?;

        fs::write(&page, vec![b'b'; length])?;
        assert_has(compose(&cluster, "restart")?.err, "a restart keeps their old content");
        up(&cluster)?.ok()?;
        assert!(!compose(&cluster, "restart")?.err.contains("old content"));
    }
    Ok(())
}
