//! Decides where lines are read, and searches those that the managers keep.
//!
//! The keepers answer alone if lines are filtered, if the service is gone, or without a quorum.
//! Otherwise the leader relays the nodes' lines, with the kept ones unless they are followed.

use manager_client::history;
use wire::api::LogSelector;
use wire::swarm::v1 as pb;

use super::{Assembler, CommonArgs, Line, LogsArgs, Printer, Tail};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::history::PeriodArgs;
use crate::out;

/// Begins the line with which the keepers say that lines are missing.
const GAP_PREFIX: &[u8] = b"[swarmd]";

/// What can answer a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sources {
    /// Nothing is kept, or the logs are followed.
    Nodes,
    /// There is no quorum.
    Keepers,
    Both,
}

/// What the user has named.
#[derive(Default)]
pub(crate) struct Target {
    /// Names or IDs of services, or IDs of tasks.
    pub(crate) names: Vec<String>,
    pub(crate) stack: String,
    /// Selects the same, if it exists.
    pub(crate) selector: Option<LogSelector>,
    /// The error to return if nothing is kept of it either.
    pub(crate) not_found: Option<CliError>,
}

impl CommonArgs {
    pub(super) fn has_filter(&self) -> bool {
        self.until.is_some() || self.grep.is_some() || self.release.is_some()
    }

    pub(super) fn is_too_late(&self, line: &Line) -> bool {
        self.until.is_some_and(|until| line.at > until.timestamp())
    }

    pub(super) fn matches(&self, line: &Line) -> bool {
        self.grep.as_ref().is_none_or(|pattern| pattern.is_match(&line.data))
    }

    /// Returns `--tail` if it counts the lines that pass the filters.
    pub(super) fn matches_max(&self) -> Option<usize> {
        match self.tail {
            Tail::Last(lines) if self.has_filter() && !self.follow => Some(lines as usize),
            _ => None,
        }
    }

    fn scope(&self) -> Result<pb::HistoryScope> {
        PeriodArgs { since: self.since, until: self.until }.scope()
    }

    fn search(&self, scope: pb::HistoryScope) -> pb::SearchLogsRequest {
        let mut request = pb::SearchLogsRequest {
            scope: Some(scope),
            release: self.release.unwrap_or_default(),
            ..pb::SearchLogsRequest::default()
        };

        // The keepers return only matches, so the lines around them are selected here.
        if !self.context_lines.is_wanted() {
            request.pattern = self.grep.as_ref().map(ToString::to_string).unwrap_or_default();
            request.tail = match self.tail {
                Tail::All => None,
                Tail::Last(lines) => Some(lines),
            };
        }
        request
    }

    pub(super) async fn sources(&self, client: &Client) -> Result<Sources> {
        self.scope()?;
        if self.follow {
            return Ok(Sources::Nodes);
        }
        Ok(match history::retention(client).await {
            None => Sources::Nodes,
            Some(retention) if retention.has_quorum => Sources::Both,
            Some(_) => Sources::Keepers,
        })
    }
}

/// Prints the logs of a target.
pub(super) async fn show(
    client: &Client,
    sources: Sources,
    target: Target,
    args: &LogsArgs,
) -> Result<()> {
    let common = &args.common;
    let Target { names, stack, mut selector, not_found } = target;
    if common.release.is_some() {
        // Only the keepers know the release of a line.
        selector = None;
    }
    if (sources == Sources::Nodes || !common.has_filter())
        && let Some(selector) = selector
    {
        return super::show(client, sources, selector, args).await;
    }

    let request = common.search(pb::HistoryScope { names, stack, ..common.scope()? });
    if let Some(error) = not_found
        && !has_lines(client, request.scope.clone().unwrap_or_default()).await
    {
        return Err(error);
    }

    let mut stream = history::read(client.history().search_logs(request)).await?;
    let first = stream.message().await.map_err(history::read_error)?.unwrap_or_default();
    if sources == Sources::Keepers {
        out::note("warning: the cluster has no quorum, so only kept lines are shown");
    }
    if !first.services_not_kept.is_empty() {
        let services = first.services_not_kept.join(", ");
        out::note(&format!("warning: the managers do not keep all logs of {services}"));
        if let Some(selector) = selector {
            drop(stream);
            return super::show(client, sources, selector, args).await;
        }
    }

    let mut printer = Printer::new(client, args);
    printer.names.has_quorum = sources != Sources::Keepers;
    let mut assembler = Assembler::default();
    while let Some(batch) = stream.message().await.map_err(history::read_error)? {
        printer.names.learn(batch.tasks);
        for message in batch.messages {
            for line in assembler.take(message) {
                printer.take_kept(line).await?;
            }
        }
    }
    for line in assembler.finish() {
        printer.take_kept(line).await?;
    }
    printer.flush().await
}

impl Printer<'_> {
    /// Takes a line of the answer to [`CommonArgs::search`].
    async fn take_kept(&mut self, line: Line) -> Result<()> {
        let is_gap = line.stderr && line.data.starts_with(GAP_PREFIX);
        if self.args.common.context_lines.is_wanted() && !is_gap {
            self.take(line).await
        } else {
            self.print(&line).await
        }
    }
}

/// Whether any line of any time is kept of a scope's services.
async fn has_lines(client: &Client, scope: pb::HistoryScope) -> bool {
    let scope = Some(pb::HistoryScope { since_ns: 0, until_ns: None, ..scope });
    let request =
        pb::SearchLogsRequest { scope, tail: Some(1), ..pb::SearchLogsRequest::default() };
    let Ok(mut stream) = history::read(client.history().search_logs(request)).await else {
        return false;
    };

    while let Ok(Some(batch)) = stream.message().await {
        if !batch.messages.is_empty() {
            return true;
        }
    }
    false
}
