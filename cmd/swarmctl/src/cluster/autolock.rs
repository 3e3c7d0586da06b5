//! `cluster unlock` and `cluster unlock-key`.

use std::io::{self, IsTerminal, Read};
use std::time::Duration;

use clap::Args;
use console::Term;
use rpc::Refusal;
use seal::Key;
use wire::api;
use wire::swarm::v1::{GetKeyRequest, UnlockRequest};

use super::unlock_key_change::{KeyChange, KeyChangeReason};
use super::{current_cluster, status};
use crate::client::{Client, call, retry_on_conflict};
use crate::error::{CliError, Result};
use crate::out;
use crate::wait::Wait;

/// The input limit, about twenty times the length of a key.
const INPUT_BYTES_MAX: u64 = 1024;

/// How long an unlocked manager may take to load its log.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_PERIOD: Duration = Duration::from_millis(50);

pub(super) const AUTOLOCK_OFF: &str =
    "there is no unlock key, since autolock is off; `swarmctl cluster update --autolock` makes one";

/// Flags of `cluster unlock-key`.
#[derive(Debug, Args)]
pub(crate) struct UnlockKeyArgs {
    /// Rotate the key; keep the old one for managers that are offline and for older backups
    #[arg(long)]
    rotate: bool,
    /// Show only the key
    #[arg(short, long)]
    quiet: bool,
}

/// Unlocks the manager, and waits until it responds.
///
/// # Errors
/// Fails if the manager is not locked or the key is wrong.
pub(super) async fn unlock(client: &Client) -> Result<()> {
    let failed = |why: &dyn std::fmt::Display| CliError::Failed(format!("cannot unlock: {why}"));
    match status::fetch(client).await {
        Ok(_) => return Err(failed(&"this manager is not locked")),
        Err(error) if error.is(Refusal::Locked) => {}
        Err(error) => return Err(error),
    }

    let text = read_key().map_err(|error| failed(&error))?;
    let key: Key = text.parse().map_err(|error| failed(&error))?;
    let unlock_key = key.expose().to_vec().into();
    call("unlock", client.lock().unlock(UnlockRequest { unlock_key })).await?;

    let started = async {
        let mut wait = Wait::begin().every(POLL_PERIOD);
        // The socket closes briefly. A manager that was demoted restarts as a worker.
        while status::fetch(client).await.is_err_and(|e| !e.is(Refusal::NoManager)) {
            wait.pause().await;
        }
    };
    tokio::time::timeout(START_TIMEOUT, started).await.map_err(|_| {
        let text = "the key is right, but the manager does not answer yet; see `swarmd status` \
                    and its log";
        CliError::NotConverged(text.into())
    })
}

/// Reads the key from the terminal without echo, or from standard input.
fn read_key() -> io::Result<String> {
    let terminal = Term::stderr();
    if io::stdin().is_terminal() && terminal.is_term() {
        terminal.write_str("Unlock key: ")?;
        return terminal.read_secure_line();
    }
    first_line(io::stdin().lock().take(INPUT_BYTES_MAX))
}

/// Returns the first line that is not blank, without waiting for the end of the input.
fn first_line(mut input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    loop {
        let has_ended = input.by_ref().take(1).read_to_end(&mut bytes)? == 0;
        let text = text::decode_lossy(&bytes);
        match text.trim_start().split_once('\n') {
            Some((line, _)) => return Ok(line.trim_end().to_owned()),
            None if !has_ended => {}
            None if text.trim().is_empty() => {
                return Err(io::Error::other("no key was given on standard input"));
            }
            None => return Ok(text.trim().to_owned()),
        }
    }
}

/// Prints or rotates the unlock key.
pub(super) async fn unlock_key(client: &Client, args: &UnlockKeyArgs) -> Result<()> {
    let format_key = |key: &str| {
        if args.quiet { key.to_owned() } else { instructions(key) }
    };

    if !args.rotate {
        let key = match cluster_key(client).await {
            Err(error) if error.is_transient() => own_key(client).await.ok_or(error)?,
            key => key?,
        };
        return out::print(&format_key(&key));
    }

    let change = KeyChange::begin(client, KeyChangeReason::Rotation, &format_key).await?;
    let rotated = retry_on_conflict(async || rotate(client, &change).await).await;
    change.finish(client, rotated, &format_key).await?;

    if args.quiet {
        Ok(())
    } else {
        out::print(
            "\nSuccessfully rotated manager unlock key.\nKeep the old one for managers that \
             are off now, and for backups that were taken with it.",
        )
    }
}

/// Returns the cluster's unlock key in text form.
pub(super) async fn cluster_key(client: &Client) -> Result<String> {
    let request = api::GetUnlockKeyRequest {};
    let answer = call("read the unlock key", client.ca().get_unlock_key(request)).await?;
    let key = Key::from_slice(&answer.unlock_key).map(|key| key.expose_text());
    key.ok_or_else(|| CliError::Failed(AUTOLOCK_OFF.into()))
}

/// Returns the unlock key that the connected manager has stored. This works without a leader, which
/// the cluster may lack while the other managers are locked.
async fn own_key(client: &Client) -> Option<String> {
    let answer = call("read the unlock key", client.lock().get_key(GetKeyRequest {})).await;
    let key = Key::from_slice(&answer.ok()?.unlock_key)?;
    out::note("no leader answers; this is the last key that this manager has heard of");
    Some(key.expose_text())
}

/// Formats the key with instructions for the operator.
pub(super) fn instructions(key: &str) -> String {
    format!(
        "A manager that restarts is locked until `swarmctl cluster unlock` is given this \
         key:\n\n    {key}\n\nKeep it away from the managers. Without it, neither they nor a \
         backup can be read."
    )
}

async fn rotate(client: &Client, change: &KeyChange) -> Result<()> {
    let cluster = current_cluster(client).await?;
    if !has_autolock(cluster.spec.as_ref()) {
        return Err(CliError::Failed(AUTOLOCK_OFF.into()));
    }
    let request = api::UpdateClusterRequest {
        cluster_id: cluster.id,
        cluster_version: cluster.meta.and_then(|meta| meta.version),
        spec: cluster.spec,
        rotation: Some(api::KeyRotation {
            manager_unlock_key: true,
            ..api::KeyRotation::default()
        }),
    };
    let mut control = client.control();
    call("rotate the unlock key", control.update_cluster(change.attach(request))).await?;
    Ok(())
}

fn has_autolock(spec: Option<&api::ClusterSpec>) -> bool {
    let config = spec.and_then(|spec| spec.encryption_config);
    config.is_some_and(|config| config.auto_lock_managers)
}
