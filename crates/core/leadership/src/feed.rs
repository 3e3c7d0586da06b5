//! Reads the feed of committed changes.

use cluster_state::{History, Resume};

/// The maximum number of commits per read, which keeps each call short.
const COMMITS_MAX: usize = 256;

/// A reader's position in a feed.
#[derive(Debug, Clone, Copy)]
pub struct FeedReader {
    seen: u64,
}

impl FeedReader {
    /// Creates a reader that has seen the cluster state up to this version.
    pub fn after(seen: u64) -> Self {
        Self { seen }
    }

    /// The version last seen.
    pub fn seen(&self) -> u64 {
        self.seen
    }

    /// Returns the next commits of a feed that has advanced. If the reader fell behind, or a
    /// snapshot replaced the state, returns `Compacted` and skips to the latest version.
    pub fn take(&mut self, feed: &History) -> Resume {
        match feed.after(self.seen, COMMITS_MAX) {
            Resume::Commits(commits) if feed.version() > self.seen => {
                self.seen = commits.last().map_or(self.seen, |commit| commit.version);
                Resume::Commits(commits)
            }
            _ => {
                self.seen = feed.version();
                Resume::Compacted
            }
        }
    }
}
