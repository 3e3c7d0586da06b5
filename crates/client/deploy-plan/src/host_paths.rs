//! Finds out which nodes have a project's host paths, before the first service is sent.
//!
//! A node does not know that a directory is a volume until it is told. So `compose up` asks the
//! nodes, and has them record the copies that they have. The scheduler then treats those like any
//! existing volume.
//!
//! A [`Survey`] looks for two kinds of paths. An *unclaimed* path is about to be pinned, so every
//! node that has data there records its copy. For an *unpinned* path, the leader selects the nodes
//! that have it, so the user gets a warning only if none has, or if a global service uses it.
//! See `design/volumes.md`.

use std::collections::{BTreeMap, BTreeSet};

use types::claim::{Copies, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::host_path::probe::Content;
use types::{Labels, Node, NodeId, NodeState, ServiceSpec, host_path};
use wire::swarm::v1::{LocalVolume, VolumeLocation};

use crate::planner::Draft;
use crate::spec::decode_declared;
use crate::{Facts, Notes, Result};

/// In a larger cluster, only paths that are about to be pinned are looked for.
const NODES_TO_COMPARE_MAX: usize = 100;

/// The maximum number of nodes that a warning names.
const NAMED_MAX: usize = 5;

/// What each node has at each path. A path is absent if the node gave no answer.
pub type Probes = BTreeMap<NodeId, BTreeMap<String, Content>>;

/// A copy of a host path that its node is to record as a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPathCopy {
    /// The node that has it.
    pub node: NodeId,
    /// The name of that node.
    pub hostname: String,
    /// The name of the volume.
    pub volume: String,
    /// The host path.
    pub path: String,
    /// The driver options of the volume.
    pub options: Labels,
    /// The labels of the volume.
    pub labels: Labels,
}

impl HostPathCopy {
    /// Returns whether the cluster knows of the copy.
    pub fn is_in(&self, volumes: &[LocalVolume]) -> bool {
        locations(volumes, &self.volume).any(|location| location.node_id == self.node.to_string())
    }
}

/// Asks the nodes, warns of the paths that tasks may not find, and returns the copies to record. A
/// path whose data may be on a node that is down is added to `harms`.
pub(crate) fn find_copies(
    draft: &Draft<'_>,
    facts: Facts<'_>,
    harms: &mut Vec<String>,
    notes: &mut Notes,
) -> Result<Vec<HostPathCopy>> {
    if !draft.request.options.is_compose() {
        return Ok(Vec::new());
    }
    let services = draft.stack.services.iter();
    let specs =
        services.map(|service| decode_declared(&service.spec)).collect::<Result<Vec<_>>>()?;
    if !has_paths(&specs) {
        return Ok(Vec::new());
    }

    // Without a cluster, nothing is known about any path.
    let nodes = facts.cluster.nodes()?;
    if nodes.is_empty() {
        return Ok(Vec::new());
    }

    let survey = Survey::new(&specs, &nodes, &draft.existing.volumes.0);
    let probes = facts.cluster.probe(&nodes, &survey.paths_to_probe());
    let (copies, warnings) = survey.conclude(&probes, &|path| facts.machine.has_data(path));
    for warning in warnings {
        notes.warn(warning);
    }
    harms.extend(survey.harms(&probes));
    Ok(copies)
}

fn locations<'a>(
    volumes: &'a [LocalVolume],
    name: &str,
) -> impl Iterator<Item = &'a VolumeLocation> {
    let found = volumes.iter().find(|volume| volume.name == name);
    found.into_iter().flat_map(|volume| &volume.locations)
}

fn mounts(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.task.container().into_iter().flat_map(|c| &c.mounts)
}

/// The path of a node that a mount uses, unless that belongs to the system or is a template.
fn path_of(mount: &Mount) -> Option<&str> {
    let bound = (mount.kind == MountKind::Bind).then_some(mount.source.as_str());
    let path = bound.or(mount.host_path())?;
    (!host_path::is_system(path) && !path.contains("{{")).then_some(path)
}

fn is_pinned(spec: &ServiceSpec, mount: &Mount) -> bool {
    let is_one = mount.copies() == Some(Copies::One);
    !spec.mode.is_global() && (is_one || mount.volume_flag(PIN_LABEL) == Some(true))
}

/// Whether the user has accepted that nodes have different data.
fn may_differ(mount: &Mount) -> bool {
    mount.copies() == Some(Copies::PerNode) || mount.volume_flag(PIN_LABEL) == Some(false)
}

fn has_paths(specs: &[ServiceSpec]) -> bool {
    specs.iter().flat_map(mounts).any(|mount| path_of(mount).is_some())
}

fn may_run(spec: &ServiceSpec, node: &Node) -> bool {
    node.accepts_tasks() && constraint::constraints_hold(node, &spec.task)
}

fn describe_nodes(nodes: &[&Node]) -> String {
    let mut names: Vec<_> = nodes.iter().map(|node| node.hostname()).collect();
    names.sort_unstable();
    let first = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len() {
        1 => format!("node {first}"),
        ..=NAMED_MAX => format!("nodes {first}"),
        count => format!("{count} nodes, including {first}"),
    }
}

struct UnclaimedPath<'a> {
    path: &'a str,
    mount: &'a Mount,
}

/// The directory or file that one node has for a volume.
struct NodeCopy<'a> {
    volume: &'a str,
    node: &'a Node,
}

/// The host paths of a project, and what the cluster knows about them.
struct Survey<'a> {
    specs: &'a [ServiceSpec],
    nodes: &'a [Node],
    volumes: &'a [LocalVolume],
    /// The paths that will be pinned and have no claim yet, by the names of their volumes.
    unclaimed: BTreeMap<&'a str, UnclaimedPath<'a>>,
    /// The paths that tasks use wherever they run, with their services.
    unpinned: BTreeMap<&'a str, Vec<&'a ServiceSpec>>,
}

impl<'a> Survey<'a> {
    fn new(specs: &'a [ServiceSpec], nodes: &'a [Node], volumes: &'a [LocalVolume]) -> Self {
        let mut unclaimed = BTreeMap::new();
        let mut unpinned = BTreeMap::<_, Vec<_>>::new();
        for spec in specs {
            for mount in mounts(spec) {
                let Some(path) = path_of(mount) else {
                    continue;
                };

                if is_pinned(spec, mount) {
                    let is_claimed =
                        locations(volumes, &mount.source).any(|copy| !copy.slots.is_empty());
                    if !is_claimed {
                        unclaimed.insert(mount.source.as_str(), UnclaimedPath { path, mount });
                    }
                } else if !may_differ(mount) && nodes.len() <= NODES_TO_COMPARE_MAX {
                    unpinned.entry(path).or_default().push(spec);
                }
            }
        }

        Self { specs, nodes, volumes, unclaimed, unpinned }
    }

    /// The paths to ask each node about.
    fn paths_to_probe(&self) -> Vec<&'a str> {
        let unclaimed = self.unclaimed.values().map(|unclaimed| unclaimed.path);
        let paths: BTreeSet<_> = unclaimed.chain(self.unpinned.keys().copied()).collect();
        paths.into_iter().collect()
    }

    /// Describes the paths that would be pinned empty, although a node that is down may have data.
    fn harms(&self, answers: &Probes) -> Vec<String> {
        let mut harms = Vec::new();
        for (&volume, &UnclaimedPath { path, .. }) in &self.unclaimed {
            let mut found = NodesByContent::at_path(path, self.nodes.iter(), answers);
            found.silent.retain(|node| node.status.state == NodeState::Down);

            let is_known = locations(self.volumes, volume).next().is_some();
            if found.data.is_empty() && !found.silent.is_empty() && !is_known {
                let nodes = describe_nodes(&found.silent);
                harms.push(format!(
                    "{path} starts empty, although its data may be on the unavailable {nodes}"
                ));
            }
        }
        harms
    }

    /// Returns the copies to record, and warnings. `is_here` says whether the machine that deploys
    /// has data at a path.
    fn conclude(
        &self,
        answers: &Probes,
        is_here: &dyn Fn(&str) -> bool,
    ) -> (Vec<HostPathCopy>, Vec<String>) {
        let mut warnings = Vec::new();
        let mut copies = Vec::new();
        let mut prepared = Vec::new();

        for (&volume, &UnclaimedPath { path, .. }) in &self.unclaimed {
            let found = NodesByContent::at_path(path, self.nodes.iter(), answers);
            warnings.extend(found.first_claim_warning(volume, is_here(path)));
            copies.extend(found.data.iter().map(|&node| NodeCopy { volume, node }));
            if found.data.is_empty()
                && let [node] = found.empty[..]
            {
                prepared.push(NodeCopy { volume, node });
            }
        }
        if self.can_use_prepared(&prepared, &copies) {
            copies.extend(prepared);
        }

        for (path, specs) in &self.unpinned {
            let is_eligible = |node: &&Node| specs.iter().any(|spec| may_run(spec, node));
            let found =
                NodesByContent::at_path(path, self.nodes.iter().filter(is_eligible), answers);
            if found.data.is_empty() || specs.iter().any(|spec| spec.mode.is_global()) {
                warnings.extend(found.unpinned_warning(is_here(path)));
            }
        }

        let records = copies
            .into_iter()
            .map(|copy| self.record(copy.volume, copy.node))
            .filter(|record| !record.is_in(self.volumes))
            .collect();
        (records, warnings)
    }

    /// Whether tasks should go to the only node that has an empty directory for them, which someone
    /// probably prepared. It holds no data, so it yields to any other reason for a node.
    fn can_use_prepared(&self, prepared: &[NodeCopy<'_>], copies: &[NodeCopy<'_>]) -> bool {
        let Some(&NodeCopy { node, .. }) = prepared.first() else {
            return false;
        };

        let can_run_there = |spec: &ServiceSpec| {
            let pinned: Vec<_> = mounts(spec).filter(|mount| is_pinned(spec, mount)).collect();
            let mut known_copies =
                pinned.iter().flat_map(|mount| locations(self.volumes, &mount.source));
            pinned.is_empty()
                || (may_run(spec, node)
                    && known_copies.all(|copy| copy.node_id == node.id.to_string()))
        };

        let is_only_node = prepared.iter().chain(copies).all(|copy| copy.node.id == node.id);
        is_only_node && self.specs.iter().all(can_run_there)
    }

    fn record(&self, volume: &str, node: &Node) -> HostPathCopy {
        let UnclaimedPath { path, mount } = self.unclaimed[volume];
        HostPathCopy {
            node: node.id,
            hostname: node.hostname().to_owned(),
            volume: volume.to_owned(),
            path: path.to_owned(),
            options: mount.local_options().cloned().unwrap_or_default(),
            labels: mount.volume.clone().unwrap_or_default().labels,
        }
    }
}

/// Some nodes, sorted by what they have at one path.
#[derive(Default)]
struct NodesByContent<'a> {
    path: &'a str,
    data: Vec<&'a Node>,
    empty: Vec<&'a Node>,
    missing: Vec<&'a Node>,
    silent: Vec<&'a Node>,
}

impl<'a> NodesByContent<'a> {
    fn at_path(path: &'a str, nodes: impl Iterator<Item = &'a Node>, answers: &Probes) -> Self {
        let mut found = Self { path, ..Self::default() };
        for node in nodes {
            match answers.get(&node.id).and_then(|contents| contents.get(path)) {
                Some(Content::Directory | Content::File) => found.data.push(node),
                Some(Content::Empty) => found.empty.push(node),
                Some(Content::Missing) => found.missing.push(node),
                Some(Content::Special) => {}
                None => found.silent.push(node),
            }
        }
        found
    }

    /// Warns about a path that gets its first claim.
    fn first_claim_warning(&self, volume: &str, is_here: bool) -> Option<String> {
        let path = self.path;
        match self.data.len() {
            0 if !self.silent.is_empty() => Some(format!(
                "cannot tell whether {path} has data on {}, so its tasks may start without that \
                 data\nhint: if it is there, run swarmctl volume pin --allow-empty {volume} NODE",
                describe_nodes(&self.silent)
            )),
            0 if is_here => Some(format!(
                "{path} exists only on this machine, so its tasks get an empty directory\nhint: \
                 copy it to one node before you deploy, or move it into the project"
            )),
            0 | 1 => None,
            _ => Some(format!(
                "{path} has data on {}\nhint: select a copy with swarmctl volume pin {volume} \
                 NODE, or set x-copies: shared on the mount if all nodes share this storage",
                describe_nodes(&self.data)
            )),
        }
    }

    /// Warns about a path whose tasks may run on any of the nodes.
    fn unpinned_warning(&self, is_here: bool) -> Option<String> {
        let path = self.path;
        let source = if !self.data.is_empty() {
            describe_nodes(&self.data)
        } else if is_here {
            "this machine".to_owned()
        } else {
            return None;
        };

        let lacking = [&self.empty[..], &self.missing].concat();
        let (contrast, others) = if !lacking.is_empty() {
            ("but not", lacking)
        } else if self.data.is_empty() && self.silent.len() > 1 {
            // A single node that cannot be asked is most likely this machine.
            ("but perhaps not", self.silent.clone())
        } else {
            return None;
        };

        Some(format!(
            "{path} exists on {source}, {contrast} on {}, where a task gets an empty directory\n\
             hint: move it into the project, copy it to every node, or add a placement constraint",
            describe_nodes(&others)
        ))
    }
}

#[cfg(test)]
mod tests;
