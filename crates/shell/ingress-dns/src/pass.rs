//! Performs one pass of `ingress_entry::records` over a zone.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ingress_entry::records::{
    Ancestry, Goal, Intent, NameRecords, Outcome, Pass, RecordChange, Report, Verdict, ZoneFailure,
    mark_name,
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
    // A failover only replaces addresses, so its names do not depend on each other.
    let (moves, others): (Vec<_>, Vec<_>) = pass.changes.into_iter().partition(is_established);
    for group in moves.chunks(client.concurrency()).chain(others.chunks(1)) {
        if is_wanted() {
            visit_together(client, group, report).await?;
        }
    }

    // To audit many names, list the zone once instead of reading each name.
    let listing = if pass.audits.len() > SINGLE_READS_MAX {
        client.list().await.or_else(|error| failed(error).map(|_| None))?
    } else {
        None
    };
    for intent in pass.audits {
        let listed = listing.as_ref().and_then(|names| listed_verdict(client, &intent, names));
        let outcome = match listed {
            Some(Verdict::Reached) => Outcome::Confirmed,
            Some(Verdict::Foreign(why)) if !intent.was_ours => Outcome::Foreign(why),
            _ if !is_wanted() => return Ok(()),
            _ => Box::pin(audit(client, &intent)).await.or_else(failed)?,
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

pub(crate) fn describe_delegation(subzone: &str) -> String {
    format!("{subzone} is delegated to other name servers; add it as a zone of its own")
}

/// Returns whether a name has the cluster's addresses, and keeps some.
fn is_established(intent: &Intent) -> bool {
    intent.was_ours && intent.goal != Goal::Delete
}

/// Visits names concurrently. Those that succeed are reported even if another one ends the pass.
async fn visit_together(client: &Client, intents: &[Intent], report: &mut Report) -> Result<()> {
    let visits: Vec<_> = intents.iter().map(|intent| Box::pin(visit(client, intent))).collect();
    let mut ending = Ok(());
    for (result, intent) in join_all(visits).await.into_iter().zip(intents) {
        match result.or_else(failed) {
            Ok(outcome) => report.outcomes.push((intent.clone(), outcome)),
            Err(error) => ending = Err(error),
        }
    }
    ending
}

/// Returns the verdict on a name from a listing, or `None` if its ancestors need attention.
fn listed_verdict(
    client: &Client,
    intent: &Intent,
    listing: &BTreeMap<String, NameRecords>,
) -> Option<Verdict> {
    let records_of = |name: &str| listing.get(name).cloned().unwrap_or_default();
    let mut ancestry = Ancestry::new(&client.zone, &intent.host);
    for name in ancestry.names() {
        ancestry.records.insert(name.clone(), records_of(&name));
    }

    if let Some(subzone) = ancestry.delegation() {
        return Some(Verdict::Foreign(describe_delegation(subzone)));
    }
    if intent.was_ours && !ancestry.missing_aliases().is_empty() {
        return None;
    }
    Some(intent.verdict(&records_of(&intent.host), &records_of(&mark_name(&intent.host))))
}

/// Visits a name, and looks for a wildcard or a delegation that has appeared above it.
async fn audit(client: &Client, intent: &Intent) -> Result<Outcome> {
    let outcome = visit(client, intent).await?;

    let has_ancestors =
        intent.host.split_once('.').is_some_and(|(_, parent)| parent.len() > client.zone.len());
    if outcome == Outcome::Confirmed && has_ancestors {
        let ancestry = client.ancestry(&intent.host).await?;
        if let Some(subzone) = ancestry.delegation() {
            return Ok(Outcome::Foreign(describe_delegation(subzone)));
        }
        apply_with_aliases(client, ancestry.missing_aliases(), &[]).await?;
    }
    Ok(outcome)
}

async fn visit(client: &Client, intent: &Intent) -> Result<Outcome> {
    let host = &intent.host;
    let at_mark = client.read(&mark_name(host)).await?;
    let at_host = client.read(host).await?;
    let changes = match intent.verdict(&at_host, &at_mark) {
        Verdict::Reached if intent.was_ours => return Ok(Outcome::Confirmed),
        Verdict::Reached => Vec::new(),
        Verdict::Unused => return Ok(Outcome::Unused),
        Verdict::Foreign(why) => return Ok(Outcome::Foreign(why)),
        Verdict::Write(changes) => changes,
    };
    if is_established(intent) && !at_host.addresses.is_empty() {
        return client.apply(&changes).await.map(|()| Outcome::Written);
    }

    // The name appears or disappears, which affects the wildcards above it.
    let ancestry = client.ancestry(host).await?;
    if let Some(subzone) = ancestry.delegation()
        && intent.is_routed
    {
        return Ok(Outcome::Foreign(describe_delegation(subzone)));
    }
    if changes.is_empty() {
        return Ok(Outcome::Confirmed);
    }

    if intent.goal == Goal::Delete {
        let restoration = ancestry.after_deletion(host, intent.has_descendants);
        match client.apply(&[changes.clone(), restoration].concat()).await {
            Err(error) if error.is_denied => client.apply(&changes).await?,
            result => result?,
        }
    } else {
        let mut aliases = ancestry.missing_aliases();
        aliases.retain(|alias| alias.name() != host);
        apply_with_aliases(client, aliases, &changes).await?;
    }
    Ok(Outcome::Written)
}

/// Writes wildcard aliases together with the changes that make them necessary.
async fn apply_with_aliases(
    client: &Client,
    aliases: Vec<RecordChange>,
    changes: &[RecordChange],
) -> Result<()> {
    match client.apply(&[&aliases[..], changes].concat()).await {
        Err(error) if error.is_denied && !aliases.is_empty() => {}
        result => return result,
    }

    // The key may be limited to the host. That is tolerated if only names below it are hidden.
    match aliases.iter().map(RecordChange::name).find(|name| !name.starts_with("*.")) {
        Some(hidden) => Err(Error::of_name(format!(
            "its records hide a wildcard from {hidden}; give that name a record, or allow the key \
             to update it"
        ))),
        None => client.apply(changes).await,
    }
}
