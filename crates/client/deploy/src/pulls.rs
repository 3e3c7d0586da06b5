//! Remembers for which services `compose pull` has found a newer image, so that the next deploy
//! resolves their tags again.
//!
//! The record is a config of the stack. It names services and no digests, so whoever may write it
//! cannot choose an image.

use std::collections::BTreeSet;

use compose::STACK_LABEL;
use docker_cli::parse::filter::Filters;
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::secret_config::{Entry, Kind, NewEntry};

/// The label of the record, with the names of the services separated by commas.
const LABEL: &str = "swarmctl.pulled";

fn record_name(stack: &str) -> String {
    format!("{stack}_.pulled")
}

async fn find_record(client: &Client, stack: &str) -> Result<Option<Entry>> {
    let name = record_name(stack);
    let filters = Filters::parse(&[format!("name={name}")], &["name"])?;
    let mut listed = Kind::Config.list(client, &filters).await?.into_iter();
    Ok(listed.find(|entry| entry.name == name && entry.labels.contains_key(LABEL)))
}

fn services_in(record: Option<&Entry>) -> BTreeSet<String> {
    let text = record.and_then(|record| record.labels.get(LABEL));
    let names = text.into_iter().flat_map(|text| text.split(','));
    names.map(str::to_owned).collect()
}

/// Returns the services whose tags the next deploy resolves again.
///
/// # Errors
/// If the request fails.
pub async fn pending(client: &Client, stack: &str) -> Result<BTreeSet<String>> {
    Ok(services_in(find_record(client, stack).await?.as_ref()))
}

/// Removes the services whose tags a deploy has resolved from the record.
pub(crate) async fn forget(
    client: &Client,
    stack: &str,
    resolved: &BTreeSet<String>,
) -> Result<()> {
    if resolved.is_empty() {
        return Ok(());
    }
    edit(client, stack, |names| names.retain(|name| !resolved.contains(name))).await
}

/// Changes the set of services whose tags the next deploy resolves again.
///
/// # Errors
/// If a request fails.
pub async fn edit(
    client: &Client,
    stack: &str,
    change: impl FnOnce(&mut BTreeSet<String>),
) -> Result<()> {
    let record = find_record(client, stack).await?;
    let before = services_in(record.as_ref());
    let mut services = before.clone();
    change(&mut services);
    if services == before {
        return Ok(());
    }

    // A config cannot be changed, so the record is replaced.
    if let Some(record) = record {
        Kind::Config.remove(client, &record.name).await?;
    }
    if services.is_empty() {
        return Ok(());
    }

    let names = Vec::from_iter(services).join(",");
    let labels = [(STACK_LABEL, stack), (LABEL, names.as_str())];
    let record = NewEntry {
        name: record_name(stack),
        labels: labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
        data: names.clone().into_bytes(),
        templating: None,
    };
    Kind::Config.create(client, &record).await.map(drop)
}
