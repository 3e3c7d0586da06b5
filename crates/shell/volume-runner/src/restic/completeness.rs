//! Tells a whole snapshot from one that lacks files.
//!
//! restic saves a snapshot even if it cannot read some files, and only its exit code says so. A
//! node whose disk has just failed cannot remove that snapshot, which is then the newest when the
//! node is recovered. So a tag states in advance how many files there are, and restic's own summary
//! says how many it has stored.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use super::ListedSnapshot;
use crate::error::{Context, Result};

const TAG_FILES: &str = "files=";

/// Returns the tag of a snapshot that must have at least so many files.
pub(super) fn tag(files: u64) -> String {
    format!("{TAG_FILES}{files}")
}

/// Counts the regular files that an upload from `dir` will read.
pub(super) async fn count_files(dir: &Path) -> Result<u64> {
    let targets = crate::host_path::backup_targets(dir)?;
    let roots = targets.iter().map(|target| dir.join(target)).collect();

    let counted = tokio::task::spawn_blocking(move || count_below(roots)).await;
    counted.unwrap_or_else(|error| Err(io::Error::other(error))).cannot("list the files")
}

/// Any error but a deletion fails the count, because a count that is too low would prove nothing.
fn count_below(mut unread: Vec<PathBuf>) -> io::Result<u64> {
    let mut files = 0;
    while let Some(path) = unread.pop() {
        match count_in(&path, &mut unread) {
            Ok(found) => files += found,
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
            Err(error) => {
                return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())));
            }
        }
    }
    Ok(files)
}

/// Counts a file, or the files of one directory, whose subdirectories it adds to `unread`.
fn count_in(path: &Path, unread: &mut Vec<PathBuf>) -> io::Result<u64> {
    let metadata = path.symlink_metadata()?;
    if !metadata.is_dir() {
        return Ok(u64::from(metadata.is_file()));
    }

    let mut files = 0;
    for entry in path.read_dir()? {
        let entry = entry?;
        let kind = entry.file_type()?;
        files += u64::from(kind.is_file());
        unread.extend(kind.is_dir().then(|| entry.path()));
    }
    Ok(files)
}

impl ListedSnapshot {
    /// Returns whether it has fewer files than its tag states. Earlier releases wrote no such tag.
    pub(super) fn lacks_files(&self) -> bool {
        let mut tags = self.tags.iter().flatten();
        let stated = tags.find_map(|tag| tag.strip_prefix(TAG_FILES)?.parse::<u64>().ok());
        let stored = self.summary.as_ref().map(|summary| summary.total_files_processed);
        stated.zip(stored).is_some_and(|(stated, stored)| stored < stated)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::super::steps::read_steps;
    use super::*;
    use crate::disk::DATA;

    #[test]
    fn only_a_snapshot_with_fewer_files_than_it_states_is_left_out() {
        let ids = |tags: &str, summary: &str| {
            let json =
                format!(r#"[{{"id":"a","time":"2027-01-01T00:00:00Z","tags":[{tags}]{summary}}}]"#);
            read_steps(json.as_bytes()).unwrap().len()
        };
        let stored = |files: u64| format!(r#","summary":{{"total_files_processed":{files}}}"#);

        assert_eq!(ids(r#""files=2""#, &stored(1)), 0);
        assert_eq!(ids(r#""files=1""#, r#","summary":{}"#), 0);
        assert_eq!(ids(r#""files=2""#, &stored(2)), 1);
        assert_eq!(ids(r#""files=2""#, &stored(3)), 1);
        assert_eq!(ids(r#""files=2""#, ""), 1);
        assert_eq!(ids(r#""scheduled""#, &stored(0)), 1);
    }

    #[tokio::test]
    async fn links_are_not_followed_except_that_to_a_host_path() {
        let (volume, staging) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let data = volume.path().join(DATA);
        fs::create_dir_all(data.join("deep/empty")).unwrap();
        fs::write(data.join("top"), "").unwrap();
        fs::hard_link(data.join("top"), data.join("deep/same")).unwrap();
        symlink("deep", data.join("to-directory")).unwrap();
        symlink("top", data.join("to-file")).unwrap();
        symlink(&data, staging.path().join(DATA)).unwrap();

        assert_eq!(count_files(volume.path()).await.unwrap(), 2);
        assert_eq!(count_files(staging.path()).await.unwrap(), 2);
    }
}
