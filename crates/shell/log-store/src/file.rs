//! One SQLite file, which holds what arrived within an hour. All SQL is in this module.
//!
//! A source has one row for each of its descriptions, because its release and its owner can change.
//! The cursor is written in the same transaction as the chunk, so a power failure cannot part them.

use std::path::Path;

use prost::Message;
use rusqlite::{Connection, OpenFlags, OptionalExtension, Row, params};

use crate::chunk::Period;
use crate::{Cursor, Gap, GapReason, Query, Result, Source, Stored, TIME_MAX};

const SCHEMA: &str = "
    PRAGMA synchronous = OFF;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = NORMAL;
    PRAGMA wal_autocheckpoint = 0;
    PRAGMA journal_size_limit = 0;
    PRAGMA cache_size = -256;
    BEGIN;
    PRAGMA user_version = 1;
    CREATE TABLE sources (
        id INTEGER PRIMARY KEY, description BLOB UNIQUE,
        first INTEGER, last INTEGER, bytes INTEGER);
    CREATE TABLE cursors (name TEXT PRIMARY KEY, source INTEGER, cursor BLOB) WITHOUT ROWID;
    CREATE TABLE gaps (source INTEGER, first INTEGER, last INTEGER, reason INTEGER);
    CREATE TABLE chunks (
        id INTEGER PRIMARY KEY, source INTEGER, first INTEGER, last INTEGER, data BLOB);
    CREATE INDEX chunks_by_source ON chunks (source, last, first);
    COMMIT;";

pub(crate) struct LogFile(Connection);

pub(crate) struct SourceRow {
    pub(crate) id: i64,
    pub(crate) source: Source,
    /// The period of its lines and gaps.
    pub(crate) period: Period,
    pub(crate) bytes: u64,
}

pub(crate) struct ChunkRow {
    pub(crate) id: i64,
    pub(crate) period: Period,
}

pub(crate) struct GapRow {
    pub(crate) source: i64,
    pub(crate) gap: Gap,
}

/// An encrypted chunk.
pub(crate) struct SealedChunk {
    pub(crate) period: Period,
    pub(crate) data: Vec<u8>,
}

fn integer(value: u64) -> i64 {
    value.min(TIME_MAX).cast_signed()
}

/// Reads the second and third columns.
fn period_of(row: &Row<'_>) -> rusqlite::Result<Period> {
    let time = |column: usize| row.get(column).map(i64::unsigned_abs);
    Ok(Period { first: time(1)?, last: time(2)? })
}

impl LogFile {
    /// Creates a file. Its transactions reach the disk with [`Self::sync`].
    pub(crate) fn create(path: &Path) -> Result<Self> {
        let connection = Connection::open(path)?;
        connection.execute_batch(SCHEMA)?;
        Ok(Self(connection))
    }

    pub(crate) fn open(path: &Path) -> Result<Self> {
        // Recovering the write-ahead log after a crash needs write access.
        let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        Ok(Self(Connection::open_with_flags(path, flags)?))
    }

    /// Whether a crash has kept the file from getting its schema.
    pub(crate) fn is_blank(&self) -> Result<bool> {
        Ok(self.0.query_row("PRAGMA user_version", [], |row| row.get::<_, i64>(0))? == 0)
    }

    pub(crate) fn sync(&self) -> Result<()> {
        Ok(self.0.execute_batch("PRAGMA wal_checkpoint(PASSIVE)")?)
    }

    /// Removes the write-ahead log, so that the file can be read on a full disk.
    pub(crate) fn finish(self) {
        let _fails_during_a_search =
            self.0.execute_batch("PRAGMA busy_timeout = 0; PRAGMA journal_mode = DELETE");
    }

    /// Stores a chunk and gaps with the cursor that follows them. Returns their period.
    pub(crate) fn insert(
        &mut self,
        stored: &Stored,
        chunk: Option<&SealedChunk>,
        gaps: &[Gap],
    ) -> Result<Period> {
        let lines = chunk.map_or(Period::EMPTY, |chunk| chunk.period);
        let period = gaps.iter().fold(lines, |period, gap| period.including(gap.from, gap.to));
        let bytes = chunk.map_or(0, |chunk| chunk.data.len() as u64);

        let transaction = self.0.transaction()?;
        let source: i64 = transaction.query_row(
            "INSERT INTO sources VALUES (NULL, ?1, ?2, ?3, ?4) ON CONFLICT (description) DO UPDATE
             SET first = min(first, ?2), last = max(last, ?3), bytes = bytes + ?4 RETURNING id",
            params![
                stored.source.encode_to_vec(),
                integer(period.first),
                integer(period.last),
                integer(bytes)
            ],
            |row| row.get(0),
        )?;
        transaction.execute(
            "REPLACE INTO cursors VALUES (?, ?, ?)",
            params![stored.source.id, source, stored.cursor.encode_to_vec()],
        )?;
        if let Some(chunk) = chunk {
            transaction.execute(
                "INSERT INTO chunks VALUES (NULL, ?, ?, ?, ?)",
                params![source, integer(lines.first), integer(lines.last), chunk.data],
            )?;
        }
        for gap in gaps {
            transaction.execute(
                "INSERT INTO gaps VALUES (?, ?, ?, ?)",
                params![source, integer(gap.from), integer(gap.to), gap.reason],
            )?;
        }
        transaction.commit()?;
        Ok(period)
    }

    pub(crate) fn find(&self, source_id: &str) -> Result<Option<Stored>> {
        let sql =
            "SELECT description, cursor FROM cursors JOIN sources ON id = source WHERE name = ?";
        let read = |row: &Row<'_>| Ok([row.get::<_, Vec<u8>>(0)?, row.get(1)?]);
        let Some([source, cursor]) = self.0.query_row(sql, [source_id], read).optional()? else {
            return Ok(None);
        };
        Ok(Some(Stored {
            source: Source::decode(&source[..])?,
            cursor: Cursor::decode(&cursor[..])?,
        }))
    }

    pub(crate) fn sources(&self) -> Result<Vec<SourceRow>> {
        let mut select =
            self.0.prepare("SELECT id, first, last, bytes, description FROM sources")?;
        let read = |row: &Row<'_>| {
            Ok(SourceRow {
                id: row.get(0)?,
                period: period_of(row)?,
                bytes: row.get::<_, i64>(3)?.unsigned_abs(),
                source: Source::decode(&row.get::<_, Vec<u8>>(4)?[..])?,
            })
        };
        select.query_and_then([], read)?.collect()
    }

    /// Lists the chunks of a source that touch the period of a query.
    pub(crate) fn chunks(&self, source: i64, query: &Query) -> Result<Vec<ChunkRow>> {
        let sql =
            "SELECT id, first, last FROM chunks WHERE source = ? AND last >= ? AND first <= ?";
        let mut select = self.0.prepare(sql)?;
        let read = |row: &Row<'_>| Ok(ChunkRow { id: row.get(0)?, period: period_of(row)? });
        select.query_and_then([source, integer(query.since), integer(query.end())], read)?.collect()
    }

    /// Lists the gaps that touch the period of a query.
    pub(crate) fn gaps(&self, query: &Query) -> Result<Vec<GapRow>> {
        let sql = "SELECT source, first, last, reason FROM gaps WHERE last >= ? AND first <= ?";
        let mut select = self.0.prepare(sql)?;
        let read = |row: &Row<'_>| {
            let Period { first, last } = period_of(row)?;
            let gap = Gap { from: first, to: last, reason: row.get(3)?, source: 0 };
            Ok(GapRow { source: row.get(0)?, gap })
        };
        select.query_and_then([integer(query.since), integer(query.end())], read)?.collect()
    }

    /// Returns an encrypted chunk, unless it has been evicted since it was listed.
    pub(crate) fn chunk(&self, id: i64) -> Result<Option<Vec<u8>>> {
        let sql = "SELECT data FROM chunks WHERE id = ?";
        Ok(self.0.query_row(sql, [id], |row| row.get(0)).optional()?)
    }

    /// Replaces the chunks of some sources with gaps, and shrinks the file.
    pub(crate) fn evict(&mut self, sources: impl Iterator<Item = i64>) -> Result<()> {
        let transaction = self.0.transaction()?;
        for source in sources {
            transaction.execute("DELETE FROM chunks WHERE source = ?", [source])?;
            transaction.execute("DELETE FROM gaps WHERE source = ?", [source])?;
            transaction.execute("UPDATE sources SET bytes = 0 WHERE id = ?", [source])?;
            transaction.execute(
                "INSERT INTO gaps SELECT id, first, last, ? FROM sources WHERE id = ?",
                params![i32::from(GapReason::Evicted), source],
            )?;
        }
        transaction.commit()?;
        Ok(self.0.execute_batch("PRAGMA temp_store = MEMORY; VACUUM")?)
    }
}
