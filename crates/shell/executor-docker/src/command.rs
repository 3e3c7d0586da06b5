//! Commands in containers, through the engine's `exec`.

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

/// Most of the output that is taken from the engine at once.
const READ_BYTES_MAX: usize = 32 * 1024;

/// How long the engine may take to say what a command that it runs is for the machine.
const PROCESS_TIME_MAX: Duration = Duration::from_secs(5);

/// Pause before it is asked again.
const PROCESS_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Keys upon which the engine would leave a terminal: some that nobody presses. It has others
/// unless told.
const DETACH_KEYS: &str = "ctrl-^,ctrl-_,ctrl-^,ctrl-_,ctrl-^,ctrl-_,ctrl-^,ctrl-_";

/// Since this version of its API the engine gives a command the size of its terminal at once.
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
        // Framed also with a terminal: what it shows may look like a frame.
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

/// A command that runs.
struct Attached {
    engine: Engine,
    container: String,
    id: String,
}

type Source = Pin<Box<dyn futures_util::Stream<Item = Result<LogOutput, Error>> + Send>>;

impl Attached {
    /// Carries input and output until the command has ended or nobody wants it any more.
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

    /// Ends when the command is to end.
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
                // It reads no more, and may still have something to say.
                input = None;
            }
        }
    }

    async fn resize(&self, size: TerminalSize) {
        let options = ResizeExecOptions {
            h: size.rows.into(),
            w: size.columns.into(),
        };
        // One that ends at this moment has no size.
        let _ended = self.engine.docker().resize_exec(&self.id, options).await;
    }

    async fn exit_code(&self) -> Result<i32, Error> {
        let found = self.engine.docker().inspect_exec(&self.id).await?;
        let code = found.exit_code.and_then(|code| i32::try_from(code).ok());
        Ok(code.unwrap_or_default())
    }

    /// The engine lets a command run on when nobody listens to it any more, and offers no way to
    /// end it: it is told as a terminal that is closed tells it.
    async fn hang_up(&self) {
        let pid = timeout(PROCESS_TIME_MAX, self.process()).await;
        let pid = pid.ok().flatten();
        // The engine may count processes otherwise than this machine does.
        let is_its = |pid: &i32| {
            let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup"));
            *pid > 1 && groups.is_ok_and(|groups| groups.contains(&self.container))
        };
        if let Some(pid) = pid.filter(is_its) {
            // With all that it has started.
            let _has_ended = killpg(Pid::from_raw(pid), Signal::SIGHUP);
        }
    }

    /// The process of the command; `None` if it has ended. The engine runs it a moment after it
    /// says so.
    async fn process(&self) -> Option<i32> {
        loop {
            let found = self.engine.docker().inspect_exec(&self.id).await;
            match found.map(|found| (found.exit_code, found.pid.unwrap_or_default())) {
                Ok((Some(_), _)) => return None,
                Ok((None, pid)) if pid > 0 => return i32::try_from(pid).ok(),
                // The container may be gone, or the engine away for a moment.
                Err(error) if is_not_found(&error) => return None,
                _ => sleep(PROCESS_RETRY_PAUSE).await,
            }
        }
    }
}

/// Passes on what the command writes, until it writes no more.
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
