//! A directory of files, and the rule that a batch must continue its source's cursor.
//!
//! Files are named `SEQUENCE-HOUR.db`, and only the newest is written. The sequence number orders
//! them even if the clock jumps.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;
use seal::{Key, Sealer};

use crate::chunk::{Decoder, Period};
use crate::file::{LogFile, SealedChunk};
use crate::{Batch, Cursor, Error, HOUR, Reader, Result, Source};

/// The size at which a file ends before its hour does. It bounds the work of rewriting one.
pub(crate) const FILE_BYTES_MAX: u64 = 32 << 20;

/// The most cursors in memory. The others are read from the files.
const CACHED_MAX: usize = 10_000;

/// The most gaps in a batch.
const GAPS_MAX: usize = 1_000;

const DAMAGED_EXTENSION: &str = "damaged";

/// What a keeper knows about a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Its latest description.
    pub source: Source,
    /// How far its log is stored.
    pub cursor: Cursor,
}

#[derive(Debug, Clone)]
pub(crate) struct FileInfo {
    pub(crate) path: PathBuf,
    /// The hour in which it was written, counted from the Unix epoch.
    pub(crate) hour: u64,
    pub(crate) period: Period,
    /// Its size at the last sync, plus the chunks since then.
    pub(crate) bytes: u64,
}

impl FileInfo {
    pub(crate) fn measure(&mut self) {
        self.bytes = fs::metadata(&self.path).map_or(0, |file| file.len());
    }
}

/// The writing side of a directory of kept lines.
pub struct Store {
    dir: PathBuf,
    keys: Vec<Key>,
    sealer: Sealer,
    decoder: Decoder,
    /// Oldest first.
    pub(crate) files: Vec<FileInfo>,
    pub(crate) damaged: Vec<FileInfo>,
    pub(crate) file_bytes_max: u64,
    next_sequence: u64,
    /// The last of `files`, while it is being written.
    current: Option<LogFile>,
    needs_sync: bool,
    cursors: BTreeMap<String, Stored>,
}

impl Store {
    /// Opens or creates a store. The first key encrypts new chunks. Damaged files are renamed.
    ///
    /// # Errors
    /// If there is no key, or the directory cannot be read.
    pub fn open(dir: &Path, keys: Vec<Key>) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let mut store = Self {
            dir: dir.to_owned(),
            sealer: Sealer::new(keys.first().ok_or_else(|| io::Error::other("there is no key"))?),
            keys,
            decoder: Decoder::new()?,
            files: Vec::new(),
            damaged: Vec::new(),
            file_bytes_max: FILE_BYTES_MAX,
            next_sequence: 0,
            current: None,
            needs_sync: false,
            cursors: BTreeMap::new(),
        };

        let mut paths: Vec<_> = fs::read_dir(dir)?.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        for path in paths {
            store.add_existing(&path)?;
        }
        Ok(store)
    }

    fn add_existing(&mut self, path: &Path) -> Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let parts: Vec<_> = name.split(['-', '.']).collect();
        let [sequence, hour, extension @ ("db" | DAMAGED_EXTENSION)] = parts[..] else {
            return Ok(());
        };
        let (Ok(sequence), Ok(hour)) = (sequence.parse::<u32>(), hour.parse()) else {
            return Ok(());
        };
        self.next_sequence = u64::from(sequence) + 1;

        // A file that cannot be read at the moment may hold lines of any time.
        let period = Period { first: 0, last: crate::TIME_MAX };
        let mut info = FileInfo { path: path.to_owned(), hour, period, bytes: 0 };
        info.measure();
        if extension == DAMAGED_EXTENSION {
            self.damaged.push(info);
            return Ok(());
        }

        match recover(path) {
            Ok(None) => remove_database(path)?,
            Ok(Some(period)) => {
                info.measure();
                self.files.push(FileInfo { period, ..info });
            }
            Err(error) => {
                self.files.push(info);
                self.check_damage(path, &error);
            }
        }
        Ok(())
    }

    /// Looks a source up in the files that were written since a time.
    ///
    /// # Errors
    /// If a file that is not damaged cannot be read.
    pub fn find(&mut self, source_id: &str, since: u64) -> Result<Option<Stored>> {
        if let Some(stored) = self.cursors.get(source_id) {
            return Ok(Some(stored.clone()));
        }

        let is_recent = |file: &&FileInfo| file.hour >= since / HOUR || file.period.last >= since;
        let recent: Vec<_> = self.files.iter().rev().filter(is_recent).cloned().collect();
        for FileInfo { path, .. } in recent {
            match LogFile::open(&path).and_then(|file| file.find(source_id)) {
                Ok(None) => {}
                Ok(Some(stored)) => {
                    self.cache(stored.clone());
                    return Ok(Some(stored));
                }
                Err(error) if error.is_damage() || !path.exists() => self.set_aside(&path),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn cache(&mut self, stored: Stored) {
        if self.cursors.len() >= CACHED_MAX {
            self.cursors.clear();
        }
        self.cursors.insert(stored.source.id.clone(), stored);
    }

    /// Stores a batch that continues the cursor of its source.
    ///
    /// # Errors
    /// [`Error::WrongCursor`] if it does not, and the errors of [`Self::insert`].
    pub fn append(&mut self, source: Source, batch: &Batch, now: u64) -> Result<()> {
        let cursor = self.find(&source.id, 0)?.map(|stored| stored.cursor);
        if batch.from != cursor.unwrap_or_default() {
            return Err(Error::WrongCursor);
        }
        self.insert(source, batch, now)
    }

    /// Stores a batch wherever the cursor is. This is for sources that cannot repeat their lines.
    ///
    /// # Errors
    /// If the batch is malformed, or cannot be written.
    pub fn insert(&mut self, source: Source, batch: &Batch, now: u64) -> Result<()> {
        if batch.gaps.len() > GAPS_MAX {
            return Err(Error::Malformed);
        }
        let mut sealed = None;
        if let Some(chunk) = &batch.chunk {
            let period = self.decoder.validate(chunk)?;
            let mut data = Vec::new();
            self.sealer.seal(source.id.as_bytes(), &chunk.encode_to_vec(), &mut data);
            sealed = Some(SealedChunk { period, data });
        }

        self.start_file_if_due(now / HOUR)?;
        let (Some(file), Some(info)) = (&mut self.current, self.files.last_mut()) else {
            return Err(io::Error::other("no file is open").into());
        };
        let stored = Stored { source, cursor: batch.to };
        match file.insert(&stored, sealed.as_ref(), &batch.gaps) {
            Ok(period) => {
                info.period = info.period.including(period.first, period.last);
                info.bytes += sealed.map_or(0, |chunk| chunk.data.len() as u64);
                self.needs_sync = true;
                self.cache(stored);
                Ok(())
            }
            Err(error) => {
                let path = info.path.clone();
                self.check_damage(&path, &error);
                Err(error)
            }
        }
    }

    fn start_file_if_due(&mut self, hour: u64) -> Result<()> {
        let has_room = |file: &FileInfo| file.hour == hour && file.bytes < self.file_bytes_max;
        if self.current.is_some() && self.files.last().is_some_and(has_room) {
            return Ok(());
        }
        self.finish_file();

        // An earlier attempt may have left a part of the file.
        let path = self.dir.join(format!("{:010}-{hour}.db", self.next_sequence));
        remove_database(&path)?;
        self.current = Some(LogFile::create(&path)?);
        self.next_sequence += 1;
        self.files.push(FileInfo { path, hour, period: Period::EMPTY, bytes: 0 });
        Ok(())
    }

    fn finish_file(&mut self) {
        if let (Some(file), Some(info)) = (self.current.take(), self.files.last_mut()) {
            file.finish();
            info.measure();
        }
    }

    /// Stops writing to a file that is about to be rewritten or removed.
    pub(crate) fn release(&mut self, index: usize) {
        if index + 1 == self.files.len() {
            self.finish_file();
        }
    }

    /// Makes the stored batches durable. It does nothing if there are no new ones.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn sync(&mut self) -> Result<()> {
        if self.needs_sync
            && let (Some(file), Some(info)) = (&self.current, self.files.last_mut())
        {
            file.sync()?;
            info.measure();
            if !info.path.exists() {
                let deleted = info.path.clone();
                self.set_aside(&deleted);
            }
        }
        self.needs_sync = false;
        Ok(())
    }

    fn check_damage(&mut self, path: &Path, error: &Error) {
        if error.is_damage() {
            self.set_aside(path);
        }
    }

    /// Renames a damaged file, and continues without it.
    pub fn set_aside(&mut self, path: &Path) {
        let Some(index) = self.files.iter().position(|file| file.path == path) else {
            return;
        };
        tracing::warn!(path = %path.display(), "a file of kept logs is damaged or missing");
        self.release(index);

        let info =
            FileInfo { path: path.with_extension(DAMAGED_EXTENSION), ..self.files.remove(index) };
        if fs::rename(path, &info.path).and_then(|()| remove_database(path)).is_ok() {
            self.damaged.push(info);
        }
        // The agents then send again what their engines still have.
        self.cursors.clear();
    }

    /// Returns the damaged files that have not been deleted yet.
    pub fn damaged_files(&self) -> impl Iterator<Item = &Path> {
        self.damaged.iter().map(|file| file.path.as_path())
    }

    /// Returns the size of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().chain(&self.damaged).map(|file| file.bytes).sum()
    }

    /// Returns the time of the oldest line.
    pub fn oldest(&self) -> Option<u64> {
        let periods = self.files.iter().map(|file| file.period);
        periods.filter(|period| period.first <= period.last).map(|period| period.first).min()
    }

    /// Returns the start of the hour in which the last batch was stored.
    pub fn last_written(&self) -> Option<u64> {
        self.files.last().map(|file| file.hour.saturating_mul(HOUR))
    }

    /// Returns a reader of the present files. It does not block writes.
    pub fn reader(&self) -> Reader {
        Reader::new(self.files.clone(), self.keys.clone())
    }
}

/// Finishes a file of an earlier process, and returns its period. Returns `None` for a blank file.
fn recover(path: &Path) -> Result<Option<Period>> {
    let file = LogFile::open(path)?;
    if file.is_blank()? {
        return Ok(None);
    }

    let periods = file.sources()?.into_iter().map(|row| row.period);
    file.finish();
    Ok(Some(periods.fold(Period::EMPTY, |sum, period| sum.including(period.first, period.last))))
}

/// Removes a file, and those that SQLite keeps beside it.
pub(crate) fn remove_database(path: &Path) -> io::Result<()> {
    let companions = ["db-wal", "db-shm", "db-journal"].map(|suffix| path.with_extension(suffix));
    for path in companions.into_iter().chain([path.to_owned()]) {
        if path.exists() {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
