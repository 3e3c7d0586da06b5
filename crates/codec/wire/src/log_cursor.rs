//! Resumes an interrupted stream of service logs without gaps or duplicates.
//!
//! A log message is identified only by its timestamp. The reader requests a new stream that starts
//! safely before the interruption. For each task, it then skips the messages older than the last
//! timestamp seen, and as many messages with exactly that timestamp as it has already seen.

use std::collections::BTreeMap;
use std::time::Duration;

use types::Timestamp;

use crate::api::{LogMessage, LogStream};
use crate::convert::read_timestamp;

/// How far one task's output may lag behind another's at an interruption. This limits how much is
/// requested again.
const LAG_MAX: Duration = Duration::from_secs(60);

/// A task ID, and whether the stream is standard error.
type Key = (String, bool);

/// The latest timestamp seen, and the number of messages that had it.
#[derive(Debug, Clone, Copy)]
struct Position {
    at: Timestamp,
    messages: u64,
}

/// A reader's position in the output of each task.
#[derive(Debug, Clone)]
pub struct LogCursor {
    began: Timestamp,
    wants_all: bool,
    count: u64,
    last: BTreeMap<Key, Position>,
    /// The positions up to which messages are skipped after an interruption.
    repeated: Option<BTreeMap<Key, Position>>,
}

impl LogCursor {
    /// Creates a cursor for a stream that was opened at `began`. Unless `wants_all` is set, a
    /// resumed stream skips the earlier output of tasks that have not been seen.
    pub fn new(began: Timestamp, wants_all: bool) -> Self {
        Self { began, wants_all, count: 0, last: BTreeMap::new(), repeated: None }
    }

    /// Returns the number of distinct messages seen.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Records a message, and returns whether it is new.
    pub fn is_new(&mut self, message: &LogMessage) -> bool {
        let at = read_timestamp(message.timestamp);
        let task = message.context.as_ref().map(|c| c.task_id.clone());
        let key = (task.unwrap_or_default(), message.stream() == LogStream::Stderr);
        if self.is_repeated(&key, at) {
            return false;
        }
        self.count += 1;
        let position = self.last.entry(key).or_insert(Position { at, messages: 0 });
        if at > position.at {
            *position = Position { at, messages: 0 };
        }
        position.messages += u64::from(at == position.at);
        true
    }

    /// Returns whether a resumed stream's message must be skipped, and counts it off. The first new
    /// message of a task's stream ends the skipping for that stream.
    fn is_repeated(&mut self, key: &Key, at: Timestamp) -> bool {
        let Some(repeated) = self.repeated.as_mut() else {
            return false;
        };
        let Some(position) = repeated.get_mut(key) else {
            let is_known = self.last.contains_key(key);
            return !is_known && !self.wants_all && at < self.began;
        };

        if at < position.at {
            return true;
        }
        if at == position.at && position.messages > 0 {
            position.messages -= 1;
            return true;
        }
        repeated.remove(key);
        false
    }

    /// Records an interruption, so that duplicates in the next stream are skipped.
    pub fn interrupted(&mut self) {
        self.repeated = Some(self.last.clone());
    }

    /// Returns the time at which the next stream must start.
    pub fn resume_from(&self) -> Timestamp {
        let times = || self.last.values().map(|position| position.at);
        match (times().min(), times().max()) {
            (Some(oldest), Some(newest)) => oldest.max(newest.minus(LAG_MAX)),
            _ => self.began,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::LogContext;

    fn at(secs: u64) -> Timestamp {
        Timestamp::from_secs(1_000 + secs)
    }

    fn message(task: &str, secs: u64, text: &str) -> LogMessage {
        LogMessage {
            context: Some(LogContext { task_id: task.into(), ..LogContext::default() }),
            timestamp: crate::convert::timestamp(at(secs)),
            stream: LogStream::Stdout.into(),
            data: text.as_bytes().to_vec().into(),
            ..LogMessage::default()
        }
    }

    fn new_output(seen: &mut LogCursor, messages: &[LogMessage]) -> String {
        let new = messages.iter().filter(|p| seen.is_new(p));
        new.map(|p| String::from_utf8_lossy(&p.data).into_owned()).collect()
    }

    #[test]
    fn a_resumed_stream_shows_every_message_once() {
        let all = [
            message("a", 1, "1"),
            message("a", 2, "2"),
            message("b", 2, "x"),
            message("a", 2, "3"),
            message("a", 2, "4"),
            message("b", 3, "y"),
            message("a", 5, "5"),
        ];
        for broken in 0..=all.len() {
            let mut seen = LogCursor::new(at(0), true);
            let first = new_output(&mut seen, &all[..broken]);
            seen.interrupted();
            let from = seen.resume_from();
            let again = all.iter().filter(|p| read_timestamp(p.timestamp) >= from);
            let again: Vec<_> = again.cloned().collect();
            let both = first + &new_output(&mut seen, &again);
            let mut letters: Vec<_> = both.chars().collect();
            letters.sort_unstable();
            assert_eq!(String::from_iter(letters), "12345xy", "broken after {broken}");
        }
    }

    #[test]
    fn two_interruptions_cause_no_duplicates() {
        let all = [message("a", 1, "1"), message("a", 1, "2"), message("a", 1, "3")];
        let mut seen = LogCursor::new(at(0), true);
        let mut text = new_output(&mut seen, &all[..1]);
        seen.interrupted();
        text += &new_output(&mut seen, &all[..2]);
        seen.interrupted();
        text += &new_output(&mut seen, &all);
        assert_eq!(text, "123");
    }

    #[test]
    fn a_resumed_stream_skips_history_that_was_not_requested() {
        let mut seen = LogCursor::new(at(10), false);
        assert_eq!(seen.resume_from(), at(10));
        seen.interrupted();
        let messages = [message("a", 9, "old"), message("a", 11, "new")];
        assert_eq!(new_output(&mut seen, &messages), "new");
    }

    #[test]
    fn an_idle_task_does_not_hold_back_the_resume_time() {
        let mut seen = LogCursor::new(at(0), true);
        new_output(&mut seen, &[message("a", 1, "1"), message("b", 1_000, "x")]);
        assert_eq!(seen.resume_from(), at(940));
    }
}
