//! The `restore` and `recover` commands, for the cluster state.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use manager_client::{credentials_file, input};
use node::KitOptions;
use wire::kit::Kit;

use crate::cli::{KitArgs, RecoverArgs, RestoreArgs};
use crate::report::print_result;
use crate::restore_input::RestoreInput;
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
    let RestoreArgs { file, dry_run, drill, force, allow_second_cluster, kit, key, common, node } =
        args;
    if !dry_run {
        // This may restart the program, so it precedes the reading of a pipe.
        join_token::discard()?;
    }

    let attempt = || format!("cannot restore {}", file.display());
    let stdin = Path::new(join_token::STDIN);
    ensure!(
        file != stdin || key.unlock_key_file.as_deref() != Some(stdin),
        "only one of the file and the unlock key can come from standard input"
    );
    let source = RestoreInput::open(&file).with_context(attempt)?;
    let kit = read_kit(&source.text, kit).with_context(attempt)?;
    let file = source.path.clone();

    if dry_run {
        let unlock_key = unlock::read(&key)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let opening = node::StateBackup::open(&file, kit.as_deref(), unlock_key.as_ref());
        let backup = runtime.block_on(opening)?;
        print_result(format!("{}\n", backup.describe()).as_bytes())?;
        return Ok(exit::DONE);
    }

    let options = node::RestoreOptions { drill, force, allow_second_cluster };
    let start_options = StartOptions {
        unlock_key: unlock::read(&key)?,
        ..node::Start::Restore { file, options, kit }.into()
    };
    run::node(common, node, start_options)
}

/// Reads a text as a kit. Returns `None` if it is something else, such as a backup.
fn read_kit(text: &str, args: KitArgs) -> anyhow::Result<Option<Box<KitOptions>>> {
    if !Kit::is_in(text) {
        ensure!(args == KitArgs::default(), "it is not a readable kit, which these flags need");
        return Ok(None);
    }

    let credentials = match &args.credentials_file {
        Some(path) => {
            // The process in the background reads the file again.
            ensure!(path.is_file(), "{} is not a regular file", path.display());
            credentials_file::parse(&input::text(path)?)
                .map_err(|why| anyhow!("cannot read {}: {why}", path.display()))?
        }
        None => Vec::new(),
    };
    Ok(Some(Box::new(KitOptions {
        kit: Kit::read(text)?,
        target: args.target,
        snapshot: args.snapshot.map(|id| id.to_ascii_lowercase()),
        credentials,
        skips_images: args.no_images,
    })))
}

/// Describes a stopped manager's state and the next steps.
pub(crate) fn recover(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    let key = unlock::read(&args.key)?;
    let held = node::describe_survivor(&args.daemon.state_dir, key.as_ref())?;
    print_result(format!("{held}\n\n{WHAT_NEXT}\n").as_bytes())?;
    Ok(exit::DONE)
}
