//! Finds the jobs of one-off commands.

use deploy_plan::spec::container;
use docker_cli::spec::options;
use manager_client::client::Client;
use manager_client::error::Result;
use types::one_off::{self, ORIGIN_LABEL};
use wire::api;

/// Returns whether a service is the job of a one-off command.
pub(crate) fn is_one_off(service: &api::Service) -> bool {
    let spec = service.spec.as_ref();
    let labels = spec.and_then(container).map(|container| &container.labels);
    labels.is_some_and(|labels| labels.contains_key(one_off::LABEL))
        && docker_cli::spec::mode::is_job(spec.and_then(|spec| spec.mode.as_ref()))
}

/// Returns the one-off jobs of a stack, each with the name of its service.
///
/// # Errors
/// If the request fails.
pub async fn one_offs(client: &Client, stack: &str) -> Result<Vec<(String, api::Service)>> {
    let services = crate::remove::with_one_offs(client, Some(stack)).await?;
    let with_origin = |job: api::Service| {
        let (_, mut labels) = options::read(job.spec.as_ref()?);
        Some((labels.remove(ORIGIN_LABEL).unwrap_or_default(), job))
    };
    let jobs = services.into_iter().filter(is_one_off);
    Ok(jobs.filter_map(with_origin).collect())
}
