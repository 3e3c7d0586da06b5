//! The filters that decide whether a node can run a task.
//!
//! *Node filters* depend only on the node, and run first. Filters that depend on its tasks run
//! last, so that "insufficient resources" counts only nodes that the task could otherwise use. See
//! "Filters" in `design/scheduling.md`.

use constraint::Constraint;
use constraint::affinity::{self, Affinity};
use types::capabilities::{Capability, Plugin};
use types::node::NodeDescription;
use types::{Availability, Node, NodeState};

use crate::requirements::{Requirements, normalize_arch};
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
    /// The interfaces and config-only networks that local networks need.
    Networks,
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
    /// The limit on the node's tasks.
    Slots,
    /// The limit on the service's replicas per node.
    MaxReplicas,
}

/// All filters, in evaluation order.
pub const FILTERS: [Filter; 15] = [
    Filter::Volumes,
    Filter::Pinning,
    Filter::Ready,
    Filter::Availability,
    Filter::Platform,
    Filter::Plugins,
    Filter::Networks,
    Filter::Constraints,
    Filter::RunOptions,
    Filter::Consent,
    Filter::Affinity,
    Filter::Resources,
    Filter::HostPorts,
    Filter::Slots,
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
            Self::Networks => "networks",
            Self::Constraints => "constraints",
            Self::RunOptions => "run-options",
            Self::Consent => "consent",
            Self::Affinity => "affinity",
            Self::Resources => "resources",
            Self::HostPorts => "host-ports",
            Self::Slots => "container-slots",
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
            Self::Networks => {
                format!("missing parent interface or network config on {nodes} node{plural}")
            }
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
            Self::Slots => format!("no free container slot on {nodes} node{plural}"),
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
    pub(crate) fn most_frequent_first(&self) -> Vec<(Filter, usize)> {
        let mut rejections: Vec<_> = FILTERS
            .into_iter()
            .map(|filter| (filter, self.of(filter)))
            .filter(|(_, nodes)| *nodes > 0)
            .collect();
        rejections.sort_by_key(|(_, nodes)| std::cmp::Reverse(*nodes));
        rejections
    }

    /// Formats the pending reason for a task's status.
    pub(crate) fn text(&self) -> String {
        let reasons: Vec<String> = self
            .most_frequent_first()
            .into_iter()
            .map(|(filter, nodes)| filter.reason(nodes))
            .collect();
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
        let missed_constraints =
            self.constraints.iter().flatten().filter(|expression| {
                expression.is_soft() && !constraint::matches(expression, node)
            });
        let missed_images = self.image_affinities().filter(|affinity| {
            affinity.is_soft() && !affinity.holds(affinity.matches_node_images(node))
        });
        u8::try_from(missed_constraints.count() + missed_images.count()).unwrap_or(u8::MAX)
    }

    /// Whether there is a soft constraint or a soft image affinity.
    pub(crate) fn has_soft_expressions(&self) -> bool {
        self.constraints.iter().flatten().any(Constraint::is_soft)
            || self.image_affinities().any(Affinity::is_soft)
    }

    fn hard_constraints_hold(&self, node: &Node) -> bool {
        self.constraints.as_ref().is_some_and(|constraints| {
            constraints
                .iter()
                .all(|expression| expression.is_soft() || constraint::matches(expression, node))
        })
    }

    fn hard_image_affinities_hold(&self, node: &Node) -> bool {
        self.affinities.is_some()
            && self.image_affinities().all(|affinity| {
                affinity.is_soft() || affinity.holds(affinity.matches_node_images(node))
            })
    }

    fn image_affinities(&self) -> impl Iterator<Item = &Affinity> {
        self.affinities.iter().flatten().filter(|affinity| affinity.is_static())
    }
}

/// Parses the constraints and affinities of a task.
pub(crate) fn parse_constraints(requirements: &Requirements) -> Constraints {
    let affinities = requirements.affinities.iter().map(|text| affinity::parse(text));
    Constraints {
        constraints: constraint::parse_all(&requirements.constraints).ok(),
        affinities: affinities.collect::<Result<_, _>>().ok(),
    }
}

/// Returns the first node filter that rejects a node.
pub(crate) fn check_node(
    requirements: &Requirements,
    constraints: &Constraints,
    node: &Node,
) -> Option<Filter> {
    if requirements.cluster_volumes {
        return Some(Filter::Volumes);
    }
    if node.status.state != NodeState::Ready {
        return Some(Filter::Ready);
    }
    if node.effective_availability() != Availability::Active {
        return Some(Filter::Availability);
    }

    let description = node.description.as_deref();
    if !requirements.platforms.is_empty()
        && !description.is_some_and(|description| matches_platform(requirements, description))
    {
        return Some(Filter::Platform);
    }
    if let Some(description) = description
        && let Some(missing) =
            requirements.plugins.iter().find(|plugin| !has_plugin(description, plugin))
    {
        let is_for_network = types::local_network::Prerequisite::from_plugin(missing).is_some();
        return Some(if is_for_network { Filter::Networks } else { Filter::Plugins });
    }
    if lacks_encryption(requirements, node) || (requirements.is_in_mesh && node.blocks_mesh()) {
        return Some(Filter::Plugins);
    }

    if !constraints.hard_constraints_hold(node) {
        return Some(Filter::Constraints);
    }
    if let Some(rejection) = check_run_options(requirements, node) {
        return Some(rejection.filter);
    }
    if !constraints.hard_image_affinities_hold(node) {
        return Some(Filter::Affinity);
    }
    None
}

/// Whether a task's traffic must be encrypted, and the node cannot do that.
pub(crate) fn lacks_encryption(requirements: &Requirements, node: &Node) -> bool {
    let needs = |capability: Capability| requirements.plugins.contains(&capability.into());
    let node_must_encrypt = node.data_path.must_encrypt && needs(Capability::OverlayNetworks);
    (node_must_encrypt || needs(Capability::Encryption)) && !node.can_encrypt()
}

/// Why a node cannot run a task with its run options.
pub(crate) struct RunOptionRejection {
    pub(crate) filter: Filter,
    /// A sentence fragment.
    pub(crate) reason: String,
}

/// Checks that a node supports and allows a task's run options.
pub(crate) fn check_run_options(
    requirements: &Requirements,
    node: &Node,
) -> Option<RunOptionRejection> {
    let needs = requirements.run.as_ref()?;
    let empty = NodeDescription::default();
    let description = node.description.as_deref().unwrap_or(&empty);

    if let Some(reason) = needs.lacking(description) {
        return Some(RunOptionRejection { filter: Filter::RunOptions, reason });
    }
    let reason = needs.refused(description)?;
    Some(RunOptionRejection { filter: Filter::Consent, reason })
}

/// Checks resources, host ports and slots. The caller checks [`Filter::Affinity`] and
/// [`Filter::MaxReplicas`], which need task counts per service.
pub(crate) fn check_capacity(
    requirements: &Requirements,
    node: &Node,
    usage: &NodeUsage,
) -> Option<Filter> {
    if usage.shortage(requirements, node).is_some() {
        return Some(Filter::Resources);
    }
    if requirements.ports.iter().any(|port| usage.uses(port)) {
        return Some(Filter::HostPorts);
    }
    (!usage.has_free_slot()).then_some(Filter::Slots)
}

fn matches_platform(requirements: &Requirements, description: &NodeDescription) -> bool {
    let os = description.platform.os.to_lowercase();
    let arch = normalize_arch(&description.platform.architecture);
    requirements.platforms.iter().any(|(wanted_os, wanted_arch)| {
        (wanted_os.is_empty() || *wanted_os == os)
            && (wanted_arch.is_empty() || *wanted_arch == arch)
    })
}

/// Whether a node has a plugin. Volume and log drivers are assumed to exist on a node without an
/// engine, and so are log drivers on an engine that lists none; the executor checks them later. All
/// other plugins must be listed.
pub(crate) fn has_plugin(description: &NodeDescription, wanted: &Plugin) -> bool {
    let engine = &description.engine;
    let Plugin::Other(wanted) = wanted else {
        return engine.plugins.contains(wanted);
    };

    let lists_nothing =
        engine.version.is_empty() && engine.plugins.iter().all(Plugin::is_from_ingress);
    if lists_nothing && matches!(wanted.kind.as_str(), "Volume" | "Log") {
        return true;
    }

    let mut drivers = engine.plugins.drivers(&wanted.kind).peekable();
    if wanted.kind == "Log" && drivers.peek().is_none() {
        return true;
    }
    drivers.any(|driver| same_plugin(driver, &wanted.name))
}

/// Plugin names are image references whose missing tag is `latest`.
fn same_plugin(listed: &str, wanted: &str) -> bool {
    let bare = |name: &str| name.strip_suffix(":latest").unwrap_or(name).to_owned();
    listed == wanted || bare(listed) == bare(wanted)
}
