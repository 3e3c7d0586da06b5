//! Notices the first write to a volume of an image at once.
//!
//! A task waits for such a volume only if the leader knows that it has been written to, and the
//! node may fail before its next regular report.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use tokio::net::unix::pipe::Receiver;

/// The maximum number of directories to watch. The regular reports cover the others.
const DIRECTORIES_MAX: usize = 2_000;

/// A watch on some volumes.
pub(crate) struct FirstWrites(Option<Receiver>);

impl FirstWrites {
    /// Begins to watch these directories, and those below them.
    pub(crate) async fn watch(directories: Vec<PathBuf>) -> Self {
        if directories.is_empty() {
            return Self(None);
        }

        let watched = tokio::task::spawn_blocking(move || watch_trees(directories)).await;
        // The queue of events is read like a pipe.
        let registered =
            watched.map_err(io::Error::other).flatten().and_then(Receiver::from_owned_fd_unchecked);
        if let Err(error) = &registered {
            tracing::debug!(%error, "cannot watch the volumes of images; continuing");
        }
        Self(registered.ok())
    }

    /// Completes when something has changed since the watch began.
    pub(crate) async fn changed(&self) {
        if let Some(events) = &self.0
            && events.readable().await.is_ok()
        {
            return;
        }
        std::future::pending::<()>().await;
    }
}

fn watch_trees(directories: Vec<PathBuf>) -> io::Result<OwnedFd> {
    let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    let changes =
        WatchFlags::CREATE | WatchFlags::MODIFY | WatchFlags::MOVED_TO | WatchFlags::DELETE;
    let flags = changes | WatchFlags::DONT_FOLLOW | WatchFlags::ONLYDIR;

    // The directories at the top come first, so that a large volume does not crowd out the others.
    let mut unwatched = std::collections::VecDeque::from(directories);
    for _ in 0..DIRECTORIES_MAX {
        let Some(directory) = unwatched.pop_front() else { break };
        if inotify::add_watch(&events, &directory, flags).is_ok() {
            let entries = directory.read_dir().into_iter().flatten().flatten();
            let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            unwatched.extend(below.map(|entry| entry.path()));
        }
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_write_below_the_top_of_a_volume_is_noticed_and_a_read_is_not() {
        let volume = tempfile::tempdir().unwrap();
        let file = volume.path().join("db/rows");
        std::fs::create_dir(volume.path().join("db")).unwrap();
        std::fs::write(&file, "of the image").unwrap();
        let writes = FirstWrites::watch(vec![volume.path().to_owned()]).await;

        std::fs::read(&file).unwrap();
        tokio::task::yield_now().await;
        assert_eq!(writes.changed().now_or_never(), None);

        std::fs::write(&file, "of the task").unwrap();
        tokio::time::timeout(Duration::from_secs(60), writes.changed()).await.unwrap();
    }
}
