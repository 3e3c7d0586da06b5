//! The filters that decide whether a node can run a task.
//!
//! *Node filters* depend only on the node, and run first. Filters that depend on its tasks run
//! last, so that "insufficient resources" counts only nodes that the task could otherwise use.

use constraint::Constraint;
use constraint::affinity::{self, Affinity};
use types::node::NodeDescription;
use types::{Availability, Node, NodeState};

use crate::requirements::{Plugin, Requirements, normalize_arch};
use crate::usage::NodeUsage;

/// A filter. The variants are in evaluation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Filter {
    /// Cluster volumes are not supported.
    Volumes,
    /// The node has the local volumes that the task must not start without.
    Pinning,
    /// The node is ready.
    Ready,
    /// The node is neither paused nor drained.
    Availability,
    /// Architecture and operating system.
    Platform,
    /// Plugins of the engine.
    Plugins,
    /// Constraint expressions.
    Constraints,
    /// The node supports run options, and has the runtime and the devices that they name.
    RunOptions,
    /// The node's operator allows the run options.
    Consent,
    /// What else runs on the node, and the images it holds.
    Affinity,
    /// CPU, memory and generic resources, by reservation.
    Resources,
    /// Fixed ports on the node.
    HostPorts,
    /// The limit on the service's replicas per node.
    MaxReplicas,
}

/// All filters, in evaluation order.
pub const FILTERS: [Filter; 13] = [
    Filter::Volumes,
    Filter::Pinning,
    Filter::Ready,
    Filter::Availability,
    Filter::Platform,
    Filter::Plugins,
    Filter::Constraints,
    Filter::RunOptions,
    Filter::Consent,
    Filter::Affinity,
    Filter::Resources,
    Filter::HostPorts,
    Filter::MaxReplicas,
];

impl Filter {
    /// Returns the machine-readable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Volumes => "volumes",
            Self::Pinning => "pinning",
            Self::Ready => "ready",
            Self::Availability => "availability",
            Self::Platform => "platform",
            Self::Plugins => "plugins",
            Self::Constraints => "constraints",
            Self::RunOptions => "run-options",
            Self::Consent => "consent",
            Self::Affinity => "affinity",
            Self::Resources => "resources",
            Self::HostPorts => "host-ports",
            Self::MaxReplicas => "max-replicas",
        }
    }

    /// Describes the rejection of `nodes` nodes, in SwarmKit's wording.
    pub fn reason(self, nodes: usize) -> String {
        let plural = if nodes == 1 { "" } else { "s" };
        match self {
            Self::Volumes => "cluster volumes are not supported".to_owned(),
            Self::Pinning => format!("volume not on {nodes} node{plural}"),
            Self::Ready => format!("{nodes} node{plural} not ready"),
            Self::Availability => format!("{nodes} node{plural} not available for new tasks"),
            Self::Platform => format!("unsupported platform on {nodes} node{plural}"),
            Self::Plugins => format!("missing plugin on {nodes} node{plural}"),
            Self::Constraints => {
                format!("scheduling constraints not satisfied on {nodes} node{plural}")
            }
            Self::RunOptions => format!("run options not supported on {nodes} node{plural}"),
            Self::Consent => {
                format!("run options not permitted by --allow on {nodes} node{plural}")
            }
            Self::Affinity => format!("affinity not satisfied on {nodes} node{plural}"),
            Self::Resources => format!("insufficient resources on {nodes} node{plural}"),
            Self::HostPorts => format!("host-mode port already in use on {nodes} node{plural}"),
            Self::MaxReplicas => {
                format!("max replicas per node reached on {nodes} node{plural}")
            }
        }
    }
}

/// The number of nodes that each filter rejects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts([usize; FILTERS.len()]);

impl Counts {
    pub(crate) fn add(&mut self, filter: Filter, nodes: usize) {
        self.0[filter as usize] += nodes;
    }

    pub(crate) fn of(&self, filter: Filter) -> usize {
        self.0[filter as usize]
    }

    /// Returns the filters that reject nodes, in descending order of rejections.
    pub(crate) fn by_weight(&self) -> Vec<(Filter, usize)> {
        let mut all: Vec<_> =
            FILTERS.into_iter().map(|f| (f, self.of(f))).filter(|(_, nodes)| *nodes > 0).collect();
        all.sort_by_key(|(_, nodes)| std::cmp::Reverse(*nodes));
        all
    }

    /// Formats the pending reason for a task's status.
    pub(crate) fn text(&self) -> String {
        let reasons: Vec<String> =
            self.by_weight().into_iter().map(|(filter, nodes)| filter.reason(nodes)).collect();
        if reasons.is_empty() {
            return "no suitable node (the cluster has no nodes)".to_owned();
        }
        format!("no suitable node ({})", reasons.join("; "))
    }
}

/// Parsed constraints and affinities.
#[derive(Debug, Clone, Default)]
pub(crate) struct Constraints {
    /// `None` if a constraint is malformed, in which case no node fits.
    pub(crate) constraints: Option<Vec<Constraint>>,
    /// `None` if an affinity is malformed, in which case no node fits.
    pub(crate) affinities: Option<Vec<Affinity>>,
}

impl Constraints {
    /// Counts the unsatisfied soft constraints and soft image affinities.
    pub(crate) fn misses(&self, node: &Node) -> u8 {
        let constraints = self.constraints.iter().flatten();
        let missed = constraints.filter(|c| c.is_soft() && !constraint::matches(c, node));
        let images = self.affinities.iter().flatten();
        let without = images
            .filter(|a| a.is_soft() && a.is_static() && !a.holds(a.matches_node_images(node)))
            .count();
        u8::try_from(missed.count() + without).unwrap_or(u8::MAX)
    }

    /// Whether there is a soft constraint or a soft image affinity.
    pub(crate) fn ranks(&self) -> bool {
        let constraints = self.constraints.iter().flatten();
        let mut images = self.affinities.iter().flatten();
        constraints.into_iter().any(Constraint::is_soft)
            || images.any(|a| a.is_soft() && a.is_static())
    }
}

/// Parses the constraints and affinities of a task.
pub(crate) fn parse_constraints(reqs: &Requirements) -> Constraints {
    let affinities = reqs.affinities.iter().map(|text| affinity::parse(text));
    Constraints {
        constraints: constraint::parse_all(&reqs.constraints).ok(),
        affinities: affinities.collect::<Result<_, _>>().ok(),
    }
}

/// Returns the first node filter that rejects a node.
pub(crate) fn check_node(
    reqs: &Requirements,
    constraints: &Constraints,
    node: &Node,
) -> Option<Filter> {
    if reqs.cluster_volumes {
        return Some(Filter::Volumes);
    }
    if node.status.state != NodeState::Ready {
        return Some(Filter::Ready);
    }
    if node.spec.availability != Availability::Active {
        return Some(Filter::Availability);
    }
    let described = node.description.as_deref();
    if !reqs.platforms.is_empty() && !described.is_some_and(|d| on_platform(reqs, d)) {
        return Some(Filter::Platform);
    }
    if described.is_some_and(|d| reqs.plugins.iter().any(|p| !has_plugin(d, p))) {
        return Some(Filter::Plugins);
    }
    if lacks_encryption(reqs, node) || (reqs.is_in_mesh && node.blocks_mesh()) {
        return Some(Filter::Plugins);
    }
    let hold = |all: &Vec<Constraint>| {
        let mut hard = all.iter().filter(|c| !c.is_soft());
        hard.all(|c| constraint::matches(c, node))
    };
    if !constraints.constraints.as_ref().is_some_and(hold) {
        return Some(Filter::Constraints);
    }
    if let Some((filter, _)) = check_run_options(reqs, node) {
        return Some(filter);
    }
    let hold = |all: &Vec<Affinity>| {
        let mut hard = all.iter().filter(|a| !a.is_soft() && a.is_static());
        hard.all(|a| a.holds(a.matches_node_images(node)))
    };
    let satisfied = constraints.affinities.as_ref().is_some_and(hold);
    (!satisfied).then_some(Filter::Affinity)
}

/// Whether a task's traffic must be encrypted, and the node cannot do that.
pub(crate) fn lacks_encryption(reqs: &Requirements, node: &Node) -> bool {
    let asks = |name: &str| reqs.plugins.iter().any(|plugin| plugin.name == name);
    let is_covered = node.data_path.must_encrypt && asks(types::node::NETWORK_PLUGIN);
    (is_covered || asks(types::data_path::PLUGIN)) && !node.can_encrypt()
}

/// Returns the run-option filter that rejects a node, and the reason as a sentence fragment.
pub(crate) fn check_run_options(reqs: &Requirements, node: &Node) -> Option<(Filter, String)> {
    let needs = reqs.run.as_ref()?;
    let silent = NodeDescription::default();
    let described = node.description.as_deref().unwrap_or(&silent);
    let lacking = needs.lacking(described).map(|why| (Filter::RunOptions, why));
    lacking.or_else(|| needs.refused(described).map(|why| (Filter::Consent, why)))
}

/// Checks resources and host ports. The caller checks [`Filter::Affinity`] and
/// [`Filter::MaxReplicas`], which need task counts per service.
pub(crate) fn check_capacity(
    reqs: &Requirements,
    node: &Node,
    usage: &NodeUsage,
) -> Option<Filter> {
    if usage.shortage(reqs, node).is_some() {
        return Some(Filter::Resources);
    }
    let clash = reqs.ports.iter().any(|port| usage.uses(port));
    clash.then_some(Filter::HostPorts)
}

fn on_platform(reqs: &Requirements, described: &NodeDescription) -> bool {
    let os = described.platform.os.to_lowercase();
    let arch = normalize_arch(&described.platform.architecture);
    reqs.platforms.iter().any(|(wanted_os, wanted_arch)| {
        (wanted_os.is_empty() || *wanted_os == os)
            && (wanted_arch.is_empty() || *wanted_arch == arch)
    })
}

/// Whether a node has a plugin. Volume and log drivers are assumed to exist on a node without an
/// engine, and so are log drivers on an engine that lists none; the executor checks them later. All
/// other plugins must be listed.
pub(crate) fn has_plugin(described: &NodeDescription, wanted: &Plugin) -> bool {
    let engine = &described.engine;
    let lists_nothing = engine.version.is_empty()
        && engine.plugins.iter().all(|p| p.kind == types::ingress::PLUGIN_KIND);
    if lists_nothing && matches!(wanted.kind, "Volume" | "Log") {
        return true;
    }
    let mut of_kind = engine.plugins.iter().filter(|p| p.kind == wanted.kind).peekable();
    if wanted.kind == "Log" && of_kind.peek().is_none() {
        return true;
    }
    of_kind.any(|p| same_plugin(&p.name, &wanted.name))
}

/// Plugin names are image references whose missing tag is `latest`.
fn same_plugin(listed: &str, wanted: &str) -> bool {
    let bare = |name: &str| name.strip_suffix(":latest").unwrap_or(name).to_owned();
    listed == wanted || bare(listed) == bare(wanted)
}
