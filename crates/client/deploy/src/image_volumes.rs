//! Finds the anonymous volumes of tasks, and gives them the names that a plan has chosen.

use deploy_plan::{AnonymousMount, Step, UnnamedVolume, failed_adoption};
use manager_client::client::{Client, call};
use manager_client::error::{CliError, Result};
use manager_client::{list, node_engine, out};
use wire::api::{Service, Task};
use wire::swarm::v1::EngineRequest;

use crate::adoption::{Adoption, Node, Origin, can_adopt, is_anonymous};
use crate::planner::{Planner, from_planner};

/// See [`deploy_plan::require_named_volumes`].
///
/// # Errors
/// If the tasks of the service have data in an anonymous volume, or a request fails.
pub async fn require_named_volumes(client: &Client, service: &Service) -> Result<()> {
    let service = service.clone();
    Planner::new(client)
        .ask(move |facts, notes| deploy_plan::require_named_volumes(&service, facts.cluster, notes))
        .await
}

/// Returns the anonymous volumes in a task's container, or `None` if its node does not tell.
pub(crate) async fn anonymous_mounts(client: &Client, task: &Task) -> Option<Vec<AnonymousMount>> {
    let request =
        EngineRequest { task_id: task.id.clone(), ..node_engine::request("", "GET", "json") };
    let sent = node_engine::send(client, request, None);
    let container = call("inspect the task", sent).await.ok()?.json();

    let anonymous = |mount: &serde_json::Value| {
        let name = mount["Name"].as_str().filter(|name| is_anonymous(name))?;
        let target = mount["Destination"].as_str()?;
        Some(AnonymousMount { name: name.to_owned(), target: target.to_owned() })
    };
    let mounts = container["Mounts"].as_array()?.iter();
    Some(mounts.filter_map(anonymous).collect())
}

/// Gives names to the anonymous volumes of a service's tasks, just before they are replaced. A
/// running container keeps its directory when that is renamed.
pub(crate) async fn give_names(client: &Client, stack: &str, step: &Step) -> Result<()> {
    let service = &step.name;
    for volume in &step.unnamed {
        match adopt(client, stack, volume).await {
            Ok(()) => {}
            Err(why) if volume.must_be_kept => {
                return Err(from_planner(failed_adoption(service, why)));
            }
            Err(why) => out::note(&format!(
                "warning: service {service} may start without the data in its image's volume: {why}"
            )),
        }
    }
    Ok(())
}

/// Moves an anonymous volume's data to its name, on a node that will mount it by that name.
async fn adopt(client: &Client, stack: &str, volume: &UnnamedVolume) -> Result<()> {
    let listed = list::nodes(client, vec![volume.node_id.clone()]).await?;
    let known = listed.into_iter().flat_map(types::Node::try_from).next();
    let Some(known) = known.filter(can_adopt) else {
        let why = "its node needs swarmd with a local Docker Engine that is not rootless";
        return Err(CliError::Failed(why.to_owned()));
    };

    let adoption = Adoption {
        volume: volume.name.clone(),
        origin: Origin::Volume(volume.anonymous.clone()),
        is_pinned: volume.is_pinned,
    };
    let node = Node::of(client, &known);
    node.create(stack, &adoption).await?;
    node.fill(&adoption).await?;
    node.pin(&adoption).await
}
