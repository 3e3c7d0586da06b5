//! `restore` and `recover`.

use std::io::Write;
use std::process::ExitCode;

use crate::cli::{RecoverArgs, RestoreArgs};
use crate::entry::Entry;
use crate::{exit, run, token, unlock};

const WHAT_NEXT: &str = "\
Nothing was changed. If more than half of these managers can be started, start them: that is all.
A locked manager does not answer the others, so unlock it before you count it as lost.
Otherwise, run this on each survivor and take the one with the highest term, and of those the one
with the highest index. There, `swarmd run --force-new-cluster` takes all others out of the log;
after that, `swarmd run` on the other survivors lets them in again.";

const UNDONE: &str = "\
Every change made after that time is undone:
  - Tasks created since then are stopped. No volume is deleted: a container with anonymous volumes
    is kept, and its node logs its name.
  - Nodes removed since then are members again. Remove each with `swarmctl node rm --force NODE`.
  - Join tokens rotated since then are valid again. Rotate them with
    `swarmctl join-token --rotate manager` and `swarmctl join-token --rotate worker`.
  - Secrets, configs, the unlock key and the root CA are those of the backup.";

/// Tells the operator what a restore has done, and what it has undone.
pub(crate) fn write_summary(out: &mut impl Write, done: &node::Restored) -> std::io::Result<()> {
    writeln!(out, "Restored the backup taken at {}.", done.taken_at)?;
    if done.is_drill {
        return writeln!(
            out,
            "This drill is a separate cluster, and its node is drained."
        );
    }
    writeln!(out, "{UNDONE}")?;
    if let Some(node) = done.kept_node {
        writeln!(out, "This machine remains node {node} and keeps its tasks.")?;
    }
    if let Some(dir) = &done.replaced {
        let dir = dir.display();
        writeln!(
            out,
            "The previous state, with its keys, is in {dir}. Delete it when you no longer need it."
        )?;
    }
    Ok(())
}

/// Shows a backup, or runs a node from it.
pub(crate) fn restore(args: RestoreArgs) -> anyhow::Result<ExitCode> {
    let RestoreArgs {
        file,
        dry_run,
        drill,
        force,
        allow_second_cluster,
        key,
        common,
        node,
    } = args;
    if dry_run {
        writeln!(
            std::io::stdout(),
            "{}",
            node::Backup::read(&file, unlock::read(&key)?.as_ref())?.describe()
        )?;
        return Ok(exit::DONE);
    }
    token::discard()?;
    let options = node::RestoreOptions {
        drill,
        force,
        allow_second_cluster,
    };
    let entry = Entry {
        unlock_key: unlock::read(&key)?,
        ..node::Start::Restore { file, options }.into()
    };
    run::node(common, node, entry)
}

/// Shows what a stopped manager holds, and how to go on.
pub(crate) fn recover(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let key = unlock::read(&args.key)?;
    let held = node::describe_survivor(&args.daemon.state_dir, key.as_ref())?;
    writeln!(std::io::stdout(), "{held}\n\n{WHAT_NEXT}")?;
    Ok(exit::DONE)
}
