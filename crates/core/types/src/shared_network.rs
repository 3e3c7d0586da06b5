//! Services that share a network namespace, as with `network_mode: service:NAME`.
//!
//! The *owner* has the networks and ports, and agrees to share them. Each *member* runs on the
//! owner's node, inside the namespace of the owner's container. See `design/shared-networks.md`.

use crate::options::DependencyCondition;
use crate::service::ServiceSpec;

/// The container label with the network mode. It is a run option, so a node that does not know it
/// rejects the task.
pub const LABEL: &str = "swarmd.run.network-mode";

/// The network mode of an owner.
pub const SHAREABLE: &str = "shareable";

/// What precedes the owner's name in the network mode of a member.
pub const SERVICE_PREFIX: &str = "service:";

/// The part that a service has in a shared network namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role<'a> {
    /// Other services may join its namespace.
    Owner,
    /// It joins the namespace of the service with this name.
    Member(&'a str),
}

impl<'a> Role<'a> {
    /// Parses a network mode. Returns `None` if it is invalid.
    pub fn parse(mode: &'a str) -> Option<Self> {
        if mode == SHAREABLE {
            return Some(Self::Owner);
        }
        let name = mode.strip_prefix(SERVICE_PREFIX)?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (!name.is_empty() && name.chars().all(is_allowed)).then_some(Self::Member(name))
    }

    /// Returns the role of a spec, if it has one.
    pub fn of(spec: &'a ServiceSpec) -> Option<Self> {
        Self::parse(spec.task.container()?.labels.get(LABEL)?)
    }
}

/// Whether other services may join the namespace of a spec's tasks.
pub fn is_owner(spec: &ServiceSpec) -> bool {
    Role::of(spec) == Some(Role::Owner)
}

/// Returns the name of the service whose namespace a spec joins.
pub fn joined(spec: &ServiceSpec) -> Option<&str> {
    match Role::of(spec)? {
        Role::Owner => None,
        Role::Member(owner) => Some(owner),
    }
}

/// Returns the name of the owner of the namespace that a spec owns or joins.
pub fn namespace(spec: &ServiceSpec) -> Option<&str> {
    Some(match Role::of(spec)? {
        Role::Owner => &spec.annotations.name,
        Role::Member(owner) => owner,
    })
}

/// Whether a member waits for its owner's health check at every start. It does, unless it depends
/// on the owner with the condition `started`.
pub fn waits_for_health(member: &ServiceSpec) -> bool {
    !member.options.depends_on.iter().any(|dependency| {
        joined(member) == Some(&dependency.service)
            && dependency.condition == DependencyCondition::Started
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_is_named_exactly_and_never_by_a_pattern() {
        assert_eq!(Role::parse("shareable"), Some(Role::Owner));
        assert_eq!(Role::parse("service:a_b-1"), Some(Role::Member("a_b-1")));
        for mode in ["", "host", "service:", "service:*", "service:~a", "service:/a/"] {
            assert_eq!(Role::parse(mode), None, "{mode}");
        }
    }
}
