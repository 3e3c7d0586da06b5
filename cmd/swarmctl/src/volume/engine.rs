//! Deletes a volume through the Docker Engine of its node.

use manager_client::node_engine::{request, send};
use serde_json::{Value, json};
use tonic::{Response, Status};
use types::naming::LABEL_SERVICE_ID;
use types::removal::{KEPT_UNTIL_HEADER, NOW_QUERY};
use wire::swarm::v1::VolumeLocation;

use crate::client::Client;

/// The engine's status for a volume that a container mounts.
const IN_USE: u32 = 409;

/// Why an engine did not delete a volume.
pub(super) struct NotDeleted {
    pub(super) is_in_use: bool,
    pub(super) why: String,
}

/// A volume that its engine no longer has.
pub(super) struct Deleted {
    /// Until when its data is kept, if it is.
    pub(super) kept_until_ns: Option<u64>,
}

/// Asks the engine of a node to delete a volume. One that does not exist counts as deleted. The
/// leader has the data kept for a while, unless it is to go `now`.
pub(super) async fn delete(
    client: &Client,
    name: &str,
    at: &VolumeLocation,
    now: bool,
) -> Result<Response<Result<Deleted, NotDeleted>>, Status> {
    if !at.node_is_up {
        return Err(Status::unavailable("its node is unavailable"));
    }
    let mut delete = request(&at.node_id, "DELETE", format!("volumes/{name}"));
    if now {
        NOW_QUERY.clone_into(&mut delete.query);
    }

    let answer = send(client, delete, None).await?.into_inner();
    let kept_until = answer.headers.iter().find(|header| header.name == KEPT_UNTIL_HEADER);
    let kept_until_ns = kept_until.and_then(|header| header.value.parse().ok());
    Ok(Response::new(match answer.status {
        204 | 404 => Ok(Deleted { kept_until_ns }),
        status => Err(NotDeleted { is_in_use: status == IN_USE, why: answer.message() }),
    }))
}

/// Removes the containers of ended tasks that mount a volume. The task history keeps them for their
/// logs, and the engine deletes no volume that a container refers to.
pub(super) async fn remove_ended_tasks(
    client: &Client,
    name: &str,
    at: &VolumeLocation,
) -> Result<Response<()>, Status> {
    let filters = json!({"volume": [name], "status": ["created", "exited", "dead"]});
    let mut list = request(&at.node_id, "GET", "containers/json");
    list.query = form_urlencoded::Serializer::new(String::new())
        .append_pair("all", "1")
        .append_pair("filters", &filters.to_string())
        .finish();
    let listed = send(client, list, None).await?.into_inner().json();
    for id in task_containers(&listed) {
        // Without `force` and `v`, the engine keeps a running container and anonymous volumes.
        let delete = request(&at.node_id, "DELETE", format!("containers/{id}"));
        send(client, delete, None).await?;
    }
    Ok(Response::new(()))
}

/// Returns the IDs of the listed containers that belong to services.
fn task_containers(listed: &Value) -> Vec<&str> {
    let has_service = |container: &&Value| {
        let service = container["Labels"][LABEL_SERVICE_ID].as_str();
        service.is_some_and(|id| !id.is_empty())
    };
    let tasks = listed.as_array().into_iter().flatten().filter(has_service);
    tasks.filter_map(|one| one["Id"].as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_containers_of_services_are_removed() {
        let listed = json!([
            {"Id": "task", "Labels": {LABEL_SERVICE_ID: "abc"}},
            {"Id": "standalone", "Labels": {LABEL_SERVICE_ID: ""}},
            {"Id": "foreign", "Labels": null},
        ]);
        assert_eq!(task_containers(&listed), ["task"]);
        assert!(task_containers(&json!({"message": "refused"})).is_empty());
    }
}
