//! Selects the lines around the matches of `--grep`.
//!
//! Each task has its own context, so that the lines of other tasks do not cut a stack trace short.

use std::collections::{BTreeMap, VecDeque};

use clap::Args;
use docker_json::lines::Line;

/// Flags for the lines around a match.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct ContextArgs {
    /// Also show this many lines of the same task after each match
    #[arg(short = 'A', long = "after-context", value_name = "N", requires = "grep")]
    after: Option<u16>,
    /// Also show this many lines of the same task before each match
    #[arg(short = 'B', long = "before-context", value_name = "N", requires = "grep")]
    before: Option<u16>,
    /// Also show this many lines of the same task before and after each match
    #[arg(short = 'C', long = "context-lines", value_name = "N", requires = "grep")]
    around: Option<u16>,
}

impl ContextArgs {
    fn lines_after(self) -> usize {
        self.after.or(self.around).unwrap_or_default().into()
    }

    fn lines_before(self) -> usize {
        self.before.or(self.around).unwrap_or_default().into()
    }

    pub(super) fn is_wanted(self) -> bool {
        self.lines_after() > 0 || self.lines_before() > 0
    }
}

#[derive(Default)]
struct TaskLines {
    /// The last lines that were not shown.
    skipped: VecDeque<Line>,
    /// How many more lines are shown after the last match.
    remaining: usize,
}

pub(super) struct Context {
    args: ContextArgs,
    tasks: BTreeMap<String, TaskLines>,
}

impl Context {
    pub(super) fn new(args: ContextArgs) -> Self {
        Self { args, tasks: BTreeMap::new() }
    }

    /// Takes the next line of a task, and returns the lines to show now. None is returned twice.
    pub(super) fn select(&mut self, line: Line, is_match: bool) -> Vec<Line> {
        if !self.args.is_wanted() {
            return Vec::from_iter(is_match.then_some(line));
        }

        let task = self.tasks.entry(line.context.task_id.clone()).or_default();
        if is_match {
            task.remaining = self.args.lines_after();
            return task.skipped.drain(..).chain([line]).collect();
        }
        if task.remaining > 0 {
            task.remaining -= 1;
            return vec![line];
        }

        task.skipped.push_back(line);
        if task.skipped.len() > self.args.lines_before() {
            task.skipped.pop_front();
        }
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use types::Timestamp;
    use wire::api::LogContext;

    use super::*;

    /// Each word is a line of the task that its first letter names, and matches if it has a `!`.
    fn selected(args: ContextArgs, words: &str) -> String {
        let mut context = Context::new(args);
        let lines = words.split(' ').flat_map(|word| {
            let line = Line {
                context: LogContext { task_id: word[..1].to_owned(), ..LogContext::default() },
                at: Timestamp::ZERO,
                stderr: false,
                attrs: String::new(),
                data: word.into(),
            };
            context.select(line, word.contains('!'))
        });
        lines.map(|line| String::from_utf8(line.data).unwrap()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_match_brings_the_neighbors_of_its_own_task_once() {
        let words = "a1 a2 b1 a3! b2 a4 a5! a6 b3 a7 a8";
        let around = ContextArgs { around: Some(1), ..ContextArgs::default() };
        let only_after = ContextArgs { after: Some(2), before: Some(0), ..around };

        assert_eq!(selected(ContextArgs::default(), words), "a3! a5!");
        assert_eq!(selected(around, words), "a2 a3! a4 a5! a6");
        assert_eq!(selected(only_after, words), "a3! a4 a5! a6 a7");
    }
}
