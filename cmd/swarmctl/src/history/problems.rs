//! `alert history`.

use std::time::Duration;

use clap::Args;
use manager_client::history;
use serde_json::json;
use types::Timestamp;
use wire::swarm::v1::{HistoryScope, PastProblem};

use super::{PeriodArgs, moment, row, warn_if_truncated};
use crate::client::Client;
use crate::error::{CliError, Result};
use crate::out::listing::{ListArgs, Listing, Row};
use crate::out::{self, human};
use crate::parse::filter::Filters;

/// Flags of `alert history`.
#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    list: ListArgs,
}

pub(crate) async fn run(client: &Client, args: &HistoryArgs) -> Result<()> {
    let filters = Filters::parse(&args.list.filter, &["kind", "service", "stack"])?;
    if filters.get("stack").len() > 1 {
        return Err(CliError::Usage("filter by one stack at a time".into()));
    }
    let scope = HistoryScope {
        names: filters.get("service").to_vec(),
        stack: filters.get("stack").concat(),
        ..args.period.scope()?
    };
    let mut past = history::read(client.history().list_problems(scope)).await?;

    let kinds = filters.get("kind");
    if !kinds.is_empty() {
        past.problems
            .retain(|past| past.problem.iter().any(|problem| kinds.contains(&problem.kind)));
    }

    warn_if_truncated(past.is_truncated);
    let listing = Listing {
        columns: &[
            ("Started", "STARTED"),
            ("Duration", "DURATION"),
            ("Severity", "SEVERITY"),
            ("Kind", "KIND"),
            ("Message", "MESSAGE"),
        ],
        extra: &[("ID", "ID"), ("Object", "OBJECT"), ("Ended", "ENDED")],
        table: None,
        rows: past.problems.into_iter().map(to_row).collect(),
    };
    out::list(&listing, &args.list)
}

fn to_row(past: PastProblem) -> Row {
    let problem = past.problem.unwrap_or_default();
    let secs = Timestamp(past.seen_ns).since(Timestamp(past.started_ns)).as_secs();
    let mut duration = human::go_duration(Duration::from_secs(secs));
    if past.is_open {
        duration += " so far";
    } else if !past.has_ended {
        duration += " or more";
    }

    row(json!({
        "ID": monitoring::problems::key(&problem),
        "Started": moment(past.started_ns),
        "Ended": if past.is_open { String::new() } else { moment(past.seen_ns) },
        "Duration": duration,
        "Severity": if problem.critical { "critical" } else { "warning" },
        "Kind": problem.kind,
        "Object": problem.object_name,
        "Message": problem.message,
    }))
}
