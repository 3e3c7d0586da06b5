//! Filters changes for the Watch API, and batches them into messages.

use cluster_state::{Change, Commit, Diff, Kind};
use prost::Message;
use wire::api;
use wire::api::object::Object as ApiObject;

use crate::error::ControlError;

/// Size limit of a message, since clients accept 4 MiB. A single event may exceed it: it has the
/// old and the new object, each under the 1.5 MiB of a transaction.
const MESSAGE_BYTES_MAX: usize = 2 << 20;

/// The parsed filters of a watch request.
pub struct WatchFilter {
    /// Alternatives, each with a kind, a bit mask of actions, and selectors that must all match. No
    /// kind and a mask of 0 match everything.
    entries: Vec<(Option<Kind>, i32, Vec<api::select_by::By>)>,
    include_old: bool,
}

impl WatchFilter {
    /// Reads a request.
    pub fn new(request: api::WatchRequest) -> Result<Self, ControlError> {
        let entry = |entry: api::watch_request::WatchEntry| {
            let kind = match entry.kind.as_str() {
                "" => None,
                name => Some(kind_of(name)?),
            };
            let filters = entry.filters.into_iter().filter_map(|f| f.by).collect();
            Ok::<_, ControlError>((kind, entry.action, filters))
        };
        let entries = request.entries.into_iter().map(entry).collect::<Result<_, _>>()?;
        Ok(Self { entries, include_old: request.include_old_object })
    }

    fn event(&self, change: &Change) -> Option<api::watch_message::Event> {
        let action = action_of(change);
        let wanted = |(kind, actions, filters): &(Option<Kind>, i32, Vec<_>)| {
            kind.is_none_or(|k| k == change.kind())
                && (*actions == 0 || *actions & action as i32 != 0)
                && filters.iter().all(|by| selects(by, change))
        };
        if !self.entries.is_empty() && !self.entries.iter().any(wanted) {
            return None;
        }

        let (old, new) = to_api(change);
        let latest = new.or_else(|| old.clone())?;
        let old = if self.include_old { old } else { None };
        Some(api::watch_message::Event {
            action: action.into(),
            object: Some(api::Object { object: Some(latest) }),
            old_object: old.map(|object| api::Object { object: Some(object) }),
        })
    }

    /// Returns the messages for a commit.
    pub fn messages(&self, commit: &Commit) -> Vec<api::WatchMessage> {
        let events = commit.changes.iter().filter_map(|c| self.event(c));
        batch(events, commit.version)
    }
}

/// Splits the events of one transaction into messages. Only the last has the version, so a watcher
/// that resumes from a version misses no event.
fn batch(
    events: impl Iterator<Item = api::watch_message::Event>,
    version: u64,
) -> Vec<api::WatchMessage> {
    let mut messages: Vec<api::WatchMessage> = Vec::new();
    let mut bytes = 0;
    for event in events {
        let size = event.encoded_len();
        match messages.last_mut() {
            Some(message) if bytes + size <= MESSAGE_BYTES_MAX => {
                message.events.push(event);
                bytes += size;
            }
            _ => {
                messages.push(api::WatchMessage { events: vec![event], version: None });
                bytes = size;
            }
        }
    }

    if let Some(last) = messages.last_mut() {
        last.version = Some(api::Version { index: version });
    }
    messages
}

fn kind_of(name: &str) -> Result<Kind, ControlError> {
    const KINDS: [Kind; 10] = [
        Kind::Cluster,
        Kind::Node,
        Kind::Service,
        Kind::Task,
        Kind::Network,
        Kind::Secret,
        Kind::Config,
        Kind::Volume,
        Kind::Extension,
        Kind::Resource,
    ];
    KINDS
        .into_iter()
        .find(|k| k.name() == name)
        .ok_or_else(|| ControlError::Argument(format!("entries.kind: unknown kind {name:?}")))
}

fn action_of(change: &Change) -> api::WatchActionKind {
    if change.is_create() {
        api::WatchActionKind::WatchActionCreate
    } else if change.is_remove() {
        api::WatchActionKind::WatchActionRemove
    } else {
        api::WatchActionKind::WatchActionUpdate
    }
}

fn both<T, W>(diff: &Diff<T>, show: impl Fn(&T) -> W) -> (Option<W>, Option<W>) {
    (diff.old.as_ref().map(|o| show(o)), diff.new.as_ref().map(|n| show(n)))
}

/// The object before and after, as clients may see it: no secret data, no keys.
fn to_api(change: &Change) -> (Option<ApiObject>, Option<ApiObject>) {
    match change {
        Change::Node(diff) => both(diff, |n| ApiObject::Node(n.into())),
        Change::Service(diff) => both(diff, |s| ApiObject::Service(s.into())),
        Change::Network(diff) => both(diff, |n| ApiObject::Network(n.into())),
        Change::Task(diff) => both(diff, |t| ApiObject::Task(t.into())),
        Change::Cluster(diff) => {
            both(diff, |c| ApiObject::Cluster(wire::convert::cluster_without_secrets(c)))
        }
        Change::Secret(diff) => {
            both(diff, |s| ApiObject::Secret(wire::convert::secret_without_data(s)))
        }
        Change::Resource(diff) => both(diff, |r| ApiObject::Resource(r.into())),
        Change::Extension(diff) => both(diff, |e| ApiObject::Extension(e.into())),
        Change::Config(diff) => both(diff, |c| ApiObject::Config(c.into())),
        Change::Volume(diff) => both(diff, |v| ApiObject::Volume(v.into())),
        // SwarmKit's Watch API has no messages for these kinds of object.
        Change::ProjectVariables(_) => (None, None),
        Change::Claim(_) | Change::Inventory(_) | Change::StoredImage(_) => (None, None),
        Change::User(_) | Change::Stack(_) | Change::UserAuthority(_) | Change::Webhook(_) => {
            (None, None)
        }
        Change::Target(_) | Change::Operation(_) | Change::Release(_) => (None, None),
        Change::GitSource(_) => (None, None),
        Change::ReplicationGroup(_) => (None, None),
        Change::Ingress(_) | Change::Proxy(_) | Change::HostCertificate(_) => (None, None),
    }
}

fn selects(by: &api::select_by::By, change: &Change) -> bool {
    use api::select_by::By;
    let (id, name) = id_and_name(change);
    match by {
        By::Id(wanted) => id == *wanted,
        By::IdPrefix(prefix) => id.starts_with(prefix.as_str()),
        By::Name(wanted) => name.eq_ignore_ascii_case(wanted),
        By::NamePrefix(prefix) => name.to_lowercase().starts_with(&prefix.to_lowercase()),
        other => selects_within_kind(other, change),
    }
}

fn id_and_name(change: &Change) -> (String, String) {
    fn of<T: cluster_state::Record>(diff: &Diff<T>) -> (String, String) {
        let latest = diff.latest();
        (latest.id().to_string(), latest.name().to_owned())
    }

    match change {
        Change::Cluster(diff) => of(diff),
        Change::Node(diff) => of(diff),
        Change::Service(diff) => of(diff),
        Change::Task(diff) => of(diff),
        Change::Network(diff) => of(diff),
        Change::Secret(diff) => of(diff),
        Change::Config(diff) => of(diff),
        Change::Volume(diff) => of(diff),
        Change::Extension(diff) => of(diff),
        Change::Resource(diff) => of(diff),
        Change::User(diff) => of(diff),
        Change::Stack(diff) => of(diff),
        Change::UserAuthority(diff) => of(diff),
        Change::ProjectVariables(diff) => of(diff),
        Change::Webhook(diff) => of(diff),
        Change::Release(diff) => of(diff),
        Change::GitSource(diff) => of(diff),
        Change::Claim(diff) => of(diff),
        Change::Inventory(diff) => of(diff),
        Change::Ingress(diff) => of(diff),
        Change::Proxy(diff) => of(diff),
        Change::HostCertificate(diff) => of(diff),
        Change::StoredImage(diff) => of(diff),
        Change::Target(diff) => of(diff),
        Change::Operation(diff) => of(diff),
        Change::ReplicationGroup(diff) => of(diff),
    }
}

/// Applies the selectors that exist only for some kinds. They never match other kinds.
fn selects_within_kind(by: &api::select_by::By, change: &Change) -> bool {
    use api::select_by::By;
    match (by, change) {
        (By::ServiceId(id), Change::Task(diff)) => {
            diff.latest().service_id.is_some_and(|s| s.to_string() == *id)
        }
        (By::NodeId(id), Change::Task(diff)) => {
            diff.latest().node_id.is_some_and(|n| n.to_string() == *id)
        }
        (By::Slot(slot), Change::Task(diff)) => {
            let task = diff.latest();
            task.slot == slot.slot
                && task.service_id.is_some_and(|s| s.to_string() == slot.service_id)
        }
        (By::DesiredState(state), Change::Task(diff)) => {
            diff.latest().desired_state.number() == *state
        }
        (By::Role(role), Change::Node(diff)) => {
            api::NodeRole::from(diff.latest().role) as i32 == *role
        }
        (By::Membership(membership), Change::Node(diff)) => {
            let have = api::node_spec::Membership::from(diff.latest().spec.membership);
            have as i32 == *membership
        }
        (By::Kind(kind), Change::Resource(diff)) => diff.latest().kind == *kind,
        (By::ReferencedSecretId(id), Change::Service(diff)) => {
            let container = diff.latest().spec.task.container();
            container.is_some_and(|c| c.secrets.iter().any(|r| r.secret_id.to_string() == *id))
        }
        (By::ReferencedConfigId(id), Change::Service(diff)) => {
            let container = diff.latest().spec.task.container();
            container.is_some_and(|c| c.configs.iter().any(|r| r.config_id.to_string() == *id))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(bytes: usize) -> api::watch_message::Event {
        let config = api::Config { id: "x".repeat(bytes), ..api::Config::default() };
        api::watch_message::Event {
            object: Some(api::Object { object: Some(ApiObject::Config(config)) }),
            ..api::watch_message::Event::default()
        }
    }

    #[test]
    fn a_large_transaction_comes_in_several_messages_and_only_the_last_has_its_version() {
        let sizes = [1_000; 5_000].into_iter().chain([3 << 19, 3 << 19, 1]);
        let messages = batch(sizes.clone().map(event), 7);
        let all: Vec<_> = messages.iter().flat_map(|m| m.events.clone()).collect();
        assert_eq!(all, sizes.map(event).collect::<Vec<_>>());
        let (last, others) = messages.split_last().unwrap();
        assert_eq!(last.version, Some(api::Version { index: 7 }));
        assert!(others.iter().all(|m| m.version.is_none()));
        assert!(messages.iter().all(|m| m.encoded_len() < 4 << 20));
        assert_eq!(batch([event(9), event(9)].into_iter(), 7).len(), 1);
        assert!(batch(std::iter::empty(), 7).is_empty());
    }
}
