//! Buffers the access log until the daemon collects it.

use std::sync::Mutex;

use crate::limits::LOG_BYTES_MAX;
use crate::lock;

/// The buffered lines, and the number of lines that were dropped because the buffer was full.
#[derive(Default)]
pub(crate) struct AccessLog(Mutex<(String, u64)>);

impl AccessLog {
    pub(crate) fn push(&self, line: &str) {
        let (text, dropped) = &mut *lock(&self.0);
        if text.len() + line.len() < LOG_BYTES_MAX {
            text.extend([line, "\n"])
        } else {
            *dropped += 1;
        }
    }

    pub(crate) fn take(&self) -> (String, u64) {
        std::mem::take(&mut lock(&self.0))
    }
}
