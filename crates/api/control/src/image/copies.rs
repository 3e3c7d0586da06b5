//! Which copies of registry images the managers lack.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster_state::State;
use run_options::RunOptions;
use types::image::{self, ImageKind};
use types::node::Platform;
use types::{ContainerSpec, TaskSpec};

/// A copy of a registry image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegistryCopy {
    /// The reference in the specs of services.
    pub image: String,
    /// The platform, as images name it. Without one, it is whichever the leader's engine pulls.
    pub platform: Option<Platform>,
}

impl fmt::Display for RegistryCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.platform {
            Some(platform) => write!(f, "{} for {platform}", self.image),
            None => f.write_str(&self.image),
        }
    }
}

/// Returns the missing copies, each with a spec that can pull it. Only images with a digest are
/// copied, since a tag can move.
pub fn due(state: &State) -> BTreeMap<RegistryCopy, &ContainerSpec> {
    let mut due = BTreeMap::new();
    if !state.cluster().is_some_and(|cluster| cluster.keep_images) {
        return due;
    }

    let existing = existing(state);
    let nodes = node_platforms(state);
    for task in state.services().iter().map(|service| &service.spec.task) {
        let Some(container) = task.container() else { continue };
        if !container.image.contains('@') || image::is_stored(&container.image) {
            continue;
        }

        for platform in wanted_platforms(task, &nodes) {
            let copy = RegistryCopy { image: container.image.clone(), platform };
            if !existing.contains(&copy) {
                due.insert(copy, container);
            }
        }
    }
    due
}

/// Returns each stored copy both with and without its platform.
fn existing(state: &State) -> BTreeSet<RegistryCopy> {
    let copies = state.stored_images().iter().filter(|image| image.kind == ImageKind::Copy);
    copies
        .flat_map(|copy| {
            [None, Some(copy.manifest.platform.of_images())]
                .map(|platform| RegistryCopy { image: copy.reference(), platform })
        })
        .collect()
}

/// Returns the platforms that get copies of their own. Nodes that are down or drained count,
/// because the registry may be gone when they return.
fn node_platforms(state: &State) -> BTreeSet<&Platform> {
    let nodes = state.nodes().iter().filter(|node| !node.is_witness());
    nodes.filter_map(|node| node.platform()).collect()
}

/// Returns the platforms of the nodes that the image of a task supports, as far as its spec tells.
fn wanted_platforms(task: &TaskSpec, nodes: &BTreeSet<&Platform>) -> BTreeSet<Option<Platform>> {
    let supported: Vec<_> = task.placement.iter().flat_map(|p| &p.platforms).collect();
    let wanted: BTreeSet<_> = nodes
        .iter()
        .filter(|node| supported.is_empty() || supported.iter().any(|one| one.accepts(node)))
        .map(|node| Some(node.of_images()))
        .collect();

    // With the option `--platform`, every node pulls the same image.
    let options = RunOptions::of(task).ok().flatten();
    if wanted.is_empty() || options.is_some_and(|options| options.platform.is_some()) {
        return BTreeSet::from([None]);
    }
    wanted
}
