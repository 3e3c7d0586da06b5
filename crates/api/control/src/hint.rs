//! Parts of the commands that hints suggest.

use cluster_state::State;
use types::{NodeId, NodeRole};

pub(crate) fn activate(host: &str) -> String {
    format!("`swarmctl node update --availability active {host}` lets {host} take tasks again")
}

/// Quotes a text as one shell word. No shell can pass a NUL, so such a text becomes a placeholder.
pub(crate) fn quoted(text: &str) -> String {
    shlex::try_quote(text).map_or_else(|_| "VALUE".to_owned(), String::from)
}

/// Returns a node's name for a suggested command, or its ID if the name is not safe in a shell.
/// Nodes choose their own host names.
pub(crate) fn node_argument(hostname: &str, id: NodeId) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if hostname.starts_with(char::is_alphanumeric) && hostname.chars().all(is_plain) {
        hostname.to_owned()
    } else {
        id.to_string()
    }
}

/// Like [`node_argument`], but also returns the ID if another node has the same name, as after a
/// machine has joined again.
pub(crate) fn node(state: &State, id: NodeId) -> String {
    let name = state.node_name(id);
    let mut others = state.nodes().iter().filter(|other| other.id != id);
    if others.any(|other| other.hostname().eq_ignore_ascii_case(&name)) {
        id.to_string()
    } else {
        node_argument(&name, id)
    }
}

/// The command that recovers the volumes of a lost node.
pub fn recover(state: &State, lost: NodeId) -> String {
    let host = node(state, lost);
    format!("`swarmctl node recover {host}`")
}

/// How to recover a lost node although some of its volumes have no backup.
pub(crate) fn start_empty(state: &State, lost: NodeId) -> String {
    let host = node(state, lost);
    format!("to give up the data and start empty, run `swarmctl node recover --allow-empty {host}`")
}

/// How to continue with the copy that a machine has kept while it left and joined again.
pub(crate) fn use_rejoined(volume: &str, new: NodeId) -> String {
    format!("continue with its data by running `swarmctl volume pin {volume} {new}`")
}

/// How to give a member a copy of its own, if its slot is pinned to that of another member.
pub(crate) fn separate_copy(volume: &str, slot: u64) -> String {
    format!(
        "restore the waiting member's backup on a free node with \
         `swarmctl volume restore {volume} --slot {slot} --node NODE`, or start it empty with \
         `swarmctl volume pin {volume} NODE --slot {slot} --allow-empty`"
    )
}

/// The commands that remove a node that is down.
pub fn remove_node(state: &State, id: NodeId) -> String {
    let name = node(state, id);
    match state.nodes().get(id).map(|node| node.role) {
        Some(NodeRole::Manager) => {
            format!("`swarmctl node demote {name}` and then `swarmctl node rm {name}`")
        }
        _ => format!("`swarmctl node rm {name}`"),
    }
}

/// Says where to find out why a manager cannot store its log.
pub fn stuck_manager(state: &State, id: NodeId) -> String {
    let name = state.node_name(id);
    format!("manager {name} cannot store its log; `swarmctl cluster status` says why")
}

/// How to see why the tasks of a service fail after they have started.
pub fn logs(service: &str) -> String {
    format!("`swarmctl service logs --tail 20 {service}` shows the output of the service")
}

/// How to see why the tasks of a service do not start.
pub fn explain(name: &str) -> String {
    format!("`swarmctl task explain {name}` shows the cause")
}

/// How to see why a service cannot be rolled back.
pub fn roll_back(name: &str) -> String {
    format!("`swarmctl service rollback {name}` names the obstacle, or succeeds once it is gone")
}
