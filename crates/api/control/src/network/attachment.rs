//! Attaches standalone containers to attachable networks. Workers make these calls, so a node can
//! change only its own attachments, and every input is bounded.

use std::sync::Arc;

use cluster_state::{Action, Draft, Key, Record, State};
use types::naming::task_name;
use types::network::ipv4_without_prefix;
use types::{Attachment, Entropy, Network, NodeId, ServiceSpec, Task, TaskId, TaskState};

use crate::ControlError;
use crate::crud;

type Result<T> = std::result::Result<T, ControlError>;

/// Maximum number of attachments on one node, which is the port limit of a bridge.
const PER_NODE_MAX: usize = 1_024;

/// Maximum number of aliases of one attachment.
const ALIASES_MAX: usize = 64;

/// Longest name (RFC 1035).
const NAME_BYTES_MAX: usize = 253;

/// Length of an engine's IDs.
const ID_LEN: usize = 64;

/// Finds a network by name, ID or unique ID prefix.
///
/// # Errors
/// If the network is not attachable.
pub fn find<'a>(state: &'a State, wanted: &str) -> Result<Option<&'a Arc<Network>>> {
    let mut matching = state.networks().by_id_prefix(wanted);
    let by_unique_prefix = match (matching.next(), matching.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    };
    let Some(network) = state.attached_network(wanted).or(by_unique_prefix) else {
        return Ok(None);
    };
    check_network(network)?;
    Ok(Some(network))
}

fn check_network(network: &Network) -> Result<()> {
    if !network.spec.attachable {
        // This is dockerd's wording, which scripts match.
        let text = format!("network {} not manually attachable", network.name());
        return Err(ControlError::Forbidden(text));
    }
    if network.spec.is_local() {
        return Err(ControlError::Forbidden(format!(
            "only services can use the {} network {}; create a local network for containers",
            network.spec.driver_name(),
            network.name()
        )));
    }
    Ok(())
}

fn check(wanted: &Attachment) -> Result<()> {
    let is_id = |id: &str| id.len() == ID_LEN && id.bytes().all(|b| b.is_ascii_hexdigit());
    let is_name =
        |name: &String| name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control);
    let names = [&wanted.name, &wanted.hostname];
    let why = if !is_id(&wanted.container) || !is_id(&wanted.endpoint) {
        format!("ids of containers and endpoints have {ID_LEN} hexadecimal digits")
    } else if wanted.aliases.len() > ALIASES_MAX {
        format!("a container has at most {ALIASES_MAX} aliases on a network")
    } else if wanted.name.is_empty() || !wanted.aliases.iter().chain(names).all(is_name) {
        format!("names and aliases have 1 to {NAME_BYTES_MAX} printable characters")
    } else {
        return Ok(());
    };
    Err(ControlError::Argument(why))
}

fn of_node(state: &State, node: NodeId) -> impl Iterator<Item = (&Arc<Task>, Attachment)> {
    let tasks = state.tasks().on_node(node);
    tasks.filter_map(|task| Some((task, Attachment::of(task)?)))
}

/// Creates or updates the attachment of a container to a network. An existing attachment keeps its
/// address. The allocator assigns the address; see [`outcome`].
///
/// # Errors
/// If the network is not attachable, or a limit is exceeded.
pub fn attach(
    draft: &mut Draft,
    node: NodeId,
    wanted: &Attachment,
    entropy: &mut dyn Entropy,
) -> Result<TaskId> {
    check(wanted)?;
    let state = draft.state();
    crud::find(state.nodes(), &node.to_string())?;
    check_network(crud::find(state.networks(), &wanted.network.to_string())?)?;

    let is_same = |existing: &Attachment| {
        existing.container == wanted.container && existing.network == wanted.network
    };
    let found = of_node(state, node).find(|(_, existing)| is_same(existing));
    match found.map(|(task, existing)| (Task::clone(task), existing)) {
        Some((mut task, existing)) if has_suitable_address(&task, &existing, wanted) => {
            let id = task.id;
            if existing != *wanted {
                wanted.write(&mut task);
                crud::run(draft, Action::Update(task.into()))?;
            }
            return Ok(id);
        }
        Some((task, _)) => crud::remove(draft, Key::Task(task.id))?,
        None if of_node(state, node).count() >= PER_NODE_MAX => {
            let text = format!("a node attaches containers {PER_NODE_MAX} times at most");
            return Err(ControlError::Precondition(text));
        }
        None => {}
    }

    let id = TaskId::random(entropy);
    let mut task = Task { node_id: Some(node), ..Task::new(id, ServiceSpec::default()) };
    wanted.write(&mut task);
    crud::run(draft, Action::Create(task.into()))?;
    Ok(id)
}

/// Returns whether an attachment has, or will get, an address that satisfies the request.
fn has_suitable_address(task: &Task, existing: &Attachment, wanted: &Attachment) -> bool {
    let held = address(task).map_or(existing.address, ipv4_without_prefix);
    !task.status.state.is_terminal() && (wanted.address.is_none() || wanted.address == held)
}

fn address(task: &Task) -> Option<&str> {
    Some(task.networks.first()?.addresses.first()?)
}

/// Returns the address of an attachment in CIDR notation, or `None` until it is allocated.
pub fn outcome(state: &State, id: TaskId) -> Option<Result<String>> {
    let Some(task) = state.tasks().get(id) else {
        let text = "the container was detached meanwhile".to_owned();
        return Some(Err(ControlError::Precondition(text)));
    };
    match (task.status.state, address(task)) {
        (TaskState::New, _) => None,
        (TaskState::Running, Some(address)) => Some(Ok(address.to_owned())),
        _ => Some(Err(ControlError::Precondition(task.status.err.to_string()))),
    }
}

/// Removes the attachments of an endpoint on a node, if there are any.
///
/// # Errors
/// If the cluster state rejects the change.
pub fn detach(draft: &mut Draft, node: NodeId, endpoint: &str) -> Result<()> {
    let matching =
        of_node(draft.state(), node).filter(|(_, attachment)| attachment.endpoint == endpoint);
    let ids: Vec<_> = matching.map(|(task, _)| task.id).collect();
    ids.into_iter().try_for_each(|id| crud::remove(draft, Key::Task(id)))
}

/// Returns the error for removing a network that still has this attachment.
pub(crate) fn in_use(state: &State, network: &Network, task: &Task) -> ControlError {
    let node = task.node_id.and_then(|id| state.nodes().get(id));
    ControlError::Precondition(format!(
        "network {} is in use by container {} on node {}; stop or disconnect that first",
        network.name(),
        task_name(task),
        node.map_or("", |node| node.name())
    ))
}

#[cfg(test)]
mod tests {
    use cluster_state::Object;
    use types::entropy::SeededEntropy;
    use types::{Annotations, ClusterId, NetworkId, NetworkSpec, Node, NodeSpec, Timestamp};

    use super::*;

    const NODES: [NodeId; 2] = [NodeId::MIN, NodeId::MAX];

    fn draft(attachable: bool) -> Draft {
        let cluster = test_cluster::cluster_object(ClusterId::MIN);
        let network = Network {
            id: NetworkId::MAX,
            meta: types::Meta::default(),
            spec: NetworkSpec {
                annotations: Annotations::named("front"),
                attachable,
                ..NetworkSpec::default()
            },
            driver_state: None,
            ipam: None,
            pending_delete: false,
        };
        let nodes = NODES.map(|id| Object::from(Node::new(id, NodeSpec::default())));
        let objects = nodes.into_iter().chain([cluster.into(), network.into()]);
        let state = test_state::state_with(Timestamp::ZERO, objects);
        Draft::new(&state, Timestamp::ZERO)
    }

    fn wanted(container: usize, endpoint: usize) -> Attachment {
        let [container, endpoint] = [container, endpoint].map(|n| format!("{n:064x}"));
        Attachment::new(NetworkId::MAX, &container, &endpoint, "name")
    }

    #[test]
    fn only_the_owning_node_and_latest_endpoint_detach_a_container() {
        let (mut draft, entropy) = (draft(true), &mut SeededEntropy::new(1));
        let first = attach(&mut draft, NODES[0], &wanted(1, 1), entropy).unwrap();
        let again = attach(&mut draft, NODES[0], &wanted(1, 2), entropy).unwrap();
        let foreign = attach(&mut draft, NODES[1], &wanted(1, 2), entropy).unwrap();
        assert!(first == again && first != foreign);
        detach(&mut draft, NODES[0], &wanted(1, 1).endpoint).unwrap();
        detach(&mut draft, NODES[1], &wanted(1, 2).endpoint).unwrap();
        assert!(draft.state().tasks().iter().map(|task| task.id).eq([first]));
        detach(&mut draft, NODES[0], &wanted(1, 2).endpoint).unwrap();
        assert_eq!(draft.state().tasks().len(), 0);
    }

    #[test]
    fn attach_checks_the_network_and_limits() {
        let entropy = &mut SeededEntropy::new(1);
        let mut refusal = |draft: &mut Draft, wanted: &Attachment| {
            let refused = attach(draft, NODES[0], wanted, entropy).err();
            refused.map(|why| why.to_string()).unwrap_or_default()
        };
        assert!(refusal(&mut draft(false), &wanted(1, 1)).contains("not manually attachable"));
        let mut draft = draft(true);
        let bad: [fn(&mut Attachment); 4] = [
            |a| a.container = "web".into(),
            |a| a.name.clear(),
            |a| a.hostname = "x".repeat(NAME_BYTES_MAX + 1),
            |a| a.aliases = vec!["x".into(); ALIASES_MAX + 1],
        ];
        for spoil in bad {
            let mut spoilt = wanted(1, 1);
            spoil(&mut spoilt);
            assert_ne!(refusal(&mut draft, &spoilt), "");
        }
        for n in 0..PER_NODE_MAX {
            assert_eq!(refusal(&mut draft, &wanted(n, n)), "");
        }
        assert!(refusal(&mut draft, &wanted(PER_NODE_MAX, 0)).contains("at most"));
        assert_eq!(refusal(&mut draft, &wanted(0, PER_NODE_MAX)), "");
    }
}
