//! The commands about the past: `alert history`, `route history`, `route logs` and `cluster logs`.

pub(crate) mod problems;
pub(crate) mod retention;
pub(crate) mod routes;

use clap::Args;
use wire::swarm::v1::HistoryScope;

use crate::error::{CliError, Result};
use crate::out;
use crate::out::listing::Row;
use crate::times::{Since, shown as moment, since};

/// Flags that select a period.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct PeriodArgs {
    /// Begin at a date or time (2026-01-02, 13:23, 2026-01-02T13:23:37Z), or 42m or 3d ago
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub(crate) since: Option<Since>,
    /// End at a timestamp or a relative time
    #[arg(long, value_name = "TIME", value_parser = since)]
    pub(crate) until: Option<Since>,
}

impl PeriodArgs {
    /// Returns the scope of everything in the period.
    pub(crate) fn scope(self) -> Result<HistoryScope> {
        let since_ns = self.since.map_or(0, |since| since.timestamp().0);
        let until_ns = self.until.map(|until| until.timestamp().0);
        if until_ns.is_some_and(|until_ns| until_ns < since_ns) {
            let why = "--until is before --since\n\
                       hint: a relative time counts back from now, as in --since 3d --until 2d";
            return Err(CliError::Usage(why.into()));
        }
        Ok(HistoryScope { since_ns, until_ns, ..HistoryScope::default() })
    }
}

pub(crate) fn warn_if_truncated(is_truncated: bool) {
    if is_truncated {
        out::note("warning: older entries are left out; select them with --until");
    }
}

fn row(object: serde_json::Value) -> Row {
    match object {
        serde_json::Value::Object(fields) => fields,
        _ => Row::new(),
    }
}
