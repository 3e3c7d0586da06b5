//! Decides from the nodes' answers which copies of host paths count, and what to warn of.

use std::collections::{BTreeMap, BTreeSet};

use types::claim::{Copies, PIN_LABEL};
use types::container::{Mount, MountKind};
use types::host_path::probe::Content;
use types::{Labels, Node, NodeId, ServiceSpec, host_path};
use wire::swarm::v1::{LocalVolume, VolumeLocation};

/// In a larger cluster, only paths that are about to be pinned are looked for.
const NODES_TO_COMPARE_MAX: usize = 100;

/// The maximum number of nodes that a warning names.
const NAMED_MAX: usize = 5;

/// What each node has at each path. A path is absent if the node gave no answer.
pub(super) type Answers = BTreeMap<NodeId, BTreeMap<String, Content>>;

/// A copy of a host path that its node is to record as a volume.
#[derive(Debug)]
pub(crate) struct Record {
    pub(super) node: NodeId,
    pub(super) hostname: String,
    pub(super) volume: String,
    pub(super) path: String,
    pub(super) options: Labels,
    pub(super) labels: Labels,
}

impl Record {
    pub(super) fn is_in(&self, volumes: &[LocalVolume]) -> bool {
        locations(volumes, &self.volume).any(|at| at.node_id == self.node.to_string())
    }
}

fn locations<'a>(all: &'a [LocalVolume], name: &str) -> impl Iterator<Item = &'a VolumeLocation> {
    let found = all.iter().find(|volume| volume.name == name);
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

pub(super) fn has_paths(specs: &[ServiceSpec]) -> bool {
    let mut all = specs.iter().flat_map(mounts);
    all.any(|mount| path_of(mount).is_some())
}

fn may_run(spec: &ServiceSpec, node: &Node) -> bool {
    let mut placement = spec.task.placement.iter();
    node.accepts_tasks() && placement.all(|p| constraint::check_all(&p.constraints, node))
}

fn named(nodes: &[&Node]) -> String {
    let mut names: Vec<_> = nodes.iter().map(|node| node.hostname()).collect();
    names.sort_unstable();
    let first = names[..names.len().min(NAMED_MAX)].join(", ");
    match names.len() {
        1 => format!("node {first}"),
        ..=NAMED_MAX => format!("nodes {first}"),
        all => format!("{all} nodes, including {first}"),
    }
}

/// The host paths of a project, and what the cluster knows about them.
pub(super) struct Survey<'a> {
    specs: &'a [ServiceSpec],
    nodes: &'a [Node],
    volumes: &'a [LocalVolume],
    /// The paths that will be pinned and have no claim yet, by the names of their volumes.
    unclaimed: BTreeMap<&'a str, (&'a str, &'a Mount)>,
    /// The paths that tasks use wherever they run, with their services.
    unpinned: BTreeMap<&'a str, Vec<&'a ServiceSpec>>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(
        specs: &'a [ServiceSpec],
        nodes: &'a [Node],
        volumes: &'a [LocalVolume],
    ) -> Self {
        let (mut unclaimed, mut unpinned) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for spec in specs {
            for (path, mount) in mounts(spec).filter_map(|m| Some((path_of(m)?, m))) {
                let is_claimed = locations(volumes, &mount.source).any(|at| !at.slots.is_empty());
                match is_pinned(spec, mount) {
                    true if is_claimed => {}
                    true => _ = unclaimed.insert(mount.source.as_str(), (path, mount)),
                    false if may_differ(mount) || nodes.len() > NODES_TO_COMPARE_MAX => {}
                    false => unpinned.entry(path).or_default().push(spec),
                }
            }
        }
        Self { specs, nodes, volumes, unclaimed, unpinned }
    }

    /// The paths to ask each node about.
    pub(super) fn questions(&self) -> Vec<&'a str> {
        let unclaimed = self.unclaimed.values().map(|(path, _)| *path);
        let all: BTreeSet<_> = unclaimed.chain(self.unpinned.keys().copied()).collect();
        all.into_iter().collect()
    }

    /// Returns the copies to record, and warnings. `is_here` says whether the machine that deploys
    /// has data at a path.
    pub(super) fn conclude(
        &self,
        answers: &Answers,
        is_here: &dyn Fn(&str) -> bool,
    ) -> (Vec<Record>, Vec<String>) {
        let mut warnings = Vec::new();
        let (mut copies, mut prepared) = (Vec::new(), Vec::new());
        for (&volume, &(path, _)) in &self.unclaimed {
            let found = Found::at(path, self.nodes.iter(), answers);
            warnings.extend(found.before_pinning(volume, is_here(path)));
            copies.extend(found.data.iter().map(|node| (volume, *node)));
            if let ([], [only]) = (&found.data[..], &found.empty[..]) {
                prepared.push((volume, *only));
            }
        }
        if self.can_follow(&prepared, &copies) {
            copies.extend(prepared);
        }
        for (path, specs) in &self.unpinned {
            let is_eligible = |node: &&Node| specs.iter().any(|spec| may_run(spec, node));
            let found = Found::at(path, self.nodes.iter().filter(is_eligible), answers);
            warnings.extend(found.without_pinning(is_here(path)));
        }
        let records = copies.into_iter().map(|(v, node)| self.record(v, node));
        let records = records.filter(|record| !record.is_in(self.volumes));
        (records.collect(), warnings)
    }

    /// Whether tasks should go to the only node that has an empty directory for them, which someone
    /// probably prepared. It holds no data, so it yields to any other reason for a node.
    fn can_follow(&self, prepared: &[(&str, &Node)], copies: &[(&str, &Node)]) -> bool {
        let Some((_, node)) = prepared.first() else {
            return false;
        };
        let agrees = |spec: &ServiceSpec| {
            let pinned: Vec<_> = mounts(spec).filter(|m| is_pinned(spec, m)).collect();
            let mut known = pinned.iter().flat_map(|m| locations(self.volumes, &m.source));
            pinned.is_empty()
                || (may_run(spec, node) && known.all(|at| at.node_id == node.id.to_string()))
        };
        let mut others = prepared.iter().chain(copies);
        others.all(|(_, other)| other.id == node.id) && self.specs.iter().all(agrees)
    }

    fn record(&self, volume: &str, node: &Node) -> Record {
        let (path, mount) = self.unclaimed[volume];
        Record {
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
struct Found<'a> {
    path: &'a str,
    data: Vec<&'a Node>,
    empty: Vec<&'a Node>,
    missing: Vec<&'a Node>,
    silent: Vec<&'a Node>,
}

impl<'a> Found<'a> {
    fn at(path: &'a str, nodes: impl Iterator<Item = &'a Node>, answers: &Answers) -> Self {
        let mut found = Self { path, ..Self::default() };
        for node in nodes {
            match answers.get(&node.id).and_then(|all| all.get(path)) {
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
    fn before_pinning(&self, volume: &str, is_here: bool) -> Option<String> {
        let path = self.path;
        match self.data.len() {
            0 if !self.silent.is_empty() => Some(format!(
                "cannot tell whether {path} has data on {}, so its tasks may start without that \
                 data\nhint: if it is there, run swarmctl volume pin --allow-empty {volume} NODE",
                named(&self.silent)
            )),
            0 if is_here => Some(format!(
                "{path} exists only on this machine, so its tasks get an empty directory\nhint: \
                 copy it to one node before you deploy, or move it into the project"
            )),
            0 | 1 => None,
            _ => Some(format!(
                "{path} has data on {}\nhint: select a copy with swarmctl volume pin {volume} \
                 NODE, or set x-copies: shared on the mount if all nodes share this storage",
                named(&self.data)
            )),
        }
    }

    /// Warns about a path whose tasks may run on any of the nodes.
    fn without_pinning(&self, is_here: bool) -> Option<String> {
        let (path, lacking) = (self.path, [&self.empty[..], &self.missing].concat());
        let source = match (&self.data[..], is_here) {
            ([], false) => return None,
            ([], true) => "this machine".to_owned(),
            (nodes, _) => named(nodes),
        };
        let (verb, others) = match (lacking.is_empty(), self.silent.len()) {
            (false, _) => ("but not", lacking),
            // A single node that cannot be asked is most likely this machine.
            (true, 2..) if self.data.is_empty() => ("but perhaps not", self.silent.clone()),
            (true, _) => return None,
        };
        Some(format!(
            "{path} exists on {source}, {verb} on {}, where a task gets an empty directory\nhint: \
             move it into the project, copy it to every node, or add a placement constraint",
            named(&others)
        ))
    }
}

#[cfg(test)]
mod tests;
