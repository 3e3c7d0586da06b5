//! Commands that users run inside running tasks (`exec`).

use bytes::Bytes;
use tokio::sync::mpsc;

use crate::error::ExecError;
use crate::log::Output;

/// The flow control window: the maximum number of input chunks that are not yet acknowledged.
pub const INPUT_CHUNKS_MAX: usize = 16;

/// The maximum size of a chunk of a request or response. Together with [`INPUT_CHUNKS_MAX`], it
/// limits the memory that unacknowledged input uses.
pub const CHUNK_BYTES_MAX: usize = 32 << 10;

/// The queue length in each direction. Input never fills it, and a slow reader blocks the command.
const QUEUE_CHUNKS_MAX: usize = 2 * INPUT_CHUNKS_MAX;

/// A command to run in a task.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExecCommand {
    /// The program and its arguments.
    pub args: Vec<String>,
    /// Environment variables as `KEY=VALUE`, in addition to those of the task.
    pub env: Vec<String>,
    /// The user; empty for the task's user.
    pub user: String,
    /// The working directory; empty for the task's directory.
    pub dir: String,
    /// Allocates a terminal of this size.
    pub terminal: Option<TerminalSize>,
    /// Whether standard input is attached.
    pub takes_input: bool,
    /// Reports exit code 0 once the command has started, and leaves it running.
    pub is_detached: bool,
    /// Gives the command all capabilities.
    pub is_privileged: bool,
}

/// The size of a terminal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TerminalSize {
    /// Lines.
    pub rows: u16,
    /// Characters in a line.
    pub columns: u16,
}

/// A message to a running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandInput {
    /// A chunk of standard input.
    Data(Bytes),
    /// Standard input has ended.
    End,
    /// The terminal was resized.
    Size(TerminalSize),
}

/// A message from a running command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutput {
    /// The status and headers of the engine's response to a forwarded request.
    Response(u16, Vec<(String, String)>),
    /// A chunk of output. With a terminal, all output is standard output.
    Data(Output, Bytes),
    /// Acknowledges one chunk of input.
    InputAck,
    /// The exit code. This is the last message.
    Exit(i32),
}

/// A running command. Dropping either channel terminates it.
#[derive(Debug)]
pub struct RunningCommand {
    /// Messages to the command.
    pub input: mpsc::Sender<CommandInput>,
    /// Messages from the command. An error is the last message.
    pub output: mpsc::Receiver<Result<CommandOutput, ExecError>>,
}

/// The executor's side of a [`RunningCommand`].
#[derive(Debug)]
pub struct CommandChannels {
    /// Messages to the command. The command must be terminated when this closes.
    pub input: mpsc::Receiver<CommandInput>,
    /// Messages from the command.
    pub output: mpsc::Sender<Result<CommandOutput, ExecError>>,
}

impl RunningCommand {
    /// Creates the caller's side and the executor's side of a command.
    pub fn channel() -> (Self, CommandChannels) {
        let (input, input_rx) = mpsc::channel(QUEUE_CHUNKS_MAX);
        let (output_tx, output) = mpsc::channel(QUEUE_CHUNKS_MAX);
        let channels = CommandChannels { input: input_rx, output: output_tx };
        (Self { input, output }, channels)
    }
}
