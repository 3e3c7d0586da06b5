//! Parts of the commands that hints suggest.

use types::NodeId;

pub(crate) fn activate(host: &str) -> String {
    format!("`swarmctl node update --availability active {host}` lets {host} take tasks again")
}

/// Returns a node's name for a suggested command, or its ID if the name is not safe in a shell.
/// Nodes choose their own host names.
pub(crate) fn node_argument(hostname: &str, id: NodeId) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    match hostname.starts_with(char::is_alphanumeric) && hostname.chars().all(is_plain) {
        true => hostname.to_owned(),
        false => id.to_string(),
    }
}
