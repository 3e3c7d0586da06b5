//! Short descriptions of actions and messages for `--show`.

use cluster_state::{Action, Object};
use dispatcher::{AssignmentChange, Assignments, Item, ItemId};

/// Shortens an ID to its last five characters, which vary more than the first ones.
pub(crate) fn short(id: impl std::fmt::Display) -> String {
    let text = id.to_string();
    text[text.len().saturating_sub(5)..].to_owned()
}

pub(crate) fn action(action: &Action) -> String {
    match action {
        Action::Create(object) => format!("create {}", object_name(object)),
        Action::Update(object) => format!("update {}", object_name(object)),
        Action::Remove(key) => format!("remove {key:?}"),
        Action::NewTask(new) => {
            let (id, service) = (short(new.id), short(new.service));
            let (slot, wanted, version) = (new.slot, new.desired_state, new.spec_version);
            let node = new.node.map(short).unwrap_or_default();
            format!("new {id} of {service}/{slot}{node} spec {version} wanted {wanted}")
        }
        Action::Attach { task, addresses } => {
            let addresses: Vec<_> = addresses.iter().map(|(_, address)| address.as_str()).collect();
            format!("attach {} at {}", short(task), addresses.join(", "))
        }
        Action::Allocate { task } => format!("allocate {}", short(task)),
        Action::Assign { task, node, .. } => format!("assign {} to {}", short(task), short(node)),
        Action::Report { task, status } => {
            format!("{} is {} {}", short(task), status.state, status.err)
        }
        Action::Evict { task, cause } => format!("evict {}: {cause:?}", short(task)),
        Action::Raise { level } => format!("raise the feature level to {level}"),
        Action::Desire { task, state } => format!("want {} {state}", short(task)),
    }
}

fn object_name(object: &Object) -> String {
    match object {
        Object::Service(s) => {
            let status = s.update_status.as_ref().map(|u| (u.state, &u.message));
            let (id, version) = (short(s.id), s.spec_version);
            format!("service {id} spec {version} {:?} {status:?}", s.spec.mode)
        }
        Object::Node(n) => {
            let available = n.spec.availability.name();
            let (id, state) = (short(n.id), n.status.state.name());
            let (role, wanted) = (n.role.name(), n.spec.desired_role.name());
            format!("node {id} {state} {available} {role} wanted {wanted}")
        }
        other => format!("{:?}", other.key()),
    }
}

pub(crate) fn assignments(message: &Assignments) -> String {
    let one = |change: &AssignmentChange| match change {
        AssignmentChange::Update(Item::Task(t)) => {
            format!("{} {} wanted {}", short(t.id), t.status.state, t.desired_state)
        }
        AssignmentChange::Remove(ItemId::Task(id)) => format!("no more {}", short(id)),
        _ => "another thing".into(),
    };
    let all: Vec<_> = message.changes.iter().map(one).collect();
    let (kind, number) = (message.kind, message.results_in);
    format!("is told {kind:?} {number}: {}", all.join(", "))
}
