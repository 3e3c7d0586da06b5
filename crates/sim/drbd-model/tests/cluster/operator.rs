//! What operators do to the service, its volumes and the nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::Action;
use types::container::{Mount, MountKind};
use types::replication::{REPLICATED_LABEL, Replication, ReplicationGroup, SIZE_MIN};
use types::{Annotations, Availability, Node, NodeId, Service, ServiceId, ServiceSpec};

use crate::world::World;

/// The volumes that the service may mount. It always mounts the first one.
pub(crate) const VOLUMES: [&str; 2] = ["data", "wal"];

/// What the mount of each volume says about replication.
pub(crate) type Wishes = BTreeMap<String, Option<Replication>>;

fn spec(wishes: &Wishes, keeps_image_volumes: bool) -> ServiceSpec {
    let mount = |(name, wish): (&String, &Option<Replication>)| {
        let mut mount = Mount {
            kind: MountKind::Volume,
            source: name.clone(),
            target: format!("/{name}"),
            ..Mount::default()
        };
        let label = wish.map(|wish| (REPLICATED_LABEL.to_owned(), wish.to_string()));
        mount.volume.get_or_insert_default().labels.extend(label);
        mount
    };
    let mut spec = ServiceSpec { annotations: Annotations::named("db"), ..ServiceSpec::default() };
    if let Some(container) = spec.task.container_mut() {
        "postgres".clone_into(&mut container.image);
        container.mounts = wishes.iter().map(mount).collect();
        if keeps_image_volumes {
            container.labels.insert(types::image_volume::LABEL.to_owned(), true.to_string());
        }
    }
    spec
}

impl World {
    /// Creates the service. Some begin with local volumes.
    pub(crate) fn create_service(&mut self) {
        let wish = (!self.dice.one_in(4)).then_some(Replication::Size(SIZE_MIN));
        let names = &VOLUMES[..if self.dice.one_in(3) { 2 } else { 1 }];
        let wishes = names.iter().map(|name| ((*name).to_owned(), wish));
        let service = Service::new(ServiceId::MIN, spec(&wishes.collect(), self.inner.is_some()));
        self.commit(Action::Create(service.into()));
    }

    pub(crate) fn wishes(&self) -> Wishes {
        let services = self.state().services().iter();
        let mounts = services.flat_map(|service| volume_claims::named_volumes(&service.spec));
        (mounts.map(|mount| (mount.source.clone(), mount.replication()))).collect()
    }

    /// The volumes that the task writes to.
    pub(crate) fn volumes(&self) -> Vec<String> {
        self.wishes().into_keys().chain(self.inner.clone()).collect()
    }

    /// Updates the mounts of the service.
    pub(crate) fn wish(&mut self, edit: impl FnOnce(&mut Wishes)) {
        let mut wishes = self.wishes();
        edit(&mut wishes);
        let old = self.state().services().get(ServiceId::MIN);
        let Some(old) = old.filter(|_| wishes != self.wishes()) else {
            return;
        };
        self.show(|| format!("the operator wants {wishes:?}"));
        let service = Service {
            spec: Arc::new(spec(&wishes, self.inner.is_some())),
            spec_version: old.meta.version,
            previous_spec: Some(old.spec.clone()),
            previous_spec_version: Some(old.spec_version),
            update_status: None,
            ..Service::clone(old)
        };
        self.commit(Action::Update(service.into()));
    }

    /// The replication group of one of the volumes.
    pub(crate) fn replication_group(&self) -> Option<Arc<ReplicationGroup>> {
        let mut groups = VOLUMES.iter().filter_map(|v| self.state().replication_group_of(v));
        groups.next().cloned()
    }

    pub(crate) fn set_availability(&mut self, id: NodeId, availability: Availability) {
        let known = self.state().nodes().get(id);
        if let Some(known) = known.filter(|node| node.spec.availability != availability) {
            let mut node = Node::clone(known);
            node.spec.availability = availability;
            self.commit(Action::Update(node.into()));
        }
    }

    /// Asks for another primary. Returns whether the request was accepted.
    pub(crate) fn promote(&mut self, node: NodeId, is_forced: bool) -> bool {
        let (state, now, request) =
            (&self.cluster.state, self.cluster.now, (Some(node), is_forced));
        let step = volume_replication::promote(state, VOLUMES[0], request, now, &mut self.dice);
        step.is_ok_and(|step| self.cluster.apply(vec![step]) == 0)
    }

    pub(crate) fn verify(&mut self) {
        let (state, now) = (&self.cluster.state, self.cluster.now);
        let step = volume_replication::verify(state, VOLUMES[0], now, &mut self.dice);
        self.cluster.apply(step.into_iter().collect());
    }
}
