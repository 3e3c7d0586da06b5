//! Affinities: expressions over the tasks and images on a node.
//!
//! `service==web` selects nodes with a task of the service `web`, and `task==web.3` the node of
//! that task. `volume==data` selects nodes where a task mounts the named volume `data`, and
//! `image==redis*` nodes that have a matching image. `!=` makes an anti-affinity, and `~` makes the
//! expression soft.
//!
//! This module matches single objects. The scheduler determines which of them are on a node.

use std::fmt;

use types::container::MountKind;
use types::naming::task_name;
use types::{Node, Service, Task};

use crate::expression::{
    self, Expression, ExpressionKey, LabelKeys, Operator, ParseError, Pattern, Strength,
};
use crate::images;

/// A parsed affinity.
pub type Affinity = Expression<Key, Pattern>;

/// The prefix of keys that name a service label.
const LABEL_PREFIX: &str = "service.labels.";

/// The prefix of keys that name a container label.
const CONTAINER_LABEL_PREFIX: &str = "container.labels.";

/// Marks the task of a standalone container that is being replaced. Affinities ignore its other
/// labels, so that an anti-affinity does not keep the replacement off the node.
pub const REPLACED_LABEL: &str = "swarm.replaced";

/// The kind of object that an affinity matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Key {
    /// `service`: the names and IDs of the services that have tasks on the node.
    Service,
    /// `task` or `container`: the node's tasks, by ID, `SERVICE.SLOT` or full name.
    Task,
    /// `volume`: the named volumes of the services that have tasks on the node.
    Volume,
    /// `image`: images that the node reports, with or without a tag.
    Image,
    /// `service.labels.NAME`: the label `NAME` of the services that have tasks on the node.
    ServiceLabel(String),
    /// `container.labels.NAME`: the label `NAME` of the containers of the node's tasks.
    ContainerLabel(String),
}

/// Parses an affinity.
///
/// # Errors
/// If it is not an expression or its key is unknown.
pub fn parse(text: &str) -> Result<Affinity, ParseError> {
    expression::parse(text, |_: &Key, value| Pattern::parse(value))
}

impl ExpressionKey for Key {
    const KIND: &'static str = "affinity";
    /// `container` is an alias of `task`, for compatibility with classic Swarm.
    const FIXED: &'static [(&'static str, Self)] = &[
        ("service", Self::Service),
        ("task", Self::Task),
        ("container", Self::Task),
        ("volume", Self::Volume),
        ("image", Self::Image),
    ];
    const LABELS: LabelKeys<Self> =
        &[(LABEL_PREFIX, Self::ServiceLabel), (CONTAINER_LABEL_PREFIX, Self::ContainerLabel)];

    fn label(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::ServiceLabel(name) => Some((LABEL_PREFIX, name)),
            Self::ContainerLabel(name) => Some((CONTAINER_LABEL_PREFIX, name)),
            _ => None,
        }
    }
}

impl Affinity {
    /// Whether this is a hard affinity to `service` itself, which its first task can never satisfy.
    pub fn waits_for_itself(&self, service: &str) -> bool {
        let named = self.value.exact();
        self.key == Key::Service
            && self.operator == Operator::Equal
            && self.strength == Strength::Hard
            && named.is_some_and(|name| name.eq_ignore_ascii_case(service))
    }

    /// Whether the value matches `text`.
    pub fn matches(&self, text: &str) -> bool {
        self.value.matches(text)
    }

    /// Whether the value matches an image name, with or without its tag.
    pub fn matches_image(&self, image: &str) -> bool {
        self.matches(image) || self.matches(images::without_tag(image))
    }

    /// Whether the operator is `==`, as opposed to an anti-affinity.
    pub fn is_positive(&self) -> bool {
        self.operator == Operator::Equal
    }

    /// Whether the result depends only on the node, and not on its tasks.
    pub fn is_static(&self) -> bool {
        self.key == Key::Image
    }

    /// Whether the key selects individual tasks rather than services.
    pub fn selects_tasks(&self) -> bool {
        matches!(self.key, Key::Task | Key::ContainerLabel(_))
    }

    /// Whether the affinity is satisfied, given whether the node has a matching object.
    pub fn holds(&self, found: bool) -> bool {
        self.operator.holds(found)
    }

    /// Whether the node reports a matching image.
    pub fn matches_node_images(&self, node: &Node) -> bool {
        images::held(node).any(|image| self.matches_image(image))
    }

    /// Whether a service matches, by its name, ID, labels or volumes.
    pub fn matches_service(&self, service: &Service) -> bool {
        let spec = &service.spec;
        match &self.key {
            Key::Service => {
                self.value.matches(&spec.annotations.name)
                    || self.value.matches(&service.id.to_string())
            }
            Key::ServiceLabel(name) => {
                let value = spec.annotations.labels.get(name);
                value.is_some_and(|label| self.value.matches(label))
            }
            Key::Volume => {
                let mounts = spec.task.container().map(|container| container.mounts.as_slice());
                let volumes = mounts.unwrap_or_default().iter();
                volumes
                    .filter(|mount| mount.kind == MountKind::Volume)
                    .any(|mount| self.value.matches(&mount.source))
            }
            Key::Task | Key::ContainerLabel(_) | Key::Image => false,
        }
    }

    /// Whether a task matches, by its name, ID or container labels.
    pub fn matches_task(&self, task: &Task) -> bool {
        if let Key::ContainerLabel(name) = &self.key {
            let own = |name| task.labels().and_then(|labels| labels.get(name));
            let label = own(name.as_str()).or_else(|| task.spec().container()?.labels.get(name));
            return own(REPLACED_LABEL).is_none()
                && label.is_some_and(|value| self.value.matches(value));
        }
        let full = task_name(task);
        let id = task.id.to_string();
        let short = full.strip_suffix(&id).and_then(|s| s.strip_suffix('.'));
        self.value.matches(&full)
            || self.value.matches(&id)
            || short.is_some_and(|s| self.value.matches(s))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        expression::show_key(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_round_trips() {
        for text in [
            "service==web",
            "service!=~/db.*/",
            "volume==data",
            "image==~redis*",
            "service.labels.Tier==front",
        ] {
            assert_eq!(parse(text).unwrap().to_string(), text);
        }
        assert_eq!(parse("Container!=web.*").unwrap().to_string(), "task!=web.*");
    }

    #[test]
    fn an_unknown_key_is_refused_with_the_nearest_known_one() {
        for (text, want) in [
            ("services==web", "\"service\""),
            ("img==redis", "\"image\""),
            ("service.label.x==y", "\"service.labels.x\""),
            ("service.labels.==y", "service.labels.NAME"),
            ("volumes-from==x", "\"volume\""),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.starts_with("affinity "), "{error}");
            assert!(error.contains(want), "{error}");
        }
    }

    #[test]
    fn only_hard_self_affinity_waits_for_itself() {
        let waits = |text: &str| parse(text).unwrap().waits_for_itself("web");
        assert!(waits("service==web"));
        assert!(!waits("service==~web") && !waits("service!=web") && !waits("service==we*"));
    }
}
