//! Lists the repositories of a target. restic opens one repository, and cannot find the others.

mod s3;

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use types::backup::{CLUSTER_REPOSITORY, REPOSITORIES_MAX, VOLUMES_DIRECTORY};
use types::operation::OperationOutcome;
use wire::swarm::v1::OperationOrder;

use crate::error::{Context, Error, Result};

const TIMEOUT: Duration = Duration::from_secs(30);

/// The entries of a target's directory of volumes.
#[derive(Debug, Default, PartialEq, Eq)]
struct Entries {
    names: Vec<String>,
    is_truncated: bool,
}

/// Adds the repositories of an order's target to the outcome of a listing. If some or all are
/// unknown, the message says why. The snapshots are of use without them.
pub(crate) async fn add_to(outcome: &mut OperationOutcome, order: &OperationOrder) {
    let listed = tokio::time::timeout(TIMEOUT, list(order)).await;
    let Entries { mut names, is_truncated } = match listed {
        Ok(Ok(entries)) => entries,
        Ok(Err(error)) => {
            outcome.message = error.to_string();
            return;
        }
        Err(_) => {
            outcome.message = format!("it did not answer within {}s", TIMEOUT.as_secs());
            return;
        }
    };

    if is_truncated || names.len() >= REPOSITORIES_MAX {
        "it has more volumes than one listing can name".clone_into(&mut outcome.message);
    }
    names.sort();
    let volumes = names.iter().map(|name| format!("{VOLUMES_DIRECTORY}/{name}"));
    let all = std::iter::once(CLUSTER_REPOSITORY.to_owned()).chain(volumes);
    outcome.repositories = all.take(REPOSITORIES_MAX).collect();
}

async fn list(order: &OperationOrder) -> Result<Entries> {
    if let Some(url) = order.location.strip_prefix("s3:") {
        return Box::pin(s3::list(url, &order.credentials)).await;
    }

    let dir = PathBuf::from(&order.location).join(VOLUMES_DIRECTORY);
    let mut entries = match tokio::fs::read_dir(&dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Entries::default()),
        opened => opened.cannot_at("read", &dir)?,
    };

    let mut names = Vec::new();
    while let Some(entry) = entries.next_entry().await.cannot_at("read", &dir)? {
        names.extend(entry.file_name().into_string());
    }
    Ok(Entries { names, is_truncated: false })
}

fn foreign(error: impl std::fmt::Display) -> Error {
    Error::new(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_without_volumes_is_told_apart_from_one_that_cannot_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = dir.path().join(VOLUMES_DIRECTORY);
        let location = dir.path().display().to_string();
        let order = OperationOrder { location, ..OperationOrder::default() };
        let listed = async || {
            let mut outcome = OperationOutcome::default();
            add_to(&mut outcome, &order).await;
            outcome
        };
        assert_eq!(listed().await.repositories, ["cluster"]);

        std::fs::write(&volumes, "").unwrap();
        let unread = listed().await;
        assert!(unread.repositories.is_empty() && unread.message.contains("cannot read"));

        std::fs::remove_file(&volumes).unwrap();
        std::fs::create_dir_all(volumes.join("data@2")).unwrap();
        assert_eq!(listed().await.repositories, ["cluster", "volumes/data@2"]);
    }
}
