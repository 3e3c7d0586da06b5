//! Decides what a primary reports about the use of a file system that grows with its data.
//!
//! A growth takes some seconds, in which an import could fill what is free. So the report also says
//! how much more is about to be written, and the leader grows the group ahead of that.

use std::collections::VecDeque;
use std::time::Duration;

use types::replication::{GroupSpec, Usage};

/// A figure is reported again when it has changed by this fraction of the size, because each change
/// is a write to the cluster state.
const STEPS: u64 = 32;

/// The use is expected to rise by as much as it has in this time.
const WINDOW: Duration = Duration::from_secs(10);

const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Duration,
    used: u64,
}

/// The latest measurements of a file system, and the figures that are reported.
#[derive(Debug, Clone, Default)]
pub struct UseWatch {
    samples: VecDeque<Sample>,
    used: u64,
    rise: u64,
}

impl UseWatch {
    /// Takes a measurement. `used` is 0 unless the file system is mounted, and `announced` is what
    /// a restore is about to write.
    pub fn measure(&mut self, spec: &GroupSpec, used: u64, announced: u64, now: Duration) {
        if !spec.grows() || used == 0 {
            *self = Self::default();
            return;
        }

        // A conversion has measured its data, and needs no more than that.
        let is_converting = spec.volumes.values().any(|member| member.stage.is_incoming());
        self.samples.retain(|sample| !is_converting && now.saturating_sub(sample.at) <= WINDOW);
        let is_due = self.samples.back().is_none_or(|last| now >= last.at + SAMPLE_PERIOD);
        if is_due && !is_converting {
            self.samples.push_back(Sample { at: now, used });
        }

        let rise = self.samples.front().map_or(0, |oldest| used.saturating_sub(oldest.used));
        let step = spec.usable_size / STEPS;
        let settle = |reported: u64, measured: u64| {
            if reported.abs_diff(measured) < step { reported } else { measured }
        };
        self.used = settle(self.used, used);
        self.rise = settle(self.rise, rise.max(announced));
    }

    /// Returns the figures to report. `needed` is [`Usage::needed`].
    pub fn usage(&self, needed: u64) -> Usage {
        Usage { used: self.used, rise: self.rise, needed }
    }
}
