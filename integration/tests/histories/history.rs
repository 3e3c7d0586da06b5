//! The steps of a history, their text, and how a history is shrunk.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Result, bail};

use crate::project::{Edit, Protection, Role, Source};

/// Steps, written with semicolons between them: `up; rename db; break web; up`.
#[derive(Debug, Clone)]
pub(crate) struct History(pub Vec<Step>);

#[derive(Debug, Clone)]
pub(crate) struct Step {
    pub text: String,
    pub action: Action,
}

#[derive(Debug, Clone)]
pub(crate) enum Action {
    Edit(Edit),
    /// Runs later commands with the home directory and the checkout of this account.
    SwitchAccount(String),
    /// Adds the workers `n2` and `n3`, which take all tasks. It must precede the first deploy.
    AddWorkers,
    /// Adds two managers that take no tasks. It must follow `AddWorkers`.
    AddManagers,
    /// Makes another manager the leader, if there is one.
    ChangeLeader,
    /// Plays the whole history with real containers and files, on hosts with their own engines.
    UseEngines,
    /// Starts a release without waiting for it, so that the next command interrupts it.
    StartRelease,
    Command(Command),
    /// Is skipped unless the cluster has workers and the application works.
    Node {
        name: String,
        event: NodeEvent,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Command {
    Deploy(Entrance),
    Rollback {
        release: Option<u32>,
    },
    RollBackService(Role),
    Restart(Role),
    /// Scales to zero and back. Unlike a replacement, a new replica waits for its dependencies.
    Rescale(Role),
    /// An update through the Engine API by a client that drops the labels of named volumes.
    PanelUpdate(Role),
    RunOnce(Role),
    Down,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entrance {
    Up,
    UpWithProfile,
    UpWithoutRollback,
    /// `stack deploy` gives paths another meaning, so a file with paths gets `compose up` instead.
    Stack,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NodeEvent {
    /// The node is drained, and then made active again.
    Drain,
    /// The cluster reboots the node, unless that would leave data behind.
    Reboot,
    /// The node is down for a while, and returns with its data.
    Outage,
    /// The node is lost with its data, which `node recover` gives up.
    Recovery,
    /// All volumes move to the node. Simulated nodes have no files, so they are only pinned there.
    Move,
}

impl History {
    /// Removes steps until no single one can go without making `still_fails` false.
    pub(crate) fn shrink(self, mut still_fails: impl FnMut(&Self) -> bool) -> Self {
        Self(shrink_steps(self.0, |steps| still_fails(&Self(steps.to_vec()))))
    }
}

/// Like [`History::shrink`], for steps of any kind.
pub(crate) fn shrink_steps<T: Clone>(
    mut steps: Vec<T>,
    mut still_fails: impl FnMut(&[T]) -> bool,
) -> Vec<T> {
    let mut chunk = steps.len().div_ceil(4);
    loop {
        let length_before = steps.len();

        let mut start = 0;
        while start + chunk <= steps.len() {
            let mut candidate = steps.clone();
            candidate.drain(start..start + chunk);
            if still_fails(&candidate) {
                steps = candidate;
            } else {
                start += chunk;
            }
        }

        if chunk == 1 && steps.len() == length_before {
            return steps;
        }
        chunk = chunk.div_ceil(2);
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let steps: Vec<&str> = self.0.iter().map(|step| step.text.as_str()).collect();
        f.write_str(&steps.join("; "))
    }
}

impl FromStr for History {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut steps = Vec::new();
        for step in text.split(';').map(str::trim) {
            let words: Vec<&str> = step.split_whitespace().collect();
            let action = parse_action(&words).with_context(|| format!("invalid step {step:?}"))?;
            steps.push(Step { text: step.to_owned(), action });
        }
        Ok(Self(steps))
    }
}

fn parse_action(words: &[&str]) -> Result<Action> {
    let deploy = |entrance| Action::Command(Command::Deploy(entrance));
    let on_node = |name: &str, event| Action::Node { name: name.to_owned(), event };

    Ok(match *words {
        ["as", account] => Action::SwitchAccount(account.to_owned()),
        ["add-workers"] => Action::AddWorkers,
        ["add-managers"] => Action::AddManagers,
        ["change-leader"] => Action::ChangeLeader,
        ["use-engines"] => Action::UseEngines,
        ["up-without-waiting"] => Action::StartRelease,
        ["up"] => deploy(Entrance::Up),
        ["up-with-profile"] => deploy(Entrance::UpWithProfile),
        ["up-without-rollback"] => deploy(Entrance::UpWithoutRollback),
        ["stack-deploy"] => deploy(Entrance::Stack),
        ["rollback"] => Action::Command(Command::Rollback { release: None }),
        ["rollback", number] => {
            Action::Command(Command::Rollback { release: Some(number.parse()?) })
        }
        ["service-rollback", role] => Action::Command(Command::RollBackService(parse_role(role)?)),
        ["restart", role] => Action::Command(Command::Restart(parse_role(role)?)),
        ["rescale", role] => Action::Command(Command::Rescale(parse_role(role)?)),
        ["panel-update", role] => Action::Command(Command::PanelUpdate(parse_role(role)?)),
        ["run", role] => Action::Command(Command::RunOnce(parse_role(role)?)),
        ["down"] => Action::Command(Command::Down),
        ["reboot", name] => on_node(name, NodeEvent::Reboot),
        ["drain", node] => on_node(node, NodeEvent::Drain),
        ["outage", node] => on_node(node, NodeEvent::Outage),
        ["recover", node] => on_node(node, NodeEvent::Recovery),
        ["move-to", node] => on_node(node, NodeEvent::Move),
        _ => Action::Edit(parse_edit(words)?),
    })
}

fn parse_edit(words: &[&str]) -> Result<Edit> {
    Ok(match *words {
        ["mount", role, source, target] => Edit::Mount {
            role: parse_role(role)?,
            target: target.to_owned(),
            source: Source(source.to_owned()),
        },
        ["unmount", role, target] => {
            Edit::Unmount { role: parse_role(role)?, target: target.to_owned() }
        }
        ["rename", role] => Edit::Rename(parse_role(role)?),
        ["upgrade", role] => Edit::Upgrade(parse_role(role)?),
        ["break", role] => Edit::Break(parse_role(role)?),
        ["repair"] => Edit::Repair,
        ["add-backups", role] => Edit::Protect(parse_role(role)?, Protection::Backups),
        ["add-exclusive", role] => Edit::Protect(parse_role(role)?, Protection::Exclusiveness),
        ["remove-backups"] => Edit::Unprotect(Protection::Backups),
        ["remove-exclusive"] => Edit::Unprotect(Protection::Exclusiveness),
        _ => bail!("no such action"),
    })
}

fn parse_role(word: &str) -> Result<Role> {
    Role::ALL.into_iter().find(|role| role.as_str() == word).context("no such service")
}

#[test]
fn shrinking_leaves_only_the_steps_that_a_failure_needs() -> Result<()> {
    let history: History = "up; as bob; rename db; up; run db; down; rollback 2; up".parse()?;

    let shrunk = history.shrink(|candidate| {
        let text = candidate.to_string();
        text.contains("rename") && text.contains("rollback")
    });

    assert_eq!(shrunk.to_string(), "rename db; rollback 2");
    Ok(())
}
