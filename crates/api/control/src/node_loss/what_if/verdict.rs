//! Says whether a project survives the loss of any one machine, or lists what prevents that.
//!
//! [`Verdict::add_loss`] reads the prediction for each node. It names causes and leaves out their
//! consequences, such as the routes of a service that waits for its volume. An obstacle that
//! several nodes share is listed once.

use std::collections::{BTreeMap, BTreeSet};

use cluster_state::State;
use run_options::{Pull, RunOptions};
use types::{NodeId, Refusal, Service, TaskState, image};
use wire::swarm::v1 as pb;
use wire::swarm::v1::route_failure::Cause;
use wire::swarm::v1::service_impact::Outcome;

use super::replication::Effect;
use super::services::{is_down, waits_as_sole_writer};
use super::{Forecast, summary};
use crate::ingress::address::status as address;
use crate::node_loss::{clause, sets};

/// Maximum number of obstacles in a verdict.
const OBSTACLES_MAX: usize = 50;

/// Maximum number of nodes that an obstacle names.
const NAMED_NODES_MAX: usize = 3;

const ADD_MACHINES: &str = "add two more with `swarmctl machine add --manager USER@HOST`";
const PUSH_IMAGE: &str = "store the image in the cluster with `swarmctl image push IMAGE`, and \
                          deploy without `pull_policy: never`";
const PROTECT_HOSTS: &str = "give the site a floating address with `swarmctl ingress address add \
                             ADDRESS`, or let the cluster manage its DNS records";

/// What an obstacle is about, in the order of the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Topic {
    /// Replication was asked for, and does not protect the data.
    Replication,
    Data,
    Quorum,
    Address,
    Tasks,
    Images,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Obstacle {
    topic: Topic,
    /// A clause that follows "if n1 fails".
    effect: String,
    remedy: String,
}

/// Collects the obstacles of the services in a forecast.
pub(super) struct Verdict<'a> {
    forecast: &'a Forecast<'a>,
    services: Vec<&'a Service>,
    /// With the names of the nodes whose loss each one concerns.
    obstacles: BTreeMap<Obstacle, BTreeSet<String>>,
    /// What is wrong without the loss of a further node.
    present: Vec<pb::SurvivalObstacle>,
}

impl<'a> Verdict<'a> {
    pub(super) fn new(forecast: &'a Forecast<'a>) -> Self {
        let all = forecast.before.services().iter().map(|service| &**service);
        let services =
            all.filter(|service| forecast.scope.contains(&service.spec.annotations.name)).collect();
        Self { forecast, services, obstacles: BTreeMap::new(), present: Vec::new() }
    }

    fn add(&mut self, topic: Topic, node: &str, effect: String, remedy: impl Into<String>) {
        let obstacle = Obstacle { topic, effect, remedy: remedy.into() };
        self.obstacles.entry(obstacle).or_default().insert(node.to_owned());
    }

    /// Adds what the loss of a node means. The prediction must assume that a quorum remains,
    /// because its loss would hide every other obstacle.
    pub(super) fn add_loss(&mut self, impact: &pb::NodeImpact, effects: &[Effect<'_>]) {
        let explained = self.add_volumes(impact, effects);
        self.add_addresses(impact);
        self.add_services(impact, &explained);

        let node = &impact.hostname;
        for set in impact.sets.iter().filter(|set| !set.keeps_majority) {
            self.add(Topic::Tasks, node, sets::describe(set), summary::RESTORE_MEMBERS);
        }

        let is_in_use = |name: &&String| {
            let mut stored = self.forecast.images.iter();
            stored.any(|image| image.manifest.name == **name && self.runs(&image.reference()))
        };
        let images: Vec<_> = impact.lost_images.iter().filter(is_in_use).collect();
        if let Some(effect) = clause("image", &images, ["is lost", "are lost"]) {
            self.add(Topic::Images, node, effect, summary::PUSH_AGAIN);
        }
    }

    fn runs(&self, image: &str) -> bool {
        let mut containers = self.services.iter().filter_map(|one| one.spec.task.container());
        containers.any(|container| container.image == image)
    }

    pub(super) fn add_quorum_loss(&mut self, node: &str) {
        let Forecast { before, managers, .. } = self.forecast;
        let remedy = summary::quorum_remedy(before, managers);
        self.add(Topic::Quorum, node, "the cluster loses its quorum".to_owned(), remedy);
    }

    /// Returns the services whose data is the obstacle.
    fn add_volumes(&mut self, impact: &pb::NodeImpact, effects: &[Effect<'_>]) -> BTreeSet<String> {
        let state = self.forecast.before;
        let node = &impact.hostname;

        let mut replicated = BTreeSet::new();
        for effect in effects {
            let shown = impact.replicated_volumes.iter().map(|found| found.volume.as_str());
            let volumes: Vec<_> = shown.filter(|volume| effect.covers(volume)).collect();
            if let Some(subject) = clause("replicated volume", &volumes, ["stops", "stop"])
                && let Some(Refusal { cause, hint }) = effect.obstacle(state)
            {
                self.add(Topic::Replication, node, format!("{subject}: {cause}"), hint);
            }
            replicated.extend(volumes);
        }

        // A set of members keeps its data on the other members.
        let held = impact.volumes.iter().filter(|volume| {
            !volume.services.is_empty() && summary::set_of_volume(impact, &volume.name).is_none()
        });
        let mut explained = BTreeSet::new();
        let mut single_copies = BTreeMap::<_, Vec<_>>::new();
        for volume in held {
            explained.extend(volume.services.iter().cloned());
            if replicated.contains(volume.name.as_str()) {
                continue;
            }

            match missing_replication(state, volume) {
                Some(Refusal { cause, hint }) => {
                    let effect = format!("volume {} has no other copy: {cause}", volume.name);
                    self.add(Topic::Replication, node, effect, hint);
                }
                None => {
                    single_copies.entry(volume.backup.is_some()).or_default().push(&volume.name)
                }
            }
        }

        for (has_backup, volumes) in single_copies {
            let (verbs, remedy) = if has_backup {
                (["has no other copy", "have no other copy"], "set `x-replicated: true`".to_owned())
            } else {
                let backup = summary::backup_remedy(state, volumes[0]);
                (
                    ["has no other copy and no backup", "have no other copy and no backup"],
                    format!("set `x-replicated: true`; as for backups, {backup}"),
                )
            };
            let effect = clause("volume", &volumes, verbs).unwrap_or_default();
            self.add(Topic::Data, node, effect, remedy);
        }
        explained
    }

    fn add_addresses(&mut self, impact: &pb::NodeImpact) {
        let node = &impact.hostname;
        if impact.routes.iter().any(|route| route.cause() == Cause::NoEntryNode) {
            let effect = "no other node receives visitors".to_owned();
            return self.add(Topic::Address, node, effect, summary::ADD_ENTRY_NODE);
        }

        let has_visitors = self.services.iter().any(|service| {
            let has_ports = service.spec.endpoint.as_ref().is_some_and(|own| !own.ports.is_empty());
            has_ports || !service.spec.options.routes.is_empty()
        });
        for dead in impact.addresses.iter().filter(|one| has_visitors && one.successor.is_empty()) {
            let effect = format!("floating IP {} stops answering: {}", dead.address, dead.reason);
            self.add(Topic::Address, node, effect, summary::FREE_ADDRESS);
        }
    }

    fn add_services(&mut self, impact: &pb::NodeImpact, explained: &BTreeSet<String>) {
        let node = &impact.hostname;
        for service in summary::services_outside_sets(impact) {
            let pb::ServiceImpact { name, reason, .. } = service;
            let (topic, effect, remedy) = match service.outcome() {
                Outcome::Waits | Outcome::MovesWithoutData if explained.contains(name) => continue,
                Outcome::Waits if waits_as_sole_writer(self.forecast.before, service) => {
                    (Topic::Data, format!("waits for {reason}"), summary::ALLOW_FAILOVER)
                }
                Outcome::Waits => {
                    (Topic::Data, format!("waits for {reason}"), "set `x-replicated: true`")
                }
                Outcome::MovesWithoutData => {
                    (Topic::Data, format!("starts without {reason}"), summary::KEEP_DATA)
                }
                Outcome::NoRoom if is_down(service) => {
                    (Topic::Tasks, format!("has no room: {reason}"), summary::MAKE_ROOM)
                }
                Outcome::Stops if is_down(service) => {
                    (Topic::Tasks, format!("is not replaced: {reason}"), summary::RUN_ELSEWHERE)
                }
                Outcome::Moves => match self.local_image(service) {
                    Some(image) => {
                        let effect = format!("needs image {image}, which it never pulls");
                        (Topic::Images, effect, PUSH_IMAGE)
                    }
                    None => continue,
                },
                _ => continue,
            };
            self.add(topic, node, format!("service {name} {effect}"), remedy);
        }
    }

    /// Returns the image of a service that never pulls, unless another node is known to have it.
    fn local_image(&self, impact: &pb::ServiceImpact) -> Option<&'a str> {
        let state = self.forecast.before;
        let service =
            self.services.iter().find(|service| service.spec.annotations.name == impact.name)?;
        let container = service.spec.task.container()?;
        let options = RunOptions::read(&container.labels).ok()??;
        if options.pull != Some(Pull::Never) || image::is_stored(&container.image) {
            return None;
        }

        // The standby of a replicated volume reports an image that it lacks.
        let mut mounts = volume_claims::named_volumes(&service.spec);
        if mounts.any(|mount| state.replication_group_of(&mount.source).is_some()) {
            return None;
        }

        let running = state.tasks().of_service(service.id);
        let running = running.filter(|task| task.status.state == TaskState::Running);
        let nodes: BTreeSet<_> = running.filter_map(|task| task.node_id).collect();
        (nodes.len() < 2).then_some(&container.image)
    }

    /// Adds the data that is only on a node that is down already.
    fn add_lost_node(&mut self, node: NodeId) {
        let state = self.forecast.before;
        let copies = self.forecast.copies.on(node);
        let needed = copies.iter().filter(|copy| {
            let mut users = self.services.iter().filter(|s| !types::members::is_member(&s.spec));
            !copy.is_in_memory
                && state.replication_group_of(&copy.volume).is_none()
                && users.any(|service| copy.services.contains(&service.spec.annotations.name))
        });

        let volumes: Vec<_> = needed.map(|copy| &copy.volume).collect();
        if let Some(subject) = clause("volume", &volumes, ["is", "are"]) {
            let problem = format!("{subject} only on {}, which is down", state.node_name(node));
            let remedy = format!("bring it back, or run {}", crate::hint::recover(state, node));
            self.present.push(pb::SurvivalObstacle { problem, remedy, ..<_>::default() });
        }
    }

    /// Adds the routed hosts whose names can only point at one machine.
    fn add_unprotected_hosts(&mut self) {
        let routes = self.services.iter().flat_map(|service| service.spec.options.routes.values());
        let own: BTreeSet<_> = routes.map(|route| route.host.as_str()).collect();
        let mut hosts = address::unprotected_hosts(self.forecast.before);
        hosts.retain(|host| own.contains(host));

        let verbs = ["fails with the node that it points at", "fail with the nodes they point at"];
        if let Some(problem) = clause("name", &hosts, verbs) {
            let remedy = PROTECT_HOSTS.to_owned();
            self.present.push(pb::SurvivalObstacle { problem, remedy, ..<_>::default() });
        }
    }

    pub(super) fn finish(mut self) -> pb::SurvivalVerdict {
        let state = self.forecast.before;
        for node in state.nodes().iter().filter(|node| state.is_node_lost(node.id)) {
            self.add_lost_node(node.id);
        }
        self.add_unprotected_hosts();

        // All else follows from the lack of a second machine.
        if state.nodes().len() == 1 {
            self.obstacles.retain(|obstacle, _| obstacle.topic <= Topic::Data);
            self.present.push(pb::SurvivalObstacle {
                problem: "the cluster has only one machine".to_owned(),
                remedy: ADD_MACHINES.to_owned(),
                ..<_>::default()
            });
        }

        let describe = |(obstacle, nodes): (Obstacle, BTreeSet<String>)| pb::SurvivalObstacle {
            problem: format!("if {} fails, {}", any_of(&nodes), obstacle.effect),
            remedy: obstacle.remedy,
            breaks_replication: obstacle.topic == Topic::Replication,
        };
        let mut obstacles: Vec<_> = self.obstacles.into_iter().map(describe).collect();
        obstacles.append(&mut self.present);

        let omitted = obstacles.drain(obstacles.len().min(OBSTACLES_MAX)..).count();
        pb::SurvivalVerdict {
            obstacles,
            obstacles_omitted: u32::try_from(omitted).unwrap_or(u32::MAX),
        }
    }
}

/// Why a volume that should be replicated is not, or nothing if nobody has asked for that.
fn missing_replication(state: &State, volume: &pb::HeldVolume) -> Option<Refusal> {
    if let Some(group) = state.replication_group_of(&volume.name) {
        let waiting = || Refusal::new("its copies are still being created", "wait for that to end");
        return Some(volume_replication::status(state, group).problem.unwrap_or_else(waiting));
    }

    let services = volume.services.iter().flat_map(|name| state.services().by_name(name));
    let mut tasks = services.flat_map(|service| state.tasks().of_service(service.id));
    tasks.find_map(|task| volume_replication::single_copy(state, task, &volume.name))
}

/// Returns a phrase such as "n1, n2 or n3".
fn any_of(nodes: &BTreeSet<String>) -> String {
    let names: Vec<_> = nodes.iter().map(String::as_str).collect();
    match &names[..] {
        _ if names.len() > NAMED_NODES_MAX => format!("any of {} nodes", names.len()),
        [first @ .., last] if !first.is_empty() => format!("{} or {last}", first.join(", ")),
        _ => names.concat(),
    }
}
