//! Compresses lines into chunks, and searches them.
//!
//! The text and its index are separate zstd frames. A search runs over the whole text at once, and
//! decompresses the index only if something matches.

use std::ops::Range;

use prost::Message;
use regex::bytes::{Regex, RegexBuilder};
use zstd::bulk::Decompressor;

use crate::{Chunk, Error, Line, Result, TIME_MAX};

/// The size at which a chunk is sent without waiting for more lines.
const FULL_BYTES: usize = 256 << 10;

/// The most that a frame may expand to.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// What a line counts toward size limits beside its text, so that empty lines are not free.
pub(crate) const LINE_OVERHEAD_BYTES: usize = 16;

/// The memory limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 4 << 20;

#[derive(Message)]
struct Index {
    /// The difference between the time of each line and that of the line before.
    #[prost(sint64, repeated, tag = "1")]
    time_steps: Vec<i64>,
    #[prost(uint64, repeated, tag = "2")]
    lengths: Vec<u64>,
    #[prost(bool, repeated, tag = "3")]
    is_stderr: Vec<bool>,
}

/// Collects the lines of a chunk.
#[derive(Debug, Default)]
pub struct Builder {
    index: Index,
    text: Vec<u8>,
    last_at: u64,
}

impl Builder {
    /// Adds a line.
    pub fn push(&mut self, at: u64, is_stderr: bool, data: &[u8]) {
        self.index.time_steps.push(at.wrapping_sub(self.last_at).cast_signed());
        self.index.lengths.push(data.len() as u64);
        self.index.is_stderr.push(is_stderr);
        self.text.extend_from_slice(data);
        self.last_at = at;
    }

    /// Whether the chunk must be taken before more lines are added.
    pub fn is_full(&self) -> bool {
        self.text.len() + self.index.lengths.len() * LINE_OVERHEAD_BYTES >= FULL_BYTES
    }

    /// Compresses and removes the lines. Returns `None` if there are none.
    pub fn take(&mut self) -> Option<Chunk> {
        let Self { index, text, .. } = std::mem::take(self);
        if index.lengths.is_empty() {
            return None;
        }

        let compress = |bytes: &[u8]| {
            zstd::bulk::compress(bytes, 1).expect("compression into memory cannot fail")
        };
        Some(Chunk { index: compress(&index.encode_to_vec()), text: compress(&text) })
    }
}

/// Returns the time of a chunk's first line.
///
/// # Errors
/// If the chunk is malformed.
pub fn start(chunk: &Chunk) -> Result<u64> {
    let mut index = Vec::new();
    decompress(&mut Decompressor::new()?, &chunk.index, &mut index)?;
    let first = Index::decode(&index[..])?.time_steps.first().copied();
    first.map(i64::cast_unsigned).ok_or(Error::Malformed)
}

/// A regular expression that selects lines. Matching takes linear time.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn new(text: &str) -> Result<Self> {
        let mut builder = RegexBuilder::new(text);
        Ok(Self(builder.multi_line(true).crlf(true).size_limit(PATTERN_BYTES_MAX).build()?))
    }

    /// Returns the ranges of the matching lines, with their line feeds.
    fn matching_lines(&self, text: &[u8]) -> Vec<Range<usize>> {
        let is_line_feed = |byte: &u8| *byte == b'\n';
        let mut lines = Vec::new();
        let mut offset = 0;
        while offset < text.len()
            && let Some(found) = self.0.shortest_match_at(text, offset)
        {
            let start = text[..found].iter().rposition(is_line_feed).map_or(0, |feed| feed + 1);
            let rest = text[found..].iter().position(is_line_feed);
            let end = rest.map_or(text.len(), |length| found + length);

            // The match may have begun in an earlier line.
            if self.0.is_match(&text[start..end]) {
                lines.push(start..end + 1);
            }
            offset = end + 1;
        }
        lines
    }
}

/// Decompresses chunks, and reuses its memory.
pub(crate) struct Decoder {
    context: Decompressor<'static>,
    text: Vec<u8>,
    index: Vec<u8>,
}

/// A line of the chunk that a [`Decoder`] holds.
struct Entry {
    at: u64,
    is_stderr: bool,
    bytes: Range<usize>,
}

/// The times of the oldest and the newest of some lines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Period {
    pub(crate) const EMPTY: Self = Self { first: TIME_MAX, last: 0 };

    pub(crate) fn including(self, first: u64, last: u64) -> Self {
        Self { first: self.first.min(first), last: self.last.max(last) }
    }
}

impl Decoder {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { context: Decompressor::new()?, text: Vec::new(), index: Vec::new() })
    }

    /// Checks a chunk from another node, and returns the period of its lines.
    pub(crate) fn validate(&mut self, chunk: &Chunk) -> Result<Period> {
        decompress(&mut self.context, &chunk.text, &mut self.text)?;
        let entries = self.read_index(chunk)?;
        Ok(entries.iter().fold(Period::EMPTY, |period, line| period.including(line.at, line.at)))
    }

    /// Returns the lines that match, with all pieces of a long one.
    pub(crate) fn lines(&mut self, chunk: &Chunk, pattern: Option<&Pattern>) -> Result<Vec<Line>> {
        decompress(&mut self.context, &chunk.text, &mut self.text)?;
        let matches = pattern.map(|pattern| pattern.matching_lines(&self.text));
        if matches.as_ref().is_some_and(Vec::is_empty) {
            return Ok(Vec::new());
        }

        let mut entries = self.read_index(chunk)?;
        if let Some(matches) = matches {
            entries.retain(|entry| {
                let next = matches.partition_point(|line| line.end <= entry.bytes.start);
                matches.get(next).is_some_and(|line| line.start < entry.bytes.end)
            });
        }

        let to_line = |Entry { at, is_stderr, bytes }| Line {
            at,
            is_stderr,
            data: self.text[bytes].to_vec(),
            source: 0,
        };
        Ok(entries.into_iter().map(to_line).collect())
    }

    fn read_index(&mut self, chunk: &Chunk) -> Result<Vec<Entry>> {
        decompress(&mut self.context, &chunk.index, &mut self.index)?;
        let Index { time_steps, lengths, is_stderr } = Index::decode(&self.index[..])?;

        let mut entries = Vec::with_capacity(lengths.len());
        let mut at = 0_u64;
        let mut start = 0_usize;
        for ((step, length), is_stderr) in time_steps.into_iter().zip(lengths).zip(is_stderr) {
            at = at.wrapping_add_signed(step);
            let end = start.saturating_add(usize::try_from(length).unwrap_or(usize::MAX));
            if at > TIME_MAX {
                return Err(Error::Malformed);
            }
            entries.push(Entry { at, is_stderr, bytes: start..end });
            start = end;
        }

        if entries.is_empty() || start != self.text.len() {
            return Err(Error::Malformed);
        }
        Ok(entries)
    }
}

fn decompress(context: &mut Decompressor<'_>, frame: &[u8], out: &mut Vec<u8>) -> Result<()> {
    // zstd fails instead of growing the buffer.
    out.clear();
    out.reserve_exact(FRAME_BYTES_MAX);
    context.decompress_to_buffer(frame, out).map(drop).map_err(|_| Error::Malformed)
}
