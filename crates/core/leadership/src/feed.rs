//! How a reader follows the committed feed.

use store::{History, Resume};

/// Commits handed to a reader at once, so that one call stays short.
const COMMITS_MAX: usize = 256;

/// A reader's place in a feed.
#[derive(Debug, Clone, Copy)]
pub struct FeedReader {
    seen: u64,
}

impl FeedReader {
    /// A reader that knows the tables at this version.
    pub fn after(seen: u64) -> Self {
        Self { seen }
    }

    /// The version last seen.
    pub fn seen(&self) -> u64 {
        self.seen
    }

    /// The next commits, of a feed that has moved since they were last taken. A reader that fell
    /// behind, or whose tables were replaced, goes on from the newest version.
    pub fn take(&mut self, feed: &History) -> Resume {
        match feed.after(self.seen, COMMITS_MAX) {
            Resume::Commits(commits) if feed.version() > self.seen => {
                self.seen = commits.last().map_or(self.seen, |c| c.version);
                Resume::Commits(commits)
            }
            _ => {
                self.seen = feed.version();
                Resume::Compacted
            }
        }
    }
}
