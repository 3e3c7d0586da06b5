//! An Engine API test client that uses the Docker CLI or raw HTTP.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::{Cluster, Output, ctl, wait_for};

const WAIT_MAX: Duration = Duration::from_secs(60);

/// JSON objects whose keys are user data rather than field names.
const MAPS: [&str; 5] = ["Labels", "Options", "Sysctls", "Containers", "Services"];

/// A client of the socket at this path.
#[derive(Debug, Clone)]
pub struct Docker(pub PathBuf);

/// A background command. Dropping it kills the command.
pub struct Background {
    child: Child,
    output: NamedTempFile,
}

impl Cluster {
    /// Returns a client for a node's default Engine API socket.
    pub fn docker(&self, node: usize) -> Docker {
        Docker(self.node(node).socket.with_extension("docker.sock"))
    }
}

impl Docker {
    /// Returns whether the Docker CLI is installed, and reports the test as skipped otherwise.
    ///
    /// # Errors
    /// This function currently returns no error.
    ///
    /// # Panics
    /// If the CLI is missing and `CI` is set.
    pub fn is_installed() -> anyhow::Result<bool> {
        let found = Command::new("docker").arg("--version").output().is_ok();
        if !found {
            test_skip::skip("needs the docker command");
        }
        Ok(found)
    }

    /// Returns the `env` arguments that run a script with `DOCKER_HOST` set to this socket.
    fn shell(&self, script: &str) -> Vec<String> {
        let host = format!("DOCKER_HOST=unix://{}", self.0.display());
        let mut args = vec!["--unset=DOCKER_CONTEXT".to_owned(), host];
        args.extend(self.version_variable());
        args.extend(["sh", "-ec", script].map(str::to_owned));
        args
    }

    /// Returns the variable with which an old CLI can talk to a rig's engine that rejects its API.
    pub(crate) fn version_variable(&self) -> Option<String> {
        let oldest = std::fs::read_to_string(self.0.with_file_name("oldest-api")).ok()?;
        Some(format!("DOCKER_API_VERSION={}", oldest.trim()))
    }

    /// Runs a shell script.
    ///
    /// # Errors
    /// If the shell cannot be started. A nonzero exit code is not an error.
    pub fn sh(&self, script: &str) -> anyhow::Result<Output> {
        let args = self.shell(script);
        ctl::run(Path::new("env"), &args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Runs a script and returns its trimmed standard output.
    ///
    /// # Errors
    /// If it fails.
    pub fn ok(&self, script: &str) -> anyhow::Result<String> {
        Ok(self.sh(script)?.ok().with_context(|| script.to_owned())?.trim().to_owned())
    }

    /// Checks that a script prints `expected`, ignoring differences in whitespace.
    ///
    /// # Errors
    /// If the script fails or its output differs.
    pub fn prints(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        let output = self.ok(script)?;
        ensure!(output.split_whitespace().eq(expected.split_whitespace()), "{script}: {output:?}");
        Ok(())
    }

    /// Repeats a script until it prints `expected`.
    ///
    /// # Errors
    /// On timeout.
    pub fn eventually(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        wait_for(expected, WAIT_MAX, || self.prints(script, expected).map(Some))
    }

    /// Checks that a script fails with `reason` in its standard error.
    ///
    /// # Errors
    /// If the script succeeds or fails for a different reason.
    pub fn refuses(&self, script: &str, reason: &str) -> anyhow::Result<()> {
        let done = self.sh(script)?;
        ensure!(done.code != 0 && done.err.contains(reason), "{script}: {done:?}");
        Ok(())
    }

    /// Starts a command in the background.
    ///
    /// # Errors
    /// If it cannot be run.
    pub fn spawn(&self, line: &str) -> anyhow::Result<Background> {
        let output = NamedTempFile::new()?;
        let child = Command::new("env")
            .args(self.shell(&format!("exec {line} 2>&1")))
            .stdin(Stdio::null())
            .stdout(File::create(&output)?)
            .spawn()?;
        Ok(Background { child, output })
    }

    /// Sends a request such as `GET /nodes`, and returns the status and JSON body of the response.
    ///
    /// # Errors
    /// If no valid response arrives.
    pub fn http(&self, request: &str, body: &str) -> anyhow::Result<(u16, Value)> {
        let mut stream = UnixStream::connect(&self.0)?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        // With HTTP/1.0, the response is not chunked and ends when the connection closes.
        let whole = format!(
            "{request} HTTP/1.0\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(whole.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").context("no head")?;
        let status = head.split(' ').nth(1).context("no status")?.parse()?;
        Ok((status, serde_json::from_str(body).unwrap_or_else(|_| body.into())))
    }
}

impl Background {
    /// Waits until the output contains `text`, and returns all output so far.
    ///
    /// # Errors
    /// On timeout.
    pub fn wait_for(&self, text: &str) -> anyhow::Result<String> {
        wait_for(text, WAIT_MAX, || {
            let output = std::fs::read_to_string(&self.output)?;
            ensure!(output.contains(text), "{output}");
            Ok(Some(output))
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Returns the keys of dockerd's response that are missing from ours or have a different type.
/// Differences that the manual documents are ignored.
pub fn missing_keys(dockerd: &Value, ours: &Value) -> Vec<String> {
    let manual = include_str!("../../docs/reference/engine-api.md");
    let table = manual.split("### Keys that are absent").nth(1).unwrap_or_default();
    let rows = table.lines().take_while(|line| !line.starts_with('#'));
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let listed: Vec<_> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let missing = &shape("", dockerd) - &shape("", ours);
    missing
        .into_iter()
        .filter(|key| !listed.iter().any(|l| key.contains(&format!(".{l}:"))))
        .collect()
}

/// Returns `.Path.To.Key: kind` for every non-null element of a value.
fn shape(path: &str, value: &Value) -> BTreeSet<String> {
    let (kind, mut inner) = match value {
        Value::Null => return BTreeSet::new(),
        Value::Bool(_) => ("bool", BTreeSet::new()),
        Value::Number(_) => ("number", BTreeSet::new()),
        Value::String(_) => ("text", BTreeSet::new()),
        Value::Array(items) => ("list", items.iter().flat_map(|v| shape(path, v)).collect()),
        Value::Object(fields) => {
            let is_map = MAPS.iter().any(|map| path.ends_with(&format!(".{map}")));
            let field = |(key, value): (&String, _)| {
                shape(&format!("{path}.{}", if is_map { "*" } else { key }), value)
            };
            ("object", fields.iter().flat_map(field).collect())
        }
    };
    inner.insert(format!("{path}: {kind}"));
    inner
}
