//! Commits the entries of [`migration`], which is the first act of a leader.
//!
//! Until they are in the log, the store refuses all other writes. See `design/upgrades.md`.

use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomic_write_file::AtomicWriteFile;
use cluster_state::State;
use futures_util::future::try_join_all;
use leadership::{EndReason, Leadership};
use migration::Voter;
use raft_store::ReplicatedStore;
use raft_store::quorum::Quorum;
use wire::state_backup::Header;

use crate::state_backup;

/// How long a leader waits for the reports of the other managers, which arrive every few seconds.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The pause after a backup has failed, so that a single manager does not rewrite it in a loop.
const FAILURE_PAUSE: Duration = Duration::from_secs(2);

/// Saves a backup of a state that is older than the last release's level, and migrates it.
pub(super) async fn run(
    store: &ReplicatedStore,
    quorum: &dyn Quorum,
    leadership: Leadership,
    state_dir: &Path,
) -> Result<(), EndReason> {
    let old_state = store.state();
    if !old_state.awaits_migration() {
        return Ok(());
    }

    wait_for_majority(quorum).await?;

    let from = old_state.feature_level();
    let backup = backup_path(state_dir, from);
    let header = state_backup::header(quorum);
    let path = backup.clone();
    let saved = tokio::task::spawn_blocking(move || save_backup(&path, &header, &old_state));
    if let Err(error) = saved.await.map_err(io::Error::from).flatten() {
        tokio::time::sleep(FAILURE_PAUSE).await;
        return Err(EndReason::NotMigrated(format!(
            "cannot save a backup of it in {}: {error}; free some space on that disk, and the \
             migration starts by itself",
            backup.display()
        )));
    }

    while let Some(plan) = migration::next(&store.state()) {
        let (proposals, dropped) =
            store.propose_plan(leadership, plan).ok_or(EndReason::Deposed)?;
        try_join_all(proposals).await.map_err(|why| EndReason::Refused(why.to_string()))?;

        // Nothing else writes, so the same step would be dropped again.
        if dropped > 0 {
            let why = "a service is too large for the log once its reserved labels are renamed; \
                       start the earlier release again, and remove those labels";
            return Err(EndReason::NotMigrated(why.to_owned()));
        }
    }

    let to = store.state().feature_level();
    tracing::info!(
        from,
        to,
        backup = %backup.display(),
        "the cluster state is migrated; its backup holds all secrets, so delete it when you no \
         longer need it"
    );
    Ok(())
}

async fn wait_for_majority(quorum: &dyn Quorum) -> Result<(), EndReason> {
    let wait = async {
        while !migration::has_majority(&voters(quorum)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    tokio::time::timeout(REPORTS_TIMEOUT, wait).await.map_err(|_| {
        EndReason::NotMigrated(format!(
            "most managers run a release before {}, or do not answer; stop swarmd on all nodes, \
             and start them with this version",
            types::previous::RELEASE
        ))
    })
}

fn voters(quorum: &dyn Quorum) -> Vec<Voter> {
    let reports = quorum.reports();
    quorum
        .members()
        .iter()
        .filter(|member| member.voter)
        .map(|member| Voter {
            level_max: reports.get(&member.raft_id).map(|report| report.level_max),
        })
        .collect()
}

/// The name has the level, so that a leader that continues a migration keeps the earlier backup.
fn backup_path(state_dir: &Path, level: u32) -> PathBuf {
    state_dir.join(disk_storage::UPGRADE_BACKUPS).join(format!("level-{level}.backup"))
}

/// Writes a file of `swarmctl cluster backup`. It has all secrets, so only its owner may read it.
fn save_backup(path: &Path, header: &Header, state: &State) -> io::Result<()> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    directory.parent().map_or(Ok(()), disk_storage::sync_dir)?;

    let mut file = AtomicWriteFile::options().mode(0o600).open(path)?;
    wire::state_backup::write(header, state, |chunk| file.write_all(&chunk))?;
    file.commit()
}
