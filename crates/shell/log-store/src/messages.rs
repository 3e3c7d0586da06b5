//! The values that nodes exchange and files hold, as Protocol Buffers messages.
//!
//! Different releases read them, so never change or reuse a tag.

use prost::{Enumeration, Message};

/// What the lines of a source are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// The output of a task.
    Output = 0,
    /// The access log of one service on one entry node.
    Access = 1,
    /// The requests to the routes of one service on one entry node, by the minute.
    Traffic = 2,
    /// Events of the cluster.
    Event = 3,
    /// Problems of the cluster.
    Problem = 4,
    /// The starts of releases.
    Release = 5,
}

/// Why lines are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Enumeration)]
#[repr(i32)]
pub enum GapReason {
    /// The node discarded them before a keeper had them.
    Rotated = 0,
    /// The task exceeded the rate limit.
    Flood = 1,
    /// The node's clock was set back.
    Clock = 2,
    /// The keeper deleted them to stay within its size limit.
    Evicted = 3,
    /// The task's logging driver cannot be read.
    Unreadable = 4,
}

/// Describes what has written some lines, as it was at that time.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Source {
    /// Identifies the source. For output, it is the ID of the task.
    #[prost(string, tag = "1")]
    pub id: String,
    /// What its lines are.
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
    /// The name of the stack.
    #[prost(string, tag = "3")]
    pub stack: String,
    /// The name of the service.
    #[prost(string, tag = "4")]
    pub service: String,
    /// The ID of the service.
    #[prost(string, tag = "5")]
    pub service_id: String,
    /// The name of the node.
    #[prost(string, tag = "6")]
    pub node: String,
    /// The ID of the node.
    #[prost(string, tag = "7")]
    pub node_id: String,
    /// The slot of the task.
    #[prost(uint64, tag = "8")]
    pub slot: u64,
    /// The number of the stack's release, or 0.
    #[prost(uint64, tag = "9")]
    pub release: u64,
    /// The ID of the granted stack whose deployers may read the lines. Empty if only admins may.
    #[prost(string, tag = "10")]
    pub owner: String,
}

/// Identifies a line within one output stream.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Position {
    /// The time of the line.
    #[prost(uint64, tag = "1")]
    pub at: u64,
    /// The number of lines with that time, up to and including this one.
    #[prost(uint64, tag = "2")]
    pub count: u64,
}

/// How far a log has been stored. The default is its beginning.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Cursor {
    /// The last line of standard output.
    #[prost(message, required, tag = "1")]
    pub stdout: Position,
    /// The last line of standard error.
    #[prost(message, required, tag = "2")]
    pub stderr: Position,
    /// Whether the last line of all belongs to standard error.
    #[prost(bool, tag = "3")]
    pub ends_in_stderr: bool,
    /// The latest time of any line. It is not that of the last line if the clock was set back.
    #[prost(uint64, tag = "4")]
    pub newest: u64,
}

/// Compressed lines. See [`crate::chunk`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Chunk {
    /// The time, the stream and the length of each line.
    #[prost(bytes = "vec", tag = "1")]
    pub index: Vec<u8>,
    /// The lines, one after the other.
    #[prost(bytes = "vec", tag = "2")]
    pub text: Vec<u8>,
}

/// A period in which lines are missing.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Gap {
    /// Its start.
    #[prost(uint64, tag = "1")]
    pub from: u64,
    /// Its end.
    #[prost(uint64, tag = "2")]
    pub to: u64,
    /// Why they are missing.
    #[prost(enumeration = "GapReason", tag = "3")]
    pub reason: i32,
    /// In a page, the index into [`Page::sources`].
    #[prost(uint32, tag = "4")]
    pub source: u32,
}

/// The part of a log between two cursors.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Batch {
    /// The cursor before it.
    #[prost(message, required, tag = "1")]
    pub from: Cursor,
    /// The cursor after it.
    #[prost(message, required, tag = "2")]
    pub to: Cursor,
    /// Its lines, if it has any.
    #[prost(message, optional, tag = "3")]
    pub chunk: Option<Chunk>,
    /// The lines that it lacks.
    #[prost(message, repeated, tag = "4")]
    pub gaps: Vec<Gap>,
}

/// A line with its line feed, a piece of a long line, or an encoded record of the history.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Line {
    /// When it was written.
    #[prost(uint64, tag = "1")]
    pub at: u64,
    /// Whether it was written to standard error.
    #[prost(bool, tag = "2")]
    pub is_stderr: bool,
    /// Its bytes.
    #[prost(bytes = "vec", tag = "3")]
    pub data: Vec<u8>,
    /// In a page, the index into [`Page::sources`].
    #[prost(uint32, tag = "4")]
    pub source: u32,
}

/// Selects lines. An empty field allows everything, unless it says otherwise.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Query {
    /// The kind of the sources.
    #[prost(enumeration = "Kind", tag = "1")]
    pub kind: i32,
    /// Each is the ID of a source, or the name or ID of a service.
    #[prost(string, repeated, tag = "2")]
    pub names: Vec<String>,
    /// The IDs of sources to leave out.
    #[prost(string, repeated, tag = "3")]
    pub excluded: Vec<String>,
    /// The name of a stack.
    #[prost(string, tag = "4")]
    pub stack: String,
    /// The number of a release.
    #[prost(uint64, tag = "5")]
    pub release: u64,
    /// Whether only the sources of `owners` may be read.
    #[prost(bool, tag = "6")]
    pub is_confined: bool,
    /// Values of [`Source::owner`].
    #[prost(string, repeated, tag = "7")]
    pub owners: Vec<String>,
    /// The earliest time.
    #[prost(uint64, tag = "8")]
    pub since: u64,
    /// The latest time, which is included.
    #[prost(uint64, optional, tag = "9")]
    pub until: Option<u64>,
    /// A regular expression that lines must match.
    #[prost(string, tag = "10")]
    pub pattern: String,
    /// Whether the first page has the newest lines instead of the oldest.
    #[prost(bool, tag = "11")]
    pub is_backward: bool,
    /// Whether to return [`Page::coverage`] instead of lines.
    #[prost(bool, tag = "12")]
    pub wants_coverage: bool,
}

/// The part of a source's log that one keeper has.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Coverage {
    /// The ID of the source.
    #[prost(string, tag = "1")]
    pub source_id: String,
    /// The time of its first line. It is after `last` if there is none.
    #[prost(uint64, tag = "2")]
    pub first: u64,
    /// The time of its last line.
    #[prost(uint64, tag = "3")]
    pub last: u64,
    /// What is missing.
    #[prost(message, repeated, tag = "4")]
    pub gaps: Vec<Gap>,
}

/// A part of the result of a query. It has all matching lines of some period.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Page {
    /// The sources of the lines and the gaps.
    #[prost(message, repeated, tag = "1")]
    pub sources: Vec<Source>,
    /// The lines, oldest first.
    #[prost(message, repeated, tag = "2")]
    pub lines: Vec<Line>,
    /// The gaps that touch the period.
    #[prost(message, repeated, tag = "3")]
    pub gaps: Vec<Gap>,
    /// The time at which the next page begins, unless this is the last one.
    #[prost(uint64, optional, tag = "4")]
    pub next: Option<u64>,
    /// See [`Query::wants_coverage`].
    #[prost(message, repeated, tag = "5")]
    pub coverage: Vec<Coverage>,
}

impl Cursor {
    /// Returns the position of the last line.
    pub fn last(&self) -> Position {
        if self.ends_in_stderr { self.stderr } else { self.stdout }
    }

    /// Moves the cursor past a line.
    pub fn advance(&mut self, at: u64, is_stderr: bool) {
        let position = if is_stderr { &mut self.stderr } else { &mut self.stdout };
        let earlier_lines = if position.at == at { position.count } else { 0 };
        *position = Position { at, count: earlier_lines + 1 };

        self.ends_in_stderr = is_stderr;
        self.newest = self.newest.max(at);
    }
}

impl Gap {
    /// Creates a gap between two times, which may be in either order.
    pub fn new(from: u64, to: u64, reason: GapReason) -> Self {
        Self { from: from.min(to), to: from.max(to), reason: reason.into(), source: 0 }
    }
}

impl GapReason {
    /// Returns the reason as users read it.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Rotated => "the node discarded them before they could be kept",
            Self::Flood => "the task wrote more than 1 MiB in a second",
            Self::Clock => "the node's clock was set back",
            Self::Evicted => "they were deleted to stay within --keep-logs-size",
            Self::Unreadable => "the task's logging driver cannot be read",
        }
    }
}

impl Query {
    /// Narrows the query to what follows a page, given its [`Page::next`].
    pub fn continue_at(&mut self, next: u64) {
        if self.is_backward {
            self.until = Some(next);
        } else {
            self.since = next;
        }
    }

    pub(crate) fn end(&self) -> u64 {
        self.until.unwrap_or(u64::MAX).min(crate::TIME_MAX)
    }

    pub(crate) fn overlaps(&self, first: u64, last: u64) -> bool {
        first <= self.end() && last >= self.since
    }

    /// Maps a time to a number that rises in the direction of reading, and such a number back.
    pub(crate) fn rank(&self, at: u64) -> u64 {
        if self.is_backward { u64::MAX - at } else { at }
    }

    /// Returns the rank at which the reading reaches a period.
    pub(crate) fn first_rank(&self, first: u64, last: u64) -> u64 {
        self.rank(first).min(self.rank(last))
    }
}
