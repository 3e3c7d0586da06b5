//! Finds edits of a project's files that the cluster does not have.
//!
//! Under Docker Compose, a restarted container reads the edited file. Here, only a deploy sends it.

use compose::Stack;
use deploy_plan::spec::container;
use manager_client::client::Client;
use manager_client::error::Result;
use manager_client::resolve::Named;
use wire::api::Service;

use super::stored;
use crate::planner::Planner;

/// Whether the configs, secrets or read-only binds of a deployed service differ from the stack's.
///
/// # Errors
/// If a request fails.
pub async fn has_edited_files(client: &Client, stack: &Stack, deployed: &Service) -> Result<bool> {
    let Some(declared) = stack.services.iter().find(|service| service.name == deployed.name())
    else {
        return Ok(false);
    };
    let running = deployed.spec.as_ref().and_then(container);
    let (Some(old), Some(new)) = (running, container(&declared.spec)) else {
        return Ok(false);
    };
    if old.configs.len() != new.configs.len() {
        return Ok(true);
    }

    let subject = (stack.clone(), declared.clone(), deployed.clone());
    let mut planner = Planner::new(client);
    let comparison = planner.ask(move |facts, _| {
        let (stack, declared, deployed) = &subject;
        deploy_plan::has_edited_files(stack, declared, deployed, facts.cluster)
    });
    if comparison.await? {
        return Ok(true);
    }

    // A large source is mounted from a volume that has the name of its ticket.
    for seed in stack.seeds.iter().filter(|seed| seed.is_copy) {
        if let Some(mount) = new.mounts.iter().find(|mount| mount.source == seed.volume)
            && let Some(copy) = old.mounts.iter().find(|copy| copy.target == mount.target)
            && stored::is_current(client, seed, &copy.source).await? == Some(false)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
