//! Images of a machine whose platform differs from that of the nodes, which is linux/amd64.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use anyhow::{Result, ensure};
use image_archive::Hasher;
use integration::{Cluster, Problems, expect_problems};
use serde_json::{Value, json};

use crate::commands::{assert_has, ctl};
use crate::support::SOON;

/// Writes an archive of `web:latest`. With `is_saved`, it is what `docker save` writes with the
/// containerd image store: `manifest.json` names only the first platform.
fn archive(cluster: &Cluster, architectures: &[&str], is_saved: bool) -> Result<String> {
    let name = format!("{}-{is_saved}", architectures.join("-"));
    let dir = cluster.dir().join(&name);
    fs::create_dir_all(dir.join("blobs/sha256"))?;
    let blob = |text: String| -> Result<(Value, String)> {
        let digest = Hasher::digest(text.as_bytes());
        let path = format!("blobs/sha256/{}", digest.hex());
        fs::write(dir.join(&path), text)?;
        Ok((json!({"digest": digest.to_string()}), path))
    };
    let (mut manifests, mut saved) = (Vec::new(), Vec::new());
    for architecture in architectures {
        let (layer, layer_path) = blob(format!("files for {architecture}"))?;
        let rootfs = json!({"diff_ids": [layer["digest"]]});
        let config = json!({"os": "linux", "architecture": architecture, "rootfs": rootfs});
        let (config, path) = blob(config.to_string())?;
        manifests.push(blob(json!({"config": config, "layers": [layer]}).to_string())?.0);
        saved.push(json!({"Config": path, "RepoTags": ["web:latest"], "Layers": [layer_path]}));
    }
    let (mut index, _) = blob(json!({"manifests": manifests}).to_string())?;
    index["annotations"] = json!({"io.containerd.image.name": "docker.io/library/web:latest"});
    let index = json!({"manifests": [index]});
    fs::write(dir.join("index.json"), index.to_string())?;
    if is_saved {
        fs::write(dir.join("manifest.json"), json!([saved[0]]).to_string())?;
    }
    let (file, mut tar) = (format!("{}.tar", dir.display()), Command::new("tar"));
    ensure!(tar.args(["-cf", &file, "."]).current_dir(dir).status()?.success());
    Ok(file)
}

fn cluster() -> Result<Cluster> {
    let mut cluster = Cluster::loopback("sim")?;
    cluster.form(1, 0)?;
    Ok(cluster)
}

fn stored(cluster: &Cluster) -> Result<String> {
    ctl(cluster, "image ls --format={{.Platform}}")?.ok()
}

#[test]
fn a_push_takes_the_platform_of_the_nodes_and_warns_if_there_is_none() -> Result<()> {
    expect_problems(&[Problems::Tasks]);
    let cluster = cluster()?;
    let push = |words: &str| ctl(&cluster, &format!("image push --file {words}"));
    for (is_saved, name) in [(true, ""), (true, "web"), (false, "")] {
        let file = archive(&cluster, &["arm64", "amd64"], is_saved)?;
        let notes = push(&format!("{file} {name}"))?.err;
        assert_has(&notes, "pushing linux/amd64 of linux/amd64, linux/arm64");
        ensure!(!notes.contains("warning"), "{notes}");
        assert_eq!(stored(&cluster)?.trim(), "linux/amd64");
    }
    let both = archive(&cluster, &["amd64", "arm64"], true)?;
    assert_has(push(&format!("{both} other"))?.ok()?, "other");
    let missing = push(&format!("{both} --platform linux/s390x"))?.refused(1)?;
    assert_has(missing, "only for linux/amd64, linux/arm64");

    let arm = archive(&cluster, &["arm64"], true)?;
    for words in [arm, format!("{both} --platform linux/arm64")] {
        let pushed = push(&words)?;
        assert_has(&pushed.err, "is for linux/arm64, which no node has");
        assert_has(&pushed.err, "--platform linux/amd64");
        pushed.ok()?;
    }
    ctl(&cluster, "service create -d --name web web")?.ok()?;
    cluster.wait("the explanation", SOON, |cluster| {
        let output = ctl(cluster, "task explain web")?;
        let output = output.out + &output.err;
        ensure!(output.contains("the task needs linux/arm64"), "{output}");
        Ok(Some(()))
    })
}

/// The `docker` of an arm64 machine. It saves the archive of the platform that it last built, and
/// cannot build for s390x.
const DOCKER: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
case "$*" in
version*) echo linux/arm64 ;;
build*--platform=linux/s390x*) exit 1 ;;
build*--platform=linux/amd64*) cp amd64-true.tar built ;;
build*) cp arm64-true.tar built ;;
*) cat built ;;
esac
"#;

/// Runs `compose up --build` on that machine, and returns all its output.
fn up(cluster: &Cluster, keys: &str, flag: &str) -> Result<String> {
    up_with_build(cluster, ".", keys, flag)
}

fn up_with_build(cluster: &Cluster, build: &str, keys: &str, flag: &str) -> Result<String> {
    let docker = cluster.dir().join("docker");
    fs::write(&docker, DOCKER)?;
    fs::set_permissions(&docker, fs::Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", cluster.dir().display(), std::env::var("PATH")?);

    let file = cluster.dir().join("c.yml");
    fs::write(&file, format!("services: {{web: {{image: web, build: {build}, {keys}}}}}"))?;
    let file = file.display().to_string();
    let mut up =
        cluster.ctl_command(0, &["compose", "-p=shop", "-f", &file, "up", "--build", flag]);
    let done = up.env("PATH", &path).env_remove("DOCKER_DEFAULT_PLATFORM").output()?;
    Ok(String::from_utf8([done.stdout, done.stderr].concat())?)
}

#[test]
fn compose_builds_for_the_nodes_unless_the_file_names_a_platform() -> Result<()> {
    let cluster = cluster()?;
    for (keys, architecture, note) in [
        ("scale: 0", "amd64", "for linux/amd64, the platform of the nodes"),
        ("scale: 0, platform: linux/arm64", "arm64", "which no node has"),
    ] {
        archive(&cluster, &[architecture], true)?;
        assert_has(up(&cluster, keys, "-d")?, note);
        assert_has(stored(&cluster)?, architecture);
    }

    let planned = up(&cluster, "scale: 0", "--dry-run")?;
    assert_has(&planned, "would build and push image web for linux/amd64");
    assert_has(planned, "~ platform: linux/arm64 -> linux/amd64");
    Ok(())
}

#[test]
fn an_image_that_no_node_can_run_is_refused_before_anything_changes() -> Result<()> {
    let cluster = cluster()?;
    archive(&cluster, &["arm64"], true)?;

    for flag in ["--dry-run", "--no-wait"] {
        let refusal = up(&cluster, "platform: linux/arm64", flag)?;
        assert_has(refusal, "nothing was changed: service shop_web needs the platform linux/arm64");
    }
    assert_eq!(ctl(&cluster, "service ls -q")?.ok()? + &stored(&cluster)?, "");
    Ok(())
}

#[test]
fn a_push_stores_the_named_platforms_as_one_image() -> Result<()> {
    let cluster = cluster()?;
    let file = archive(&cluster, &["s390x", "arm64", "amd64"], true)?;
    let push = |platforms| ctl(&cluster, &format!("image push -f {file} --platform {platforms}"));

    assert_has(push("linux/amd64,linux/riscv64")?.refused(1)?, "only for linux/amd64, linux/arm64");
    assert_eq!(stored(&cluster)?, "");

    let reference = push("linux/arm64,linux/amd64")?.ok()?;
    assert_eq!(push("linux/amd64,linux/arm64,linux/amd64")?.ok()?, reference);
    assert_eq!(stored(&cluster)?, "linux/amd64,linux/arm64\n");

    ctl(&cluster, "service create -d --name web --replicas 0 web")?.ok()?;
    let service = ctl(&cluster, "service inspect web")?.ok()?;
    for part in [reference.trim(), "amd64", "arm64"] {
        assert_has(&service, part);
    }
    Ok(())
}

#[test]
fn a_list_with_platforms_that_cannot_be_built_still_deploys() -> Result<()> {
    let cluster = cluster()?;
    archive(&cluster, &["amd64"], true)?;
    let up =
        |list, flag| up_with_build(&cluster, &format!("{{platforms: [{list}]}}"), "scale: 0", flag);

    for (list, warning) in [
        ("linux/s390x, linux/amd64", "continuing without that platform"),
        ("linux/s390x, linux/arm64", "the list is ignored"),
        ("linux/amd64, linux/amd64/v3", "is not built for linux/amd64/v3"),
    ] {
        let output = up(list, "-d")?;
        assert_has(&output, warning);
        ensure!(!output.contains("swarmctl: "), "{output}");
        assert_eq!(stored(&cluster)?, "linux/amd64\n");
    }

    let planned = up("linux/arm64, linux/amd64", "--dry-run")?;
    assert_has(planned, "would build and push image web for linux/amd64, linux/arm64");
    Ok(())
}
