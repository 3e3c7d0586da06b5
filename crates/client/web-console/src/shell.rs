//! A shell in a task: connects a browser's WebSocket to `Exec.Run`, with the visitor's permissions.
//!
//! Binary messages carry the terminal's bytes. Text messages are JSON: the browser sends `rows` and
//! `columns`, or how many bytes it has `shown`; the console sends why the shell has `ended`.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use manager_client::client::{call, map_transport_error};
use manager_client::error::CliError;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, interval};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use tungstenite::Message;
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{ExecCommand, ExecInput, ExecOutput, TerminalSize};

use crate::reply::{self, Fields, Reply};
use crate::visitor::Visitor;
use crate::websocket::{self, Socket};

/// The route of the shell's page and of its WebSocket.
pub(crate) const PATH: &str = "/task/shell";

/// Starts `bash` if the image has it, and otherwise `sh`.
const COMMAND: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

/// The open shells of this process. An upgraded connection no longer counts as one of the server.
static SHELLS: Semaphore = Semaphore::const_new(64);

/// The number of unacknowledged input chunks that `exec.proto` allows.
const INPUT_WINDOW: usize = 16;

/// The most input that may wait for a command which does not read it.
const INPUT_BYTES_MAX: usize = 1 << 20;

/// Output pauses while the browser has this much left to show. Browsers read a WebSocket as fast as
/// it delivers, so a command such as `yes` would otherwise exhaust the tab's memory.
const UNSHOWN_BYTES_MAX: u64 = 256 << 10;

const PING_PERIOD: Duration = Duration::from_secs(20);

/// A browser that answers no ping for this long is gone.
const SILENCE_MAX: Duration = Duration::from_secs(70);

const ATTEMPT: &str = "run a shell";

type Browser = Socket<TokioIo<Upgraded>>;

/// Completes the handshake, and runs the shell in the background.
pub(crate) fn open(visitor: &Visitor, mut request: Request<Incoming>, query: &Fields) -> Reply {
    let Some(accepted) = websocket::accept(request.headers()) else {
        return reply::text(StatusCode::BAD_REQUEST, "expected a WebSocket handshake");
    };

    let number = |name| query.get(name).parse().ok();
    let command = ExecCommand {
        task_id: query.get("id").to_owned(),
        words: COMMAND.map(String::from).into(),
        env: vec!["TERM=xterm-256color".into()],
        terminal: Some(size(number("rows"), number("columns"))),
        takes_input: true,
        ..<_>::default()
    };

    let upgrade = hyper::upgrade::on(&mut request);
    let visitor = visitor.clone();
    tokio::spawn(Box::pin(async move {
        let mut browser = Socket::new(TokioIo::new(upgrade.await.ok()?));
        let why = tokio::select! {
            why = Box::pin(run(&visitor, command, &mut browser)) => why?,
            () = visitor.disconnected.cancelled() => "the manager no longer answers".to_owned(),
        };

        let last = json!({"ended": why}).to_string();
        browser.send(Message::text(last)).await?;
        browser.send(Message::Close(None)).await?;

        // Closing with unread input would reset the connection, and could drop the last message.
        let drained = async { while browser.receive().await.is_some() {} };
        tokio::time::timeout(PING_PERIOD, drained).await.ok()
    }));
    accepted
}

fn size(rows: Option<u64>, columns: Option<u64>) -> TerminalSize {
    let bounded = |count: u64| count.clamp(1, 1_000) as u32;
    TerminalSize { rows: rows.map_or(24, bounded), columns: columns.map_or(80, bounded) }
}

/// Runs the command, and returns why it has ended, or `None` if the browser has left. Returning
/// ends the call's stream, which ends the command.
async fn run(visitor: &Visitor, command: ExecCommand, browser: &mut Browser) -> Option<String> {
    let Ok(_permit) = SHELLS.try_acquire() else {
        return Some("too many shells are open; close one first".into());
    };

    let (inputs, queue) = mpsc::channel(INPUT_WINDOW);
    let input = Some(Input::Command(command));
    inputs.send(ExecInput { input }).await.ok()?;

    let mut exec = visitor.client.exec();
    match call(ATTEMPT, exec.run(ReceiverStream::new(queue))).await {
        Ok(outputs) => relay(browser, &inputs, outputs).await,
        Err(error) => Some(error.to_string()),
    }
}

/// Copies input and output until the shell ends. Returns the same as [`run`].
async fn relay(
    browser: &mut Browser,
    inputs: &mpsc::Sender<ExecInput>,
    mut outputs: Streaming<ExecOutput>,
) -> Option<String> {
    let mut flow = Flow::default();
    let mut pings = interval(PING_PERIOD);
    let mut last_heard = Instant::now();

    loop {
        tokio::select! {
            message = browser.receive() => {
                last_heard = Instant::now();
                flow.receive(message?);
                if flow.input_bytes > INPUT_BYTES_MAX {
                    return Some("the shell did not read its input".into());
                }
            }
            Ok(room) = inputs.reserve(), if flow.has_input() => {
                room.send(ExecInput { input: flow.next_input() });
            }
            message = outputs.message(), if flow.unshown_bytes < UNSHOWN_BYTES_MAX => {
                match to_shell_event(message) {
                    ShellEvent::Output(data) => {
                        flow.unshown_bytes += data.len() as u64;
                        browser.send(Message::Binary(data)).await?;
                    }
                    ShellEvent::InputConsumed => flow.in_flight = flow.in_flight.saturating_sub(1),
                    ShellEvent::Ended(why) => return Some(why),
                }
            }
            _ = pings.tick() => {
                if last_heard.elapsed() > SILENCE_MAX {
                    return None;
                }
                browser.send(Message::Ping(Bytes::new())).await?;
            }
        }
    }
}

/// What a message from the task means for the browser.
enum ShellEvent {
    Output(Bytes),
    /// The command has read one chunk of input, so another may be sent.
    InputConsumed,
    /// The shell has ended, for this reason.
    Ended(String),
}

fn to_shell_event(message: Result<Option<ExecOutput>, Status>) -> ShellEvent {
    let output = match message {
        Ok(message) => message.and_then(|message| message.output),
        Err(status) => {
            let error = CliError::call(ATTEMPT, &map_transport_error(status));
            return ShellEvent::Ended(error.to_string());
        }
    };

    match output {
        Some(Output::Stdout(data) | Output::Stderr(data)) => ShellEvent::Output(data),
        Some(Output::Taken(_)) => ShellEvent::InputConsumed,
        Some(Output::ExitCode(code)) => {
            ShellEvent::Ended(format!("the shell exited with code {code}"))
        }
        Some(Output::Failure(why)) => ShellEvent::Ended(format!("cannot {ATTEMPT}: {why}")),
        _ => ShellEvent::Ended("the connection to the task was lost".into()),
    }
}

/// The flow control of both directions.
#[derive(Default)]
struct Flow {
    input: VecDeque<Bytes>,
    input_bytes: usize,
    /// Only the latest size matters.
    size: Option<TerminalSize>,
    /// The chunks of input that the command has not taken yet.
    in_flight: usize,
    unshown_bytes: u64,
}

impl Flow {
    fn receive(&mut self, message: Message) {
        match message {
            Message::Binary(data) if !data.is_empty() => {
                self.input_bytes += data.len();
                self.input.push_back(data);
            }
            Message::Text(text) => {
                let fields: Value = serde_json::from_str(text.as_str()).unwrap_or_default();
                let shown = fields["shown"].as_u64().unwrap_or(0);
                self.unshown_bytes = self.unshown_bytes.saturating_sub(shown);
                if let rows @ Some(_) = fields["rows"].as_u64() {
                    self.size = Some(size(rows, fields["columns"].as_u64()));
                }
            }
            _ => {}
        }
    }

    fn has_input(&self) -> bool {
        self.size.is_some() || (self.in_flight < INPUT_WINDOW && !self.input.is_empty())
    }

    fn next_input(&mut self) -> Option<Input> {
        if let Some(size) = self.size.take() {
            return Some(Input::Size(size));
        }

        let data = self.input.pop_front()?;
        self.input_bytes -= data.len();
        self.in_flight += 1;
        Some(Input::Data(data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_waits_for_the_command_but_a_new_size_does_not() {
        let mut flow = Flow::default();
        (0..20).for_each(|_| flow.receive(Message::binary(vec![b'x'])));
        while flow.has_input() {
            flow.next_input();
        }
        assert_eq!((flow.in_flight, flow.input_bytes), (INPUT_WINDOW, 4));
        for text in ["not JSON", "[]", r#"{"shown":-1,"rows":"x"}"#] {
            flow.receive(Message::text(text));
            assert!(!flow.has_input(), "{text}");
        }
        flow.receive(Message::text(r#"{"rows":0,"columns":99999999999}"#));
        let (rows, columns) = (1, 1_000);
        let expected = Input::Size(TerminalSize { rows, columns });
        assert!(flow.has_input() && flow.next_input() == Some(expected));
    }
}
