//! Adds a node's current role and membership to Docker's JSON.

pub use docker_json::show::node::role;
use serde_json::Value;
use wire::api::Node;

use super::dashed;

/// Converts a node to JSON.
pub fn node(node: &Node) -> Value {
    let mut shown = docker_json::show::node::node(node);
    if let Some(spec) = &node.spec {
        let membership = dashed(spec.membership().as_str_name());
        insert_after(&mut shown["Spec"], "Role", "Membership", membership);
    }
    insert_after(&mut shown, "Spec", "Role", role(node.role()));
    shown
}

fn insert_after(object: &mut Value, before: &str, name: &str, text: String) {
    if let Value::Object(fields) = object {
        let found = fields.keys().position(|key| key == before);
        let at = found.map_or(fields.len(), |at| at + 1);
        fields.shift_insert(at, name.to_owned(), text.into());
    }
}
