//! Credentials for an image's registry, from what `docker login` has stored.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use registry_auth::{helper_answer, helper_for, registry_of, stored};
use serde_json::Value;

use crate::error::{CliError, Result};

/// Returns the `X-Registry-Auth` value for an image's registry, if there are credentials.
///
/// # Errors
/// If the stored credentials cannot be read.
pub fn auth(image: &str) -> Result<Option<String>> {
    let registry = registry_of(image);
    if let Some(found) = from_variable(&registry)? {
        return Ok(Some(found));
    }
    let path = config_path();
    let text = match crate::input::text(&path) {
        Ok(text) => text,
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(unreadable(&path, &e.to_string())),
    };
    let config: Value =
        serde_json::from_str(&text).map_err(|e| unreadable(&path, &e.to_string()))?;
    if let Some(helper) = helper_for(&config, &registry) {
        return from_helper(&helper, &registry);
    }
    stored(&config, &registry).map_err(|why| unreadable(&path, &why))
}

/// Returns this user's logins as the `auths` of a configuration that needs no credential helper.
/// Without names, those are all logins that the user's configuration lists.
///
/// # Errors
/// If they cannot be read, or there is none for a registry that was named.
pub fn export(named: &[String]) -> Result<serde_json::Map<String, Value>> {
    let mut addresses = named.to_vec();
    if named.is_empty() {
        let variable = std::env::var("DOCKER_AUTH_CONFIG").ok();
        for text in variable.into_iter().chain(crate::input::text(&config_path()).ok()) {
            let config: Value = serde_json::from_str(&text).unwrap_or_default();
            let lists = ["auths", "credHelpers"].map(|key| config[key].as_object());
            addresses.extend(lists.into_iter().flatten().flat_map(|list| list.keys().cloned()));
        }
    }

    let mut logins = serde_json::Map::new();
    for address in &addresses {
        let host = address.trim_start_matches("https://").trim_start_matches("http://");
        let image = format!("{}/image", host.split('/').next().unwrap_or(host));
        // A header has the same fields as an entry.
        let header = auth(&image)?.and_then(|header| registry_auth::decode(&header));
        match header.and_then(|json| serde_json::from_slice(&json).ok()) {
            Some(login) => drop(logins.insert(registry_of(&image), login)),
            None if named.is_empty() => {}
            None => return Err(CliError::Failed(format!("this user has no login for {address}"))),
        }
    }
    Ok(logins)
}

/// Reads `DOCKER_AUTH_CONFIG`, which CI systems set. It takes precedence over the file.
fn from_variable(registry: &str) -> Result<Option<String>> {
    const NAME: &str = "DOCKER_AUTH_CONFIG";
    let text = std::env::var(NAME).unwrap_or_default();
    if text.trim().is_empty() {
        return Ok(None);
    }
    let config = serde_json::from_str(&text).map_err(|e| e.to_string());
    let found = config.and_then(|config| stored(&config, registry));
    found.map_err(|why| unreadable(NAME.as_ref(), &why))
}

fn config_path() -> PathBuf {
    let dir = std::env::var_os("DOCKER_CONFIG").map(PathBuf::from);
    let home = || PathBuf::from(std::env::var_os("HOME").unwrap_or_default()).join(".docker");
    dir.unwrap_or_else(home).join("config.json")
}

fn unreadable(path: &std::path::Path, why: &str) -> CliError {
    let path = path.display();
    CliError::Failed(format!("cannot read registry credentials from {path}: {why}"))
}

/// Runs a Docker credential helper, which reads the registry's name from standard input.
fn from_helper(helper: &str, registry: &str) -> Result<Option<String>> {
    let program = format!("docker-credential-{helper}");
    let failed = |why: String| CliError::Failed(format!("cannot ask {program}: {why}"));
    let mut child = Command::new(&program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|e| failed(e.to_string()))?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(registry.as_bytes()).map_err(|e| failed(e.to_string()))?;
    }
    let output = child.wait_with_output().map_err(|e| failed(e.to_string()))?;
    helper_answer(&output, registry).map_err(failed)
}

/// Sets the spec's credentials for its image's registry. Clears them if there are none, so that the
/// previous registry's credentials do not leak.
///
/// # Errors
/// If they cannot be read.
pub fn attach(spec: &mut wire::api::ServiceSpec) -> Result<()> {
    let container = docker_cli::spec::build::container_mut(spec.task.get_or_insert_default())?;
    let auth = auth(&container.image)?;
    container.pull_options =
        auth.map(|registry_auth| wire::api::container_spec::PullOptions { registry_auth });
    Ok(())
}
