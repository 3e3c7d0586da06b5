//! Answers a query from one keeper's files, a page at a time.
//!
//! Files and chunks wait in one queue, ordered by the time at which they begin. Opening a file adds
//! its chunks to the queue. All lines before the head of the queue have been seen, so a page can
//! end there at any moment, and the keeper remembers nothing between pages.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use prost::Message;
use seal::{Key, Opener};

use crate::chunk::{Decoder, LINE_OVERHEAD_BYTES};
use crate::file::{LogFile, SourceRow};
use crate::store::FileInfo;
use crate::{Chunk, Coverage, Error, Gap, Line, Page, Pattern, Query, Result, Source, TIME_MAX};

/// The size at which a page ends. Lines with the same time always share a page.
const PAGE_BYTES: usize = 2 << 20;

/// The most files that a search holds open.
const OPEN_FILES_MAX: usize = 4;

/// The reading side of a [`crate::Store`].
pub struct Reader {
    files: Vec<FileInfo>,
    opener: Opener,
    open_files: BTreeMap<usize, LogFile>,
    damaged: BTreeSet<PathBuf>,
}

/// A file or a chunk that has not been read yet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Pending {
    rank: u64,
    file: usize,
    chunk: Option<PendingChunk>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PendingChunk {
    id: i64,
    /// The index into the page's sources.
    source: u32,
}

struct FoundLine {
    line: Line,
    origin: Pending,
}

/// A page that is being built.
struct Scan<'a> {
    query: &'a Query,
    pattern: Option<Pattern>,
    decoder: Decoder,
    queue: BTreeSet<Pending>,
    found: Vec<FoundLine>,
    bytes: usize,
    page: Page,
}

impl Reader {
    pub(crate) fn new(files: Vec<FileInfo>, keys: Vec<Key>) -> Self {
        Self {
            files,
            opener: Opener::new(keys),
            open_files: BTreeMap::new(),
            damaged: BTreeSet::new(),
        }
    }

    /// Returns the first page of a query. The page ends early once `is_late` returns true.
    ///
    /// # Errors
    /// If the pattern is invalid, or a file that is not damaged cannot be read.
    pub fn page(&mut self, query: &Query, is_late: impl Fn() -> bool) -> Result<Page> {
        if query.wants_coverage {
            return self.coverage(query);
        }

        let mut scan = Scan::new(query, &self.files)?;
        let start = query.first_rank(query.since, query.end());
        while let Some(next) = scan.queue.pop_first() {
            if next.rank > start && (scan.bytes >= PAGE_BYTES || is_late()) {
                return Ok(scan.finish(Some(next.rank)));
            }

            let read = match next.chunk {
                None => self.list_chunks(next.file, &mut scan),
                Some(chunk) => self.read_chunk(next, chunk, &mut scan),
            };
            self.tolerate_loss(next.file, read)?;
        }
        Ok(scan.finish(None))
    }

    /// Returns the files that have turned out to be damaged, for [`crate::Store::set_aside`].
    pub fn into_damaged(self) -> BTreeSet<PathBuf> {
        self.damaged
    }

    /// Lets a search continue past a file that is damaged or has just expired.
    fn tolerate_loss(&mut self, file: usize, result: Result<()>) -> Result<()> {
        let path = &self.files[file].path;
        match result {
            Err(error) if error.is_damage() || !path.exists() => {
                self.damaged.insert(path.clone());
                Ok(())
            }
            result => result,
        }
    }

    fn open(&mut self, file: usize) -> Result<&LogFile> {
        if !self.open_files.contains_key(&file) {
            if self.open_files.len() >= OPEN_FILES_MAX {
                self.open_files.clear();
            }
            self.open_files.insert(file, LogFile::open(&self.files[file].path)?);
        }
        Ok(&self.open_files[&file])
    }

    fn list_chunks(&mut self, file: usize, scan: &mut Scan<'_>) -> Result<()> {
        let query = scan.query;
        let database = self.open(file)?;
        let gaps = database.gaps(query)?;

        for row in selected_sources(database, query)? {
            if !query.overlaps(row.period.first, row.period.last) {
                continue;
            }
            let source = scan.page.sources.len() as u32;
            scan.bytes += row.source.encoded_len();
            scan.page.sources.push(row.source);

            for gap in gaps.iter().filter(|gap| gap.source == row.id) {
                scan.bytes += gap.gap.encoded_len();
                scan.page.gaps.push(Gap { source, ..gap.gap });
            }
            for chunk in database.chunks(row.id, query)? {
                let rank = query.first_rank(chunk.period.first, chunk.period.last);
                scan.queue.insert(Pending {
                    rank,
                    file,
                    chunk: Some(PendingChunk { id: chunk.id, source }),
                });
            }
        }
        Ok(())
    }

    fn read_chunk(
        &mut self,
        origin: Pending,
        chunk: PendingChunk,
        scan: &mut Scan<'_>,
    ) -> Result<()> {
        let PendingChunk { id, source } = chunk;
        let Some(sealed) = self.open(origin.file)?.chunk(id)? else {
            return Ok(());
        };
        let context = scan.page.sources[source as usize].id.as_bytes();
        let encoded = self.opener.open(context, &sealed).map_err(|_| Error::Malformed)?;

        for line in scan.decoder.lines(&Chunk::decode(&encoded[..])?, scan.pattern.as_ref())? {
            if scan.query.overlaps(line.at, line.at) {
                scan.bytes += line.data.len() + LINE_OVERHEAD_BYTES;
                scan.found.push(FoundLine { line: Line { source, ..line }, origin });
            }
        }
        Ok(())
    }

    fn coverage(&mut self, query: &Query) -> Result<Page> {
        let mut by_source = BTreeMap::new();
        for file in 0..self.files.len() {
            let read = self.open(file).and_then(|file| add_coverage(file, query, &mut by_source));
            self.tolerate_loss(file, read)?;
        }
        Ok(Page { coverage: by_source.into_values().collect(), ..Page::default() })
    }
}

fn add_coverage(
    file: &LogFile,
    query: &Query,
    by_source: &mut BTreeMap<String, Coverage>,
) -> Result<()> {
    let gaps = file.gaps(query)?;
    for SourceRow { id, source, period, .. } in selected_sources(file, query)? {
        let empty =
            Coverage { source_id: source.id.clone(), first: TIME_MAX, ..Coverage::default() };
        let coverage = by_source.entry(source.id).or_insert(empty);
        coverage.first = coverage.first.min(period.first);
        coverage.last = coverage.last.max(period.last);
        coverage.gaps.extend(gaps.iter().filter(|row| row.source == id).map(|row| row.gap));
    }
    Ok(())
}

fn selected_sources(file: &LogFile, query: &Query) -> Result<Vec<SourceRow>> {
    let mut rows = file.sources()?;
    rows.retain(|row| selects(query, &row.source));
    Ok(rows)
}

fn selects(query: &Query, source: &Source) -> bool {
    let is_named =
        |name: &String| [&source.id, &source.service, &source.service_id].contains(&name);
    source.kind == query.kind
        && (!query.is_confined || query.owners.contains(&source.owner))
        && (query.stack.is_empty() || query.stack == source.stack)
        && (query.release == 0 || query.release == source.release)
        && (query.names.is_empty() || query.names.iter().any(is_named))
        && !query.excluded.contains(&source.id)
}

impl<'a> Scan<'a> {
    fn new(query: &'a Query, files: &[FileInfo]) -> Result<Self> {
        let mut queue = BTreeSet::new();
        for (file, FileInfo { period, .. }) in files.iter().enumerate() {
            if period.first <= period.last && query.overlaps(period.first, period.last) {
                queue.insert(Pending {
                    rank: query.first_rank(period.first, period.last),
                    file,
                    chunk: None,
                });
            }
        }

        let pattern = (!query.pattern.is_empty()).then(|| Pattern::new(&query.pattern));
        Ok(Self {
            query,
            pattern: pattern.transpose()?,
            decoder: Decoder::new()?,
            queue,
            found: Vec::new(),
            bytes: 0,
            page: Page::default(),
        })
    }

    /// Ends the page before the rank `unread`, or earlier if it would be too large.
    fn finish(mut self, unread: Option<u64>) -> Page {
        let query = self.query;
        self.found.sort_by_key(|found| {
            (query.rank(found.line.at), found.origin.file, found.origin.chunk)
        });

        let mut end = unread;
        let mut bytes = 0;
        for FoundLine { line, .. } in self.found {
            let rank = query.rank(line.at);
            if unread.is_some_and(|unread| rank >= unread) {
                break;
            }
            if bytes >= PAGE_BYTES && self.page.lines.last().is_some_and(|last| last.at != line.at)
            {
                end = Some(rank);
                break;
            }
            bytes += line.data.len() + LINE_OVERHEAD_BYTES;
            self.page.lines.push(line);
        }

        self.page.lines.sort_by_key(|line| line.at);
        Page { next: end.map(|rank| query.rank(rank)), ..self.page }
    }
}
