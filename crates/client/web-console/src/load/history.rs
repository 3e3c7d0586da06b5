//! Fetches the data of the pages about the past. They also work without a quorum.

use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::history::{read, read_error};
use manager_client::out::human;
use wire::swarm::v1 as pb;

use crate::pages::Snapshot;
use crate::pages::history::{self, LINES_MAX, Subject};
use crate::reply::Fields;
use crate::timeline::Range;
use crate::view::Page;

pub(super) async fn charts(client: &Client, snapshot: &Snapshot, query: &Fields) -> Result<Page> {
    let range = Range::named(query.get("range"), snapshot.now);
    let scope = pb::HistoryScope { since_ns: range.start_ns, ..Subject::of(query).scope() };

    let problems = read(client.history().list_problems(scope.clone())).await?;
    let request = pb::GetPastTrafficRequest { scope: Some(scope), step_secs: range.step_secs };
    let traffic = read(client.history().get_traffic(request)).await?;
    Ok(history::charts(snapshot, query, traffic, &problems))
}

/// An error appears above the form, so that the visitor can correct the search.
pub(super) async fn logs(client: &Client, query: &Fields) -> Page {
    let mut batches = Vec::new();
    let searched = async {
        let mut stream = read(client.history().search_logs(search_request(query)?)).await?;
        while let Some(batch) = stream.message().await.map_err(read_error)? {
            batches.push(batch);
        }
        Ok(())
    };
    let error = searched.await.err().map(|error: CliError| error.to_string());
    history::logs(query, &batches, error)
}

fn search_request(query: &Fields) -> Result<pb::SearchLogsRequest> {
    let number = |name| (!query.get(name).is_empty()).then(|| query.number(name)).transpose();
    let scope = pb::HistoryScope {
        since_ns: minute(query.get("since"))?.unwrap_or_default(),
        until_ns: number("end")?.or(minute(query.get("until"))?),
        ..Subject::of(query).scope()
    };

    let text = query.get("grep");
    Ok(pb::SearchLogsRequest {
        scope: Some(scope),
        // Like the search of the live logs, this one ignores case.
        pattern: if text.is_empty() { String::new() } else { format!("(?i){text}") },
        release: number("release")?.unwrap_or_default(),
        tail: Some(LINES_MAX),
        access_log: query.get("log") == "access",
    })
}

/// Parses the value of a `datetime-local` input, which `console.js` has converted to UTC.
fn minute(text: &str) -> Result<Option<u64>> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |_| CliError::Usage(format!("{text:?} is not a time such as 2026-01-02T13:23"));
    let moment = format!("{text}:00Z").parse().map_err(invalid)?;
    Ok(Some(human::to_timestamp(Some(&moment)).0))
}
