//! Runs commands in containers through the engine's `exec` API.

use std::pin::Pin;
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use bollard::query_parameters::ResizeExecOptions;
use executor::{
    CommandChannels, CommandInput, CommandOutput, ExecCommand, ExecError, Output, RunningCommand,
    TerminalSize,
};
use futures_util::{FutureExt, StreamExt};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use types::backup::PAUSE_DEFAULT;

use crate::engine::{ApiVersion, Engine, is_conflict, is_not_found};
use crate::lifecycle::shielded;

/// The maximum size of one read of the output.
const READ_BYTES_MAX: usize = 32 * 1024;

/// How long the engine may take to report the process ID of a command.
const PID_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay between requests for the process ID.
const PID_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The delay between attempts to run a command in a paused container.
const PAUSED_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A detach sequence that nobody types. Without one, the engine would use its default.
pub(crate) const DETACH_KEYS: &str = "ctrl-^,ctrl-_,ctrl-^,ctrl-_,ctrl-^,ctrl-_,ctrl-^,ctrl-_";

/// The first API version that accepts the initial terminal size.
const SIZE_API: ApiVersion = ApiVersion(1, 42);

/// Runs a command in a container. It waits for one that is paused, because a backup pauses it at
/// moments that the caller cannot foresee.
pub(crate) async fn run(
    engine: &Engine,
    container: &str,
    command: &ExecCommand,
) -> Result<RunningCommand, ExecError> {
    let deadline = Instant::now() + PAUSE_DEFAULT;
    loop {
        // An attempt outlasts a caller that leaves, to hang up on the command. The wait does not.
        let attempt = start(engine.clone(), container.to_owned(), command.clone());
        match shielded(attempt.map(Ok)).await? {
            Ok(running) => return Ok(running),
            Err(error) if is_paused(&error) && Instant::now() < deadline => {}
            Err(error) => return Err(engine.operation_error("cannot run a command", &error)),
        }
        sleep(PAUSED_RETRY_DELAY).await;
    }
}

async fn start(
    engine: Engine,
    container: String,
    command: ExecCommand,
) -> Result<RunningCommand, Error> {
    let is_tty = command.terminal.is_some();
    let is_attached = !command.is_detached;
    let non_empty = |text: String| Some(text).filter(|text| !text.is_empty());
    let size = if engine.api() >= SIZE_API { command.terminal } else { None };
    let config = ExecConfig {
        attach_stdin: Some(is_attached && command.takes_input),
        attach_stdout: Some(is_attached),
        attach_stderr: Some(is_attached),
        privileged: command.is_privileged.then_some(true),
        tty: Some(is_tty),
        detach_keys: Some(DETACH_KEYS.to_owned()),
        console_size: size.map(|size| vec![size.rows.into(), size.columns.into()]),
        env: Some(command.env),
        cmd: Some(command.args),
        user: non_empty(command.user),
        working_dir: non_empty(command.dir),
    };

    let docker = engine.docker();
    let id = docker.create_exec(&container, config).await?.id;

    let options = StartExecOptions {
        detach: !is_attached,
        // Use framing even with a terminal, whose raw output could be mistaken for a frame.
        tty: false,
        output_capacity: Some(READ_BYTES_MAX),
    };
    let started = docker.start_exec(&id, Some(options)).await?;

    let (running, channels) = RunningCommand::channel();
    let StartExecResults::Attached { output, input } = started else {
        let _queue_is_empty = channels.output.try_send(Ok(CommandOutput::Exit(0)));
        return Ok(running);
    };

    let session = ExecSession { engine, container, id };
    tokio::spawn(async move {
        if let Some(size) = command.terminal {
            session.resize(size).await;
        }
        session.relay(input, output, channels).await;
    });
    Ok(running)
}

/// A container that is not running causes a conflict too, so only the text tells them apart.
fn is_paused(error: &Error) -> bool {
    is_conflict(error) && error.to_string().contains("is paused")
}

/// A running exec instance.
struct ExecSession {
    engine: Engine,
    container: String,
    id: String,
}

type Source = Pin<Box<dyn futures_util::Stream<Item = Result<LogOutput, Error>> + Send>>;

impl ExecSession {
    /// Relays input and output until the command exits or the caller disconnects.
    async fn relay(
        &self,
        input: Pin<Box<dyn AsyncWrite + Send>>,
        output: Source,
        mut channels: CommandChannels,
    ) {
        let sender = channels.output.clone();
        let ended = tokio::select! {
            ended = read(output, &sender) => ended,
            () = self.write(input, &mut channels) => return self.hang_up().await,
            () = sender.closed() => return self.hang_up().await,
        };
        if sender.is_closed() {
            return self.hang_up().await;
        }

        let exit = match ended {
            Ok(()) => self.exit_code().await.map(CommandOutput::Exit),
            Err(error) => Err(error),
        };
        let last = exit.map_err(|error| self.engine.operation_error("lost the command", &error));
        let _receiver_dropped = sender.send(last).await;
    }

    /// Forwards input until the caller closes the channel.
    async fn write(&self, input: Pin<Box<dyn AsyncWrite + Send>>, channels: &mut CommandChannels) {
        let mut input = Some(input);
        while let Some(message) = channels.input.recv().await {
            let written = match (message, input.as_mut()) {
                (CommandInput::Data(data), Some(input)) => {
                    let written = input.write_all(&data).await;
                    let _receiver_dropped = channels.output.send(Ok(CommandOutput::InputAck)).await;
                    written
                }
                (CommandInput::Data(_), None) => {
                    let _receiver_dropped = channels.output.send(Ok(CommandOutput::InputAck)).await;
                    continue;
                }
                (CommandInput::End, Some(input)) => input.shutdown().await,
                (CommandInput::Size(size), _) => {
                    self.resize(size).await;
                    continue;
                }
                (_, None) => continue,
            };

            if written.is_err() {
                // The command has closed its input, but may still write output.
                input = None;
            }
        }
    }

    async fn resize(&self, size: TerminalSize) {
        let options = ResizeExecOptions { h: size.rows.into(), w: size.columns.into() };
        // This fails if the command has just exited.
        let _ended = self.engine.docker().resize_exec(&self.id, options).await;
    }

    async fn exit_code(&self) -> Result<i32, Error> {
        let found = self.engine.docker().inspect_exec(&self.id).await?;
        let code = found.exit_code.and_then(|code| i32::try_from(code).ok());
        Ok(code.unwrap_or_default())
    }

    /// Sends SIGHUP, as a closed terminal does. The engine keeps a command running after its client
    /// disconnects, and has no API to terminate it.
    async fn hang_up(&self) {
        if let Ok(Some(pid)) = timeout(PID_TIMEOUT, self.process()).await
            && is_in_container(pid, &self.container)
        {
            // Signal the whole process group.
            let _has_ended = killpg(Pid::from_raw(pid), Signal::SIGHUP);
        }
    }

    /// Returns the command's process ID, or `None` if it has exited. The engine starts the process
    /// shortly after it responds.
    async fn process(&self) -> Option<i32> {
        loop {
            let found = self.engine.docker().inspect_exec(&self.id).await;
            match found.map(|found| (found.exit_code, found.pid.unwrap_or_default())) {
                Ok((Some(_), _)) => return None,
                Ok((None, pid)) if pid > 0 => return i32::try_from(pid).ok(),
                // The container is gone. Other errors may be temporary.
                Err(error) if is_not_found(&error) => return None,
                _ => sleep(PID_RETRY_DELAY).await,
            }
        }
    }
}

/// Whether a process of this machine belongs to a container. The engine may be in a different PID
/// namespace, and the ID of a process that has exited may have been reused.
pub(crate) fn is_in_container(pid: i32, container: &str) -> bool {
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
    pid > 1 && groups.is_ok_and(|groups| groups.contains(container))
}

/// Forwards the command's output until it ends.
async fn read(
    mut output: Source,
    sender: &tokio::sync::mpsc::Sender<Result<CommandOutput, ExecError>>,
) -> Result<(), Error> {
    while let Some(chunk) = output.next().await {
        let (output, data) = match chunk? {
            LogOutput::StdErr { message } => (Output::Stderr, message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => {
                (Output::Stdout, message)
            }
            LogOutput::StdIn { .. } => continue,
        };
        if sender.send(Ok(CommandOutput::Data(output, data))).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}
