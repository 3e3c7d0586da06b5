//! Attaches a client to the main process of a one-off task. The container starts only after that,
//! so the client gets all of its output, whatever the log driver does with it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bollard::query_parameters::ResizeContainerTTYOptions;
use bytes::{Buf, Bytes, BytesMut};
use executor::{
    CommandChannels, CommandInput, CommandOutput, EngineRequest, ExecError, Output, RunningCommand,
    TaskRun, TerminalSize,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use types::TaskId;
use types::one_off::{LABEL, OneOff};

use super::{Lifecycle, RECHECK_INTERVAL, wait_for_change};
use crate::attach::Proxy;
use crate::engine::{Engine, is_not_found};
use crate::inspect::Phase;
use crate::{exec, forward, spec};

/// The oldest supported version of the Engine API is 1.41.
const API_MINOR: u32 = 41;

/// The engine resizes only the terminal of a running container, so the first resize is retried.
const RESIZE_RETRY_DELAY: Duration = Duration::from_millis(20);
const RESIZE_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of a frame's header: the stream, three zero bytes, and the length.
const FRAME_HEAD_BYTES: usize = 8;

impl Lifecycle {
    /// Waits until a client has attached, if the task needs one and has not started.
    pub(super) async fn wait_for_client(&self, run: &TaskRun) -> Result<(), ExecError> {
        if !spec::awaits_client(run) {
            return Ok(());
        }
        let entry = self.tasks.entry(run.id());
        let mut changes = entry.subscribe();
        while !entry.has_client.load(Ordering::Acquire)
            && matches!(self.phase(run.id()).await?, Some(Phase::Created) | None)
        {
            wait_for_change(&mut changes, RECHECK_INTERVAL).await;
        }
        Ok(())
    }

    pub(crate) async fn attach(
        &self,
        task: TaskId,
        size: Option<TerminalSize>,
    ) -> Result<RunningCommand, ExecError> {
        let (container, inspect) = self.inspect_task(task).await?;
        let config = inspect.config.unwrap_or_default();
        let kind = config.labels.as_ref().and_then(|labels| labels.get(LABEL));
        if kind.is_none_or(|kind| kind != OneOff::Attached.as_str()) {
            return Err(ExecError::rejected("the task is not a one-off command"));
        }

        let has_input = config.open_stdin == Some(true);
        let engine_side = Box::pin(self.open_streams(&container, has_input)).await?;
        let (running, channels) = RunningCommand::channel();
        let accepted = CommandOutput::Response(0, Vec::new());
        let _queue_is_empty = channels.output.try_send(Ok(accepted));

        // The engine would keep the streams of an exited container open for its next start.
        if matches!(self.phase(task).await?, Some(Phase::Ended { .. }) | None) {
            let _queue_has_room = channels.output.try_send(Ok(CommandOutput::Exit(0)));
            return Ok(running);
        }

        let attachment = Attachment {
            engine: self.engine.clone(),
            container,
            has_terminal: config.tty == Some(true),
        };
        tokio::spawn(attachment.relay(size, engine_side, channels));

        // The start of the task waits for its client.
        let entry = self.tasks.entry(task);
        entry.has_client.store(true, Ordering::Release);
        entry.notify();
        Ok(running)
    }

    /// Returns the raw streams of a container. The engine has connected them when it responds.
    async fn open_streams(&self, id: &str, has_input: bool) -> Result<RunningCommand, ExecError> {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("stream", "1"), ("stdout", "1"), ("stderr", "1")])
            .append_pair("stdin", if has_input { "1" } else { "0" })
            .append_pair("detachKeys", exec::DETACH_KEYS)
            .finish();

        // The engine does not read the body. Without a length, it would be chunked, and the last
        // chunk could arrive after the upgrade, as input of the process.
        let headers = [("Connection", "Upgrade"), ("Upgrade", "tcp"), ("Content-Length", "0")];
        let request = EngineRequest {
            method: "POST".to_owned(),
            operation: "attach".to_owned(),
            query,
            headers: headers.map(|(name, value)| (name.into(), value.into())).into(),
            api_minor: API_MINOR,
        };

        let proxy = Proxy::new(&self.engine, &self.networks);
        let mut streams = forward::run(proxy, Some(id.to_owned()), request).await?;
        let _failure_follows = streams.input.send(CommandInput::End).await;
        match streams.output.recv().await.transpose()? {
            Some(CommandOutput::Response(101, _)) => Ok(streams),
            _ => Err(ExecError::retry("the engine did not attach to the container")),
        }
    }
}

struct Attachment {
    engine: Engine,
    container: String,
    has_terminal: bool,
}

impl Attachment {
    /// Relays both directions until the output ends or the client disconnects.
    async fn relay(
        self,
        size: Option<TerminalSize>,
        engine: RunningCommand,
        client: CommandChannels,
    ) {
        let RunningCommand { input, mut output } = engine;

        // Without a terminal, the engine sends both streams in frames.
        let mut frames = (!self.has_terminal).then(Frames::default);
        let read = async {
            while let Some(message) = output.recv().await {
                let messages = match (message, &mut frames) {
                    (Ok(CommandOutput::Data(_, data)), Some(frames)) => {
                        frames.split(data).into_iter().map(Ok).collect()
                    }
                    (Ok(CommandOutput::Exit(_)), _) => vec![self.end_of_output().await],
                    (message, _) => vec![message],
                };
                for message in messages {
                    let _client_is_gone = client.output.send(message).await;
                }
            }
        };

        tokio::select! {
            () = read => {}
            () = self.write(size, client.input, input) => {}
            () = client.output.closed() => {}
        }
    }

    /// The streams also end if the engine restarts, which a container may survive.
    async fn end_of_output(&self) -> Result<CommandOutput, ExecError> {
        let docker = self.engine.docker();
        match docker.inspect_container(&self.container, None).await {
            Ok(inspect) if matches!(Phase::of(&inspect), Phase::Ended { .. } | Phase::Created) => {}
            Err(error) if is_not_found(&error) => {}
            _ => return Err(ExecError::retry("the engine has closed the streams early")),
        }
        Ok(CommandOutput::Exit(0))
    }

    async fn write(
        &self,
        size: Option<TerminalSize>,
        mut from: mpsc::Receiver<CommandInput>,
        to: mpsc::Sender<CommandInput>,
    ) {
        if self.has_terminal
            && let Some(size) = size
        {
            let deadline = Instant::now() + RESIZE_TIMEOUT;
            while Instant::now() < deadline && !self.resize(size).await {
                sleep(RESIZE_RETRY_DELAY).await;
            }
        }

        while let Some(message) = from.recv().await {
            match message {
                CommandInput::Size(size) => _ = self.resize(size).await,
                // The engine would close the output of a terminal too.
                CommandInput::End if self.has_terminal => {}
                message => _ = to.send(message).await,
            }
        }
    }

    /// Returns whether the terminal was resized.
    async fn resize(&self, size: TerminalSize) -> bool {
        let options = ResizeContainerTTYOptions { h: size.rows.into(), w: size.columns.into() };
        let docker = self.engine.docker();
        let resized = docker.resize_container_tty(&self.container, options);
        resized.await.is_ok()
    }
}

/// Splits the engine's multiplexed stream into standard output and standard error.
#[derive(Default)]
struct Frames {
    head: BytesMut,
    /// The stream of the current frame, and how many of its bytes have not arrived.
    open: Option<(Output, usize)>,
}

impl Frames {
    fn split(&mut self, mut data: Bytes) -> Vec<CommandOutput> {
        let mut parts = Vec::new();
        while !data.is_empty() {
            // Continue the payload of the current frame.
            if let Some((stream, left)) = self.open.take().filter(|(_, left)| *left > 0) {
                let part = data.split_to(left.min(data.len()));
                self.open = Some((stream, left - part.len()));
                parts.push(CommandOutput::Data(stream, part));
                continue;
            }

            // Collect the next header: four bytes for the stream, and four for the length.
            let missing = FRAME_HEAD_BYTES - self.head.len();
            self.head.extend(data.split_to(missing.min(data.len())));
            if self.head.len() == FRAME_HEAD_BYTES {
                let stream = match self.head.get_u32_le() {
                    1 => Output::Stdout,
                    _ => Output::Stderr,
                };
                self.open = Some((stream, self.head.get_u32() as usize));
            }
        }
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_survive_any_chunk_size() {
        let sent: [(u8, &[u8]); 4] = [(1, b"\x01\0\0\0out"), (2, b"err"), (1, b""), (1, b"\xff")];
        let mut stream = Vec::new();
        for (kind, data) in sent {
            stream.extend([kind, 0, 0, 0]);
            stream.extend(u32::try_from(data.len()).unwrap().to_be_bytes());
            stream.extend(data);
        }
        for size in 1..=stream.len() {
            let (mut frames, mut out, mut err) = (Frames::default(), Vec::new(), Vec::new());
            for chunk in stream.chunks(size) {
                for part in frames.split(Bytes::copy_from_slice(chunk)) {
                    match part {
                        CommandOutput::Data(Output::Stdout, data) => out.extend(data),
                        CommandOutput::Data(Output::Stderr, data) => err.extend(data),
                        other => panic!("unexpected {other:?}"),
                    }
                }
            }
            assert_eq!(out, b"\x01\0\0\0out\xff", "chunks of {size}");
            assert_eq!(err, b"err", "chunks of {size}");
        }
    }
}
