//! A directory in which a pipeline builds and deploys.
//!
//! Simulated nodes cannot run stored images. There, a script takes the place of `docker`, and the
//! service has no replicas.

use std::fs;
use std::io::Cursor;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use image_archive::Archive;
use integration::{Binaries, Cluster, Output};
use serde_json::json;

use crate::neighbors::archive;
use crate::site::{MANAGER, SOON};

/// An engine with one file for each tag. `$BUILDER` says what becomes of a build:
///
/// - `remote` keeps it unless it gets `--load`, as the drivers of buildx do.
/// - `silent` always keeps it.
/// - With `crowded`, another build ends a moment later, and takes all tags that existed before.
const DOCKER: &str = r#"#!/bin/sh
file() { echo "../tags/$(echo "$1" | tr / _)"; }
for last; do :; done
case "$*" in
"image build --help") [ "$BUILDER" != remote ] || echo "  --load  Load the image" ;;
build*)
  case "$BUILDER $*" in remote*--load*) ;; remote* | silent*) exit ;; esac
  for word; do
    case $word in --tag=*) tag=$(file "${word#--tag=}") ;; *) continue ;; esac
    built=image.tar
    if [ "$BUILDER" = crowded ] && [ -e "$tag" ]; then built=../other.tar; fi
    cp $built "$tag"
  done ;;
"image save"*) cat "$(file "$last")" ;;
"image inspect"*) cksum <"$(file "$last")" ;;
"image tag"*) cp "$(file "$4")" "$(file "$last")" ;;
"image rm"*) rm "$(file "$last")" ;;
esac
"#;

/// Installs the script that all workspaces in `dir` share.
pub(super) fn install_docker(dir: &Path) -> Result<()> {
    fs::create_dir(dir.join("tags"))?;
    fs::create_dir(dir.join("bin"))?;
    fs::write(dir.join("other.tar"), archive(b"other")?)?;
    fs::write(dir.join("bin/docker"), DOCKER)?;
    Ok(fs::set_permissions(dir.join("bin/docker"), fs::Permissions::from_mode(0o755))?)
}

/// Returns the ID of the image that the script builds for a marker.
pub(super) fn image_id(marker: &str) -> Result<String> {
    let mut saved = Archive::open(Cursor::new(archive(marker.as_bytes())?))?;
    let image = saved.images()?.remove(0);
    Ok(saved.verify(&image, "")?.config.digest.to_string())
}

pub(super) struct Workspace {
    dir: PathBuf,
    /// The image that the compose file names.
    pub(super) image: String,
    /// How the script builds.
    pub(super) builder: String,
}

impl Workspace {
    pub(super) fn create(cluster: &Cluster, name: &str) -> Result<Self> {
        let dir = cluster.dir().join(name);
        fs::create_dir(&dir)?;
        fs::write(dir.join("Dockerfile"), "FROM busybox\nCOPY marker /marker\n")?;
        Ok(Self { dir, image: String::new(), builder: "usual".to_owned() })
    }

    /// Writes the sources of an image with a marker.
    pub(super) fn edit(&mut self, cluster: &Cluster, marker: &str, tag: &str) -> Result<()> {
        self.image = format!("web:{tag}");
        let web = json!({
            "image": self.image,
            "build": ".",
            "command": ["sleep", "9999"],
            "stop_signal": "SIGKILL",
            "deploy": {
                "replicas": u32::from(cluster.rig().is_ok()),
                "update_config": {"monitor": "1ms"},
                "rollback_config": {"monitor": "1ms"},
            },
        });

        fs::write(self.dir.join("compose.yaml"), json!({"services": {"web": web}}).to_string())?;
        fs::write(self.dir.join("marker"), marker)?;
        Ok(fs::write(self.dir.join("image.tar"), archive(marker.as_bytes())?)?)
    }

    /// Runs the `swarmctl` of `client`.
    pub(super) fn run(&self, cluster: &Cluster, client: &Binaries, line: &str) -> Result<Output> {
        let mut command = Command::new("timeout");
        command.arg(SOON.as_secs().to_string()).arg(client.swarmctl());
        command.arg("--socket").arg(&cluster.node(MANAGER).socket).args(line.split_whitespace());
        command.current_dir(&self.dir).env("PWD", &self.dir).env("BUILDER", &self.builder);
        command.env("PATH", format!("{}/bin:{}", cluster.dir().display(), std::env::var("PATH")?));
        command.env("DOCKER_BUILDKIT", "0");
        if let Ok(rig) = cluster.rig() {
            command.env("DOCKER_HOST", format!("unix://{}", rig.engine(1)?.0.display()));
        }

        let finished = command.output()?;
        let out = String::from_utf8(finished.stdout)?;
        let err = String::from_utf8(finished.stderr)?;
        print!("$ swarmctl {line}\n{out}{err}");
        Ok(Output { code: finished.status.code().context("swarmctl was killed")?, out, err })
    }
}
