//! The demo service: created, watched and removed through the control socket, as any client does.

use std::time::Duration;

use anyhow::Context;
use rpc::api::control_client::ControlClient;
use rpc::v1::cluster_client::ClusterClient;
use tonic::transport::Channel;
use wire::api;
use wire::swarm::v1 as pb;

use super::nodes::Nodes;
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

async fn channel(nodes: &Nodes) -> anyhow::Result<Channel> {
    transport::connect_local(&nodes.control_socket())
        .await
        .context("cannot reach the first manager")
}

fn spec(image: &str) -> api::ServiceSpec {
    let container = api::ContainerSpec {
        image: image.to_owned(),
        command: ["sh", "-c", SCRIPT].map(str::to_owned).to_vec(),
        env: vec![
            "TASK={{.Task.Name}}".to_owned(),
            "NODE={{.Node.Hostname}}".to_owned(),
        ],
        ..Default::default()
    };
    api::ServiceSpec {
        annotations: Some(api::Annotations {
            name: NAME.to_owned(),
            ..Default::default()
        }),
        task: Some(api::TaskSpec {
            runtime: Some(api::task_spec::Runtime::Container(container)),
            ..Default::default()
        }),
        mode: Some(api::service_spec::Mode::Replicated(
            api::ReplicatedService { replicas: REPLICAS },
        )),
        ..Default::default()
    }
}

/// Creates the service and shows it converge.
pub(super) async fn deploy(nodes: &Nodes, args: &DevArgs) -> anyhow::Result<DemoOutcome> {
    let channel = channel(nodes).await?;
    let mut control = ControlClient::new(channel.clone());
    let request = api::CreateServiceRequest {
        spec: Some(spec(&args.image)),
    };
    let created = control.create_service(request).await;
    let created = created.map_err(|e| anyhow::anyhow!("cannot create {NAME}: {}", e.message()))?;
    let service_id = created.into_inner().service.unwrap_or_default().id;
    let mut blocked = String::new();
    let watch = watch(channel, service_id, &mut blocked);
    match tokio::time::timeout(Duration::from_secs(args.timeout), watch).await {
        Ok(watched) => watched.map(|()| DemoOutcome::Converged),
        Err(_) => Ok(DemoOutcome::TimedOut(blocked)),
    }
}

async fn watch(channel: Channel, id: String, blocked: &mut String) -> anyhow::Result<()> {
    let mut cluster = ClusterClient::new(channel);
    let request = pb::WatchServiceRequest {
        service_id: id,
        ..Default::default()
    };
    let mut stream = cluster.watch_service(request).await?.into_inner();
    let mut shown = String::new();
    while let Some(progress) = stream.message().await? {
        blocked.clone_from(&progress.blocked_by);
        let line = match progress.blocked_by.as_str() {
            "" => format!(
                "{} of {} running",
                progress.tasks_running, progress.tasks_desired
            ),
            why => format!(
                "{} of {} running; {why}",
                progress.tasks_running, progress.tasks_desired
            ),
        };
        if line != shown {
            say!("  {line}");
            shown = line;
        }
        if progress.converged {
            return Ok(());
        }
    }
    anyhow::bail!("the manager stopped answering")
}

/// Removes all services, including those that the user created, and waits until their tasks are
/// gone.
pub(super) async fn remove(nodes: &Nodes) -> anyhow::Result<()> {
    let mut control = ControlClient::new(channel(nodes).await?);
    let all = control.list_services(api::ListServicesRequest::default());
    for service in all.await?.into_inner().services {
        let request = api::RemoveServiceRequest {
            service_id: service.id,
        };
        control.remove_service(request).await?;
    }
    while !control
        .list_tasks(api::ListTasksRequest::default())
        .await?
        .into_inner()
        .tasks
        .is_empty()
    {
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
        let (mut first, ..) = crate::engine_api::begin(args.node, Start::Init.into())
            .await
            .unwrap();
        first.ready(|_| {}).await.unwrap();
        let mut control = ControlClient::new(channel(&nodes).await.unwrap());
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
