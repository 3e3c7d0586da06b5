//! Converts the dispatcher's messages to protobuf.

use dispatcher::{
    AssignmentChange, AssignmentKind, Assignments, CallError, Code, Item, ItemId, SessionMessage,
};
use tonic::Status;
use types::network::NODE_NETWORKS;
use types::{NetworkId, Task};
use wire::api;
use wire::api::assignment::Item as Choice;

/// SwarmKit's label for the networks that are built into every engine.
const PREDEFINED_LABEL: &str = "com.docker.swarm.predefined";

/// The status that a refused call or an ended stream carries.
pub(super) fn status(error: &CallError) -> Status {
    let code = match error.code() {
        Code::NotFound => tonic::Code::NotFound,
        Code::InvalidArgument => tonic::Code::InvalidArgument,
        Code::Aborted => tonic::Code::Aborted,
        Code::AlreadyExists => tonic::Code::AlreadyExists,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::Unavailable => tonic::Code::Unavailable,
    };
    Status::new(code, error.to_string())
}

pub(super) fn session_message(message: &SessionMessage) -> api::SessionMessage {
    let weighted_peer = |manager: &dispatcher::Manager| api::WeightedPeer {
        peer: Some(api::Peer { node_id: manager.node.to_string(), addr: manager.addr.clone() }),
        weight: manager.weight,
    };
    api::SessionMessage {
        session_id: message.session.to_string(),
        node: Some(message.node.as_ref().into()),
        managers: message.managers.iter().map(weighted_peer).collect(),
        network_bootstrap_keys: message.keys.iter().map(Into::into).collect(),
        root_ca: message.root_ca.clone(),
    }
}

/// Sequence numbers are sent as decimal strings, and 0 as an empty string.
fn sequence_text(number: u64) -> String {
    if number == 0 { String::new() } else { number.to_string() }
}

pub(super) fn assignments(message: &Assignments) -> api::AssignmentsMessage {
    use api::assignments_message::Type;
    let kind = match message.kind {
        AssignmentKind::Complete => Type::Complete,
        AssignmentKind::Incremental => Type::Incremental,
    };
    api::AssignmentsMessage {
        r#type: kind.into(),
        applies_to: sequence_text(message.applies_to),
        results_in: sequence_text(message.results_in),
        changes: message.changes.iter().map(assignment_change).collect(),
    }
}

fn assignment_change(change: &AssignmentChange) -> api::AssignmentChange {
    use api::assignment_change::AssignmentAction as Action;
    let (choice, action) = match change {
        AssignmentChange::Update(item) => (full_item(item), Action::Update),
        AssignmentChange::Remove(id) => (item_reference(*id), Action::Remove),
    };
    api::AssignmentChange {
        assignment: Some(api::Assignment { item: Some(choice) }),
        action: action.into(),
    }
}

fn full_item(item: &Item) -> Choice {
    match item {
        Item::Task(task) => Choice::Task(assigned_task(task)),
        Item::Secret(secret) => Choice::Secret(secret.as_ref().into()),
        Item::Config(config) => Choice::Config(config.as_ref().into()),
    }
}

/// Converts a task for an assignment. Stock engines read the log driver and the networks from the
/// task itself, never from its spec.
fn assigned_task(task: &Task) -> api::Task {
    let mut assigned = api::Task::from(task);
    let spec = task.spec();

    // Routes are the only options that a node needs: it probes and drains the task for them.
    let labels = &mut assigned.service_annotations.get_or_insert_default().labels;
    let routes = task.service_spec.options.routes.iter();
    for (name, route) in routes.filter(|(_, route)| route.has_tasks()) {
        labels
            .insert(format!("{}{name}", types::route::LABEL_PREFIX), route.for_node().to_string());
    }

    if assigned.log_driver.is_none() {
        assigned.log_driver = spec.log_driver.as_ref().map(Into::into);
    }
    if assigned.networks.is_empty() {
        let wanted = spec.networks.iter().map(|network| network.target.as_str());
        assigned.networks = wanted.filter_map(node_network).collect();
    }
    assigned
}

/// Returns the attachment to a predefined network, or `None` if `name` is not one.
fn node_network(name: &str) -> Option<api::NetworkAttachment> {
    // Any unique ID works, because engines look these networks up by name.
    let (id, _) = (1..).zip(NODE_NETWORKS).find(|(_, known)| *known == name)?;
    let driver_name = if name == "none" { "null" } else { name };
    let driver = api::Driver { name: driver_name.to_owned(), ..Default::default() };
    let annotations = api::Annotations {
        name: name.to_owned(),
        labels: [(PREDEFINED_LABEL.to_owned(), "true".to_owned())].into(),
        ..Default::default()
    };

    let network = api::Network {
        id: NetworkId::from_u128(id)?.to_string(),
        spec: Some(api::NetworkSpec {
            annotations: Some(annotations),
            driver_config: Some(driver.clone()),
            ..Default::default()
        }),
        // Engines dereference both drivers without a nil check, and would panic.
        driver_state: Some(driver),
        ipam: Some(api::IpamOptions { driver: Some(api::Driver::default()), ..Default::default() }),
        ..Default::default()
    };
    Some(api::NetworkAttachment { network: Some(network), ..Default::default() })
}

/// Returns an item with only its ID set, which is all that a removal needs.
fn item_reference(id: ItemId) -> Choice {
    match id {
        ItemId::Task(id) => Choice::Task(api::Task { id: id.to_string(), ..Default::default() }),
        ItemId::Secret(id) => {
            Choice::Secret(api::Secret { id: id.to_string(), ..Default::default() })
        }
        ItemId::Config(id) => {
            Choice::Config(api::Config { id: id.to_string(), ..Default::default() })
        }
    }
}

#[cfg(test)]
mod tests {
    use types::network::NetworkAttachmentConfig;
    use types::{Driver, ServiceSpec, TaskId, TaskSpec};

    use super::*;

    /// Returns the assignment for a task with this spec.
    fn sent(spec: TaskSpec) -> api::Task {
        let service_spec = ServiceSpec { task: spec, ..ServiceSpec::default() };
        let task = Task::new(TaskId::MIN, service_spec);
        let update = assignment_change(&AssignmentChange::Update(Item::Task(task.into())));
        match update.assignment.and_then(|a| a.item) {
            Some(Choice::Task(task)) => task,
            other => panic!("not a task: {other:?}"),
        }
    }

    #[test]
    fn a_task_is_sent_with_the_log_driver_of_its_spec() {
        let driver = Driver {
            name: "json-file".into(),
            options: [("max-size".to_owned(), "1m".to_owned())].into(),
        };
        let task = sent(TaskSpec { log_driver: Some(driver.clone()), ..TaskSpec::default() });
        assert_eq!(task.log_driver, Some(api::Driver::from(&driver)));
        assert_eq!(sent(TaskSpec::default()).log_driver, None);
    }

    #[test]
    fn sends_predefined_networks_as_attachments() {
        for (name, driver) in [("bridge", "bridge"), ("host", "host"), ("none", "null")] {
            let wanted = NetworkAttachmentConfig {
                target: name.to_owned(),
                ..NetworkAttachmentConfig::default()
            };
            let task = sent(TaskSpec { networks: vec![wanted], ..TaskSpec::default() });
            // Our own agents must be able to read it as well.
            let task = Task::try_from(task).unwrap();
            let network = &task.networks[0].network;
            assert_eq!(network.spec.annotations.name, name);
            assert_eq!(network.spec.annotations.labels[PREDEFINED_LABEL], "true");
            assert_eq!(network.driver_state.as_ref().unwrap().name, driver);
            assert!(network.ipam.as_ref().unwrap().driver.is_some());
        }
        assert!(sent(TaskSpec::default()).networks.is_empty());
    }
}
