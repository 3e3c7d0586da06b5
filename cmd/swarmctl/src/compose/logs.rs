//! `compose logs`.

use wire::api::LogSelector;

use super::ProjectArgs;
use crate::client::Client;
use crate::error::Result;
use crate::service::logs::{ProjectLogsArgs, Sources, Target};

pub(super) async fn run(
    client: &Client,
    project: &ProjectArgs,
    args: &ProjectLogsArgs,
    wanted: &[String],
) -> Result<()> {
    let identified = project.identify(client).await?;
    let stack = identified.name.clone();
    let known =
        identified.project.as_ref().map(compose::Project::service_names).unwrap_or_default();
    let full_name = |short: &String| {
        let declared = known.iter().find(|(_, name)| *name == short);
        declared.map_or_else(|| format!("{stack}_{short}"), |(full, _)| full.to_string())
    };
    let names = wanted.iter().map(full_name).collect();

    let sources = args.sources(client).await?;
    let mut service_ids = Vec::new();
    let mut not_found = None;
    if sources != Sources::Keepers {
        match identified.fetch(client, wanted).await {
            Ok(deployed) => {
                service_ids.extend(deployed.services.into_values().map(|service| service.id))
            }
            // A service may have been removed.
            Err(error) if sources == Sources::Both && !wanted.is_empty() => not_found = Some(error),
            Err(error) => return Err(error),
        }
    }

    let selector =
        (!service_ids.is_empty()).then(|| LogSelector { service_ids, ..LogSelector::default() });
    args.show(client, sources, Target { names, stack, selector, not_found }).await
}
