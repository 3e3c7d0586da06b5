//! Recognizes the log lines that Docker Engine 20.10 sends twice.
//!
//! While it follows a log, that engine takes the smaller file after a rotation for a truncated one,
//! and reads it again from its start. The repeated lines have their original timestamps.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use executor::{LogChunk, Output};
use types::Timestamp;

use crate::engine::ApiVersion;

/// The API version of the first engine that follows a rotation correctly (moby/moby#43294).
pub(crate) const API_WITHOUT_REPEATS: ApiVersion = ApiVersion(1, 42);

/// The longest repetition that is recognized, in chunks of one output stream.
const CHUNKS_REMEMBERED: usize = 4096;

/// The lines that a followed log has recently delivered.
#[derive(Debug, Default)]
pub(crate) struct RecentLines {
    stdout: Fingerprints,
    stderr: Fingerprints,
    /// Whether the timestamps tell equal lines apart. Those of journald have only microseconds.
    has_nanoseconds: bool,
}

#[derive(Debug, Default)]
struct Fingerprints {
    /// Oldest first.
    chunks: VecDeque<u64>,
    /// How many of them belong to finished lines. The pieces of a long line share one timestamp,
    /// and may be equal, so they must not be compared with each other.
    finished: usize,
    /// The latest timestamp, which spares almost every line the search.
    latest: Timestamp,
}

impl Fingerprints {
    fn contains(&self, chunk: &LogChunk) -> bool {
        if chunk.timestamp > self.latest {
            return false;
        }

        let wanted = fingerprint(chunk);
        self.chunks.range(..self.finished).any(|known| *known == wanted)
    }

    fn push(&mut self, chunk: &LogChunk) {
        if self.chunks.len() == CHUNKS_REMEMBERED {
            self.chunks.pop_front();
            self.finished = self.finished.saturating_sub(1);
        }

        self.chunks.push_back(fingerprint(chunk));
        self.latest = self.latest.max(chunk.timestamp);
        if chunk.data.ends_with(b"\n") {
            self.finished = self.chunks.len();
        }
    }
}

impl RecentLines {
    /// Remembers a chunk, and returns whether it is new.
    pub(crate) fn insert(&mut self, chunk: &LogChunk) -> bool {
        self.has_nanoseconds |= !chunk.timestamp.0.is_multiple_of(1000);
        let is_identifiable = self.has_nanoseconds && chunk.timestamp.is_set();

        let known = match chunk.output {
            Output::Stdout => &mut self.stdout,
            Output::Stderr => &mut self.stderr,
        };
        if is_identifiable && known.contains(chunk) {
            return false;
        }

        known.push(chunk);
        true
    }
}

fn fingerprint(chunk: &LogChunk) -> u64 {
    let mut hasher = DefaultHasher::new();
    chunk.timestamp.hash(&mut hasher);
    chunk.data.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn out(nanos: u64, text: &'static str) -> LogChunk {
        LogChunk { timestamp: Timestamp(nanos), output: Output::Stdout, data: text.into() }
    }

    fn delivered(chunks: &[LogChunk]) -> String {
        let mut recent = RecentLines::default();
        let new = chunks.iter().filter(|chunk| recent.insert(chunk));
        new.map(|chunk| String::from_utf8_lossy(&chunk.data)).collect()
    }

    #[test]
    fn lines_that_are_sent_again_are_dropped() {
        let file = [out(1, "a\n"), out(2, "x"), out(2, "x"), out(2, "\n"), out(1000, "b\n")];
        let chunks = [&file[..], &file, &[out(1001, "c\n"), out(1001, "c\n")]].concat();

        assert_eq!(delivered(&chunks), "a\nxx\nb\nc\n");
    }

    #[test]
    fn equal_lines_stay_also_after_the_clock_was_set_back() {
        let error = LogChunk { output: Output::Stderr, ..out(8, "a\n") };
        let chunks = [out(7, "a\n"), out(8, "a\n"), error, out(3, "a\n"), out(7, "b\n")];

        assert_eq!(delivered(&chunks), "a\na\na\na\nb\n");
    }

    #[test]
    fn equal_lines_stay_if_their_times_cannot_tell_them_apart() {
        assert_eq!(delivered(&[out(5000, "a\n"), out(5000, "a\n")]), "a\na\n");
        assert_eq!(delivered(&[out(1, "b\n"), out(0, "a\n"), out(0, "a\n")]), "b\na\na\n");
    }

    #[test]
    fn an_endless_line_is_delivered_whole_with_bounded_memory() {
        let mut recent = RecentLines::default();
        recent.insert(&out(1, "a\n"));

        assert!((0..2 * CHUNKS_REMEMBERED).all(|_| recent.insert(&out(2, "x"))));
        assert_eq!(recent.stdout.chunks.len(), CHUNKS_REMEMBERED);
    }
}
