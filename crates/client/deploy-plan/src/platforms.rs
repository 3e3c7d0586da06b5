//! Chooses the platforms of a build from the nodes, and refuses an image that they cannot run.
//!
//! A node *fits* a service if it satisfies the service's constraints and has its data.

mod targets;

use std::cmp::Reverse;

use types::Node;
use types::node::{Availability, NodeState, Platform, normalize_arch};
use wire::api::service_spec::Mode;
use wire::api::{self, Placement, ServiceSpec};
use wire::swarm::v1::LocalVolume;
use wire::swarm::v1::volume_location::Status;

pub use self::targets::Target;
use crate::planner::Draft;
use crate::spec::container;
use crate::{Cluster, Result, Volumes};

/// The copies of a volume for which tasks wait.
const REQUIRED: &[Status] = &[Status::Pinned, Status::Primary, Status::Standby];

/// The copies that tasks use if they can, the most binding kind first.
const PREFERRED: [&[Status]; 3] =
    [REQUIRED, &[Status::Preferred, Status::Current], &[Status::Unclaimed]];

/// The nodes of a cluster that have reported a platform, and their volumes.
#[derive(Debug)]
pub struct Fleet {
    nodes: Vec<Node>,
    volumes: Volumes,
}

impl Fleet {
    /// Leaves out the nodes that have reported no platform.
    pub fn new(mut nodes: Vec<Node>, volumes: Volumes) -> Self {
        nodes.retain(|node| !platform_of(node).architecture.is_empty());
        Self { nodes, volumes }
    }

    /// Leaves only one node, which has data that the cluster does not know yet.
    pub fn keep_only(&mut self, node_id: &str) {
        self.nodes.retain(|node| node.id.to_string() == node_id);
    }

    /// Returns the platform for an image that the services `users` share. `deployed` has the specs
    /// of those that exist.
    ///
    /// It is the platform that the most users can run on, and the most of them on a ready node. Of
    /// several such platforms, the one that runs now wins, and then the most common.
    pub fn choose(&self, users: &[&ServiceSpec], deployed: &[&ServiceSpec]) -> Option<Platform> {
        self.choose_from(self.nodes.iter().map(platform_of), users, deployed)
    }

    fn choose_from(
        &self,
        candidates: impl Iterator<Item = Platform>,
        users: &[&ServiceSpec],
        deployed: &[&ServiceSpec],
    ) -> Option<Platform> {
        let preferred: Vec<_> = users.iter().map(|spec| self.preferred_nodes(spec)).collect();
        let mut running: Vec<_> = deployed.iter().flat_map(|spec| platforms_in(spec)).collect();
        running.retain(|platform| !platform.architecture.is_empty());

        let rank = |platform: &Platform| {
            let counts = |is_counted: fn(&Node) -> bool| -> Vec<usize> {
                let is_match = |node: &Node| platform_of(node) == *platform && is_counted(node);
                let count = |nodes: &Vec<&Node>| nodes.iter().filter(|node| is_match(node)).count();
                preferred.iter().map(count).collect()
            };
            let served = |counts: &[usize]| counts.iter().filter(|count| **count > 0).count();
            let fitting = counts(|_| true);
            let ready = counts(is_ready);

            (
                served(&fitting),
                served(&ready),
                running.iter().any(|wanted| accepts(wanted, platform)),
                ready.iter().sum::<usize>(),
                fitting.iter().sum::<usize>(),
                Reverse(platform.architecture.clone()),
            )
        };
        candidates.max_by_key(rank)
    }

    /// Returns the nodes on which a service would rather run. If none fits, they are all.
    fn preferred_nodes(&self, spec: &ServiceSpec) -> Vec<&Node> {
        let with_data = PREFERRED.iter().filter_map(|statuses| self.holders(spec, statuses));
        let mut choices = with_data.chain([self.allowed(spec)]);
        choices.find(|nodes| !nodes.is_empty()).unwrap_or_else(|| self.nodes.iter().collect())
    }

    fn allowed(&self, spec: &ServiceSpec) -> Vec<&Node> {
        let constraints = constraints_in(spec);
        self.nodes.iter().filter(|node| constraint::check_all(constraints, node)).collect()
    }

    /// Returns the allowed nodes with such a copy of the service's data, if any node has one.
    fn holders(&self, spec: &ServiceSpec, statuses: &[Status]) -> Option<Vec<&Node>> {
        let ids: Vec<_> = self
            .volumes
            .0
            .iter()
            .filter(|volume| is_mounted(volume, spec))
            .flat_map(|volume| &volume.locations)
            .filter(|copy| !copy.is_planned && statuses.contains(&copy.status()))
            .map(|copy| &copy.node_id)
            .collect();

        let mut nodes = self.allowed(spec);
        nodes.retain(|node| ids.contains(&&node.id.to_string()));
        (!ids.is_empty()).then_some(nodes)
    }

    /// Returns why a service cannot run, if nodes fit it and none has a platform of its image.
    fn mismatch(&self, spec: &ServiceSpec) -> Option<String> {
        let holders = self.holders(spec, REQUIRED);
        let which = if holders.is_some() { "have its data" } else { "it may run on" };
        let fitting = holders.unwrap_or_else(|| self.allowed(spec));
        let wanted = platforms_in(spec);
        let can_run = |node: &&Node| wanted.iter().any(|one| accepts(one, &platform_of(node)));
        if fitting.iter().any(can_run) {
            return None;
        }

        let node = fitting.first()?;
        let Platform { os, architecture } = platform_of(node);
        let wanted = wanted.iter().map(|one| format!("{}/{}", one.os, one.architecture));
        Some(format!(
            "service {} needs the platform {}, which none of the nodes has that {which}; node {} \
             is {os}/{architecture}\nhint: build the image for {os}/{architecture}, and check the \
             key platform and the variable DOCKER_DEFAULT_PLATFORM",
            name_of(spec),
            Vec::from_iter(wanted).join(" or "),
            node.hostname(),
        ))
    }
}

/// Fails if a service would wait forever, because of the platform of its image.
pub(crate) fn refuse_unrunnable(
    draft: &Draft<'_>,
    specs: &[ServiceSpec],
    cluster: &dyn Cluster,
) -> Result<()> {
    let mut checked = Vec::new();
    for (service, spec) in draft.stack.services.iter().zip(specs) {
        // The platforms of an earlier build say nothing about the next one.
        let is_unknown = draft.request.unbuilt.contains(&service.image)
            && platforms_in(&service.spec).is_empty();
        if !is_unknown && needs_platform_check(spec, draft.existing.spec(&service.name)) {
            checked.push(spec);
        }
    }
    if checked.is_empty() {
        return Ok(());
    }

    let fleet = Fleet::new(cluster.nodes()?, draft.existing.volumes.clone());
    match checked.into_iter().find_map(|spec| fleet.mismatch(spec)) {
        Some(why) => Err(draft.request.options.refusal(why)),
        None => Ok(()),
    }
}

/// Returns whether a service is to get tasks with a new image or placement, on certain platforms.
fn needs_platform_check(spec: &ServiceSpec, before: Option<&ServiceSpec>) -> bool {
    let names_platform = spec
        .annotations
        .as_ref()
        .is_some_and(|annotations| annotations.labels.contains_key(compose::PLATFORM_LABEL));
    let keeps_nodes = |before: &ServiceSpec| {
        platforms_in(before) == platforms_in(spec) && constraints_in(before) == constraints_in(spec)
    };
    let may_have_no_task = match &spec.mode {
        Some(Mode::Replicated(replicated)) => replicated.replicas == 0,
        // A stack may have one global service for each platform that the cluster could get.
        Some(Mode::Global(_)) => names_platform && before.is_none_or(keeps_nodes),
        _ => false,
    };

    let image = |spec| container(spec).map(|container| &container.image);
    let is_unchanged =
        before.is_some_and(|before| image(before) == image(spec) && keeps_nodes(before));
    !(platforms_in(spec).is_empty() || may_have_no_task || is_unchanged)
}

/// The name of a volume is not in the spec if it is a template, or only the image declares it.
fn is_mounted(volume: &LocalVolume, spec: &ServiceSpec) -> bool {
    let is_user = volume.services.iter().any(|service| service == name_of(spec));
    let mut mounts = container(spec).into_iter().flat_map(|container| &container.mounts);

    volume.image_volume.as_ref().is_some_and(|image_volume| is_user && image_volume.holds_files)
        || mounts.any(|mount| match mount.source.split_once("{{") {
            Some((start, _)) => is_user && volume.name.starts_with(start),
            None => mount.source == volume.name,
        })
}

fn name_of(spec: &ServiceSpec) -> &str {
    spec.annotations.as_ref().map_or("", |annotations| &annotations.name)
}

fn placement_in(spec: &ServiceSpec) -> Option<&Placement> {
    spec.task.as_ref()?.placement.as_ref()
}

fn constraints_in(spec: &ServiceSpec) -> &[String] {
    placement_in(spec).map_or(&[], |placement| &placement.constraints)
}

/// Returns the platforms that the scheduler accepts. The option `platform` takes precedence.
fn platforms_in(spec: &ServiceSpec) -> Vec<api::Platform> {
    let label = container(spec).and_then(|c| c.labels.get(&run_options::label("platform")));
    match label.and_then(|text| text.parse::<run_options::Platform>().ok()) {
        Some(option) => {
            let accepted = option.nodes().into_iter();
            accepted.map(|(os, architecture)| api::Platform { architecture, os }).collect()
        }
        None => placement_in(spec).map(|placement| placement.platforms.clone()).unwrap_or_default(),
    }
}

fn platform_of(node: &Node) -> Platform {
    node.description.as_ref().map_or_else(Platform::default, |description| Platform {
        os: description.platform.os.to_lowercase(),
        architecture: normalize_arch(&description.platform.architecture),
    })
}

/// Applies the scheduler's rule, in which an empty part matches anything.
fn accepts(wanted: &api::Platform, node: &Platform) -> bool {
    Platform { architecture: wanted.architecture.clone(), os: wanted.os.clone() }.accepts(node)
}

fn is_ready(node: &Node) -> bool {
    node.status.state == NodeState::Ready && node.spec.availability == Availability::Active
}

#[cfg(test)]
mod tests;
