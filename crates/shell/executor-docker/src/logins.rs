//! The node's own registry credentials, from a file in the format of Docker's `config.json`.
//!
//! The file is read and its credential helper is run for each pull, so tokens are always fresh.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use registry_auth::{helper_answer, helper_for, registry_of, stored};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use types::container::PullOptions;

/// How long a credential helper may take.
const HELPER_TIMEOUT: Duration = Duration::from_secs(30);

/// The credentials that a file gives for the registry of an image, if any.
pub(crate) async fn login(file: &Path, image: &str) -> Result<Option<PullOptions>, String> {
    let unreadable = |why: String| format!("cannot read {}: {why}", file.display());
    let bytes = tokio::fs::read(file).await.map_err(|error| unreadable(error.to_string()))?;
    let text = text::decode(&bytes).map_err(|error| unreadable(error.to_string()))?;
    let config = serde_json::from_str(&text).map_err(|error| unreadable(error.to_string()))?;

    let registry = registry_of(image);
    let found = match helper_for(&config, &registry) {
        Some(helper) => {
            let program = format!("docker-credential-{helper}");
            let found = ask(&program, &registry).await;
            found.map_err(|why| format!("{program} failed: {why}"))?
        }
        None => stored(&config, &registry).map_err(unreadable)?,
    };
    Ok(found.map(|registry_auth| PullOptions { registry_auth }))
}

async fn ask(program: &str, registry: &str) -> Result<Option<String>, String> {
    tracing::debug!(program, registry, "running a program");

    let run = async {
        let mut command = Command::new(program);
        command.arg("get").kill_on_drop(true).stderr(Stdio::piped());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A helper for one registry need not read its name.
            let _unread = input.write_all(registry.as_bytes()).await;
        }
        child.wait_with_output().await
    };

    let output = tokio::time::timeout(HELPER_TIMEOUT, run)
        .await
        .map_err(|_| format!("no answer in {} s", HELPER_TIMEOUT.as_secs()))?
        .map_err(|error| error.to_string())?;
    helper_answer(&output, registry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_file_decides_by_registry_and_a_broken_helper_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("config.json");
        let config = r#"{"auths": {"a.example": {"auth": "dTpw"}},
            "credHelpers": {"b.example": "not-installed"}}"#;
        std::fs::write(&file, format!("\u{feff}{config}")).unwrap();
        assert!(login(&file, "a.example/web").await.unwrap().is_some());
        assert!(login(&file, "web").await.unwrap().is_none());
        let why = login(&file, "b.example/web").await.unwrap_err();
        assert!(why.starts_with("docker-credential-not-installed failed"));
    }
}
