//! Fetches what the pages of applications show besides their services.

use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::{variables, worst_case};
use wire::swarm::v1::{ListPreviewsRequest, ListProblemsRequest};

use super::{READ, git_sources, ingress, optional, snapshot, storage};
use crate::pages::Snapshot;
use crate::pages::status::{self, Application};

/// Adds the backups and the Git sources, and the variables and previews of `stack` unless that is
/// empty. The page omits a part whose call fails.
pub(super) async fn add(client: &Client, snapshot: &mut Snapshot, stack: &str) {
    let list_variables = async {
        if stack.is_empty() { Ok(Vec::new()) } else { variables::list(client, stack).await }
    };
    let known = &*snapshot;

    // The page of a preview needs the source and the previews of its parent.
    let project = known.parent_of(stack).unwrap_or(stack);
    let list_previews = async {
        if project.is_empty() {
            return Ok(Vec::new());
        }
        let request = ListPreviewsRequest { stack: project.to_owned() };
        Ok(call(READ, client.copies().list_previews(request)).await?.previews)
    };

    let (volumes, sources, stored, previews) = tokio::join!(
        optional(known, storage(client, "")),
        optional(known, git_sources(client, project)),
        optional(known, list_variables),
        optional(known, list_previews),
    );

    snapshot.storage = volumes;
    snapshot.git_sources = sources.unwrap_or_default();
    snapshot.variables = stored.unwrap_or_default();
    snapshot.previews = previews.unwrap_or_default();
}

/// Returns the state of the application that a stack runs, as the console judges it. Unlike a page,
/// it waits for every part, so that a slow answer is not taken for an empty one.
///
/// # Errors
/// Fails if there is no such project, or a request fails.
pub async fn application(client: &Client, stack: &str) -> Result<Application> {
    let mut known = snapshot(client, "/stack", stack).await?;
    let mut alerts = client.alerts();
    let listed = call("list the problems", alerts.list_problems(ListProblemsRequest {})).await?;

    let mut worst_case = None;
    if known.status.has_quorum {
        known.ingress = ingress(client).await?;
        known.storage = Some(storage(client, "").await?);
        known.git_sources = git_sources(client, "").await?;
        worst_case = worst_case::of(client, stack).await;
    }

    let no_such = || CliError::NoSuch { kind: "project", wanted: stack.to_owned() };
    let application = status::of(&known, stack, &listed.problems).ok_or_else(no_such)?;
    Ok(Application { worst_case, ..application })
}
