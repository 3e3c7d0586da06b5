//! Placement constraints: `key==value` and `key!=value` expressions over the attributes of a node.
//!
//! The language is SwarmKit's, plus classic Swarm's globs, regular expressions, soft expressions
//! and keys. A missing label or description counts as an empty string. Expressions that SwarmKit
//! accepts but never matches (an unknown key, a malformed address) are rejected here.

use std::borrow::Cow;
use std::fmt;

use types::{Node, Subnet, TaskSpec};

use crate::expression::{
    self, Expression, ExpressionKey, LabelKeys, Operator, ParseError, Pattern, Problem,
};

/// The prefixes of keys that name a label.
const NODE_LABEL: &str = "node.labels.";
const ENGINE_LABEL: &str = "engine.labels.";

/// A parsed constraint.
pub type Constraint = Expression<Key, Value>;

/// The node attribute that a constraint compares.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// `node.id`.
    Id,
    /// `node.hostname`, which the node reports about itself.
    Hostname,
    /// `node`: id or host name, as in classic Swarm.
    IdOrHostname,
    /// `node.ip`: the address it was last seen at.
    Ip,
    /// `node.role`: the role of its certificate.
    Role,
    /// `node.platform.os` or `ostype`, which the node reports about itself.
    Os,
    /// `node.platform.arch`, which the node reports about itself; compared as written.
    Arch,
    /// `storagedriver`, `kernelversion` or `operatingsystem`: the engine's label of that name,
    /// which our agents report and stock engines do not.
    Fact(&'static str),
    /// `node.labels.NAME`: set by operators. The name's case matters.
    NodeLabel(String),
    /// `engine.labels.NAME`, which the node reports about itself. The name's case matters.
    EngineLabel(String),
}

/// The value that an attribute is compared with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A string pattern.
    Text(Pattern),
    /// An address within a subnet; a single address is a subnet of one.
    Subnet(Subnet),
}

/// Parses a constraint. `==` takes precedence over `!=`, and spaces around the key and the value
/// are ignored.
///
/// # Errors
/// If it is not an expression, its key is unknown or its value can never match.
pub fn parse(text: &str) -> Result<Constraint, ParseError> {
    expression::parse(text, |key: &Key, value| match (key, parse_subnet(value)) {
        (Key::Ip, Some(subnet)) => Ok(Value::Subnet(subnet)),
        (Key::Ip, None) => match Pattern::parse(value)? {
            Pattern::Exact(_) => Err(Problem::Address),
            pattern => Ok(Value::Text(pattern)),
        },
        _ => Pattern::parse(value).map(Value::Text),
    })
}

/// Parses a list of constraints.
///
/// # Errors
/// Returns the error of the first malformed constraint.
pub fn parse_all(texts: &[String]) -> Result<Vec<Constraint>, ParseError> {
    texts.iter().map(|text| parse(text)).collect()
}

/// Whether an expression holds for a node, hard or soft.
pub fn matches(constraint: &Constraint, node: &Node) -> bool {
    constraint.operator.holds(constraint.finds(node))
}

/// Whether a node satisfies all hard constraints. A malformed constraint is never satisfied.
pub fn check_all(texts: &[String], node: &Node) -> bool {
    texts.iter().all(|text| {
        parse(text).is_ok_and(|constraint| constraint.is_soft() || matches(&constraint, node))
    })
}

/// Whether a node satisfies the hard constraints of a task's spec.
pub fn constraints_hold(node: &Node, spec: &TaskSpec) -> bool {
    spec.placement.as_ref().is_none_or(|placement| check_all(&placement.constraints, node))
}

impl ExpressionKey for Key {
    const KIND: &'static str = "constraint";
    const FIXED: &'static [(&'static str, Self)] = &[
        ("node.id", Self::Id),
        ("node.hostname", Self::Hostname),
        ("node.ip", Self::Ip),
        ("node.role", Self::Role),
        ("node.platform.os", Self::Os),
        ("node.platform.arch", Self::Arch),
        ("node", Self::IdOrHostname),
        ("storagedriver", Self::Fact("storagedriver")),
        ("kernelversion", Self::Fact("kernelversion")),
        ("operatingsystem", Self::Fact("operatingsystem")),
        ("ostype", Self::Os),
    ];
    const LABELS: LabelKeys<Self> =
        &[(NODE_LABEL, Self::NodeLabel), (ENGINE_LABEL, Self::EngineLabel)];

    fn label(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::NodeLabel(name) => Some((NODE_LABEL, name)),
            Self::EngineLabel(name) => Some((ENGINE_LABEL, name)),
            _ => None,
        }
    }
}

impl Constraint {
    /// Returns the node label and value that satisfy the constraint, if it has the form
    /// `node.labels.NAME==VALUE` with an exact value.
    pub fn required_label(&self) -> Option<(&str, &str)> {
        match (&self.key, self.operator, &self.value) {
            (Key::NodeLabel(name), Operator::Equal, Value::Text(Pattern::Exact(value))) => {
                Some((name, value))
            }
            _ => None,
        }
    }

    fn finds(&self, node: &Node) -> bool {
        match (&self.value, &self.key) {
            (Value::Subnet(subnet), _) => {
                node.status.ip().is_some_and(|addr| subnet.contains(addr))
            }
            (Value::Text(pattern), Key::IdOrHostname) => {
                pattern.matches(node.hostname()) || pattern.matches(&node.id.to_string())
            }
            (Value::Text(pattern), Key::Ip) => {
                node.status.ip().is_some_and(|addr| pattern.matches(&addr.to_string()))
            }
            (Value::Text(pattern), key) => pattern.matches(&key.read(node)),
        }
    }
}

impl Key {
    /// Parses `node.labels.NAME` or `engine.labels.NAME`. Returns `None` for any other key.
    pub fn parse_label(text: &str) -> Option<Self> {
        expression::label_key(text)
    }

    /// Returns a node's value for this key, or an empty string.
    pub fn read<'a>(&self, node: &'a Node) -> Cow<'a, str> {
        let described = node.description.as_deref();
        let engine_label = |name: &str| {
            described
                .and_then(|description| description.engine.labels.get(name).map(String::as_str))
        };

        let found = match self {
            Self::Id => return Cow::Owned(node.id.to_string()),
            Self::Hostname | Self::IdOrHostname => Some(node.hostname()),
            Self::Ip => Some(node.status.addr.as_str()),
            Self::Role => Some(node.role.name()),
            Self::Os => described.map(|description| description.platform.os.as_str()),
            Self::Arch => described.map(|description| description.platform.architecture.as_str()),
            Self::Fact(name) => engine_label(name),
            Self::NodeLabel(name) => {
                let labels = &node.spec.annotations.labels;
                labels.get(name).map(String::as_str)
            }
            Self::EngineLabel(name) => engine_label(name),
        };
        Cow::Borrowed(found.unwrap_or_default())
    }

    /// Whether the node reports this attribute itself, so that a compromised node can forge it.
    pub fn is_self_reported(&self) -> bool {
        match self {
            Self::Hostname
            | Self::IdOrHostname
            | Self::Os
            | Self::Arch
            | Self::Fact(_)
            | Self::EngineLabel(_) => true,
            Self::Id | Self::Ip | Self::Role | Self::NodeLabel(_) => false,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        expression::show_key(self, f)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(pattern) => write!(f, "{pattern}"),
            Self::Subnet(subnet) if subnet.is_single() => write!(f, "{}", subnet.base()),
            Self::Subnet(subnet) => write!(f, "{subnet}"),
        }
    }
}

fn parse_subnet(text: &str) -> Option<Subnet> {
    let single = || text.parse().ok().map(Subnet::single);
    text.parse().ok().or_else(single)
}

#[cfg(test)]
mod tests;
