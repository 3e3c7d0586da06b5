//! Runs `swarmctl` and parses its listings.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use serde_json::Value;

/// A command that takes longer counts as hung. `--timeout` bounds the waits of `swarmctl`, and no
/// test sets a higher one.
const COMMAND_SECS_MAX: &str = "120";

/// The output and exit code of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Output {
    /// Exit code; 124 if it hung.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Output {
    /// Returns the standard output of a command that must succeed.
    ///
    /// # Errors
    /// If the command failed. The error includes its output.
    pub fn ok(self) -> anyhow::Result<String> {
        match self.code {
            0 => Ok(self.out),
            code => bail!("exit code {code}: {}{}", self.err, self.out),
        }
    }

    /// Returns the standard error of a command that must fail with this exit code.
    ///
    /// # Errors
    /// If the exit code differs or standard error is empty.
    pub fn refused(self, code: i32) -> anyhow::Result<String> {
        if self.code == code && !self.err.trim().is_empty() {
            return Ok(self.err);
        }
        bail!("expected exit code {code} and a reason, got {self:?}")
    }
}

/// Runs a program to completion, with a timeout.
pub(crate) fn run(program: &Path, args: &[&str]) -> anyhow::Result<Output> {
    let done = Command::new("timeout")
        .args(["--kill-after=1", COMMAND_SECS_MAX])
        .arg(program)
        .args(args)
        .output()
        .with_context(|| format!("run {}", program.display()))?;
    Ok(Output {
        code: done.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&done.stdout).into_owned(),
        err: String::from_utf8_lossy(&done.stderr).into_owned(),
    })
}

/// A `swarmctl` client for one node's control socket.
#[derive(Debug, Clone)]
pub(crate) struct Ctl {
    pub(crate) program: PathBuf,
    pub(crate) socket: PathBuf,
}

impl Ctl {
    pub(crate) fn run(&self, args: &[&str]) -> anyhow::Result<Output> {
        let socket = self.socket.display().to_string();
        let line: Vec<_> = ["--socket", &socket].into_iter().chain(args.iter().copied()).collect();
        run(&self.program, &line)
    }

    /// Runs a list command and parses one JSON object per line.
    fn rows<T>(&self, args: &[&str], row: fn(&Value) -> Option<T>) -> anyhow::Result<Vec<T>> {
        let line: Vec<_> = args.iter().copied().chain(["--format", "json"]).collect();
        let text = self.run(&line)?.ok().with_context(|| format!("swarmctl {args:?}"))?;
        let read = |line: &str| {
            let value: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
            row(&value).with_context(|| format!("fields are missing in {line}"))
        };
        text.lines().filter(|line| !line.is_empty()).map(read).collect()
    }

    pub(crate) fn nodes(&self) -> anyhow::Result<Vec<NodeRow>> {
        self.rows(&["node", "ls"], NodeRow::of)
    }

    /// Returns the number of raft voters that the node reports.
    pub(crate) fn voters(&self) -> anyhow::Result<usize> {
        let text = self
            .run(&["cluster", "status", "--format", "json"])?
            .ok()
            .context("swarmctl cluster status")?;
        let status: Value = serde_json::from_str(&text)?;
        let members = status["Members"].as_array().context("find the members")?;
        let role = |member: &Value| member["Role"].as_str().unwrap_or_default().to_lowercase();
        let votes = |member: &&Value| ["leader", "follower"].contains(&role(member).as_str());
        Ok(members.iter().filter(votes).count())
    }

    pub(crate) fn services(&self) -> anyhow::Result<Vec<ServiceRow>> {
        self.rows(&["service", "ls"], ServiceRow::of)
    }

    pub(crate) fn tasks(&self, service: &str) -> anyhow::Result<Vec<TaskRow>> {
        self.rows(&["service", "ps", "--no-trunc", service], TaskRow::of)
    }
}

/// A line of `node ls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeRow {
    /// The node ID.
    pub id: String,
    /// Host name.
    pub hostname: String,
    /// "Ready", "Down", …
    pub status: String,
    /// "Active", "Pause", "Drain".
    pub availability: String,
    /// "Leader", "Reachable", "Unreachable"; empty for a worker.
    pub manager_status: String,
}

/// A line of `service ls`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceRow {
    /// The service name.
    pub name: String,
    /// Running and desired replicas, such as "10/10".
    pub replicas: String,
}

/// A line of `service ps`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRow {
    /// The task ID.
    pub id: String,
    /// The task name, such as "web.1".
    pub name: String,
    /// The host name of the assigned node, or empty if the task is unassigned.
    pub node: String,
    /// The desired state, in lower case.
    pub desired: String,
    /// The first word of the current state, in lower case.
    pub state: String,
    /// The reason why the task is pending or has failed.
    pub error: String,
}

fn text(value: &Value, field: &str) -> Option<String> {
    Some(value.get(field)?.as_str()?.to_owned())
}

impl NodeRow {
    fn of(value: &Value) -> Option<Self> {
        Some(Self {
            id: text(value, "ID")?,
            hostname: text(value, "Hostname")?,
            status: text(value, "Status")?,
            availability: text(value, "Availability")?,
            manager_status: text(value, "ManagerStatus")?,
        })
    }
}

impl ServiceRow {
    fn of(value: &Value) -> Option<Self> {
        Some(Self { name: text(value, "Name")?, replicas: text(value, "Replicas")? })
    }
}

impl TaskRow {
    fn of(value: &Value) -> Option<Self> {
        let current = text(value, "CurrentState")?.to_lowercase();
        Some(Self {
            id: text(value, "ID")?,
            name: text(value, "Name")?,
            node: text(value, "Node")?,
            desired: text(value, "DesiredState")?.to_lowercase(),
            state: current.split_whitespace().next()?.to_owned(),
            error: text(value, "Error")?,
        })
    }

    /// Returns whether both the desired and the current state are `running`.
    pub fn is_running(&self) -> bool {
        self.desired == "running" && self.state == "running"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_task_counts_as_running_only_if_it_should_run() {
        let row = |desired: &str, state: &str| {
            let value = json!({"ID": "x", "Name": "web.1", "Node": "n1", "Error": "",
                "DesiredState": desired, "CurrentState": format!("{state} 3 seconds ago")});
            TaskRow::of(&value).unwrap()
        };
        assert!(row("Running", "Running").is_running());
        assert!(!row("Shutdown", "Running").is_running());
        assert!(!row("Running", "Starting").is_running());
    }
}
