//! The demo stack: a site behind the ingress and a scheduled job, deployed as a release.

use std::time::Duration;

use anyhow::Context;
use manager_client::client::{Client, call};
use manager_client::error::CliError;
use types::naming::STACK_LABEL;
use wire::api::{self, service_spec::Mode};
use wire::swarm::v1 as pb;

use super::nodes::free_port;
use super::retry::across_elections;

/// Name of the demo stack.
pub(super) const STACK: &str = "demo";

/// Browsers and `curl` resolve this name to loopback.
const HOST: &str = "demo.localhost";

fn service(
    name: &str,
    mode: Mode,
    (key, value): (&str, &str),
    container: api::ContainerSpec,
) -> pb::ServiceToRelease {
    let labels = [(STACK_LABEL, STACK), (key, value)];
    let spec = api::ServiceSpec {
        annotations: Some(api::Annotations {
            name: format!("{STACK}_{name}"),
            labels: labels.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
            ..Default::default()
        }),
        task: Some(api::TaskSpec {
            runtime: Some(api::task_spec::Runtime::Container(container)),
            ..Default::default()
        }),
        mode: Some(mode),
        ..Default::default()
    };
    pb::ServiceToRelease { spec: Some(spec), ..Default::default() }
}

fn services(image: &str, port: u16) -> Vec<pb::ServiceToRelease> {
    let container = |command: &[&str]| api::ContainerSpec {
        image: image.to_owned(),
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        ..Default::default()
    };
    let replicas = Mode::Replicated(api::ReplicatedService { replicas: 3 });
    let job = Mode::ReplicatedJob(api::ReplicatedJob { max_concurrent: 1, total_completions: 1 });
    // Without HTTPS, the browser shows no warning about the local CA.
    let route = format!("host={HOST},port={port},scheme=http");
    let report = container(&["echo", "the report is done"]);
    vec![
        service("web", replicas, ("swarm.route.0", &route), container(&[])),
        service("report", job, ("swarm.schedule", "*/5 * * * *"), report),
    ]
}

/// Enables the ingress on free ports, and deploys the stack. Returns the site's URL once it runs.
pub(super) async fn deploy(
    client: &Client,
    image: &str,
    limit: Duration,
) -> anyhow::Result<String> {
    let http_port = free_port()?;
    let settings = pb::IngressSettings {
        http_port: http_port.into(),
        https_port: free_port()?.into(),
        ..Default::default()
    };
    let ingress = pb::EnableIngressRequest { settings: Some(settings), ..Default::default() };
    let request = pb::StartReleaseRequest {
        stack: STACK.to_owned(),
        local_user: std::env::var("USER").unwrap_or_default(),
        services: services(image, free_port()?),
        ..Default::default()
    };

    let ended = across_elections(async || {
        call("enable the ingress", client.ingress().enable(ingress.clone())).await?;
        let started = start_once(client, &request).await?;
        watch(client, &started).await
    });
    let release = tokio::time::timeout(limit, Box::pin(ended))
        .await
        .context("it did not start in time")??;
    let is_deployed = release.state() == pb::ReleaseState::Deployed;
    anyhow::ensure!(is_deployed, "{}", release.failure);
    Ok(format!("http://{HOST}:{http_port}"))
}

/// Starts the stack's first release, or returns it if an earlier attempt lost only its response.
async fn start_once(
    client: &Client,
    request: &pb::StartReleaseRequest,
) -> Result<pb::Release, CliError> {
    let list = pb::ListReleasesRequest { stack: request.stack.clone() };
    let mut listed = call("list the releases", client.releases().list(list)).await?;
    if let Some(release) = listed.releases.pop() {
        return Ok(release);
    }

    call("deploy the stack", client.releases().start(request.clone())).await
}

/// Returns the last state of a release.
async fn watch(client: &Client, started: &pb::Release) -> Result<pb::Release, CliError> {
    const ATTEMPT: &str = "watch the release";
    let request = pb::WatchReleaseRequest { stack: STACK.to_owned(), number: started.number };
    let mut states = call(ATTEMPT, client.releases().watch(request)).await?;
    let failed = |status| CliError::call(ATTEMPT, &status);
    let mut release = started.clone();
    while let Some(next) = states.message().await.map_err(failed)? {
        release = next;
    }
    Ok(release)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use node::Start;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::dev::nodes::free_address;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_repeated_submission_finds_the_first_release() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("control.sock");
        let cli = Cli::parse_from([
            "swarmd",
            "init",
            "--executor=sim",
            &format!("--listen-addr={}", free_address(0).unwrap()),
            &format!("--state-dir={}", socket.with_file_name("state").display()),
            &format!("--control-socket={}", socket.display()),
        ]);
        let Command::Init(args) = cli.command else {
            panic!("another command");
        };
        let (mut manager, ..) =
            crate::engine_api::begin(args.node, Start::Init.into()).await.unwrap();
        manager.ready(|_| {}).await.unwrap();
        let client = Client::connect(&socket).await.unwrap();

        // The job needs no ingress.
        let job = services("busybox:latest", 80).pop().unwrap();
        let request = pb::StartReleaseRequest {
            stack: STACK.to_owned(),
            services: vec![job],
            ..Default::default()
        };
        for _ in 0..2 {
            assert_eq!(start_once(&client, &request).await.unwrap().number, 1);
        }

        manager.stop().await.unwrap();
    }
}
