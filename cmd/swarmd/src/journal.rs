//! Log levels for the systemd journal, which reads them from a prefix such as `<4>`.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use crate::log_writer::LogWriter;

/// Returns whether standard error is the journal. `JOURNAL_STREAM` may be inherited from a parent,
/// so it is compared with the device and inode of standard error.
pub(crate) fn is_stderr() -> bool {
    let stream = std::env::var("JOURNAL_STREAM").ok();
    let own = || std::fs::metadata("/proc/self/fd/2").ok();
    stream.is_some_and(|s| own().is_some_and(|m| s == format!("{}:{}", m.dev(), m.ino())))
}

/// Puts the syslog priority of a level in front of each line.
pub(crate) fn with_priority(level: Level, text: &[u8]) -> Vec<u8> {
    let prefix = match level {
        Level::ERROR => b"<3>",
        Level::WARN => b"<4>",
        Level::INFO => b"<6>",
        _ => b"<7>",
    };
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    lines.flat_map(|line| [&prefix[..], line].concat()).collect()
}

/// The log, with a priority on each line if it goes to the journal.
#[derive(Clone)]
pub(crate) struct Prioritized {
    log: LogWriter,
    /// The level for the priority prefix, or `None` if the log does not go to the journal.
    level: Option<Level>,
}

impl Prioritized {
    pub(crate) fn new(log: LogWriter, is_journal: bool) -> Self {
        let level = is_journal.then_some(Level::INFO);
        Self { log, level }
    }
}

impl MakeWriter<'_> for Prioritized {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self { log: self.log.clone(), level: self.level.map(|_| *event.level()) }
    }
}

impl Write for Prioritized {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        match self.level {
            Some(level) => self.log.write_all(&with_priority(level, text))?,
            None => self.log.write_all(text)?,
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.log.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_has_the_priority_of_its_event_only_in_the_journal() {
        for (is_journal, expected) in [(true, "<4>a\n<4>b\n<6>c\n"), (false, "a\nb\nc\n")] {
            let (reader, pipe) = io::pipe().unwrap();
            let log = Prioritized::new(LogWriter::start(pipe).unwrap(), is_journal);
            let format = tracing_subscriber::fmt().without_time().with_ansi(false);
            let format = format.with_level(false).with_target(false);
            tracing::subscriber::with_default(format.with_writer(log).finish(), || {
                tracing::warn!("a\nb");
                tracing::info!("c");
            });
            assert_eq!(io::read_to_string(reader).unwrap(), expected);
        }
    }
}
