//! Groups: the claims and tasks that must share a node.
//!
//! A task joins the claims that it waits for, and a host path joins the paths above and below it.
//! Services that share a network namespace are joined too, with or without claims.
//! Groups are derived from specs and never stored, so a service without tasks counts too.
//!
//! [`Groups`] lists what the replicas of each service wait for. A [`Group`] is then one connected
//! component of that list. See `design/volumes.md`.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::State;
use types::one_off::OneOff;
use types::{NodeId, ServiceId, ServiceMode, ServiceSpec, Task, TaskId, host_path, shared_network};

use crate::binding::{Binding, RequiredNodes, VolumeConflict, existing_copies};
use crate::copies::{FIRST_COPY, is_left_to_default};
use crate::image::has_image_volumes;
use crate::mounts::{
    VolumeUse, has_claims, has_single_copy, is_claimable, named_volumes, uses, uses_under,
};

/// Maximum number of replicas of one service that are considered.
const SLOTS_MAX: u64 = 1_000;

/// A volume name and the slot of its claim.
type ClaimKey = (String, u64);

/// Claims and tasks that must share a node.
#[derive(Debug, Clone, Default)]
pub struct Group {
    /// The volume names and slots. Some of them may have no claim yet.
    pub claims: BTreeSet<ClaimKey>,
    /// A placeholder task for each replica that waits for one of the claims, or that shares a
    /// network namespace with such a replica.
    pub tasks: Vec<Task>,
}

/// What some replicas of a service wait for.
#[derive(Debug, Clone)]
struct Demand {
    service: ServiceId,
    spec: Arc<ServiceSpec>,
    slots: Vec<u64>,
    claims: Vec<ClaimKey>,
    /// The host paths among the claims.
    paths: Vec<String>,
    /// The owner of the network namespace that the replicas share.
    namespace: Option<String>,
}

/// The demands of a set of services, from which groups are formed.
#[derive(Debug, Clone, Default)]
pub struct Groups(Vec<Demand>);

impl Groups {
    /// Collects the demands of the stored services. A one-off command only follows its data, and
    /// its constraint must not bind a group for as long as its job is kept.
    pub fn of(view: &State) -> Self {
        let mut groups = Self::default();
        for service in view.services().iter().filter(|s| OneOff::of(&s.spec).is_none()) {
            groups.add(view, service.id, &service.spec);
        }
        groups
    }

    /// Gives a service this spec, or adds the service.
    pub fn put(&mut self, view: &State, service: ServiceId, spec: &Arc<ServiceSpec>) {
        self.0.retain(|demand| demand.service != service);
        self.add(view, service, spec);
    }

    fn add(&mut self, view: &State, service: ServiceId, spec: &Arc<ServiceSpec>) {
        let has_images = has_image_volumes(view, spec);
        let namespace = single_namespace(view, spec);
        if !has_claims(spec) && !has_images && namespace.is_none() {
            return;
        }

        let mut remaining_slots = slots(spec.mode);
        while let Some(slot) = remaining_slots.next() {
            let task = placeholder_task(service, spec, slot);
            let mut volumes = uses_under(view, &task, spec.mode);
            volumes.retain(|used| used.waits);
            if volumes.is_empty() && namespace.is_none() {
                // Only some slots may have image volumes. Otherwise, no slot waits for anything.
                if has_images {
                    continue;
                }
                return;
            }

            // If all replicas use the same copies, one demand covers them.
            let mut slots = vec![slot];
            let is_common = |used: &VolumeUse<'_>| {
                used.is_sole && !used.is_per_slot && view.claims_of(&used.volume).nth(1).is_none()
            };
            if !has_images && volumes.iter().all(is_common) {
                slots.extend(&mut remaining_slots);
            }

            let claims = volumes.iter().filter_map(|used| Some((used.volume.clone(), used.slot?)));
            let paths = volumes
                .iter()
                .filter(|used| used.slot == Some(FIRST_COPY))
                .filter_map(|used| used.mount.host_path());
            self.0.push(Demand {
                service,
                spec: spec.clone(),
                slots,
                claims: claims.collect(),
                paths: paths.map(str::to_owned).collect(),
                namespace: namespace.map(str::to_owned),
            });
        }
    }

    /// The group of a service's first replica. It is empty if the service waits for no claim and
    /// shares no network namespace.
    pub fn of_service(&self, service: ServiceId) -> Group {
        let first = self.0.iter().find(|demand| demand.service == service);
        let claims = first.into_iter().flat_map(|demand| demand.claims.clone()).collect();
        self.connected_group(claims, first.and_then(|demand| demand.namespace.as_deref()))
    }

    /// Grows a group from some claims and a namespace, until no further demand touches it.
    fn connected_group(&self, claims: BTreeSet<ClaimKey>, namespace: Option<&str>) -> Group {
        let mut namespaces = Vec::from_iter(namespace);
        let mut paths: Vec<&str> = Vec::new();
        let mut group = Group { claims, tasks: Vec::new() };

        let mut rest: Vec<_> = self.0.iter().collect();
        loop {
            let is_joined = |demand: &&Demand| {
                let overlaps =
                    |path: &String| paths.iter().any(|joined| host_path::overlaps(joined, path));
                demand.claims.iter().any(|key| group.claims.contains(key))
                    || demand.paths.iter().any(overlaps)
                    || demand.namespace.as_deref().is_some_and(|owner| namespaces.contains(&owner))
            };
            let (joined, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(is_joined);
            if joined.is_empty() {
                return group;
            }

            for demand in joined {
                let task = |slot: &u64| placeholder_task(demand.service, &demand.spec, *slot);
                group.tasks.extend(demand.slots.iter().map(task));
                group.claims.extend(demand.claims.iter().cloned());
                paths.extend(demand.paths.iter().map(String::as_str));
                namespaces.extend(demand.namespace.as_deref());
            }
            rest = others;
        }
    }
}

/// Returns the owner of a spec's network namespace, unless every node has such a namespace.
pub fn single_namespace<'a>(view: &State, spec: &'a ServiceSpec) -> Option<&'a str> {
    let name = shared_network::namespace(spec)?;
    let is_on_every_node = spec.mode.is_global()
        || view.services().by_name(name).any(|owner| owner.spec.mode.is_global());
    if is_on_every_node { None } else { Some(name) }
}

/// The slots of a service. A service that is scaled to 0 keeps slot 1, because it may return.
fn slots(mode: ServiceMode) -> std::ops::RangeInclusive<u64> {
    match mode {
        ServiceMode::Replicated { replicas } => 1..=replicas.clamp(1, SLOTS_MAX),
        _ => 0..=0,
    }
}

fn placeholder_task(service: ServiceId, spec: &Arc<ServiceSpec>, slot: u64) -> Task {
    Task { service_id: Some(service), slot, ..Task::new(TaskId::MIN, spec.clone()) }
}

impl Group {
    /// The group of one copy of a volume, according to the stored services.
    pub fn around(view: &State, volume: &str, slot: u64) -> Self {
        Groups::of(view).connected_group([(volume.to_owned(), slot)].into(), None)
    }

    /// The groups of the single copies of several volumes, joined into one.
    pub fn around_all<'a>(view: &State, volumes: impl Iterator<Item = &'a str>) -> Self {
        Groups::of(view)
            .connected_group(volumes.map(|name| (name.to_owned(), FIRST_COPY)).collect(), None)
    }

    /// The group of a task that waits for its volumes, while none of the task's volumes is claimed.
    /// After that, the claim alone decides, so running services never pay for groups.
    pub fn undecided(view: &State, task: &Task) -> Option<Self> {
        let spec = &task.service_spec;
        let mut mounts = named_volumes(spec).filter(|mount| is_claimable(mount));
        if !has_single_copy(spec) && !mounts.any(|mount| is_left_to_default(view, spec, mount)) {
            return None;
        }

        let mut volumes = uses(view, task);
        volumes.retain(|used| used.waits);
        if volumes.is_empty() || volumes.iter().any(|used| used.claim(view).is_some()) {
            return None;
        }

        let claims = volumes.into_iter().filter_map(|used| Some((used.volume, used.slot?)));
        Some(Groups::of(view).connected_group(claims.collect(), None))
    }

    /// The group of a task that owns a network namespace. Its members can only follow it, so it
    /// must go where they can run.
    pub fn of_owner(view: &State, task: &Task) -> Option<Self> {
        let spec = &task.service_spec;
        if !shared_network::is_owner(spec) {
            return None;
        }

        let name = single_namespace(view, spec)?;
        Some(Groups::of(view).connected_group(BTreeSet::new(), Some(name)))
    }

    /// One task of each service.
    pub fn members(&self) -> impl Iterator<Item = &Task> {
        let mut seen = BTreeSet::new();
        self.tasks.iter().filter(move |task| seen.insert(task.service_id))
    }

    /// Whether some volume of the group has no claim yet.
    pub fn has_unclaimed(&self, view: &State) -> bool {
        self.claims.iter().any(|(volume, slot)| view.claim(volume, *slot).is_none())
    }

    /// The node that the claims of the group name, if it has any.
    ///
    /// # Errors
    /// If they name different nodes.
    pub fn claimed_node(&self, view: &State) -> Result<Option<RequiredNodes>, VolumeConflict> {
        let mut binding = Binding::default();
        for claim in self.claims.iter().filter_map(|(volume, slot)| view.claim(volume, *slot)) {
            binding.require(&claim.volume, [claim.node].into())?;
        }
        Ok(binding.required)
    }

    /// The node that has the group's data, or `None` if no node has any. `is_allowed` selects among
    /// several existing copies.
    ///
    /// # Errors
    /// If the data is on different nodes, or if it is unclear which copy counts.
    pub fn home(
        &self,
        view: &State,
        is_allowed: &dyn Fn(NodeId) -> bool,
    ) -> Result<Option<RequiredNodes>, VolumeConflict> {
        let mut binding = Binding { required: self.claimed_node(view)?, ..Binding::default() };

        // A volume without a claim may already exist on some nodes.
        for (volume, slot) in &self.claims {
            if *slot == FIRST_COPY && view.claim(volume, FIRST_COPY).is_none() {
                let nodes = existing_copies(view, volume, is_allowed);
                if !nodes.is_empty() {
                    binding.require(volume, nodes)?;
                }
            }
        }

        match binding.required {
            Some(copies) if copies.nodes.len() > 1 => Err(VolumeConflict::Ambiguous(copies)),
            home => Ok(home),
        }
    }
}
