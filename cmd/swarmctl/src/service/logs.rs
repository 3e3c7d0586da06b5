//! `service logs SERVICE|TASK`.

mod context;
mod end;
mod kept;
mod names;
mod replaced;

use std::collections::BTreeSet;
use std::io::{IsTerminal, Write};
use std::pin::Pin;
use std::time::Duration;

use clap::Args;
use docker_json::lines::{Assembler, Line};
use regex::bytes::Regex;
use rpc::Refusal;
use tokio_stream::{Stream, StreamExt};
use tonic::{Code, Status};
use types::Timestamp;
use wire::swarm::v1::KeptLines;
use wire::{LogCursor, api};

use self::context::{Context, ContextArgs};
pub(crate) use self::kept::{Sources, Target};
use self::names::{Names, Prefix};
use crate::client::{CALL_TIMEOUT, Client, map_transport_error};
use crate::error::{CliError, Result};
use crate::out::{self, escape, human};
use crate::resolve::{self, Named, ServiceOrTask};
use crate::times::{Since, since};
use crate::wait::Wait;

/// After this time without output, `--follow` checks whether the tasks have ended.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The size of the buffer for sorting lines by time. Longer output is sorted in batches.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Flags that `service logs` and `compose logs` share.
#[derive(Debug, Clone, Args)]
struct CommonArgs {
    /// Follow the logs until the task or job has ended
    #[arg(short, long)]
    follow: bool,
    /// Number of lines to show from the end of each task's logs, or of the result of a search
    #[arg(short = 'n', long, value_name = "N", value_parser = tail, default_value = "all")]
    tail: Tail,
    /// Show logs since a date or time (2026-01-02, 13:23, 2026-01-02T13:23:37Z), or 42m or 3d ago
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<Since>,
    /// Show logs until a timestamp or a relative time
    #[arg(long, value_name = "TIME", value_parser = since, conflicts_with = "follow")]
    until: Option<Since>,
    /// Show only the lines that match a regular expression; begin it with (?i) to ignore case
    #[arg(long, value_name = "PATTERN", value_parser = Regex::new, allow_hyphen_values = true)]
    grep: Option<Regex>,
    #[command(flatten)]
    context_lines: ContextArgs,
    /// Show only the lines of this release
    #[arg(long, value_name = "NUMBER", conflicts_with = "follow")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    release: Option<u64>,
    /// Show timestamps
    #[arg(short, long)]
    timestamps: bool,
}

/// Flags of `service logs`.
#[derive(Debug, Args)]
pub(crate) struct LogsArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Show the raw output, without prefixes and with all control characters
    #[arg(long)]
    raw: bool,
    /// Omits the prefixes, but unlike `raw` still escapes control characters.
    #[arg(skip)]
    no_prefix: bool,
    /// Prints the standard error of tasks to standard output.
    #[arg(skip)]
    merges_streams: bool,
    /// The tasks whose lines are left out.
    #[arg(skip)]
    hidden: BTreeSet<String>,
    /// Omit task IDs
    #[arg(long)]
    no_task_ids: bool,
    /// Do not resolve IDs to names
    #[arg(long)]
    no_resolve: bool,
    /// Do not truncate IDs
    #[arg(long)]
    no_trunc: bool,
    /// Show the extra attributes from the logging driver
    #[arg(long)]
    details: bool,
    /// Service or task, by name or ID
    #[arg(value_name = "SERVICE|TASK")]
    target: String,
}

/// The value of `--tail`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tail {
    All,
    Last(u32),
}

impl Tail {
    /// Returns the API's encoding: 0 for all lines, and `-1 - n` for the last `n`.
    fn number(self) -> i64 {
        match self {
            Self::All => 0,
            Self::Last(lines) => -1 - i64::from(lines),
        }
    }
}

fn tail(text: &str) -> std::result::Result<Tail, String> {
    match text {
        "all" | "-1" => Ok(Tail::All),
        _ => text.parse().map(Tail::Last).map_err(|_| "expected a number of lines or all".into()),
    }
}

const ATTEMPT: &str = "read the logs";

/// Prints the logs of a service or task.
pub(crate) async fn run(client: &Client, args: &LogsArgs) -> Result<()> {
    let sources = args.common.sources(client).await?;
    let as_given = Target { names: vec![args.target.clone()], ..Target::default() };
    let target = if sources == Sources::Keepers {
        let why = format!(
            "no logs are kept of {:?}\nhint: without a quorum, give the full name of a service",
            args.target
        );
        Target { not_found: Some(CliError::Failed(why)), ..as_given }
    } else {
        match resolve_target(client, &args.target).await {
            Err(error @ CliError::NoSuch { .. }) if sources == Sources::Both => {
                Target { not_found: Some(error), ..as_given }
            }
            resolved => resolved?,
        }
    };
    kept::show(client, sources, target, args).await
}

/// Flags of `compose logs`.
#[derive(Debug, Args)]
pub(crate) struct ProjectLogsArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Do not prefix lines with their task
    #[arg(long)]
    no_log_prefix: bool,
    /// Docker Compose keeps the two streams apart in an attached `up`, but not in `logs`.
    #[arg(skip)]
    is_attached: bool,
}

impl ProjectLogsArgs {
    /// Returns the flags for following all output since `since`.
    pub(crate) fn following(since: Timestamp) -> Self {
        Self {
            common: CommonArgs {
                follow: true,
                tail: Tail::All,
                since: Some(Since::At(since)),
                until: None,
                grep: None,
                context_lines: ContextArgs::default(),
                release: None,
                timestamps: false,
            },
            no_log_prefix: false,
            is_attached: true,
        }
    }

    /// Prints the logs of the services with these IDs.
    pub(crate) async fn run(&self, client: &Client, service_ids: Vec<String>) -> Result<()> {
        let selector = Some(api::LogSelector { service_ids, ..api::LogSelector::default() });
        self.show(client, Sources::Nodes, Target { selector, ..Target::default() }).await
    }

    /// Finds out whether the managers have kept lines to add.
    pub(crate) async fn sources(&self, client: &Client) -> Result<Sources> {
        self.common.sources(client).await
    }

    /// Prints the logs of some services of a project.
    pub(crate) async fn show(
        &self,
        client: &Client,
        sources: Sources,
        target: Target,
    ) -> Result<()> {
        // As in Docker Compose, a project that is down has no logs, unless they are asked for.
        let common = &self.common;
        let asks_for_past = match sources {
            Sources::Nodes => common.release.is_some(),
            Sources::Keepers => true,
            Sources::Both => {
                common.has_filter() || common.since.is_some() || target.not_found.is_some()
            }
        };
        let hidden = match &target.selector {
            None if !asks_for_past => return Ok(()),
            Some(selector) if common.tail != Tail::All && common.matches_max().is_none() => {
                replaced::tasks(client, &selector.service_ids).await?
            }
            _ => BTreeSet::new(),
        };

        let args = LogsArgs {
            common: common.clone(),
            hidden,
            merges_streams: !self.is_attached,
            raw: false,
            no_prefix: self.no_log_prefix,
            no_task_ids: true,
            no_resolve: false,
            no_trunc: false,
            details: false,
            target: String::new(),
        };
        kept::show(client, sources, target, &args).await
    }
}

/// Prints the lines that the leader relays.
async fn show(
    client: &Client,
    sources: Sources,
    selector: api::LogSelector,
    args: &LogsArgs,
) -> Result<()> {
    let mut reader = LogReader {
        follows: args.common.follow && !end::is_reached(client, &selector).await,
        client: client.clone(),
        selector,
        args,
        sources,
        printer: Printer::new(client, args),
        assembler: Assembler::default(),
        seen: LogCursor::new(human::now(), args.common.tail == Tail::All),
        is_first: true,
    };

    let ended = reader.read_to_end().await;
    for line in std::mem::take(&mut reader.assembler).finish() {
        reader.printer.take(line).await?;
    }
    reader.printer.flush().await?;

    match ended {
        Err(StreamError::Status(status))
            if Refusal::of(&status) == Some(Refusal::IncompleteLogs) =>
        {
            out::note(status.message());
            Ok(())
        }
        Err(StreamError::Status(status)) => Err(CliError::call(ATTEMPT, &status)),
        Err(StreamError::Failed(error)) => Err(error),
        Ok(()) => Ok(()),
    }
}

type LineStream = Pin<Box<dyn Stream<Item = Result<KeptLines, Status>> + Send>>;

/// The reason why a log stream ended early.
enum StreamError {
    /// The manager or the transport returned an error.
    Status(Status),
    /// A local error occurred.
    Failed(CliError),
}

impl From<CliError> for StreamError {
    fn from(error: CliError) -> Self {
        Self::Failed(error)
    }
}

/// The state of one log request, which can span several streams.
struct LogReader<'a> {
    client: Client,
    selector: api::LogSelector,
    sources: Sources,
    args: &'a LogsArgs,
    printer: Printer<'a>,
    assembler: Assembler,
    seen: LogCursor,
    /// Whether no stream has opened yet. Only the first one uses `--tail` and `--since`.
    is_first: bool,
    /// Whether to wait for new output. This becomes `false` once the selected tasks have ended.
    follows: bool,
}

impl LogReader<'_> {
    /// Reads to the end. With `--follow`, resumes a broken stream where it ended.
    async fn read_to_end(&mut self) -> Result<(), StreamError> {
        let mut wait = Wait::begin();
        loop {
            let seen_before = self.seen.count();
            let was_following = self.follows;
            let is_last = self.args.common.follow && !was_following;
            let ended = self.one_stream().await;
            if was_following && !self.follows {
                // A final stream without `follow` fetches the lines still in transit.
                self.seen.interrupted();
                continue;
            }
            if self.seen.count() > seen_before {
                wait.note_answer();
            }
            let why = match ended {
                Err(StreamError::Status(status))
                    if self.args.common.follow && is_transient(&status) =>
                {
                    status
                }
                // The service or task was removed, so the final stream cannot find it.
                Err(StreamError::Status(status)) if is_last && status.code() == Code::NotFound => {
                    return Ok(());
                }
                ended => return ended,
            };
            let broken = CliError::call(ATTEMPT, &Status::unavailable(why.message()));
            if wait.outlast(broken).await.is_err() {
                return Err(StreamError::Status(why));
            }
            self.seen.interrupted();
            // The daemon on this machine may have been restarted.
            if let Ok(client) = self.client.reconnect().await {
                self.client = client;
            }
        }
    }

    async fn subscribe(&self) -> Result<LineStream, Status> {
        if self.sources == Sources::Both {
            return Ok(Box::pin(
                self.client.history().read_logs(self.request()).await?.into_inner(),
            ));
        }

        let batches = self.client.logs().subscribe_logs(self.request()).await?.into_inner();
        Ok(Box::pin(
            batches
                .map(|batch| Ok(KeptLines { messages: batch?.messages, ..KeptLines::default() })),
        ))
    }

    async fn one_stream(&mut self) -> Result<(), StreamError> {
        let asked = tokio::time::timeout(CALL_TIMEOUT, Box::pin(self.subscribe()));
        let answer = asked.await.unwrap_or_else(|_| Err(Status::unavailable("no answer in time")));
        let mut stream = answer.map_err(|e| StreamError::Status(map_transport_error(e)))?;
        self.is_first = false;

        loop {
            let Ok(batch) = tokio::time::timeout(IDLE_CHECK_INTERVAL, stream.try_next()).await
            else {
                if self.follows && end::is_reached(&self.client, &self.selector).await {
                    self.follows = false;
                    return Ok(());
                }
                continue;
            };
            let batch = batch.map_err(|e| StreamError::Status(map_transport_error(e)))?;
            let Some(batch) = batch else { return Ok(()) };

            self.printer.names.learn(batch.tasks);
            for message in batch.messages {
                if !self.seen.is_new(&message) {
                    continue;
                }
                for line in self.assembler.take(message) {
                    self.printer.take(line).await?;
                }
            }
        }
    }

    fn request(&self) -> api::SubscribeLogsRequest {
        let (tail, since) = if self.is_first {
            let since = self.args.common.since.map(Since::timestamp);
            let counts_matches = self.args.common.matches_max().is_some();
            (if counts_matches { Tail::All } else { self.args.common.tail }.number(), since)
        } else {
            (Tail::All.number(), Some(self.seen.resume_from()))
        };
        api::SubscribeLogsRequest {
            selector: Some(self.selector.clone()),
            options: Some(api::LogSubscriptionOptions {
                streams: Vec::new(),
                follow: self.follows,
                tail,
                since: since.and_then(wire::convert::timestamp),
            }),
        }
    }
}

/// Returns whether the stream failed because the leader or the connection was lost.
fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Aborted)
}

async fn resolve_target(client: &Client, target: &str) -> Result<Target> {
    let mut names = Vec::new();
    let mut selector = api::LogSelector::default();
    let spec = match resolve::service_or_task(client, target).await? {
        ServiceOrTask::Service(service) => {
            names.push(service.name().to_owned());
            selector.service_ids.push(service.id);
            service.spec.and_then(|spec| spec.task)
        }
        ServiceOrTask::Task(task) => {
            names.push(task.id.clone());
            selector.task_ids.push(task.id);
            task.spec
        }
    };
    let driver = spec.and_then(|spec| spec.log_driver);
    if driver.is_some_and(|driver| driver.name == "none") {
        out::note(&format!("warning: {target} has the logging driver none, which keeps no output"));
    }
    Ok(Target { names, selector: Some(selector), ..Target::default() })
}

struct Printer<'a> {
    names: Names,
    args: &'a LogsArgs,
    context: Context,
    /// Lines to sort by time, because nodes send the logs of one task after another.
    held: Vec<Line>,
    held_bytes: usize,
    /// Whether to escape control characters, except colours, on standard output. Only output to a
    /// terminal is escaped.
    escapes: bool,
    escapes_errors: bool,
}

impl<'a> Printer<'a> {
    fn new(client: &Client, args: &'a LogsArgs) -> Self {
        Self {
            names: Names::new(client.clone()),
            args,
            context: Context::new(args.common.context_lines),
            held: Vec::new(),
            held_bytes: 0,
            escapes: !args.raw && std::io::stdout().is_terminal(),
            escapes_errors: !args.raw && std::io::stderr().is_terminal(),
        }
    }

    async fn take(&mut self, line: Line) -> Result<()> {
        let common = &self.args.common;
        if self.args.hidden.contains(&line.context.task_id) || common.is_too_late(&line) {
            return Ok(());
        }

        let is_match = common.matches(&line);
        for line in self.context.select(line, is_match) {
            self.held_bytes += size_of::<Line>() + line.data.len() + line.attrs.len();
            self.held.push(line);
        }
        if self.args.common.follow || self.held_bytes > HELD_BYTES_MAX {
            match self.args.common.matches_max() {
                Some(_) => self.sort_and_trim(),
                None => self.flush().await?,
            }
        }
        Ok(())
    }

    fn sort_and_trim(&mut self) {
        self.held.sort_by_key(|line| line.at);
        self.held_bytes = 0;
        if let Some(count) = self.args.common.matches_max() {
            self.held.drain(..self.held.len().saturating_sub(count));
        }
    }

    async fn flush(&mut self) -> Result<()> {
        self.sort_and_trim();
        for line in std::mem::take(&mut self.held) {
            self.print(&line).await?;
        }
        Ok(())
    }

    async fn print(&mut self, line: &Line) -> Result<()> {
        let mut text = Vec::new();
        if self.args.common.timestamps {
            text.extend_from_slice(format!("{} ", line.at).as_bytes());
        }
        if !self.args.raw && !self.args.no_prefix {
            let prefix = Prefix {
                task_ids: !self.args.no_task_ids,
                whole_ids: self.args.no_trunc,
                ids_only: self.args.no_resolve,
            };
            text.extend_from_slice(self.names.prefix(&line.context, prefix).await.as_bytes());
        }
        if self.args.details && !line.attrs.is_empty() {
            text.extend_from_slice(format!("{} ", escape::line(&line.attrs)).as_bytes());
        }

        let to_stderr = line.stderr && !self.args.merges_streams;
        let escapes = if to_stderr { self.escapes_errors } else { self.escapes };
        if escapes {
            text.extend(escape::coloured(&String::from_utf8_lossy(&line.data)).bytes())
        } else {
            text.extend_from_slice(&line.data)
        }
        text.push(b'\n');

        if to_stderr {
            std::io::stderr().write_all(&text)?;
        } else {
            std::io::stdout().write_all(&text)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_uses_the_api_encoding() {
        assert_eq!(tail("all").unwrap().number(), 0);
        assert_eq!(tail("0").unwrap().number(), -1);
        assert_eq!(tail("10").unwrap().number(), -11);
        assert!(tail("ten").is_err());
    }
}
