//! `events`: lists and follows the cluster's events.

use clap::Args;
use manager_client::history;
use serde_json::json;
use types::Timestamp;
use wire::swarm::v1::{Event, EventFilter, EventId, ListPastEventsRequest, WatchEventsRequest};

use crate::client::{Client, call, map_transport_error};
use crate::error::{CliError, Result};
use crate::history::{PeriodArgs, warn_if_truncated};
use crate::out::template::Template;
use crate::out::{self, escape};
use crate::parse::filter::Filters;
use crate::times::{self, Since, since};
use crate::wait::Wait;

const ATTEMPT: &str = "read the events";

const TYPES: &str =
    "task, service, node, volume, backup, certificate, address, dns, network, secret, config";

/// Flags of `events`.
#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Keep printing new events
    #[arg(short, long)]
    follow: bool,
    /// Filter by type, action, name, service, node or stack
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Show only failures and other warnings
    #[arg(short, long)]
    warnings: bool,
    /// Show events since a date or time (2026-01-02, 13:23, 2026-01-02T13:23:37Z), or 42m ago
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: Option<Since>,
    /// Show events until a timestamp or a relative time
    #[arg(long, value_name = "TIME", value_parser = since, conflicts_with = "follow")]
    until: Option<Since>,
    /// Resume after the event with this ID, on any manager
    #[arg(long, value_name = "ID", value_parser = event_id)]
    after: Option<EventId>,
    /// Number of past events to show (default: 100, or all with --since or --after)
    #[arg(short = 'n', long, value_name = "N")]
    tail: Option<u32>,
    /// Print each event as json or with a Go template
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

fn event_id(text: &str) -> Result<EventId, &'static str> {
    let read = |(version, index): (&str, &str)| {
        let version = version.parse().ok()?;
        let index = index.parse().ok()?;
        Some(EventId { version, index })
    };
    let id = text.split_once('-').and_then(read);
    id.ok_or("expected the ID of an event, such as 1042-0")
}

fn watch_request(args: &EventsArgs) -> Result<WatchEventsRequest> {
    let keys = ["type", "action", "name", "service", "node", "stack"];
    let filters = Filters::parse(&args.filter, &keys)?;
    let is_unknown = |kind: &&String| !TYPES.split(", ").any(|known| known == *kind);
    if let Some(kind) = filters.get("type").iter().find(is_unknown) {
        let why = format!("the types are {TYPES}");
        return Err(CliError::flag("filter", &format!("type={kind}"), why));
    }

    let [kinds, actions, objects, services, nodes, stacks] = keys.map(|k| filters.get(k).to_vec());
    let has_start = args.since.is_some() || args.after.is_some();
    Ok(WatchEventsRequest {
        filter: Some(EventFilter {
            kinds,
            actions,
            objects,
            services,
            nodes,
            stacks,
            warnings_only: args.warnings,
        }),
        after: args.after,
        since_ns: args.since.map_or(0, |since| since.timestamp().0),
        tail: args.tail.or((!has_start).then_some(100)),
        follow: args.follow,
    })
}

/// Prints events. With `--follow`, resumes after the last event if the stream breaks.
pub(crate) async fn run(client: &Client, args: &EventsArgs) -> Result<()> {
    let mut request = watch_request(args)?;
    let mut wait = Wait::begin();
    loop {
        let ended = print_events(client, &mut request, args, &mut wait).await;
        if !args.follow {
            return ended;
        }
        wait.outlast(ended.err().unwrap_or_else(|| CliError::stream_ended(ATTEMPT))).await?;
    }
}

async fn print_events(
    client: &Client,
    request: &mut WatchEventsRequest,
    args: &EventsArgs,
    wait: &mut Wait,
) -> Result<()> {
    let format = args.format.as_deref();
    let template = match format {
        None | Some("json") => None,
        Some(text) => Some(Template::parse(&out::listing::unescape(text))?),
    };

    let mut kept = kept_events(client, request, args).await?;
    let tail = if args.until.is_some() { None } else { request.tail };
    let mut stream =
        call(ATTEMPT, client.events().watch(WatchEventsRequest { tail, ..request.clone() }))
            .await?;
    let stream_error = |status| CliError::call(ATTEMPT, &map_transport_error(status));
    while let Some(batch) = stream.message().await.map_err(stream_error)? {
        wait.note_answer();
        if batch.missed {
            out::note("warning: some events may be missing, because this manager lacks them");
        }

        let mut events = batch.events;
        if !kept.is_empty() {
            // A keeper may be ahead of this manager, which then sends those events later.
            let version = |id: Option<EventId>| id.unwrap_or_default().version;
            kept.retain(|event| !args.follow || version(event.id) <= version(batch.position));
            events.append(&mut kept);
            events.sort_by_key(|event| (event.at_ns, event.id.map(|id| (id.version, id.index))));
            events.dedup_by_key(|event| event.id);
        }
        events.retain(|event| args.until.is_none_or(|until| event.at_ns <= until.timestamp().0));
        let surplus = request.tail.map_or(0, |tail| events.len().saturating_sub(tail as usize));

        for event in &events[surplus..] {
            match (&template, format) {
                (Some(template), _) => out::print_rendered(&template.render(&object(event))?)?,
                (None, Some(_)) => out::print(&object(event).to_string())?,
                (None, None) => out::print(&line(event))?,
            }
        }

        // After a lost connection, the next call continues from here.
        request.after = batch.position;
        request.tail = None;
    }
    Ok(())
}

/// Returns what the log keepers have of the requested period. A manager's own events are in memory,
/// and reach back less far.
async fn kept_events(
    client: &Client,
    request: &WatchEventsRequest,
    args: &EventsArgs,
) -> Result<Vec<Event>> {
    let scope = PeriodArgs { since: args.since, until: args.until }.scope()?;
    let has_period = args.since.is_some() || args.until.is_some();
    if !has_period || request.after.is_some() || history::retention(client).await.is_none() {
        return Ok(Vec::new());
    }

    let wanted = ListPastEventsRequest { scope: Some(scope), filter: request.filter.clone() };
    let past = history::read(client.history().list_events(wanted)).await.unwrap_or_else(|error| {
        out::note(&format!("warning: older events may be missing: {error}"));
        Default::default()
    });
    warn_if_truncated(past.is_truncated && request.tail.is_none());
    Ok(past.events)
}

fn line(event: &Event) -> String {
    let time = times::shown(event.at_ns);
    let level = if event.warning { "warning" } else { "info" };
    let kind = &event.kind;
    let name = &event.name;
    let action = &event.action;
    let colon = if event.message.is_empty() { "" } else { ": " };
    let text = format!("{time}  {level:7}  {kind} {name} {action}{colon}");
    escape::line(&(text + &event.message))
}

fn object(event: &Event) -> serde_json::Value {
    let id = event.id.unwrap_or_default();
    json!({
        "ID": format!("{}-{}", id.version, id.index),
        "Time": Timestamp(event.at_ns).to_string(),
        "Warning": event.warning,
        "Type": event.kind,
        "Name": event.name,
        "ObjectID": event.object_id,
        "Action": event.action,
        "Message": event.message,
        "Service": event.service,
        "Node": event.node,
        "Stack": event.stack,
    })
}
