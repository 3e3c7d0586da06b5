//! Names, use and removal of stored images.

mod platforms;
mod projects;

use types::entropy::SeededEntropy;
use types::image::Sha256;
use types::level::NEWEST;
use types::{ClusterId, ClusterSpec, ContainerSpec, Runtime, Task, TaskId, Timestamp};

use super::*;
use crate::service::{self, ServiceUpdate};

struct Store(Draft, SeededEntropy);

fn blob(number: u8) -> Blob {
    Blob { digest: Sha256([number; 32]), size_bytes: number.into() }
}

/// An image with a common base layer and one of its own.
fn manifest(name: &str, version: u8) -> Manifest {
    Manifest {
        name: name.to_owned(),
        platform: <_>::default(),
        config: blob(version),
        layers: vec![blob(200), blob(100 + version)],
        entries: Vec::new(),
    }
}

fn spec(image: &str) -> ServiceSpec {
    let mut spec = ServiceSpec::default();
    spec.annotations.name = "web".to_owned();
    let container = ContainerSpec { image: image.to_owned(), ..<_>::default() };
    spec.task.runtime = Runtime::Container(container.into());
    spec
}

impl Store {
    fn new() -> Self {
        let cluster = Cluster {
            feature_level: NEWEST,
            ..Cluster::new(ClusterId::MIN, ClusterSpec::default())
        };
        let mut draft = Draft::new(&State::default(), Timestamp::ZERO);
        crud::run(&mut draft, Action::Create(cluster.into())).unwrap();
        Self(draft, SeededEntropy::new(1))
    }

    fn push(&mut self, name: &str, version: u8) -> Result<String> {
        let manifest = manifest(name, version);
        commit(&mut self.0, manifest, ImageKind::Tagged, &mut self.1)
    }

    fn deploy(&mut self, image: &str) -> Result<()> {
        let known = self.0.state().services().iter().next().cloned();
        let now = Timestamp::ZERO;
        let done = match known {
            Some(old) => service::update(&mut self.0, ServiceUpdate::to(&old, spec(image)), now),
            None => service::create(&mut self.0, spec(image), now, &mut self.1),
        };
        done.map(drop)
    }

    fn remove(&mut self, name: &str, force: bool) -> Result<pb::RemoveImagesResponse> {
        let name = name.to_owned();
        remove(&mut self.0, &pb::RemoveImageRequest { name, force })
    }

    fn versions(&self) -> BTreeSet<u8> {
        let images = self.0.state().stored_images().iter();
        images.map(|i| i.manifest.config.digest.0[0]).collect()
    }
}

#[test]
fn a_push_moves_the_name_and_keeps_only_what_runs_or_can_be_rolled_back_to() {
    let mut store = Store::new();
    for version in 1..=4 {
        let reference = store.push("web:latest", version).unwrap();
        let found = image_named(store.0.state(), "docker.io/library/web").unwrap();
        assert_eq!(found.reference(), reference);
        store.deploy(&reference).unwrap();
    }
    assert_eq!(store.versions(), [2, 3, 4].into());
    assert_eq!(prune(&mut store.0, true).unwrap().reclaimed_bytes, 2 + 102);
    assert_eq!(store.versions(), [3, 4].into());
    let again = store.push("web:latest", 3).unwrap();
    assert_eq!(image_named(store.0.state(), "web").unwrap().reference(), again);
    assert_eq!(store.0.state().stored_images().len(), 2);
}

#[test]
fn an_image_in_use_can_lose_its_name_but_not_its_data() {
    let mut store = Store::new();
    let reference = store.push("web:1", 1).unwrap();
    store.push("other:1", 2).unwrap();
    store.deploy(&reference).unwrap();
    let refused = store.remove("web:1", false).unwrap_err().to_string();
    assert!(refused.starts_with("service web uses it"), "{refused}");
    assert_eq!(store.remove("web:1", true).unwrap().untagged, ["web:1"]);
    assert!(image_named(store.0.state(), "web:1").is_none());
    assert!(store.remove("0101", true).is_err());
    assert!(prune(&mut store.0, false).unwrap().deleted.is_empty());
    store.remove("0202", false).unwrap();
    assert_eq!(store.versions(), [1].into());
}

#[test]
fn rejects_references_to_missing_images() {
    let refused = Store::new().deploy(&manifest("web:1", 1).reference()).unwrap_err();
    assert!(refused.to_string().contains("does not store"), "{refused}");
}

#[test]
fn a_node_may_fetch_only_the_images_of_its_tasks() {
    let mut store = Store::new();
    let reference = store.push("web:1", 1).unwrap();
    store.push("other:1", 2).unwrap();
    let task = Task { node_id: Some(NodeId::MIN), ..Task::new(TaskId::MIN, spec(&reference)) };
    crud::run(&mut store.0, Action::Create(task.into())).unwrap();
    let allowed = |node| Vec::from_iter(of_node(store.0.state(), node).map(|i| i.reference()));
    assert_eq!(allowed(NodeId::MIN), [reference]);
    assert!(allowed(NodeId::MAX).is_empty());
}

#[test]
fn pinned_registry_images_are_copied_while_the_policy_is_on() {
    let mut store = Store::new();
    let pinned = format!("redis:7@{}", blob(9).digest);
    store.deploy("redis:7").unwrap();
    set_policy(&mut store.0, true).unwrap();
    assert!(copies::due(store.0.state()).is_empty());
    store.deploy(&pinned).unwrap();
    assert!(copies::due(store.0.state()).keys().any(|copy| copy.image == pinned));
    let copy = manifest(&pinned, 1);
    commit(&mut store.0, copy, ImageKind::Copy, &mut store.1).unwrap();
    assert!(copies::due(store.0.state()).is_empty());
    assert!(image_named(store.0.state(), "redis:7").is_none());
    set_policy(&mut store.0, false).unwrap();
    assert!(store.versions().is_empty() && copies::due(store.0.state()).is_empty());
}
