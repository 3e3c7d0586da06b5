//! `volume rm`: deletes the data on the nodes, then releases the claims. In this order, a failure
//! never leaves data that no claim protects.

use std::time::Duration;

use clap::Args;
use tokio::time::{Instant, sleep};
use tokio_stream::StreamExt;
use tonic::{Response, Status};
use wire::swarm::v1::exec_input::Input;
use wire::swarm::v1::exec_output::Output;
use wire::swarm::v1::{EngineRequest, ExecInput, ReleaseVolumeRequest, VolumeLocation};

use crate::client::{Client, call};
use crate::error::{CliError, Result};
use crate::out;
use crate::out::inspect::combine_errors;

/// The minor version of the Engine API to request. 1.41 is the oldest supported version.
const API_MINOR: u32 = 41;

/// How long to retry deleting a volume that is in use. The containers of a removed service still
/// exist for a short time after they have stopped.
const IN_USE_TIME_MAX: Duration = Duration::from_secs(15);

const IN_USE_PAUSE: Duration = Duration::from_millis(250);

/// The engine's status for a volume that a container mounts.
const IN_USE: u32 = 409;

/// Flags of `volume rm`.
#[derive(Debug, Default, Args)]
pub(crate) struct RmArgs {
    /// Delete only the copy on this node
    #[arg(long, value_name = "NODE", conflicts_with = "all_nodes")]
    node: Option<String>,
    /// Delete the copies on all nodes
    #[arg(long)]
    all_nodes: bool,
    /// Remove a volume that a service mounts, and forget one whose node is unavailable
    #[arg(short, long)]
    force: bool,
    /// Volume names
    #[arg(required = true, value_name = "VOLUME")]
    volumes: Vec<String>,
}

pub(super) async fn run(client: &Client, args: &RmArgs) -> Result<()> {
    let mut errors = Vec::new();
    for name in &args.volumes {
        match remove(client, name, args).await {
            Ok(()) => out::print(name)?,
            Err(error) => errors.push(error),
        }
    }
    combine_errors(errors)
}

/// Deletes all copies of some volumes.
///
/// # Errors
/// If a copy cannot be deleted; the other volumes are deleted nevertheless.
pub(crate) async fn from_all_nodes(client: &Client, volumes: Vec<String>) -> Result<()> {
    let args = RmArgs {
        all_nodes: true,
        volumes,
        ..RmArgs::default()
    };
    run(client, &args).await
}

async fn remove(client: &Client, name: &str, args: &RmArgs) -> Result<()> {
    let attempt = format!("remove volume {name}");
    let locations = select_locations(super::find(client, name).await?.locations, args)
        .map_err(|why| CliError::Failed(format!("cannot {attempt}: {why}")))?;
    let release = async |at: &VolumeLocation, dry_run| {
        let request = ReleaseVolumeRequest {
            name: name.to_owned(),
            node_id: at.node_id.clone(),
            force: args.force,
            dry_run,
        };
        call(&attempt, client.volumes().release(request)).await
    };
    for at in &locations {
        release(at, true).await?;
    }
    for at in &locations {
        match delete_when_unused(client, &attempt, name, at).await {
            Ok(Ok(())) => {}
            Ok(Err(Refusal { why, .. })) => {
                let node = &at.hostname;
                return Err(CliError::Failed(format!(
                    "cannot {attempt} on node {node}: {why}"
                )));
            }
            Err(_) if args.force => out::note(&format!(
                "warning: the data of volume {name} was not deleted on node {}",
                at.hostname
            )),
            Err(error) => return Err(error),
        }
        release(at, false).await?;
    }
    Ok(())
}

/// The copies that the flags select.
fn select_locations(
    mut all: Vec<VolumeLocation>,
    args: &RmArgs,
) -> Result<Vec<VolumeLocation>, String> {
    if let Some(node) = &args.node {
        all.retain(|at| at.hostname == *node || at.node_id == *node);
    }
    match (all.len(), &args.node) {
        (0, Some(node)) => Err(format!("node {node} does not have it")),
        (0, None) => Err("no node has it".to_owned()),
        (2.., Some(node)) => Err(format!(
            "several nodes are named {node}\nhint: use the node ID"
        )),
        (nodes @ 2.., None) if !args.all_nodes => Err(format!(
            "{nodes} nodes have a volume of this name\nhint: select one with --node, or all with \
             --all-nodes"
        )),
        _ => Ok(all),
    }
}

/// Why an engine did not delete a volume.
struct Refusal {
    is_in_use: bool,
    why: String,
}

async fn delete_when_unused(
    client: &Client,
    attempt: &str,
    name: &str,
    at: &VolumeLocation,
) -> Result<Result<(), Refusal>> {
    let until = Instant::now() + IN_USE_TIME_MAX;
    loop {
        match call(attempt, delete(client, name, at)).await? {
            Err(refusal) if refusal.is_in_use && Instant::now() < until => {
                sleep(IN_USE_PAUSE).await;
            }
            answer => return Ok(answer),
        }
    }
}

/// Asks the engine of a node to delete a volume.
async fn delete(
    client: &Client,
    name: &str,
    at: &VolumeLocation,
) -> Result<Response<Result<(), Refusal>>, Status> {
    if !at.node_is_up {
        return Err(Status::unavailable("its node is unavailable"));
    }
    let request = Input::Request(EngineRequest {
        method: "DELETE".to_owned(),
        operation: format!("volumes/{name}"),
        node_id: at.node_id.clone(),
        api_minor: API_MINOR,
        ..EngineRequest::default()
    });
    let inputs = [request, Input::End(true)].map(|input| ExecInput { input: Some(input) });
    // Keep the input stream open, because closing it would cancel the request.
    let inputs = tokio_stream::iter(inputs).chain(tokio_stream::pending());
    let mut outputs = client.exec().run(inputs).await?.into_inner();
    let (mut body, mut is_in_use) = (Vec::new(), false);
    while let Some(output) = outputs.message().await?.and_then(|message| message.output) {
        match output {
            Output::Answer(answer) if matches!(answer.status, 204 | 404) => {
                return Ok(Response::new(Ok(())));
            }
            Output::Answer(answer) => is_in_use = answer.status == IN_USE,
            Output::Stdout(data) => body.extend_from_slice(&data),
            Output::Failure(why) => return Err(Status::unavailable(why)),
            Output::ExitCode(_) => {
                let why = message_of(&body);
                return Ok(Response::new(Err(Refusal { is_in_use, why })));
            }
            _ => {}
        }
    }
    Err(Status::unavailable("the connection to its node was lost"))
}

fn message_of(body: &[u8]) -> String {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message = json["message"].as_str().unwrap_or("the engine refused");
    out::escape::line(message).to_string()
}
