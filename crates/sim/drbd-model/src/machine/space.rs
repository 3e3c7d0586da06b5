//! The space that data takes, on machines that measure it.

use std::time::Duration;

use types::replication::{MemberStage, Usage};

use super::{Engine, Replica};
use crate::drbd::{Block, Blocks};

/// The directory whose blocks record the sizes that the file system has been given.
const SIZES: u64 = u64::MAX;

/// The block that says that the file system has reached a size.
pub(super) fn size_block(size: u64) -> Block {
    Block { directory: SIZES, number: size }
}

/// The size of the file system in a copy, or 0 if it records none.
pub(super) fn file_system_size(content: &Blocks) -> u64 {
    content.last().filter(|block| block.directory == SIZES).map_or(0, |block| block.number)
}

impl Replica {
    fn used_bytes(&self) -> u64 {
        let content = &self.drbd.store.content;
        let writes = content.iter().filter(|block| ![0, SIZES].contains(&block.directory)).count();
        (writes as u64 * self.write_bytes).min(self.record.file_system_size)
    }

    pub(super) fn usage(&self) -> Usage {
        self.daemon.space.usage(self.daemon.needed_bytes)
    }

    /// Measures the file system, and forgets the conversions that have ended.
    pub(super) fn measure(&mut self, now: Duration) {
        let Some(spec) = self.spec.as_ref().filter(|_| self.write_bytes > 0) else {
            return;
        };
        let measured = if self.is_mounted { self.used_bytes() } else { 0 };
        let is_incoming = |stage: MemberStage| self.is_mounted && stage.is_incoming();

        let daemon = &mut self.daemon;
        daemon.space.measure(spec, measured, 0, now);
        daemon
            .precopied
            .retain(|name| spec.volumes.get(name).is_some_and(|m| is_incoming(m.stage)));
        if !spec.volumes.values().any(|member| is_incoming(member.stage)) {
            daemon.needed_bytes = 0;
        }
    }

    /// Notes the size that a local volume needs, and counts it as copied if it fits.
    pub(super) fn precopy(&mut self, name: &str, engine: &Engine) {
        // The volumes that are already copied take their space too.
        let copied = engine
            .volumes
            .iter()
            .filter(|(other, _)| *other == name || self.daemon.precopied.contains(*other));
        let writes: usize = copied.map(|(_, volume)| volume.writes.len()).sum();

        self.daemon.needed_bytes = self.used_bytes() + writes as u64 * self.write_bytes;
        if self.daemon.needed_bytes <= self.record.file_system_size {
            self.daemon.precopied.insert(name.to_owned());
        }
    }
}
