//! Exit codes. A test checks them against the systemd unit's `RestartPreventExitStatus`.

use std::io::Write;
use std::process::ExitCode;

use node::NodeError;

use crate::journal;

/// Success.
pub(crate) const DONE: ExitCode = ExitCode::SUCCESS;

/// A general failure.
pub(crate) const FAILED: ExitCode = ExitCode::FAILURE;

/// The command line is invalid. clap uses the same code.
pub(crate) const USAGE: u8 = 2;

/// The demo did not converge in time, or the node is not ready.
pub(crate) const NOT_READY: u8 = 3;

/// The node was removed from its cluster: starting it again cannot help.
pub(crate) const REMOVED: u8 = 4;

/// The state directory has lost data, its disk failed, or it is a copy. Restarting the node could
/// violate its durability guarantees.
pub(crate) const STATE_LOST: u8 = 5;

type Predicate = fn(&NodeError) -> bool;

/// The errors that a restart cannot fix, with their exit codes.
const FINAL: [(u8, Predicate); 3] = {
    use NodeError as E;
    [
        (USAGE, |e| matches!(e, E::NoManager | E::Locked { .. } | E::WrongKey(_))),
        (REMOVED, |e| matches!(e, E::Removed { .. })),
        (STATE_LOST, |e| {
            matches!(
                e,
                E::DiskFailed(_)
                    | E::OldCopy(_)
                    | E::Superseded(_)
                    | E::DamagedLog { .. }
                    | E::LostLog { .. }
                    | E::KeysLost { .. }
                    | E::UnidentifiedCluster { .. }
                    | E::RestoreInterrupted { .. }
                    | E::Duplicate(_)
            )
        }),
    ]
};

/// Returns the exit code for an error.
pub(crate) fn of(error: &anyhow::Error) -> ExitCode {
    let found = FINAL.iter().find(|(_, covers)| error.downcast_ref().is_some_and(covers));
    found.map_or(FAILED, |(code, _)| ExitCode::from(*code))
}

/// Formats an error with its causes. The message of a `NodeError` already includes them.
pub(crate) fn format_error(error: &anyhow::Error) -> String {
    match error.downcast_ref::<NodeError>() {
        Some(whole) => whole.to_string(),
        None => format!("{error:#}"),
    }
}

/// Prints the final error to standard error, and ignores write failures.
pub(crate) fn print_error(message: &str) {
    let mut text = format!("swarmd: {message}\n").into_bytes();
    if journal::is_stderr() {
        text = journal::with_priority(tracing::Level::ERROR, &text);
    }
    let _ignored = std::io::stderr().write_all(&text);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_disk_failed_is_not_started_again_by_its_unit() {
        let error = NodeError::DiskFailed("cannot sync the raft log".to_owned());
        assert_eq!(of(&error.into()), ExitCode::from(STATE_LOST));
        let unit = include_str!("../../../packaging/swarmd.service");
        let codes = FINAL.map(|(code, _)| code.to_string()).join(" ");
        let never = format!("RestartPreventExitStatus={codes}\n");
        assert!(unit.contains(&never), "{unit}");
    }
}
