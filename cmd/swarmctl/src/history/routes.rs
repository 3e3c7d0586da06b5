//! `route history` and `route logs`: the requests that all entry nodes have served.

use std::time::Duration;

use clap::Args;
use manager_client::history;
use serde_json::{Value, json};
use wire::api::{LogMessage, LogStream};
use wire::swarm::v1 as pb;

use super::{PeriodArgs, moment, row, warn_if_truncated};
use crate::client::{Client, call};
use crate::error::Result;
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, escape, human};
use crate::parse::filter::Filters;
use crate::parse::scalar;
use crate::times::Since;

/// Flags of `route history`.
#[derive(Debug, Args)]
pub(crate) struct TrafficArgs {
    #[command(flatten)]
    period: PeriodArgs,
    /// Length of each interval, rounded up to whole minutes
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = scalar::duration_with_days)]
    step: Duration,
    #[command(flatten)]
    list: ListArgs,
    /// Only the routes of these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

/// Flags of `route logs`.
#[derive(Debug, Args)]
pub(crate) struct AccessLogArgs {
    #[command(flatten)]
    period: PeriodArgs,
    /// Show only the requests whose JSON matches a regular expression
    #[arg(long, value_name = "PATTERN", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Show only the requests with this status, such as 404 or 5xx
    #[arg(long, value_name = "STATUS", value_parser = status_pattern, conflicts_with = "grep")]
    status: Option<String>,
    /// Number of requests to show from the end (default: 100, or all with --since)
    #[arg(short = 'n', long, value_name = "N")]
    tail: Option<u32>,
    /// Print all fields of each request
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    format: Option<String>,
    /// Only the requests to these services
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
}

fn status_pattern(text: &str) -> Result<String, &'static str> {
    let digits = text.trim_end_matches(['x', 'X']);
    if text.len() != 3 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err("expected a status such as 404 or 5xx");
    }
    Ok(format!(r#","status":{digits}"#))
}

pub(crate) async fn traffic(client: &Client, args: &TrafficArgs) -> Result<()> {
    let filters = Filters::parse(&args.list.filter, &["route"])?;
    let end = args.period.until.map_or_else(human::now, Since::timestamp);
    let since = args.period.since.unwrap_or(Since::At(end.minus(args.step.saturating_mul(60))));
    let period = PeriodArgs { since: Some(since), ..args.period };

    let scope = pb::HistoryScope { names: args.services.clone(), ..period.scope()? };
    let request = pb::GetPastTrafficRequest { scope: Some(scope), step_secs: args.step.as_secs() };
    let mut traffic = history::read(client.history().get_traffic(request)).await?;
    let routes = filters.get("route");
    traffic.intervals.retain(|interval| routes.is_empty() || routes.contains(&interval.route));

    warn_if_truncated(traffic.is_truncated);
    let listing = Listing {
        columns: &[
            ("Time", "TIME"),
            ("Route", "ROUTE"),
            ("Service", "SERVICE"),
            ("Requests", "REQUESTS"),
            ("Errors", "ERRORS"),
            ("Mean", "MEAN"),
            ("P95", "P95"),
        ],
        extra: &[("ID", "ID")],
        table: None,
        rows: traffic.intervals.iter().map(to_row).collect(),
    };
    out::list(&listing, &args.list)
}

fn to_row(interval: &pb::RouteInterval) -> Row {
    row(json!({
        "ID": interval.route,
        "Time": moment(interval.start_ns),
        "Route": if interval.route.is_empty() { "(no route)" } else { &interval.route },
        "Service": interval.service,
        "Requests": interval.requests,
        "Errors": interval.errors,
        "Mean": format!("{:.1}ms", interval.mean_millis()),
        "P95": interval.p95_millis().map_or(">10s".into(), |millis| format!("<{millis}ms")),
    }))
}

pub(crate) async fn access_log(client: &Client, args: &AccessLogArgs) -> Result<()> {
    let request = pb::SearchLogsRequest {
        scope: Some(pb::HistoryScope { names: args.services.clone(), ..args.period.scope()? }),
        pattern: args.grep.clone().or(args.status.clone()).unwrap_or_default(),
        release: 0,
        tail: args.tail.or(args.period.since.is_none().then_some(100)),
        access_log: true,
    };

    let mut stream = history::read(client.history().search_logs(request)).await?;
    while let Some(batch) = stream.message().await.map_err(history::read_error)? {
        for message in &batch.messages {
            let node_id = message.context.as_ref().map(|context| &context.node_id);
            let source = batch.tasks.iter().find(|source| Some(&source.node_id) == node_id);
            print_request(message, source.map_or("", |source| &source.node), args)?;
        }
    }

    if is_access_log_on(client).await == Some(false) {
        out::note("warning: the access log is off");
        out::note("hint: run `swarmctl ingress enable --access-log`");
    }
    Ok(())
}

async fn is_access_log_on(client: &Client) -> Option<bool> {
    history::retention(client).await.filter(|retention| retention.has_quorum)?;
    let status =
        call("read the ingress", client.ingress().get(pb::GetIngressRequest {})).await.ok()?;
    Some(status.settings?.access_log)
}

fn print_request(message: &LogMessage, node: &str, args: &AccessLogArgs) -> Result<()> {
    let (LogStream::Stdout, Ok(mut fields)) =
        (message.stream(), serde_json::from_slice::<Row>(&message.data))
    else {
        // This is the marker of a gap.
        out::note(&escape::line(&format!(
            "{node}: {}",
            String::from_utf8_lossy(&message.data).trim_end()
        )));
        return Ok(());
    };

    fields.insert("node".into(), node.into());
    if args.format.is_some() {
        return out::print(&types::text::escape_log(&Value::Object(fields).to_string()));
    }

    let text = |key: &str| fields.get(key).and_then(Value::as_str).unwrap_or_default();
    let number = |key: &str| fields.get(key).and_then(Value::as_f64).unwrap_or_default();
    let line = format!(
        "{}  {node}  {}  {} {:>7.1}ms  {} {}{}  {}",
        moment(human::to_timestamp(message.timestamp.as_ref()).0),
        text("client"),
        number("status"),
        number("duration_ms"),
        text("method"),
        text("host"),
        text("path"),
        text("error"),
    );
    out::print(&escape::line(line.trim_end()))
}
