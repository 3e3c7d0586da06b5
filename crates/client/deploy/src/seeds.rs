//! Compares the sources of a project with what their volumes have got, and sends large ones.
//!
//! `deploy-plan` decides what happens to a source, and its `sources.rs` defines the terms.

mod baseline;
mod edited;
mod stored;

use std::collections::BTreeMap;

use compose::{FILES_BYTES_MAX, Seed};
use deploy_plan::{Plan, SourceChange, target_of};
use manager_client::client::Client;
use manager_client::error::{CliError, Result};
use manager_client::secret_config::Kind;
use types::seed;
use wire::api::SecretReference;

pub use self::baseline::{Baseline, Fingerprint, SourceVersions};
pub use self::edited::has_edited_files;
pub(crate) use self::stored::{Upload, checksum, find_archive, remove_unused};
use crate::cluster::exact_match;
use crate::planner::from_planner;

fn unreadable(seed: &Seed, why: impl std::fmt::Display) -> CliError {
    from_planner(deploy_plan::unreadable(seed, why))
}

/// Records what the new volumes begin with. Without that record, commands only ask more often, so a
/// failure does not stop the deploy.
pub(crate) async fn store_baselines(client: &Client, plan: &Plan) {
    let stack = &plan.stack.name;
    let sources = plan.sources.copied.iter().chain(&plan.sources.empty);
    for seed in sources.filter(|seed| seed.directory().is_some()) {
        if let Ok(baseline) = Baseline::of_source(seed) {
            let _best_effort = baseline.store(client, stack, &seed.volume).await;
        }
    }
}

/// Records the `edits` that the user leaves out, so that the next deploy does not ask again.
pub(crate) async fn store_left_out(
    client: &Client,
    plan: &Plan,
    edits: &BTreeMap<String, Baseline>,
) {
    let stack = &plan.stack.name;
    for Seed { volume, .. } in &plan.sources.left_out {
        if let Some(edited) = edits.get(volume) {
            let _best_effort = edited.leave_out(client, stack, volume).await;
        }
    }
}

/// Compares a source of `bytes` with the content that its volume began with, which `secrets` hold.
pub(crate) async fn change_since_copy(
    client: &Client,
    stack: &str,
    seed: &Seed,
    bytes: u64,
    secrets: &[SecretReference],
) -> Result<SourceChange> {
    let is_same = match secrets {
        [] => None,
        [ticket] if target_of(ticket) == seed::ticket_target(&seed.volume) => {
            stored::is_current(client, seed, &ticket.secret_name).await?
        }
        _ if bytes > FILES_BYTES_MAX as u64 => Some(false),
        secrets => match seed.parts(stack) {
            Ok(parts) => Some(have_values(client, secrets, &parts).await?),
            Err(_) => None,
        },
    };

    Ok(match is_same {
        Some(true) => SourceChange::None,
        Some(false) => SourceChange::Edited,
        None => SourceChange::Unknown,
    })
}

async fn have_values(
    client: &Client,
    secrets: &[SecretReference],
    parts: &[compose::File],
) -> Result<bool> {
    for (secret, part) in secrets.iter().zip(parts) {
        if has_value(client, &secret.secret_name, &part.data).await? != Some(true) {
            return Ok(false);
        }
    }
    Ok(secrets.len() == parts.len())
}

/// Whether a secret has this value, or `None` if it does not exist.
async fn has_value(client: &Client, name: &str, data: &[u8]) -> Result<Option<bool>> {
    let found = manager_client::resolve::secret(client, name).await;
    let Some(found) = exact_match(found, name)? else {
        return Ok(None);
    };
    let found = manager_client::secret_config::Entry::from(found);
    let same = manager_client::secret_config::NewEntry {
        name: name.to_owned(),
        labels: found.labels.clone(),
        data: data.to_vec(),
        ..<_>::default()
    };
    Ok(Some(Kind::Secret.has_value(client, &found.id, &same).await?))
}
