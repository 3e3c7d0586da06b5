//! Deletes lines by age and by size.

use std::collections::BTreeMap;

use crate::file::{LogFile, SourceRow};
use crate::store::{FILE_BYTES_MAX, remove_database};
use crate::{HOUR, Result, Source, Store};

/// The most files that one call rewrites, because no line is stored meanwhile.
const REWRITES_MAX: usize = 8;

/// What a store may hold.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Files that were finished before this time are deleted.
    pub not_before: u64,
    /// Above this size, the largest service loses its oldest lines.
    pub bytes: u64,
    /// Above this size, the oldest files are deleted, which needs no free space.
    pub disk_bytes: u64,
}

/// The chunks of one service.
#[derive(Default)]
struct Usage {
    bytes: u64,
    /// Its sources in each file, by the index of the file.
    files: BTreeMap<usize, Vec<SourceRow>>,
}

impl Store {
    /// Deletes what exceeds the limits. A large excess may need several calls.
    ///
    /// # Errors
    /// If a file cannot be deleted.
    pub fn enforce(&mut self, limits: Limits) -> Result<()> {
        let bytes_max = limits.bytes.min(limits.disk_bytes);
        self.file_bytes_max = (bytes_max / 8).min(FILE_BYTES_MAX);
        let first_hour = limits.not_before / HOUR;

        let is_disk_short = self.bytes() > limits.disk_bytes;
        for file in self.damaged.iter().filter(|file| is_disk_short || file.hour < first_hour) {
            remove_database(&file.path)?;
        }
        self.damaged.retain(|file| file.path.exists());

        while let Some(expired) = self.files.iter().position(|file| file.hour < first_hour) {
            self.delete(expired)?;
        }
        while self.bytes() > limits.disk_bytes && !self.files.is_empty() {
            self.delete(0)?;
        }
        if self.bytes() > limits.bytes {
            // The margin keeps a full store from being examined at every call.
            self.shrink_to(limits.bytes - limits.bytes / 50)?;
        }
        Ok(())
    }

    fn delete(&mut self, index: usize) -> Result<()> {
        self.release(index);
        remove_database(&self.files[index].path)?;
        self.files.remove(index);
        Ok(())
    }

    /// Evicts the oldest lines of the services that use the most space, so that a service that logs
    /// heavily does not push out the logs of the others.
    fn shrink_to(&mut self, target: u64) -> Result<()> {
        let mut services = self.usage_by_service();

        // Eviction frees only chunks, which hold the log lines. The metadata stays: the rows that
        // describe sources and mark missing lines. If chunks take less than a quarter of the target
        // size, the store is mostly metadata, so whole files must be deleted. The same applies if a
        // file cannot be rewritten.
        let chunk_bytes: u64 = services.iter().map(|usage| usage.bytes).sum();
        let mut must_delete_files = chunk_bytes < target / 4;

        for _ in 0..REWRITES_MAX {
            if must_delete_files || self.bytes() <= target {
                break;
            }
            let Some(largest) = services.iter_mut().max_by_key(|usage| usage.bytes) else { break };
            let Some((index, rows)) = largest.files.pop_first() else { break };
            largest.bytes -= rows.iter().map(|row| row.bytes).sum::<u64>();

            self.release(index);
            let info = &mut self.files[index];
            let evict = |mut file: LogFile| file.evict(rows.iter().map(|row| row.id));
            must_delete_files = LogFile::open(&info.path).and_then(evict).is_err();
            info.measure();
        }

        while must_delete_files && self.bytes() > target && !self.files.is_empty() {
            self.delete(0)?;
        }
        Ok(())
    }

    fn usage_by_service(&self) -> Vec<Usage> {
        let mut services = BTreeMap::<_, Usage>::new();
        for (index, info) in self.files.iter().enumerate() {
            // The next search reports a file that cannot be read.
            let rows = LogFile::open(&info.path).and_then(|file| file.sources());
            for mut row in rows.into_iter().flatten().filter(|row| row.bytes > 0) {
                // Each kind of log is counted separately. Otherwise, a flood of requests would grow
                // a service's access log and cause the output of its tasks to be evicted.
                let Source { service, kind, .. } = std::mem::take(&mut row.source);
                let usage = services.entry((service, kind)).or_default();
                usage.bytes += row.bytes;
                usage.files.entry(index).or_default().push(row);
            }
        }
        services.into_values().collect()
    }
}
