//! Reads the unlock key from a file, or waits for an operator to provide it.

use std::path::Path;

use anyhow::Context;
use docker_server::{Phase, Server};
use node::{LOCKED, Locked, Start};
use seal::Key;

use crate::cli::{KeyArgs, NodeArgs};
use crate::start_options::StartOptions;
use crate::{detach, join_token, report};

/// Reads the key from `--unlock-key-file`, if that is given.
pub(crate) fn read(args: &KeyArgs) -> anyhow::Result<Option<Key>> {
    let Some(path) = &args.unlock_key_file else {
        return Ok(None);
    };
    // A child in the background is given the key by its parent.
    let (line, from) = if path == Path::new(join_token::STDIN) || detach::is_child() {
        (join_token::first_line(std::io::stdin()), "standard input".into())
    } else {
        let line = std::fs::File::open(path).and_then(join_token::first_line);
        (line, path.to_string_lossy())
    };
    let key = || anyhow::Ok(Some(line?.parse()?));
    key().with_context(|| format!("cannot read the unlock key from {from}"))
}

/// Begins to wait for the key, if this start needs one and has none.
pub(crate) async fn find(
    args: &NodeArgs,
    start_options: &StartOptions,
) -> anyhow::Result<Option<Locked>> {
    match (&start_options.start, &start_options.unlock_key) {
        (Start::Run { .. }, None) => Ok(Locked::find(&args.state_dir, &args.control_socket).await?),
        _ => Ok(None),
    }
}

/// Reports that the daemon is locked. systemd is notified that the daemon has started. Otherwise
/// the boot would wait for the daemon, and an operator could not log in to unlock it.
pub(crate) fn announce(locked: &Locked, state_dir: &Path, api: &Server) {
    api.set_phase(Phase::Locked(locked.unlocker()));
    tracing::warn!("{LOCKED}");
    report::without_node(state_dir, LOCKED);
    report::print_line(format_args!("{}{LOCKED}", detach::WAITING));
}

/// Clears the locked status, and releases the directory and the socket for the node.
pub(crate) async fn finish(locked: Locked, state_dir: &Path, api: &Server) {
    api.set_phase(Phase::Pending);
    report::without_node(state_dir, "the node is starting");
    locked.close().await;
}
