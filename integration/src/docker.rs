//! A socket of Docker's Engine API, as the docker command and plain HTTP see it.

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

/// Objects whose keys are data.
const MAPS: [&str; 5] = ["Labels", "Options", "Sysctls", "Containers", "Services"];

/// A client of the socket at this path.
#[derive(Debug, Clone)]
pub struct Docker(pub PathBuf);

/// A command in the background; it is killed when this is dropped.
pub struct Background {
    child: Child,
    output: NamedTempFile,
}

impl Cluster {
    /// A client of a node's default socket.
    pub fn docker(&self, node: usize) -> Docker {
        Docker(self.node(node).socket.with_extension("docker.sock"))
    }
}

impl Docker {
    /// Whether there is a docker command; says so if there is not.
    ///
    /// # Errors
    /// If there is none and `CI` is set.
    pub fn is_installed() -> anyhow::Result<bool> {
        let found = Command::new("docker").arg("--version").output().is_ok();
        if !found {
            test_skip::skip("needs the docker command");
        }
        Ok(found)
    }

    /// Arguments of `env` for a shell in which `docker` means this socket.
    fn shell(&self, script: &str) -> [String; 5] {
        let host = format!("DOCKER_HOST=unix://{}", self.0.display());
        ["--unset=DOCKER_CONTEXT", &host, "sh", "-ec", script].map(str::to_owned)
    }

    /// Runs a shell script.
    ///
    /// # Errors
    /// If it cannot be run; what it answers is in the output.
    pub fn sh(&self, script: &str) -> anyhow::Result<Output> {
        ctl::run(
            Path::new("env"),
            &self.shell(script).each_ref().map(String::as_str),
        )
    }

    /// What a script prints, trimmed.
    ///
    /// # Errors
    /// If it fails.
    pub fn ok(&self, script: &str) -> anyhow::Result<String> {
        Ok(self
            .sh(script)?
            .ok()
            .with_context(|| script.to_owned())?
            .trim()
            .to_owned())
    }

    /// That a script prints these words.
    ///
    /// # Errors
    /// If it does not.
    pub fn prints(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        let said = self.ok(script)?;
        ensure!(
            said.split_whitespace().eq(expected.split_whitespace()),
            "{script}: {said:?}"
        );
        Ok(())
    }

    /// Repeats a script until it prints these words.
    ///
    /// # Errors
    /// If it does not in time.
    pub fn eventually(&self, script: &str, expected: &str) -> anyhow::Result<()> {
        wait_for(expected, WAIT_MAX, || {
            self.prints(script, expected).map(Some)
        })
    }

    /// That a script fails for this reason.
    ///
    /// # Errors
    /// If it does not.
    pub fn refuses(&self, script: &str, reason: &str) -> anyhow::Result<()> {
        let done = self.sh(script)?;
        ensure!(
            done.code != 0 && done.err.contains(reason),
            "{script}: {done:?}"
        );
        Ok(())
    }

    /// Starts one command.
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

    /// Status and JSON of the answer to a request such as `GET /nodes`.
    ///
    /// # Errors
    /// If there is no answer.
    pub fn http(&self, request: &str, body: &str) -> anyhow::Result<(u16, Value)> {
        let mut stream = UnixStream::connect(&self.0)?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        // HTTP/1.0, so that the answer comes without chunks and ends with the connection.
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
        Ok((
            status,
            serde_json::from_str(body).unwrap_or_else(|_| body.into()),
        ))
    }
}

impl Background {
    /// Waits until it has printed a text, and gives all that it has printed.
    ///
    /// # Errors
    /// If it does not in time.
    pub fn wait_for(&self, text: &str) -> anyhow::Result<String> {
        wait_for(text, WAIT_MAX, || {
            let said = std::fs::read_to_string(&self.output)?;
            ensure!(said.contains(text), "{said}");
            Ok(Some(said))
        })
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ended = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// The keys of dockerd's answer that ours lacks or has with another kind of value, but for those
/// that the manual lists as differences.
pub fn missing_keys(dockerd: &Value, ours: &Value) -> Vec<String> {
    let manual = include_str!("../../docs/guides/docker-api.md");
    let table = manual
        .split("### Keys that are absent")
        .nth(1)
        .unwrap_or_default();
    let rows = table.lines().take_while(|line| !line.starts_with('#'));
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    let listed: Vec<_> = cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    let missing = &shape("", dockerd) - &shape("", ours);
    missing
        .into_iter()
        .filter(|key| !listed.iter().any(|l| key.contains(&format!(".{l}:"))))
        .collect()
}

/// `.Path.To.Key: kind` of everything in a value but `null`.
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
