//! Builds and pushes of images, with a script in place of the `docker` command.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use image_archive::Hasher;
use integration::{Problems, expect_problems};

use crate::images::archive;
use crate::users::Site;

/// Records its calls. While it saves an image, it runs `$DURING_SAVE`.
const DOCKER: &str = r#"#!/bin/sh
echo "$*" >>calls
if [ "$1 $2" = "image save" ]; then
  sh -c "$DURING_SAVE" >during-save 2>&1
  cat image.tar
fi
"#;

const PROJECT: &str = "{name: crm, services: {web: {image: 'web:1', build: .}}}";

const BUILD: &str = "PATH=$PWD/bin:$PATH; root compose -f crm.yaml build";

fn site_with_project() -> Result<Site> {
    let site = Site::new()?;
    let dir = site.cluster.dir();
    archive(&site.cluster, &[b"layer"])?;
    fs::write(dir.join("crm.yaml"), PROJECT)?;
    fs::write(dir.join("Dockerfile"), "FROM scratch\n")?;
    fs::create_dir(dir.join("bin"))?;
    fs::write(dir.join("bin/docker"), DOCKER)?;
    fs::set_permissions(dir.join("bin/docker"), fs::Permissions::from_mode(0o755))?;
    Ok(site)
}

fn name_the_image_in_another_stack(site: &Site) -> Result<String> {
    site.ok("root service create -d --name shop_peek --label com.docker.stack.namespace=shop web:1")
}

#[test]
fn build_push_does_not_push_a_tag_that_the_new_image_did_not_get() -> Result<()> {
    let site = site_with_project()?;
    name_the_image_in_another_stack(&site)?;
    let calls = || fs::read_to_string(site.cluster.dir().join("calls"));
    // The second build finds the name in the store.
    for _ in 0..2 {
        site.refuses(&format!("{BUILD} --push"), "does not have that tag")?;
        assert!(!calls()?.contains("push"), "{}", calls()?);
    }
    site.ok(&format!("root service rm shop_peek; {BUILD} --push"))?;
    assert!(calls()?.ends_with("push -- web:1\n"), "{}", calls()?);
    Ok(())
}

#[test]
fn a_push_from_a_file_warns_if_another_stack_names_the_image() -> Result<()> {
    expect_problems(&[Problems::Access]);
    let site = site_with_project()?;
    name_the_image_in_another_stack(&site)?;
    let push = "root image push --file image.tar";
    let output = site.ok(&format!("{push} 2>&1"))?;
    assert!(output.contains("another stack names image"), "{output}");
    let output = site.ok(&format!("{push} other:1 2>&1"))?;
    assert!(!output.contains("another stack"), "{output}");
    Ok(())
}

#[test]
fn a_build_keeps_its_lease_while_the_engine_saves_the_image() -> Result<()> {
    let site = site_with_project()?;
    let command = site.cluster.ctl_command(1, &[]);
    let program = command.get_program().display();
    let socket = site.cluster.node(1).socket.display();
    // A lease that is not renewed expires after 10 seconds.
    site.ok(&format!(
        "export DURING_SAVE='sleep 11; {program} --socket {socket} compose -f crm.yaml \
         up -d --no-build --wait-timeout=1'; {BUILD}"
    ))?;
    let second = fs::read_to_string(site.cluster.dir().join("during-save"))?;
    assert!(second.contains("is still being deployed"), "{second}");
    Ok(())
}

#[test]
fn a_stored_layer_takes_the_place_of_one_that_the_engine_does_not_export() -> Result<()> {
    let site = site_with_project()?;
    let save_without_base = || {
        archive(&site.cluster, &[b"base", b"new"])?;
        site.ok(&format!(
            "tar --delete -f image.tar blobs/sha256/{}",
            Hasher::digest(b"base").hex()
        ))
    };
    save_without_base()?;
    site.refuses(BUILD, "has not exported layer")?;

    archive(&site.cluster, &[b"base", b"old"])?;
    site.ok("root image push --file image.tar other:1")?;
    save_without_base()?;
    site.refuses("root image push --file image.tar", "the archive is incomplete")?;

    let output = site.ok(&format!("{BUILD} 2>&1"))?;
    assert!(output.contains("sent 1 of 2 layers"), "{output}");
    Ok(())
}
