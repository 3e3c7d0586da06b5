//! Performs one pass of `ingress_entry::records` over a zone.

use ingress_entry::records::{
    Intent, NameRecords, Outcome, Pass, Report, Verdict, ZoneFailure, mark_name,
};

use crate::client::Client;
use crate::error::{Error, Result};

/// An audit of more names lists the zone, which saves requests where their rate is limited.
const SINGLE_READS_MAX: usize = 4;

/// Performs a pass with the client for its zone, or reports why there is no client. The pass ends
/// early when `is_wanted` returns false, as after the removal of the zone.
pub async fn run_pass(client: Result<Client>, pass: Pass, is_wanted: impl Fn() -> bool) -> Report {
    let mut report = pass.report();
    let done = match client {
        Ok(client) => visit_all(&client, pass, is_wanted, &mut report).await,
        Err(error) => Err(error),
    };
    report.failure = done
        .err()
        .map(|error| ZoneFailure { message: error.message, retry_after: error.retry_after });
    report
}

async fn visit_all(
    client: &Client,
    pass: Pass,
    is_wanted: impl Fn() -> bool,
    report: &mut Report,
) -> Result<()> {
    for intent in pass.changes {
        if is_wanted() {
            let outcome = visit(client, &intent).await.or_else(failed)?;
            report.outcomes.push((intent, outcome));
        }
    }

    // To audit many names, list the zone once instead of reading each name.
    let listing = if pass.audits.len() > SINGLE_READS_MAX {
        client.list().await.or_else(|error| failed(error).map(|_| None))?
    } else {
        None
    };
    let unused = NameRecords::default();
    for intent in pass.audits {
        let listed = listing.as_ref().map(|names| {
            let records_of = |name: &str| names.get(name).unwrap_or(&unused);
            intent.verdict(records_of(&intent.host), records_of(&mark_name(&intent.host)))
        });
        let outcome = match listed {
            Some(Verdict::Reached) => Outcome::Confirmed,
            Some(Verdict::Foreign(why)) if !intent.was_ours => Outcome::Foreign(why),
            _ if !is_wanted() => return Ok(()),
            _ => visit(client, &intent).await.or_else(failed)?,
        };
        report.outcomes.push((intent, outcome));
    }

    if pass.checks_credentials && is_wanted() {
        client.check(pass.manages_records).await?;
        report.is_checked = true;
    }
    Ok(())
}

/// Keeps the failure of one name from ending the pass.
fn failed(error: Error) -> Result<Outcome> {
    if error.concerns_one_name { Ok(Outcome::Failed(error.message)) } else { Err(error) }
}

async fn visit(client: &Client, intent: &Intent) -> Result<Outcome> {
    let at_mark = client.read(&mark_name(&intent.host)).await?;
    let at_host = client.read(&intent.host).await?;
    match intent.verdict(&at_host, &at_mark) {
        Verdict::Reached => Ok(Outcome::Confirmed),
        Verdict::Foreign(why) => Ok(Outcome::Foreign(why)),
        Verdict::Write(changes) => {
            for change in &changes {
                client.apply(change).await?;
            }
            Ok(Outcome::Written)
        }
    }
}
