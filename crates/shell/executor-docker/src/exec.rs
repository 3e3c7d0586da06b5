//! Runs commands in containers through the engine's `exec` API.

use std::pin::Pin;
use std::time::Duration;

use bollard::container::LogOutput;
use bollard::errors::Error;
use bollard::exec::{StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use bollard::query_parameters::ResizeExecOptions;
use executor::{
    Command, CommandInput, CommandLink, CommandOutput, ExecError, Output, RunningCommand,
    TerminalSize,
};
use futures_util::StreamExt;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::engine::{ApiVersion, Engine, is_not_found};

/// The maximum size of one read of the output.
const READ_BYTES_MAX: usize = 32 * 1024;

/// How long the engine may take to report the process ID of a command.
const PROCESS_TIME_MAX: Duration = Duration::from_secs(5);

/// The delay between requests for the process ID.
const PROCESS_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// A detach sequence that nobody types. Without one, the engine would use its default.
const DETACH_KEYS: &str = "ctrl-^,ctrl-_,ctrl-^,ctrl-_,ctrl-^,ctrl-_,ctrl-^,ctrl-_";

/// The first API version that accepts the initial terminal size.
const SIZE_API: ApiVersion = ApiVersion(1, 42);

/// Runs a command in a container.
pub(crate) async fn run(
    engine: Engine,
    container: String,
    command: Command,
) -> Result<RunningCommand, ExecError> {
    let is_tty = command.terminal.is_some();
    let some = |text: String| Some(text).filter(|text| !text.is_empty());
    let size = command.terminal.filter(|_| engine.api() >= SIZE_API);
    let config = ExecConfig {
        attach_stdin: Some(command.takes_input),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(is_tty),
        detach_keys: Some(DETACH_KEYS.to_owned()),
        console_size: size.map(|size| vec![size.rows.into(), size.columns.into()]),
        env: Some(command.env),
        cmd: Some(command.words),
        user: some(command.user),
        working_dir: some(command.dir),
        ..ExecConfig::default()
    };
    let refused = |error| engine.failed("cannot run a command", &error);
    let docker = engine.docker();
    let id = docker
        .create_exec(&container, config)
        .await
        .map_err(refused)?
        .id;
    let options = StartExecOptions {
        detach: false,
        // Use framing even with a terminal, whose raw output could be mistaken for a frame.
        tty: false,
        output_capacity: Some(READ_BYTES_MAX),
    };
    let started = docker
        .start_exec(&id, Some(options))
        .await
        .map_err(refused)?;
    let StartExecResults::Attached { output, input } = started else {
        return Err(ExecError::retry("the engine did not attach to the command"));
    };
    let (running, link) = RunningCommand::channel();
    let attached = Attached {
        engine,
        container,
        id,
    };
    tokio::spawn(async move {
        if let Some(size) = command.terminal {
            attached.resize(size).await;
        }
        attached.carry(input, output, link).await;
    });
    Ok(running)
}

/// A running exec instance.
struct Attached {
    engine: Engine,
    container: String,
    id: String,
}

type Source = Pin<Box<dyn futures_util::Stream<Item = Result<LogOutput, Error>> + Send>>;

impl Attached {
    /// Relays input and output until the command exits or the caller disconnects.
    async fn carry(
        &self,
        input: Pin<Box<dyn AsyncWrite + Send>>,
        output: Source,
        mut link: CommandLink,
    ) {
        let said = link.output.clone();
        let ended = tokio::select! {
            ended = read(output, &said) => ended,
            () = self.write(input, &mut link) => return self.hang_up().await,
            () = said.closed() => return self.hang_up().await,
        };
        if said.is_closed() {
            return self.hang_up().await;
        }
        let last = match ended {
            Ok(()) => self.exit_code().await.map(CommandOutput::Exit),
            Err(error) => Err(error),
        };
        let last = last.map_err(|error| self.engine.failed("lost the command", &error));
        let _nobody_reads = said.send(last).await;
    }

    /// Forwards input until the caller closes the channel.
    async fn write(&self, input: Pin<Box<dyn AsyncWrite + Send>>, link: &mut CommandLink) {
        let mut input = Some(input);
        while let Some(told) = link.input.recv().await {
            let written = match (told, input.as_mut()) {
                (CommandInput::Data(data), Some(input)) => {
                    let written = input.write_all(&data).await;
                    let _nobody_reads = link.output.send(Ok(CommandOutput::Taken)).await;
                    written
                }
                (CommandInput::Data(_), None) => {
                    let _nobody_reads = link.output.send(Ok(CommandOutput::Taken)).await;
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
        let options = ResizeExecOptions {
            h: size.rows.into(),
            w: size.columns.into(),
        };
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
        let pid = timeout(PROCESS_TIME_MAX, self.process()).await;
        let pid = pid.ok().flatten();
        // The engine may be in a different PID namespace.
        let is_its = |pid: &i32| {
            let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
            *pid > 1 && groups.is_ok_and(|groups| groups.contains(&self.container))
        };
        if let Some(pid) = pid.filter(is_its) {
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
                _ => sleep(PROCESS_RETRY_PAUSE).await,
            }
        }
    }
}

/// Forwards the command's output until it ends.
async fn read(
    mut output: Source,
    said: &tokio::sync::mpsc::Sender<Result<CommandOutput, ExecError>>,
) -> Result<(), Error> {
    while let Some(piece) = output.next().await {
        let (output, data) = match piece? {
            LogOutput::StdErr { message } => (Output::Stderr, message),
            LogOutput::StdOut { message } | LogOutput::Console { message } => {
                (Output::Stdout, message)
            }
            LogOutput::StdIn { .. } => continue,
        };
        if said
            .send(Ok(CommandOutput::Data(output, data)))
            .await
            .is_err()
        {
            return Ok(());
        }
    }
    Ok(())
}
