//! The plain tags of built images in the local engine.

use std::process::Command;

use crate::error::{CliError, Result};
use crate::image::push;

/// A tag that points to a new build.
pub(super) struct MovedTag {
    pub(super) name: String,
    /// The ID of the image that had the tag.
    previous: Option<String>,
}

/// Gives a built image the tag that Docker Compose would give it.
pub(super) async fn move_to_build(image: &str, built_as: &str) -> Result<MovedTag> {
    let previous = docker_image(&["inspect", "--format={{.Id}}", "--", image]).await.ok();
    match docker_image(&["tag", "--", built_as, image]).await {
        Ok(_) => Ok(MovedTag { name: image.to_owned(), previous }),
        Err(why) => Err(CliError::Failed(format!("cannot tag image {image}: {why}"))),
    }
}

impl MovedTag {
    /// Points the tag back, or removes it if the engine has no earlier image.
    pub(super) async fn undo(self) {
        if let Some(id) = &self.previous
            && docker_image(&["tag", "--", id, &self.name]).await.is_ok()
        {
            return;
        }
        // The image keeps the tag under which it was built, so this deletes no data.
        let _gone = docker_image(&["rm", "--", &self.name]).await;
    }
}

/// Runs `docker image`, and returns its output.
async fn docker_image(args: &[&str]) -> Result<String> {
    let mut command = Command::new("docker");
    command.arg("image").args(args);
    let done = push::blocking(move || command.output().map_err(push::no_docker)).await?;

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if done.status.success() {
        Ok(text(&done.stdout))
    } else {
        Err(CliError::Failed(text(&done.stderr)))
    }
}
