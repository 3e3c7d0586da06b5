//! The `restore` and `recover` commands, for the cluster state.

use std::process::ExitCode;

use crate::cli::{RecoverArgs, RestoreArgs};
use crate::report::print_result;
use crate::start_options::StartOptions;
use crate::{exit, join_token, run, unlock};

const WHAT_NEXT: &str = "\
Nothing was changed. If more than half of these managers can be started, start them: that is all.
A locked manager does not answer the others, so unlock it before you count it as lost.
Otherwise, run this on each survivor and take the one with the highest term, and of those the one
with the highest index. There, `swarmd run --force-new-cluster` takes all others out of the log;
after that, `swarmd run` on the other survivors lets them in again.";

/// Restores a backup and runs the node, or only describes the backup.
pub(crate) fn restore(args: RestoreArgs) -> anyhow::Result<ExitCode> {
    let RestoreArgs { file, dry_run, drill, force, allow_second_cluster, key, common, node } = args;
    if dry_run {
        let backup = node::StateBackup::read(&file, unlock::read(&key)?.as_ref())?;
        print_result(format!("{}\n", backup.describe()).as_bytes())?;
        return Ok(exit::DONE);
    }
    join_token::discard()?;
    let options = node::RestoreOptions { drill, force, allow_second_cluster };
    let start_options = StartOptions {
        unlock_key: unlock::read(&key)?,
        ..node::Start::Restore { file, options }.into()
    };
    run::node(common, node, start_options)
}

/// Describes a stopped manager's state and the next steps.
pub(crate) fn recover(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let key = unlock::read(&args.key)?;
    let held = node::describe_survivor(&args.daemon.state_dir, key.as_ref())?;
    print_result(format!("{held}\n\n{WHAT_NEXT}\n").as_bytes())?;
    Ok(exit::DONE)
}
