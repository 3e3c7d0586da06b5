//! Commands that people run in tasks, beside what the tasks run themselves.

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::error::ExecError;
use crate::log::Output;

/// Pieces of input that may be on their way to a command: whoever sends more than it took has to
/// wait.
pub const INPUT_PIECES_MAX: usize = 16;

/// Most bytes in a piece of a request or its answer, so that a bound on pieces is one on memory.
pub const PIECE_BYTES_MAX: usize = 32 << 10;

/// Pieces that wait on either way: input never fills it, and a slow reader lets the command wait.
const QUEUE_PIECES_MAX: usize = 2 * INPUT_PIECES_MAX;

/// What to run in a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command {
    /// The program and its arguments.
    pub words: Vec<String>,
    /// Variables as `KEY=VALUE`, beside those of the task.
    pub env: Vec<String>,
    /// Who runs it; empty for the task's own user.
    pub user: String,
    /// Where it runs; empty for the task's own directory.
    pub dir: String,
    /// Gives it a terminal of this size.
    pub terminal: Option<TerminalSize>,
    /// Whether it gets anything on standard input.
    pub takes_input: bool,
}

/// How much a terminal shows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TerminalSize {
    /// Lines.
    pub rows: u16,
    /// Characters in a line.
    pub columns: u16,
}

/// What a command is told while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandInput {
    /// For standard input.
    Data(Bytes),
    /// Standard input has ended.
    End,
    /// The terminal has another size.
    Size(TerminalSize),
}

/// What a command says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutput {
    /// Status and headers of the engine's answer to a request.
    Answer(u16, Vec<(String, String)>),
    /// It wrote something. With a terminal all of it is standard output.
    Data(Output, Bytes),
    /// It took a piece of input.
    Taken,
    /// It has ended, with this code. Nothing follows.
    Exit(i32),
}

/// A command that runs in a task. It is ended when either side of this is dropped.
#[derive(Debug)]
pub struct RunningCommand {
    /// For what it is told.
    pub input: mpsc::Sender<CommandInput>,
    /// What it says. After an error nothing follows.
    pub output: mpsc::Receiver<Result<CommandOutput, ExecError>>,
}

/// The executor's side of a [`RunningCommand`].
#[derive(Debug)]
pub struct CommandLink {
    /// What the command is told; `None` when it is to end.
    pub input: mpsc::Receiver<CommandInput>,
    /// For what it says.
    pub output: mpsc::Sender<Result<CommandOutput, ExecError>>,
}

impl RunningCommand {
    /// Both sides of a command.
    pub fn channel() -> (Self, CommandLink) {
        let (input, told) = mpsc::channel(QUEUE_PIECES_MAX);
        let (said, output) = mpsc::channel(QUEUE_PIECES_MAX);
        let link = CommandLink {
            input: told,
            output: said,
        };
        (Self { input, output }, link)
    }
}
