//! The demo service: created, watched and removed through the control socket, as any client does.

use std::time::Duration;

use anyhow::Context;
use manager_client::client::{Client, call};
use manager_client::error::CliError;
use manager_client::list;
use manager_client::wait::{self, ProgressReport, Wait};
use tokio::sync::mpsc;
use wire::api;

use super::nodes::Nodes;
use super::retry::across_elections;
use crate::cli::DevArgs;

/// Name of the demo service.
pub(super) const NAME: &str = "helloworld";

/// The number of replicas of the demo service.
pub(super) const REPLICAS: u64 = 10;

/// The command of each task. It prints a greeting periodically, and exits at once on SIGTERM.
const SCRIPT: &str = "trap 'exit 0' TERM; i=0; while :; do i=$((i+1)); \
                      echo \"hello $i from task $TASK on $NODE\"; sleep 2 & wait $!; done";

/// The result of the deployment.
pub(super) enum DemoOutcome {
    /// All replicas run.
    Converged,
    /// The service did not converge in time, for this reason.
    TimedOut(String),
}

async fn connect(nodes: &Nodes) -> anyhow::Result<Client> {
    Client::connect(&nodes.control_socket()).await.context("cannot reach the first manager")
}

fn spec(image: &str) -> api::ServiceSpec {
    let container = api::ContainerSpec {
        image: image.to_owned(),
        command: ["sh", "-c", SCRIPT].map(str::to_owned).to_vec(),
        env: vec!["TASK={{.Task.Name}}".to_owned(), "NODE={{.Node.Hostname}}".to_owned()],
        ..Default::default()
    };
    api::ServiceSpec {
        annotations: Some(api::Annotations { name: NAME.to_owned(), ..Default::default() }),
        task: Some(api::TaskSpec {
            runtime: Some(api::task_spec::Runtime::Container(container)),
            ..Default::default()
        }),
        mode: Some(api::service_spec::Mode::Replicated(api::ReplicatedService {
            replicas: REPLICAS,
        })),
        ..Default::default()
    }
}

/// Creates the service and shows it converge.
pub(super) async fn deploy(nodes: &Nodes, args: &DevArgs) -> anyhow::Result<DemoOutcome> {
    let client = connect(nodes).await?;
    let mut blocked = "the cluster has no leader".to_owned();
    let converge = async {
        let id = across_elections(async || find_or_create(&client, &args.image).await).await?;
        let (sender, reports) = mpsc::channel(1);
        // The reader ends at its first report after `show_progress` has returned.
        tokio::spawn(wait::watch_service(client.clone(), id, 0, sender, Wait::begin().endless()));
        show_progress(reports, &mut blocked).await
    };
    match tokio::time::timeout(Duration::from_secs(args.timeout), Box::pin(converge)).await {
        Ok(watched) => Ok(watched.map(|()| DemoOutcome::Converged)?),
        Err(_) => Ok(DemoOutcome::TimedOut(blocked)),
    }
}

/// Returns the ID of the service. An attempt that an election interrupted may have created it.
async fn find_or_create(client: &Client, image: &str) -> Result<String, CliError> {
    let filters =
        api::list_services_request::Filters { names: vec![NAME.to_owned()], ..Default::default() };
    if let Some(service) = list::services(client, filters).await?.pop() {
        return Ok(service.id);
    }
    let request = api::CreateServiceRequest { spec: Some(spec(image)) };
    let attempt = format!("create {NAME}");
    let created = call(&attempt, client.control().create_service(request)).await?;
    Ok(created.service.unwrap_or_default().id)
}

/// Prints each change of the progress until the service has converged.
async fn show_progress(
    mut reports: mpsc::Receiver<ProgressReport>,
    blocked: &mut String,
) -> Result<(), CliError> {
    let mut shown = String::new();
    while let Some((_, progress)) = reports.recv().await {
        let progress = progress?;
        blocked.clone_from(&progress.blocked_by);

        let line = match progress.blocked_by.as_str() {
            "" => format!("{} of {} running", progress.tasks_running, progress.tasks_desired),
            why => {
                format!("{} of {} running; {why}", progress.tasks_running, progress.tasks_desired)
            }
        };
        if line != shown {
            say!("  {line}");
            shown = line;
        }

        if progress.converged {
            return Ok(());
        }
    }
    Err(CliError::Failed("the manager stopped answering".to_owned()))
}

/// Removes all services, including those that the user created, and waits until their tasks are
/// gone.
pub(super) async fn remove(nodes: &Nodes) -> anyhow::Result<()> {
    let client = connect(nodes).await?;
    Ok(across_elections(async || remove_all(&client).await).await?)
}

async fn remove_all(client: &Client) -> Result<(), CliError> {
    let mut control = client.control();
    for service in list::services(client, <_>::default()).await? {
        let request = api::RemoveServiceRequest { service_id: service.id };
        call("remove a service", control.remove_service(request)).await?;
    }
    while !list::tasks(client, &<_>::default(), true).await?.is_empty() {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use node::Start;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::dev::nodes::free_address;

    #[tokio::test(flavor = "multi_thread")]
    async fn removes_user_created_services_too() {
        let Command::Dev(args) = Cli::parse_from(["swarmd", "dev"]).command else {
            panic!("another command");
        };
        let mut nodes = Nodes::new(&args).unwrap();
        let socket = nodes.control_socket();
        let Command::Init(args) = Cli::parse_from([
            "swarmd",
            "init",
            "--executor=sim",
            &format!("--listen-addr={}", free_address(0).unwrap()),
            &format!("--state-dir={}", socket.with_file_name("state").display()),
            &format!("--control-socket={}", socket.display()),
        ])
        .command
        else {
            panic!("another command");
        };
        // Run the manager in this process instead of in a child process.
        let (mut first, ..) =
            crate::engine_api::begin(args.node, Start::Init.into()).await.unwrap();
        first.ready(|_| {}).await.unwrap();
        let mut control = connect(&nodes).await.unwrap().control();
        for name in [NAME, "another"] {
            let mut made = spec("busybox:latest");
            made.annotations.get_or_insert_default().name = name.to_owned();
            // With no replicas, the removal does not have to wait for tasks.
            let none = api::ReplicatedService { replicas: 0 };
            made.mode = Some(api::service_spec::Mode::Replicated(none));
            let request = api::CreateServiceRequest { spec: Some(made) };
            control.create_service(request).await.unwrap();
        }
        remove(&nodes).await.unwrap();
        let left = control.list_services(api::ListServicesRequest::default());
        assert!(left.await.unwrap().into_inner().services.is_empty());
        first.stop().await.unwrap();
        nodes.stop().await.unwrap();
    }
}
