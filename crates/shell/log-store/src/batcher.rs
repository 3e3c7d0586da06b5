//! Turns a task's log into the batches that continue a keeper's cursor. It does no I/O.
//!
//! An engine can only be asked for the lines since some time. So the agent reads from shortly
//! before the cursor, and the batcher skips lines until it has seen the cursor's own line. If a
//! newer line comes first, the engine has rotated its log, and the batch gets a gap.

use crate::chunk::{Builder, LINE_OVERHEAD_BYTES};
use crate::{Batch, Cursor, Gap, GapReason, SECOND};

/// The most output of one task that is kept for each second. The lines' own times count, so
/// catching up after an outage loses nothing.
const BYTES_PER_SECOND_MAX: usize = 1 << 20;

/// The length at which a line is cut.
const LINE_BYTES_MAX: usize = 64 << 10;

/// How much older than the cursor a later line may be. The two streams get their times separately,
/// and all pieces of a long line have the time of the first.
const REORDERING_MAX: u64 = 10 * SECOND;

/// Prepares the output of one task for one keeper.
#[derive(Debug, Default)]
pub struct Batcher {
    /// The end of the last batch.
    taken: Cursor,
    cursor: Cursor,
    /// How many lines with the cursor's time and stream must still be skipped.
    lines_to_skip: u64,
    chunk: Builder,
    gaps: Vec<Gap>,
    /// The second of the latest lines.
    second: u64,
    bytes_in_second: usize,
    /// The length so far of the unfinished line of standard output, and of standard error.
    line_bytes: [usize; 2],
}

impl Batcher {
    /// Creates a batcher that continues a keeper's cursor.
    pub fn new(cursor: Cursor) -> Self {
        Self { taken: cursor, cursor, lines_to_skip: cursor.last().count, ..Self::default() }
    }

    /// Returns the time from which the log must be read.
    pub fn read_from(&self) -> u64 {
        self.cursor.last().at.saturating_sub(REORDERING_MAX)
    }

    /// Gives up the search for the cursor, and records a gap. The next line counts as new.
    pub fn skip_to(&mut self, now: u64, reason: GapReason) {
        let last = self.cursor.last();
        self.gaps.push(Gap::new(if last.count == 0 { now } else { last.at }, now, reason));
        self.lines_to_skip = 0;
    }

    /// Takes the next line of the log, or the next piece of a long line.
    pub fn push(&mut self, at: u64, is_stderr: bool, data: &[u8]) {
        if self.lines_to_skip > 0 {
            if at <= self.cursor.newest {
                let is_at_cursor =
                    at == self.cursor.last().at && is_stderr == self.cursor.ends_in_stderr;
                self.lines_to_skip -= u64::from(is_at_cursor);
                return;
            }
            self.skip_to(at, GapReason::Rotated);
        }

        let previous_at = self.cursor.last().at;
        self.cursor.advance(at, is_stderr);

        let line_bytes = &mut self.line_bytes[usize::from(is_stderr)];
        let room = LINE_BYTES_MAX.checked_sub(*line_bytes);
        *line_bytes = if data.ends_with(b"\n") { 0 } else { line_bytes.saturating_add(data.len()) };
        // An earlier piece of this line was cut.
        let Some(room) = room else { return };

        if self.exceeds_rate(at, data.len().min(room)) {
            self.record_flood(previous_at, at);
        } else if data.len() > room {
            self.chunk.push(at, is_stderr, &[&data[..room], b" [cut at 64 KiB]\n"].concat());
        } else {
            self.chunk.push(at, is_stderr, data);
        }
    }

    /// Counts a line, and returns whether its second is over the limit.
    fn exceeds_rate(&mut self, at: u64, bytes: usize) -> bool {
        // A line that is only slightly out of order must not start the count again.
        let second = at / SECOND;
        if second > self.second || second + 1 < self.second {
            self.second = second;
            self.bytes_in_second = 0;
        }

        self.bytes_in_second += bytes + LINE_OVERHEAD_BYTES;
        self.bytes_in_second > BYTES_PER_SECOND_MAX
    }

    fn record_flood(&mut self, previous_at: u64, at: u64) {
        match self.gaps.last_mut() {
            Some(gap) if gap.reason() == GapReason::Flood && gap.to >= previous_at => {
                gap.to = gap.to.max(at);
            }
            _ => self.gaps.push(Gap::new(previous_at, at, GapReason::Flood)),
        }
    }

    /// Whether the batch must be taken before the next line.
    pub fn is_full(&self) -> bool {
        self.chunk.is_full()
    }

    /// Returns what was added since the last batch, if anything.
    pub fn take(&mut self) -> Option<Batch> {
        if self.taken == self.cursor && self.gaps.is_empty() {
            return None;
        }

        Some(Batch {
            from: std::mem::replace(&mut self.taken, self.cursor),
            to: self.cursor,
            chunk: self.chunk.take(),
            gaps: std::mem::take(&mut self.gaps),
        })
    }
}
