//! Fetches what the pages of applications show besides their services.

use manager_client::client::Client;
use manager_client::variables;

use super::{git_sources, optional, storage};
use crate::pages::Snapshot;

/// Adds the backups and the Git sources, and the variables of `stack` unless that is empty. An
/// older leader lacks some of these calls, and the page then omits their parts.
pub(super) async fn add(client: &Client, snapshot: &mut Snapshot, stack: &str) {
    let list_variables = async {
        if stack.is_empty() { Ok(Vec::new()) } else { variables::list(client, stack).await }
    };
    let known = &*snapshot;
    let (volumes, sources, stored) = tokio::join!(
        optional(known, storage(client, "")),
        optional(known, git_sources(client, stack)),
        optional(known, list_variables),
    );

    snapshot.storage = volumes;
    snapshot.git_sources = sources.unwrap_or_default();
    snapshot.variables = stored.unwrap_or_default();
}
